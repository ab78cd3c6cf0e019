//! The workloads of the selected features.

use super::selection::Selection;
use super::tables::{exactly, span};
use crate::cluster::Task;
use crate::feature::Feature::{self, *};
use crate::scenario::{Run, Span};

const ONE: Span = exactly(1);
const FEW: Span = span(1, 2);

/// Returns the workloads of `selection`.
pub(super) fn runs(selection: &Selection) -> Vec<Run> {
    let mut runs = Vec::new();
    if selection.has(Acl) {
        // The first producer has a wrong secret key.
        runs.push(Run::Produce { producers: ONE, messages: span(3, 8), body: FEW, odd: false });
    }
    runs.extend(selection.0.iter().filter_map(|feature| run(*feature, selection)));
    if selection.has(Change) {
        runs.push(Run::Cluster { task: Task::Apply });
    }
    runs
}

fn run(feature: Feature, selection: &Selection) -> Option<Run> {
    // A run with mixed faults lasts about half as long as the others.
    let sized = |short: Span, long: Span| if selection.has(MixedFaults) { short } else { long };
    let factor = if selection.has(HeavyTraffic) { 2 } else { 1 };
    let scaled = |count: Span| span(factor * count.low, factor * count.high);
    let producers = sized(FEW, ONE);
    let messages = scaled(sized(span(10, 40), span(25, 50)));
    Some(match feature {
        Produce if selection.has(LargeMessages) => {
            let body = span(1, 70_000);
            Run::Produce { producers: span(2, 4), messages: span(40, 120), body, odd: false }
        }
        Produce => Run::Produce {
            producers: sized(scaled(FEW), exactly(2)),
            messages: sized(span(60, 200), scaled(span(160, 260))),
            body: sized(span(1, 3_000), span(1, 1_200)),
            odd: false,
        },
        EdgeCases => {
            let messages = scaled(span(20, 70));
            Run::Produce { producers, messages, body: span(1, 3_000), odd: true }
        }
        Delay => Run::Delay { producers, messages, far: selection.has(LongDelays) },
        Transact => Run::Transact { producers, messages, members: producers },
        Resend => Run::Resend,
        Consume | Ordered | OffsetResets | Broadcast | LateGroup => Run::Consume {
            groups: ONE,
            members: if matches!(feature, Ordered | LateGroup) { span(2, 3) } else { FEW },
            odd: feature == Consume && selection.has_any(&[TopicRetention, EdgeCases]),
            orderly: feature == Ordered,
            resets: if feature == OffsetResets { scaled(span(1, 4)) } else { exactly(0) },
            broadcast: feature == Broadcast,
            late: feature == LateGroup,
        },
        Retry => Run::Retry { groups: ONE, members: sized(FEW, ONE) },
        Pop => Run::Pop { groups: ONE, members: sized(span(1, 3), exactly(2)) },
        Grpc => Run::Grpc { producers, messages: span(20, 40), members: FEW },
        Rollout => Run::Rollout { rounds: scaled(sized(span(4, 8), span(6, 9))) },
        Quota => Run::Quota { rounds: scaled(sized(span(2, 4), span(2, 5))) },
        Lookup => Run::Lookup { users: ONE, operations: scaled(span(15, 40)) },
        Create => Run::Create { creators: FEW, creations: scaled(span(5, 15)) },
        Delete => Run::Delete { operators: ONE, deletions: scaled(span(2, 6)) },
        StoppedGroup => Run::StoppedGroup,
        Watch => Run::Watch { watchers: ONE },
        Admin => Run::Admin { procedures: scaled(span(6, 14)) },
        State => Run::State { rounds: scaled(sized(span(4, 9), span(10, 16))) },
        TopicRetention => Run::Retention { changes: span(0, 4), tiered: selection.has(Bucket) },
        Routes => Run::Cluster { task: Task::Routes },
        Pipeline => Run::Cluster { task: Task::Pipeline },
        RollingRestart => Run::Cluster { task: Task::Restart },
        Scale => Run::Cluster { task: Task::Scale },
        Change => Run::Cluster { task: Task::Change },
        TopicCopy => Run::Cluster { task: Task::TopicCopy },
        _ => return None,
    })
}
