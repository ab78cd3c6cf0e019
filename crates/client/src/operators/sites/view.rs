//! Reads the status of one replica group from its members. It uses no name server, because half of
//! them may be lost.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use protocol::replication::{FullStatus, Standing};

use super::error::SiteError;
use crate::client::Client;

/// The time after which a member counts as unreachable.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A member of a replica group.
#[derive(Clone, Debug)]
pub(super) struct Host {
    /// The address for clients.
    pub(super) address: String,
    /// True at the site that should become active.
    pub(super) is_target: bool,
}

/// The members of one replica group by number, and the status of each responding member.
#[derive(Clone, Debug)]
pub(super) struct View {
    pub(super) hosts: BTreeMap<u64, Host>,
    pub(super) statuses: BTreeMap<u64, FullStatus>,
}

impl View {
    /// Queries the `hosts` for which `is_queried` returns true.
    pub(super) async fn read(
        client: &Client,
        hosts: &BTreeMap<u64, Host>,
        is_queried: impl Fn(u64) -> bool,
    ) -> Result<Self, SiteError> {
        let queried = Vec::from_iter(hosts.iter().filter(|(number, _)| is_queried(**number)));
        let mut queries = Vec::new();
        for (_, host) in &queried {
            queries.push(client.0.clock.timeout(STATUS_TIMEOUT, client.copies(&host.address)));
        }
        let mut statuses = BTreeMap::new();
        for ((number, _), response) in queried.into_iter().zip(join_all(queries).await) {
            match response {
                Ok(Ok(body)) => {
                    statuses.extend(FullStatus::read(&body).ok().map(|status| (*number, status)));
                }
                // A denial is no evidence that the member is lost.
                Ok(Err(error)) if error.is_denied() => return Err(SiteError::Denied(error)),
                Ok(Err(_)) | Err(_) => {}
            }
        }
        Ok(Self { hosts: hosts.clone(), statuses })
    }

    pub(super) fn is_target(&self, number: u64) -> bool {
        self.hosts.get(&number).is_some_and(|host| host.is_target)
    }

    /// Returns the numbers of the members at the site that should become active.
    pub(super) fn targets(&self) -> impl Iterator<Item = u64> {
        self.hosts.keys().copied().filter(|number| self.is_target(*number))
    }

    /// Returns the leader of the newest epoch, if it has a quorum.
    pub(super) fn leader(&self) -> Option<(u64, &FullStatus)> {
        self.newest().filter(|(_, status)| status.has_quorum() == Some(true))
    }

    /// Returns the member that has the newest membership.
    fn newest(&self) -> Option<(u64, &FullStatus)> {
        let newest = self.statuses.iter().max_by_key(|(_, status)| (status.epoch, status.leads));
        newest.map(|(number, status)| (*number, status))
    }

    /// Returns the role of each member in the newest membership.
    pub(super) fn standings(&self) -> BTreeMap<u64, Standing> {
        let Some((number, status)) = self.newest() else { return BTreeMap::new() };
        let others = status.members.iter().filter_map(|member| Some((member.id, member.standing?)));
        others.chain(status.standing.map(|own| (number, own))).collect()
    }

    /// Returns true if the voters that respond, and that `counts` accepts, are a quorum.
    pub(super) fn has_quorum_of(&self, counts: impl Fn(u64) -> bool) -> bool {
        let mut voters = self.standings();
        voters.retain(|_, standing| *standing == Standing::Member);
        let responding =
            voters.keys().filter(|number| self.statuses.contains_key(number) && counts(**number));
        responding.count() > voters.len() / 2
    }

    /// Returns the responding member at the target site with the longest whole log, or else with the
    /// longest log.
    pub(super) fn best_target(&self) -> Option<(u64, &FullStatus)> {
        let targets = self.statuses.iter().filter(|(number, _)| self.is_target(**number));
        let with_log = targets.filter(|(_, status)| status.epoch > 0);
        // The first of equal members wins.
        let best = with_log
            .rev()
            .max_by_key(|(_, status)| (status.defect.is_none(), status.epoch, status.end));
        best.map(|(number, status)| (*number, status))
    }
}

/// Returns the name of a member in `dLegerPeers`, such as `n0`.
pub(super) fn member_name(number: u64) -> String {
    format!("n{}", number.saturating_sub(1))
}
