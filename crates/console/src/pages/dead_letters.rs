//! The dead-letter pages, which list a group's dead letters and resend selected messages.

use maud::{Markup, html};
use message::topic;

use crate::cluster::Kind;
use crate::fields::link;
use crate::layout::{on_page, pager, search, troubles};
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The number of most recent dead letters that are listed and can be selected for resending.
const SHOWN_MAX: u32 = 200;

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    match visit.fields.get("group") {
        Some(group) => letters(visit, group).await,
        None => groups(visit).await,
    }
}

/// Lists the consumer groups that have a dead-letter topic.
async fn groups(visit: &Visit) -> Result<Reply, Trouble> {
    let (query, page) = (visit.fields.get("q").unwrap_or_default(), visit.fields.page()?);
    let topics = visit.cluster.topics().await;
    let wanted = query.to_lowercase();
    let dead = topics.list.iter().filter(|topic| topic.kind == Kind::DeadLetters);
    let names = dead.filter_map(|topic| topic.name.strip_prefix(topic::DLQ_PREFIX));
    let names: Vec<&str> = names.filter(|name| name.to_lowercase().contains(&wanted)).collect();
    let body = html! {
        (troubles(&topics.troubles))
        p { "A message that a group fails on sixteen times (or as often as the group is set to) is kept here." }
        (search("/dead-letters", query, "Part of a group's name", html! {}))
        @if names.is_empty() {
            p .quiet { @if topics.troubles.is_empty() { "No group has dead letters." } @else { "None is known." } }
        } @else {
            ul { @for name in on_page(&names, page) {
                li { a href=(link("/dead-letters", &[("group", name)])) { (name) } }
            } }
        }
        (pager("/dead-letters", &[("q", query)], page, names.len()))
    };
    Ok(Page::new("Dead letters", body).into())
}

async fn letters(visit: &Visit, group: &str) -> Result<Reply, Trouble> {
    let asked = visit.cluster.ask(visit.cluster.client.dead_letters(group, SHOWN_MAX)).await;
    let letters = asked.map_err(|cause| unreadable(group, &cause))?;
    let table = |can_choose: bool| -> Markup {
        html! { div .scroll { table {
            thead { tr {
                @if can_choose { th { input type="checkbox" data-all="id" aria-label="All"; } }
                th { "Stored" } th { "Topic" } th .number { "Failed" } th { "Keys" } th { "Body" }
            } }
            tbody { @for letter in letters.iter().rev() {
                @let (stored, id) = (&letter.message, letter.message.offset_message_id());
                tr {
                    @if can_choose { td { input type="checkbox" name="id" value=(id) aria-label="Choose"; } }
                    td { a href=(link("/message", &[("topic", &stored.message.topic), ("id", &id)])) {
                        (show::time(stored.store_timestamp)) } }
                    td { (letter.origin().unwrap_or("unknown")) }
                    td .number { (stored.reconsume_times) }
                    td { (show::short(stored.message.keys())) }
                    td { (show::body_short(&stored.message.body)) }
                }
            } }
        } } }
    };
    let body = html! {
        p { a href=(link("/group", &[("name", group)])) { "The group" } " · "
            a href="/dead-letters" { "All groups with dead letters" } }
        @if letters.is_empty() { p .quiet { "It has no dead letters." } }
        @else if visit.read_only.is_some() { (table(false)) (visit.form("", html! {})) }
        @else {
            (visit.form("/dead-letters/resend", html! {
                input type="hidden" name="group" value=(group);
                (table(true))
                button { "Send the chosen ones again" }
            }))
            p .quiet { "Each goes to the topic that it comes from, for all groups there, as a new message. It \
                        stays here, too, until it expires." }
        }
        @if letters.len() >= SHOWN_MAX as usize {
            p .quiet { "The newest " (SHOWN_MAX) " are shown. All of them: " code { "hotfire dlq list" } }
        }
    };
    Ok(Page::new(format!("Dead letters of {group}"), body).into())
}

fn unreadable(group: &str, cause: &str) -> Trouble {
    Trouble::cluster(format!("the dead letters of {group} cannot be read: {cause}"))
}

/// Resends the selected dead letters to their original topics.
pub(super) async fn resend(visit: &Visit) -> Result<Reply, Trouble> {
    let group = visit.fields.need("group", "the group")?;
    let back = link("/dead-letters", &[("group", group)]);
    let ids: Vec<&str> = visit.fields.all("id").collect();
    if ids.is_empty() {
        return Err(Trouble::request("no dead letter is chosen").remedy("go back and tick some"));
    }
    let asked = visit.cluster.ask(visit.cluster.client.dead_letters(group, SHOWN_MAX)).await;
    let mut letters = asked.map_err(|cause| unreadable(group, &cause))?;
    letters.retain(|letter| ids.iter().any(|id| letter.is(id)));
    if letters.len() < ids.len() {
        let what = "some of the chosen ones are no longer among the newest; nothing was sent";
        return Err(Trouble::new(hyper::StatusCode::CONFLICT, what)
            .remedy("open the list again and choose from it"));
    }
    let resent = visit.cluster.client.resend(&letters).await;
    visit.cluster.outdate();
    if let Some((id, error)) = &resent.failed {
        let what = format!("{id} was not sent again: {error}. {} before it were", resent.sent);
        return Err(Trouble::cluster(what));
    }
    let mut what = format!("Sent again: {}.", resent.sent);
    if !resent.without_origin.is_empty() {
        let ids = resent.without_origin.join(", ");
        what += &format!(" Left out, as they do not say which topic they come from: {ids}.");
    }
    Ok(visit.done(what, back))
}
