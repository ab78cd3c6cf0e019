//! Keeps this replica's ACL files and `changedSettings.json` in agreement with the replicated state.
//!
//! The replicated state is the source of truth. A leader appends the manual edits of its ACL files
//! to the log, and every replica writes the replicated values to its files. A starting replica
//! writes nothing until it has caught up, because a replay passes through revoked keys. A change
//! that cannot be written is logged and retried, and never delays other state records.
//!
//! A replica that loses the leadership before its edit is committed proposes the edit to its leader.
//!
//! A generated file is not an edit. It provides only the accounts that the state has never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use acl::GeneratedFile;
use protocol::body::DecommissionState;
use runtime::sync::{Stop, race};
use runtime::{Disk, Monotonic};
use state::{Change, Latest, Override, Stamp, Table};

use crate::base::config::settings;
use crate::base::{BrokerConfig, Refusal};
use crate::commit::StateLog;
use crate::log::applier::Applier;
use crate::log::deref_to_replica;
use crate::services::overrides::edits::{
    Action, Fingerprint, Progress, Tracked, VIA_FILE, fingerprint,
};
use crate::services::overrides::local_file::LocalFile;
use crate::services::overrides::proposals::{Proposals, ProposedEdit, Requester};
use crate::services::overrides::update::{self, Settings};
use crate::services::overrides::{catch_up, first_users};
use crate::services::security::access::Access;
use crate::services::security::accounts;

/// The maximum number of restored accounts that a warning names.
const RESTORED_LOGGED_MAX: usize = 10;
/// The file that lists the written changes.
const WRITTEN_FILE: &str = "appliedChanges.json";
/// The file from which the broker recognises manual edits of the ACL files.
const HISTORY_FILE: &str = "accountHistory.json";
/// The key that the history contains from the start of a leader's role until the replica has compared
/// its files as a follower. An edit from that period is an edit of the leader's files.
const LEADER_KEY: &str = "role:leader";
/// The age from which a follower proposes an edit. Tools send a change to each replica in turn, and
/// the leader would reject a creation that a slave has proposed in the meantime.
const PROPOSAL_DELAY: Duration = Duration::from_secs(5);
/// The age from which a proposed edit causes a warning.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between attempts to write the pending changes.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// The interval between two warnings about an unreplicated edit.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// The time that a new leader has to append its manual edits, before a starting follower replaces
/// the values in its own files with those of earlier leaders.
const NEW_LEADER_GRACE: Duration = Duration::from_secs(3);

/// Reconciles the replicated accounts and settings with this replica's files.
pub(crate) struct Reconciler {
    pub(crate) settings: Settings,
    pub(crate) access: Option<Arc<Access>>,
    /// The lock is held while the files are written.
    pub(crate) written: Arc<tokio::sync::Mutex<WrittenOverrides>>,
    /// Signalled once a leader has reconciled the changes of all earlier leaders.
    pub(crate) reconciled: Stop,
    pub(crate) proposals: Proposals,
}

deref_to_replica!(Reconciler.settings);

/// The state of one replica's own files. It is not replicated.
#[derive(Default)]
pub(crate) struct WrittenOverrides {
    /// `None` until the first use.
    local: Option<Local>,
    /// True once the replica has caught up for the first time since startup.
    has_caught_up: bool,
    /// True once this process has handled the configured users as a leader.
    has_added_users: bool,
    /// The last change of each object whose failure has been logged.
    reported: BTreeMap<String, Stamp>,
}

/// Tables by [`Override::key`].
struct Local {
    /// The last written change of each object.
    stamps: LocalFile<Stamp>,
    history: LocalFile<Tracked>,
    /// The manual edits that this role has queued, each with the change that it replaces.
    queued: BTreeMap<String, (Fingerprint, Option<Stamp>)>,
    /// When the next warning about each unreplicated edit is due.
    warnings: BTreeMap<String, Monotonic>,
    /// The time since which this follower has had each edit that it must propose.
    proposed: BTreeMap<String, Monotonic>,
    /// True if this process has compared its files as a leader.
    has_led: bool,
}

/// The result of [`Reconciler::reconcile`].
#[derive(Default)]
pub(crate) struct Outcome {
    /// The cause for each change that has not been written, by [`Override::key`].
    pub(crate) failures: BTreeMap<String, String>,
    /// True if a later attempt may have work to do, even without a new change.
    has_pending: bool,
    /// True if manual edits were queued for the log.
    has_queued: bool,
}

type Changes = Table<String, Latest>;

impl Reconciler {
    /// Reconciles whenever the state or the ACL files change, until the role ends.
    pub(crate) async fn keep_reconciling(&self, applier: &Applier) {
        self.written.lock().await.local.iter_mut().for_each(|it| it.queued.clear());
        loop {
            let version = self.machine.overrides_changed.reached();
            let was_ready = self.is_ready();
            let Outcome { has_pending, has_queued, .. } = self.reconcile().await;
            if was_ready && !self.draining.is_stopped() {
                self.reconciled.stop();
            }
            if let Some(log) = self.log().filter(|_| has_queued) {
                // Waiting appends the edits immediately. They remain queued after a failure.
                race(self.draining.stopped(), log.catch_up()).await;
            }
            let is_current = self.written.lock().await.has_caught_up && was_ready;
            if !is_current && !self.is_unused() {
                if !self.catch_up(applier).await {
                    return;
                }
                continue;
            }
            let reloaded = async {
                match &self.access {
                    Some(access) => access.reloaded.notified().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                () = self.draining.stopped() => return,
                _ = self.machine.overrides_changed.wait(version + 1) => {}
                () = reloaded => {}
                () = async { self.clock.sleep(RETRY_INTERVAL).await }, if has_pending => {}
            }
        }
    }

    /// Waits until the settings and accounts of a ready leader include the changes of earlier leaders.
    ///
    /// # Errors
    /// Returns SERVICE_NOT_AVAILABLE after `timeout`, or if the role ends.
    pub(crate) async fn wait_until_reconciled(&self, timeout: Duration) -> Result<(), Refusal> {
        if !self.is_leader() || self.state().overrides.0.is_empty() {
            return Ok(());
        }
        let remark = "the broker has just become the leader and has not applied its settings yet";
        tokio::select! {
            biased;
            () = self.reconciled.stopped() => Ok(()),
            _ = self.sleep(timeout) => Err(Refusal::unavailable(remark)),
        }
    }

    /// Waits until the state is current. Returns false if the role ends first.
    async fn catch_up(&self, applier: &Applier) -> bool {
        if !catch_up::wait(applier).await {
            return false;
        }
        if self.differs_from_earlier_leaders()
            && !(self.sleep(NEW_LEADER_GRACE).await && catch_up::wait(applier).await)
        {
            return false;
        }
        self.mark_caught_up().await;
        true
    }

    /// Returns true if this follower's ACL files differ from a change of an earlier epoch. The
    /// leader's files may have the same difference, which the leader is then about to append.
    fn differs_from_earlier_leaders(&self) -> bool {
        let (Some(access), Some(ha), false) = (&self.access, &self.ha, self.is_leader()) else {
            return false;
        };
        let (files, epoch_start) = (access.objects(), ha.status().epoch_start);
        self.state().overrides.0.iter().any(|(key, it)| {
            is_acl(it)
                && it.stamp.offset < epoch_start
                && files.get(key).and_then(fingerprint) != fingerprint(&it.value)
        })
    }

    /// Records that this replica has applied the leader's recent records.
    pub(crate) async fn mark_caught_up(&self) {
        self.written.lock().await.has_caught_up = true;
    }

    fn is_unused(&self) -> bool {
        self.access.is_none() && self.state().overrides.0.is_empty()
    }

    fn log(&self) -> Option<&StateLog> {
        self.settings.registrar.tables.log.as_deref()
    }

    async fn load<'a>(&self, local: &'a mut Option<Local>) -> &'a mut Local {
        match local {
            Some(local) => local,
            none => none.insert(Local {
                stamps: LocalFile::load(self, WRITTEN_FILE).await,
                history: LocalFile::load(self, HISTORY_FILE).await,
                queued: BTreeMap::new(),
                warnings: BTreeMap::new(),
                proposed: BTreeMap::new(),
                has_led: false,
            }),
        }
    }

    /// Records that this slave must propose `values` to its master. Call this before the files change.
    pub(crate) async fn submit_later(
        &self,
        access: &Access,
        values: &[Override],
        requester: &Requester,
    ) {
        let written = &mut *self.written.lock().await;
        let local = self.load(&mut written.local).await;
        let mut history = local.complete_history(&access.objects(), &self.state().overrides.0);
        for value in values {
            let tracked = history.entry(value.key()).or_insert(Tracked::new(None, None));
            tracked.submit(fingerprint(value));
            tracked.requester = Some(requester.clone());
        }
        local.history.entries = history;
        // A failure is logged and retried, and must not delay the revocation of a key.
        let _ = local.history.save(self).await;
    }

    /// Writes the changes that this replica's files lack, and queues a leader's manual edits.
    pub(crate) async fn reconcile(&self) -> Outcome {
        let (written, mut outcome) = (&mut *self.written.lock().await, Outcome::default());
        if self.is_unused() {
            return outcome;
        }
        let local = self.load(&mut written.local).await;
        if let Some(access) = &self.access {
            access.reload().await;
        }
        // Read the position first, so that the changes include every record before it.
        let applied = self.machine.applied.reached();
        let progress = match self.log() {
            Some(log) if log.is_leading() && self.is_ready() => Progress::Leading,
            _ if written.has_caught_up => Progress::Following(applied),
            _ => Progress::Replaying,
        };
        written.has_caught_up = progress != Progress::Replaying;
        let latest = self.state().overrides.0.clone();
        if let Some(access) = self.access.as_ref().filter(|_| progress == Progress::Leading)
            && !std::mem::replace(&mut written.has_added_users, true)
        {
            for (setting, account) in &self.config().first_users.clone() {
                // With a history, the addition is replicated like a manual edit.
                local.history.entries = local.complete_history(&access.objects(), &latest);
                first_users::add(access, setting, account, &local.history.entries).await;
            }
        }
        match accounts::enabled(self.access.as_deref()) {
            Ok(access) => self.merge_accounts(access, &latest, progress, local, &mut outcome).await,
            Err(Refusal { remark, .. }) => {
                let keys = latest.iter().filter(|it| is_acl(it.1)).map(|it| it.0.clone());
                outcome.failures.extend(keys.map(|key| (key, remark.clone())));
            }
        }
        if progress == Progress::Replaying {
            return outcome;
        }
        self.write_settings(&latest, applied, &mut local.stamps.entries, &mut outcome).await;
        for (key, cause) in &outcome.failures {
            let stamp = latest[key].stamp;
            if written.reported.insert(key.clone(), stamp) != Some(stamp) {
                tracing::error!(key, cause, "failed to write a replicated change; retrying");
            }
        }
        outcome.has_pending |= local.stamps.save(self).await.is_err()
            || !outcome.failures.is_empty()
            || latest.iter().any(|(key, it)| local.stamps.entries.get(key) != Some(&it.stamp));
        outcome
    }

    /// Enforces the current value of each account and white list, and copies it from the state to
    /// the files or from the files to the log.
    async fn merge_accounts(
        &self,
        access: &Access,
        latest: &Changes,
        progress: Progress,
        local: &mut Local,
        outcome: &mut Outcome,
    ) {
        let (files, is_shared_write) = (access.objects(), access.take_shared_write());
        let mut history = local.complete_history(&files, latest);
        let (mut outdated, mut edited) = (Vec::new(), Vec::new());
        let has_led = history.remove(LEADER_KEY).is_some() || progress == Progress::Leading;
        local.has_led |= progress == Progress::Leading;
        let is_seed = is_seed(access.generated(), latest);
        let in_other_files = access.keys_in_other_files();
        for (key, tracked) in &mut history {
            let (file, change) = (files.get(key), latest.get(key));
            if file.is_some() {
                tracked.is_in_other_file = in_other_files.contains(key);
            }
            if change.is_some()
                && file.is_some_and(|value| first_users::includes(&self.config(), value))
            {
                // A startup on another store may have added the user to the file again.
                tracked.expect(file.and_then(fingerprint));
            }
            if is_shared_write && has_led && change.is_some() {
                tracked.expect(file.and_then(fingerprint));
            }
            let was_edited = has_led && !is_seed && tracked.has_edit(file.and_then(fingerprint));
            let action = if is_seed && !tracked.is_in_other_file {
                tracked.update_generated(file.and_then(fingerprint), change, progress)
            } else {
                tracked.update(file.and_then(fingerprint), change, progress)
            };
            if was_edited && action == Action::Write {
                tracing::warn!(key, "a replicated change has replaced an edit of the ACL files");
            }
            match (action, change) {
                (Action::Write, Some(change)) => outdated.push(change),
                (action, change) => {
                    let known = change.filter(|it| tracked.knows(it.stamp));
                    local.stamps.entries.extend(known.map(|it| (key.clone(), it.stamp)));
                    if action == Action::Replicate {
                        // A stopped leader may have received an old or truncated file, which must not
                        // delete accounts or restore keys on the other replicas.
                        let is_new = change.is_none() && file.is_some();
                        if has_led && (local.has_led || is_new) {
                            tracked.submit(file.and_then(fingerprint));
                        }
                        edited.extend(file.cloned().or_else(|| Override::removal(key)));
                    }
                }
            }
        }
        access.enforce(outdated.iter().map(|it| it.value.clone()).collect()).await;
        // A slave serves its messages while its master is down, unless its store is new.
        let is_new = !self.is_leader() && self.role_start == self.store.min_offset().0;
        if progress != Progress::Replaying || self.config().peers.is_none() && !is_new {
            access.confirmed.stop();
        }
        if progress == Progress::Replaying {
            return;
        }
        if has_led && self.is_leader() && self.ha.is_some() {
            history.insert(LEADER_KEY.to_owned(), Tracked::new(None, None));
        }
        local.history.entries = history;
        // Files that admit no client were probably truncated, and must not erase all accounts.
        let admits_clients = files.values().any(|it| fingerprint(it).is_some());
        if progress == Progress::Leading && admits_clients {
            self.queue_edits(edited, latest, local, outcome);
        } else {
            outcome.has_pending |= !edited.is_empty();
            if admits_clients {
                let due = local.take_proposed(&mut edited, latest, self.clock.monotonic());
                self.proposals.propose(access, &due).await;
            }
            local.warn_about_edits(&edited, self.clock.monotonic());
        }
        let restored = outdated.iter().filter(|change| is_seed && local.is_written(change));
        let restored = Vec::from_iter(restored.map(|change| change.value.key()));
        if !restored.is_empty() {
            tracing::warn!(
                path = access.path(),
                count = restored.len(),
                first = ?&restored[..restored.len().min(RESTORED_LOGGED_MAX)],
                "the ACL file is a generated file again, so its differences are ignored and the \
                 current accounts are restored; change accounts with `hotfire account`"
            );
        }
        let (saved, mut unwritten) = (local.history.save(self).await, Vec::new());
        let values = Vec::from_iter(outdated.iter().map(|change| &change.value));
        let mut failures =
            if saved.is_ok() { access.write_enforced(&values).await } else { BTreeMap::new() };
        for Latest { value, stamp, .. } in outdated {
            let written = match saved.clone() {
                Ok(()) => failures.remove(&value.key()).map_or(Ok(()), Err),
                failed => failed,
            };
            match written {
                Ok(()) => local.record_write(value, *stamp),
                Err(cause) => {
                    outcome.failures.insert(value.key(), cause);
                    unwritten.push(value.clone());
                }
            }
        }
        access.enforce(unwritten).await;
        outcome.has_pending |= saved.is_err() || local.history.save(self).await.is_err();
    }

    /// Queues the manual edits that this leader has not queued yet.
    fn queue_edits(
        &self,
        edited: Vec<Override>,
        latest: &Changes,
        local: &mut Local,
        outcome: &mut Outcome,
    ) {
        let Some(log) = self.log() else { return };
        let is_replicated = self.config().peers.is_some()
            || self.ha.as_ref().is_some_and(|ha| !ha.status().replicas.is_empty());
        for value in edited {
            let key = value.key();
            let edit = (fingerprint(&value), latest.get(&key).map(|it| it.stamp));
            outcome.has_pending = true;
            // A single broker keeps secret keys out of its log, unless the log has an older value.
            let is_needed = is_replicated || edit.0.is_none() || edit.1.is_some();
            let change = Change::Override { values: vec![value], via: VIA_FILE.to_owned() };
            if is_needed && let Err(Refusal { remark, .. }) = self.check_version(change.version()) {
                tracing::error!(
                    key,
                    cause = remark,
                    "failed to replicate an edit of the ACL files; it applies only to this broker until the cause is fixed"
                );
                continue;
            }
            if is_needed && local.queued.get(&key) != Some(&edit) && log.queue(change).is_ok() {
                tracing::info!(key, "replicating a manual edit of the ACL files");
                local.queued.insert(key, edit);
                outcome.has_queued = true;
            }
        }
    }

    /// Applies the settings that are due in one configuration update, and records their `stamps`.
    async fn write_settings(
        &self,
        latest: &Changes,
        applied: u64,
        stamps: &mut BTreeMap<String, Stamp>,
        outcome: &mut Outcome,
    ) {
        let (mut batch, mut batch_stamps) = (Vec::new(), Vec::new());
        let saved = self.settings.changed.lock().await.clone();
        for (key, Latest { value, stamp, .. }) in latest.iter() {
            let Override::Setting { name, value } = value else { continue };
            if name == DecommissionState::SETTING {
                // The broker reads this setting directly from the state.
                stamps.insert(key.clone(), *stamp);
                continue;
            }
            // Only a slave can have a value of its own, so a member's file is lost or outdated.
            let is_lost = self.config().peers.is_some() && saved.table.get(name) != Some(value);
            let is_due = |it: &Stamp| stamp.replaces(*it, applied) || is_lost && it == stamp;
            if !stamps.get(key).is_none_or(is_due) {
                continue;
            }
            match settings::change(&self.config(), name, value) {
                Ok(_) => {
                    batch.push((name.as_str(), value.as_str()));
                    batch_stamps.push((key.clone(), *stamp));
                }
                Err(cause) => _ = outcome.failures.insert(key.clone(), cause),
            }
        }
        match update::apply(&self.settings, &batch).await {
            Ok(()) => stamps.extend(batch_stamps),
            Err(Refusal { remark, .. }) => {
                outcome.failures.extend(batch_stamps.into_iter().map(|it| (it.0, remark.clone())));
            }
        }
    }
}

impl Local {
    /// Returns the history with an entry for every object in the files or the state.
    fn complete_history(
        &self,
        files: &BTreeMap<String, Override>,
        latest: &Changes,
    ) -> BTreeMap<String, Tracked> {
        let mut history = self.history.entries.clone();
        let is_first = history.is_empty();
        let changed = latest.iter().filter(|it| is_acl(it.1)).map(|it| it.0);
        for key in files.keys().chain(changed).collect::<BTreeSet<_>>() {
            // Without a history, no value is known to be an edit.
            let initial = files.get(key).filter(|_| is_first).and_then(fingerprint);
            let tracked = history.entry(key.clone()).or_insert(Tracked::new(initial, None));
            // Older versions record only the changes that they have written.
            let written =
                latest.get(key).filter(|it| self.stamps.entries.get(key) == Some(&it.stamp));
            if let Some(written) = written.filter(|it| tracked.precedes(it.stamp)) {
                *tracked = Tracked::new(fingerprint(&written.value), Some(written.stamp));
            }
        }
        history
    }

    /// Returns the edits that this follower must propose now. Leaves in `edited` the local edits, and
    /// those that the leader has not accepted in time.
    fn take_proposed(
        &mut self,
        edited: &mut Vec<Override>,
        latest: &Changes,
        now: Monotonic,
    ) -> Vec<ProposedEdit> {
        let (previous, mut due) = (std::mem::take(&mut self.proposed), Vec::new());
        edited.retain(|value| {
            let key = value.key();
            let tracked = &self.history.entries[&key];
            if !tracked.is_submitted(fingerprint(value)) {
                return true;
            }
            let since = previous.get(&key).copied().unwrap_or(now);
            if now.since(since) >= PROPOSAL_DELAY {
                let replaces = latest.get(&key).map(|it| it.stamp);
                let requester = tracked.requester.clone();
                due.push(ProposedEdit { value: value.clone(), replaces, requester });
            }
            self.proposed.insert(key, since);
            now.since(since) >= PROPOSAL_TIMEOUT
        });
        due
    }

    /// Warns about the edits that remain unreplicated after the operator has had time to edit the
    /// leader's files too.
    fn warn_about_edits(&mut self, edited: &[Override], now: Monotonic) {
        let previous = std::mem::take(&mut self.warnings);
        for key in edited.iter().map(Override::key) {
            let mut due = previous.get(&key).copied().unwrap_or(now + RETRY_INTERVAL / 2);
            if due <= now {
                tracing::warn!(
                    key,
                    "an edit of the ACL files applies only to this broker; make the same edit on \
                     the leader, or use `hotfire account`"
                );
                due = now + WARNING_INTERVAL;
            }
            self.warnings.insert(key, due);
        }
    }

    /// Returns true if this replica's files have had the change.
    fn is_written(&self, change: &Latest) -> bool {
        self.stamps.entries.get(&change.value.key()) == Some(&change.stamp)
    }

    fn record_write(&mut self, value: &Override, stamp: Stamp) {
        self.stamps.entries.insert(value.key(), stamp);
        self.history.entries.insert(value.key(), Tracked::new(fingerprint(value), Some(stamp)));
    }
}

/// Makes the replicated accounts apply to a new ACL file, which would otherwise look like an edit that
/// removes them. Call this before the file of a stopped broker is created.
///
/// # Errors
/// Returns an error if a file cannot be written.
pub async fn forget_account_files(disk: &Disk, config: &BrokerConfig) -> std::io::Result<()> {
    for file in disk.list(&config.table_dir()).await? {
        if file.name.starts_with(HISTORY_FILE) || file.name.starts_with(WRITTEN_FILE) {
            disk.replace(&config.table_path(&file.name), b"{}").await?;
        }
    }
    Ok(())
}

/// Returns true if the main file only seeds the accounts. A file without a checksum may have an edited
/// key, which applies unless commands manage the accounts.
fn is_seed(generated: Option<GeneratedFile>, latest: &Changes) -> bool {
    let has_commands = || latest.values().any(|change| is_acl(change) && change.via != VIA_FILE);
    generated.is_some_and(|file| file == GeneratedFile::Unchanged || has_commands())
}

fn is_acl(change: &Latest) -> bool {
    !matches!(change.value, Override::Setting { .. })
}
