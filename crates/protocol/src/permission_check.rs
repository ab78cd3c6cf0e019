//! The format of CHECK_PERMISSIONS, whose body is a sequence of unsigned request frames.
//!
//! A denial is a successful response with the field [`DENIAL`], because older brokers respond to an
//! unknown request with NO_PERMISSION.

use bytes::Bytes;

use crate::RemotingCommand;
use crate::frame::split_frame;

/// The response field with the error message of the first denied request.
pub const DENIAL: &str = "denial";
/// The maximum number of requests in one check.
pub const REQUESTS_MAX: usize = 1_000;

/// Returns the first error of `check` for the requests in `body`, or `None` if all are permitted.
///
/// # Errors
/// Returns a description of a malformed body.
pub fn first_denial(
    mut body: Bytes,
    mut check: impl FnMut(&RemotingCommand) -> Result<(), String>,
) -> Result<Option<String>, String> {
    for _ in 0..REQUESTS_MAX {
        let Some(frame) = split_frame(&mut body) else { break };
        let planned = frame.decode().map_err(|error| error.to_string())?;
        if let Err(denial) = check(&planned) {
            return Ok(Some(denial));
        }
    }
    if !body.is_empty() {
        return Err(format!("the body must contain at most {REQUESTS_MAX} complete requests"));
    }
    Ok(None)
}
