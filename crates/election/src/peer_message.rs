//! The election messages that members exchange.
//!
//! Raft messages use a JSON encoding defined here. The traffic is a few hundred bytes, ten times a
//! second.

use raft::eraftpb::{Entry, Message, MessageType};
use serde::{Deserialize, Serialize};

use crate::counters::Counters;
use crate::decision::{Decision, Report};
use crate::handshake::Handshake;
use crate::members::{Change, Members};
use crate::raft_storage::{StoredEntry, to_entry, to_snapshot, to_stored};
use crate::recovery::RecoveryResponse;

/// An election message from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub enum PeerMessage {
    /// The first message on a connection, which identifies the sender.
    #[serde(rename = "from")]
    Handshake(Handshake),
    /// The sender's term, log position and health.
    Report(Report),
    /// Asks the Raft leader to transfer leadership to this member.
    #[serde(rename = "wish")]
    TransferTo(u64),
    /// Asks the Raft leader to change the membership.
    Change(Change),
    /// Requests that the Raft leader makes a member a learner.
    Demote {
        /// The member's id.
        id: u64,
        /// The term in which the request is valid, so that a late request cannot undo a later switch.
        term: u64,
    },
    /// A message of the Raft protocol.
    #[serde(rename = "vote")]
    Raft(RaftMessage),
    /// The response to a report with [`Report::requests_state`].
    Recovery(RecoveryResponse),
}

/// The serialized form of a `raft` crate message, without the unused fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct RaftMessage {
    kind: i32,
    term: u64,
    #[serde(skip_serializing_if = "is_default")]
    log_term: u64,
    #[serde(skip_serializing_if = "is_default")]
    index: u64,
    #[serde(skip_serializing_if = "is_default")]
    entries: Vec<StoredEntry>,
    commit: u64,
    #[serde(skip_serializing_if = "is_default")]
    commit_term: u64,
    #[serde(skip_serializing_if = "is_default")]
    reject: bool,
    #[serde(skip_serializing_if = "is_default")]
    reject_hint: u64,
    #[serde(skip_serializing_if = "is_default")]
    request_snapshot: u64,
    #[serde(skip_serializing_if = "is_default")]
    priority: i64,
    /// A snapshot: its index, its Raft term and its contents.
    #[serde(rename = "decided", skip_serializing_if = "Option::is_none")]
    snapshot: Option<(u64, u64, Decision)>,
    /// See [`Report::startup`]. A vote can arrive before the first report.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) startup: Option<Counters>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The Raft message types that members exchange.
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

impl RaftMessage {
    pub(crate) fn of(message: &Message, startup: Option<Counters>) -> Self {
        let snapshot = message.snapshot.as_ref().and_then(|snapshot| {
            let decision = serde_json::from_slice(&snapshot.data).ok()?;
            Some((snapshot.get_metadata().index, snapshot.get_metadata().term, decision))
        });
        Self {
            kind: message.msg_type as i32,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            entries: message.entries.iter().map(to_stored).collect(),
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            request_snapshot: message.request_snapshot,
            priority: message.priority,
            startup,
            snapshot,
        }
    }

    /// Converts this message to the `raft` crate's form. `members` is the membership known to the
    /// receiver `to`. Returns `None` for an unexpected message type.
    pub(crate) fn message(&self, from: u64, to: u64, members: &Members) -> Option<Message> {
        let kind = KINDS.into_iter().find(|kind| *kind as i32 == self.kind)?;
        let first = self.index + 1;
        let entries = (first..).zip(&self.entries).map(|(index, stored)| to_entry(index, stored));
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
        if let Some((index, term, decision)) = &self.snapshot {
            let members = if decision.members.since > 0 { &decision.members } else { members };
            message.set_snapshot(to_snapshot((*index, *term), decision, members));
        }
        Some(message)
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Snapshot;

    use super::*;
    use crate::decision::Step;

    #[test]
    fn a_raft_message_survives_a_round_trip() {
        let lead = StoredEntry {
            term: 3,
            step: Some(Step::ElectLeader { term: 8, member: 2, process: 0 }),
        };
        let won = StoredEntry { term: 3, step: None };
        let mut sent = Message {
            msg_type: MessageType::MsgAppend,
            from: 1,
            to: 2,
            term: 3,
            log_term: 2,
            index: 9,
            entries: vec![to_entry(10, &won), to_entry(11, &lead)].into(),
            commit: 9,
            reject_hint: 4,
            ..Message::default()
        };
        let three = Members::configured(&(1..=3).map(|id| (id, format!("{id}:1"))).collect());
        let arrived = |sent: &Message| {
            let text = serde_json::to_vec(&PeerMessage::Raft(RaftMessage::of(sent, None))).unwrap();
            let Ok(PeerMessage::Raft(vote)) = serde_json::from_slice(&text) else {
                panic!("{text:?}")
            };
            vote.message(1, 2, &three).unwrap()
        };
        assert_eq!(arrived(&sent), sent);
        let decision = Decision { term: 8, leader: Some(2), ..Decision::default() };
        let data = serde_json::to_vec(&decision).unwrap();
        let mut snapshot = Snapshot { data: data.into(), ..Snapshot::default() };
        snapshot.mut_metadata().index = 12;
        snapshot.mut_metadata().set_conf_state((vec![1, 2, 3], Vec::new()).into());
        sent.msg_type = MessageType::MsgSnapshot;
        sent.set_snapshot(snapshot);
        assert_eq!(arrived(&sent), sent);
        assert_eq!(RaftMessage { kind: 99, ..RaftMessage::default() }.message(1, 2, &three), None);
    }

    #[test]
    fn the_wire_format_is_stable() {
        let entries = [
            r#"{"seek":{"wish":2}}"#,
            r#"{"seek":{"wish":2,"isChosen":true}}"#,
            r#"{"lead":{"round":4,"member":2,"process":7}}"#,
            r#"{"change":{"members":{},"wish":2}}"#,
        ];
        for json in entries {
            let step: Step = serde_json::from_str(json).unwrap();
            assert_eq!(serde_json::to_string(&step).unwrap(), json);
        }
        let decision: Decision = serde_json::from_str(r#"{"round":4,"wish":2}"#).unwrap();
        assert_eq!((decision.term, decision.transfer_to), (4, Some(2)));

        let parse = |json| serde_json::from_str::<PeerMessage>(json).unwrap();
        assert_eq!(parse(r#"{"wish":2}"#), PeerMessage::TransferTo(2));
        assert_eq!(parse(r#"{"vote":{}}"#), PeerMessage::Raft(RaftMessage::default()));
        let handshake = parse(r#"{"from":{"cluster":"c","name":"b","id":1,"members":[1]}}"#);
        assert!(matches!(handshake, PeerMessage::Handshake(Handshake { id: 1, .. })));
        let report = r#"{"report":{"round":4,"declines":false,"isComplete":true,"isNew":false}}"#;
        assert!(matches!(parse(report), PeerMessage::Report(Report { term: 4, .. })));
    }
}
