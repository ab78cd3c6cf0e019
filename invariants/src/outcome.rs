//! Classifies the result of a request. This is the only table in which invariants interpret
//! response codes.

use serde::Serialize;

/// The effect of a request, as far as its result proves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Class {
    /// The request succeeded with the configured durability guarantee.
    Ok,
    /// The message is stored, but is only as durable as an unflushed local append.
    Weak,
    /// The request had no effect.
    Rejected,
    /// The request may have taken effect, or may still do so at any later time, at most once per
    /// attempt.
    Unknown,
}

/// How a request ended, as seen by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The client received a response with this code.
    Answered(i32),
    /// No byte of the request was sent, because there was no connection or client-side validation
    /// failed.
    NotSent,
    /// The request was sent, and its deadline passed.
    TimedOut,
    /// The request was sent, and then the connection closed, the client was killed, or the response
    /// could not be decoded.
    Lost,
}

/// The categories of request whose response codes have different meanings.
enum Request {
    /// A request that appends a message: codes 10, 310, 320, 324, 325, and 36 (send back for
    /// retry).
    Append,
    /// Any other request. Response code 0 means that it completed.
    Other,
}

/// Returns the outcome class of a request with `request_code` that ended with `end`.
pub fn classify(request_code: i32, end: End) -> Class {
    let code = match end {
        End::NotSent => return Class::Rejected,
        End::TimedOut | End::Lost => return Class::Unknown,
        End::Answered(code) => code,
    };
    match request(request_code) {
        Request::Append => append(code),
        Request::Other => other(code),
    }
}

fn request(code: i32) -> Request {
    match code {
        10 | 36 | 310 | 320 | 324 | 325 => Request::Append,
        _ => Request::Other,
    }
}

fn append(response_code: i32) -> Class {
    match response_code {
        // SUCCESS
        0 => Class::Ok,
        // FLUSH_DISK_TIMEOUT, SLAVE_NOT_AVAILABLE, FLUSH_SLAVE_TIMEOUT
        10..=12 => Class::Weak,
        // SYSTEM_BUSY, REQUEST_CODE_NOT_SUPPORTED: never executed.
        2 | 3 => Class::Rejected,
        // MESSAGE_ILLEGAL, SERVICE_NOT_AVAILABLE, VERSION_NOT_SUPPORTED, NO_PERMISSION,
        // TOPIC_NOT_EXIST: the broker detects each of these before the append.
        13..=17 => Class::Rejected,
        // SUBSCRIPTION_GROUP_NOT_EXIST, FLOW_CONTROL
        26 | 215 => Class::Rejected,
        // SYSTEM_ERROR and unknown codes can occur before or after the append.
        _ => Class::Unknown,
    }
}

fn other(response_code: i32) -> Class {
    match response_code {
        0 => Class::Ok,
        // SYSTEM_BUSY, REQUEST_CODE_NOT_SUPPORTED, VERSION_NOT_SUPPORTED, NO_PERMISSION,
        // TOPIC_NOT_EXIST, SUBSCRIPTION_GROUP_NOT_EXIST, FLOW_CONTROL
        2 | 3 | 15..=17 | 26 | 215 => Class::Rejected,
        _ => Class::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SENDS: [i32; 6] = [10, 36, 310, 320, 324, 325];

    #[test]
    fn sent_request_without_a_response_is_unknown() {
        for request in SENDS.into_iter().chain([15, 17]) {
            assert_eq!(classify(request, End::TimedOut), Class::Unknown);
            assert_eq!(classify(request, End::Lost), Class::Unknown);
            assert_eq!(classify(request, End::NotSent), Class::Rejected);
        }
    }

    #[test]
    fn every_send_response_code_has_the_expected_class() {
        for request in SENDS {
            for code in -2_000..4_000 {
                let expected = match code {
                    0 => Class::Ok,
                    10..=12 => Class::Weak,
                    2 | 3 | 13..=17 | 26 | 215 => Class::Rejected,
                    _ => Class::Unknown,
                };
                assert_eq!(classify(request, End::Answered(code)), expected, "{request} {code}");
            }
        }
    }

    #[test]
    fn a_commit_is_never_weak() {
        assert_eq!(classify(15, End::Answered(0)), Class::Ok);
        assert_eq!(classify(15, End::Answered(10)), Class::Unknown);
        assert_eq!(classify(15, End::Answered(1)), Class::Unknown);
        assert_eq!(classify(15, End::Answered(2)), Class::Rejected);
    }
}
