//! The first message on an election link, and the rules for accepting its sender.

use serde::{Deserialize, Serialize};

use crate::decision::Decision;
use crate::epochs::SKIPPED_TERMS_MIN;
use crate::identity::Provenance;
use crate::interface::ElectionConfig;
use crate::members::Members;

/// Identifies the sender of the messages on a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Handshake {
    cluster: String,
    name: String,
    pub(crate) id: u64,
    /// The member ids known to the sender.
    members: Vec<u64>,
    /// The term that started with the last membership change, or 0 if the membership is still
    /// the configured one.
    #[serde(default)]
    pub(crate) since: u64,
    /// The sender's peer address. It is empty if the sender does not report it.
    #[serde(default)]
    pub address: String,
    /// True if an operator set that address through a membership change.
    #[serde(default, rename = "is_given", skip_serializing_if = "std::ops::Not::not")]
    pub is_assigned: bool,
    /// True if the sender expects keepalives. Older versions close the link when they receive
    /// one.
    #[serde(default)]
    pub wants_keepalive: bool,
    /// The origin of the sender's store. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub store: Option<Box<Provenance>>,
    /// The member that the sender expects at this address. Older versions omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub receiver: Option<u64>,
}

impl Handshake {
    /// Builds the handshake that identifies this member.
    pub fn new(config: &ElectionConfig, members: &Members) -> Self {
        Self {
            cluster: config.cluster.clone(),
            name: config.name.clone(),
            id: config.id,
            members: members.all.keys().copied().collect(),
            since: members.since,
            address: config.members.get(&config.id).cloned().unwrap_or_default(),
            is_assigned: members.all.get(&config.id).is_some_and(|own| own.is_assigned),
            wants_keepalive: true,
            store: None,
            receiver: None,
        }
    }

    /// Returns true if the sender's log has continued in a restored group without the voter that
    /// knows `decision`. A restore needs all voters, so one of the two stores is a copy.
    pub fn is_restored_without(&self, decision: &Decision) -> bool {
        let has_accepted_loss = self.has_accepted_loss(decision);
        let term = self.store.as_ref().map_or(0, |store| store.epochs.highest_term());
        term >= decision.term + SKIPPED_TERMS_MIN && !has_accepted_loss
    }

    fn has_accepted_loss(&self, decision: &Decision) -> bool {
        self.since >= decision.members.since + SKIPPED_TERMS_MIN
    }

    /// Returns true if the configuration or the membership `ours` names the sender's address.
    pub fn is_at_named_address(&self, config: &ElectionConfig, ours: &Members) -> bool {
        let named = [config.members.get(&self.id), ours.address(self.id)];
        self.address.is_empty() || named.contains(&Some(&self.address))
    }

    /// Returns the reason why an intact voter that knows `decision` rejects a sender at an address
    /// that is not [named](Self::is_at_named_address).
    ///
    /// The voter may have missed the command that named the address, or may spell that address
    /// differently. Neither explains a sender that has continued without the group, or a member that
    /// `is_connected` from its named address too.
    pub fn reject_new_address(&self, decision: &Decision, is_connected: bool) -> Option<String> {
        let has_continued = self.has_accepted_loss(decision) || self.is_restored_without(decision);
        let is_duplicate = is_connected && self.since <= decision.members.since;
        (has_continued || is_duplicate).then(|| {
            format!(
                "the peer does not know n{} at {}; if that store is a copy, remove the original's \
                 addresses from its dLegerPeers. If it has moved, correct the peer's dLegerPeers",
                self.id.saturating_sub(1),
                self.address
            )
        })
    }

    /// Returns the sender's id, or the reason why a member of `ours` rejects the sender.
    pub fn validate(&self, config: &ElectionConfig, ours: &Members) -> Result<u64, String> {
        let Self { ref cluster, ref name, id, ref members, since, ref address, .. } = *self;
        if (cluster, name) != (&config.cluster, &config.name) {
            return Err(format!(
                "the connecting broker is {name} of cluster {cluster}, but its peer is {} of \
                 cluster {}; correct dLegerPeers",
                config.name, config.cluster
            ));
        }
        // Its responses would count as the votes and acknowledgements of two members.
        if let Some(expected) = self.receiver.filter(|expected| *expected != config.id) {
            return Err(format!(
                "the connecting broker expects n{} at this address, but its peer is n{}; correct \
                 dLegerSelfId or dLegerPeers",
                expected.saturating_sub(1),
                config.id.saturating_sub(1)
            ));
        }
        let known: Vec<u64> = ours.all.keys().copied().collect();
        if ours.since == 0 && since == 0 && *members != known || id == config.id {
            return Err(format!(
                "the connecting broker's dLegerPeers lists members {members:?}, but its peer has \
                 {known:?}; use the same dLegerPeers on all members, or add a new member with \
                 `hotfire replica add`"
            ));
        }
        // A sender with a newer membership may have been added by a change that this member has
        // missed.
        let Some(peer) = ours.all.get(&id) else {
            return if since > ours.since {
                Ok(id)
            } else {
                Err(format!(
                    "n{} is not a member of {name}; add it with `hotfire replica add`",
                    id.saturating_sub(1)
                ))
            };
        };
        if since <= ours.since
            && peer.is_assigned
            && !address.is_empty()
            && *address != peer.address
        {
            return Err(format!(
                "n{} has moved to {} and is no longer at {address}; correct its dLegerPeers, or \
                 stop the old broker if it was replaced",
                id.saturating_sub(1),
                peer.address
            ));
        }
        Ok(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_address_is_rejected_for_a_duplicate_or_after_an_accepted_loss() {
        for (since, is_connected, is_rejected) in [
            (0, false, false),
            (0, true, true),
            (7, true, false),
            (SKIPPED_TERMS_MIN, false, true),
            (SKIPPED_TERMS_MIN, true, true),
        ] {
            let fields = serde_json::json!({
                "cluster": "c", "name": "b", "id": 1, "members": [1, 2, 3], "since": since,
            });
            let sender: Handshake = serde_json::from_value(fields).unwrap();
            let cause = sender.reject_new_address(&Decision::default(), is_connected);
            assert_eq!(cause.is_some(), is_rejected, "{since} {is_connected}");
        }
    }
}
