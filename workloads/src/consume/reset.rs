//! An operator that resets the offsets of running consumer groups: to the start of a topic, to an
//! earlier timestamp, or to the end.
//!
//! Each reset draws its delay, group, topic and target, in that order.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hotfire_client::{Admin, ClientError, Move, ResetTo};
use invariants::history::What;
use message::QueueOffset;
use runtime::sync::{Either, race};
use runtime::{Rng, sometimes};
use serde::{Deserialize, Serialize};

use crate::scenario::Span;
use crate::smaller::Operation;
use crate::stage::Stage;

/// The maximum time by which a reset rewinds a group, in ms.
const BACK_MS_MAX: u64 = 60_000;

/// The plan of the operator that resets offsets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OperatorPlan {
    /// The name of the operator's node.
    pub name: String,
    /// The offset resets, in execution order.
    pub moves: Vec<MovePlan>,
}

/// A reset of one group's offsets for one topic.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MovePlan {
    /// The delay before the reset.
    pub pause_ms: u64,
    /// The consumer group to reset.
    pub group: String,
    /// The topic whose offsets are reset.
    pub topic: String,
    /// The target of the reset.
    pub to: Where,
}

/// The target of an offset reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Where {
    /// The first message of each queue.
    First,
    /// The end of each queue.
    Last,
    /// The timestamp this many milliseconds ago.
    Back(u64),
}

impl Operation for MovePlan {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

/// Draws the resets that operator `name` applies to `groups` and `topics`. Returns `None` if it
/// draws no resets.
pub(super) fn plan(
    rng: &Rng,
    name: String,
    (groups, topics): (&[String], &[String]),
    (resets, lasts_ms): (Span, u64),
) -> Option<OperatorPlan> {
    let count = resets.draw(rng);
    let mean_ms = lasts_ms / count.max(1);
    let one = |_| {
        let pause_ms = rng.below(2 * mean_ms + 1);
        let group = groups[rng.below(groups.len() as u64) as usize].clone();
        let topic = topics[rng.below(topics.len() as u64) as usize].clone();
        let to = match rng.below(4) {
            0 => Where::Last,
            1 => Where::Back(rng.below(BACK_MS_MAX)),
            _ => Where::First,
        };
        MovePlan { pause_ms, group, topic, to }
    };
    let moves: Vec<MovePlan> = (0..count).map(one).collect();
    (!moves.is_empty()).then_some(OperatorPlan { name, moves })
}

/// Runs the planned resets until sending stops. `next` outlives the process, so a restarted
/// operator continues after the last reset that it began.
pub(super) async fn operate(stage: &Stage, plan: &OperatorPlan, next: &AtomicUsize) {
    let client = stage.client(format!("{}.{}", plan.name, stage.incarnation));
    let admin = client.admin();
    while let Some(one) = plan.moves.get(next.fetch_add(1, Ordering::Relaxed)) {
        let pause = stage.runtime.clock.sleep(Duration::from_millis(one.pause_ms));
        if let Either::Left(()) = race(stage.quiet.stopped(), pause).await {
            break;
        }
        if let Err(error) = move_group(stage, &admin, one).await {
            stage.recorder.refused(format!("{} in {}: {error}", one.group, one.topic));
        }
    }
    client.shutdown().await;
}

async fn move_group(stage: &Stage, admin: &Admin, one: &MovePlan) -> Result<(), ClientError> {
    let (group, topic, recorder) = (&one.group, &one.topic, &stage.recorder);
    let to = match one.to {
        Where::First => ResetTo::First,
        Where::Last => ResetTo::Last,
        Where::Back(ms) => ResetTo::Time(stage.runtime.clock.now_ms().saturating_sub(ms)),
    };
    let moves = admin.plan_reset(group, topic, to).await?;
    let note = |moves: &[Move], to: &dyn Fn(&Move) -> u64| {
        for one in moves {
            let (group, queue, to) = (group.clone(), one.queue.clone(), QueueOffset(to(one)));
            recorder.record(What::Reset { group, queue, to });
        }
    };
    let planned = |one: &Move| one.to.max(0) as u64;
    note(&moves, &planned);
    let moved = admin.reset(group, topic, to, &moves).await;
    // The reset may also have skipped messages that arrived after it was planned.
    if to != ResetTo::First {
        match admin.plan_reset(group, topic, ResetTo::Last).await {
            Ok(ends) if moved.is_ok() => note(&ends, &planned),
            _ => note(&moves, &|_| u64::MAX),
        }
    }
    let has_members = moved?;
    sometimes!("an operator moved a group that consumed", has_members);
    if has_members && to == ResetTo::First {
        for Move { queue, to, .. } in moves {
            let (group, to) = (group.clone(), QueueOffset(to.max(0) as u64));
            recorder.record(What::MovedTo { group, queue, to });
        }
    }
    Ok(())
}
