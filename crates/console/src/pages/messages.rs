//! The message browser and the live tail.

use maud::{Markup, html};
use message::topic;

use crate::context::Context;
use crate::fields::link;
use crate::format::{self, LocalTime};
use crate::operations::StopReason;
use crate::operations::message_info::MessageInfo;
use crate::operations::search::SearchResult;
use crate::view::components::{
    Tone, badge, card, empty, exact_time, message_url, short_cell, table, topic_link, warnings,
};
use crate::view::forms::{field, options};
use crate::view::layout::Page;

/// The parameters that only a search supports, as changes that remove them from a link.
const SEARCH_ONLY: [(&str, &str); 6] =
    [("from", ""), ("to", ""), ("order", ""), ("cursor", ""), ("back", ""), ("id", "")];

pub(crate) fn search(cx: &Context, result: &SearchResult) -> Page {
    let page = |body| Page::new(t!("Messages", "消息"), html! { (form(cx, result)) (body) });
    if ["topic", "key", "q"].iter().all(|name| cx.fields.get(name).is_none()) {
        let is_submitted = cx.fields.all("topic").next().is_some();
        let notice = is_submitted
            .then(|| t!("Enter a topic, a message ID or a key.", "请输入主题、消息 ID 或键。"));
        return page(html! { (warnings(notice.as_slice())) @if !result.topics.is_empty() {
            (card(t!("Select a topic", "选择主题"), html! { div .chips {
                @for topic in &result.topics {
                    a .button .name href=(link("/messages", &[("topic", topic)])) { (topic) }
                }
            } }))
        } });
    }
    // A relative time would move between pages, so links carry the absolute time.
    let absolute = |name, ms: Option<u64>| {
        ms.map_or_else(|| cx.fields.verbatim(name).to_owned(), |ms| LocalTime::new(ms).exact())
    };
    let (from, to) = (absolute("from", result.from_ms), absolute("to", result.to_ms));
    let at = |cursor: &str, back| {
        cx.link_with(&[("from", &from), ("to", &to), ("cursor", cursor), ("back", back)])
    };
    let export = cx
        .fields
        .link("/api/v1/messages", &[("from", &from), ("to", &to), ("bodies", "true"), ("id", "")]);
    let is_bounded = matches!(
        result.stopped,
        StopReason::MessageLimit | StopReason::ByteLimit | StopReason::TimeLimit
    );
    let is_back = cx.fields.get("back").is_some();
    let label = |is_resuming, otherwise| {
        if is_bounded && is_resuming { t!("Continue searching", "继续搜索") } else { otherwise }
    };
    let actions = html! {
        @if cx.fields.get("topic").is_some() {
            a .button href=(cx.fields.link("/messages/tail", &SEARCH_ONLY)) { (t!("Live tail", "实时追踪")) }
        }
        a .button href=(export) download="messages.json" { (t!("Download JSON", "下载 JSON")) }
    };
    let scanned = format::messages(result.scanned as i64);
    let body = html! {
        (warnings(&result.warnings))
        (stop_notice(result))
        div .card {
            @if result.items.is_empty() {
                @let text = if is_bounded {
                    t!("No matches so far.", "目前没有匹配的消息。")
                } else { t!("No messages found.", "未找到消息。") };
                (empty(text, result.warnings.is_empty()))
            } @else { (message_table(cx, &result.items)) }
            div .pager {
                span {
                    @if result.newest_first {
                        (t!("Newest first.", "最新的在前。"))
                    } @else { (t!("Oldest first.", "最早的在前。")) }
                    " " (t!("Examined {scanned}.", "已检查 {scanned}。"))
                    @if result.next.is_none() && result.stopped != StopReason::IndexLimit && result.warnings.is_empty() {
                        " " (t!("This is the last page.", "已是最后一页。"))
                    }
                }
                div .actions {
                    @if let Some(cursor) = &result.previous {
                        a .button rel="prev" href=(at(cursor, "true")) { (label(is_back, t!("Previous", "上一页"))) }
                    }
                    @if let Some(cursor) = &result.next {
                        a .button rel="next" href=(at(cursor, "")) { (label(!is_back, t!("Next", "下一页"))) }
                    }
                }
            }
        }
    };
    page(body).with_actions(actions)
}

/// Renders the reason if a limit ended the search early.
fn stop_notice(result: &SearchResult) -> Markup {
    let limit = match result.stopped {
        StopReason::End | StopReason::PageFull => return html! {},
        StopReason::IndexLimit => {
            return warnings(&[t!(
                "The search stopped at the limit of the key index. Set an end time to find older messages.",
                "搜索已达到键索引的返回上限。设置结束时间可查找更早的消息。"
            )]);
        }
        StopReason::MessageLimit => t!("message limit", "消息数上限"),
        StopReason::ByteLimit => t!("size limit", "数据量上限"),
        StopReason::TimeLimit => t!("time limit", "时间上限"),
    };
    html! { p .notice .warning role="status" {
        (t!("The search stopped at its {limit}, so more messages may match.", "搜索因达到{limit}而停止，可能还有更多匹配的消息。"))
        @if let Some(ms) = result.reached_ms { " " (t!("Searched up to:", "已搜索至：")) " " (exact_time(ms)) }
    } }
}

fn form(cx: &Context, result: &SearchResult) -> Markup {
    let input = |name: &str, placeholder: &str| {
        html! { input name=(name) value=(cx.fields.verbatim(name)) placeholder=(placeholder) spellcheck="false"; }
    };
    let orders = [
        ("", t!("Automatic", "自动")),
        ("newest", t!("Newest first", "最新的在前")),
        ("oldest", t!("Oldest first", "最早的在前")),
    ];
    let has_more =
        ["property", "sql", "queue", "order"].iter().any(|name| cx.fields.get(name).is_some());
    html! {
        form .card .form .wide action="/messages" role="search" {
            div .row {
                (field(t!("Topic", "主题"), html! {
                    input name="topic" value=(cx.fields.verbatim("topic")) list="topics" autocomplete="off" spellcheck="false";
                    datalist #topics { @for topic in &result.topics { option value=(topic) {} } }
                }, None))
                (field(t!("Message ID", "消息 ID"), input("id", t!("Needs no topic", "无需填写主题").as_str()), None))
                (field(t!("Key", "键（Key）"), html! {
                    input name="key" value=[cx.fields.get("key").or(cx.fields.get("q"))]
                        placeholder=(t!("Needs no topic", "无需填写主题")) spellcheck="false";
                }, None))
                (field(t!("Tag", "标签（Tag）"), input("tag", "A || B"), None))
                (field(t!("Body contains", "消息体包含"), input("body", ""), None))
                (field(t!("Start time", "开始时间"), input("from", "15m, 2h, 1d"), None))
                (field(t!("End time", "结束时间"), input("to", "2026-12-20 09:30"), None))
                button .primary { (t!("Search", "搜索")) }
            }
            details open[has_more] {
                summary { (t!("More filters", "更多条件")) }
                div .row {
                    (field(t!("Property", "属性"), input("property", t!("name=value", "名称=值").as_str()), None))
                    (field(t!("SQL92 filter", "SQL92 过滤"), input("sql", "a > 9 AND b = 'x'"), None))
                    (field(t!("Queue", "队列"), html! { select name="queue" {
                        option value="" { (t!("All queues", "全部队列")) }
                        (options(cx.fields.verbatim("queue"), result.queues.iter().map(|it| (it, it))))
                    } }, None))
                    (field(t!("Order", "排序"), html! {
                        select name="order" { (options(cx.fields.verbatim("order"), orders)) }
                    }, None))
                }
            }
        }
    }
}

/// Renders a table cell with the beginning of a message's body.
pub(super) fn preview_cell(message: &MessageInfo) -> Markup {
    html! { td .preview { @match &message.preview {
        Some(preview) => code { (preview) },
        None => small { (t!("(failed to decompress)", "（解压失败）")) },
    } } }
}

/// Returns the label of a record that is not in the topic to which its producer sent it.
fn stage(message: &MessageInfo) -> Option<Markup> {
    let label = match message.topic.as_str() {
        name if name == message.original_topic => return None,
        topic::SCHEDULE | topic::TIMER => t!("Delayed message", "延时消息"),
        topic::TRANS_HALF | topic::TRANS_CHECK_MAX_TIME => t!("Half message", "半事务消息"),
        name if topic::is_dead_letter(name) => t!("Dead letter", "死信"),
        _ => t!("Retry", "重试消息"),
    };
    Some(badge(Tone::Neutral, label))
}

fn message_table(cx: &Context, messages: &[MessageInfo]) -> Markup {
    let searched = cx.fields.get("topic");
    let head = html! {
        th { (t!("Store time", "存储时间")) }
        @if searched.is_none() { th { (t!("Topic", "主题")) } }
        th { (t!("Queue", "队列")) } th .number { (t!("Offset", "位点")) }
        th { (t!("Tag", "标签")) } th { (t!("Keys", "键")) } th { (t!("Body", "消息体")) }
    };
    table(
        head,
        html! { @for it in messages { tr {
            td { a href=(message_url(&it.topic, &it.offset_id)) { (exact_time(it.stored_ms)) } }
            @if searched.is_none() { td { (topic_link(&it.original_topic)) } }
            @if let Some(stage) = stage(it).filter(|_| searched != Some(it.topic.as_str())) {
                td { (stage) } td .number {}
            } @else {
                td .name .nowrap { (it.broker) ":" (it.queue) }
                td .number data-label=(t!("Offset", "位点")) { (format::count(Some(it.offset))) }
            }
            (short_cell(it.tag.as_deref()))
            (short_cell(it.keys.as_deref()))
            (preview_cell(it))
        } } },
    )
}

/// Renders the live tail. The script fetches `data-next` and moves the new rows to this page.
pub(crate) fn tail(cx: &Context, result: &SearchResult) -> Page {
    let next = cx.link_with(&[("cursor", result.next.as_deref().unwrap_or_default())]);
    let (topic, skipped) = (cx.fields.verbatim("topic"), format::messages(result.skipped as i64));
    let filters =
        ["queue", "key", "tag", "property", "sql", "body"].map(|name| (name, cx.fields.get(name)));
    let body = html! {
        div #tail-warnings { (warnings(&result.warnings)) }
        div .card #tail data-next=(next) {
            div .title {
                h2 { span .pulse {} span .name { (topic) }
                    @for (name, value) in filters { @if let Some(value) = value {
                        " " (badge(Tone::Neutral, html! { code { (name) ": " (format::short(Some(value))) } }))
                    } }
                }
                label .check { input #pause type="checkbox"; (t!("Pause", "暂停")) }
            }
            (message_table(cx, &result.items))
            @if result.skipped > 0 { table { tbody { tr .gap { td colspan="6" {
                (t!("Skipped {skipped} to keep up.", "为跟上进度，跳过了 {skipped}。"))
            } } } } }
            p .note { (t!("New messages appear at the top.", "新消息会出现在最上方。")) }
            noscript { p .note { a href=(next) { (t!("Load new messages", "加载新消息")) } } }
        }
    };
    Page::new(t!("Live tail", "实时追踪"), body)
        .below(t!("Messages", "消息"), cx.fields.link("/messages", &SEARCH_ONLY))
}
