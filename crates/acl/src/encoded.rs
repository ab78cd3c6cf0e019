//! Signs and verifies encoded requests without decoding them, for connections with many sends.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::BytesMut;
use hmac::{Hmac, Mac};
use protocol::access::is_delegated;
use protocol::fast::{LastSigned, SignedView, insert_fields};
use protocol::frame::next_frame;
use protocol::{Frame, RemotingCommand, RequestCode, SerializeType};
use sha1::Sha1;

use crate::accounts::Acl;
use crate::authorizer::Authorizer;
use crate::signature::{Credentials, claimed_access_key, is_signed, keyed};

/// The length of a signature in Base64.
const SIGNATURE_LEN: usize = 28;
/// The text before the signature in [`Signer::members`].
const BEFORE_SIGNATURE: &str = "\"Signature\":\"";
/// The maximum number of topics that a [`SendVerifier`] remembers.
const TOPICS_MAX: usize = 64;

/// Signs the requests in a connection's write buffer.
pub struct Signer {
    credentials: Credentials,
    key: Hmac<Sha1>,
    /// A placeholder for the signature and the access key, as JSON members. `None` if the access
    /// key needs escaping.
    members: Option<String>,
    scanner: LastSigned,
    content: Vec<u8>,
}

impl Signer {
    /// Creates a signer for one account.
    pub fn new(credentials: Credentials) -> Self {
        let Credentials { access_key, secret_key } = &credentials;
        let is_plain = !access_key.contains(|it: char| it.is_control() || "\"\\".contains(it));
        let members = is_plain.then(|| {
            format!("{BEFORE_SIGNATURE}{:SIGNATURE_LEN$}\",\"AccessKey\":\"{access_key}\",", "")
        });
        let (scanner, content) = Default::default();
        Self { key: keyed(secret_key), credentials, members, scanner, content }
    }

    /// Signs the frame that fills `buffer` from `start`. Removes a frame that is malformed.
    pub fn sign(&mut self, buffer: &mut BytesMut, start: usize) {
        if self.sign_in_place(buffer, start).is_some() {
            return;
        }
        if let Ok(Some(frame)) = next_frame(&mut buffer.split_off(start))
            && let Ok(mut command) = frame.decode()
        {
            self.credentials.sign(&mut command);
            command.encode(buffer);
        }
    }

    fn sign_in_place(&mut self, buffer: &mut BytesMut, start: usize) -> Option<()> {
        let (header, at) = insert_fields(buffer, start, self.members.as_ref()?.as_bytes())?;
        self.scanner.view(SerializeType::Json, &buffer[header.clone()], &mut self.content)?;
        let mac = self.key.clone().chain_update(&self.content).chain_update(&buffer[header.end..]);
        let signature = &mut buffer[at + BEFORE_SIGNATURE.len()..][..SIGNATURE_LEN];
        BASE64_STANDARD.encode_slice(mac.finalize().into_bytes(), signature).ok().map(drop)
    }
}

/// Authorizes the sends of one connection. It verifies every signature, but checks the permission
/// for a topic only once for each version of the accounts.
#[derive(Default)]
pub struct SendVerifier {
    account: Option<KnownAccount>,
    scanner: LastSigned,
    content: Vec<u8>,
}

/// One version of the accounts.
trait Accounts: Send + Sync + RefUnwindSafe + 'static {
    /// Returns true if requests from `peer` need no account.
    fn trusts(&self, peer: IpAddr) -> bool;

    /// Returns the sender's account if it may send `request`, with any of the send codes.
    fn allowed_sender(&self, request: &RemotingCommand, peer: IpAddr) -> Option<Credentials>;
}

impl Accounts for Acl {
    fn trusts(&self, peer: IpAddr) -> bool {
        self.trusted.contain(peer)
    }

    fn allowed_sender(&self, request: &RemotingCommand, peer: IpAddr) -> Option<Credentials> {
        self.check(request, peer).ok()?;
        let (name, account) = self.accounts.get_key_value(claimed_access_key(request)?)?;
        Some(Credentials { access_key: name.clone(), secret_key: account.secret_key.clone() })
    }
}

impl Accounts for Authorizer {
    fn trusts(&self, peer: IpAddr) -> bool {
        self.trusted.contain(peer)
    }

    fn allowed_sender(&self, request: &RemotingCommand, peer: IpAddr) -> Option<Credentials> {
        let verify = |key: &str| is_signed(request, key);
        let sender = self
            .admit(claimed_access_key(request), verify, peer, None, is_delegated(request))
            .ok()?;
        sender.check(request).ok().and(sender.credentials())
    }
}

/// The account that signed the connection's last valid send.
struct KnownAccount {
    acl: Arc<dyn Accounts>,
    access_key: String,
    key: Hmac<Sha1>,
    /// The topics to which the account may send from this connection.
    topics: BTreeSet<Vec<u8>>,
}

impl SendVerifier {
    /// Returns true if `frame` is a send that [`Acl::check`] allows. Returns false if the frame is
    /// denied, is another request or is unusual, and the caller must then use [`Acl::check`].
    /// `peer` must be the same in every call.
    pub fn allows(&mut self, acl: &Arc<Acl>, frame: &Frame, peer: IpAddr) -> bool {
        self.verify(acl, frame, peer)
    }

    /// Like [`SendVerifier::allows`], for the sends that [`Principal::check`](crate::Principal::check)
    /// allows.
    pub fn permits(&mut self, acl: &Arc<Authorizer>, frame: &Frame, peer: IpAddr) -> bool {
        self.verify(acl, frame, peer)
    }

    fn verify(&mut self, acl: &Arc<impl Accounts>, frame: &Frame, peer: IpAddr) -> bool {
        let view = self.scanner.view(frame.serialize_type, &frame.header, &mut self.content);
        let Some(view) = view else { return false };
        let Some(topic) = topic_of_send(&view) else { return false };
        if acl.trusts(peer) {
            return true;
        }
        let is_known = |it: &&KnownAccount| {
            std::ptr::addr_eq(Arc::as_ptr(&it.acl), Arc::as_ptr(acl))
                && it.access_key.as_bytes() == view.access_key
                && it.topics.contains(topic)
        };
        let Some(account) = self.account.as_ref().filter(is_known) else {
            let topic = topic.to_vec();
            return self.check_and_remember(acl, frame, peer, topic).is_some();
        };
        let mut proof = [0; SIGNATURE_LEN];
        let mac = account.key.clone().chain_update(&self.content).chain_update(&frame.body);
        BASE64_STANDARD
            .decode_slice(view.signature, &mut proof)
            .is_ok_and(|len| mac.verify_slice(&proof[..len]).is_ok())
    }

    fn check_and_remember(
        &mut self,
        acl: &Arc<impl Accounts>,
        frame: &Frame,
        peer: IpAddr,
        topic: Vec<u8>,
    ) -> Option<()> {
        let Credentials { access_key, secret_key } =
            acl.allowed_sender(&frame.decode().ok()?, peer)?;
        self.account.take_if(|it| {
            !std::ptr::addr_eq(Arc::as_ptr(&it.acl), Arc::as_ptr(acl))
                || it.access_key != access_key
                || it.topics.len() >= TOPICS_MAX
        });
        let known = self.account.get_or_insert_with(|| KnownAccount {
            acl: acl.clone(),
            access_key,
            key: keyed(&secret_key),
            topics: BTreeSet::new(),
        });
        known.topics.insert(topic);
        Some(())
    }
}

/// Returns the topic if the request is a send that names exactly one.
fn topic_of_send<'a>(view: &SignedView<'a>) -> Option<&'a [u8]> {
    const SENDS: [RequestCode; 3] =
        [RequestCode::SEND_MESSAGE, RequestCode::SEND_MESSAGE_V2, RequestCode::SEND_BATCH_MESSAGE];
    match view.topics {
        [b"", topic] | [topic, b""] if SENDS.contains(&RequestCode(view.code)) => {
            Some(topic).filter(|topic| !topic.is_empty())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use protocol::RemotingCommand;

    use super::*;

    const FILE: &str = "
accounts:
  - {accessKey: the-shop, secretKey: 12345678, topicPerms: [Orders=PUB]}
  - {accessKey: the-bank, secretKey: abcdefgh, topicPerms: [Payments=PUB]}
";
    const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 9));

    fn acl(file: &str) -> Arc<Acl> {
        Arc::new(Acl::parse(file.as_bytes()).expect("the file is valid"))
    }

    fn credentials(access_key: &str, secret_key: &str) -> Credentials {
        Credentials { access_key: access_key.into(), secret_key: secret_key.into() }
    }

    fn request(code: RequestCode, fields: &[(&str, &str)]) -> RemotingCommand {
        let mut request = RemotingCommand::request_without_header(code).with_body("body");
        request.ext_fields = fields.iter().copied().collect();
        request
    }

    fn signed(mut request: RemotingCommand, credentials: &Credentials) -> Frame {
        credentials.sign(&mut request);
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes);
        next_frame(&mut bytes).expect("the frame is valid").expect("the frame is complete")
    }

    fn send(topic: &str) -> RemotingCommand {
        request(RequestCode::SEND_MESSAGE_V2, &[("i", "KEYS\u{1}ä\u{2}"), ("b", topic), ("a", "g")])
    }

    #[test]
    fn verifier_agrees_with_the_full_check_whatever_it_has_cached() {
        let accounts = [
            credentials("the-shop", "12345678"),
            credentials("the-shop", "abcdefgh"),
            credentials("the-bank", "abcdefgh"),
            credentials("the-bank", "12345678"),
        ];
        let mut requests = vec![send("Orders"), send("Payments")];
        requests.push(request(RequestCode::SEND_MESSAGE, &[("topic", "Orders"), ("flag", "0")]));
        requests.push(request(RequestCode::SEND_BATCH_MESSAGE, &[("b", "Payments")]));
        requests.push(request(RequestCode::SEND_MESSAGE, &[("b", "Orders"), ("topic", "Other")]));
        requests.push(request(RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "Orders")]));
        requests
            .push(RemotingCommand { serialize_type: SerializeType::RocketMq, ..send("Orders") });
        let frames: Vec<Frame> = (accounts.iter())
            .flat_map(|account| requests.iter().map(|request| signed(request.clone(), account)))
            .collect();
        let (acl, mut allowed) = (acl(FILE), 0);
        for (first, second) in
            frames.iter().flat_map(|it| frames.iter().map(move |next| (it, next)))
        {
            let mut verifier = SendVerifier::default();
            verifier.allows(&acl, first, PEER);
            let expected = acl.check(&second.decode().expect("the frame is valid"), PEER).is_ok();
            assert_eq!(verifier.allows(&acl, second, PEER), expected, "{first:?} {second:?}");
            allowed += usize::from(expected);
        }
        assert_eq!(allowed, 5 * frames.len());
    }

    #[test]
    fn changed_byte_is_allowed_only_if_the_full_check_allows_it() {
        let (acl, mut verifier) = (acl(FILE), SendVerifier::default());
        let valid = signed(send("Orders"), &credentials("the-shop", "12345678"));
        assert!(verifier.allows(&acl, &valid, PEER));
        assert!(!verifier.allows(&acl, &Frame { body: "bodY".into(), ..valid.clone() }, PEER));
        for (at, byte) in (0..valid.header.len()).flat_map(|at| b"ab0\" \\".map(|it| (at, it))) {
            let mut header = valid.header.to_vec();
            header[at] = byte;
            let frame = Frame { header: header.into(), ..valid.clone() };
            let is_valid = frame.decode().is_ok_and(|request| acl.check(&request, PEER).is_ok());
            assert!(is_valid || !verifier.allows(&acl, &frame, PEER), "{frame:?}");
        }
    }

    #[test]
    fn changed_accounts_apply_to_the_next_send() {
        let frame = signed(send("Orders"), &credentials("the-shop", "12345678"));
        for changed in [FILE.replace("Orders=PUB", "Orders=SUB"), FILE.replace("1234", "4321")] {
            let mut verifier = SendVerifier::default();
            assert!(verifier.allows(&acl(FILE), &frame, PEER));
            assert!(!verifier.allows(&acl(&changed), &frame, PEER));
        }
    }

    #[test]
    fn signer_computes_the_same_signature_as_the_credentials() {
        let binary = RemotingCommand { serialize_type: SerializeType::RocketMq, ..send("Orders") };
        let empty = request(RequestCode::HEART_BEAT, &[]);
        for access_key in ["the-shop", "the \"shop\""] {
            let credentials = credentials(access_key, "12345678");
            for request in [send("Orders"), send("line\nbreak"), binary.clone(), empty.clone()] {
                let mut buffer = BytesMut::from(&b"before"[..]);
                request.encode(&mut buffer);
                Signer::new(credentials.clone()).sign(&mut buffer, 6);
                let frame = next_frame(&mut buffer.split_off(6)).expect("the frame is valid");
                let frames = [frame.expect("the frame is complete"), signed(request, &credentials)];
                let [found, expected] = frames.map(|frame| {
                    let request = frame.decode().expect("the header is valid");
                    (format!("{:?}", BTreeSet::from_iter(request.ext_fields.iter())), request.body)
                });
                assert_eq!(found, expected);
            }
        }
    }
}
