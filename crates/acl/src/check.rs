//! Authenticates and authorizes requests.

use std::net::IpAddr;

use message::record::View;
use message::topic;
use protocol::RemotingCommand;

use crate::accounts::Acl;
use crate::rights::Right;
use crate::signature::{ACCESS_KEY, is_signed};
use crate::wants::{Permission, Resource, Wants, wants, wants_of_message};

/// The reason why a request is denied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The request has no access key.
    #[error("this broker requires authentication; give the client an access key and a secret key")]
    Nobody,
    /// The account is unknown or disabled, or the signature is invalid. The error deliberately does
    /// not reveal which.
    #[error("access key {0:?} or its secret key is wrong")]
    Wrong(String),
    /// The request requires an administrator.
    #[error("access key {0:?} is not an administrator, which this request requires")]
    NoAdmin(String),
    /// The account lacks a permission.
    #[error("access key {access_key:?} has no {right} permission on {resource}")]
    NoRight {
        /// The account's access key.
        access_key: String,
        /// The missing permission.
        right: Right,
        /// The topic or group on which the permission is missing.
        resource: Resource,
    },
}

impl Acl {
    /// Checks that `request` from `peer` is allowed.
    ///
    /// # Errors
    /// Returns the reason why the request is denied.
    pub fn check(&self, request: &RemotingCommand, peer: IpAddr) -> Result<(), Denied> {
        self.check_for(request, peer, || wants(request))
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
        self.check_for(request, peer, || permission.wants(request))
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
        let wanted = wants_of_message(request.request_code(), message);
        self.check_for(request, peer, || Wants::Rights(vec![wanted]))
    }

    /// `wants` may parse the body, so it is called only once the signature is verified.
    fn check_for(
        &self,
        request: &RemotingCommand,
        peer: IpAddr,
        wants: impl FnOnce() -> Wants,
    ) -> Result<(), Denied> {
        if self.trusted.contain(peer) {
            return Ok(());
        }
        let access_key = request.ext_fields.get(ACCESS_KEY).unwrap_or_default();
        if access_key.is_empty() {
            return Err(Denied::Nobody);
        }
        let known = self.accounts.get(access_key);
        // Compute a signature even for an unknown account, so that timing does not reveal which
        // accounts exist.
        let secret_key = known.map_or("", |account| account.secret_key.as_str());
        let is_trusted = known.is_some_and(|account| account.trusted.contain(peer));
        let is_proven = is_trusted || is_signed(request, secret_key);
        let Some(account) = known.filter(|account| is_proven && !account.is_disabled) else {
            return Err(Denied::Wrong(access_key.to_owned()));
        };
        if is_trusted {
            return Ok(());
        }
        match wants() {
            Wants::Account => Ok(()),
            Wants::Admin if account.is_admin => Ok(()),
            Wants::Admin => Err(Denied::NoAdmin(access_key.to_owned())),
            Wants::Rights(rights) => {
                let is_free = |(resource, right): &(Resource, Right)| {
                    // Every account may publish traces, because clients trace with the
                    // application's account.
                    *right == Right::Pub && *resource == Resource::Topic(topic::TRACE.to_owned())
                };
                let mut missing = rights.into_iter().filter(|wanted| {
                    !is_free(wanted) && !account.may(&wanted.0, wanted.1, Some(peer))
                });
                missing.next().map_or(Ok(()), |(resource, right)| {
                    Err(Denied::NoRight { access_key: access_key.to_owned(), right, resource })
                })
            }
        }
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
