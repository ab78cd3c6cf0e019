//! The page that lists and cancels pending delayed messages.

use hotfire_client::DelayedQuery;
use maud::html;

use crate::context::RequestContext;
use crate::fields::link;
use crate::format;
use crate::layout::{search, warnings};
use crate::response::{Page, PageError, Reply};

/// The maximum number of delayed messages listed. Messages with the earliest delivery time come
/// first.
const SHOWN_MAX: u32 = 200;

pub(super) async fn list(context: &RequestContext) -> Result<Reply, PageError> {
    let topic = context.fields.get("q").map(str::to_owned);
    let query = DelayedQuery { topic, count_max: SHOWN_MAX, ..DelayedQuery::default() };
    let request = context.cluster.query_masters(|client, master| {
        let query = query.clone();
        async move { client.delayed_at(&master.address, &query).await }
    });
    let (mut lists, mut errors) = (Vec::new(), Vec::new());
    for (master, result) in request.await {
        match result {
            Ok(list) => lists.push((master.name, list)),
            Err(cause) => {
                errors.push(format!("{}: {cause}; what waits there is unknown", master.name))
            }
        }
    }
    let mut pending: Vec<_> = lists
        .iter()
        .flat_map(|(name, list)| list.messages.iter().map(move |it| (name, it)))
        .collect();
    pending.sort_by_key(|(_, message)| message.due_ms);
    pending.truncate(SHOWN_MAX as usize);
    let total: u64 = lists.iter().map(|(_, list)| list.total).sum();
    let undeliverable: u64 = lists.iter().map(|(_, list)| list.set_aside).sum();
    let body = html! {
        (warnings(&errors))
        (search("/delayed", query.topic.as_deref().unwrap_or_default(), "Topic, its whole name", html! {}))
        @if !lists.is_empty() {
            p { "Waiting, for all topics together: " strong { (format::quantity(total, "message")) } "."
                @if undeliverable > 0 { " " (text::grouped(undeliverable)) " more could not be delivered; the brokers' logs say why." }
            }
            @if pending.is_empty() { p .quiet { "None that matches." } } @else { div .scroll { table {
                thead { tr { th { "Due" } th { "Topic" } th { "Stored" } th { "Tag" } th { "Keys" }
                    th .number { "Bytes" } @if context.read_only.is_none() { th {} } } }
                tbody { @for (_, it) in &pending { tr {
                    td { (format::time(it.due_ms)) }
                    td { a href=(link("/topic", &[("name", &it.topic)])) { (it.topic) } }
                    td { (format::time(it.stored_ms)) }
                    td { (format::short(it.tags.as_deref())) }
                    td { (format::short(it.keys.as_deref())) }
                    td .number { (text::grouped(u64::from(it.body_len))) }
                    @if context.read_only.is_none() { td { details .decide {
                        summary { "Cancel" }
                        (context.form("/delayed/cancel", html! {
                            input type="hidden" name="handle" value=(it.recall_handle);
                            button .danger { "Never deliver it" }
                        }))
                    } } }
                } } }
            } } }
            @if pending.len() >= SHOWN_MAX as usize { p .quiet { "The earliest " (SHOWN_MAX) " are shown." } }
        }
    };
    Ok(Page::new("Delayed messages", body).into())
}

/// Cancels a delayed message using its recall handle.
pub(super) async fn cancel(context: &RequestContext) -> Result<Reply, PageError> {
    let handle = context.fields.required("handle", "the message")?;
    let recalled = context.cluster.request(context.cluster.client.recall(handle)).await;
    recalled.map_err(|cause| {
        PageError::bad_gateway(format!("the message is not cancelled: {cause}"))
            .hint("see in the list whether it still waits")
    })?;
    Ok(context.confirm("Cancelled: it will not be delivered.", "/delayed".to_owned()))
}
