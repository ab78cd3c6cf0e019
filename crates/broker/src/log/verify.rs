//! Compares this replica's state with the digests in the log.

use std::collections::BTreeSet;

use message::topic;
use state::{Change, Digest};

use crate::log::lineage::Gap;
use crate::log::replica::Replica;
use crate::log::system_topics::system_topics;

/// The number of consecutive mismatches for which a follower fetches a snapshot. If snapshots do not
/// help, the leader may be the faulty replica, so its followers must remain eligible.
const REPAIRS_MAX: u64 = 3;

/// Handles a change of the record at `offset`. `own` is the result of the last digest request.
pub(super) fn observe(replica: &Replica, own: &mut Option<Digest>, change: &Change, offset: u64) {
    match change {
        Change::DigestRequest => *own = compute(replica, offset),
        Change::Digest(leader) => {
            let base = replica.machine.lineage().intact_base();
            let own = own.take().filter(|own| (own.base, own.at) == (leader.base, leader.at));
            if let Some(own) = own.filter(|own| Some(own.base) == base) {
                compare(replica, &own, leader);
            }
        }
        _ => {}
    }
}

/// Returns the digest, unless the state has a defect.
fn compute(replica: &Replica, offset: u64) -> Option<Digest> {
    let (lineage, mut digest) = (replica.machine.lineage(), Digest::default());
    digest.base = lineage.intact_base()?;
    let mut system = BTreeSet::from([topic::AUTO_CREATE, topic::TRACE].map(str::to_owned));
    system.extend(system_topics(&replica.config()).into_iter().map(|it| it.topic_name));
    (digest.at, digest.parts) = (offset, replica.state().digest(&system));
    Some(digest)
}

/// Returns true if a comparison has found differing `parts`, and reports that to the simulator.
pub(crate) fn has_mismatch(parts: &[String]) -> bool {
    runtime::sometimes!("broker: a state digest differed", !parts.is_empty());
    !parts.is_empty()
}

fn compare(replica: &Replica, own: &Digest, leader: &Digest) {
    // Another version may hash other parts.
    let differs =
        |name: &&String| leader.parts.get(*name).is_some_and(|it| *it != own.parts[*name]);
    let mut parts: Vec<String> = own.parts.keys().filter(differs).cloned().collect();
    let short_queue = find_short_queue(replica, leader);
    let has_failed = has_mismatch(&parts) || short_queue.is_some();
    runtime::sometimes!("broker: a digest revealed a short queue", short_queue.is_some());
    parts.extend(short_queue);
    let mut counts = replica.machine.digests.lock();
    if !has_failed {
        (counts.verified, counts.consecutive_mismatches) = (counts.verified + 1, 0);
        return;
    }
    counts.mismatches += 1;
    counts.consecutive_mismatches += 1;
    let consequence = if counts.consecutive_mismatches <= REPAIRS_MAX {
        replica.machine.add_gap(Gap::DigestMismatch);
        "this replica needs a snapshot"
    } else {
        "snapshots did not help, so run `hotfire store check` on each replica"
    };
    let offset = own.at;
    tracing::error!(?parts, offset, "the state does not match the leader's digest; {consequence}");
}

/// Returns a queue in which this replica would reuse offsets. A longer queue is not an error here,
/// because the log continues after the digest, and replication rejects a reused offset.
fn find_short_queue(replica: &Replica, leader: &Digest) -> Option<String> {
    // A corrupt range can contain the last messages of any queue.
    if !replica.store.quarantined().is_empty() {
        return None;
    }
    leader.ends.iter().find_map(|(topic, ends)| {
        let starts = replica.state().topics.queue_starts(topic);
        let own_end = |id: &u32| {
            let queue = replica.store.find_queue(topic, *id);
            queue.map(|it| it.appended_end().max(it.min_offset()).0).max(starts.get(id).copied())
        };
        let (id, _) = ends.iter().find(|(id, end)| own_end(id).unwrap_or(0) < **end)?;
        Some(format!("the end of queue {id} of {topic}"))
    })
}
