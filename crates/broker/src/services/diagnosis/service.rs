//! Samples the progress of the groups, and assembles their diagnoses.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::body::{GroupDiagnosis, GroupFinding};
use runtime::sync::{Mutex, yield_now};

use crate::base::Refusal;
use crate::services::consume::Pulls;
use crate::services::diagnosis::hot_queues::{self, Lagging};
use crate::services::diagnosis::retries::Retries;
use crate::services::diagnosis::stalls::{self, Positions};
use crate::services::diagnosis::subject::Subject;
use crate::services::diagnosis::{failures, filter_use, group_causes, queue_causes};
use crate::services::pop::service::Pops;

/// The number of samples in `consumerStallTime`, and the longest interval between two.
const SAMPLES_PER_STALL: u32 = 4;
const SAMPLE_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// The time that one request spends on reading the blocking messages.
const READ_TIME_MAX: Duration = Duration::from_secs(1);

/// The latest sample of one role.
#[derive(Default)]
pub(crate) struct Diagnoses {
    positions: Mutex<BTreeMap<String, Positions>>,
    /// The findings of the groups that have any.
    pub(crate) findings: Mutex<BTreeMap<String, Vec<GroupFinding>>>,
    pub(crate) retries: Retries,
}

impl Diagnoses {
    /// Samples the groups that have consumers or events, until the role ends.
    pub(crate) async fn keep_sampling(&self, pulls: &Pulls) {
        let interval = Duration::from_millis(pulls.config().consumer_stall_ms) / SAMPLES_PER_STALL;
        while pulls.sleep(interval.min(SAMPLE_INTERVAL_MAX)).await {
            pulls.filters.expire(pulls.clock.monotonic());
            if let Err(refusal) = maintain_skips(pulls) {
                tracing::debug!(?refusal, "failed to update the skipped offsets; retrying");
            }
            let mut names = pulls.clients.consumers().names();
            names.extend(pulls.filters.poppers.lock().0.keys().cloned());
            names.extend(
                pulls.machine.group_events.retain(|name| pulls.tables.group(name).is_some()),
            );
            names.extend(pulls.state().skips.keys().map(|(_, group)| group.to_owned()));
            let mut positions = BTreeMap::new();
            let mut findings = BTreeMap::new();
            for name in &names {
                let Some(subject) = Subject::of(pulls, name) else { continue };
                let sampled = stalls::sample(&subject, self.positions.lock().get(name));
                let found = evaluate(&subject, &sampled, false);
                findings.extend((!found.is_empty()).then(|| (name.clone(), found)));
                positions.insert(name.clone(), sampled);
                yield_now().await;
            }
            *self.positions.lock() = positions;
            *self.findings.lock() = findings;
        }
    }

    /// Returns the groups that had findings in the latest sample.
    pub(crate) async fn of_all(&self, pulls: &Pulls) -> Vec<GroupDiagnosis> {
        let sampled = self.findings.lock().clone();
        let mut all = Vec::from_iter(
            sampled.into_iter().map(|(name, findings)| with_findings(name, findings)),
        );
        add_messages(pulls, &mut all).await;
        all
    }

    /// Returns the current diagnosis of one group, also if it has no consumer.
    pub(crate) async fn of_group(&self, pulls: &Pulls, pops: &Pops, name: &str) -> GroupDiagnosis {
        let mut diagnosis = with_findings(name.to_owned(), Vec::new());
        let Some(mut subject) = Subject::of(pulls, name) else { return diagnosis };
        let is_offline = subject.topics.is_empty() && !pulls.clients.consumers().is_online(name);
        if is_offline {
            subject.topics.extend(pulls.state().offsets.topics_of(name));
        }
        let sampled = stalls::sample(&subject, self.positions.lock().get(name));
        diagnosis.findings = evaluate(&subject, &sampled, is_offline);
        diagnosis.client_retry_limit = subject.events.client_retry_limit;
        diagnosis.filters = filter_use::collect(&subject, pops).await;
        add_messages(pulls, std::slice::from_mut(&mut diagnosis)).await;
        diagnosis
    }
}

/// Returns a diagnosis with only this replica's recent denial of the group, if there is one.
pub(crate) fn denial_of(pulls: &Pulls, group: &str) -> GroupDiagnosis {
    let denial = Subject::of(pulls, group).and_then(|subject| group_causes::denial(&subject));
    with_findings(group.to_owned(), Vec::from_iter(denial))
}

/// Returns a group's duplicate client IDs and different subscriptions, which only the leader reports.
pub(crate) fn membership_findings(pulls: &Pulls, group: &str) -> Vec<GroupFinding> {
    let subject =
        Subject::of(pulls, group).filter(|subject| pulls.is_leader() && !subject.is_broadcasting);
    let Some(subject) = subject else { return Vec::new() };
    [group_causes::duplicates(&subject), group_causes::differences(&subject)].concat()
}

/// Queues the skips from this leader's time as a follower, and removes the outdated skips.
fn maintain_skips(pulls: &Pulls) -> Result<(), Refusal> {
    let Some(log) = pulls.tables.log.as_ref().filter(|log| log.is_ready()) else { return Ok(()) };
    let filters = &pulls.filters;
    for group in pulls.machine.group_events.retain(|_| true) {
        filters.skips.queue(log, &group)?;
    }
    filters
        .skips
        .expire(log, pulls.clock.monotonic(), |group, topic| filters.is_obsolete(group, topic))
}

fn with_findings(name: String, findings: Vec<GroupFinding>) -> GroupDiagnosis {
    let mut diagnosis = GroupDiagnosis::default();
    diagnosis.group = name;
    diagnosis.findings = findings;
    diagnosis
}

fn evaluate(subject: &Subject<'_>, positions: &Positions, is_offline: bool) -> Vec<GroupFinding> {
    // A follower reports the skips from its time without a leader, because no other replica knows them.
    let mut findings = group_causes::skips(subject);
    findings.extend(group_causes::drops(subject));
    // A follower also samples, so that it has recent counts when it becomes the leader.
    let failing = failures::sample(subject);
    if !subject.pulls.is_leader() {
        // Each replica authorizes its own clients, so the leader does not see their denials.
        findings.extend(group_causes::denial(subject));
        return findings;
    }
    let pauses = if is_offline || !subject.topics.is_empty() {
        group_causes::pauses(subject)
    } else {
        Vec::new()
    };
    let hindrances = group_causes::hindrances(subject);
    // A queue's own cause is unknown while the broker keeps its messages from the consumers.
    let mut unexplained = positions.clone();
    unexplained.retain(|(topic, _), position| {
        let is_paused =
            pauses.iter().any(|pause| pause.topic.as_ref().is_none_or(|paused| paused == topic));
        !is_paused && (hindrances.is_empty() || position.delivered > position.head)
    });
    // A quota makes the lag grow, although the listener may be fast enough.
    let overloaded =
        if hindrances.is_empty() { overloaded_queues(subject, &unexplained) } else { Vec::new() };
    findings.extend(failing);
    findings.extend(pauses);
    findings.extend(hindrances);
    findings.extend(group_causes::lost_order(subject));
    if !subject.is_broadcasting {
        findings.extend(group_causes::duplicates(subject));
        findings.extend(group_causes::differences(subject));
        findings.extend(group_causes::hung_delivery(subject));
    }
    findings.extend(queue_causes::collect(subject, &unexplained, is_offline));
    findings.extend(overloaded);
    findings
}

fn overloaded_queues(subject: &Subject<'_>, positions: &Positions) -> Vec<GroupFinding> {
    let mut lagging = Vec::new();
    for (queue, position) in positions {
        if subject.pulls.tables.topic(&queue.0).is_some_and(|config| config.write_queue_nums > 1) {
            lagging.push(Lagging {
                queue,
                lag: position.end - position.head,
                trend: position.trend,
            });
        }
    }
    lagging.chunk_by(|one, next| one.queue.0 == next.queue.0).filter_map(hot_queues::find).collect()
}

/// Adds the messages that can be read in time. The others remain unknown.
async fn add_messages(pulls: &Pulls, groups: &mut [GroupDiagnosis]) {
    let history = pulls.history().within(READ_TIME_MAX);
    let deadline = pulls.clock.monotonic() + READ_TIME_MAX;
    for group in groups {
        for found in &mut group.findings {
            if pulls.clock.monotonic() < deadline {
                queue_causes::add_message(pulls, history, found).await;
            }
        }
    }
}
