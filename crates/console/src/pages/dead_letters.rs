//! The dead-letter pages, which list the groups and one group's dead letters.

use maud::{Markup, html};
use message::topic;

use super::messages::preview_cell;
use crate::context::Context;
use crate::fields::link;
use crate::format;
use crate::locale::Text;
use crate::operations::Paged;
use crate::operations::dead_letters::{DeadLetterQueue, DeadLetters, SHOWN_MAX};
use crate::operations::message_info::MessageInfo;
use crate::view::components::{
    empty, filter_form, message_url, pager, short_cell, table, time, topic_link, warnings,
};
use crate::view::forms::{confirm, hidden, post};
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, result: &DeadLetters) -> Page {
    match result {
        DeadLetters::Groups { warnings, list } => groups(cx, warnings, list),
        DeadLetters::Messages { warnings, group, items, total } => {
            letters(cx, warnings, group, items, *total)
        }
    }
}

fn groups(cx: &Context, problems: &[Text], list: &Paged<DeadLetterQueue>) -> Page {
    let head = html! {
        th { (t!("Consumer group", "消费者组")) }
        th .number { (t!("Dead letters", "死信数")) } th { (t!("Newest", "最近一条")) }
    };
    let body = html! {
        p .intro { (t!(
            "A message moves to a group's dead-letter queue when it exceeds the group's retry limit, which is 16 by default.",
            "消息超过消费者组的重试上限（默认 16 次）后，会进入该组的死信队列。"
        )) }
        (warnings(problems))
        div .card {
            (filter_form(cx, t!("Filter by group name", "按消费者组名称筛选"), html! {}))
            @if list.items.is_empty() { (empty(t!("No dead letters.", "没有死信。"), problems.is_empty())) } @else {
                (table(head, html! { @for it in &list.items { tr {
                    td { a .name href=(link("/dead-letters", &[("group", &it.group)])) { (it.group) } }
                    td .number { (format::count(Some(it.messages))) }
                    td { (time(it.last_stored_ms)) }
                } } }))
            }
            (pager(cx, list, problems.is_empty()))
            @if cx.is_team_view { p .note { (t!(
                "This list contains only the dead letters that your account can read.",
                "该列表只包含你的账号可读取的死信。"
            )) } }
        }
    };
    Page::new(t!("Dead letters", "死信"), body).with_auto_refresh()
}

fn letters(
    cx: &Context,
    problems: &[Text],
    group: &str,
    letters: &[MessageInfo],
    total: Option<i64>,
) -> Page {
    let buttons = html! { div .toolbar {
        button .primary { (t!("Retry for this group", "仅为本组重试")) }
        (confirm("resend", t!("Resend to all groups…", "重发给所有组…"), t!(
            "Publish the selected messages to their original topics? Every subscribed group receives them again.",
            "要把所选消息重新发送到原主题吗？所有订阅的消费者组都会再次收到。"
        ), html! { button .danger formaction="/dead-letters/resend" { (t!("Resend", "重发")) } }))
        (confirm("delete", t!("Delete…", "删除…"), t!(
            "Delete the selected dead letters? This cannot be undone.",
            "要删除所选死信吗？此操作无法撤销。"
        ), html! {
            button .danger formaction="/dead-letters/delete-selected" { (t!("Delete", "删除")) }
            button .destructive formaction="/dead-letters/delete" { (t!("Also delete all older", "同时删除所有更早的")) }
        }))
        small { (t!("Retried dead letters remain until they are deleted or expire.", "重试后的死信会保留到被删除或过期。")) }
    } };
    let body = html! { (warnings(problems)) div .card {
        @if letters.is_empty() { (empty(t!("This group has no dead letters.", "该消费者组没有死信。"), problems.is_empty())) }
        @else if cx.can_change {
            (post(cx, "/dead-letters/retry", html! {
                (hidden("group", group)) (buttons) (letter_table(letters, true))
            }))
        } @else { (letter_table(letters, false)) }
        @if letters.len() >= SHOWN_MAX { p .note { (t!(
            "Showing the newest {SHOWN_MAX}. Use the search to find older dead letters.",
            "仅显示最新的 {SHOWN_MAX} 条，可通过搜索查找更早的死信。"
        )) } }
    } };
    let actions = html! {
        @if !letters.is_empty() {
            (retry_all_button(cx, group, total))
            a .button href=(link("/messages", &[("topic", &topic::dead_letter(group))])) { (t!("Search", "搜索")) }
        }
        a .button href=(link("/group", &[("name", group)])) { (t!("Group details", "消费者组详情")) }
    };
    Page::new(group, body).below(t!("Dead letters", "死信"), "/dead-letters").with_actions(actions)
}

fn retry_all_button(cx: &Context, group: &str, total: Option<i64>) -> Markup {
    let count = format::count(total);
    let question = t!(
        "Redeliver all dead letters ({count}) to {group} only, and delete them from this list? A message that fails again returns here.",
        "要把全部死信（{count} 条）重新投递给 {group}，并从列表中删除吗？其他组不会收到，再次失败的消息会回到这里。"
    );
    let button = html! { button .danger { (t!("Retry and delete all", "全部重试并删除")) } };
    post(
        cx,
        "/dead-letters/retry-all",
        html! {
            (hidden("group", group)) (confirm("retry-all", t!("Retry all…", "全部重试…"), question, button))
        },
    )
}

fn letter_table(letters: &[MessageInfo], is_selectable: bool) -> Markup {
    let head = html! {
        @if is_selectable {
            th .select { input type="checkbox" data-all="id" aria-label=(t!("Select all", "全选")); }
        }
        th { (t!("Store time", "存储时间")) } th { (t!("Original topic", "原主题")) } th { (t!("Status", "状态")) }
        th .number { (t!("Failed attempts", "失败次数")) } th { (t!("Keys", "键")) } th { (t!("Body", "消息体")) }
    };
    table(
        head,
        html! { @for it in letters { tr {
            @if is_selectable {
                td .select {
                    input type="checkbox" name="id" value=(it.offset_id) aria-label=(t!("Select", "选择"));
                }
            }
            td { a href=(message_url(&it.topic, &it.offset_id)) { (time(Some(it.stored_ms))) } }
            td { @if it.original_topic == it.topic { (format::NONE) } @else { (topic_link(&it.original_topic)) } }
            td .nowrap { @match it.dead_letter_status {
                Some("new") => { (t!("New", "未处理")) },
                Some("retried") => { (t!("Retried", "已重试")) },
                Some("resent") => { (t!("Resent", "已重发")) },
                _ => { (format::NONE) },
            } }
            td .number data-label=(t!("Failed attempts", "失败次数")) { (it.failed_attempts) }
            (short_cell(it.keys.as_deref()))
            (preview_cell(it))
        } } },
    )
}
