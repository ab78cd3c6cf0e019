//! Carries each follower's clock and `fileReservedTime` to its leader, in the mark of the frame with
//! the follower's offset commits.

use std::time::Duration;

use bytes::Bytes;
use ha::Ha;
use serde::Serialize;

use super::rules::RECORD_VERSION;
use crate::base::retention_inputs::Report;
use crate::log::mark;
use crate::log::replica::Replica;

const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// The fields of a frame's mark. A leader ignores those that it does not know.
#[derive(Serialize)]
struct Fields<T> {
    #[serde(flatten)]
    report: Report,
    #[serde(flatten)]
    attachment: Option<T>,
}

/// Returns a frame with this follower's report and the fields of `attachment`, if a report is due or
/// the connection `is_new`.
pub(crate) fn encode<T: Serialize>(
    replica: &Replica,
    is_new: bool,
    attachment: impl FnOnce() -> Option<T>,
) -> Option<Bytes> {
    let ha = replica.ha.as_ref()?;
    let now = replica.clock.monotonic();
    let mut inputs = replica.machine.retention_inputs.lock();
    if !is_new && inputs.reported.is_some_and(|last| now.since(last) < REPORT_INTERVAL) {
        return None;
    }
    inputs.reported = Some(now);
    let file = inputs.file;
    let blocked = inputs.blocked_leader.clone();
    drop(inputs);
    if ha.leader_record_version() < Some(RECORD_VERSION) {
        return None;
    }
    let id = ha.election().map_or(replica.role.id as u64, |election| election.id());
    let is_leader_blocked = blocked.is_some() && blocked == ha.master_for_clients();
    let report = Report { id, wall_ms: replica.clock.now_ms(), file, is_leader_blocked };
    // Each frame replaces the previous frame, so it must contain all pending commits.
    let commits = replica.machine.pending_commits(true);
    let position = commits.as_ref().map_or(0, |commits| commits.position);
    let offsets = commits.map(|commits| commits.offsets).unwrap_or_default();
    Some(mark::add(&offsets.to_json(), position, &Fields { report, attachment: attachment() }))
}

/// Records the report in a follower's frame, if it has a report and the follower can vote.
pub(crate) fn receive(leader: &Replica, frame: &[u8]) {
    let mark = mark::read::<Option<Report>>(frame).ok().flatten();
    let Some(report) = mark.and_then(|mark| mark.extra) else { return };
    let election = leader.ha.as_ref().and_then(Ha::election);
    if election.is_none_or(|election| election.votes(report.id)) {
        update_quorum(leader);
        let now = leader.clock.monotonic();
        leader.machine.retention_inputs.lock().reports.insert(report.id, (report, now));
    }
}

/// Determines how many reports the leader needs with the current members.
pub(crate) fn update_quorum(leader: &Replica) {
    let election = leader.ha.as_ref().and_then(Ha::election);
    let replicas = leader.ha.as_ref().map_or(0, |ha| ha.other_replicas().len()) + 1;
    let quorum = election.map_or(replicas / 2 + 1, |election| election.majority());
    let all_report = election.is_some()
        && leader.state().record_version >= RECORD_VERSION
        && leader.supports_version(RECORD_VERSION);
    let mut inputs = leader.machine.retention_inputs.lock();
    inputs.quorum = quorum;
    inputs.requires_report = all_report && quorum > 1;
}
