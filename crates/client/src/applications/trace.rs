//! Encodes message trace records in the format that RocketMQ's tools read. Performs no I/O.
//!
//! Fields are separated by `\u{1}`, and each record ends with `\u{2}`. A message in the trace topic
//! contains several records, and its keys are the IDs and keys of the traced messages.

use std::time::Duration;

use message::{Message, MessageExt, property};

const FIELD_END: &str = "\u{1}";
const RECORD_END: char = '\u{2}';
/// The default region name of a broker.
const DEFAULT_REGION: &str = "DefaultRegion";

/// The trace records of one operation, and the keys under which they are indexed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trace {
    /// The encoded records.
    pub(crate) text: String,
    /// The IDs and keys of the traced messages.
    pub(crate) keys: Vec<String>,
}

/// Returns RocketMQ's trace message type: 0 for normal, 1 for half and 3 for delayed messages.
fn kind(message: &Message) -> u8 {
    let has = |name| message.properties.get(name).is_some();
    match () {
        () if message.properties.get(property::TRAN_MSG) == Some("true") => 1,
        () if has(property::DELAY) => 3,
        () => 0,
    }
}

/// The fields shared by all records of one send or listener call.
pub(crate) struct Call<'a> {
    /// The producer or consumer group name.
    pub(crate) group: &'a str,
    /// This client's IP address.
    pub(crate) host: &'a str,
    /// The start time of the call, in milliseconds since the Unix epoch.
    pub(crate) began_ms: u64,
}

/// The broker-side details of a successful send.
pub(crate) struct StoredAt<'a> {
    /// The broker's region.
    pub(crate) region: &'a str,
    /// The broker's address.
    pub(crate) address: &'a str,
    /// The comma-separated offset message IDs assigned by the broker.
    pub(crate) offset_message_ids: &'a str,
}

/// Builds the `Pub` records for stored messages. `is_ok` is true if the status is `SendStatus::Ok`.
pub(crate) fn sent(
    call: &Call<'_>,
    messages: &[Message],
    at: &StoredAt<'_>,
    took: Duration,
    is_ok: bool,
) -> Trace {
    let mut offset_ids = at.offset_message_ids.split(',');
    let records = messages.iter().map(|message| {
        let fields = [
            "Pub",
            &call.began_ms.to_string(),
            at.region,
            call.group,
            &message.topic,
            message.unique_key().unwrap_or_default(),
            message.tags().unwrap_or_default(),
            message.keys().unwrap_or_default(),
            at.address,
            &message.body.len().to_string(),
            &(took.as_millis() / messages.len() as u128).to_string(),
            &kind(message).to_string(),
            offset_ids.next().unwrap_or_default(),
            &is_ok.to_string(),
            call.host,
        ];
        record(&fields)
    });
    Trace { text: records.collect(), keys: keys(messages.iter()) }
}

/// Builds the `SubBefore` records for the start of a listener call. `request` links them to the
/// records from [`consumed`].
pub(crate) fn consuming(call: &Call<'_>, request: &str, messages: &[MessageExt]) -> Trace {
    let records = messages.iter().map(|stored| {
        let region = stored.message.properties.get(property::MSG_REGION);
        let fields = [
            "SubBefore",
            &call.began_ms.to_string(),
            region.unwrap_or_default(),
            call.group,
            request,
            &stored.message_id(),
            &stored.reconsume_times.to_string(),
            stored.message.keys().unwrap_or_default(),
            call.host,
        ];
        record(&fields)
    });
    Trace { text: records.collect(), keys: ids_and_keys(messages) }
}

/// Builds the `SubAfter` records for a completed listener call.
pub(crate) fn consumed(
    call: &Call<'_>,
    request: &str,
    messages: &[MessageExt],
    took: Duration,
    is_done: bool,
) -> Trace {
    // RocketMQ's `ConsumeReturnType` ordinals: 0 is success and 4 is failure.
    let code = if is_done { "0" } else { "4" };
    let ended = call.began_ms + took.as_millis() as u64;
    let records = messages.iter().map(|stored| {
        let fields = [
            "SubAfter",
            request,
            &stored.message_id(),
            &(took.as_millis() / messages.len() as u128).to_string(),
            &is_done.to_string(),
            stored.message.keys().unwrap_or_default(),
            code,
            &ended.to_string(),
            call.group,
        ];
        record(&fields)
    });
    Trace { text: records.collect(), keys: ids_and_keys(messages) }
}

/// Builds the `EndTransaction` record for a half message stored on the broker at `address`.
pub(crate) fn ended(call: &Call<'_>, half: &Message, address: &str, state: &str) -> Trace {
    let id = half.unique_key().unwrap_or_default();
    let fields = [
        "EndTransaction",
        &call.began_ms.to_string(),
        DEFAULT_REGION,
        call.group,
        &half.topic,
        id,
        half.tags().unwrap_or_default(),
        half.keys().unwrap_or_default(),
        address,
        // The message type: transaction commit.
        "2",
        id,
        state,
        // `fromTransactionCheck`.
        "false",
    ];
    Trace { text: record(&fields), keys: keys(std::iter::once(half)) }
}

fn record(fields: &[&str]) -> String {
    let mut text = fields.join(FIELD_END);
    text.push(RECORD_END);
    text
}

fn keys<'a>(messages: impl Iterator<Item = &'a Message>) -> Vec<String> {
    let of_one = |message: &'a Message| [message.unique_key(), message.keys()];
    messages.flat_map(of_one).flatten().map(str::to_owned).collect()
}

fn ids_and_keys(messages: &[MessageExt]) -> Vec<String> {
    let of_one = |stored: &MessageExt| {
        let keys = stored.message.keys().map(str::to_owned);
        [Some(stored.message_id()), keys].into_iter().flatten()
    };
    messages.iter().flat_map(of_one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALL: Call<'static> = Call { group: "makers", host: "10.0.0.9", began_ms: 1_700 };

    #[test]
    fn a_record_of_a_sent_message_has_the_fields_that_mqadmin_reads() {
        let message = Message::new("T", "body").with_property(property::UNIQ_KEY, "ID");
        let messages = [message.clone().with_tags("tag").with_keys("a b"), message];
        let at = StoredAt { region: "R", address: "10.0.0.1:10911", offset_message_ids: "X,Y" };
        let trace = sent(&CALL, &messages, &at, Duration::from_millis(9), true);
        let expected = "Pub|1700|R|makers|T|ID|tag|a b|10.0.0.1:10911|4|4|0|X|true|10.0.0.9;\
                        Pub|1700|R|makers|T|ID|||10.0.0.1:10911|4|4|0|Y|true|10.0.0.9;";
        assert_eq!(trace.text.replace('\u{1}', "|").replace('\u{2}', ";"), expected);
        assert_eq!(trace.keys, ["ID", "a b", "ID"]);
    }

    #[test]
    fn half_and_delayed_messages_have_distinct_types() {
        let half = Message::new("T", "").with_property(property::TRAN_MSG, "true");
        assert_eq!(kind(&half), 1);
        assert_eq!(kind(&Message::new("T", "").with_delay_level(2)), 3);
    }
}
