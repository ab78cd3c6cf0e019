//! The fault budget: how many replicas of a broker may lack acknowledged data at the same time.
//!
//! A replica takes a token when its disk is lost, restored or corrupt, or forces it to delete
//! segments that the leader has not released. If acknowledgements rely on other replicas' memory
//! (ASYNC_FLUSH with a quorum or a synchronous slave), so does a replica that loses its memory,
//! and a member that exits with an error. A power loss that tears a log without a checkpoint counts
//! as corruption. The token returns when the replica is whole again.

use std::collections::{BTreeMap, BTreeSet};

use invariants::fault_free::Faults;
use invariants::history::What;
use invariants::ledger::{Entry, Fault};
use invariants::promise::{Broker, Cluster, Flush, Replica, Replication};
use invariants::world::World;
use protocol::body::KvTable;
use protocol::settings::REPLICATED;

/// How long before it reports its role a master tries to reach its peers, in ms.
const HANDOVER_MS: u64 = 10_000;
/// How long a restarted master waits for its slaves, in ms: 5 s on the fastest simulated clock.
const SLAVE_WAIT_MS: u64 = 4_500;

/// The share of the budget that an action needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    Free,
    /// A token of the target, if this fault can lose acknowledged data in the target's mode.
    Effect(Fault),
    /// A token of the target.
    Token,
    /// No replica may lack data when the action begins, and no fault damages a file until it ends.
    AllTokens,
}

impl Cost {
    /// Returns true if this cost is no token in the mode of `node`.
    pub(crate) fn is_free(&self, cluster: &Cluster, node: &str) -> bool {
        match self {
            Self::Free => true,
            Self::Effect(fault) => {
                find(cluster, node).is_none_or(|(broker, own)| !takes_token(broker, own, fault))
            }
            Self::Token | Self::AllTokens => false,
        }
    }
}

/// One replica's share of the budget.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Token {
    /// The true time of the replica's last loss, in ms.
    pub(crate) since_ms: u64,
    /// Whether the loss is inside the log instead of at its end.
    pub(crate) is_corrupt: bool,
    /// Whether the last loss left an empty disk or a file copy. A slave can detect both, so it must
    /// refuse a promotion until it has caught up.
    has_new_disk: bool,
}

/// The tokens that are taken, by node.
#[derive(Debug, Default)]
pub(crate) struct Budget {
    tokens: BTreeMap<String, Token>,
    /// The members that were removed from their group at some time, which makes it smaller.
    removed: BTreeSet<String>,
}

impl Budget {
    /// Returns true if the run stays within the budget when `fault` hits `node`.
    pub(crate) fn permits(&self, cluster: &Cluster, node: &str, fault: &Fault) -> bool {
        let Some((broker, replica)) = find(cluster, node) else { return true };
        let others =
            broker.copies.iter().filter(|it| it.node != node && self.tokens.contains_key(&it.node));
        !takes_token(broker, replica, fault) || others.count() < self.capacity(broker)
    }

    /// Excludes a member of the second site from the voters. Both sites share the tokens of one site.
    pub(crate) fn add_standby(&mut self, node: &str) {
        self.removed.insert(node.to_owned());
    }

    /// Returns true if no replica has a token.
    pub(crate) fn is_unused(&self) -> bool {
        self.tokens.is_empty()
    }

    /// Returns true if every replica that may lack data can detect that and refuse a promotion.
    pub(crate) fn permits_promotion(&self) -> bool {
        self.tokens.values().all(|token| token.has_new_disk)
    }

    fn capacity(&self, broker: &Broker) -> usize {
        let voters = broker.copies.iter().filter(|it| !self.removed.contains(&it.node)).count();
        match broker.replication {
            Replication::Raft => (voters.max(3).min(broker.copies.len()) - 1) / 2,
            Replication::SyncMaster { in_sync } => in_sync - 1,
            Replication::Alone | Replication::AsyncMaster => 0,
        }
    }

    /// Gives `node` a token without checking the limit.
    pub(crate) fn take(&mut self, node: &str, since_ms: u64, is_corrupt: bool) {
        let token = self.tokens.entry(node.to_owned()).or_default();
        *token = Token {
            since_ms: since_ms.max(token.since_ms),
            is_corrupt: is_corrupt || token.is_corrupt,
            has_new_disk: false,
        };
    }

    /// Records that the loss that was just charged to `node` left an empty disk or a file copy.
    pub(crate) fn replace_disk(&mut self, node: &str) {
        if let Some(token) = self.tokens.get_mut(node) {
            token.has_new_disk = true;
        }
    }

    /// Accounts for a loss that is equivalent to `fault`, but is not in the fault log. Returns false if
    /// it exceeds the budget.
    pub(crate) fn charge_as(
        &mut self,
        cluster: &Cluster,
        node: &str,
        fault: &Fault,
        at_ms: u64,
    ) -> bool {
        let is_permitted = self.permits(cluster, node, fault);
        if find(cluster, node).is_some_and(|(broker, it)| takes_token(broker, it, fault)) {
            self.take(node, at_ms, *fault == Fault::DiskLost);
        }
        is_permitted
    }

    /// Releases the tokens of the replicas for which `is_whole` is true, and returns their nodes.
    pub(crate) fn release(&mut self, is_whole: impl Fn(&str, Token) -> bool) -> Vec<String> {
        let whole = self.tokens.extract_if(.., |node, token| is_whole(node, *token));
        whole.map(|(node, _)| node).collect()
    }

    /// Accounts for the newest entry of the fault log.
    ///
    /// # Errors
    /// Returns the reason if the entry exceeds the budget.
    pub(crate) fn charge(&mut self, world: &World<'_>, entry: &Entry) -> Result<(), &'static str> {
        let (node, fault) = (&entry.node, &entry.fault);
        let Some((broker, replica)) = find(world.cluster, node) else { return Ok(()) };
        if matches!(fault, Fault::Network { what, .. } if what.starts_with("Removed")) {
            self.removed.insert(node.clone());
        }
        if !self.permits(world.cluster, node, fault) {
            return Err("more replicas lost data than the mode tolerates");
        }
        if *fault == Fault::DiskLost && !has_quorum_with_state(world, broker, node) {
            return Err(
                "a member lost its disk before a quorum of the others had joined the group",
            );
        }
        if takes_token(broker, replica, fault) {
            self.take(node, entry.at_ms, fault.is_log_damage());
        }
        // All disks can fill up together, so this token never exceeds the budget by itself.
        if broker.copies.len() > 1
            && matches!(fault, Fault::Deleted(it) if it.end > world.released_to(node, entry.at_ms))
        {
            self.take(node, entry.at_ms, false);
        }
        // Unlike a replica group, a pair does not wait for the replicas that have the acknowledged log.
        let Replication::SyncMaster { in_sync } = broker.replication else { return Ok(()) };
        let period = (entry.at_ms.saturating_sub(HANDOVER_MS), entry.at_ms);
        let is_up = |it: &Replica| ![period.0, period.1].iter().any(|ms| world.was_down(it, *ms));
        let reaches_peers = |node: &str, absent: &str| {
            world.is_fault_free(Faults::Delays, period)
                && broker.copies.iter().all(|it| it.node == node || it.node == absent || is_up(it))
        };
        let leader = &broker.served_by(entry.at_ms, world.ledger).node;
        if self.tokens.get(leader).is_some_and(|it| it.is_corrupt) && !reaches_peers(leader, "") {
            return Err("a master with a corrupt log could not reach every other replica");
        }
        let previous = &broker.served_by(entry.at_ms.saturating_sub(1), world.ledger).node;
        let has_spare = broker.copies.len() > in_sync;
        let has_undetected_loss = self.tokens.get(node).is_some_and(|it| !it.has_new_disk);
        // A restarted master that leads before the end of its wait must have reached its slaves.
        let started = world.ledger.of(node).rfind(|earlier| earlier.fault == Fault::Started);
        let is_early = started.is_some_and(|start| entry.at_ms < start.at_ms + SLAVE_WAIT_MS);
        let may_lack_log = match fault {
            Fault::Leads { .. } if previous == node && is_early => false,
            Fault::Leads { .. } if has_undetected_loss => !reaches_peers(node, ""),
            Fault::Leads { .. } => has_spare && previous != node && !reaches_peers(node, previous),
            Fault::SteppedDown { .. } => has_spare && !reaches_peers(node, ""),
            _ => false,
        };
        if may_lack_log {
            Err("a master could not reach the replicas with the acknowledged log")
        } else {
            Ok(())
        }
    }
}

/// Returns false if too few members besides `node` have taken part in a term of their group. A member
/// that has never done so cannot be distinguished from a member with a new disk.
fn has_quorum_with_state(world: &World<'_>, broker: &Broker, node: &str) -> bool {
    let has_joined = |replica: &&Replica| {
        world.history.events().iter().any(|event| {
            matches!(&event.what, What::Stands { node, standing, .. }
                if *node == replica.node && standing.round > 0)
        })
    };
    let others = broker.copies.iter().filter(|replica| replica.node != node);
    broker.replication != Replication::Raft
        || others.filter(has_joined).count() > broker.copies.len() / 2
}

/// Returns true if a file contains acknowledged data that no other file or replica has, so that no
/// configuration tolerates its loss. Only the settings of one machine are such data.
pub(crate) fn is_only_copy(path: &str, text: &[u8]) -> bool {
    let is_local = |name: &String| !REPLICATED.contains(&name.as_str());
    path.contains("/changedSettings.json")
        && KvTable::decode(text).is_ok_and(|settings| settings.table.keys().any(is_local))
}

fn find<'a>(cluster: &'a Cluster, node: &str) -> Option<(&'a Broker, &'a Replica)> {
    cluster
        .values()
        .find_map(|broker| Some((broker, broker.copies.iter().find(|it| it.node == node)?)))
}

fn takes_token(broker: &Broker, replica: &Replica, fault: &Fault) -> bool {
    let relies_on_memory = replica.flush == Flush::Async
        && matches!(broker.replication, Replication::Raft | Replication::SyncMaster { .. });
    match fault {
        Fault::DiskLost => true,
        Fault::PowerLoss => relies_on_memory,
        Fault::ProcessKill => relies_on_memory && replica.commit_ms.is_some(),
        // After a fatal error, a member no longer trusts its page cache.
        Fault::GaveUp => relies_on_memory && broker.replication == Replication::Raft,
        // After a failed writeback, the device has other bytes than consumers have read.
        _ => fault.is_log_damage() || replica.flush == Flush::Async && fault.is_log_sync_error(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(replication: Replication, size: usize, flush: Flush) -> Cluster {
        let replica =
            |n: usize| Replica { node: n.to_string(), flush, horizon_ms: 1, commit_ms: None };
        let copies = (0..size).map(replica).collect();
        [("b".to_owned(), Broker { replication, copies, checks: Default::default() })].into()
    }

    #[test]
    fn each_mode_has_the_tokens_that_it_tolerates() {
        let pair = Replication::SyncMaster { in_sync: 2 };
        for (replication, size, tokens) in [
            (Replication::Alone, 1, 0),
            (Replication::AsyncMaster, 2, 0),
            (pair, 3, 1),
            (Replication::Raft, 3, 1),
            (Replication::Raft, 5, 2),
        ] {
            let (cluster, mut budget) =
                (cluster(replication, size, Flush::Sync), Budget::default());
            for n in 0..=tokens {
                assert_eq!(budget.permits(&cluster, &n.to_string(), &Fault::DiskLost), n < tokens);
                assert!(budget.permits(&cluster, &n.to_string(), &Fault::PowerLoss));
                budget.take(&n.to_string(), 0, false);
            }
        }
    }

    #[test]
    fn a_new_disk_permits_a_promotion_until_the_next_loss() {
        let mut budget = Budget::default();
        budget.take("1", 5, false);
        budget.replace_disk("1");
        assert!(budget.permits_promotion() && !budget.is_unused());
        budget.take("1", 6, false);
        assert!(!budget.permits_promotion());
    }

    #[test]
    fn a_failed_startup_takes_a_token_only_with_async_flush() {
        for flush in [Flush::Sync, Flush::Async] {
            let (cluster, mut budget) = (cluster(Replication::Raft, 3, flush), Budget::default());
            assert!(budget.charge_as(&cluster, "0", &Fault::GaveUp, 5));
            assert_eq!(budget.permits(&cluster, "1", &Fault::DiskLost), flush == Flush::Sync);
        }
    }

    #[test]
    fn a_power_loss_with_async_flush_waits_for_the_token_to_return() {
        let (cluster, mut budget) =
            (cluster(Replication::Raft, 3, Flush::Async), Budget::default());
        budget.take("0", 5, false);
        assert!(!budget.permits(&cluster, "1", &Fault::PowerLoss));
        assert!(budget.permits(&cluster, "1", &Fault::ProcessKill));
        budget.release(|node, token| (node, token.since_ms) == ("0", 5));
        assert!(budget.permits(&cluster, "1", &Fault::PowerLoss));
    }
}
