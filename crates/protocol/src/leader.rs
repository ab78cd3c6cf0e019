//! Selects the leader of a broker name from the lists of several name servers. Performs no I/O.
//!
//! Name servers never contact each other, so a partitioned one keeps listing a deposed leader. The
//! gateway, the tools and the console all resolve that with [`select`]. The evidence is in header
//! fields that a name server returns only on request, so RocketMQ's clients never receive it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::body::{BodyError, ClusterInfo};
use crate::command::RemotingCommand;
use crate::replication::Status;
use crate::request_code::RequestCode;
use crate::response_code::ResponseCode;
use crate::route::MASTER_ID;

/// The field of `GET_BROKER_CLUSTER_INFO` that requests the [claims](Claim), and returns them.
pub const CLAIMS_FIELD: &str = "hotfireLeaders";

/// A field of any name server request. The response repeats it if the name server may have missed a
/// leader change.
pub const STALE_FIELD: &str = "hotfireMayBeStale";

/// The time for which a confirmation is recent. Brokers confirm their role every 5 s.
pub const CONFIRMATION_AGE_MAX: Duration = Duration::from_secs(7);

/// The time limit for a [`status_request`].
pub const STATUS_TIMEOUT: Duration = Duration::from_millis(400);

/// The time by which a master must outlast a rival to win despite a lower epoch. A deposed leader
/// notices the loss of its quorum much sooner.
const OUTLAST_MIN: Duration = Duration::from_secs(15);

/// The smallest step between two epochs that a takeover, `accept-loss` or a restore makes.
pub const TAKEOVER_STEP_MIN: u64 = 500_000;

/// A name server's evidence that the master in its list leads. A replica group that has no listed
/// master keeps the epoch of its last leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Claim {
    /// The registered epoch, or `None` if the master has no replication or is RocketMQ.
    pub epoch: Option<u64>,
    /// True for the leader of a replica group.
    pub is_elected: bool,
    /// The log id, if the master belongs to a pair.
    pub pair_log: Option<String>,
    /// The log id, if the master is elected. Name servers before 0.5.0 omit it.
    pub group_log: Option<String>,
    /// The time since the master last confirmed its role, and its quorum if it needs one.
    pub age_ms: u64,
}

impl Claim {
    /// Encodes the value of [`CLAIMS_FIELD`] from the claim of each broker name.
    pub fn encode_all(claims: &BTreeMap<String, Self>) -> String {
        serde_json::to_string(claims).expect("a map with string keys is valid JSON")
    }

    fn age(&self) -> Duration {
        Duration::from_millis(self.age_ms)
    }

    /// The replaced master of a pair still accepts sends, so it must lose even to a silent successor.
    fn is_promoted_over(&self, other: &Self) -> bool {
        self.pair_log.is_some() && self.pair_log == other.pair_log && self.epoch > other.epoch
    }

    /// The old site of a takeover keeps its quorum, so it must lose even while the new site has no leader.
    fn has_taken_over(&self, other: &Self) -> bool {
        let step = self.epoch.zip(other.epoch).map_or(0, |(own, old)| own.saturating_sub(old));
        self.group_log.is_some() && self.group_log == other.group_log && step >= TAKEOVER_STEP_MIN
    }

    /// The epochs of a restored group or a replaced log are lower than those of its stopped predecessor.
    fn outlasts(&self, other: &Self) -> bool {
        other.age().saturating_sub(self.age()) > OUTLAST_MIN
    }

    /// A member that runs alone numbers its epochs like later terms, so an election ranks first.
    fn outranks(&self, other: &Self) -> bool {
        (self.is_elected, self.epoch) > (other.is_elected, other.epoch)
    }
}

/// The brokers that one name server lists.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Listing {
    /// The registered brokers.
    pub brokers: ClusterInfo,
    /// The claims by broker name. RocketMQ and hotfire 0.3.0 return none.
    claims: BTreeMap<String, Claim>,
}

impl Listing {
    /// Builds the request for a listing.
    pub fn request() -> RemotingCommand {
        let mut request =
            RemotingCommand::request_without_header(RequestCode::GET_BROKER_CLUSTER_INFO);
        request.ext_fields.insert(CLAIMS_FIELD, "true");
        request
    }

    /// Decodes a successful response. Unreadable claims are treated as absent.
    ///
    /// # Errors
    /// Returns an error if the body is malformed.
    pub fn decode(response: &RemotingCommand) -> Result<Self, BodyError> {
        let field = response.ext_fields.get(CLAIMS_FIELD);
        let claims = field.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        Ok(Self { brokers: ClusterInfo::decode(&response.body)?, claims })
    }

    /// Returns the address that is listed as the master of the broker `name`.
    pub fn master(&self, name: &str) -> Option<&str> {
        let broker = self.brokers.broker_addr_table.get(name)?;
        broker.broker_addrs.get(&MASTER_ID).map(String::as_str)
    }

    /// Counts the masters that are in contact with this name server, and that [`select`] returns for
    /// `all` listings. The name server with the highest count has the best routes.
    pub fn count_leaders(&self, all: &[&Self]) -> usize {
        let has_leader = |name: &&String| {
            self.candidate(name).is_some_and(|own| {
                !own.is_overdue()
                    && select(all, name).iter().any(|leader| leader.address == own.address)
            })
        };
        self.brokers.broker_addr_table.keys().filter(has_leader).count()
    }

    /// Returns true if this listing routes clients to a site that one of `all` knows to be taken over.
    pub fn lists_old_site(&self, all: &[&Self]) -> bool {
        let mut claims = self.claims.iter().filter(|(name, _)| self.master(name).is_some());
        claims.any(|(name, claim)| is_taken_over(all, name, claim))
    }

    fn candidate(&self, name: &str) -> Option<Candidate> {
        let address = self.master(name)?.to_owned();
        Some(Candidate { address, claim: self.claims.get(name).cloned(), listings: 1 })
    }
}

/// A broker that at least one name server lists as the master.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Candidate {
    /// The address for clients.
    pub address: String,
    claim: Option<Claim>,
    /// The number of name servers that list this master.
    listings: usize,
}

impl Candidate {
    /// Returns true if the master is known not to have confirmed its epoch recently.
    pub fn is_overdue(&self) -> bool {
        let claim = self.claim.as_ref();
        claim.is_some_and(|claim| claim.epoch.is_some() && claim.age() > CONFIRMATION_AGE_MAX)
    }
}

/// Returns the leader of the broker `name`, or nothing if no master is listed. Returns several
/// candidates for [`break_tie`], in the order of `listings`, only if their epochs are missing or equal.
pub fn select(listings: &[&Listing], name: &str) -> Vec<Candidate> {
    let mut candidates: Vec<Candidate> = Vec::new();
    for listed in listings.iter().filter_map(|listing| listing.candidate(name)) {
        match candidates.iter_mut().find(|known| known.address == listed.address) {
            Some(known) => {
                let claims = known.claim.take().into_iter().chain(listed.claim);
                known.claim = claims.min_by_key(Claim::age);
                known.listings += 1;
            }
            None => candidates.push(listed),
        }
    }
    candidates.retain(|candidate| {
        !candidate.claim.as_ref().is_some_and(|claim| is_taken_over(listings, name, claim))
    });
    eliminate(&mut candidates, Claim::is_promoted_over);
    eliminate(&mut candidates, Claim::outlasts);
    eliminate(&mut candidates, Claim::outranks);
    candidates
}

fn is_taken_over(listings: &[&Listing], name: &str, claim: &Claim) -> bool {
    let mut rivals = listings.iter().filter_map(|listing| listing.claims.get(name));
    rivals.any(|rival| rival.has_taken_over(claim))
}

/// Removes each candidate whose claim another claim `beats`.
fn eliminate(candidates: &mut Vec<Candidate>, beats: fn(&Claim, &Claim) -> bool) {
    let rivals: Vec<Claim> = candidates.iter().filter_map(|rival| rival.claim.clone()).collect();
    let is_beaten = |claim: &Claim| rivals.iter().any(|rival| beats(rival, claim));
    candidates.retain(|candidate| !candidate.claim.as_ref().is_some_and(is_beaten));
}

/// The role that a candidate reports, from the weakest evidence to the strongest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum ReportedRole {
    Follower,
    Unreachable,
    /// The broker responds, but is RocketMQ, has no replication or requires an account.
    Undisclosed,
    Leader {
        epoch: u64,
    },
}

/// Returns the first name server that lists the most leaders, given each server's response to
/// [`Listing::request`]. Ignores the servers whose response is an error or malformed.
pub fn best_namesrv<'a>(
    responses: impl IntoIterator<Item = (&'a String, RemotingCommand)>,
) -> Option<String> {
    let mut listings = Vec::new();
    for (server, response) in responses {
        if response.response_code() == ResponseCode::SUCCESS
            && let Ok(listing) = Listing::decode(&response)
        {
            listings.push((server, listing));
        }
    }
    let all: Vec<&Listing> = listings.iter().map(|(_, listing)| listing).collect();
    let rank = |listing: &Listing| (listing.count_leaders(&all), !listing.lists_old_site(&all));
    let (best, _) = listings.iter().rev().max_by_key(|(_, listing)| rank(listing))?;
    Some(String::clone(best))
}

/// Builds the request whose responses [`break_tie`] compares.
pub fn status_request() -> RemotingCommand {
    RemotingCommand::request_without_header(RequestCode::GET_BROKER_HA_STATUS)
}

/// Selects among the candidates that [`select`] cannot rank, by the result of a [`status_request`] to
/// each, and then by the number of name servers that list them. The first of equal candidates wins.
pub fn break_tie<'a, E>(
    candidates: &'a [Candidate],
    statuses: &[Result<RemotingCommand, E>],
) -> Option<&'a Candidate> {
    let best = candidates.iter().zip(statuses).rev().max_by_key(|(candidate, status)| {
        let role = match status.as_ref().map(|response| Status::read(&response.body)) {
            Ok(Ok(status)) if status.leads => ReportedRole::Leader { epoch: status.epoch },
            Ok(Ok(_)) => ReportedRole::Follower,
            Ok(Err(_)) => ReportedRole::Undisclosed,
            Err(_) => ReportedRole::Unreachable,
        };
        (role, !candidate.is_overdue(), candidate.listings)
    });
    best.map(|(candidate, _)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::BrokerData;

    fn listing(master: &str, claim: Option<Claim>) -> Listing {
        let broker_addrs = [(MASTER_ID, master.to_owned())].into();
        let broker = BrokerData { broker_addrs, ..BrokerData::default() };
        let mut listing = Listing::default();
        listing.brokers.broker_addr_table.insert("a".to_owned(), broker);
        listing.claims.extend(claim.map(|claim| ("a".to_owned(), claim)));
        listing
    }

    fn elected(epoch: u64, age_s: u64) -> Claim {
        let (epoch, group_log) = (Some(epoch), Some("x".to_owned()));
        Claim { epoch, is_elected: true, pair_log: None, group_log, age_ms: age_s * 1_000 }
    }

    fn paired(log: &str, epoch: u64, age_s: u64) -> Claim {
        let pair_log = Some(log.to_owned());
        Claim { is_elected: false, pair_log, group_log: None, ..elected(epoch, age_s) }
    }

    #[test]
    fn the_better_claim_wins_in_any_order_and_against_a_majority() {
        let on_empty_disks = Claim { group_log: Some("y".to_owned()), ..elected(1, 0) };
        for (case, winner, loser) in [
            ("a new log after a takeover", on_empty_disks, elected(TAKEOVER_STEP_MIN + 2, 30)),
            ("an election", elected(3, 4), elected(2, 0)),
            ("no quorum anywhere", elected(3, 60), elected(2, 70)),
            ("a restored group", elected(2, 1), elected(9, 30)),
            ("a new site without a quorum", elected(TAKEOVER_STEP_MIN + 2, 30), elected(2, 0)),
            ("a silent promoted slave", paired("x", 3, 100), paired("x", 2, 0)),
            ("a replaced log", paired("y", 1, 1), paired("x", 9, 30)),
            ("an empty volume beside the master", paired("x", 9, 4), paired("y", 1, 0)),
            ("a member that runs alone", elected(2, 4), paired("x", 9, 0)),
        ] {
            let winner = listing("winner", Some(winner));
            let loser = listing("loser", Some(loser));
            let restarted = Listing::default();
            for all in [[&winner, &loser, &loser], [&restarted, &loser, &winner]] {
                let selected = select(&all, "a").into_iter().map(|leader| leader.address);
                assert_eq!(Vec::from_iter(selected), ["winner"], "{case}");
                assert_eq!(loser.count_leaders(&all), 0, "{case}");
            }
        }
    }

    #[test]
    fn an_old_site_is_not_selected_while_the_new_site_elects_a_leader() {
        let old_site = listing("old", Some(elected(2, 0)));
        for (epoch, is_takeover) in [(3, false), (TAKEOVER_STEP_MIN + 2, true)] {
            let mut electing = Listing::default();
            electing.claims.insert("a".to_owned(), elected(epoch, 0));
            let all = [&old_site, &electing];
            assert_eq!(select(&all, "a").is_empty(), is_takeover);
            assert_eq!(all.map(|listing| listing.lists_old_site(&all)), [is_takeover, false]);
        }
    }

    #[test]
    fn a_reelected_leader_is_ranked_by_its_latest_claim() {
        let first_term = listing("one", Some(elected(1, 12)));
        let second_term = listing("two", Some(elected(2, 6)));
        let third_term = listing("one", Some(elected(3, 0)));
        let all = [&first_term, &second_term, &third_term];
        assert_eq!(all.map(|listing| listing.count_leaders(&all)), [0, 0, 1]);
    }

    #[test]
    fn without_epochs_the_statuses_decide_and_then_the_majority() {
        let upgraded = listing("one", Some(elected(2, 0)));
        let older = listing("two", None);
        let candidates = select(&[&upgraded, &older, &older], "a");
        let denied = || Ok(status_request());
        let status = |leads: bool, epoch: u64| {
            let body = serde_json::json!({ "hotfire": {
                "id": 0, "address": "", "leads": leads, "sync": true, "epoch": epoch, "end": 0,
                "replicas": [],
            } });
            Ok(status_request().with_body(bytes::Bytes::from(body.to_string())))
        };
        for (statuses, expected) in [
            ([denied(), denied()], "two"),
            ([denied(), Err(())], "one"),
            ([status(true, 2), status(true, 1)], "one"),
            ([status(true, 2), status(true, 3)], "two"),
            ([Err(()), status(false, 3)], "one"),
        ] {
            assert_eq!(break_tie(&candidates, &statuses).unwrap().address, expected);
        }
    }
}
