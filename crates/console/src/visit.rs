//! The context that page handlers receive for each request, and flash messages.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use maud::{Markup, html};
use runtime::Rng;

use crate::cluster::Cluster;
use crate::fields::Fields;
use crate::history::History;
use crate::response::Reply;

/// The maximum number of flash messages waiting to be displayed.
const NOTES_MAX: usize = 100;

/// The parameters, user and permissions of a request that has passed the access checks.
pub(crate) struct Visit {
    /// The cluster, accessed with the user's credentials, or anonymously if the user is not logged
    /// in.
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) history: Arc<History>,
    pub(crate) notes: Arc<Notes>,
    /// The request path.
    pub(crate) path: String,
    pub(crate) fields: Fields,
    /// The CSRF token to embed in forms.
    pub(crate) token: String,
    /// The user's access key, if the user is logged in.
    pub(crate) account: Option<String>,
    /// The notice to display if the user has read-only access.
    pub(crate) read_only: Option<&'static str>,
    /// The name server addresses, shown in the footer.
    pub(crate) namesrv: String,
}

impl Visit {
    /// Renders a POST form with the CSRF token. Renders the read-only notice instead if the user
    /// cannot make changes.
    pub(crate) fn form(&self, action: &str, inside: Markup) -> Markup {
        html! {
            @if let Some(reason) = self.read_only { p .quiet { (reason) } }
            @else {
                form method="post" action=(action) {
                    input type="hidden" name="token" value=(self.token);
                    (inside)
                }
            }
        }
    }

    /// Redirects to `then` and displays `message` there as a confirmation.
    pub(crate) fn done(&self, what: impl Into<String>, then: String) -> Reply {
        let mark = if then.contains('?') { '&' } else { '?' };
        Reply::Go(format!("{then}{mark}note={}", self.notes.leave(what.into())))
    }
}

/// Confirmation messages that are displayed once, on the page after a redirect. The URL carries
/// only a random ID, so that a crafted link cannot inject its own text.
pub(crate) struct Notes {
    rng: Rng,
    waiting: Mutex<VecDeque<(String, String)>>,
}

impl Notes {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, waiting: Mutex::default() }
    }

    fn leave(&self, text: String) -> String {
        let id = format!("{:016x}", self.rng.next_u64());
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push_back((id.clone(), text));
        if waiting.len() > NOTES_MAX {
            waiting.pop_front();
        }
        id
    }

    /// Removes and returns the message with this ID.
    pub(crate) fn take(&self, id: &str) -> Option<String> {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        let at = waiting.iter().position(|(waits, _)| waits == id)?;
        waiting.remove(at).map(|(_, text)| text)
    }
}
