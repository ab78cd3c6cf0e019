//! The page that lists and cancels pending delayed messages.

use hotfire_client::DelayedQuery;
use maud::html;

use crate::fields::link;
use crate::layout::{search, troubles};
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The maximum number of delayed messages listed. Messages with the earliest delivery time come
/// first.
const SHOWN_MAX: u32 = 200;

pub(super) async fn list(visit: &Visit) -> Result<Reply, Trouble> {
    let topic = visit.fields.get("q").map(str::to_owned);
    let query = DelayedQuery { topic, count_max: SHOWN_MAX, ..DelayedQuery::default() };
    let asked = visit.cluster.everywhere(|client, master| {
        let query = query.clone();
        async move { client.delayed_at(&master.address, &query).await }
    });
    let (mut lists, mut unknown) = (Vec::new(), Vec::new());
    for (master, said) in asked.await {
        match said {
            Ok(list) => lists.push((master.name, list)),
            Err(cause) => {
                unknown.push(format!("{}: {cause}; what waits there is unknown", master.name))
            }
        }
    }
    let mut waiting: Vec<_> = lists
        .iter()
        .flat_map(|(name, list)| list.messages.iter().map(move |it| (name, it)))
        .collect();
    waiting.sort_by_key(|(_, message)| message.due_ms);
    waiting.truncate(SHOWN_MAX as usize);
    let total: u64 = lists.iter().map(|(_, list)| list.total).sum();
    let aside: u64 = lists.iter().map(|(_, list)| list.set_aside).sum();
    let body = html! {
        (troubles(&unknown))
        (search("/delayed", query.topic.as_deref().unwrap_or_default(), "Topic, its whole name", html! {}))
        @if !lists.is_empty() {
            p { "Waiting, for all topics together: " strong { (show::things(total, "message")) } "."
                @if aside > 0 { " " (text::grouped(aside)) " more could not be delivered; the brokers' logs say why." }
            }
            @if waiting.is_empty() { p .quiet { "None that matches." } } @else { div .scroll { table {
                thead { tr { th { "Due" } th { "Topic" } th { "Stored" } th { "Tag" } th { "Keys" }
                    th .number { "Bytes" } @if visit.read_only.is_none() { th {} } } }
                tbody { @for (_, it) in &waiting { tr {
                    td { (show::time(it.due_ms)) }
                    td { a href=(link("/topic", &[("name", &it.topic)])) { (it.topic) } }
                    td { (show::time(it.stored_ms)) }
                    td { (show::short(it.tags.as_deref())) }
                    td { (show::short(it.keys.as_deref())) }
                    td .number { (text::grouped(u64::from(it.body_len))) }
                    @if visit.read_only.is_none() { td { details .decide {
                        summary { "Cancel" }
                        (visit.form("/delayed/cancel", html! {
                            input type="hidden" name="handle" value=(it.recall_handle);
                            button .danger { "Never deliver it" }
                        }))
                    } } }
                } } }
            } } }
            @if waiting.len() >= SHOWN_MAX as usize { p .quiet { "The earliest " (SHOWN_MAX) " are shown." } }
        }
    };
    Ok(Page::new("Delayed messages", body).into())
}

/// Cancels a delayed message using its recall handle.
pub(super) async fn cancel(visit: &Visit) -> Result<Reply, Trouble> {
    let handle = visit.fields.need("handle", "the message")?;
    let recalled = visit.cluster.ask(visit.cluster.client.recall(handle)).await;
    recalled.map_err(|cause| {
        Trouble::cluster(format!("the message is not cancelled: {cause}"))
            .remedy("see in the list whether it still waits")
    })?;
    Ok(visit.done("Cancelled: it will not be delivered.", "/delayed".to_owned()))
}
