//! The sections of the group page that explain why the group does not advance.

use hotfire_client::health::Kind;
use maud::{Markup, html};

use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::locale::Language;
use crate::operations::diagnosis::{Diagnosis, Filter, Problem};
use crate::view::alerts::original_report;
use crate::view::components::{card, message_url, severity_badge, table, topic_link, with_code};

/// Renders the findings, and a notice for each unknown diagnosis.
pub(super) fn findings(cx: &Context, group: &str, diagnosis: &Diagnosis) -> Markup {
    let mut kinds: Vec<Vec<&Problem>> = Vec::new();
    for problem in &diagnosis.findings {
        match kinds.iter().position(|similar| similar[0].finding.kind == problem.finding.kind) {
            Some(index) => kinds[index].push(problem),
            None => kinds.push(vec![problem]),
        }
    }
    html! {
        @for reason in &diagnosis.unknown {
            p .notice { (t!("Diagnosis unknown: ", "诊断结果未知：")) span .name { (reason) } }
        }
        @for similar in &kinds { (finding_card(cx, group, similar[0], &similar[1..])) }
    }
}

/// Renders the findings of one kind. All but the first are collapsed, because one stopped consumer
/// can stall many queues.
fn finding_card(cx: &Context, group: &str, first: &Problem, others: &[&Problem]) -> Markup {
    let count = others.len();
    let heading = html! { (severity_badge(first.severity)) " " span .name { (first.title) } };
    let body = html! {
        (fields(cx, group, first))
        @if count > 0 { details {
            summary { (t!("{count} more of this kind", "另有 {count} 个同类问题")) }
            @for problem in others { (fields(cx, group, problem)) }
        } }
    };
    html! { div .finding data-kind=(first.finding.kind) { (card(heading, body)) } }
}

/// Returns the page that skips the message of a blocked queue.
fn skip_url(group: &str, Problem { broker, finding, .. }: &Problem) -> Option<String> {
    let topic =
        finding.topic.as_deref().filter(|_| finding.kind == Kind::QueueBlockedByMessage.name())?;
    let queue = format!("{broker}:{}", finding.queue_id?);
    let offset = finding.offset?.to_string();
    Some(link(
        "/group/skip",
        &[("group", group), ("topic", topic), ("queue", &queue), ("offset", &offset)],
    ))
}

fn fields(cx: &Context, group: &str, problem: &Problem) -> Markup {
    let Problem { broker, finding, .. } = problem;
    let advice = problem.advice.as_ref().filter(|_| Language::current() == Language::Chinese);
    let cause = advice.map_or(finding.detail.as_str(), |advice| advice.cause);
    let remedy = advice.map_or(&finding.fix, |advice| &advice.remedy);
    let topic = finding.topic.as_deref();
    html! { dl {
        dt { (t!("Cause", "原因")) } dd { (cause) @if advice.is_some() { (original_report(&finding.detail, &finding.fix)) } }
        @if let Some(topic) = topic { dt { (t!("Topic", "主题")) } dd { (topic_link(topic)) } }
        @if let Some(queue) = finding.queue_id {
            dt { (t!("Queue", "队列")) } dd .name { (broker) ":" (queue) }
        } @else {
            dt { (t!("Broker", "所在 Broker")) } dd .name { (broker) }
        }
        @if let Some(owner) = &finding.owner { dt { (t!("Owner", "所属消费者")) } dd { code { (owner) } } }
        @if let Some(offset) = finding.offset { dt { (t!("Offset", "位点")) } dd { (offset) } }
        @if let Some(id) = &finding.message_id {
            dt { (t!("Message", "消息")) }
            dd { a href=(message_url(topic.unwrap_or_default(), id)) { code { (id) } } }
        }
        @if let Some(age_ms) = finding.age_ms {
            dt { (t!("Message age", "已存储时长")) } dd { (format::duration(age_ms)) }
        }
        dt { (t!("Remedy", "处理方法")) } dd { (with_code(remedy)) }
        @if let Some(url) = skip_url(group, problem).filter(|_| cx.can_change) {
            dt {} dd { a .button .destructive href=(url) { (t!("Skip this message…", "跳过这条消息…")) } }
        }
    } }
}

/// Renders each active filter with its consumers and its waiting messages.
pub(super) fn filter_table(filters: &[Filter]) -> Markup {
    let head = html! {
        th { (t!("Topic", "主题")) } th { (t!("Filter", "过滤条件")) } th { (t!("Broker", "所在 Broker")) }
        th .number { (t!("Waiting", "待接收消息")) } th { (t!("Consumers", "消费者")) }
    };
    let rows = html! { @for filter in filters { tr .active-filter {
        td { (topic_link(&filter.usage.topic)) }
        td { code .name { (filter.usage.expression) } }
        td .name { (filter.broker) }
        td .number { (format::count(filter.usage.waiting)) }
        td {
            @for client in &filter.usage.consumers { div { code .name { (client) } } }
            @if filter.usage.consumers.is_empty() { small { (t!("None", "无")) } }
        }
    } } };
    html! {
        (table(head, rows))
        p .note { (t!(
            "Waiting: messages that consumers with other filters have left for this filter.",
            "待接收消息：使用其他过滤条件的消费者为该过滤条件保留的消息。"
        )) }
    }
}
