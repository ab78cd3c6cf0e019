//! The consumer group list, and the group page with lag, queue owners and consumers.

use hotfire_client::PopLag;
use maud::{Markup, html};

use super::diagnosis::{filter_table, findings};
use crate::context::Context;
use crate::fields::link;
use crate::format::{self, NONE};
use crate::operations::groups::{
    GroupDetails, GroupList, GroupSummary, QueueProgress, TOPICS_SHOWN,
};
use crate::view::chart::{chart, range_links};
use crate::view::components::{
    Tone, badge, card, card_with, empty, filter_form, group_link, link_unless, pager, sort_heading,
    table, tile, time, topic_link, warnings, yes_or_no,
};
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, groups: &GroupList) -> Page {
    let GroupList { sort, list, .. } = groups;
    let head = html! {
        (sort_heading(cx, *sort, "name", t!("Consumer group", "消费者组")))
        (sort_heading(cx, *sort, "lag", t!("Lag", "堆积")))
        (sort_heading(cx, *sort, "awaitingRetry", t!("Awaiting retry", "等待重试")))
        (sort_heading(cx, *sort, "rate", t!("Consumed/s", "消费速率/秒")))
        (sort_heading(cx, *sort, "consumers", t!("Consumers", "消费者")))
        th { (t!("Topics", "主题")) }
    };
    let body = html! {
        (warnings(&groups.warnings))
        div .card {
            (filter_form(cx, t!("Filter by name", "按名称筛选"), html! { label .check {
                input type="checkbox" name="all" value="1" checked[matches!(cx.fields.flag("all"),
                    Ok(Some(true)))] data-submit;
                (t!("Show system groups", "显示系统消费者组"))
            } }))
            @if list.items.is_empty() {
                (empty(t!("No consumer groups found.", "未找到消费者组。"), groups.warnings.is_empty()))
            }
            @else { (table(head, rows(&list.items))) }
            (pager(cx, list, groups.warnings.is_empty()))
        }
    };
    let actions = html! {
        @if cx.can_change { a .button .primary href="/group/create" { (t!("Create group", "创建消费者组")) } }
    };
    Page::new(t!("Consumer groups", "消费者组"), body).with_actions(actions).with_auto_refresh()
}

/// Renders the rows of a group list.
pub(super) fn rows(groups: &[GroupSummary]) -> Markup {
    html! { @for group in groups { tr {
        td { (link_unless(group.is_denied, &group.name, group_link)) }
        td .number { (format::count(group.lag)) }
        td .number { (format::count(group.awaiting_retry)) }
        td .number { (format::rate(Some(group.rate))) }
        td .number {
            @if group.consumers == Some(0) && group.lag > Some(0) { (badge(Tone::Warning, t!("None", "无"))) }
            @else { (format::count(group.consumers)) }
        }
        td {
            @if group.topics.is_empty() { (NONE) }
            @for (number, name) in group.topics.iter().take(TOPICS_SHOWN).enumerate() {
                @let is_denied = group.is_denied || group.denied_topics.contains(name);
                @if number > 0 { ", " } (link_unless(is_denied, name, topic_link))
            }
            @if group.topics.len() > TOPICS_SHOWN { " +" (group.topics.len() - TOPICS_SHOWN) }
        }
    } } }
}

pub(crate) fn show(cx: &Context, group: &GroupDetails) -> Page {
    let (name, is_complete) = (&group.name, group.warnings.is_empty());
    let actions = html! {
        (range_links(cx, group.range))
        @if cx.can_change && !group.system {
            a .button href=(link("/group/update", &[("name", name)])) { (t!("Edit", "编辑")) }
            a .button .destructive href=(link("/group/delete", &[("name", name)])) { (t!("Delete", "删除")) }
        }
    };
    let mut topics: Vec<&[QueueProgress]> =
        group.queues.chunk_by(|one, other| one.topic == other.topic).collect();
    topics.sort_by_key(|queues| message::topic::is_retry(&queues[0].topic));
    let body = html! {
        (warnings(&group.warnings))
        @if group.brokers.iter().any(|it| !it.consume_enabled) {
            p .notice .warning { (t!("Consumption is disabled for this group.", "该消费者组已被禁止消费。")) }
        }
        @if group.broadcasting { p .notice { (t!(
            "This group uses broadcast consumption. The consumers keep their own offsets, so the lag is unknown.",
            "该消费者组使用广播消费，位点由各消费者自行保存，因此堆积未知。"
        )) } }
        div .tiles {
            (tile(t!("Lag", "堆积"), format::count(group.lag), None))
            (tile(t!("Awaiting retry", "等待重试"), format::count(group.awaiting_retry), None))
            (tile(t!("Consumed/s", "消费速率/秒"), format::rate(group.rate), None))
            (tile(t!("Consumers", "消费者"), format::count(is_complete.then_some(group.consumers.len())), None))
            (tile(t!("Dead letters", "死信"),
                format::count(group.dead_letters), Some(&link("/dead-letters", &[("group", name)]))))
        }
        (findings(cx, name, &group.diagnosis))
        @if group.is_pop { (card(t!("POP lag", "POP 堆积明细"), pop_lag(group.pop.as_deref()))) }
        (chart(t!("Consumer lag", "消费堆积"), group.range, &[(t!("Messages", "消息数"), &group.lag_history)]))
        @if topics.is_empty() && !group.broadcasting {
            div .card { (empty(t!(
                "This group has not consumed any messages.",
                "该消费者组还没有消费过消息。"
            ), is_complete)) }
        }
        @for queues in topics { (progress(group, queues)) }
        (card(t!("Consumers", "消费者"), consumers(group)))
        @if !group.diagnosis.filters.is_empty() {
            (card(t!("Filters", "过滤条件"), filter_table(&group.diagnosis.filters)))
        }
        @if !group.brokers.is_empty() { (card(t!("Settings", "设置"), settings(group))) }
    };
    Page::new(name, body)
        .below(t!("Consumer groups", "消费者组"), "/groups")
        .with_actions(actions)
        .with_auto_refresh()
}

/// Renders the lag of a POP group by delivery state, with a row for each topic and consumer.
fn pop_lag(lags: Option<&[PopLag]>) -> Markup {
    let Some(lags) = lags else {
        let text = t!("Unknown: not all brokers report it.", "未知：部分 Broker 未提供该数据。");
        return empty(text, true);
    };
    let head = html! {
        th { (t!("Topic and consumer", "主题与消费者")) } th .number { (t!("Ready", "已就绪")) }
        th .number { (t!("In flight", "处理中")) } th .number { (t!("Awaiting retry", "等待重试")) }
    };
    let cell = |count: u64| html! { td .number { (format::count(Some(count))) } };
    let rows = html! { @for lag in lags {
        tr .pop-topic {
            td { (topic_link(&lag.topic)) } (cell(lag.ready)) (cell(lag.in_flight)) (cell(lag.awaiting_retry))
        }
        @for it in &lag.consumers { tr .pop-consumer {
            td colspan="2" { @match &it.client_id {
                Some(id) => code .name { (id) },
                None => small { (t!("Unknown consumer", "未知消费者")) },
            } }
            (cell(it.in_flight)) (cell(it.awaiting_retry))
        } }
    } };
    html! {
        (table(head, rows))
        p .note { (t!(
            "Ready: waiting for a consumer. In flight: received and not acknowledged. Awaiting retry: returned by a consumer and still invisible.",
            "已就绪：等待消费者接收。处理中：已接收但未确认。等待重试：已被消费者退回，暂不可见。"
        )) }
    }
}

/// Renders the group's offsets in the queues of one topic.
fn progress(group: &GroupDetails, queues: &[QueueProgress]) -> Markup {
    let topic = &queues[0].topic;
    let lag = format::count(Some(queues.iter().map(|queue| queue.lag).sum::<i64>()));
    let is_shared = group.pop.iter().flatten().any(|it| it.topic == *topic);
    let has_all_owners =
        group.warnings.is_empty() && group.consumers.iter().all(|it| it.queues.is_some());
    let title = html! {
        (topic_link(topic)) " " (badge(Tone::Neutral, t!("Lag {lag}", "堆积 {lag}")))
        @if let Some(filter) = group.subscriptions.get(topic).filter(|it| *it != "*") { " " code { (filter) } }
    };
    let reset = html! { a .button href=(link("/group/reset", &[("group", &group.name), ("topic", topic)])) {
    (t!("Reset offsets", "重置位点")) } };
    let head = html! {
        th { (t!("Queue", "队列")) } th .number { (t!("Lag", "堆积")) } th { (t!("Owner", "所属消费者")) }
        th .number { (t!("Consumer offset", "消费位点")) } th .number { (t!("Broker offset", "最大位点")) }
        th { (t!("Consumed up to", "已消费至")) }
    };
    card_with(
        title,
        reset,
        table(
            head,
            html! { @for it in queues { tr {
                td .name .nowrap { (it.broker) ":" (it.queue) }
                td .number { (format::count(Some(it.lag))) }
                td {
                    @for owner in &it.owners { code .clipped .owner title=(owner) { (owner) } }
                    @if it.owners.is_empty() && is_shared { small { (t!("Shared (POP)", "共享（POP）")) } }
                    @else if it.owners.is_empty() {
                        small { @if has_all_owners { (t!("Unassigned", "未分配")) } @else { (t!("Unknown", "未知")) } }
                    }
                }
                td .number { (format::count(Some(it.consumer_offset))) }
                td .number { (format::count(Some(it.broker_offset))) }
                td { (time(it.consumed_to_ms)) }
            } } },
        ),
    )
}

fn consumers(group: &GroupDetails) -> Markup {
    if group.consumers.is_empty() {
        return empty(t!("No consumers online.", "没有在线的消费者。"), group.warnings.is_empty());
    }
    let head = html! {
        th { (t!("Client ID", "客户端 ID")) } th { (t!("Address", "地址")) } th { (t!("Language", "语言")) }
        th { (t!("Version", "版本")) } th .number { (t!("Queues", "队列数")) }
    };
    html! {
        (table(head, html! { @for it in &group.consumers { tr {
            td { code .name { (it.client_id) } } td { code .nowrap { (it.address) } } td { code { (it.language) } }
            td { (format::short(it.version.as_deref())) } td .number { (format::count(it.queues)) }
        } } }))
        @if group.diagnosis.filters.is_empty() { dl {
            dt { (t!("Subscriptions", "订阅关系")) }
            dd {
                @for (topic, filter) in &group.subscriptions { div { (topic_link(topic)) " " code { (filter) } } }
            }
        } }
    }
}

fn settings(group: &GroupDetails) -> Markup {
    let head = html! {
        th { (t!("Broker", "所在 Broker")) } th .number { (t!("Max retries", "最大重试次数")) }
        th .number { (t!("Effective limit", "实际重试上限")) }
        th .number { (t!("Retry queues", "重试队列数")) } th { (t!("May consume", "允许消费")) }
        th { (t!("May broadcast", "允许广播")) } th { (t!("Ordered", "顺序消费")) }
        th { (t!("Retry policy", "重试策略")) } th { (t!("On mismatch", "过滤条件不一致时")) }
    };
    html! {
        (table(head, html! { @for it in &group.brokers { tr {
            td .name { (it.broker) } td .number { (it.max_retries) }
            td .number { (format::count(it.effective_max_retries)) } td .number { (it.retry_queues) }
            td { (yes_or_no(it.consume_enabled)) }
            td { (yes_or_no(it.broadcast_enabled)) } td { (yes_or_no(it.ordered)) }
            td { code .name { (it.retry_policy) } } td { code .nowrap { (format::short(it.on_mismatch)) } }
        } } }))
        p .note { (t!(
            "A retry limit that a consumer sends with a failed message overrides the group's limit.",
            "消费者退回失败消息时携带的重试上限优先于消费者组的设置。"
        )) }
        @if let Some(topics) = group.pop_topics.as_ref().filter(|it| !it.is_empty()) { dl {
            dt { (t!("Topics in POP mode", "POP 模式的主题")) }
            dd { @for topic in topics { (topic_link(topic)) " " } }
        } }
    }
}
