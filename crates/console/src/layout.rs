//! The page layout and the components that pages share.

use maud::{DOCTYPE, Markup, html};

use crate::fields::link;
use crate::response::{Page, Trouble};
use crate::visit::Visit;

/// The number of rows per page of a list.
pub(crate) const ROWS_MAX: usize = 100;
/// The navigation entries: path, label and keyboard shortcut (pressed after `g`).
const PLACES: [(&str, &str, &str); 7] = [
    ("/", "Overview", "o"),
    ("/topics", "Topics", "t"),
    ("/groups", "Groups", "g"),
    ("/messages", "Messages", "m"),
    ("/dead-letters", "Dead letters", "d"),
    ("/delayed", "Delayed", "w"),
    ("/transactions", "Transactions", "x"),
];

/// Wraps a page's content in the header, navigation and footer.
pub(crate) fn frame(visit: &Visit, page: &Page) -> Markup {
    let note = visit.fields.get("note").and_then(|id| visit.notes.take(id));
    document(
        &page.title,
        html! {
            header {
                a .skip href="#main" { "To the content" }
                a .home href="/" { "hotfire" }
                nav aria-label="Pages" {
                    @for (path, name, key) in PLACES {
                        a href=(path) data-key=(key) aria-current=[is_here(&visit.path, path).then_some("page")] {
                            (name)
                        }
                    }
                }
                @if let Some(account) = &visit.account {
                    (visit.form("/logout", html! { button .plain title=(account) { "Log out" } }))
                }
            }
            main #main tabindex="-1" data-live[page.is_live] {
                @if let Some(note) = note { p .note role="status" { (note) } }
                h1 { (page.title) }
                (page.body)
            }
            footer {
                span { "Name servers: " (visit.namesrv) }
                span { "Times are UTC" }
                @if let Some(reason) = visit.read_only { span { (reason) } }
                span { "Keys: " kbd { "/" } " search, " kbd { "g" } " and a letter: "
                    @for (_, name, key) in PLACES { kbd { (key) } " " (name.to_lowercase()) " " }
                }
            }
        },
    )
}

/// Renders a page without navigation, for the login form and for errors.
pub(crate) fn bare(title: &str, body: Markup) -> Markup {
    document(
        title,
        html! {
            header { a .home href="/" { "hotfire" } }
            main #main { h1 { (title) } (body) }
        },
    )
}

/// Renders an error page with the message and the suggested fix, if any.
pub(crate) fn trouble(trouble: &Trouble) -> Markup {
    bare(
        "That did not work",
        html! {
            p .trouble { (trouble.what) }
            @if let Some(remedy) = &trouble.remedy { p { "What to do: " (remedy) } }
            p { a href="/" { "To the overview" } }
        },
    )
}

fn document(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { (title) " · hotfire" }
                link rel="stylesheet" href="/style.css";
                link rel="icon" href="data:,";
                script src="/script.js" defer {}
            }
            body { (body) }
        }
    }
}

/// Returns true if the path `at` belongs to the navigation entry `section`. For example, `/topic`
/// belongs to `/topics`.
fn is_here(at: &str, place: &str) -> bool {
    let singular = place.trim_end_matches('s');
    at == place || (place != "/" && (at == singular || at.starts_with(&format!("{singular}/"))))
}

/// Renders each warning as an alert.
pub(crate) fn troubles<'a>(troubles: impl IntoIterator<Item = &'a String>) -> Markup {
    html! { @for trouble in troubles { p .trouble role="alert" { (trouble) } } }
}

/// Renders the search form of a list. `controls` contains additional form controls.
pub(crate) fn search(path: &str, query: &str, what: &str, further: Markup) -> Markup {
    html! {
        form .search action=(path) role="search" {
            input type="search" name="q" value=(query) placeholder=(what) aria-label=(what);
            (further)
            button { "Search" }
        }
    }
}

/// Returns the items on the zero-based page `page`.
pub(crate) fn on_page<T>(list: &[T], page: usize) -> &[T] {
    let begin = page.saturating_mul(ROWS_MAX).min(list.len());
    &list[begin..list.len().min(begin + ROWS_MAX)]
}

/// Renders the pagination links of a list.
pub(crate) fn pager(path: &str, fields: &[(&str, &str)], page: usize, total: usize) -> Markup {
    let last = total.saturating_sub(1) / ROWS_MAX;
    let to = |page: usize| {
        let number = (page + 1).to_string();
        let mut fields = fields.to_vec();
        fields.push(("page", &number));
        link(path, &fields)
    };
    html! {
        @if total > ROWS_MAX {
            nav .pager aria-label="Pages of the list" {
                @if page > 0 { a rel="prev" href=(to(page - 1)) { "← Before" } }
                span { "Page " (page + 1) " of " (last + 1) }
                @if page < last { a rel="next" href=(to(page + 1)) { "After →" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_navigation_entry_is_current() {
        for (at, place) in [
            ("/", "/"),
            ("/topic", "/topics"),
            ("/group/reset", "/groups"),
            ("/message", "/messages"),
        ] {
            let here = PLACES.iter().filter(|(path, ..)| is_here(at, path));
            assert_eq!(here.map(|(path, ..)| *path).collect::<Vec<_>>(), [place], "{at}");
        }
    }

    #[test]
    fn a_page_beyond_the_end_is_empty() {
        let list: Vec<usize> = (0..ROWS_MAX + 1).collect();
        assert_eq!(
            [0, 1, 2, usize::MAX].map(|page| on_page(&list, page).len()),
            [ROWS_MAX, 1, 0, 0]
        );
    }
}
