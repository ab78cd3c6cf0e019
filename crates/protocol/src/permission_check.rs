//! The format of CHECK_PERMISSIONS and CHANGE_ACCOUNTS, whose body is a sequence of unsigned request
//! frames.
//!
//! A denial is a successful response with the field [`DENIAL`], because older brokers respond to an
//! unknown request with NO_PERMISSION.

use bytes::{Bytes, BytesMut};

use crate::RemotingCommand;
use crate::frame::split_frame;

/// The response field with the error message of the first denied request.
pub const DENIAL: &str = "denial";
/// The maximum number of requests in one body.
pub const REQUESTS_MAX: usize = 1_000;

/// Returns the first error of `check` for the requests in `body`, or `None` if all are permitted.
///
/// # Errors
/// Returns a description of a malformed body.
pub fn first_denial(
    body: Bytes,
    mut check: impl FnMut(&RemotingCommand) -> Result<(), String>,
) -> Result<Option<String>, String> {
    Ok(decode(body)?.iter().find_map(|planned| check(planned).err()))
}

/// Returns the body with these requests.
pub fn encode(requests: &[RemotingCommand]) -> Bytes {
    let mut body = BytesMut::new();
    for request in requests {
        request.encode(&mut body);
    }
    body.freeze()
}

/// Returns the requests in `body`.
///
/// # Errors
/// Returns a description of a malformed body.
pub fn decode(mut body: Bytes) -> Result<Vec<RemotingCommand>, String> {
    let mut requests = Vec::new();
    while requests.len() < REQUESTS_MAX
        && let Some(frame) = split_frame(&mut body)
    {
        requests.push(frame.decode().map_err(|error| error.to_string())?);
    }
    if !body.is_empty() {
        return Err(format!("the body must contain at most {REQUESTS_MAX} complete requests"));
    }
    Ok(requests)
}
