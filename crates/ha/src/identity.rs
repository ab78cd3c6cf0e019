//! Gives a replica the identity of its log, and keeps the stores of different logs apart.

use election::epochs::Epochs;
use election::identity::{Provenance, StoreIdentity, StoreMode};

use crate::frame::{Hello, Refused};
use crate::handles::Handles;
use crate::node::Ha;

impl Ha {
    /// Loads the store's identity. Call it before [`Ha::listen`].
    pub async fn load_identity(&self) {
        let identity = self.files().load_and_repair_identity().await;
        *self.0.identity.lock() = identity;
    }

    /// Returns the id of the log, unless this store has neither led nor followed yet.
    pub fn log_id(&self) -> Option<String> {
        self.0.identity.lock().as_ref().map(|identity| identity.log_id.clone())
    }

    /// Records the identity of a leader's log, with a new id if the log has none.
    pub(crate) async fn establish_identity(&self) {
        let known = self.provenance();
        // A master that has lost its epochs matches none of its former replicas.
        let has_lost_history = |identity: &StoreIdentity| {
            identity.mode != StoreMode::Single
                && known.epochs.is_empty()
                && self.election().is_none()
        };
        let log_id = match known.identity.as_ref().filter(|identity| !has_lost_history(identity)) {
            Some(identity) => identity.log_id.clone(),
            None => new_log_id(&self.0.handles, &known.epochs),
        };
        self.record_identity(log_id).await;
    }

    /// Records `log_id` with the configured names. The names thus change only when the store leads
    /// or follows, and not when it is started by mistake.
    pub(crate) async fn record_identity(&self, log_id: String) {
        let config = &self.0.config;
        let mode = match self.election() {
            Some(_) => StoreMode::Group,
            None if self.state().epochs.is_empty() => StoreMode::Single,
            None => StoreMode::Pair,
        };
        let identity = StoreIdentity::new(log_id, &config.cluster, &config.name, mode);
        if self.0.identity.lock().as_ref() == Some(&identity) {
            return;
        }
        let _in_order = self.0.saving.lock().await;
        self.files().save_identity(&identity).await;
        *self.0.identity.lock() = Some(identity);
    }

    /// Returns a refusal if the sender of `hello` has another log or another replication mode.
    pub(crate) fn refuse_foreign(&self, hello: &Hello) -> Option<Refused> {
        let own = self.provenance();
        let theirs = hello.provenance();
        let is_group = self.election().is_some();
        let cause = if hello.is_member.is_some_and(|is_member| is_member != is_group) {
            "only one of the two brokers is a member of a replica group; give both the same \
             enableDLegerCommitLog and dLegerPeers"
                .to_owned()
        } else if !own.is_foreign_to(&theirs) {
            return None;
        } else if hello.recovers_tail {
            // The epochs show that this slave has neither a tail nor a state for that master.
            return None;
        } else {
            format!(
                "the slave's log has another history than the master's: the slave has {theirs}, and \
                 the master has {own}; mount the correct volumes. If the master of a pair has lost \
                 its disk, stop it and run `hotfire replica promote {}`. Otherwise move the slave's store \
                 aside and restart it with an empty store",
                self.0.config.name
            )
        };
        Some(Refused::new(cause))
    }

    /// Waits until the members that may share this log are too few to form a quorum, and
    /// returns the cause. The broker must then stop, so that no consumer reads this log.
    pub async fn wait_for_foreign_group(&self) -> String {
        let Some(election) = self.election() else { return std::future::pending().await };
        loop {
            let count = election.decisions();
            let own = self.provenance();
            if let Some(theirs) = election.foreign_majority(&own) {
                return describe_foreign_group(&own, &theirs);
            }
            election.wait_for_decision(count).await;
        }
    }
}

/// Creates the id of a log. The replicas of an existing log derive the same id from the random
/// writer id of its oldest epoch.
pub(crate) fn new_log_id(handles: &Handles, epochs: &Epochs) -> String {
    let random = || handles.rng.stream("ha/log").next_u64();
    format!("{:016x}", epochs.iter().next().map_or_else(random, |epoch| epoch.writer))
}

fn describe_foreign_group(own: &Provenance, theirs: &Provenance) -> String {
    format!(
        "it contains {own}, but the other members have {theirs}; mount the correct volume or \
         correct storePathRootDir, and run `hotfire broker` again. If this store is the correct \
         store, stop the other members and correct theirs first"
    )
}
