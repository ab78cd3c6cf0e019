//! The signature of RocketMQ's gRPC protocol, which is an HMAC-SHA1 of the call's date header.
//!
//! The signature covers neither the method nor the body. SDKs write the date in local time, so its age
//! cannot be checked. An intercepted header is therefore as good as the secret key.

use std::net::IpAddr;

use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;

use crate::accounts::Acl;
use crate::caller::{Caller, Denied};
use crate::signature::Credentials;

/// The parts of an `authorization` header.
#[derive(Default)]
pub struct Authorization<'a> {
    /// The access key that the header claims.
    pub access_key: Option<&'a str>,
    /// The signature in hexadecimal digits of either case.
    signature: &'a str,
}

impl<'a> Authorization<'a> {
    /// Parses `MQv2-HMAC-SHA1 Credential=KEY, SignedHeaders=x-mq-date-time, Signature=HEX`.
    pub fn parse(header: &'a str) -> Self {
        let fields = header.split_once(' ').map_or("", |(_, fields)| fields).split(',');
        let field = |name| fields.clone().find_map(|field| field.trim().strip_prefix(name));
        // The Go SDK appends a region and a service name, separated by slashes.
        let access_key = field("Credential=").and_then(|it| it.split('/').next());
        let signature = field("Signature=").unwrap_or_default();
        Self { access_key: access_key.filter(|it| !it.is_empty()), signature }
    }

    /// Returns true if the signature is that of `date_time`. The comparison takes constant time.
    pub(crate) fn is_valid(&self, secret_key: &str, date_time: &str) -> bool {
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let byte = |pair: &[u8]| Some((digit(pair[0])? << 4 | digit(*pair.get(1)?)?) as u8);
        let proof: Option<Vec<u8>> = self.signature.as_bytes().chunks(2).map(byte).collect();
        proof.is_some_and(|proof| mac(secret_key, date_time).verify_slice(&proof).is_ok())
    }
}

impl Acl {
    /// Verifies the signature of a gRPC call, and returns its sender.
    ///
    /// # Errors
    /// Returns an error if the access key is missing or unknown, or the signature is invalid.
    pub fn authenticate_grpc(
        &self,
        authorization: &Authorization<'_>,
        date_time: &str,
        peer: IpAddr,
    ) -> Result<Caller<'_>, Denied> {
        let caller = authorization.access_key.and_then(|name| self.enabled_account(name, peer));
        // Compute a signature even for an unknown account, so that timing does not reveal which
        // accounts exist.
        let account = authorization.access_key.and_then(|name| self.accounts.get(name));
        let is_signed = authorization.is_valid(account.map_or("", |it| &it.secret_key), date_time);
        let caller = caller.filter(|it| is_signed || it.is_trusted());
        if self.trusted.contain(peer) {
            // The account is kept, because other brokers see the address of the forwarding node.
            return Ok(Caller {
                access_key: caller.and_then(|it| it.access_key),
                account: None,
                peer,
            });
        }
        let access_key = authorization.access_key.ok_or(Denied::Nobody)?;
        caller.ok_or_else(|| Denied::Wrong(access_key.to_owned()))
    }
}

impl Credentials {
    /// Returns the `authorization` header of a gRPC call that has this date header.
    pub fn authorization(&self, date_time: &str) -> String {
        let proof = mac(&self.secret_key, date_time).finalize().into_bytes();
        let signature: String = proof.iter().map(|byte| format!("{byte:02X}")).collect();
        let key = &self.access_key;
        format!(
            "MQv2-HMAC-SHA1 Credential={key}, SignedHeaders=x-mq-date-time, Signature={signature}"
        )
    }
}

fn mac(secret_key: &str, date_time: &str) -> Hmac<Sha1> {
    let mac = Hmac::<Sha1>::new_from_slice(secret_key.as_bytes());
    mac.expect("HMAC accepts keys of any length").chain_update(date_time)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATE: &str = "20261225T222244Z";
    /// The output of `printf 20261225T222244Z | openssl sha1 -hmac 12345678`.
    const SIGNATURE: &str = "17b644d9058b1524165ee07142e6332ae381cbf9";

    fn authenticate(key: &str, signature: &str, peer: [u8; 4]) -> Result<Option<String>, Denied> {
        let file = "globalWhiteRemoteAddresses: [10.0.0.1]\n\
                    accounts: [{accessKey: the-shop, secretKey: 12345678}]";
        let header =
            format!("MQv2-HMAC-SHA1 Credential={key}, SignedHeaders=x, Signature={signature}");
        let acl = Acl::parse(file.as_bytes()).unwrap();
        let caller = acl.authenticate_grpc(&Authorization::parse(&header), DATE, peer.into())?;
        Ok(caller.access_key.map(str::to_owned))
    }

    #[test]
    fn accepts_the_header_formats_of_all_sdks() {
        for (key, signature) in
            [("the-shop", SIGNATURE.to_uppercase()), ("the-shop//Rocketmq", SIGNATURE.to_owned())]
        {
            assert_eq!(authenticate(key, &signature, [10, 0, 0, 2]), Ok(Some("the-shop".into())));
        }
    }

    #[test]
    fn rejects_wrong_signatures_except_from_a_trusted_address() {
        for signature in ["", &SIGNATURE[..38], &SIGNATURE[..39], "é", &"0".repeat(40)] {
            let wrong = Err(Denied::Wrong("the-shop".into()));
            assert_eq!(authenticate("the-shop", signature, [10, 0, 0, 2]), wrong);
            assert_eq!(authenticate("the-shop", signature, [10, 0, 0, 1]), Ok(None));
        }
        assert_eq!(authenticate("", SIGNATURE, [10, 0, 0, 2]), Err(Denied::Nobody));
    }
}
