//! Form controls. After a failed submission, each control displays the value that was entered.

use maud::{Markup, Render, html};

use crate::context::{Context, read_only_notice};
use crate::locale::Text;

/// Renders a POST form with the CSRF token, or nothing if the visitor cannot make changes.
pub(crate) fn post(cx: &Context, action: &str, inside: Markup) -> Markup {
    html! {
        @if cx.can_change {
            form method="post" action=(action) { (hidden("token", &cx.token)) (inside) }
        }
    }
}

/// Renders the form of a page that submits to its own path, or the read-only notice.
pub(crate) fn page_form(cx: &Context, inside: Markup, submit: Markup, cancel_url: &str) -> Markup {
    let path = if cx.path == "/account" { "/account/update" } else { &cx.path };
    html! {
        @if !cx.can_change { p .notice .warning { (read_only_notice()) } }
        (post(cx, path, html! { div .card .form {
            (inside)
            div .actions { (submit) a .button href=(cancel_url) { (t!("Cancel", "取消")) } }
        } }))
    }
}

/// Renders the form that deletes `name` after the visitor has typed that name.
pub(crate) fn delete_form(
    cx: &Context,
    name: &str,
    consequences: Markup,
    cancel_url: &str,
) -> Markup {
    let inside = html! {
        (consequences)
        (hidden("name", name))
        label {
            span { (t!(
                "This cannot be undone. Type the name to confirm:",
                "此操作无法撤销。请输入名称以确认："
            )) " " code { (name) } }
            input name="confirm" required autofocus autocomplete="off" spellcheck="false";
        }
    };
    let label =
        if cx.path == "/topic/purge" { t!("Purge", "清空") } else { t!("Delete", "删除") };
    page_form(cx, inside, html! { button .danger { (label) } }, cancel_url)
}

pub(crate) fn hidden(name: &str, value: &str) -> Markup {
    html! { input type="hidden" name=(name) value=(value); }
}

/// Returns the submitted value of a field, or `initial` if the form has not been submitted.
pub(crate) fn value(cx: &Context, name: &str, initial: impl ToString) -> String {
    if cx.is_post { cx.fields.verbatim(name).to_owned() } else { initial.to_string() }
}

/// Renders a control with its label and an optional explanation.
pub(crate) fn field(label: Text, control: Markup, help: Option<Text>) -> Markup {
    html! { label { span { (label) } (control) @if let Some(help) = help { small { (help) } } } }
}

pub(crate) fn number(
    cx: &Context,
    name: &str,
    initial: impl ToString,
    (min, max): (u32, u32),
) -> Markup {
    html! { input type="number" name=(name) value=(value(cx, name, initial)) min=(min) max=(max); }
}

pub(crate) fn textarea(
    cx: &Context,
    name: &str,
    initial: &str,
    rows: u32,
    placeholder: &str,
) -> Markup {
    // Browsers drop one line break at the start of the element.
    html! {
        textarea name=(name) rows=(rows) placeholder=(placeholder) spellcheck="false" {
            "\n" (value(cx, name, initial))
        }
    }
}

/// Renders the options of a `select` element.
pub(crate) fn options<L: Render>(
    selected: &str,
    choices: impl IntoIterator<Item = (impl AsRef<str>, L)>,
) -> Markup {
    html! { @for (value, label) in choices {
        option value=(value.as_ref()) selected[value.as_ref() == selected] { (label) }
    } }
}

/// Renders a checkbox that submits `true` or `false`.
pub(crate) fn checkbox(cx: &Context, name: &str, label: Text, initial: bool) -> Markup {
    let submitted = cx.fields.flag(name).ok().flatten().filter(|_| cx.is_post);
    html! {
        (hidden(name, "false"))
        label .check {
            input type="checkbox" name=(name) value="true" checked[submitted.unwrap_or(initial)]; (label)
        }
    }
}

/// Renders the checkbox `confirmLoss`, but only after a submission, which has listed the losses.
pub(crate) fn loss_checkbox(cx: &Context) -> Markup {
    let label = t!("Confirm the loss", "确认移除");
    html! { @if cx.is_post { (checkbox(cx, "confirmLoss", label, false)) } }
}

/// Renders a button that opens a confirmation dialog. `id` must be unique on the page, and `buttons`
/// must submit a form. The dialog needs no script.
pub(crate) fn confirm(id: &str, label: Text, question: Text, buttons: Markup) -> Markup {
    html! {
        button type="button" popovertarget=(id) { (label) }
        div .dialog #(id) popover role="dialog" aria-label=(label) {
            p { (question) }
            div .actions {
                (buttons)
                button type="button" popovertarget=(id) popovertargetaction="hide" { (t!("Close", "关闭")) }
            }
        }
    }
}
