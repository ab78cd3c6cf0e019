//! The quota list, and the form that creates or replaces a quota.

use hotfire_client::{Quota, QuotaKind};
use maud::{Markup, html};

use crate::context::Context;
use crate::fields::link;
use crate::format::{count, size};
use crate::locale::Text;
use crate::operations::quotas::{QuotaInfo, QuotaList};
use crate::view::components::{Tone, badge, empty, table, warnings};
use crate::view::forms::{confirm, field, hidden, loss_checkbox, options, page_form, post, value};
use crate::view::layout::Page;

fn kind_label(kind: QuotaKind) -> Text {
    match kind {
        QuotaKind::Topic => t!("Topic", "主题"),
        QuotaKind::Account => t!("Account", "账号"),
        _ => t!("Group", "消费者组或生产者组"),
    }
}

fn limit_labels() -> [Text; 3] {
    [
        t!("Sent messages per second", "每秒发送消息数"),
        t!("Sent bytes per second", "每秒发送字节数"),
        t!("Read bytes per second", "每秒读取字节数"),
    ]
}

fn controls(cx: &Context, row: usize, quota: &QuotaInfo) -> Markup {
    let (kind, name) = (quota.kind.name(), quota.name.as_str());
    let question = t!("Delete the quota of {name}?", "删除 {name} 的配额？");
    let delete = html! { button .danger { (t!("Delete", "删除")) } };
    html! { div .actions {
        a .button href=(link("/quota/set", &[("kind", kind), ("name", name)])) { (t!("Edit", "编辑")) }
        (post(cx, "/quota/delete", html! {
            (hidden("kind", kind)) (hidden("name", name))
            (confirm(&format!("delete-{row}"), t!("Delete…", "删除…"), question, delete))
        }))
    } }
}

pub(crate) fn list(cx: &Context, quotas: &QuotaList) -> Page {
    let head = html! {
        th { (t!("Kind", "类型")) } th { (t!("Name", "名称")) }
        @for label in limit_labels() { th .number { (label) } } th {}
    };
    let rows = html! { @for (row, it) in quotas.items.iter().enumerate() { tr {
        td .nowrap { (kind_label(it.kind)) }
        td .name {
            (it.name)
            @if it.name == Quota::DEFAULT { " " (badge(Tone::Neutral, t!("Default", "默认"))) }
            @if !it.differs_on.is_empty() { " " (badge(Tone::Warning, t!(
                "Differs between brokers",
                "各 Broker 不一致"
            ))) }
        }
        @let limits = [it.send_messages.map(|limit| count(Some(limit))), it.send_bytes.map(size), it.read_bytes.map(size)];
        @for (limit, label) in limits.into_iter().zip(limit_labels()) {
            td .number data-label=(label) {
                @if let Some(limit) = limit { (limit) } @else { small { (t!("Not set", "未设置")) } }
            }
        }
        td .controls { @if cx.offers_cluster_changes() { (controls(cx, row, it)) } }
    } } };
    let body = html! {
        (warnings(&quotas.warnings))
        div .card {
            @if quotas.items.is_empty() {
                (empty(t!("No quotas are set.", "尚未设置配额。"), quotas.warnings.is_empty()))
            } @else { (table(head, rows)) }
        }
    };
    let actions = html! {
        @if cx.offers_cluster_changes() { a .button .primary href="/quota/set" { (t!("Set quota", "设置配额")) } }
    };
    Page::new(t!("Quotas", "配额"), body).with_actions(actions)
}

pub(crate) fn set(cx: &Context, quotas: &QuotaList) -> Page {
    let (kind, name) = (cx.fields.verbatim("kind"), cx.fields.verbatim("name"));
    let current = quotas.items.iter().find(|it| it.kind.name() == kind && it.name == name);
    let limits = current.map_or([None; 3], |it| [it.send_messages, it.send_bytes, it.read_bytes]);
    let fields = ["sendMessages", "sendBytes", "readBytes"].into_iter().zip(limit_labels());
    let kinds = QuotaKind::ALL.iter().map(|kind| (kind.name(), kind_label(*kind)));
    let inside = html! {
        div .row {
            (field(t!("Kind", "类型"), html! { select name="kind" { (options(kind, kinds)) } }, None))
            (field(t!("Name", "名称"), html! {
                input name="name" value=(name) required autofocus autocomplete="off" spellcheck="false";
            }, Some(t!("* sets the default for each name.", "* 表示对每个名称分别生效的默认配额。"))))
        }
        @for ((id, label), limit) in fields.zip(limits) {
            (field(label, html! {
                input type="number" name=(id) min="1" max=(Quota::LIMIT_MAX)
                    value=(value(cx, id, limit.map(|it| it.to_string()).unwrap_or_default()));
            }, None))
        }
        p .note { (t!(
            "Each broker name enforces the limits separately. An empty limit falls back to the default.",
            "每个 Broker 名称分别执行限额。留空的限额使用默认配额。"
        )) }
        (loss_checkbox(cx))
    };
    let form = page_form(cx, inside, html! { button .primary { (t!("Save", "保存")) } }, "/quotas");
    Page::new(t!("Set quota", "设置配额"), form).below(t!("Quotas", "配额"), "/quotas")
}
