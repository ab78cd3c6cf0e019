//! The page that lists pending transactions, and commits or rolls them back.

use maud::{Markup, html};

use crate::context::Context;
use crate::format;
use crate::operations::transactions::{SHOWN_MAX, TransactionList};
use crate::view::components::{
    empty, filter_form, message_url, short_cell, table, time, topic_link, warnings,
};
use crate::view::forms::{confirm, hidden, post};
use crate::view::layout::Page;

pub(crate) fn list(cx: &Context, list: &TransactionList) -> Page {
    let head = html! {
        th { (t!("Store time", "存储时间")) } th { (t!("Topic", "主题")) } th { (t!("Producer group", "生产者组")) }
        th .number { (t!("Checks", "回查次数")) } th { (t!("Keys", "键")) } th {}
    };
    let body = html! {
        p .intro { (t!(
            "These half messages are neither committed nor rolled back. The brokers send transaction checks to their producers.",
            "这些半事务消息既未提交也未回滚。Broker 会向其生产者发起事务回查。"
        )) }
        (warnings(&list.warnings))
        div .card {
            (filter_form(cx, t!("Exact producer group name", "完整的生产者组名称"), html! {}))
            @if list.items.is_empty() { (empty(t!(
                "No pending transactions found.",
                "未找到未决事务。"
            ), list.warnings.is_empty())) } @else {
                (table(head, html! { @for (number, it) in list.items.iter().enumerate() { tr {
                    td { (time(Some(it.stored_ms))) }
                    td { (topic_link(&it.topic)) }
                    (short_cell(Some(&it.producer_group)))
                    td .number data-label=(t!("Checks", "回查次数")) { (it.checks) }
                    (short_cell(it.keys.as_deref()))
                    td .controls { div .actions {
                        a .button href=(message_url(&it.topic, &it.id)) { (t!("View", "查看")) }
                        (resolve_button(cx, number, &it.broker, &it.id))
                    } }
                } } }))
            }
            @if let Some(total) = list.total.filter(|_| list.warnings.is_empty()) { p .note {
                (t!("Pending in all groups: {}.", "所有生产者组共有 {} 个未决事务。", format::count(Some(total))))
                @if cx.is_team_view { " " (t!("Only your topics are listed.", "只列出你的主题。")) }
                @if list.items.len() >= SHOWN_MAX { " " (t!(
                    "Showing the oldest {SHOWN_MAX}.",
                    "仅显示最早的 {SHOWN_MAX} 个。"
                )) }
            } }
        }
    };
    Page::new(t!("Transactions", "事务"), body)
}

/// Renders the button that commits or rolls back a transaction. `number` must be unique on the page.
pub(super) fn resolve_button(cx: &Context, number: usize, broker: &str, id: &str) -> Markup {
    let question = t!(
        "Resolve transaction {id} on behalf of its producer? A commit delivers the message, and a rollback discards it.",
        "要代替生产者处理事务 {id} 吗？提交会投递该消息，回滚会将其丢弃。"
    );
    let buttons = html! {
        button .primary name="state" value="commit" { (t!("Commit", "提交")) }
        button .destructive name="state" value="rollback" { (t!("Roll back", "回滚")) }
    };
    post(
        cx,
        "/transactions/decide",
        html! {
            (hidden("broker", broker)) (hidden("id", id))
            (confirm(&format!("resolve-{number}"), t!("Resolve…", "处理…"), question, buttons))
        },
    )
}
