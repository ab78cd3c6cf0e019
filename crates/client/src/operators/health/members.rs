//! Compares the settings that the replicas of one broker name must share, and derives the guarantee
//! of that name.

use std::collections::BTreeMap;

use protocol::replication::Standing;

use super::finding::{Finding, Kind};
use super::settings::{Scope, differing_keys, normalize};
use super::survey::Replica;

/// The failures that the acknowledged messages of one broker name survive. `None` means unknown,
/// because a replica has not reported its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Guarantee {
    /// The broker name.
    pub broker: String,
    /// `replica-group`, `sync-pair`, `async-pair` or `single`.
    pub mode: Option<&'static str>,
    /// Whether they survive a power loss on all replicas.
    pub survives_power_loss: Option<bool>,
    /// Whether they survive the loss of any one disk.
    pub survives_disk_loss: Option<bool>,
}

impl Guarantee {
    /// Describes the guarantee in one line.
    pub fn describe(&self) -> String {
        let effect = |survives| match survives {
            Some(true) => "loses nothing",
            Some(false) => "can lose acknowledged messages",
            None => "has an unknown effect",
        };
        format!(
            "{}; a power loss {}; the loss of one disk {}",
            self.mode.unwrap_or("unknown mode"),
            effect(self.survives_power_loss),
            effect(self.survives_disk_loss)
        )
    }
}

/// An expected replica, with its settings if it has reported them.
pub(super) struct Member<'a> {
    pub(super) replica: &'a Replica,
    pub(super) settings: Option<&'a BTreeMap<String, String>>,
}

impl Member<'_> {
    fn setting(&self, name: &str) -> Option<&str> {
        self.settings?.get(name).map(String::as_str)
    }
}

/// Returns one finding for each shared setting in which the members differ. A version that does not
/// know a setting is not compared.
pub(super) fn differences(broker: &str, members: &[Member<'_>]) -> Vec<Finding> {
    let compare = |name: &&str| {
        let mut variants = BTreeMap::<String, Vec<&str>>::new();
        for member in members {
            if let Some(value) = member.setting(name) {
                variants.entry(normalize(name, value)).or_default().push(member.replica.label());
            }
        }
        let parts =
            variants.iter().map(|(value, labels)| format!("{value} on {}", labels.join(", ")));
        let detail = format!("is {}", parts.collect::<Vec<_>>().join(", but "));
        (variants.len() > 1).then(|| Finding::new(Kind::MembersDiffer, broker, name, detail))
    };
    let reported = Vec::from_iter(
        members.iter().filter_map(|member| Some((member.replica, member.settings?))),
    );
    differing_keys(Scope::Replicas, &reported).iter().filter_map(compare).collect()
}

/// Returns the guarantee of the weakest member that can acknowledge a message.
pub(super) fn guarantee(broker: &str, members: &[Member<'_>]) -> Guarantee {
    let voters: Vec<_> = members
        .iter()
        .filter(|member| member.replica.standing != Some(Standing::Learner))
        .collect();
    let flushes: Vec<_> = voters.iter().map(|member| member.setting("flushDiskType")).collect();
    let survives_power_loss = if flushes.contains(&Some("ASYNC_FLUSH")) {
        Some(false)
    } else {
        (!flushes.is_empty() && !flushes.contains(&None)).then_some(true)
    };
    let (mode, survives_disk_loss) = replication(&voters).unzip();
    // A slave that denies the query may be RocketMQ, which receives nothing from hotfire.
    let has_denial =
        voters.iter().any(|voter| voter.replica.stats.is_err() && !voter.replica.is_down());
    let is_unknown = mode == Some("sync-pair") && has_denial;
    let survives_disk_loss = survives_disk_loss.filter(|survives| !survives || !is_unknown);
    Guarantee { broker: broker.to_owned(), mode, survives_power_loss, survives_disk_loss }
}

/// Returns the mode, and true if an acknowledgement requires a second disk.
fn replication(voters: &[&Member<'_>]) -> Option<(&'static str, bool)> {
    let leader =
        voters.iter().find(|member| member.replica.is_leader() && member.settings.is_some())?;
    let replicating =
        voters.iter().filter(|voter| !voter.replica.is_stranded_under(leader.replica));
    let has_followers = replicating.count() > 1;
    if leader.replica.member.is_some() || leader.setting("enableDLegerCommitLog") == Some("true") {
        return Some(("replica-group", has_followers));
    }
    // The file of a promoted slave still has the role SLAVE.
    let is_sync = leader.replica.status.as_ref().map(|status| status.sync);
    if is_sync.unwrap_or(leader.setting("brokerRole") == Some("SYNC_MASTER")) {
        return Some(("sync-pair", has_followers));
    }
    Some((if has_followers { "async-pair" } else { "single" }, false))
}
