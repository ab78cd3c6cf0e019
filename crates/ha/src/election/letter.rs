//! What members write to each other about who leads.
//!
//! Messages of the raft crate go as JSON of our own: some hundred bytes, ten times a second.

use raft::eraftpb::{Entry, Message, MessageType, Snapshot};
use serde::{Deserialize, Serialize};

use super::decision::{Decision, Report};
use super::ledger::{Note, entry, note};
use super::members::{Change, Members};

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Letter {
    /// The first one of a connection: who writes.
    From {
        cluster: String,
        name: String,
        id: u64,
        /// Who there is, as the writer knows.
        members: Vec<u64>,
        /// The round that began when that changed last; 0: it was configured so.
        #[serde(default)]
        since: u64,
        /// Where the writer listens; empty from one that does not say.
        #[serde(default)]
        address: String,
        /// Whether an operator gave the members that address.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_given: bool,
        /// True if the writer expects keepalives. Older versions close the link when they receive one.
        #[serde(default)]
        wants_keepalive: bool,
    },
    /// What the writer holds and obeys.
    Report(Report),
    /// To the one that decides: an operator wants this member to lead.
    Wish(u64),
    /// To the one that decides: an operator wants other members.
    Change(Change),
    /// The raft crate's.
    Vote(Vote),
}

/// A message of the raft crate, without what is not used here.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Vote {
    kind: i32,
    term: u64,
    log_term: u64,
    index: u64,
    entries: Vec<Note>,
    commit: u64,
    commit_term: u64,
    reject: bool,
    reject_hint: u64,
    request_snapshot: u64,
    priority: i64,
    /// Index, term and content.
    decided: Option<(u64, u64, Decision)>,
}

/// All kinds that members send each other.
const KINDS: [MessageType; 11] = [
    MessageType::MsgAppend,
    MessageType::MsgAppendResponse,
    MessageType::MsgRequestVote,
    MessageType::MsgRequestVoteResponse,
    MessageType::MsgSnapshot,
    MessageType::MsgHeartbeat,
    MessageType::MsgHeartbeatResponse,
    MessageType::MsgTimeoutNow,
    MessageType::MsgPropose,
    MessageType::MsgRequestPreVote,
    MessageType::MsgRequestPreVoteResponse,
];

impl Vote {
    pub(crate) fn of(message: &Message) -> Self {
        let decided = message.snapshot.as_ref().and_then(|snapshot| {
            let decision = serde_json::from_slice(&snapshot.data).ok()?;
            Some((snapshot.get_metadata().index, snapshot.get_metadata().term, decision))
        });
        Self {
            kind: message.msg_type as i32,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            entries: message.entries.iter().map(note).collect(),
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            request_snapshot: message.request_snapshot,
            priority: message.priority,
            decided,
        }
    }

    /// The message, as `to` takes it, who knows these `members`; `None` for a kind that no member sends.
    pub(crate) fn message(&self, from: u64, to: u64, members: &Members) -> Option<Message> {
        let kind = KINDS.into_iter().find(|kind| *kind as i32 == self.kind)?;
        let first = self.index + 1;
        let entries = (first..).zip(&self.entries).map(|(index, note)| entry(index, note));
        let entries: Vec<Entry> = entries.collect();
        let mut message = Message {
            msg_type: kind,
            from,
            to,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            entries: entries.into(),
            commit: self.commit,
            commit_term: self.commit_term,
            reject: self.reject,
            reject_hint: self.reject_hint,
            request_snapshot: self.request_snapshot,
            priority: self.priority,
            ..Message::default()
        };
        if let Some((index, term, decision)) = &self.decided {
            let data = serde_json::to_vec(decision).ok()?;
            let mut snapshot = Snapshot { data: data.into(), ..Snapshot::default() };
            let about = snapshot.mut_metadata();
            (about.index, about.term) = (*index, *term);
            let is_told = decision.members.since > 0;
            about.set_conf_state(if is_told { &decision.members } else { members }.conf());
            message.set_snapshot(snapshot);
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::super::decision::Step;
    use super::*;

    #[test]
    fn a_message_arrives_as_it_was_sent() {
        let lead = Note { term: 3, step: Some(Step::Lead { round: 8, member: 2, process: 0 }) };
        let won = Note { term: 3, step: None };
        let mut sent = Message {
            msg_type: MessageType::MsgAppend,
            from: 1,
            to: 2,
            term: 3,
            log_term: 2,
            index: 9,
            entries: vec![entry(10, &won), entry(11, &lead)].into(),
            commit: 9,
            reject_hint: 4,
            ..Message::default()
        };
        let three = Members::configured(&(1..=3).map(|id| (id, format!("{id}:1"))).collect());
        let arrived = |sent: &Message| {
            let text = serde_json::to_vec(&Letter::Vote(Vote::of(sent))).unwrap();
            let Ok(Letter::Vote(vote)) = serde_json::from_slice(&text) else { panic!("{text:?}") };
            vote.message(1, 2, &three).unwrap()
        };
        assert_eq!(arrived(&sent), sent);
        let decision = Decision { round: 8, leader: Some(2), ..Decision::default() };
        let data = serde_json::to_vec(&decision).unwrap();
        let mut snapshot = Snapshot { data: data.into(), ..Snapshot::default() };
        snapshot.mut_metadata().index = 12;
        snapshot.mut_metadata().set_conf_state((vec![1, 2, 3], Vec::new()).into());
        sent.msg_type = MessageType::MsgSnapshot;
        sent.set_snapshot(snapshot);
        assert_eq!(arrived(&sent), sent);
        assert_eq!(Vote { kind: 99, ..Vote::default() }.message(1, 2, &three), None);
    }
}
