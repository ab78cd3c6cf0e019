//! Restores a broker name from the bucket, often after a mistake, and reads the restored queues.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use broker::{Broker, BrokerConfig, RestoreError, RestoreOptions, Restored};
use hotfire_client::{Client, PullConsumer, PullOptions};
use invariants::disk::{LogScan, QueueKey};
use invariants::history::Seen;
use message::MessageQueue;
use protocol::body::TierReport;
use runtime::Boxed;
use runtime::sync::Mutex;
use sim::Node;
use sim::fault::wiped_disk;

use super::cluster::{Staging, without_replication};
use crate::seed::expiry::clocks_hold;
use crate::seed::mistakes::Misuse;
use crate::seed::operator::{Attempt, Operator, Step};
use crate::seed::restored::{Restore, RestoredStore, ServedQueue};

pub(crate) const CLAIM: (&str, &str) = (
    "RESTORE",
    "A restored log is a prefix of the committed log that reaches the reported backup, it serves \
     every unexpired message, and it changes no existing object unless it takes over.",
);

/// The prefix of the topics that are read back. No workload deletes them.
pub(crate) const TOPIC_PREFIX: &str = "Traffic-";

const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// The number of attempts to find a backup, and to read the restored queues.
const ATTEMPTS: u32 = 5;
/// The approximate number of times that a restore waits for its disk or the bucket.
const WAITS_MAX: u64 = 600;
/// The longest time that a drill with `--until` goes back, in ms.
const REWIND_MS_MAX: u64 = 10_000;
/// A mistaken `fileReservedTime`, in ms. The retention in the log must prevail.
const SHORT_RETENTION_MS: u64 = 1_000;

/// Restores the backup beside the running cluster, if a leader reports one.
pub(crate) async fn drill(operator: &Operator<'_>) -> Step {
    let config = operator.config(&operator.node).expect("the precondition requires it");
    for _ in 0..ATTEMPTS {
        let report = status(operator).await.map(|(_, report)| report);
        if let Some(report) = report.filter(|report| report.backed_up_to.is_some()) {
            operator.report(&operator.node, "restore_drill", "its backup is restored elsewhere");
            let mut options = RestoreOptions::default();
            let until_ms = operator.control.now_true_ms() - operator.rng.below(REWIND_MS_MAX);
            options.until_ms = operator.rng.chance(0.4).then_some(until_ms);
            let restore = restore(operator, config, report, options).await?;
            operator.director().drills.extend(restore);
            break;
        }
        operator.sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Returns the target's replica that reports the longest backup, and its report.
pub(crate) async fn status(operator: &Operator<'_>) -> Option<(BrokerConfig, TierReport)> {
    let mut reports = Vec::new();
    // A name server can stay partitioned from the brokers, so query every replica.
    for replica in operator.replicas(&operator.node) {
        let Some(config) = operator.config(&replica) else { continue };
        let report = operator
            .run(&|client| {
                let address = config.listen.clone();
                Box::pin(async move { Ok(client.admin().tier_status(&address, false).await?) })
            })
            .await;
        reports.extend(report.map(|report| (config, report)));
    }
    reports.into_iter().max_by_key(|(_, report)| report.backed_up_to)
}

/// Checks that a restore without a store id selects the store in `report`, or offers it as a choice.
/// The restore is for a time before every backup, so it fails either way.
pub(crate) async fn check_selection(
    operator: &Operator<'_>,
    original: BrokerConfig,
    report: &TierReport,
) -> Step {
    let mut restorer = Restorer::new(operator, original, RestoreOptions::default());
    restorer.options.until_ms = Some(0);
    let results = Results::default();
    operator.run_on(&restorer.machine, restorer.command(restorer.config.clone(), &results)).await?;
    let store_id = report.store_id.as_deref().unwrap_or_default();
    let result = results.lock().pop().expect("the command has completed");
    match result {
        Err(RestoreError::TooEarly { store, .. }) if store.to_string() == store_id => Ok(()),
        Err(RestoreError::StoreIdRequired { choices, .. })
            if choices.iter().any(|choice| choice.starts_with(store_id)) =>
        {
            runtime::sometimes!("runner: a restore required a store id");
            Ok(())
        }
        other => Err(format!("a restore that should select {store_id} returned {other:?}")),
    }
}

/// Restores the backup in `report`, and runs a broker on it for the duration of the action. Returns
/// `None` if a fault of the bucket has prevented the restore.
pub(crate) async fn restore(
    operator: &Operator<'_>,
    original: BrokerConfig,
    report: TierReport,
    mut options: RestoreOptions,
) -> Step<Option<Restore>> {
    options.store_id = report.store_id.as_ref().and_then(|id| id.parse().ok());
    let mut restorer = Restorer::new(operator, original, options);
    if operator.rng.chance(0.4) {
        operator.log(&restorer.machine, "has a shorter fileReservedTime than its backup");
        restorer.config.properties.retain(|(key, _)| key != "tierLocalTime");
        restorer.config.store.retention.reserved_ms = SHORT_RETENTION_MS;
    }
    let required_end = report.backed_up_to.filter(|_| options.until_ms.is_none());
    let result = restorer.run(required_end.unwrap_or(0)).await;
    if !options.take_over {
        restorer.check_harmless()?;
    }
    Ok(result.transpose().map(|result| Restore { report, until_ms: options.until_ms, result }))
}

/// The results of the commands that have completed on a machine.
type Results = Arc<Mutex<Vec<Result<Restored, RestoreError>>>>;

struct Restorer<'a, 'run> {
    operator: &'a Operator<'run>,
    staging: Staging,
    machine: Node,
    config: BrokerConfig,
    options: RestoreOptions,
}

impl<'a, 'run> Restorer<'a, 'run> {
    fn new(operator: &'a Operator<'run>, original: BrokerConfig, options: RestoreOptions) -> Self {
        let staging = Staging::new(&operator.control, "restored", 1);
        let machine = staging.machines[0].clone();
        let config = staging.relocate(&machine, without_replication(original));
        operator.bucket.iter().for_each(|bucket| bucket.keep_consistent_for(&machine));
        Self { operator, staging, machine, config, options }
    }

    async fn run(&self, backed_up_to: u64) -> Step<Option<RestoredStore>> {
        let Self { operator, machine, .. } = self;
        let mut store = None;
        if operator.rng.chance(0.5) {
            store = self.restore_with_mistake(backed_up_to).await?;
        }
        if store.is_none() {
            store = self.restore_correctly().await?;
        }
        let Some(mut store) = store else { return Ok(None) };
        operator.log(machine, &format!("serves the restored log {:?}", store.range));
        // The broker expires messages and looks for unused objects meanwhile.
        operator.sleep(operator.strike.lasts).await;
        for _ in 0..ATTEMPTS {
            let read =
                operator.run_at(self.staging.namesrv(), &|client| Box::pin(read_all(client))).await;
            store.read_error = read.map(|queues| store.queues = queues).err();
            if store.read_error.is_none() {
                break;
            }
            operator.sleep(RETRY_INTERVAL).await;
        }
        store.read_at_ms = operator.control.now_true_ms();
        Ok(Some(store))
    }

    /// Restores into an empty store, and starts the broker.
    async fn restore_correctly(&self) -> Step<Option<RestoredStore>> {
        let Self { operator, machine, .. } = self;
        let control = &operator.control;
        control.kill(machine);
        wiped_disk::wipe(control, machine);
        control.restart(machine);
        let results = Results::default();
        let (began, began_ms) = (control.elapsed(), control.now_true_ms());
        operator.run_on(machine, self.command(self.config.clone(), &results)).await?;
        // The leader may delete the chunks of a head that was replaced during a slow restore.
        let delay_ms = operator.plan.tier.as_ref().map_or(0, |tier| tier.delete_delay_ms);
        let is_slow = control.elapsed() - began >= Duration::from_millis(delay_ms);
        let result = results.lock().pop().expect("the command has completed");
        let error = match result {
            Ok(restored) => return self.start(restored).await.map(Some),
            Err(error) => error,
        };
        let is_outage = matches!(&error, RestoreError::Bucket(cause) if !cause.is_not_found());
        operator.log(machine, &format!("failed to restore: {error}"));
        let is_expected = is_slow || is_outage || self.is_past_unavailable(&error, began_ms);
        if is_expected { Ok(None) } else { Err(error.to_string()) }
    }

    /// Returns true if a restore to an earlier time, which began at `began_ms`, may fail with `error`.
    fn is_past_unavailable(&self, error: &RestoreError, began_ms: u64) -> bool {
        let (Some(until_ms), Some(bucket)) = (self.options.until_ms, &self.operator.bucket) else {
            return false;
        };
        let changes = bucket.changes();
        // The deletion of a replaced head and its chunks can be due at any time.
        if changes.iter().any(|change| change.after.is_none() && change.at_ms >= began_ms) {
            return true;
        }
        let RestoreError::TooEarly { store, .. } = error else { return false };
        let heads = format!("/{store}/heads/");
        let first_head = bucket.objects().into_keys().find(|key| key.contains(&heads));
        let mut uploads = changes.iter().filter(|change| Some(&change.key) == first_head.as_ref());
        !clocks_hold(&self.operator.director()) || uploads.any(|upload| upload.at_ms >= until_ms)
    }

    /// Misuses the command or gives it a wrong setting, and starts the broker with the correct
    /// settings. Returns `None` if the operator must restore again.
    async fn restore_with_mistake(&self, backed_up_to: u64) -> Step<Option<RestoredStore>> {
        let Self { operator, machine, .. } = self;
        let results = Results::default();
        let mut config = self.config.clone();
        // A broker may refuse files of another size, or the marker of a concurrent command.
        let mut may_refuse = true;
        let attempt: Boxed<'static, Attempt> = if operator.rng.chance(0.3) {
            let setting = spoil(&mut config, operator.rng.below(4));
            operator.report(machine, "misused_restore", &format!("a wrong {setting}"));
            self.command(config, &results)
        } else {
            let misuse = Misuse::draw(&operator.rng, WAITS_MAX);
            operator.report(machine, "misused_restore", &format!("{misuse:?}"));
            may_refuse = matches!(misuse, Misuse::Concurrent);
            let first = self.command(config.clone(), &results);
            Box::pin(misuse.apply(first, self.command(config, &results)))
        };
        // An interrupted command has no result.
        let _ = operator.run_on(machine, attempt).await;
        let restored = results.lock().drain(..).find_map(Result::ok);
        if let Some(restored) = restored {
            let started = self.start(restored).await;
            return if may_refuse { Ok(started.ok()) } else { started.map(Some) };
        }
        // An operator takes a broker that starts on a restored log for a complete restore.
        let log = self.log();
        let is_partial = log.records.last().is_some_and(|last| {
            // A complete restore ends with the record of the new store id.
            log.end < backed_up_to || last.changes("tierStart").is_empty()
        });
        if is_partial && log.is_valid() && self.start_broker().await.is_ok() {
            return Err(format!("a broker started on a partial restore, up to offset {}", log.end));
        }
        Ok(None)
    }

    /// Returns `hotfire store restore` for the machine's current process.
    fn command(&self, config: BrokerConfig, results: &Results) -> Boxed<'static, Attempt> {
        self.staging.install(&self.machine, &config);
        let runtime = self.operator.control.runtime(&self.machine);
        let options = self.options;
        let results = results.clone();
        Box::pin(async move {
            let result = broker::restore(&runtime, &config, options, |_, _| {}).await;
            results.lock().push(result);
            Ok(())
        })
    }

    fn log(&self) -> LogScan {
        LogScan::of(&self.operator.control.disk_image(&self.machine).cache)
    }

    async fn start(&self, restored: Restored) -> Step<RestoredStore> {
        let records = self.log().records;
        self.start_broker().await?;
        Ok(RestoredStore {
            store_id: restored.store_id.to_string(),
            range: restored.log_start..restored.log_end,
            records,
            queues: BTreeMap::new(),
            read_error: None,
            read_at_ms: 0,
        })
    }

    async fn start_broker(&self) -> Step {
        self.staging.start_namesrv(&self.machine, &self.config).await;
        let runtime = self.operator.control.runtime(&self.machine);
        let config = self.config.clone();
        let start = async move { Ok(Broker::start(&runtime, config).await?) };
        let started = self.operator.run_on(&self.machine, Box::pin(start)).await;
        let broker =
            started.map_err(|error| format!("the restored broker failed to start: {error}"))?;
        self.staging.keep(&self.machine, broker);
        Ok(())
    }

    /// Checks that the machine has changed no object of a store that another machine has written.
    fn check_harmless(&self) -> Step {
        let mut owners = BTreeMap::new();
        for change in self.operator.bucket.iter().flat_map(|bucket| bucket.changes()) {
            // A key starts with the prefix, the cluster name, the broker name and the store id.
            let store = change.key.split('/').nth(3).map(str::to_owned);
            let owner = *owners.entry(store).or_insert(change.client);
            if change.client == self.machine.ip() && owner != change.client {
                return Err(format!("the drill on {} changed {}", self.machine, change.key));
            }
        }
        Ok(())
    }
}

/// Changes one of the settings that a restore depends on, and returns its name.
fn spoil(config: &mut BrokerConfig, choice: u64) -> &'static str {
    match choice {
        0 => {
            config.store.segment_size *= 2;
            "mappedFileSizeCommitLog"
        }
        1 => {
            config.store.queue_segment_entries *= 2;
            "mappedFileSizeConsumeQueue"
        }
        2 => {
            config.store.index_slots *= 2;
            "maxHashSlotNum"
        }
        _ => {
            config.cluster = "OtherCluster".to_owned();
            "brokerClusterName"
        }
    }
}

async fn read_all(client: Client) -> Attempt<BTreeMap<QueueKey, ServedQueue>> {
    let master = client.admin().masters().await?.pop().ok_or("no master is registered")?;
    let mut topics = client.admin().topics_at(&master.address).await?;
    topics.retain(|name, _| name.starts_with(TOPIC_PREFIX));
    let puller = PullConsumer::new(&client, "restored")?;
    let mut queues = BTreeMap::new();
    for (topic, config) in topics {
        for id in 0..config.read_queue_nums {
            let queue = MessageQueue::new(&topic, &master.name, id);
            queues.insert((topic.clone(), id), read_queue(&puller, &queue).await?);
        }
    }
    Ok(queues)
}

async fn read_queue(puller: &PullConsumer, queue: &MessageQueue) -> Attempt<ServedQueue> {
    let mut next = puller.min_offset(queue).await?;
    let end = puller.max_offset(queue).await?;
    let mut messages = BTreeMap::new();
    while next < end {
        let pulled = puller.pull(queue, next, 32, &PullOptions::default()).await?;
        if pulled.next_begin <= next {
            return Err(format!("{queue} returns {:?} at offset {next}", pulled.status).into());
        }
        next = pulled.next_begin;
        for message in &pulled.messages {
            let seen = Seen::new(&queue.broker_name, message);
            messages.insert(seen.offset.0, seen);
        }
    }
    // The first messages can expire during the read.
    let first = puller.min_offset(queue).await?;
    Ok(ServedQueue { offsets: first.0..end.0, messages })
}
