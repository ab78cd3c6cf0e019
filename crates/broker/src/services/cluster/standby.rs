//! Identifies the members at the standby site, and measures their lag.

use message::PhysicalOffset;
use protocol::replication::{STANDBY_LAG_BYTES, STANDBY_LAG_MS, Standing};

use crate::log::Replica;

/// The committed log that a takeover would lose.
pub(crate) struct StandbyLag {
    pub(crate) bytes: u64,
    /// The age of the oldest missing record, or `None` if that record cannot be read.
    pub(crate) age_ms: Option<u64>,
}

/// Returns the ids of the other members that are a standby.
pub(crate) fn members(replica: &Replica) -> Vec<u64> {
    let election = replica.ha.as_ref().and_then(ha::Ha::election);
    let Some(election) = election.filter(|_| !replica.config().site.is_empty()) else {
        return Vec::new();
    };
    let learners =
        election.members().into_iter().filter(|member| member.standing == Some(Standing::Learner));
    learners.map(|member| member.id).collect()
}

/// Returns the lag of the standby's longest log. Returns `None` on a follower, and if no member of the
/// standby has connected to this leader.
pub(crate) async fn lag(replica: &Replica) -> Option<StandbyLag> {
    let ha = replica.ha.as_ref().filter(|_| replica.is_leader())?;
    let end = members(replica).into_iter().filter_map(|id| ha.follower_end(id)).max()?;
    let bytes = replica.store.visible().reached().saturating_sub(end);
    if bytes == 0 {
        return Some(StandbyLag { bytes, age_ms: Some(0) });
    }
    let stored_ms = replica.store.store_time_after(PhysicalOffset(end)).await.ok().flatten();
    let age_ms = stored_ms.map(|stored_ms| replica.clock.now_ms().saturating_sub(stored_ms));
    Some(StandbyLag { bytes, age_ms })
}

/// Returns the runtime statistics of the known parts of the [`lag`].
pub(crate) async fn statistics(replica: &Replica) -> Vec<(&'static str, String)> {
    let Some(lag) = lag(replica).await else { return Vec::new() };
    let age = lag.age_ms.map(|age_ms| (STANDBY_LAG_MS, age_ms.to_string()));
    [(STANDBY_LAG_BYTES, lag.bytes.to_string())].into_iter().chain(age).collect()
}
