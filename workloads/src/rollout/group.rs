//! The steps of a group's rounds.

use invariants::history::{Reaction, RolloutOp};
use protocol::RequestCode as Code;
use protocol::body::Diagnosis;
use runtime::sometimes;
use serde_json::json;

use super::consumer::Consumer;
use super::plan::{Filter, Mode, Plan, Round};
use super::role::{follower_epoch, leader_epoch};
use crate::admin::session::{Session, Step, post};

/// The number of messages that one round sends.
const ROUND_MESSAGES: u64 = 4;
/// The time in which a leader must transfer the deferred messages of a consumer, in ms.
const CATCH_UP_MS: u64 = 6_000;

/// The progress of a group, which survives restarts of its node.
#[derive(Default)]
pub(super) struct Group {
    /// The index of the next round.
    pub(super) next: usize,
    /// The number of rounds whose consumers have not unregistered.
    pub(super) unfinished_rounds: u32,
    /// The number of messages and consumers so far.
    serial: u64,
    failed_pops: u32,
    /// The end of the queue after the last acknowledged send.
    end: u64,
}

impl Group {
    /// Runs one round on new connections.
    pub(super) async fn run(&mut self, leader: &Session, plan: &Plan, round: &Round) -> Step {
        let first_filter = &plan.filters[usize::from(round.upgraded[0])];
        let second_filter = &plan.filters[usize::from(round.upgraded[1])];
        let epoch = leader_epoch(leader).await?;
        create(leader, plan.mode).await?;
        self.unfinished_rounds += 1;
        let started_ms = leader.stage.recorder.now_ms();
        let first =
            Consumer::join(leader, self.next_serial(), plan.mode, first_filter, Reaction::Process)
                .await?;
        // After an election, only the replicated state has the other consumer's filter.
        first.read(&mut self.failed_pops).await?;
        let second =
            Consumer::join(leader, self.next_serial(), plan.mode, second_filter, round.reaction)
                .await?;
        // This response proves that both consumers were connected at the same time.
        first.heartbeat().await?;
        if first_filter.tags != second_filter.tags && leader_epoch(leader).await? == epoch {
            let tags = format!("{}{}", first_filter.tags, second_filter.tags);
            first.listener.record(RolloutOp::Mixed { started_ms, tags });
        }
        self.send(leader, &round.sends).await?;
        if plan.mode == Mode::SkippingPull {
            let skipped = skipped_offset(leader).await?;
            // The sends prove that the leader of this epoch has the records of all earlier rounds.
            if leader_epoch(leader).await? == epoch {
                first.listener.record(RolloutOp::Diagnosed { skipped });
            }
        }
        first.read(&mut self.failed_pops).await?;
        second.read(&mut self.failed_pops).await?;
        first.leave().await?;
        second.leave().await?;
        self.unfinished_rounds -= 1;
        self.send(leader, &round.backlog).await
    }

    /// Reads the previous round's messages at a replica that was a follower in `epoch`.
    pub(super) async fn read_at_follower(
        &mut self,
        follower: &Session,
        epoch: u64,
        mode: Mode,
        filter: &Filter,
    ) -> Step {
        // The follower keeps the registration if it becomes the leader.
        self.unfinished_rounds += 1;
        let consumer =
            Consumer::join(follower, self.next_serial(), mode, filter, Reaction::Process).await?;
        let peeked = consumer.peek(self.end.saturating_sub(ROUND_MESSAGES)).await;
        if let Ok(offsets) = peeked
            && follower_epoch(follower).await == Some(epoch)
        {
            sometimes!("rollout: a follower served a read", !offsets.is_empty());
            consumer
                .listener
                .record(RolloutOp::ReadAtFollower { filter: filter.tags.clone(), offsets });
        }
        consumer.leave().await?;
        self.unfinished_rounds -= 1;
        Ok(())
    }

    /// Keeps a consumer connected until the leader must have transferred its deferred messages.
    pub(super) async fn await_catch_up(
        &mut self,
        leader: &Session,
        mode: Mode,
        filter: &Filter,
    ) -> Step {
        let started_ms = leader.stage.recorder.now_ms();
        let epoch = leader_epoch(leader).await?;
        // A leader that stores a message can also store a copy. No filter has this tag.
        self.send(leader, "Z").await?;
        let consumer =
            Consumer::join(leader, self.next_serial(), mode, filter, Reaction::Process).await?;
        leader.sleep(CATCH_UP_MS).await;
        consumer.heartbeat().await?;
        if leader_epoch(leader).await? == epoch {
            consumer.listener.record(RolloutOp::Stayed { started_ms, filter: filter.tags.clone() });
        }
        consumer.leave().await
    }

    /// Reads with a single consumer, and returns the remaining lag.
    pub(super) async fn drain(
        &mut self,
        leader: &Session,
        mode: Mode,
        filter: &Filter,
    ) -> Step<u64> {
        create(leader, mode).await?;
        let consumer =
            Consumer::join(leader, self.next_serial(), mode, filter, Reaction::Process).await?;
        let lag = consumer.read(&mut self.failed_pops).await?;
        consumer.leave().await?;
        Ok(lag)
    }

    /// Sends one message for each letter of `tags`.
    async fn send(&mut self, leader: &Session, tags: &str) -> Step {
        for letter in tags.chars() {
            let body = format!("m{}", self.next_serial());
            let tag = letter.to_string();
            let request = leader.send_request(&body, &[("TAGS", tag.as_str())]);
            self.end = leader.ok(request).await?.number("queueOffset")? + 1;
        }
        Ok(())
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }
}

/// Creates the topic and the group. Each round repeats this, because a pair can lose both.
async fn create(leader: &Session, mode: Mode) -> Step {
    leader.ok(leader.topic_request(json!({}))).await?;
    let mut group = json!({ "groupName": leader.name });
    if mode.waits() {
        group["attributes"] = json!({ "+subscription.mismatch": "wait" });
    }
    leader.ok(post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, group)).await.map(drop)
}

/// Returns the offset of the group's `messages-skipped` finding, if it has one.
async fn skipped_offset(leader: &Session) -> Step<Option<u64>> {
    let response = leader.query(Code::GET_CONSUME_STATS, json!({ "diagnose": true })).await?;
    let groups = response.decode(Diagnosis::decode)?.groups;
    let mut findings = groups.into_iter().flat_map(|group| group.findings);
    Ok(findings.find(|found| found.kind == "messages-skipped").and_then(|found| found.offset))
}
