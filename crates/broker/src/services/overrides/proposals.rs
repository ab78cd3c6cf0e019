//! Carries the account changes that only a follower has to its leader, in the frame with the follower's
//! periodic report. Older leaders ignore them.
//!
//! A follower proposes the edits of its files from its time as the leader, and a slave also proposes the
//! requests that it has served. The replication port may be unauthenticated, so the follower signs a
//! proposal with the keys of its administrators. A slave may have served a revoked key, so the leader
//! also verifies the requester of each change.

use std::collections::{BTreeMap, VecDeque};

use runtime::sync::Mutex;
use serde::{Deserialize, Serialize};
use state::{Override, Stamp};

use crate::log::{Replica, mark};
use crate::services::security::access::Access;

/// The maximum number of changes in one proposal. The next proposal has the remaining changes.
const EDITS_MAX: usize = 256;
/// The maximum number of proposals that wait on the leader. A follower repeats a dropped proposal.
const RECEIVED_MAX: usize = 8;

/// A proposed change of one account or white list.
#[derive(Serialize, Deserialize)]
pub(crate) struct ProposedEdit {
    pub(crate) value: Override,
    /// The replicated change that the edit replaces. Any later change supersedes the edit.
    pub(crate) replaces: Option<Stamp>,
    /// The sender of the request, or `None` for an edit of a leader's files.
    pub(crate) requester: Option<Requester>,
}

/// The account that has requested a change from a slave, with a proof of the key that it used.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Requester {
    account: String,
    proof: String,
}

impl Requester {
    /// Returns `None` for a client that did not sign its request.
    pub(crate) fn of(login: &acl::Login) -> Option<Self> {
        let account = login.access_key()?.to_owned();
        Some(Self { proof: login.sign_edit(&account)?, account })
    }

    /// Returns true if `administrators` contains this account with the same key.
    fn is_among(&self, administrators: &[(String, String)]) -> bool {
        administrators
            .iter()
            .any(|(name, key)| *name == self.account && acl::is_edit_signed(key, name, &self.proof))
    }
}

/// The signed edits of one follower.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Proposal {
    /// The edits in JSON.
    account_edits: String,
    /// The signatures of `account_edits`, by administrator.
    signatures: BTreeMap<String, String>,
}

/// The proposals of one role that have not been sent or committed yet.
#[derive(Default)]
pub(crate) struct Proposals {
    outgoing: Mutex<Option<Proposal>>,
    received: Mutex<VecDeque<Proposal>>,
}

impl Proposals {
    /// Replaces the proposal that this follower sends next.
    pub(super) async fn propose(&self, access: &Access, edits: &[ProposedEdit]) {
        let mut proposal = None;
        if !edits.is_empty() {
            let edits = &edits[..edits.len().min(EDITS_MAX)];
            let account_edits = serde_json::to_string(edits).expect("the keys are strings");
            let keys = administrator_keys(access).await.into_iter();
            let signatures =
                keys.map(|(name, key)| (name, acl::sign_edit(&key, &account_edits))).collect();
            proposal = Some(Proposal { account_edits, signatures });
        }
        *self.outgoing.lock() = proposal;
    }

    /// Removes and returns the proposal for this follower's next report.
    pub(crate) fn take_outgoing(&self) -> Option<Proposal> {
        self.outgoing.lock().take()
    }

    /// Keeps the proposal in a follower's frame, if it has one.
    pub(crate) fn receive(&self, frame: &[u8]) {
        if let Ok(Some(mark)) = mark::read::<Proposal>(frame) {
            let mut received = self.received.lock();
            if received.len() < RECEIVED_MAX {
                received.push_back(mark.extra);
            }
        }
    }

    /// Removes the received proposals, and returns the edits of the authentic proposals. With an
    /// enforced cluster secret, the connection has authenticated the follower.
    pub(crate) async fn take(&self, replica: &Replica, access: &Access) -> Vec<ProposedEdit> {
        let (received, mut edits) = (std::mem::take(&mut *self.received.lock()), Vec::new());
        let is_trusted =
            replica.config().cluster_secret.as_ref().is_some_and(|it| it.is_enforced());
        if received.is_empty() {
            return edits;
        }
        let administrators = administrator_keys(access).await;
        for Proposal { account_edits, signatures } in received {
            let is_signed = |(name, key): &(String, String)| {
                signatures.get(name).is_some_and(|it| acl::is_edit_signed(key, &account_edits, it))
            };
            if is_trusted || administrators.iter().any(is_signed) {
                let parsed: Vec<ProposedEdit> =
                    serde_json::from_str(&account_edits).unwrap_or_default();
                edits.extend(parsed);
            } else {
                tracing::debug!(
                    "ignoring a follower's account changes: no administrator's key matches"
                );
            }
        }
        edits.retain(|edit| !matches!(edit.value, Override::Setting { .. }));
        edits.retain(|edit| {
            edit.requester.as_ref().is_none_or(|requester| requester.is_among(&administrators))
        });
        edits
    }
}

/// Returns the name and the secret key of each enabled administrator.
async fn administrator_keys(access: &Access) -> Vec<(String, String)> {
    let users = access.files().await.map(|files| files.joined().users("")).unwrap_or_default();
    let acl = access.acl();
    let enabled = users.into_iter().filter(|user| user.user_status == "enable");
    let administrators = enabled.filter(|user| acl.is_administrator(&user.username));
    administrators.map(|user| (user.username, user.password)).collect()
}
