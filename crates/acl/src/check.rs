//! Authenticates requests, and combines authentication and authorization in single calls.

use std::net::IpAddr;

use message::record::View;
use protocol::RemotingCommand;

use crate::accounts::Acl;
use crate::caller::{Caller, Denied, Identity};
use crate::signature::{claimed_access_key, is_signed};
use crate::wants::Permission;

impl Acl {
    /// Checks that `request` from `peer` is allowed.
    ///
    /// # Errors
    /// Returns the reason why the request is denied.
    pub fn check(&self, request: &RemotingCommand, peer: IpAddr) -> Result<(), Denied> {
        self.check_permission(request, peer, Permission::for_request(request))
    }

    /// Checks that `request` from `peer` is allowed, given the permission class of its code.
    ///
    /// # Errors
    /// Returns the reason why the request is denied.
    pub fn check_permission(
        &self,
        request: &RemotingCommand,
        peer: IpAddr,
        permission: Permission,
    ) -> Result<(), Denied> {
        self.authenticate(request, peer)?.check(request, permission)
    }

    /// Checks that `request` may read, commit or roll back `message`, which it identifies by
    /// physical offset.
    ///
    /// # Errors
    /// Returns the reason why the request is denied.
    pub fn check_message(
        &self,
        request: &RemotingCommand,
        peer: IpAddr,
        message: &View<'_>,
    ) -> Result<(), Denied> {
        self.authenticate(request, peer)?.check_message(request.request_code(), message)
    }

    /// Verifies the signature of `request`, and returns its sender. The body is not parsed.
    ///
    /// # Errors
    /// Returns an error if the access key is missing or unknown, or the signature is invalid.
    pub fn authenticate(
        &self,
        request: &RemotingCommand,
        peer: IpAddr,
    ) -> Result<Caller<'_>, Denied> {
        if self.trusted.contain(peer) {
            return Ok(Caller { access_key: None, account: None, peer });
        }
        let access_key = claimed_access_key(request).ok_or(Denied::Nobody)?;
        let caller = self.enabled_account(access_key, peer);
        // Compute a signature even for an unknown account, so that timing does not reveal which
        // accounts exist.
        let secret_key = caller.and_then(|it| it.account).map_or("", |it| it.secret_key.as_str());
        let is_proven = caller.is_some_and(|it| it.is_trusted()) || is_signed(request, secret_key);
        caller.filter(|_| is_proven).ok_or_else(|| Denied::Wrong(access_key.to_owned()))
    }

    /// Returns the current permissions of a client that was authenticated earlier. Returns `None`
    /// if its account has been deleted or disabled.
    pub fn caller(&self, identity: &Identity) -> Option<Caller<'_>> {
        let peer = identity.peer;
        if self.trusted.contain(peer) {
            return Some(Caller { access_key: None, account: None, peer });
        }
        self.enabled_account(identity.access_key()?, peer)
    }

    /// Returns the access key of the account that signed `request`, if the signature is valid.
    pub fn signer(&self, request: &RemotingCommand) -> Option<&str> {
        let (access_key, account) = self.accounts.get_key_value(claimed_access_key(request)?)?;
        is_signed(request, &account.secret_key).then_some(access_key)
    }

    pub(crate) fn enabled_account(&self, access_key: &str, peer: IpAddr) -> Option<Caller<'_>> {
        let (access_key, account) = self.accounts.get_key_value(access_key)?;
        let restricted = (!account.trusted.contain(peer)).then_some(account);
        let caller = Caller { access_key: Some(access_key), account: restricted, peer };
        (!account.is_disabled).then_some(caller)
    }
}

#[cfg(test)]
mod tests {
    use protocol::RequestCode;

    use super::*;
    use crate::signature::Credentials;

    const FILE: &str = "
globalWhiteRemoteAddresses: [10.0.0.1]
accounts:
  - {accessKey: the-shop, secretKey: 12345678, defaultTopicPerm: SUB, topicPerms: [Orders=PUB], groupPerms: [bill=SUB]}
  - {accessKey: the-office, secretKey: abcdefgh, whiteRemoteAddress: 10.0.0.2}
  - {accessKey: the-root, secretKey: abcdefgh, admin: true}
";

    fn check(
        who: Option<(&str, &str)>,
        from: &str,
        code: RequestCode,
        fields: &[(&str, &str)],
    ) -> String {
        let acl = Acl::parse(FILE.as_bytes()).expect("it is a file");
        let mut request = RemotingCommand::request_without_header(code);
        request.ext_fields = fields.iter().copied().collect();
        if let Some((access_key, secret_key)) = who {
            let (access_key, secret_key) = (access_key.to_owned(), secret_key.to_owned());
            Credentials { access_key, secret_key }.sign(&mut request);
        }
        let checked = acl.check(&request, from.parse().expect("an address"));
        checked.map_or_else(|denied| denied.to_string(), |()| "yes".to_owned())
    }

    #[test]
    fn permissions_are_enforced() {
        let shop = Some(("the-shop", "12345678"));
        let (send, pull) = (RequestCode::SEND_MESSAGE_V2, RequestCode::PULL_MESSAGE);
        for (code, fields, expected) in [
            (send, &[("b", "Orders")][..], "yes"),
            (send, &[("b", "Other")], "no PUB permission on topic Other"),
            (send, &[("b", "RMQ_SYS_TRACE_TOPIC")], "yes"),
            (pull, &[("topic", "Other"), ("consumerGroup", "bill")], "yes"),
            (
                pull,
                &[("topic", "Orders"), ("consumerGroup", "bill")],
                "no SUB permission on topic Orders",
            ),
            (
                pull,
                &[("topic", "Other"), ("consumerGroup", "else")],
                "no SUB permission on group else",
            ),
            (RequestCode::GET_MAX_OFFSET, &[("topic", "Other")], "yes"),
            (RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "Orders")], "not an administrator"),
        ] {
            let told = check(shop, "10.9.9.9", code, fields);
            assert!(told.contains(expected), "{code} {fields:?}: {told}");
        }
        let root = Some(("the-root", "abcdefgh"));
        assert_eq!(
            check(root, "::1", RequestCode::DELETE_TOPIC_IN_BROKER, &[("topic", "T")]),
            "yes"
        );
    }

    #[test]
    fn unauthenticated_requests_are_denied() {
        for code in RequestCode::ALL {
            assert!(
                check(None, "10.9.9.9", *code, &[]).contains("requires authentication"),
                "{code}"
            );
            for who in [("the-shop", "12345679"), ("nobody", ""), ("nobody", "12345678")] {
                let told = check(Some(who), "10.9.9.9", *code, &[]);
                assert!(told.contains("or its secret key is wrong"), "{code}: {told}");
            }
        }
    }

    #[test]
    fn trusted_addresses_need_no_signature() {
        let delete = RequestCode::DELETE_TOPIC_IN_BROKER;
        assert_eq!(check(None, "10.0.0.1", delete, &[]), "yes");
        assert_eq!(check(Some(("the-office", "wrong")), "10.0.0.2", delete, &[]), "yes");
        assert_ne!(check(Some(("the-office", "wrong")), "10.0.0.3", delete, &[]), "yes");
        assert_ne!(check(None, "10.0.0.2", delete, &[]), "yes");
    }
}
