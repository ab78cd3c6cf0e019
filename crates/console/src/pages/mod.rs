//! Routing to the page and form handlers.

mod brokers;
mod dead_letters;
mod delayed;
mod fate;
mod groups;
mod messages;
mod overview;
mod reset;
mod send;
mod topics;
mod transactions;

use hyper::StatusCode;

use crate::response::{Reply, Trouble};
use crate::visit::Visit;

/// The paths that accept GET.
const SHOWN: [&str; 12] = [
    "/",
    "/broker",
    "/topics",
    "/topic",
    "/groups",
    "/group",
    "/group/reset",
    "/messages",
    "/message",
    "/dead-letters",
    "/delayed",
    "/transactions",
];
/// The paths that accept POST.
const DONE: [&str; 5] = [
    "/topic/send",
    "/group/reset",
    "/dead-letters/resend",
    "/delayed/cancel",
    "/transactions/decide",
];

/// Dispatches a request that has passed the access checks to its handler.
pub(crate) async fn reply(visit: &Visit, is_post: bool) -> Result<Reply, Trouble> {
    match (is_post, visit.path.as_str()) {
        (false, "/") => overview::show(visit).await,
        (false, "/broker") => brokers::show(visit).await,
        (false, "/topics") => topics::list(visit).await,
        (false, "/topic") => topics::show(visit).await,
        (true, "/topic/send") => send::send(visit).await,
        (false, "/groups") => groups::list(visit).await,
        (false, "/group") => groups::show(visit).await,
        (false, "/group/reset") => reset::preview(visit).await,
        (true, "/group/reset") => reset::reset(visit).await,
        (false, "/messages") => messages::list(visit).await,
        (false, "/message") => messages::show(visit).await,
        (false, "/dead-letters") => dead_letters::show(visit).await,
        (true, "/dead-letters/resend") => dead_letters::resend(visit).await,
        (false, "/delayed") => delayed::list(visit).await,
        (true, "/delayed/cancel") => delayed::cancel(visit).await,
        (false, "/transactions") => transactions::list(visit).await,
        (true, "/transactions/decide") => transactions::decide(visit).await,
        (_, path) if SHOWN.contains(&path) || DONE.contains(&path) => {
            let what = if is_post {
                "this page only shows something"
            } else {
                "this is no page, but what a form does"
            };
            Err(Trouble::new(StatusCode::METHOD_NOT_ALLOWED, what))
        }
        (_, path) => Err(Trouble::missing(format!("there is no page {path}"))),
    }
}
