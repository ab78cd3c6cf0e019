//! Appends the digests with which followers verify their state.

use std::time::Duration;

use ha::Ha;
use state::{Change, Digest};

use crate::commit::{Exemption, StateLog};
use crate::log::applier::Applier;

/// The interval between two digests while the log grows.
const INTERVAL: Duration = Duration::from_secs(10);
/// The first record version with digests.
const DIGESTS_SINCE: u32 = 2;
/// The maximum length of the queue ends in one digest. The next digest continues with other queues.
const ENDS_LEN_MAX: usize = 16 << 10;
/// An upper bound on the length of a digest without queue ends.
const FIXED_LEN_MAX: usize = 640;
/// An upper bound on the length of one queue end without its topic.
const END_LEN_MAX: usize = 40;

/// Appends a digest after each interval in which the log has grown or a follower has connected,
/// because that follower may have loaded another state. Never returns. Cancel safe.
pub(crate) async fn keep_appending(ha: &Ha, log: &StateLog, applier: &Applier) {
    let (mut covered, mut verified, mut next_queue) = (log.role_start, Vec::new(), 0);
    loop {
        let is_early = runtime::buggify!("broker: a digest is early");
        log.clock.sleep(if is_early { INTERVAL / 8 } else { INTERVAL }).await;
        let (end, connections) = (log.store.appended().reached(), ha.follower_connections());
        // Only an empty store can follow a master with another history, so an unused log stays empty.
        let has_new_follower = end > 0 && connections.iter().any(|it| !verified.contains(it));
        let is_due = (end > covered || has_new_follower)
            && can_verify(ha, log)
            && log.store.state_len_max() >= FIXED_LEN_MAX
            && log.store.disk_full().is_none()
            && log.machine.defect().is_none();
        if is_due {
            if append(log, applier, &mut next_queue).await.is_some() {
                verified = connections;
            }
            covered = log.store.appended().reached();
        }
    }
}

/// Returns true if there are other replicas, and all of them understand digests. A master waits for
/// every slave, because a record would overwrite a lost tail that an absent slave can return.
fn can_verify(ha: &Ha, log: &StateLog) -> bool {
    if ha.election().is_none() {
        return ha.common_record_version() >= Some(DIGESTS_SINCE);
    }
    !ha.other_replicas().is_empty() && log.supports_version(DIGESTS_SINCE)
}

/// Appends one digest. Returns `None` if a record is not committed in time.
async fn append(log: &StateLog, applier: &Applier, next_queue: &mut usize) -> Option<()> {
    let request = log.queue(Change::DigestRequest).ok()?;
    log.wait(request).await.ok()?.accept_unreplicated(Exemption::NoClientWaits);
    let mut digest = applier.cursor.lock().await.digest.clone()?;
    add_queue_ends(log, &mut digest, next_queue);
    let result = log.queue(Change::Digest(digest)).ok()?;
    log.wait(result).await.ok()?.accept_unreplicated(Exemption::NoClientWaits);
    Some(())
}

/// Adds the ends of as many queues as fit, without taking the append lock.
fn add_queue_ends(log: &StateLog, digest: &mut Digest, next_queue: &mut usize) {
    let mut queues = log.store.queues();
    queues.retain(|queue| queue.appended_end().0 > 0);
    let mut space = ENDS_LEN_MAX.min((log.store.state_len_max() - FIXED_LEN_MAX) / 4);
    for _ in 0..queues.len() {
        let queue = &queues[*next_queue % queues.len()];
        let Some(left) = space.checked_sub(queue.topic().len() + END_LEN_MAX) else { return };
        (space, *next_queue) = (left, (*next_queue + 1) % queues.len());
        let ends = digest.ends.entry(queue.topic().to_owned()).or_default();
        ends.insert(queue.queue_id(), queue.appended_end().0);
    }
}
