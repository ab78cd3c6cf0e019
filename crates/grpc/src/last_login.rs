//! Caches a connection's last authentication. The SDKs sign only the current second, so the calls of
//! a busy client repeat their signature.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use acl::{Authorization, Authorizer, Denial, Login};
use runtime::sync::Mutex;

use crate::headers::Headers;

/// The last successful authentication of one connection.
#[derive(Default)]
pub(crate) struct LastLogin(Mutex<Option<Verified>>);

struct Verified {
    /// Every change of the accounts creates a new authorizer.
    acl: Weak<Authorizer>,
    authorization: String,
    date_time: String,
    login: Login,
}

impl LastLogin {
    /// Verifies the signature of a call from `peer`, which must be the same for all calls.
    pub(crate) fn authenticate(
        &self,
        acl: &Arc<Authorizer>,
        headers: &Headers<'_>,
        peer: IpAddr,
    ) -> Result<Login, Denial> {
        let mut last = self.0.lock();
        if let Some(last) = &*last
            && std::ptr::eq(last.acl.as_ptr(), Arc::as_ptr(acl))
            && last.date_time == headers.date_time
            && is_equal(&last.authorization, headers.authorization)
        {
            return Ok(last.login.clone());
        }
        let authorization = Authorization::parse(headers.authorization);
        let login = acl.authenticate_grpc(&authorization, headers.date_time, peer)?.login();
        *last = Some(Verified {
            acl: Arc::downgrade(acl),
            authorization: headers.authorization.to_owned(),
            date_time: headers.date_time.to_owned(),
            login: login.clone(),
        });
        Ok(login)
    }
}

/// Compares in constant time, because the clients of a proxy share a connection.
fn is_equal(left: &str, right: &str) -> bool {
    let pairs = left.bytes().zip(right.bytes());
    let difference = pairs.fold(0, |difference, (left, right)| difference | (left ^ right));
    left.len() == right.len() && std::hint::black_box(difference) == 0
}

#[cfg(test)]
mod tests {
    use acl::{AclFiles, Credentials, Enforcement};

    use super::*;

    fn accounts(secret_key: &str) -> Arc<Authorizer> {
        let text = format!("accounts: [{{accessKey: the-shop, secretKey: {secret_key}}}]");
        let files = AclFiles::parse(&[("acl.yml".to_owned(), text)].into()).unwrap();
        Arc::new(Authorizer::new(&files, "", Enforcement::default()).unwrap())
    }

    #[test]
    fn cached_login_needs_the_same_signature_date_and_accounts() {
        let cache = LastLogin::default();
        let accepts = |acl: &Arc<Authorizer>, secret_key: &str, date_time: &str| {
            let credentials =
                Credentials { access_key: "the-shop".into(), secret_key: secret_key.into() };
            let authorization = &credentials.authorization("today");
            let headers = Headers { authorization, date_time, ..Headers::default() };
            cache.authenticate(acl, &headers, [10, 0, 0, 1].into()).is_ok()
        };
        let acl = accounts("first-secret");
        assert!(accepts(&acl, "first-secret", "today"));
        assert!(!accepts(&acl, "other-secret", "today"));
        assert!(!accepts(&acl, "first-secret", "tomorrow"));
        assert!(!accepts(&accounts("other-secret"), "first-secret", "today"));
        assert!(accepts(&acl, "first-secret", "today"));
    }
}
