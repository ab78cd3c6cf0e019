//! The membership of a replica group, and the changes that an operator can make to it.
//!
//! *Invariant:* the membership changes by one member at a time, and only after a quorum has
//! replicated everything written before the leader's term. Any quorum of the new membership then
//! overlaps that quorum.

use std::collections::BTreeMap;

use protocol::replication::Standing;
use raft::eraftpb::{ConfChange, ConfChangeType, ConfState};
use serde::{Deserialize, Serialize};

/// The minimum number of voters after a removal. A smaller group cannot tolerate a failure.
const MEMBERS_MIN: usize = 3;

/// One member's entry in the membership.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Peer {
    /// The address on which the member accepts connections from its peers.
    pub address: String,
    /// Whether the member votes.
    pub standing: Standing,
    /// True if an operator set the address. A process that claims this id with another address is
    /// then the old machine of a replaced member.
    #[serde(default, rename = "isGiven")]
    pub(crate) is_assigned: bool,
}

/// The membership of a replica group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Members {
    /// The term that started with the last membership change, or 0 if the membership is still the
    /// configured one.
    pub since: u64,
    /// The members by id.
    pub all: BTreeMap<u64, Peer>,
}

/// A membership change that an operator requests.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Change {
    /// Adds a member, or changes the address of an existing member.
    Add {
        /// The member's id, counted from 1.
        id: u64,
        /// The address on which the member accepts connections from its peers.
        address: String,
        /// True to add a learner, which never becomes a voter.
        learner: bool,
    },
    /// Removes a member.
    Remove {
        /// The member's id.
        id: u64,
    },
}

impl Change {
    /// Returns the id of the member that the change affects.
    pub(crate) fn id(&self) -> u64 {
        match self {
            Change::Add { id, .. } | Change::Remove { id } => *id,
        }
    }
}

impl Members {
    /// Creates the initial membership from `dLegerPeers`.
    pub(crate) fn configured(addresses: &BTreeMap<u64, String>) -> Self {
        let peer = |address: &String| Peer {
            address: address.clone(),
            standing: Standing::Member,
            is_assigned: false,
        };
        Self { since: 0, all: addresses.iter().map(|(id, at)| (*id, peer(at))).collect() }
    }

    /// Returns true if member `id` is a voter.
    pub fn votes(&self, id: u64) -> bool {
        self.all.get(&id).is_some_and(|peer| peer.standing == Standing::Member)
    }

    /// Returns the role of member `id`, or `None` if `id` is no member.
    pub fn standing(&self, id: u64) -> Option<Standing> {
        self.all.get(&id).map(|peer| peer.standing)
    }

    /// Returns the number of voters.
    pub(crate) fn voters(&self) -> usize {
        self.all.keys().filter(|id| self.votes(**id)).count()
    }

    /// Returns the number of voters in a quorum.
    pub fn quorum(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// Returns true if no quorum is left for this member after `refusals` peers have rejected it.
    pub fn is_outvoted(&self, refusals: usize) -> bool {
        self.voters().saturating_sub(refusals) < self.quorum()
    }

    /// Returns true if member `id` is still catching up to become a voter.
    pub(crate) fn joins(&self, id: u64) -> bool {
        self.all.get(&id).is_some_and(|peer| peer.standing == Standing::Joining)
    }

    /// Converts the membership to the `raft` crate's configuration.
    pub(crate) fn conf(&self) -> ConfState {
        let (voters, learners): (Vec<u64>, Vec<u64>) =
            self.all.keys().partition(|id| self.votes(**id));
        (voters, learners).into()
    }

    /// Returns the next single change that moves the Raft configuration `now` towards this
    /// membership, or `None` if they already match.
    pub(crate) fn next_change(&self, now: &ConfState) -> Option<ConfChange> {
        let wanted = self.conf();
        let all = |conf: &ConfState| [conf.voters.clone(), conf.learners.clone()].concat();
        let change = |change_type, ids: &[u64], except: &[u64]| {
            let node_id = *ids.iter().find(|id| !except.contains(id))?;
            Some(ConfChange { change_type, node_id, ..ConfChange::default() })
        };
        change(ConfChangeType::AddNode, &wanted.voters, &now.voters)
            .or_else(|| change(ConfChangeType::AddLearnerNode, &wanted.learners, &now.learners))
            .or_else(|| change(ConfChangeType::RemoveNode, &all(now), &all(&wanted)))
    }

    /// Returns the membership after `change`, or `None` if the change has no effect.
    ///
    /// # Errors
    /// Returns a message for the operator if the change is invalid.
    pub fn with(&self, change: &Change) -> Result<Option<BTreeMap<u64, Peer>>, String> {
        let mut all = self.all.clone();
        match change {
            Change::Add { id, address, learner } => {
                let taken =
                    all.iter().find(|(other, peer)| *other != id && peer.address == *address);
                if let Some((other, _)) = taken {
                    return Err(format!("{address} is already the address of n{}", other - 1));
                }
                let known = all.get(id).map(|peer| peer.standing);
                let standing = match (known, learner) {
                    (Some(Standing::Member), true) => {
                        return Err(format!(
                            "n{} is a voter; remove it before adding it as a learner",
                            id - 1
                        ));
                    }
                    (Some(Standing::Member), false) => Standing::Member,
                    (_, true) => Standing::Learner,
                    (_, false) => Standing::Joining,
                };
                let is_assigned =
                    all.get(id).is_none_or(|peer| peer.is_assigned || peer.address != *address);
                all.insert(*id, Peer { address: address.clone(), standing, is_assigned });
            }
            Change::Remove { id } => {
                if self.votes(*id) && self.voters() <= MEMBERS_MIN {
                    return Err(format!(
                        "only {} members would be left to vote, which cannot tolerate a failure; \
                         add a replacement first, or move n{} to a new address with `hotfire \
                         replica add`",
                        self.voters() - 1,
                        id - 1
                    ));
                }
                all.remove(id);
            }
        }
        if all.values().any(|peer| peer.address.is_empty()) {
            return Err(self.describe_missing_addresses());
        }
        Ok((all != self.all).then_some(all))
    }

    /// Names the members without an address. A removal must leave none, so it helps only with one.
    fn describe_missing_addresses(&self) -> String {
        let missing = self.all.iter().filter(|(_, peer)| peer.address.is_empty());
        let names = Vec::from_iter(missing.map(|(id, _)| format!("n{}", id - 1)));
        match &names[..] {
            [] => "a member needs an address".to_owned(),
            [name] => format!(
                "the group has moved, and {name} has no address; list it in the dLegerPeers of all \
                 members, or remove it first"
            ),
            _ => format!(
                "the group has moved, and {} have no address; list them in the dLegerPeers of all \
                 members, even if you then remove them",
                names.join(" and ")
            ),
        }
    }

    /// Returns the membership with `id` as a learner, or `None` if `id` is a learner or no member.
    /// Unlike a removal, a demotion may leave fewer than three voters, because a site can have one host.
    pub(crate) fn with_learner(&self, id: u64) -> Option<BTreeMap<u64, Peer>> {
        let mut all = self.all.clone();
        all.get_mut(&id)?.standing = Standing::Learner;
        let has_addresses = all.values().all(|peer| !peer.address.is_empty());
        (all != self.all && has_addresses).then_some(all)
    }

    /// Returns the membership with `id` promoted to a voter.
    pub(crate) fn with_member(&self, id: u64) -> BTreeMap<u64, Peer> {
        let mut all = self.all.clone();
        if let Some(peer) = all.get_mut(&id) {
            peer.standing = Standing::Member;
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Members {
        let address = |id: u64| (id, format!("10.0.0.{id}:1"));
        Members::configured(&(1..=3).map(address).collect())
    }

    fn add(id: u64, address: &str, learner: bool) -> Change {
        Change::Add { id, address: address.into(), learner }
    }

    #[test]
    fn a_joining_member_becomes_a_voter_and_a_learner_does_not() {
        let joined = three().with(&add(4, "10.0.0.4:1", false)).unwrap().unwrap();
        let mut members = Members { since: 7, all: joined };
        assert_eq!((members.voters(), members.votes(4)), (3, false));
        assert_eq!(members.conf().learners, [4]);
        members.all = members.with_member(4);
        assert_eq!((members.voters(), members.votes(4)), (4, true));
        assert_eq!(
            members.with(&add(4, "10.0.0.4:1", false)),
            Ok(None),
            "the member is already a voter"
        );
        let learner = three().with(&add(4, "10.0.0.4:1", true)).unwrap().unwrap();
        assert_eq!(learner[&4].standing, Standing::Learner);
    }

    #[test]
    fn one_misconfigured_peer_cannot_depose_a_leader() {
        assert!(!three().is_outvoted(0) && !three().is_outvoted(1));
        assert!(three().is_outvoted(2));
    }

    #[test]
    fn a_replaced_member_keeps_its_role_at_its_new_address() {
        let moved = three().with(&add(2, "10.0.0.9:1", false)).unwrap().unwrap();
        let expected =
            Peer { address: "10.0.0.9:1".into(), standing: Standing::Member, is_assigned: true };
        assert_eq!(moved[&2], expected);
        assert!(three().with(&add(2, "10.0.0.3:1", false)).unwrap_err().contains("n2"));
    }

    #[test]
    fn a_removal_is_recommended_only_for_the_last_member_without_an_address() {
        let mut members = three();
        members.all.extend(Members::configured(&[4, 5].map(|id| (id, String::new())).into()).all);
        let refusal = members.with(&Change::Remove { id: 4 }).unwrap_err();
        assert!(refusal.contains("n3 and n4") && !refusal.contains("first"), "{refusal}");
        members.all.remove(&5);
        assert!(members.with(&add(6, "x:1", true)).unwrap_err().contains("remove it first"));
        assert_eq!(members.with(&Change::Remove { id: 4 }), Ok(Some(three().all)));
    }

    #[test]
    fn a_removal_must_leave_three_voters() {
        assert!(three().with(&Change::Remove { id: 1 }).unwrap_err().contains("2 members"));
        let mut four = three();
        four.all.extend(three().with(&add(4, "10.0.0.4:1", false)).unwrap().unwrap());
        assert!(
            four.with(&Change::Remove { id: 1 }).is_err(),
            "the fourth member is not a voter yet"
        );
        let three_left = four.with(&Change::Remove { id: 4 }).unwrap().unwrap();
        assert_eq!(three_left, three().all);
        four.all = four.with_member(4);
        assert!(four.with(&Change::Remove { id: 1 }).unwrap().is_some());
    }

    #[test]
    fn the_raft_configuration_changes_one_member_at_a_time() {
        let mut members = three();
        members.all.remove(&1);
        members.all.extend(three().with(&add(4, "x:1", true)).unwrap().unwrap().split_off(&4));
        let mut now: ConfState = three().conf();
        let mut steps = Vec::new();
        while let Some(change) = members.next_change(&now) {
            let id = change.node_id;
            now.voters.retain(|known| *known != id);
            match change.change_type {
                ConfChangeType::AddLearnerNode => now.learners.push(id),
                ConfChangeType::AddNode => now.voters.push(id),
                ConfChangeType::RemoveNode => {}
            }
            steps.push((change.change_type, id));
        }
        assert_eq!(steps, [(ConfChangeType::AddLearnerNode, 4), (ConfChangeType::RemoveNode, 1)]);
    }
}
