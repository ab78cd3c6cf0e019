//! Collects the fields of a send header into fixed slots while the header is scanned.

use crate::codec::json_scan::{Raw, integer};

/// The number of fields in a send header, whose short names are `a` to `n`.
const SLOTS: usize = 14;

pub(crate) const GROUP: usize = 0;
pub(crate) const TOPIC: usize = 1;
pub(crate) const DEFAULT_TOPIC: usize = 2;
pub(crate) const DEFAULT_TOPIC_QUEUE_NUMS: usize = 3;
pub(crate) const QUEUE_ID: usize = 4;
pub(crate) const SYS_FLAG: usize = 5;
pub(crate) const BORN_TIMESTAMP: usize = 6;
pub(crate) const FLAG: usize = 7;
pub(crate) const PROPERTIES: usize = 8;
pub(crate) const RECONSUME_TIMES: usize = 9;
pub(crate) const UNIT_MODE: usize = 10;
pub(crate) const MAX_RECONSUME_TIMES: usize = 11;
pub(crate) const BATCH: usize = 12;
pub(crate) const BROKER_NAME: usize = 13;

/// Bits in `Fields::seen`, above the slot bits, that record whether short or long field names were
/// used.
const SHORT_NAMES: u32 = 1 << SLOTS;
const LONG_NAMES: u32 = 2 << SLOTS;

/// The slot bits of the required fields.
const REQUIRED: u32 = 1 << GROUP
    | 1 << TOPIC
    | 1 << DEFAULT_TOPIC
    | 1 << DEFAULT_TOPIC_QUEUE_NUMS
    | 1 << QUEUE_ID
    | 1 << SYS_FLAG
    | 1 << BORN_TIMESTAMP
    | 1 << FLAG;

/// The field values scanned so far.
pub(crate) struct Fields<'a> {
    /// One bit per scanned slot, plus two bits for the naming style. It is a single word because
    /// every field reads and writes it.
    seen: u32,
    /// The group, topic and default topic, indexed by slot.
    texts: [&'a [u8]; 3],
    /// The numeric fields, indexed by slot. Booleans are 0 or 1, and missing fields are 0.
    numbers: [i64; SLOTS],
    properties: Raw<'a>,
}

impl<'a> Fields<'a> {
    pub(crate) fn new() -> Self {
        Self { seen: 0, texts: [&[]; 3], numbers: [0; SLOTS], properties: Raw::text(&[]) }
    }

    /// Stores a field. Returns `None` if the field is unknown, is repeated, or has an invalid
    /// value.
    #[inline]
    pub(crate) fn put(&mut self, name: &[u8], value: Raw<'a>) -> Option<()> {
        if matches!(name, b"AccessKey" | b"Signature") {
            return Some(());
        }
        let slot = slot(name)?;
        let names = if name.len() == 1 { SHORT_NAMES } else { LONG_NAMES };
        let bit = 1 << slot;
        if self.seen & bit != 0 {
            return None;
        }
        self.seen |= bit | names;
        match slot {
            GROUP | TOPIC | DEFAULT_TOPIC => {
                value.plain()?;
                self.texts[slot] = value.utf8()?;
            }
            PROPERTIES => self.properties = value,
            UNIT_MODE | BATCH => self.numbers[slot] = i64::from(parse_bool(value)?),
            // The broker name is not used.
            BROKER_NAME => {}
            _ => self.numbers[slot] = integer(value.plain()?)?,
        }
        Some(())
    }

    /// Returns true if all required fields are present and all names have the expected style (short
    /// or long).
    pub(crate) fn are_complete(&self, short: bool) -> bool {
        let names = if short { SHORT_NAMES } else { LONG_NAMES };
        self.seen & (SHORT_NAMES | LONG_NAMES) == names && self.seen & REQUIRED == REQUIRED
    }

    /// Returns the group, topic and default topic.
    pub(crate) fn texts(&self) -> [&'a [u8]; 3] {
        self.texts
    }

    /// Returns the raw properties, which have not been validated or unescaped.
    pub(crate) fn properties(&self) -> Raw<'a> {
        self.properties
    }

    /// Returns a numeric field, or 0 if it is missing.
    pub(crate) fn number(&self, slot: usize) -> i64 {
        self.numbers[slot]
    }

    /// Returns a numeric field as an `i32`, or `None` if it is out of range.
    pub(crate) fn small(&self, slot: usize) -> Option<i32> {
        i32::try_from(self.numbers[slot]).ok()
    }

    /// Returns an optional `i32` field: `Some(None)` if it is missing, and `None` if it is out of
    /// range.
    pub(crate) fn optional(&self, slot: usize) -> Option<Option<i32>> {
        if self.seen & 1 << slot == 0 { Some(None) } else { self.small(slot).map(Some) }
    }

    /// Returns a boolean field, or false if it is missing.
    pub(crate) fn is_true(&self, slot: usize) -> bool {
        self.numbers[slot] != 0
    }
}

fn parse_bool(raw: Raw<'_>) -> Option<bool> {
    match raw.plain()? {
        b"true" | b"1" => Some(true),
        b"false" | b"0" => Some(false),
        _ => None,
    }
}

/// Returns the slot for a short or long field name.
#[inline]
pub(crate) fn slot(name: &[u8]) -> Option<usize> {
    Some(match name {
        [letter @ b'a'..=b'n'] => usize::from(letter - b'a'),
        b"producerGroup" => GROUP,
        b"topic" => TOPIC,
        b"defaultTopic" => DEFAULT_TOPIC,
        b"defaultTopicQueueNums" => DEFAULT_TOPIC_QUEUE_NUMS,
        b"queueId" => QUEUE_ID,
        b"sysFlag" => SYS_FLAG,
        b"bornTimestamp" => BORN_TIMESTAMP,
        b"flag" => FLAG,
        b"properties" => PROPERTIES,
        b"reconsumeTimes" => RECONSUME_TIMES,
        b"unitMode" => UNIT_MODE,
        b"maxReconsumeTimes" => MAX_RECONSUME_TIMES,
        b"batch" => BATCH,
        b"bname" => BROKER_NAME,
        _ => return None,
    })
}
