//! Runs the offline tools (`store check`, `dump` and `repair`) on a copy of a broker's disk, which
//! is taken while that broker runs.
//!
//! The copy is checked as it is and after a graceful shutdown, and its dump is compared with the
//! independent decoder of `invariants`. Then a file is corrupted. The check must report the
//! corruption, and a repair and a restart must restore every file that can be rebuilt.

use std::sync::atomic::AtomicU64;

use invariants::disk::NodeDisk;
use runtime::{Rng, Runtime};
use sim::{Control, Node};
use store::inspect::{
    self, CheckOptions, DumpRequest, Dumped, Kind, Plan, Report, Severity, Survey,
};
use store::{ReplicationMode, Store, StoreConfig, StoreHandles};

use super::cluster::Staging;
use crate::seed::corruption::{self, Corruption, Outcome, pick};
use crate::seed::operator::{Operator, Step};

pub(crate) const CLAIM: (&str, &str) = (
    "TOOLS",
    "The offline tools accept a valid store, report corruption, and repair every file that can be \
     rebuilt.",
);

pub(crate) async fn run(operator: &Operator<'_>) -> Step {
    let Operator { control, node: source, .. } = operator;
    let mut config = operator.config(source).expect("the precondition requires it").store;
    let files = control.disk_image(source).cache;
    if !files.keys().any(|path| path.contains("/commitlog/")) {
        return Ok(());
    }
    let staging = Staging::new(control, "inspector", 1);
    let node = &staging.machines[0];
    staging.copy_files(node, &files);
    operator.log(source, &format!("is copied to {node} for the offline tools"));
    // Without retention and replicas, the copy changes only through the steps below.
    config.copies = ReplicationMode::Ignored;
    config.retention = Default::default();
    let inspector = Inspector {
        control: control.clone(),
        node: node.clone(),
        runtime: control.runtime(node),
        config,
        rng: operator.rng.clone(),
    };
    let result = operator.run_on(node, Box::pin(async move { Ok(inspector.run().await?) })).await;
    result.map_err(|problem| format!("on a copy of {source}: {problem}"))
}

/// A record in a dump.
#[derive(Clone, Debug, PartialEq)]
struct Located {
    address: u64,
    topic: String,
    queue_id: u32,
    queue_offset: u64,
}

/// The node with the copy, and the configuration of the copied store.
struct Inspector {
    control: Control,
    node: Node,
    runtime: Runtime,
    config: StoreConfig,
    rng: Rng,
}

impl Inspector {
    async fn run(&self) -> Step {
        self.check_valid("before recovery").await?;
        self.restart().await?;
        self.check_valid("after a graceful shutdown").await?;
        let Some((record, queue)) = self.compare_dumps().await? else { return Ok(()) };
        let files = self.control.disk_image(&self.node).cache;
        let Some(corruption) = corruption::draw(&files, &self.config, record.address, &self.rng)
        else {
            return Ok(());
        };
        runtime::sometimes!("runner: the offline tools met a corrupt file");
        let repaired = self.corrupt_and_repair(&corruption, &queue).await;
        repaired.map_err(|problem| format!("{problem}\nthe corruption was {corruption:?}"))
    }

    async fn survey(&self) -> Step<Survey> {
        Survey::of(&self.runtime.disk, &self.config.root).await.map_err(|error| error.to_string())
    }

    /// Runs the check. Without `knows_slots`, the check skips IndexFiles whose layout is ambiguous.
    async fn check(&self, survey: &Survey, knows_slots: bool) -> Step<Report> {
        let index_slots = knows_slots.then_some(u64::from(self.config.index_slots));
        let (options, progress) = (CheckOptions { index_slots }, AtomicU64::new(0));
        let report = inspect::check(&self.runtime.disk, survey, options, &progress).await;
        report.map_err(|error| error.to_string())
    }

    /// Checks that the store has no errors and no foreign files.
    async fn check_valid(&self, when: &str) -> Step {
        let survey = self.survey().await?;
        let report = self.check(&survey, self.rng.chance(0.7)).await?;
        if report.is_sound() && report.findings.has(Severity::Note, Kind::ConfigMissing) {
            // Only a broker would complete the interrupted update, and the copy runs just the store.
            let plan = Plan::of(&self.runtime.disk, &survey, &report).await;
            let repaired = inspect::repair(&self.runtime.disk, &plan).await;
            repaired.map_err(|error| format!("the repair fails {when}: {error}"))?;
        }
        if report.is_sound() && !report.findings.has(Severity::Note, Kind::Foreign) {
            return Ok(());
        }
        Err(format!("the check fails {when}:{}", describe(&report)))
    }

    /// Opens the store, waits for its recovery, and shuts it down gracefully.
    async fn restart(&self) -> Step {
        let Runtime { disk, clock, tasks, .. } = self.runtime.clone();
        let store = Store::open(StoreHandles { disk, clock, tasks }, self.config.clone()).await;
        let store = store.map_err(|error| format!("failed to open the store: {error}"))?;
        store.caught_up().await.map_err(|error| format!("failed to recover the store: {error}"))?;
        store.shutdown().await.map_err(|error| format!("failed to close the store: {error}"))
    }

    /// Returns the records that `request` selects, and the number of invalid ranges.
    async fn dump(&self, request: &DumpRequest) -> Step<(Vec<Located>, usize)> {
        let (survey, mut records, mut invalid) = (self.survey().await?, Vec::new(), 0);
        let mut sink = |dumped: Dumped<'_>| {
            match dumped {
                Dumped::Record(view) => records.push(Located {
                    address: view.physical_offset.0,
                    topic: view.topic.to_owned(),
                    queue_id: view.queue_id,
                    queue_offset: view.queue_offset.0,
                }),
                Dumped::Bad { .. } => invalid += 1,
            }
            true
        };
        let dumped = inspect::dump(&self.runtime.disk, &survey, request, &mut sink).await;
        dumped.map_err(|error| format!("failed to dump {request:?}: {error}"))?;
        Ok((records, invalid))
    }

    async fn expect_dump(&self, request: &DumpRequest, expected: &[Located]) -> Step {
        let (records, invalid) = self.dump(request).await?;
        if records == expected && invalid == 0 {
            return Ok(());
        }
        let (count, wanted) = (records.len(), expected.len());
        Err(format!("{request:?} returns {count} records and {invalid} errors; expected {wanted}"))
    }

    /// Compares dumps with the independent decoder. Returns a record of a traffic topic and all
    /// records of its queue, or `None` if the log has no such record.
    async fn compare_dumps(&self) -> Step<Option<(Located, Vec<Located>)>> {
        let NodeDisk { log: scan, deleted, .. } =
            NodeDisk::new(self.node.name(), self.control.disk_image(&self.node).cache);
        let log: Vec<Located> = (scan.records.into_iter())
            .filter(|it| it.topic != message::topic::STATE)
            .map(|it| Located {
                address: it.address,
                topic: it.topic,
                queue_id: it.queue_id,
                queue_offset: it.queue_offset,
            })
            .collect();
        self.expect_dump(&DumpRequest::default(), &log).await?;
        // Workloads never delete these topics, so each record has a queue entry until messages expire.
        let mut traffic: Vec<&Located> =
            log.iter().filter(|it| it.topic.starts_with("Traffic")).collect();
        traffic.retain(|it| !deleted.contains_key(&(it.topic.clone(), it.queue_id)));
        let Some(&record) = pick(&traffic, &self.rng) else { return Ok(None) };
        let from_record = DumpRequest { offset: Some(record.address), ..queue_request(record) };
        let in_queue = |it: &&Located| it.topic == record.topic && it.queue_id == record.queue_id;
        let queue: Vec<Located> = log.iter().filter(in_queue).cloned().collect();
        self.expect_dump(&queue_request(record), &queue).await?;
        let position = queue.partition_point(|it| it.address < record.address);
        self.expect_dump(&from_record, &queue[position..]).await?;
        let inside = DumpRequest { offset: Some(record.address + 1), ..DumpRequest::default() };
        if self.dump(&inside).await.is_ok() {
            return Err(format!("{inside:?} succeeds, although no record starts at its offset"));
        }
        Ok(Some((record.clone(), queue)))
    }

    async fn corrupt_and_repair(&self, corruption: &Corruption, queue: &[Located]) -> Step {
        let (disk, files) = (&self.runtime.disk, || self.control.disk_image(&self.node).cache);
        corruption.apply(disk).await.map_err(|error| error.to_string())?;
        let survey = self.survey().await?;
        let report = self.check(&survey, true).await?;
        let mut kinds = report.findings.groups().map(|(_, kind, _)| kind);
        let Some(kind) = kinds.find(|kind| kind.name().starts_with(corruption.reported_as)) else {
            return Err(format!("the check misses the corruption:{}", describe(&report)));
        };
        let (plan, before) = (Plan::of(disk, &survey, &report).await, files());
        inspect::repair(disk, &plan).await.map_err(|error| format!("the repair fails: {error}"))?;
        if !plan.steps.is_empty() && !kind.remedy().contains("hotfire store repair") {
            return Err(format!("the check does not recommend the repair:{}", describe(&report)));
        }
        if corruption.outcome != Outcome::Repaired && files() != before {
            return Err(format!("the repair changes files that it cannot rebuild: {plan:?}"));
        }
        if (corruption.outcome == Outcome::Permanent) == plan.left.is_empty() {
            return Err(format!(
                "the repair misjudges the corruption: {plan:?}{}",
                describe(&report)
            ));
        }
        match corruption.outcome {
            Outcome::Repaired => {
                self.restart().await?;
                self.check_valid("after the repair and a restart").await?;
                self.expect_dump(&queue_request(&queue[0]), queue).await
            }
            Outcome::Harmless => self.expect_dump(&queue_request(&queue[0]), queue).await,
            Outcome::Permanent => {
                // A dump must continue after the corruption.
                let (records, _) = self.dump(&DumpRequest::default()).await?;
                let is_complete = records.len() as u64 >= report.summary.records;
                is_complete.then_some(()).ok_or("the dump omits valid records".to_owned())
            }
        }
    }
}

fn queue_request(record: &Located) -> DumpRequest {
    let (topic, queue) = (Some(record.topic.clone()), Some(record.queue_id));
    DumpRequest { topic, queue, ..DumpRequest::default() }
}

/// Formats the first finding of each kind as one line.
fn describe(report: &Report) -> String {
    let first = report.findings.groups().filter_map(|(_, _, group)| group.kept.first());
    first
        .map(|it| {
            format!("\n{} {} in {}: {}", it.severity.name(), it.kind.name(), it.file, it.what)
        })
        .collect()
}
