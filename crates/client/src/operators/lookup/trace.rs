//! Decodes the trace records that RocketMQ clients write to the trace topic. Performs no I/O.
//!
//! Fields are separated by `\u{1}`, and each record ends with `\u{2}`. Older clients write fewer
//! fields. Any producer can write to the topic, so malformed records are ignored.

use super::report::Delivery;

/// The maximum number of records that are decoded for one message.
const RECORDS_MAX: usize = 500;

/// One step of a message, as reported by a client.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Trace {
    /// A producer's send.
    Sent {
        group: String,
        duration_ms: Option<u64>,
    },
    Delivered {
        at_ms: u64,
        delivery: Delivery,
    },
    /// The end of a producer's local transaction.
    TransactionEnded {
        at_ms: u64,
        state: String,
    },
}

/// Returns the steps of the message `id` in the concatenated bodies of trace messages.
pub(super) fn decode(bodies: &str, id: &str) -> Vec<Trace> {
    let records = bodies.split('\u{2}').filter(|record| record.contains(id)).take(RECORDS_MAX);
    let records: Vec<Vec<&str>> = records.map(|it| it.split('\u{1}').take(16).collect()).collect();
    let result_of = |request: &str| {
        records.iter().find_map(|fields| match fields[..] {
            ["SubAfter", known, message, ms, success, ..] if known == request && message == id => {
                Some((success == "true", ms.parse().ok()))
            }
            _ => None,
        })
    };
    let traces = records.iter().filter_map(|fields| match fields[..] {
        ["Pub", _, _, group, _, message, _, _, _, _, ms, ..] if message == id => {
            Some(Trace::Sent { group: group.to_owned(), duration_ms: ms.parse().ok() })
        }
        ["SubBefore", at, _, group, request, message, retries, ..] if message == id => {
            let (succeeded, duration_ms) = result_of(request).unzip();
            let delivery = Delivery {
                group: group.to_owned(),
                client: fields.get(8).filter(|it| !it.is_empty()).map(|it| (*it).to_owned()),
                attempt: retries.parse::<u32>().ok()?.saturating_add(1),
                succeeded,
                duration_ms: duration_ms.flatten(),
            };
            Some(Trace::Delivered { at_ms: at.parse().ok()?, delivery })
        }
        ["EndTransaction", at, _, _, _, message, _, _, _, _, _, state, ..] if message == id => {
            Some(Trace::TransactionEnded { at_ms: at.parse().ok()?, state: state.to_owned() })
        }
        _ => None,
    });
    traces.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_matched_by_request_and_other_messages_are_ignored() {
        let records = "Pub|1|R|makers|T|ID|tag|k|host|4|7|0|X|true;Pub|1|R|makers|T|ID2|||host|4|7;\
                       SubAfter|r1|ID|12|false|k|4;SubBefore|20|R|shop|r1|ID|0|k|10.0.0.9;\
                       SubBefore|30|R|shop|r2|ID|1|k;SubBefore|soon|R|shop|r3|ID|0;Pub|ID;";
        let delivered = |at_ms, client: Option<&str>, attempt, succeeded, duration_ms| {
            let (group, client) = ("shop".to_owned(), client.map(str::to_owned));
            Trace::Delivered {
                at_ms,
                delivery: Delivery { group, client, attempt, succeeded, duration_ms },
            }
        };
        assert_eq!(
            decode(&records.replace('|', "\u{1}").replace(';', "\u{2}"), "ID"),
            [
                Trace::Sent { group: "makers".into(), duration_ms: Some(7) },
                delivered(20, Some("10.0.0.9"), 1, Some(false), Some(12)),
                delivered(30, None, 2, None, None),
            ]
        );
    }
}
