//! Determines how a follower responds to a tool that addresses it by a write name.
//!
//! RocketMQ's tools send a request to every broker name of a route, or to a random one. The request
//! does not contain the name, so a follower cannot distinguish a write name from an outdated route
//! that lists it as the leader. An empty response would be wrong in the second case. The follower
//! therefore forwards the request, and the leader omits the result only if it has also received
//! the request directly.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::body::QueryConsumeTimeSpanBody;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::sync::{Mutex, Watermark};
use runtime::{Clock, Monotonic};
use twox_hash::XxHash64;

use crate::base::{HandlerResult, Refusal, success};

/// The remark of a request that a follower has forwarded. A header field would invalidate the
/// request's signature.
const FORWARDED: &str = "received by a follower";
/// The maximum time between a tool's request to the leader and its copy to a write name.
const COPY_DELAY_MAX: Duration = Duration::from_secs(5);
/// The time for which a copy waits for the original, because a tool may send both concurrently.
const ORIGINAL_WAIT: Duration = Duration::from_millis(500);
/// The maximum number of remembered originals. A copy of a forgotten original is served in full.
const ORIGINALS_MAX: usize = 1_024;

/// The response of a follower that is connected to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Treatment {
    /// The request table applies. Either tools merge the responses by queue, or the request is
    /// idempotent, or tools send it only to real addresses.
    Ordinary,
    /// The follower responds without its rate, because tools merge the offsets but add up the rates.
    WithoutRate,
    /// The leader responds, because gRPC clients and some producers are registered only there.
    AsLeader,
    /// The leader responds, and detects a copy, because tools add up the results or the effects.
    Once,
}

/// Returns the treatment of a request code.
pub(super) fn treatment(code: RequestCode) -> Treatment {
    match code {
        RequestCode::GET_CONSUME_STATS => Treatment::WithoutRate,
        RequestCode::GET_CONSUMER_CONNECTION_LIST | RequestCode::GET_PRODUCER_CONNECTION_LIST => {
            Treatment::AsLeader
        }
        RequestCode::QUERY_MESSAGE
        | RequestCode::QUERY_CONSUME_TIME_SPAN
        | RequestCode::VIEW_BROKER_STATS_DATA
        | RequestCode::INVOKE_BROKER_TO_RESET_OFFSET => Treatment::Once,
        _ => Treatment::Ordinary,
    }
}

/// Returns the treatment of a request. hotfire's tools never visit a write name, and set the flag
/// for responses in parts.
pub(super) fn treatment_of(request: &RemotingCommand) -> Treatment {
    if request.has_parts_flag() { Treatment::Ordinary } else { treatment(request.request_code()) }
}

/// Returns the request that a follower must forward instead of serving `request` itself.
pub(super) fn for_leader(request: &RemotingCommand) -> Option<RemotingCommand> {
    let is_forwarded = matches!(treatment_of(request), Treatment::AsLeader | Treatment::Once);
    is_forwarded.then(|| request.clone().with_remark(FORWARDED))
}

/// Returns the response to a copy of a query, which adds nothing to the original's result. Returns
/// `None` for a change.
pub(super) fn empty_result(request: &RemotingCommand) -> Option<HandlerResult> {
    const REMARK: &str = "the leader has reported the result under the broker's real name";
    Some(match request.request_code() {
        RequestCode::QUERY_MESSAGE => Err(Refusal::new(ResponseCode::QUERY_NOT_FOUND, REMARK)),
        RequestCode::VIEW_BROKER_STATS_DATA => Err(Refusal::system(REMARK)),
        RequestCode::QUERY_CONSUME_TIME_SPAN => {
            Ok(success(request).with_body(QueryConsumeTimeSpanBody::default().encode()).into())
        }
        _ => return None,
    })
}

/// The recent requests that tools have sent directly to the leader.
#[derive(Default)]
pub(crate) struct Originals {
    /// The arrival time and the fingerprint of each request, oldest first.
    recent: Mutex<VecDeque<(Monotonic, u64)>>,
    /// The number of requests so far.
    count: Watermark,
}

impl Originals {
    /// Returns true if `request` is a forwarded copy of a direct request, and otherwise remembers a
    /// direct query. A direct request is never a copy, so concurrent tools all get their result.
    pub(super) async fn is_copy(&self, clock: &Clock, request: &RemotingCommand) -> bool {
        if treatment_of(request) != Treatment::Once {
            return false;
        }
        let (now, fingerprint) = (clock.monotonic(), fingerprint(request));
        if request.remark.as_deref() != Some(FORWARDED) {
            // A reset counts only once it has notified the consumers.
            if request.request_code() != RequestCode::INVOKE_BROKER_TO_RESET_OFFSET {
                self.add(now, fingerprint);
            }
            return false;
        }
        let original = async {
            loop {
                let next = self.count.reached() + 1;
                if self.contains(now, fingerprint) {
                    return;
                }
                // The watermark is never closed.
                let _ = self.count.wait(next).await;
            }
        };
        let is_copy = Box::pin(clock.timeout(ORIGINAL_WAIT, original)).await.is_ok();
        runtime::sometimes!("broker: a tool repeated a request under a write name", is_copy);
        is_copy
    }

    /// Remembers a direct reset that has notified the consumers.
    pub(super) fn add_reset(&self, clock: &Clock, request: &RemotingCommand) {
        if treatment_of(request) == Treatment::Once && request.remark.as_deref() != Some(FORWARDED)
        {
            self.add(clock.monotonic(), fingerprint(request));
        }
    }

    fn add(&self, now: Monotonic, fingerprint: u64) {
        let mut recent = self.recent.lock();
        if recent.len() == ORIGINALS_MAX {
            recent.pop_front();
        }
        recent.push_back((now, fingerprint));
        self.count.raise_to(self.count.reached() + 1);
    }

    fn contains(&self, arrival: Monotonic, fingerprint: u64) -> bool {
        let recent = self.recent.lock();
        let mut candidates =
            recent.iter().rev().take_while(|(at, _)| arrival < *at + COPY_DELAY_MAX);
        candidates.any(|(_, original)| *original == fingerprint)
    }
}

/// Hashes the code and the fields, which include the account. The order of the fields is irrelevant.
fn fingerprint(request: &RemotingCommand) -> u64 {
    let hash = |(name, value): (&str, &str)| {
        XxHash64::oneshot(XxHash64::oneshot(0, name.as_bytes()), value.as_bytes())
    };
    // A handler receives its request without the signature.
    let fields = request.ext_fields.iter().filter(|(name, _)| *name != "Signature");
    fields.map(hash).fold(request.code as u64, u64::wrapping_add)
}
