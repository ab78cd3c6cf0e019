//! A reader that pulls from queues directly, outside any consumer group, and records every
//! response.

use std::collections::BTreeMap;
use std::time::Duration;

use hotfire_client::{ClientError, PullConsumer, PullOptions, PullStatus};
use invariants::history::{
    Asked, Boundary, Pull, PullStatus as RecordedStatus, Question, Seen, What,
};
use message::{MessageQueue, QueueOffset};
use runtime::sync::{Either, race};
use runtime::{Monotonic, Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::recorder::Recorder;
use crate::scenario::Span;
use crate::stage::Stage;

/// The plan of a reader that pulls outside any consumer group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReaderPlan {
    /// The name of the reader's node.
    pub name: String,
    /// The seed of the reader's random stream.
    pub seed: u64,
    /// The maximum interval between two pulls.
    pub pause_ms_max: u64,
    /// The maximum long-poll time of a pull.
    pub hold_ms_max: u64,
    /// The number of pulls per thousand that start at a random offset instead of continuing from
    /// the previous pull.
    pub jumps_per_thousand: u64,
    /// Whether the reader also queries offsets (minimum, maximum, by timestamp) and pulls from
    /// out-of-range offsets.
    #[serde(default)]
    pub odd: bool,
}

/// Draws the plan of reader `number`.
pub(crate) fn plan(rng: &Rng, number: u32, odd: bool) -> ReaderPlan {
    ReaderPlan {
        name: format!("reader-{number}"),
        seed: rng.next_u64(),
        pause_ms_max: Span { low: 100, high: 3_000 }.draw(rng),
        hold_ms_max: if rng.chance(0.5) { rng.below(10_000) } else { 0 },
        jumps_per_thousand: rng.below(100),
        odd,
    }
}

/// Pulls from random queues until sending stops.
pub(crate) async fn read(stage: &Stage, plan: &ReaderPlan, topics: &[String]) {
    let mut seed = [0; 32];
    seed[..8].copy_from_slice(&plan.seed.to_le_bytes());
    let rng = Rng::from_seed(seed).stream(&stage.incarnation.to_string());
    let name = format!("{}.{}", plan.name, stage.incarnation);
    let client = stage.client(name);
    let puller = PullConsumer::new(&client, "readers").expect("the name is valid");
    let mut read =
        ReaderState { found_at: stage.runtime.clock.monotonic(), ..ReaderState::default() };
    loop {
        let quiet = stage.runtime.clock.monotonic().since(read.found_at);
        let pause = Duration::from_millis(rng.below(plan.pause_ms_max + 1)) + idle_backoff(quiet);
        let one = async {
            stage.runtime.clock.sleep(pause).await;
            let topic = &topics[rng.below(topics.len() as u64) as usize];
            // Record the error and continue. A later pull retries the queue.
            if let Err(error) = one_pull(stage, plan, (&puller, topic), (&rng, &mut read)).await {
                stage.recorder.refused(format!("{topic}: {error}"));
            }
        };
        if let Either::Left(()) = race(stage.quiet.stopped(), one).await {
            break;
        }
    }
    client.shutdown().await;
}

/// The reader's progress in all queues.
#[derive(Default)]
struct ReaderState {
    /// The next offset to pull from each queue.
    places: BTreeMap<MessageQueue, QueueOffset>,
    /// The store timestamps of the most recently read messages, in ms.
    times_ms: Vec<u64>,
    /// The highest offset reached in each queue.
    furthest: BTreeMap<MessageQueue, QueueOffset>,
    /// When the reader last reached a new highest offset.
    found_at: Monotonic,
}

/// Returns the extra delay for a reader that has found no new messages for the duration `quiet`.
/// Without it, a run whose traffic ended hours ago would spend most of its time on empty pulls.
fn idle_backoff(quiet: Duration) -> Duration {
    if quiet < QUIET_MIN { Duration::ZERO } else { (quiet / 16).min(PAUSE_MAX) }
}

/// The idle time after which the reader backs off. It exceeds the fault phase of every scenario.
const QUIET_MIN: Duration = Duration::from_secs(300);

/// The maximum extra delay of an idle reader.
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// The number of store timestamps that a reader keeps.
const TIMES_MAX: usize = 64;

async fn one_pull(
    stage: &Stage,
    plan: &ReaderPlan,
    (puller, topic): (&PullConsumer, &str),
    (rng, read): (&Rng, &mut ReaderState),
) -> Result<(), ClientError> {
    let queues = puller.queues(topic).await?;
    let Some(queue) = queues.get(rng.below(queues.len().max(1) as u64) as usize) else {
        return Ok(());
    };
    if plan.odd && rng.chance(0.3) {
        return ask(&stage.recorder, puller, queue, draw_question(rng, read)).await;
    }
    let from = match read.places.get(queue) {
        Some(place) => *place,
        None => puller.min_offset(queue).await?,
    };
    let jumps = rng.below(1_000) < plan.jumps_per_thousand;
    let from = if jumps { QueueOffset(rng.below(2 * from.0.min(1 << 41) + 10)) } else { from };
    let from = if plan.odd && rng.chance(0.2) { draw_odd(rng, from) } else { from };
    let hold = Duration::from_millis(rng.below(plan.hold_ms_max + 1));
    let options = PullOptions { hold, ..PullOptions::default() };
    let pull = recorded_pull(&stage.recorder, puller, (queue, from), &options).await?;
    read.times_ms.extend(pull.seen.iter().map(|seen| seen.store_timestamp));
    let skip = read.times_ms.len().saturating_sub(TIMES_MAX);
    read.times_ms.drain(..skip);
    read.places.insert(queue.clone(), pull.next);
    // Rereading messages after a backward jump is not progress.
    if read.furthest.get(queue).is_none_or(|furthest| *furthest < pull.next) {
        read.furthest.insert(queue.clone(), pull.next);
        read.found_at = stage.runtime.clock.monotonic();
    }
    Ok(())
}

/// Draws an edge-case offset: near the start of the queue, far beyond its end, or next to `from`.
fn draw_odd(rng: &Rng, from: QueueOffset) -> QueueOffset {
    let far = [0, 1, 19, 20, 21, 1 << 20, 1 << 40, i64::MAX as u64 - 1, i64::MAX as u64];
    match rng.below(3) {
        0 => QueueOffset(far[rng.below(far.len() as u64) as usize]),
        1 => QueueOffset(from.0.saturating_sub(1)),
        _ => QueueOffset((from.0 + 1 + rng.below(3)).min(i64::MAX as u64)),
    }
}

fn draw_question(rng: &Rng, read: &ReaderState) -> Question {
    let boundary = if rng.chance(0.5) { Boundary::Lower } else { Boundary::Upper };
    let seen = read.times_ms.get(rng.below(read.times_ms.len().max(1) as u64) as usize);
    match (rng.below(6), seen) {
        (0, _) => Question::Min,
        (1, _) => Question::Max,
        (2, _) | (_, None) => Question::Time([0, i64::MAX as u64][rng.below(2) as usize], boundary),
        (_, Some(seen)) => Question::Time((seen + rng.below(3)).saturating_sub(1), boundary),
    }
}

/// Sends one offset query and records the response.
pub(crate) async fn ask(
    recorder: &Recorder,
    puller: &PullConsumer,
    queue: &MessageQueue,
    question: Question,
) -> Result<(), ClientError> {
    let started_ms = recorder.now_ms();
    let answer = match question {
        Question::Min => puller.min_offset(queue).await?,
        Question::Max => puller.max_offset(queue).await?,
        Question::Time(time_ms, Boundary::Lower) => {
            puller.search_offset_by(queue, time_ms, hotfire_client::Boundary::Lower).await?
        }
        Question::Time(time_ms, Boundary::Upper) => {
            puller.search_offset_by(queue, time_ms, hotfire_client::Boundary::Upper).await?
        }
    };
    let queue = queue.clone();
    recorder.record(What::Asked(Asked { started_ms, queue, question, answer }));
    Ok(())
}

/// Sends one pull request and records the response.
pub(crate) async fn recorded_pull(
    recorder: &Recorder,
    puller: &PullConsumer,
    (queue, from): (&MessageQueue, QueueOffset),
    options: &PullOptions,
) -> Result<Pull, ClientError> {
    let started_ms = recorder.now_ms();
    let answer = puller.pull(queue, from, 32, options).await?;
    let status = match answer.status {
        PullStatus::Found => RecordedStatus::Found,
        PullStatus::NoNewMessage => RecordedStatus::NotFound,
        PullStatus::NoMatch => RecordedStatus::NoMatch,
        PullStatus::OffsetMoved => RecordedStatus::Illegal,
    };
    sometimes!("a reader found messages", status == RecordedStatus::Found);
    sometimes!("a reader's offset was not in the queue", status == RecordedStatus::Illegal);
    let pull = Pull {
        started_ms,
        queue: queue.clone(),
        from,
        hold_ms: options.hold.as_millis() as u64,
        status,
        next: answer.next_begin,
        min: answer.min,
        max: answer.max,
        seen: answer.messages.iter().map(|at| Seen::new(&queue.broker_name, at)).collect(),
    };
    recorder.record(What::Pulled(pull.clone()));
    Ok(pull)
}
