//! The page that lists and cancels pending delayed messages.

use maud::{Markup, html};

use crate::context::Context;
use crate::format;
use crate::operations::delayed::{DelayedList, SHOWN_MAX};
use crate::view::components::{
    empty, filter_form, message_url, short_cell, table, time, topic_link, warnings,
};
use crate::view::forms::{confirm, hidden, post};
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, list: &DelayedList) -> Page {
    let head = html! {
        th { (t!("Delivery time", "投递时间")) } th { (t!("Topic", "主题")) } th { (t!("Store time", "存储时间")) }
        th { (t!("Tag", "标签")) } th { (t!("Keys", "键")) } th .number { (t!("Size", "大小")) } th {}
    };
    let body = html! {
        (warnings(&list.warnings))
        @if list.undeliverable > 0 { (warnings(&[t!(
            "The brokers failed to deliver {}. See the broker logs.", "有 {}投递失败，请查看 Broker 日志。",
            format::messages(list.undeliverable as i64)
        )])) }
        div .card {
            (filter_form(cx, t!("Exact topic name", "完整的主题名称"), html! {}))
            @if list.items.is_empty() {
                (empty(t!("No delayed messages found.", "未找到延时消息。"), list.complete))
            } @else {
                (table(head, html! { @for (number, it) in list.items.iter().enumerate() { tr {
                    td data-label=(t!("Due", "投递于")) { (time(Some(it.due_ms))) }
                    td { (topic_link(&it.topic)) }
                    td data-label=(t!("Stored", "存储于")) { (time(Some(it.stored_ms))) }
                    (short_cell(it.tag.as_deref()))
                    (short_cell(it.keys.as_deref()))
                    td .number { (format::size(it.body_bytes.into())) }
                    td .controls { div .actions {
                        a .button href=(message_url(&it.topic, &it.id)) { (t!("View", "查看")) }
                        (cancel_button(cx, number, &it.id, &it.recall_handle))
                    } }
                } } }))
            }
            @if let Some(total) = list.total.filter(|_| list.warnings.is_empty()) { p .note {
                (t!("Pending in all topics: {}.", "所有主题中共有 {}等待投递。", format::messages(total as i64)))
                @if cx.is_team_view { " " (t!("Only your topics are listed.", "只列出你的主题。")) }
                @if list.items.len() >= SHOWN_MAX { " " (t!(
                    "Showing the earliest {SHOWN_MAX}.",
                    "仅显示最早的 {SHOWN_MAX} 条。"
                )) }
            } }
        }
    };
    Page::new(t!("Delayed messages", "延时消息"), body)
}

/// Renders the button that cancels a delayed message. `number` must be unique on the page.
pub(super) fn cancel_button(cx: &Context, number: usize, id: &str, handle: &str) -> Markup {
    let question = t!(
        "Cancel message {id}? It will never be delivered.",
        "要取消消息 {id} 吗？它将永远不会被投递。"
    );
    let submit = html! { button .danger { (t!("Cancel delivery", "取消投递")) } };
    post(
        cx,
        "/delayed/cancel",
        html! {
            (hidden("handle", handle))
            (confirm(&format!("cancel-{number}"), t!("Cancel…", "取消…"), question, submit))
        },
    )
}
