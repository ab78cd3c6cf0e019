//! Signs requests and verifies their signatures.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use protocol::RemotingCommand;
use sha1::Sha1;

/// The request field that identifies the account.
const ACCESS_KEY: &str = "AccessKey";
/// The request field that contains the signature.
const SIGNATURE: &str = "Signature";
/// A field of queries by key. Java clients sign it since 4.9.4, and older clients do not.
const UNIQUE_KEY_QUERY: &str = "_UNIQUE_KEY_QUERY";

/// The credentials with which a client authenticates.
#[derive(Clone)]
pub struct Credentials {
    /// The account's name.
    pub access_key: String,
    /// The secret that the account shares with the broker.
    pub secret_key: String,
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Credentials").field("access_key", &self.access_key).finish_non_exhaustive()
    }
}

impl Credentials {
    /// Signs a request. Afterwards, only its `opaque` may change.
    pub fn sign(&self, request: &mut RemotingCommand) {
        request.ext_fields.insert(ACCESS_KEY, self.access_key.as_str());
        let proof = mac(&self.secret_key, request, false).finalize().into_bytes();
        request.ext_fields.insert(SIGNATURE, BASE64_STANDARD.encode(proof));
    }
}

/// Returns true if the request was signed with this secret key. The comparison takes constant time.
pub(crate) fn is_signed(request: &RemotingCommand, secret_key: &str) -> bool {
    let signature = request.ext_fields.get(SIGNATURE).unwrap_or_default();
    let Ok(proof) = BASE64_STANDARD.decode(signature) else { return false };
    let matches = |signs_query| mac(secret_key, request, signs_query).verify_slice(&proof).is_ok();
    matches(false) || request.ext_fields.get(UNIQUE_KEY_QUERY).is_some() && matches(true)
}

/// Returns the access key that `request` contains, without verifying the signature.
pub fn claimed_access_key(request: &RemotingCommand) -> Option<&str> {
    request.ext_fields.get(ACCESS_KEY).filter(|access_key| !access_key.is_empty())
}

/// Removes the signature from `request`. A signature covers neither the request code nor the field
/// names, so a client that obtained it could reuse it for a different request.
pub fn remove_signature(request: &mut RemotingCommand) {
    request.ext_fields.remove(SIGNATURE);
}

/// Signs the account changes that a follower proposes to its leader.
pub fn sign_edit(secret_key: &str, text: &str) -> String {
    BASE64_STANDARD.encode(edit_mac(secret_key, text).finalize().into_bytes())
}

/// Returns true if `signature` is the result of [`sign_edit`]. The comparison takes constant time.
pub fn is_edit_signed(secret_key: &str, text: &str, signature: &str) -> bool {
    let proof = BASE64_STANDARD.decode(signature);
    proof.is_ok_and(|proof| edit_mac(secret_key, text).verify_slice(&proof).is_ok())
}

/// Uses another key than [`mac`], so that the result is not a valid signature of a request.
fn edit_mac(secret_key: &str, text: &str) -> Hmac<Sha1> {
    keyed(&format!("hotfire account edit\0{secret_key}")).chain_update(text)
}

/// Returns the state of a signature before any content is added.
pub(crate) fn keyed(secret_key: &str) -> Hmac<Sha1> {
    Hmac::new_from_slice(secret_key.as_bytes()).expect("HMAC accepts keys of any length")
}

/// Computes the HMAC-SHA1 of the field values, sorted by field name, followed by the body.
/// `signs_query` selects whether [`UNIQUE_KEY_QUERY`] is included.
fn mac(secret_key: &str, request: &RemotingCommand, signs_query: bool) -> Hmac<Sha1> {
    let mut mac = keyed(secret_key);
    let is_signed =
        |(name, _): &(&str, &str)| *name != SIGNATURE && (signs_query || *name != UNIQUE_KEY_QUERY);
    let mut fields: Vec<_> = request.ext_fields.iter().filter(is_signed).collect();
    fields.sort_unstable();
    fields.iter().for_each(|(_, value)| mac.update(value.as_bytes()));
    mac.update(&request.body);
    mac
}

#[cfg(test)]
mod tests {
    use protocol::RequestCode;

    use super::*;

    fn signed(fields: &[(&str, &str)], body: &'static str) -> RemotingCommand {
        let mut request = RemotingCommand::request_without_header(RequestCode::SEND_MESSAGE_V2);
        request.ext_fields = fields.iter().copied().collect();
        request.body = body.into();
        let secret_key = "12345678".to_owned();
        Credentials { access_key: "rocketmq2".into(), secret_key }.sign(&mut request);
        request
    }

    /// Recorded from Java clients.
    #[test]
    fn signatures_match_java_clients() {
        let properties = "KEYS\u{1}kz\u{2}UNIQ_KEY\u{1}C000020267E45FFD2B2763E6B60A0000\u{2}WAIT\u{1}true\
                          \u{2}中\u{1}文\u{2}TAGS\u{1}TagA";
        let send = [
            ("a", "PG_acl"),
            ("b", "TopicA"),
            ("c", "TBW102"),
            ("d", "4"),
            ("e", "1"),
            ("f", "0"),
            ("g", "1795167264267"),
            ("h", "0"),
            ("i", properties),
            ("j", "0"),
            ("k", "false"),
            ("m", "false"),
            ("n", "broker-a"),
        ];
        for (fields, body, signature) in [
            (&[("topic", "TopicA")][..], "", "yvZvKMqXR7E4uBCgkiiGE2OZ9Zg="),
            (&[("topic", "TBW102")], "", "/u5P/wZUbhjanu4LM/UzEdo2u2I="),
            (&send, "hi", "IphZkvQhpXsE2lncFVQJZJL5k4Y="),
        ] {
            let request = signed(fields, body);
            assert_eq!(request.ext_fields.get(SIGNATURE), Some(signature));
            assert!(is_signed(&request, "12345678") && !is_signed(&request, "12345679"));
        }
    }

    #[test]
    fn signature_may_include_the_unique_key_query_field() {
        // Field names are not signed, and `_` sorts between `AccessKey` and `topic`.
        let mut query = signed(&[("_", "true"), ("topic", "T")], "");
        query.ext_fields.remove("_");
        assert!(!is_signed(&query, "12345678"));
        query.ext_fields.insert(UNIQUE_KEY_QUERY, "true");
        assert!(is_signed(&query, "12345678") && !is_signed(&query, "12345679"));
        query.ext_fields.insert(UNIQUE_KEY_QUERY, "false");
        assert!(!is_signed(&query, "12345678"));
    }

    #[test]
    fn tampering_invalidates_signature() {
        let request = signed(&[("topic", "T"), ("queueId", "1")], "body");
        let mut other = request.clone();
        other.ext_fields.insert("queueId", "2");
        assert!(!is_signed(&other, "12345678"));
        let other = RemotingCommand { body: "Body".into(), ..request.clone() };
        assert!(!is_signed(&other, "12345678"));
        let mut query = request;
        query.ext_fields.insert(UNIQUE_KEY_QUERY, "true");
        assert!(is_signed(&query, "12345678"), "old clients add this field after signing");
        for wrong in ["", "%", "yvZv"] {
            query.ext_fields.insert(SIGNATURE, wrong);
            assert!(!is_signed(&query, "12345678"), "{wrong:?}");
        }
    }
}
