//! Changes and reads a topic and a group of the same name, the state that depends on them, and a
//! cluster-wide setting. A deletion is a write of every key that it removes.

use futures_util::future::join;
use invariants::history::{StateKey, StateOp};
use protocol::body::ConsumerOffsetSerializeWrapper;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::lease::Lease;
use super::plan::Change;
use super::register::{Write, confirm_leader, record_read, record_start, write_all, write_twice};
use crate::admin::session::{Session, Step, post, request, with};

/// A replicated setting that has no effect while long polling is enabled.
const SETTING: &str = "shortPollingTimeMills";
/// The bound below all written values, which distinguishes them from defaults.
const VALUE_MIN: u64 = 1_000;

/// The auditor's knowledge of the tables.
#[derive(Default)]
pub(super) struct Tables {
    /// The number of values that have been written.
    values: u64,
    /// The suffix of the current name.
    generation: u64,
    /// Whether a change has an unknown outcome. It could alter the effect of later changes, so
    /// those use a new name.
    is_uncertain: bool,
    has_topic: bool,
    has_group: bool,
    lease: Option<Lease>,
    /// The key of the last reset, and whether that reset is still pending.
    reset: Option<(StateKey, bool)>,
}

impl Tables {
    fn name(&self, session: &Session) -> String {
        format!("{}-table-{}", session.name, self.generation)
    }

    fn key(&self, session: &Session, item: &str) -> StateKey {
        StateKey::Other(format!("{item} of {}", self.name(session)))
    }

    /// Returns a new value. It is a multiple of four, because the lowest two bits of a topic's
    /// flag have a meaning.
    fn next_value(&mut self) -> u64 {
        self.values += 1;
        VALUE_MIN + 4 * self.values
    }

    /// Records the value of every key.
    pub(super) async fn read(&mut self, session: &Session) -> Step {
        if self.values == 0 {
            return Ok(());
        }
        let (name, started_ms) = (self.name(session), session.stage.recorder.now_ms());
        let fields = json!({ "topic": name, "group": name });
        let mode = format!("/messageRequestModeMap/{name}/{name}/popShareQueueNum");
        let mut exists = Vec::new();
        for (item, code, pointer) in [
            ("topic", Code::GET_TOPIC_CONFIG, "/topicSysFlag"),
            ("group", Code::GET_SUBSCRIPTIONGROUP_CONFIG, "/retryMaxTimes"),
            ("mode", Code::GET_ALL_MESSAGE_REQUEST_MODE, &mode),
        ] {
            let response = session.call(request(code, fields.clone())).await?;
            let value = match response.code() {
                // A pop creates a deleted group again, with the default settings.
                Status::SUCCESS => response.at(pointer)?.as_u64().filter(|it| *it > VALUE_MIN),
                Status::TOPIC_NOT_EXIST | Status::SUBSCRIPTION_GROUP_NOT_EXIST => None,
                _ => return Err(response.interrupted()),
            };
            record_read(session, started_ms, self.key(session, item), value);
            exists.push(value.is_some());
        }
        (self.has_topic, self.has_group) = (exists[0], exists[1]);
        let setting = session.setting(SETTING).await?.parse().ok();
        record_read(session, started_ms, StateKey::Other(SETTING.to_owned()), setting);
        // The remaining reads also send changes.
        let was_uncertain = std::mem::replace(&mut self.is_uncertain, true);
        self.read_offsets(session).await?;
        if let Some(lease) = &self.lease
            && !lease.read(session, self.has_topic).await?
        {
            self.lease = None;
        }
        self.is_uncertain = was_uncertain;
        Ok(())
    }

    async fn read_offsets(&self, session: &Session) -> Step {
        let (name, started_ms) = (self.name(session), session.stage.recorder.now_ms());
        if let Some((_, true)) = self.reset {
            // A pending reset overrides this commit.
            commit(session, (&session.name, &name), 0).await?;
        }
        let table = session.get(Code::GET_ALL_CONSUMER_OFFSET, json!({})).await?;
        let offsets = table.decode(ConsumerOffsetSerializeWrapper::decode)?.offset_table;
        let mut entries = vec![
            (self.key(session, "offset"), format!("{name}@{name}")),
            (self.key(session, "clone"), format!("{name}@{name}-copy")),
        ];
        entries
            .extend(self.reset.clone().map(|(key, _)| (key, format!("{}@{name}", session.name))));
        for (key, entry) in entries {
            let offset = offsets.get(&entry).and_then(|queues| queues.get(&0));
            record_read(session, started_ms, key, offset.map(|it| *it as u64));
        }
        Ok(())
    }

    /// Makes one change. `end` is the end of the queue in the auditor's main topic.
    pub(super) async fn change(&mut self, session: &Session, change: Change, end: u64) -> Step {
        if self.is_uncertain {
            *self =
                Self { values: self.values, generation: self.generation + 1, ..Self::default() };
        }
        self.is_uncertain = true;
        if change == Change::Topic || !self.has_topic {
            let (write, put) = self.put_topic(session);
            write_twice(session, &[write], put).await?;
        }
        if change == Change::Group || !self.has_group {
            let (write, put) = self.put_group(session);
            write_twice(session, &[write], put).await?;
        }
        let (name, value) = (self.name(session), self.next_value());
        match change {
            Change::Topic | Change::Group => {}
            Change::Mode => {
                let body = json!({
                    "topic": name, "consumerGroup": name, "mode": "POP", "popShareQueueNum": value,
                });
                let set = post(Code::SET_MESSAGE_REQUEST_MODE, body);
                write_twice(session, &[(self.key(session, "mode"), Some(value))], set).await?;
            }
            Change::Setting => {
                let update = request(Code::UPDATE_BROKER_CONFIG, json!({}));
                let write = (StateKey::Other(SETTING.to_owned()), Some(value));
                let update = update.with_body(format!("{SETTING}={value}"));
                write_all(session, &[write], session.ok(update)).await?;
            }
            Change::Offsets => self.commit_and_clone(session, value).await?,
            Change::Reset => {
                let key = self.key(session, &format!("reset {value}"));
                self.reset = Some((key.clone(), true));
                let fields = json!({ "group": name, "timestamp": 0, "offset": end });
                let reset = session.queue_request(Code::INVOKE_BROKER_TO_RESET_OFFSET, fields);
                write_twice(session, &[(key, Some(end))], reset).await?;
            }
            Change::Lease => {
                self.lease = Lease::take(session, (&name, value), self.lease.take()).await?
            }
            Change::DeleteTopic | Change::RaceTopic => self.delete_topic(session, change).await?,
            Change::DeleteGroup | Change::DeleteGroupOnly | Change::RaceGroup => {
                self.delete_group(session, change).await?;
            }
        }
        self.is_uncertain = false;
        Ok(())
    }

    fn put_topic(&mut self, session: &Session) -> (Write, RemotingCommand) {
        let (name, value) = (self.name(session), self.next_value());
        self.has_topic = true;
        let fields = json!({ "topic": name, "readQueueNums": 2, "writeQueueNums": 2, "topicSysFlag": value });
        ((self.key(session, "topic"), Some(value)), session.topic_request(fields))
    }

    fn put_group(&mut self, session: &Session) -> (Write, RemotingCommand) {
        let (name, value) = (self.name(session), self.next_value());
        self.has_group = true;
        let body = json!({ "groupName": name, "retryMaxTimes": value });
        (
            (self.key(session, "group"), Some(value)),
            post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, body),
        )
    }

    async fn commit_and_clone(&self, session: &Session, value: u64) -> Step {
        let name = self.name(session);
        let send =
            with(session.send_request(&format!("offset-{value}"), &[]), json!({ "topic": name }));
        let end = session.ok(send).await?.number("queueOffset")? + 1;
        let write = (self.key(session, "offset"), Some(end));
        write_all(session, &[write], commit(session, (&name, &name), end)).await?;
        let fields =
            json!({ "srcGroup": name, "destGroup": format!("{name}-copy"), "topic": name });
        let clone = with(request(Code::CLONE_GROUP_OFFSET, fields), json!({ "offline": true }));
        write_twice(session, &[(self.key(session, "clone"), Some(end))], clone).await
    }

    async fn delete_topic(&mut self, session: &Session, change: Change) -> Step {
        let rival = (change == Change::RaceTopic).then(|| self.put_topic(session));
        self.has_topic = false;
        let items = ["topic", "mode", "offset", "clone"];
        let mut writes = Vec::from(items.map(|item| (self.key(session, item), None)));
        writes.extend(self.lease.as_mut().map(Lease::deletion));
        let deletion =
            request(Code::DELETE_TOPIC_IN_BROKER, json!({ "topic": self.name(session) }));
        self.delete(session, (&writes, deletion), rival).await
    }

    async fn delete_group(&mut self, session: &Session, change: Change) -> Step {
        let rival = (change == Change::RaceGroup).then(|| self.put_group(session));
        self.has_group = false;
        let mut writes = Vec::from(["group", "mode"].map(|item| (self.key(session, item), None)));
        let with_offsets = change != Change::DeleteGroupOnly;
        if with_offsets {
            writes.push((self.key(session, "offset"), None));
            writes.extend(self.lease.as_mut().map(Lease::deletion));
            if let Some((key, is_pending)) = &mut self.reset {
                *is_pending = false;
                writes.push((key.clone(), None));
            }
        }
        let fields = json!({ "groupName": self.name(session), "removeOffset": with_offsets });
        self.delete(session, (&writes, request(Code::DELETE_SUBSCRIPTIONGROUP, fields)), rival)
            .await
    }

    /// Sends a deletion, concurrently with the update `rival` if there is one. The dependent state
    /// is deleted in either order.
    async fn delete(
        &self,
        session: &Session,
        (writes, deletion): (&[Write], RemotingCommand),
        rival: Option<(Write, RemotingCommand)>,
    ) -> Step {
        let Some(((key, value), put)) = rival else {
            return write_twice(session, writes, deletion).await;
        };
        record_start(session, StateOp::Writing(key, value));
        let (first, second) =
            if self.values.is_multiple_of(2) { (put, deletion) } else { (deletion, put) };
        let both = async {
            let (first, second) = join(session.ok(first), session.ok(second)).await;
            first.and(second)
        };
        write_all(session, writes, both).await?;
        sometimes!("state: a deletion raced with an update");
        Ok(())
    }
}

/// Commits an offset in queue 0 synchronously.
pub(super) async fn commit(session: &Session, (topic, group): (&str, &str), offset: u64) -> Step {
    let fields = json!({ "topic": topic, "consumerGroup": group, "commitOffset": offset });
    session.query(Code::UPDATE_CONSUMER_OFFSET, fields).await?;
    // The master may have become a slave, which acknowledges a commit that only it has.
    confirm_leader(session).await
}
