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
const FLASH_MESSAGES_MAX: usize = 100;

/// The parameters, user and permissions of a request that has passed the access checks.
pub(crate) struct RequestContext {
    /// The cluster, accessed with the user's credentials, or anonymously if the user is not logged
    /// in.
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) history: Arc<History>,
    pub(crate) flash: Arc<FlashMessages>,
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

impl RequestContext {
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
    pub(crate) fn confirm(&self, message: impl Into<String>, then: String) -> Reply {
        let mark = if then.contains('?') { '&' } else { '?' };
        Reply::Redirect(format!("{then}{mark}note={}", self.flash.push(message.into())))
    }
}

/// Confirmation messages that are displayed once, on the page after a redirect. The URL carries
/// only a random ID, so that a crafted link cannot inject its own text.
pub(crate) struct FlashMessages {
    rng: Rng,
    pending: Mutex<VecDeque<(String, String)>>,
}

impl FlashMessages {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, pending: Mutex::default() }
    }

    fn push(&self, text: String) -> String {
        let id = format!("{:016x}", self.rng.next_u64());
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        pending.push_back((id.clone(), text));
        if pending.len() > FLASH_MESSAGES_MAX {
            pending.pop_front();
        }
        id
    }

    /// Removes and returns the message with this ID.
    pub(crate) fn take(&self, id: &str) -> Option<String> {
        let mut pending = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let at = pending.iter().position(|(key, _)| key == id)?;
        pending.remove(at).map(|(_, text)| text)
    }
}
