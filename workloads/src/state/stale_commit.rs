//! Leaves an offset commit on a lagging follower, and then resets or deletes that offset at the
//! leader. The commit must not undo that change when the follower returns.

use invariants::history::StateKey;
use protocol::RequestCode as Code;
use protocol::body::ConsumerOffsetSerializeWrapper;
use runtime::sometimes;
use serde_json::json;

use super::leader::QUERY_TIMEOUT;
use super::register::{record_read, write};
use super::tables::commit;
use crate::admin::session::{Session, Step, request};

/// The maximum number of attempts in a run.
const ATTEMPTS_MAX: usize = 4;

/// The groups of the attempts so far.
#[derive(Default)]
pub(super) struct StaleCommits(Vec<String>);

impl StaleCommits {
    /// Records the offset of each group.
    pub(super) async fn read(&self, leader: &Session) -> Step {
        if self.0.is_empty() {
            return Ok(());
        }
        let started_ms = leader.stage.recorder.now_ms();
        let table = leader.get(Code::GET_ALL_CONSUMER_OFFSET, json!({})).await?;
        let offsets = table.decode(ConsumerOffsetSerializeWrapper::decode)?.offset_table;
        for group in &self.0 {
            let offset = offsets.get(&format!("{}@{group}", leader.name)).and_then(|it| it.get(&0));
            record_read(leader, started_ms, key(group), offset.map(|it| *it as u64));
        }
        Ok(())
    }

    /// Commits an offset of a new group at `follower`, and then reverts the commit at the leader.
    pub(super) async fn attempt(&mut self, leader: &Session, follower: &str) -> Step {
        if self.0.len() == ATTEMPTS_MAX {
            return Ok(());
        }
        let (topic, group) = (&leader.name, format!("{}-stale-{}", leader.name, self.0.len()));
        self.0.push(group.clone());
        let committed = commit_at(leader, follower, &group);
        let Ok(Ok(())) = leader.stage.runtime.clock.timeout(QUERY_TIMEOUT, committed).await else {
            return Ok(());
        };
        if self.0.len().is_multiple_of(2) {
            commit(leader, (topic, &group), 1).await?;
            let fields = json!({ "groupName": group, "removeOffset": true });
            write(leader, (key(&group), None), request(Code::DELETE_SUBSCRIPTIONGROUP, fields))
                .await?;
        } else {
            // A clone is a reset that does not stay pending.
            let source = format!("{topic}-start");
            commit(leader, (topic, &source), 0).await?;
            let fields =
                json!({ "srcGroup": source, "destGroup": group, "topic": topic, "offline": true });
            write(leader, (key(&group), Some(0)), request(Code::CLONE_GROUP_OFFSET, fields))
                .await?;
        }
        sometimes!("state: a commit on a lagging follower was reverted at the leader");
        Ok(())
    }
}

fn key(group: &str) -> StateKey {
    StateKey::Other(format!("offset of {group}"))
}

/// Sends a oneway commit of offset 1 to `follower`, and verifies that the follower has accepted it.
async fn commit_at(leader: &Session, follower: &str, group: &str) -> Step {
    let follower = leader.connect_to(follower).await?;
    let fields = json!({ "consumerGroup": group, "commitOffset": 1 });
    follower.send_oneway(follower.queue_request(Code::UPDATE_CONSUMER_OFFSET, fields.clone()))?;
    follower.sleep(20).await;
    let accepted = follower.query(Code::QUERY_CONSUMER_OFFSET, fields).await;
    follower.close().await;
    accepted?.has_field("offset", 1)
}
