//! The topic list, and the topic page with queues and consumer groups.

use maud::{Markup, html};
use message::topic;

use crate::cluster::TopicKind;
use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::locale::Text;
use crate::operations::topics::{TopicDetails, TopicList, TopicRow, TopicSettings, TopicSummary};
use crate::view::chart::{chart, range_links};
use crate::view::components::{
    card, empty, filter_form, group_link, link_unless, pager, sort_heading, table, tile, time,
    topic_link, warnings,
};
use crate::view::forms::options;
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, topics: &TopicList) -> Page {
    let TopicList { sort, list, .. } = topics;
    let kinds = [
        ("normal", t!("Normal topics", "普通主题")),
        ("retry", t!("Retry topics", "重试主题")),
        ("dead", t!("Dead-letter topics", "死信主题")),
        ("system", t!("System topics", "系统主题")),
        ("all", t!("All topics", "全部主题")),
    ];
    let head = html! {
        (sort_heading(cx, *sort, "name", t!("Topic", "主题")))
        (sort_heading(cx, *sort, "messages", t!("Messages", "消息数")))
        (sort_heading(cx, *sort, "size", t!("Size on disk", "磁盘占用")))
        (sort_heading(cx, *sort, "rate", t!("Produced/s", "生产速率/秒")))
        (sort_heading(cx, *sort, "queues", t!("Queues", "队列数")))
        (sort_heading(cx, *sort, "updated", t!("Last message", "最新消息")))
        th { (t!("Permissions", "权限")) } th { (t!("Brokers", "所在 Broker")) }
    };
    let body = html! {
        (warnings(&topics.warnings))
        div .card {
            (filter_form(cx, t!("Filter by name", "按名称筛选"), html! {
                select name="kind" aria-label=(t!("Topic type", "主题类型")) data-submit {
                    (options(cx.fields.verbatim("kind"), kinds))
                }
            }))
            @if list.items.is_empty() { (empty(t!("No topics found.", "未找到主题。"), topics.warnings.is_empty())) }
            @else { (table(head, html! { @for topic in &list.items { (row(topic)) } })) }
            (pager(cx, list, topics.warnings.is_empty()))
        }
    };
    let actions = html! {
        @if cx.can_change { a .button .primary href="/topic/create" { (t!("Create topic", "创建主题")) } }
    };
    Page::new(t!("Topics", "主题"), body).with_actions(actions).with_auto_refresh()
}

fn row(row: &TopicRow) -> Markup {
    let topic = &row.summary;
    let mut permissions: Vec<_> =
        topic.brokers.iter().map(|it| permission(it.permission).to_string()).collect();
    permissions.dedup();
    let brokers: Vec<&str> = topic.brokers.iter().map(|it| it.broker.as_str()).collect();
    html! { tr {
        td { (link_unless(row.is_denied, &topic.name, topic_link)) }
        td .number { (format::count(topic.messages)) }
        td .number .nowrap { (row.disk_bytes.map_or(format::NONE.to_owned(), format::size)) }
        td .number { (format::rate(topic.rate)) }
        td .number { (topic.brokers.iter().map(|it| u64::from(it.queues)).sum::<u64>()) }
        td { (time(topic.last_stored_ms)) }
        td .nowrap { (permissions.join(" / ")) }
        td { span .clipped { (brokers.join(", ")) } }
    } }
}

/// Returns the label of a topic permission.
pub(super) fn permission(letters: &str) -> Text {
    match letters {
        "rw" => t!("Read and write", "读写"),
        "r" => t!("Read only", "只读"),
        "w" => t!("Write only", "只写"),
        _ => t!("No access", "禁止读写"),
    }
}

pub(crate) fn show(cx: &Context, topic: &TopicDetails) -> Page {
    let TopicSummary { name, kind, brokers, .. } = &topic.summary;
    let messages = link("/messages", &[("topic", name)]);
    let can_send = !topic::is_closed_to_producers(name)
        && brokers.iter().any(|it| it.permission.contains('w'));
    let actions = html! {
        (range_links(cx, topic.range))
        a .button .primary href=(messages) { (t!("Browse messages", "浏览消息")) }
        @if cx.can_change {
            @if can_send {
                a .button href=(link("/topic/send", &[("topic", name)])) { (t!("Send message", "发送消息")) }
            }
            @if *kind != TopicKind::System {
                a .button href=(link("/topic/update", &[("name", name)])) { (t!("Edit", "编辑")) }
                a .button .destructive href=(link("/topic/purge", &[("name", name)])) { (t!("Purge", "清空")) }
                a .button .destructive href=(link("/topic/delete", &[("name", name)])) { (t!("Delete", "删除")) }
            }
        }
    };
    let count = |count: usize| format::count(topic.warnings.is_empty().then_some(count));
    let body = html! {
        (warnings(&topic.warnings))
        div .tiles {
            (tile(t!("Stored messages", "已存消息数"), format::count(topic.summary.messages), Some(&messages)))
            (tile(t!("Estimated size", "估算大小"),
                topic.estimated_bytes.map_or(format::NONE.to_owned(), format::size), None))
            (tile(t!("Produced/s", "生产速率/秒"), format::rate(topic.summary.rate), None))
            (tile(t!("Queues", "队列数"), count(topic.queues.len()), None))
            (tile(t!("Consumer groups", "消费者组"), count(topic.groups.len()), None))
        }
        div .columns {
            (chart(t!("Messages per second", "每秒消息数"), topic.range, &[(t!("Produced", "生产"), &topic.rate_history)]))
            (chart(t!("Topic size", "主题大小"), topic.range, &[(t!("Messages", "消息数"), &topic.messages_history)]))
        }
        (card(t!("Consumer groups", "消费者组"), subscribers(topic)))
        (card(t!("Queues", "队列"), queues(topic)))
        @if !brokers.is_empty() { (card(t!("Settings", "设置"), settings(brokers))) }
    };
    Page::new(name, body)
        .below(t!("Topics", "主题"), "/topics")
        .with_actions(actions)
        .with_auto_refresh()
}

fn subscribers(topic: &TopicDetails) -> Markup {
    if topic.groups.is_empty() {
        let text = t!("No consumer group has consumed this topic.", "还没有消费者组消费过该主题。");
        return empty(text, topic.warnings.is_empty());
    }
    let head = html! {
        th { (t!("Consumer group", "消费者组")) } th .number { (t!("Lag", "堆积")) }
        th { (t!("Consumed up to", "已消费至")) } th {}
    };
    table(
        head,
        html! { @for group in &topic.groups { tr {
            td { (link_unless(group.is_denied, &group.name, group_link)) }
            td .number { (format::count(group.lag)) }
            td { (time(group.consumed_to_ms)) }
            td .controls { @if !group.is_denied { a href=(link("/group/reset",
                &[("group", &group.name), ("topic", &topic.summary.name)])) {
                (t!("Reset offsets", "重置位点")) } } }
        } } },
    )
}

fn queues(topic: &TopicDetails) -> Markup {
    if topic.queues.is_empty() {
        return empty(t!("No queues found.", "未找到队列。"), topic.warnings.is_empty());
    }
    let head = html! {
        th { (t!("Queue", "队列")) } th .number { (t!("Messages", "消息数")) }
        th .number { (t!("Min offset", "最小位点")) } th .number { (t!("Max offset", "最大位点")) }
        th { (t!("Last message", "最新消息")) }
    };
    table(
        head,
        html! { @for it in &topic.queues { tr {
            @let queue = format!("{}:{}", it.broker, it.queue);
            td {
                a .name href=(link("/messages", &[("topic", &topic.summary.name), ("queue", &queue)])) { (queue) }
            }
            td .number { (format::count(Some(it.max_offset - it.min_offset))) }
            td .number { (format::count(Some(it.min_offset))) }
            td .number { (format::count(Some(it.max_offset))) }
            td { (time(it.last_stored_ms)) }
        } } },
    )
}

fn settings(brokers: &[TopicSettings]) -> Markup {
    let head = html! {
        th { (t!("Broker", "所在 Broker")) } th .number { (t!("Read queues", "读队列数")) }
        th .number { (t!("Write queues", "写队列数")) } th { (t!("Permissions", "权限")) }
        th { (t!("Message type", "消息类型")) } th { (t!("Retention", "保留时长")) }
    };
    table(
        head,
        html! { @for it in brokers { tr {
            td .name { (it.broker) } td .number { (it.queues) } td .number { (it.write_queues) }
            td .nowrap { (permission(it.permission)) } td { (format::short(it.message_type.as_deref())) }
            td .nowrap { @match &it.retention { Some(time) => (time), None => (t!("Default", "默认")) } }
        } } },
    )
}
