//! Describes rejections that continue, with their remedy.

use std::net::IpAddr;

use message::topic;

use crate::cause::Cause;
use crate::source::Source;
use crate::streak::Streak;

/// A finding of `hotfire cluster check`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The name of one of the client's `health::Kind`s.
    pub kind: &'static str,
    /// The account, the topic or the client's address. An empty name refers to the server.
    pub name: String,
    /// The description.
    pub detail: String,
    /// The command or the action that resolves the problem.
    pub fix: String,
}

/// A streak with the facts of its last rejection.
#[derive(Clone)]
pub(crate) struct Failures {
    pub(crate) streak: Streak,
    pub(crate) peer: IpAddr,
    pub(crate) reason: String,
    pub(crate) grant: Option<String>,
}

/// Describes `count` rejections, of which `failures` is the longest streak.
pub(crate) fn describe(cause: Cause, source: &Source, failures: &Failures, count: u64) -> Report {
    let Source { account, topic, address } = source;
    let Failures { peer, reason, .. } = failures;
    let of_account =
        if account.is_empty() { String::new() } else { format!(" of the account {account}") };
    let to_topic = if topic.is_empty() { String::new() } else { format!(" to {topic}") };
    let last = format!("the last from {peer}: {reason}");
    let sends = format!("{count} sends{of_account}{to_topic} were rejected, {last}");
    let (kind, name, detail) = match cause {
        Cause::Authentication | Cause::Permission => (
            "client-denied",
            account.clone(),
            format!("{count} requests{of_account} were denied, {last}"),
        ),
        Cause::Startup => (
            "client-denied",
            String::new(),
            format!("a gRPC client at {peer} was denied at startup: {reason}"),
        ),
        Cause::MissingTopic => (
            "topic-missing",
            topic.clone(),
            format!("{count} requests{of_account} have failed, {last}"),
        ),
        Cause::InvalidMessage | Cause::Forbidden | Cause::Quota => {
            ("sends-rejected", topic.clone(), sends)
        }
        Cause::Unavailable => ("sends-failing", topic.clone(), sends),
        Cause::Handshake => (
            "handshakes-failing",
            address.map(|ip| ip.to_string()).unwrap_or_default(),
            format!("{count} TLS handshakes have failed, {last}"),
        ),
    };
    Report { kind, name, detail, fix: fix(cause, topic, failures.grant.as_deref()) }
}

fn fix(cause: Cause, topic: &str, grant: Option<&str>) -> String {
    if let Some(command) = grant {
        return format!("correct the client, or run `{command}` if it needs that permission");
    }
    let advice = match cause {
        Cause::Authentication => {
            "give the client the account's current key, and restart the client"
        }
        Cause::Permission => "correct the client or its account's permissions",
        Cause::Startup => {
            "correct the client's key or its account's permissions, and restart the client; the \
             warning ends six minutes after the last denial"
        }
        Cause::MissingTopic => match argument(topic) {
            Some(name) => {
                return format!("correct the client's topic, or run `hotfire topic create {name}`");
            }
            None => "correct the client's topic",
        },
        Cause::InvalidMessage => "correct the producer's messages, or the limit that they exceed",
        Cause::Forbidden => {
            "correct the producer's topic, or change the setting that forbids the sends"
        }
        Cause::Quota => "let the producers send less, or raise the quota",
        Cause::Unavailable => "check the broker's load, its disk and its log",
        Cause::Handshake => {
            "give the client TLS settings with the cluster's current CA, and restart the client"
        }
    };
    advice.to_owned()
}

/// Returns a valid topic name as a word of a shell command.
fn argument(name: &str) -> Option<String> {
    let is_valid = topic::validate(name).is_ok() && !name.starts_with('-');
    is_valid.then(|| if name.contains('|') { format!("'{name}'") } else { name.to_owned() })
}
