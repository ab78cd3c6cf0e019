//! Explains the error responses of S3 servers.

use hyper::StatusCode;

use crate::error::ErrorKind;

/// The maximum length of an error code.
const CODE_LEN_MAX: usize = 64;

/// Returns the class and the cause of an error response. Only the error code is quoted, because the
/// rest of the body can repeat the signed request.
pub(crate) fn explain(status: StatusCode, body: &[u8]) -> (ErrorKind, String) {
    let body = String::from_utf8_lossy(body);
    let code = body.split_once("<Code>").and_then(|(_, rest)| rest.split_once("</Code>"));
    let is_code = |code: &&str| {
        code.len() <= CODE_LEN_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };
    let code = code.map(|(code, _)| code).filter(is_code).unwrap_or_default();
    let is_skewed = code == "RequestTimeTooSkewed"
        || ["Request has expired", "not valid yet"].iter().any(|text| body.contains(text));
    let (kind, advice) = match (status.as_u16(), code) {
        (400..=403, _) if is_skewed => {
            (ErrorKind::Denied, "; check for clock skew between this host and the server")
        }
        (300..=399, _) => (
            ErrorKind::Denied,
            "; redirects are not followed, so check tierEndpoint and tierRegion",
        ),
        (404, "NoSuchBucket") => (ErrorKind::Denied, "; create the bucket, or check tierUrl"),
        (404, _) => (ErrorKind::Missing, "; the object is missing"),
        (416, _) => (ErrorKind::Corrupt, "; the object is shorter than expected"),
        (400, "AuthorizationQueryParametersError") => (ErrorKind::Denied, "; check tierRegion"),
        (401 | 403, _) | (400, "ExpiredToken" | "InvalidToken") => {
            (ErrorKind::Denied, "; check tierCredentialsFile and the bucket's policy")
        }
        _ => (ErrorKind::Unavailable, ""),
    };
    let separator = if code.is_empty() { "" } else { " " };
    (kind, format!("the server returned status {}{separator}{code}{advice}", status.as_u16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified_and_only_their_code_is_quoted() {
        for (status, code, message, kind, expected) in [
            (404, "NoSuchKey", "", ErrorKind::Missing, "404 NoSuchKey"),
            (404, "NoSuchBucket", "", ErrorKind::Denied, "create the bucket"),
            (403, "AccessDenied", "Request has expired", ErrorKind::Denied, "clock skew"),
            (403, "SignatureDoesNotMatch", "hidden", ErrorKind::Denied, "tierCredentialsFile"),
            (307, "TemporaryRedirect", "hidden", ErrorKind::Denied, "not followed"),
            (503, "hidden\n", "", ErrorKind::Unavailable, "status 503"),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
            let (found, cause) = explain(StatusCode::from_u16(status).unwrap(), body.as_bytes());
            assert_eq!(found, kind, "{cause}");
            assert!(cause.contains(expected) && !cause.contains("hidden"), "{cause}");
        }
    }
}
