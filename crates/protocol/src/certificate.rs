//! The text of the finding `certificate-expiring`, which applies to brokers and gateways.

const DAY_MS: u64 = 86_400_000;
/// How long before its expiry a certificate is reported.
const WARNING_MS: u64 = 30 * DAY_MS;

/// The fix for a certificate that expires.
pub const RENEWAL: &str = "run `hotfire cluster renew DIR`, or replace the files of the tls.* keys";

/// Returns the warning about a certificate that expires in `left_ms`, if a warning is due.
pub fn expiry_warning(left_ms: u64) -> Option<String> {
    Some(match left_ms {
        0 => "a TLS certificate has expired".to_owned(),
        1..=DAY_MS => "a TLS certificate expires within a day".to_owned(),
        _ if left_ms > WARNING_MS => return None,
        _ => format!("a TLS certificate expires within {} days", left_ms.div_ceil(DAY_MS)),
    })
}
