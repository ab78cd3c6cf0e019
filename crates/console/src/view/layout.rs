//! The page layout: navigation, heading, notices and preferences.

use maud::{DOCTYPE, Markup, html};

use super::components::with_code;
use crate::context::{Context, read_only_notice};
use crate::error::Error;
use crate::fields::link;
use crate::locale::{Language, Text, current_zone};

/// The console's logo, as an SVG path in a 24 by 24 box.
const FLAME: &str = "M13 2c1 4-2 5.5-3.5 8C8.5 9.5 8 8.5 8 7.5 6 9.5 4.5 12 4.5 14.5a7.5 7.5 0 0 0 15 0C19.5 9 16 4.5 13 2zm-1 18.5a3 3 0 0 1-3-3c0-2 2-3 3-5 1 2 3 3 3 5a3 3 0 0 1-3 3z";
/// The icon of the browser tab.
const FAVICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 24 24'%3E%3Cpath fill='%23ea580c' fill-rule='evenodd' d='";

/// The navigation entries that need Get on the cluster.
const CLUSTER_PAGES: [&str; 2] = ["/producers", "/accounts"];

/// The content of a page, without the shared layout.
pub(crate) struct Page {
    title: String,
    /// The label and URL of the page above this page.
    parent: Option<(String, String)>,
    actions: Markup,
    body: Markup,
    /// True if the browser refreshes the page periodically while it is visible.
    auto_refresh: bool,
}

impl Page {
    pub(crate) fn new(title: impl ToString, body: Markup) -> Self {
        Self {
            title: title.to_string(),
            parent: None,
            actions: html! {},
            body,
            auto_refresh: false,
        }
    }

    /// Adds a link to the page above this page.
    pub(crate) fn below(self, label: impl ToString, url: impl Into<String>) -> Self {
        Self { parent: Some((label.to_string(), url.into())), ..self }
    }

    /// Adds buttons next to the heading.
    pub(crate) fn with_actions(self, actions: Markup) -> Self {
        Self { actions, ..self }
    }

    /// Enables periodic refresh for this page.
    pub(crate) fn with_auto_refresh(self) -> Self {
        Self { auto_refresh: true, ..self }
    }
}

/// Returns the navigation entries: path, label, keyboard shortcut (pressed after `g`) and icon.
fn navigation() -> [(&'static str, Text, &'static str, &'static str); 11] {
    [
        ("/", t!("Overview", "概览"), "o", "M4 4h7v9H4zM15 4h5v5h-5zM15 13h5v7h-5zM4 17h7v3H4z"),
        ("/topics", t!("Topics", "主题"), "t", "M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5"),
        ("/messages", t!("Messages", "消息"), "m", "M3 5h18v14H3zM3 7l9 6 9-6"),
        (
            "/groups",
            t!("Consumer groups", "消费者组"),
            "g",
            "M9 4a4 4 0 1 0 0 8 4 4 0 0 0 0-8zM2 21c0-4 3-6 7-6s7 2 7 6M17 5a4 4 0 0 1 0 7M19 15c2 1 3 3 3 6",
        ),
        ("/producers", t!("Producers", "生产者"), "p", "M21 3L10 14M21 3l-7 18-4-7-7-4z"),
        ("/dead-letters", t!("Dead letters", "死信"), "d", "M12 3l10 18H2zM12 10v5M12 18v.1"),
        (
            "/delayed",
            t!("Delayed messages", "延时消息"),
            "w",
            "M12 3a9 9 0 1 0 0 18 9 9 0 0 0 0-18zM12 7v5l3 3",
        ),
        ("/transactions", t!("Transactions", "事务"), "x", "M4 8h16l-4-4M20 16H4l4 4"),
        (
            "/brokers",
            t!("Brokers", "Broker 节点"),
            "b",
            "M3 4h18v7H3zM3 13h18v7H3zM7 7.5h.1M7 16.5h.1",
        ),
        ("/quotas", t!("Quotas", "配额"), "q", "M4 18a9 9 0 1 1 16 0M12 14l4-5"),
        ("/accounts", t!("Accounts", "账号"), "a", "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4"),
    ]
}

/// Wraps a page's content in the navigation. `failure` is the error of a submitted form.
pub(crate) fn frame(cx: &Context, page: &Page, failure: Option<&Error>) -> Markup {
    let note = cx.fields.get("note").and_then(|id| cx.flash.take(id));
    let stale = t!(
        "The console is not responding. The data on this page may be out of date.",
        "控制台没有响应，页面上的数据可能已过时。"
    );
    let entries = navigation()
        .into_iter()
        .filter(|(path, ..)| !cx.is_team_view || !CLUSTER_PAGES.contains(path));
    let content = html! {
        a .skip href="#main" { (t!("Skip to content", "跳到正文")) }
        header .sidebar {
            (logo())
            form .lookup action="/messages" role="search" {
                input #lookup type="search" name="q" required autocomplete="off" spellcheck="false"
                    placeholder=(t!("ID, key or name", "消息 ID、键或名称")) aria-label=(t!("Find a message, topic or group", "查找消息、主题或消费者组"))
                    aria-keyshortcuts="/";
                kbd aria-hidden="true" { "/" }
            }
            nav aria-label=(t!("Main navigation", "主导航")) {
                @for (path, name, key, icon) in entries {
                    a href=(path) data-key=(key) title=(t!("Shortcut: g {key}", "快捷键：g {key}"))
                        aria-current=[is_in_section(&cx.path, path).then_some("page")] {
                        svg viewBox="0 0 24 24" aria-hidden="true" { path d=(icon) {} }
                        (name)
                    }
                }
            }
            div .preferences {
                @if let Some(account) = &cx.account { span .account .name title=(t!("Account", "账号")) { (account) } }
                (language_link(cx))
                a #zone href=(preference_url(cx, ("utc", if cx.prefers_utc { "false" } else { "true" }))) {
                    @if cx.prefers_utc { (t!("Local time", "本地时间")) } @else { "UTC" }
                }
                @if cx.account.is_some() {
                    form method="post" action="/logout" {
                        input type="hidden" name="token" value=(cx.token);
                        button { (t!("Log out", "退出登录")) }
                    }
                }
            }
        }
        div .content {
            main #main tabindex="-1" data-live[page.auto_refresh && failure.is_none()] data-stale=(stale) {
                div .heading {
                    div {
                        @if let Some((label, url)) = &page.parent { a .parent href=(url) { "‹ " (label) } }
                        h1 { (page.title) }
                    }
                    div .actions { (page.actions) }
                }
                @if let Some(note) = note { p .notice .good role="status" { (note) } }
                @if let Some(error) = failure { (failure_notice(error)) }
                (page.body)
            }
            footer {
                span { (t!("Name servers", "NameServer 地址")) " " code { (cx.namesrv) } }
                span { (t!("Time zone", "时区")) " " code { (zone_name()) } }
                span { (t!("Console version", "控制台版本")) " " code { (protocol::build::describe()) } }
                a href="/api/v1/openapi.json" { "OpenAPI" }
                @if !cx.can_change { span { (read_only_notice()) } }
            }
        }
    };
    document(&page.title, "framed", content)
}

/// Renders a page without navigation, for visitors who may not see the cluster.
pub(crate) fn bare(page: &Page, cx: Option<&Context>) -> Markup {
    let content = html! {
        header { (logo()) @if let Some(cx) = cx { (language_link(cx)) } }
        main #main { h1 { (page.title) } (page.body) }
    };
    document(&page.title, "bare", content)
}

/// Renders an error with its suggested fix.
pub(crate) fn failure_notice(error: &Error) -> Markup {
    html! {
        div .notice .bad role="alert" {
            p { (error.message) }
            @if let Some(hint) = &error.hint { p .hint { (with_code(hint.as_str())) } }
        }
    }
}

fn logo() -> Markup {
    html! { a .home href="/" { svg viewBox="0 0 24 24" aria-hidden="true" { path d=(FLAME) {} } "hotfire" } }
}

fn language_link(cx: &Context) -> Markup {
    let (code, name) = match Language::current() {
        Language::English => ("zh", "中文"),
        Language::Chinese => ("en", "English"),
    };
    html! { a #language lang=(code) href=(preference_url(cx, ("language", code))) { (name) } }
}

/// Returns the URL that stores a preference and returns to the current page.
fn preference_url(cx: &Context, preference: (&str, &str)) -> String {
    // The fields of a submitted form can contain secrets.
    let then = if cx.is_post { "/".to_owned() } else { cx.link_with(&[]) };
    link("/preferences", &[preference, ("then", &then)])
}

fn zone_name() -> String {
    let zone = current_zone();
    let fixed = || format!("UTC{}", zone.to_offset(jiff::Timestamp::UNIX_EPOCH));
    zone.iana_name().map_or_else(fixed, str::to_owned)
}

fn document(title: &str, class: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang=(Language::current().tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · hotfire" }
                link rel="stylesheet" href="/style.css";
                link rel="icon" href={ (FAVICON) (FLAME) "'/%3E%3C/svg%3E" };
                script src="/script.js" defer {}
            }
            body class=(class) { (body) }
        }
    }
}

/// Returns true if the path `at` belongs to the navigation entry `section`. For example, `/topic`
/// belongs to `/topics`.
fn is_in_section(at: &str, section: &str) -> bool {
    let first = at.split('/').nth(1).unwrap_or_default();
    first.trim_end_matches('s') == section[1..].trim_end_matches('s')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_navigation_entry_is_current() {
        for (at, section) in [
            ("/", "/"),
            ("/topic", "/topics"),
            ("/group/reset", "/groups"),
            ("/message", "/messages"),
            ("/messages/tail", "/messages"),
        ] {
            let current = navigation().map(|(path, ..)| path).into_iter();
            let current: Vec<_> = current.filter(|path| is_in_section(at, path)).collect();
            assert_eq!(current, [section], "{at}");
        }
    }
}
