//! The context that queries, actions and pages receive for each request, and flash messages.

use std::collections::VecDeque;
use std::sync::Arc;

use runtime::Rng;
use runtime::sync::Mutex;
use text::Position;

use crate::cluster::Cluster;
use crate::error::Result;
use crate::fields::{Fields, invalid};
use crate::history::{History, Series};
use crate::locale::{Locale, Text};

/// The maximum number of flash messages waiting to be displayed.
const FLASH_MESSAGES_MAX: usize = 100;

/// The parameters, user and permissions of a request.
pub(crate) struct Context {
    /// The cluster, accessed with the user's credentials, or anonymously if the user is not logged
    /// in.
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) history: Arc<History>,
    pub(crate) flash: Arc<FlashMessages>,
    /// The request path, without the prefix of the JSON API.
    pub(crate) path: String,
    /// The path at which a reverse proxy publishes the console, or an empty string.
    pub(crate) prefix: String,
    pub(crate) fields: Fields,
    pub(crate) is_post: bool,
    pub(crate) is_api: bool,
    pub(crate) locale: Locale,
    /// True if the visitor has selected UTC instead of local time.
    pub(crate) prefers_utc: bool,
    /// The CSRF token to embed in forms.
    pub(crate) token: String,
    /// The user's access key, if the user is logged in.
    pub(crate) account: Option<String>,
    /// True if the user may make changes, subject to the brokers' ACL.
    pub(crate) can_change: bool,
    /// True if a page is rendered for an account without Get on the cluster, such as a team's account.
    /// The page then omits the parts that would only show a denial. Always false in the JSON API.
    pub(crate) is_team_view: bool,
    /// The name server addresses.
    pub(crate) namesrv: String,
}

impl Context {
    pub(crate) fn now_ms(&self) -> u64 {
        self.cluster.clock.now_ms()
    }

    /// Returns true if pages offer the changes that affect the whole cluster.
    pub(crate) fn offers_cluster_changes(&self) -> bool {
        self.can_change && !self.is_team_view
    }

    /// Returns `series` unless the user's permission is unproven, because another account has
    /// collected it. `is_readable` is true if a broker has returned the same data to the user.
    pub(crate) fn visible_series(&self, series: Series, is_readable: bool) -> Series {
        if is_readable || self.account.is_none() { series } else { Series::new() }
    }

    /// Parses a field as a position in a topic: a time, `first` or `last`. A time without a zone is
    /// in the zone of the request.
    pub(crate) fn position(&self, name: &str) -> Result<Option<Position>> {
        let Some(text) = self.fields.get(name) else { return Ok(None) };
        Position::in_zone(text, self.now_ms(), &self.locale.zone).map(Some).map_err(|_| {
            let expected = t!(
                "first, last, an age such as 15m, or a time such as 2026-12-20 09:30",
                "first、last、15m 这样的时长，或 2026-12-20 09:30 这样的时间"
            );
            invalid(name, text, expected)
        })
    }

    /// Returns the URL of the current page with some parameters changed.
    pub(crate) fn link_with(&self, changes: &[(&str, &str)]) -> String {
        self.fields.link(&self.path, changes)
    }
}

/// Returns the notice for visitors who cannot make changes.
pub(crate) fn read_only_notice() -> Text {
    t!(
        "Read-only: without ACL (aclEnable), changes can be made only on localhost, through a \
         console that listens on a loopback address.",
        "只读：未启用 ACL（aclEnable）时，只能在本机通过监听回环地址的控制台进行更改。"
    )
}

/// Confirmation messages that are displayed once, on the page after a redirect. The URL carries
/// only a random ID, so that a crafted link cannot inject its own text.
pub(crate) struct FlashMessages {
    rng: Rng,
    pending: Mutex<VecDeque<(String, Text)>>,
}

impl FlashMessages {
    pub(crate) fn new(rng: Rng) -> Self {
        Self { rng, pending: Mutex::default() }
    }

    /// Stores `message`, and returns `url` with the parameter that displays the message.
    pub(crate) fn attach(&self, url: &str, message: Text) -> String {
        let id = format!("{:016x}", self.rng.next_u64());
        let mut pending = self.pending.lock();
        pending.push_back((id.clone(), message));
        if pending.len() > FLASH_MESSAGES_MAX {
            pending.pop_front();
        }
        format!("{url}{}note={id}", if url.contains('?') { '&' } else { '?' })
    }

    /// Removes and returns the message with this ID.
    pub(crate) fn take(&self, id: &str) -> Option<Text> {
        let mut pending = self.pending.lock();
        let at = pending.iter().position(|(key, _)| key == id)?;
        pending.remove(at).map(|(_, text)| text)
    }
}
