//! The data that a timeline displays. Times are in microseconds since the start of the run. Lanes,
//! kinds, events and subjects are referenced by index.

use serde::{Deserialize, Serialize};

/// The complete record of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The page title.
    pub title: String,
    /// Whether the run had no violations.
    pub passed: bool,
    /// A one-line summary of the result.
    pub verdict: String,
    /// Names and values for the page header, such as the seed and the hash.
    pub facts: Vec<(String, String)>,
    /// The end time of the run.
    pub end: u64,
    /// The start time and name of each phase.
    pub phases: Vec<(u64, String)>,
    /// One lane per process, from top to bottom.
    pub lanes: Vec<Lane>,
    /// The kinds of events.
    pub kinds: Vec<Kind>,
    /// All events, oldest first.
    pub events: Vec<Event>,
    /// The network messages between lanes, sorted by departure time.
    pub arrows: Vec<Arrow>,
    /// The conditions that lasted for a period, such as downtime and faults.
    pub bands: Vec<Band>,
    /// The state changes of the processes, sorted by time.
    pub states: Vec<State>,
    /// The items that the user can follow through the run, such as message identities.
    pub subjects: Vec<String>,
    /// The invariant violations.
    pub violations: Vec<Violation>,
}

/// A row of the timeline, which represents a process or a machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    /// The lane's name.
    pub name: String,
    /// The lane's role, such as `server` or `client`.
    pub role: String,
}

/// A kind of event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kind {
    /// The kind's name.
    pub name: String,
    /// The class that the kind belongs to.
    pub class: Class,
}

/// A category of events. Each class has its own marker and can be hidden.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Class {
    /// Network traffic and connections.
    Net,
    /// File operations.
    Disk,
    /// Client operations and their results.
    Client,
    /// Injected faults.
    Fault,
    /// The product's log lines.
    Log,
    /// Process starts and stops.
    Life,
    /// Invariant violations.
    Violation,
}

/// One event in the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Row", into = "Row")]
pub struct Event {
    /// The time of the event.
    pub at: u64,
    /// The event's lane, or `None` for an event of the whole simulation.
    pub lane: Option<u32>,
    /// The index of the event's kind.
    pub kind: u32,
    /// A readable description.
    pub text: String,
    /// The subjects that the event involves.
    pub about: Vec<u32>,
}

/// The serialized form of an [`Event`]: an array of time, lane (-1 for none), kind, text and
/// subjects. Field names are omitted because a run has very many events.
#[derive(Serialize, Deserialize)]
pub struct Row(u64, i64, u32, String, Vec<u32>);

impl From<Row> for Event {
    fn from(Row(at, lane, kind, text, about): Row) -> Self {
        Self { at, lane: u32::try_from(lane).ok(), kind, text, about }
    }
}

impl From<Event> for Row {
    fn from(Event { at, lane, kind, text, about }: Event) -> Self {
        Self(at, lane.map_or(-1, i64::from), kind, text, about)
    }
}

/// A network message from one lane to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrow {
    /// The source lane.
    pub from: u32,
    /// The destination lane.
    pub to: u32,
    /// When the first byte was sent.
    pub left: u64,
    /// When the last byte was read, or `None` if it was never read.
    pub arrived: Option<u64>,
    /// A short label for the arrow.
    pub label: String,
    /// The event that sent the first byte.
    pub event: u32,
    /// For a response, the arrow of its request.
    pub answers: Option<u32>,
    /// Whether the message is an error response.
    pub refusal: bool,
    /// The subjects that the message carries.
    pub about: Vec<u32>,
}

/// A condition that lasted for a period on one lane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Band {
    /// The band's lane.
    pub lane: u32,
    /// The strip of the lane in which the band is drawn.
    pub strip: Strip,
    /// The band's style: `dead`, `dark`, `paused`, `starting`, `cut`, `slow`, `full`, `failing` or
    /// `clock`.
    pub look: String,
    /// The start time.
    pub begin: u64,
    /// The end time.
    pub end: u64,
    /// A readable description.
    pub text: String,
}

/// The horizontal strips of a lane. Each shows one category of bands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Strip {
    /// The process's lifecycle state.
    Life,
    /// Network faults.
    Net,
    /// Disk faults.
    Disk,
    /// Clock faults.
    Clock,
}

/// A change to one property of a process. The value applies until the next change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// The time of the change.
    pub at: u64,
    /// The process's lane.
    pub lane: u32,
    /// The property's name.
    pub key: String,
    /// The new value. An empty value is not displayed.
    pub value: String,
}

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// When the violation was detected.
    pub at: u64,
    /// The invariant's id.
    pub id: String,
    /// The statement of the invariant.
    pub sentence: String,
    /// What happened instead.
    pub details: String,
    /// The events that demonstrate the violation.
    pub events: Vec<u32>,
    /// The subjects to follow.
    pub about: Vec<u32>,
}
