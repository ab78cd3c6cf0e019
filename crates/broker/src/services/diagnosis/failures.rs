//! Finds a group whose deliveries mostly fail. Such a group can have no lag for hours.

use std::time::Duration;

use protocol::body::GroupFinding;

use crate::services::diagnosis::subject::{Subject, finding, word};

/// The time without a pull after which consumers are assumed to read from another replica.
const PULL_INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Samples the group's deliveries, and returns the finding if most of them have failed.
pub(super) fn sample(subject: &Subject<'_>) -> Option<GroupFinding> {
    let Subject { pulls, name, now, .. } = *subject;
    let state = pulls.state();
    let sum_offsets = |topic: &String| {
        let offsets = state.offsets.of(topic, name).into_values();
        (topic.clone(), offsets.map(|offset| offset.max(0) as u64).fold(0, u64::saturating_add))
    };
    let topics = subject.topics.iter().filter(|topic| counts_commits(subject, topic));
    let commits = topics.map(sum_offsets).collect();
    let percent = pulls.statistics.lock().sample_failures(name, commits, now)?;
    let detail = format!("the consumers have failed about {percent}% of their recent deliveries");
    let fix = format!(
        "correct the error in the consumers' logs before the retries end, and then check `hotfire dlq list -g {}`",
        word(name)
    );
    Some(finding("group-failing", detail, fix))
}

/// Returns true if the group's commits in `topic` count as deliveries. A commit also passes the
/// messages that a filter rejects, so it then counts only if this replica sees no pulls.
fn counts_commits(subject: &Subject<'_>, topic: &str) -> bool {
    if subject.pulls.state().offsets.has_popped(topic, subject.name) {
        return false;
    }
    let consumers = subject.pulls.clients.consumers();
    consumers.subscribers(subject.name, topic).is_some_and(|all| {
        all.variants.iter().all(|variant| variant.subscription.data.sub_string == "*")
            || all.pulls.values().all(|pull| subject.now.since(pull.at) > PULL_INTERVAL_MAX)
    })
}
