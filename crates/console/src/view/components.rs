//! Small HTML components: cards, tables, badges, links and times.

use maud::{Markup, Render, html};

use crate::context::Context;
use crate::fields::link;
use crate::format::{self, LocalTime, NONE};
use crate::locale::Text;
use crate::operations::alerts::Severity;
use crate::operations::{Paged, Sort};

/// The colour of a badge or a marker.
#[derive(Clone, Copy)]
pub(crate) enum Tone {
    Neutral,
    Good,
    Warning,
    Bad,
}

impl Tone {
    pub(crate) fn class(self) -> &'static str {
        match self {
            Self::Neutral => "neutral",
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Bad => "bad",
        }
    }
}

pub(crate) fn badge(tone: Tone, label: impl Render) -> Markup {
    html! { span .badge .(tone.class()) { (label) } }
}

pub(crate) fn yes_or_no(value: bool) -> Text {
    if value { t!("Yes", "是") } else { t!("No", "否") }
}

/// Renders a titled section.
pub(crate) fn card(title: impl Render, body: Markup) -> Markup {
    card_with(title, html! {}, body)
}

/// Renders a titled section with `controls` next to its title.
pub(crate) fn card_with(title: impl Render, controls: Markup, body: Markup) -> Markup {
    html! { section .card { div .title { h2 { (title) } div .actions { (controls) } } (body) } }
}

/// Renders a prominent value with its label. The tile is a link if it has a URL.
pub(crate) fn tile(label: Text, value: impl Render, url: Option<&str>) -> Markup {
    html! {
        @if let Some(url) = url { a .tile href=(url) { span { (label) } strong { (value) } } }
        @else { div .tile { span { (label) } strong { (value) } } }
    }
}

/// Renders a table that scrolls horizontally on a narrow screen.
pub(crate) fn table(head: Markup, rows: Markup) -> Markup {
    html! { div .scroll { table { thead { tr { (head) } } tbody { (rows) } } } }
}

/// Renders a table of names and values.
pub(crate) fn pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> Markup {
    html! { table .pairs { tbody {
        @for (name, value) in pairs { tr { th { code { (name) } } td { code { (value) } } } }
    } } }
}

/// Renders a column heading that sorts the list. All columns except the name start in descending
/// order.
pub(crate) fn sort_heading(cx: &Context, sort: Sort, column: &str, label: Text) -> Markup {
    let is_current = sort.column == column;
    let descends_next = if is_current { !sort.descending } else { column != "name" };
    let next = format!("{}{column}", if descends_next { "-" } else { "" });
    let order = is_current.then_some(if sort.descending { "descending" } else { "ascending" });
    html! {
        th .number[!["name", "updated"].contains(&column)] aria-sort=[order] {
            a href=(cx.link_with(&[("sort", &next), ("page", "")])) { (label) }
        }
    }
}

/// Renders the number of rows and the links to the neighbouring pages. If the data is incomplete,
/// the number is a lower bound.
pub(crate) fn pager<T>(cx: &Context, list: &Paged<T>, is_complete: bool) -> Markup {
    let to = |page: usize| cx.link_with(&[("page", &page.to_string())]);
    let (total, page, pages) = (format::count(Some(list.total)), list.page, list.pages);
    html! {
        @if list.total > 0 { div .pager {
            span { @if is_complete { (t!("{total} in total", "共 {total} 项")) }
                @else { (t!("At least {total}", "至少 {total} 项")) } }
            @if pages > 1 || page > 1 { div .actions {
                span { (t!("Page {page} of {pages}", "第 {page} 页，共 {pages} 页")) }
                @if page > 1 { a .button rel="prev" href=(to((page - 1).min(pages))) { (t!("Previous", "上一页")) } }
                @if page < pages { a .button rel="next" href=(to(page + 1)) { (t!("Next", "下一页")) } }
            } }
        } }
    }
}

/// Renders the search form of a list. `controls` contains additional form controls.
pub(crate) fn filter_form(cx: &Context, placeholder: Text, controls: Markup) -> Markup {
    html! {
        form .toolbar action=(cx.path) role="search" {
            input type="search" name="q" value=(cx.fields.verbatim("q")) placeholder=(placeholder) aria-label=(placeholder);
            @if let Some(sort) = cx.fields.get("sort") { input type="hidden" name="sort" value=(sort); }
            (controls)
            button { (t!("Search", "搜索")) }
        }
    }
}

pub(crate) fn severity_badge(severity: Severity) -> Markup {
    match severity {
        Severity::Critical => badge(Tone::Bad, t!("Critical", "严重")),
        Severity::Warning => badge(Tone::Warning, t!("Warning", "警告")),
        Severity::Info => badge(Tone::Neutral, t!("Note", "提示")),
    }
}

/// Renders the parts of `text` that are between backticks as code.
pub(crate) fn with_code(text: &str) -> Markup {
    html! {
        @for (number, part) in text.split('`').enumerate() {
            @if number % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// Renders each warning as an alert.
pub(crate) fn warnings(warnings: &[Text]) -> Markup {
    html! { @for warning in warnings { p .notice .warning role="alert" { (warning) } } }
}

/// Renders `text` for an empty result. If the data is incomplete, renders a notice that the result
/// is unknown instead.
pub(crate) fn empty(text: Text, is_complete: bool) -> Markup {
    html! { p .empty { @if is_complete { (text) } @else { (t!(
        "Unknown: data is incomplete.",
        "未知：数据不完整。"
    )) } } }
}

/// Renders a time in the visitor's zone. The text includes the offset, so a copied time identifies
/// the same instant in the CLI.
pub(crate) fn time(ms: Option<u64>) -> Markup {
    html! { @match ms { Some(ms) => (local_time(ms, false)), None => (NONE) } }
}

/// Renders a time like [`time`], with milliseconds.
pub(crate) fn exact_time(ms: u64) -> Markup {
    local_time(ms, true)
}

fn local_time(ms: u64, shows_fraction: bool) -> Markup {
    let LocalTime { seconds, fraction, offset } = LocalTime::new(ms);
    html! { time datetime=(text::utc(ms)) { (seconds) @if shows_fraction { (fraction) } small { (offset) } } }
}

pub(crate) fn topic_link(name: &str) -> Markup {
    html! { a .name href=(link("/topic", &[("name", name)])) { (name) } }
}

pub(crate) fn group_link(name: &str) -> Markup {
    html! { a .name href=(link("/group", &[("name", name)])) { (name) } }
}

/// Renders `link`, or only the `name` if the visitor's account may not open the linked page.
pub(crate) fn link_unless(is_denied: bool, name: &str, link: fn(&str) -> Markup) -> Markup {
    if is_denied {
        html! { span .name { (name) } }
    } else {
        link(name)
    }
}

pub(crate) fn message_url(topic: &str, id: &str) -> String {
    link("/message", &[("topic", topic), ("id", id)])
}

/// Renders a table cell with a tag or keys, on one line.
pub(crate) fn short_cell(text: Option<&str>) -> Markup {
    html! {
        td { span .clipped title=[text.map(|it| text::preview(it.as_bytes(), 500))] { (format::short(text)) } }
    }
}
