//! The policy engine of all servers: authenticates clients, and explains their permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use protocol::access::is_delegated;
use protocol::{RemotingCommand, RequestCode};

use crate::action::{Action, Actions, Target};
use crate::addresses::Addresses;
use crate::explanation::{Cause, Explanation};
use crate::file::AclError;
use crate::files::AclFiles;
use crate::grpc::Authorization;
use crate::monitor::{self, MONITOR_ACCOUNT};
use crate::principal::{Denial, Login, Principal};
use crate::signature::{claimed_access_key, is_signed};
use crate::subject::{Subject, Verdict};

/// The checks that a server performs. The default performs all checks on all requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enforcement {
    /// Whether a request's access key is accepted without a valid signature.
    pub skips_authentication: bool,
    /// Whether every account has all permissions, except those of an administrator.
    pub skips_authorization: bool,
    /// `authenticationWhitelist`: the remoting requests that need no valid signature.
    pub unauthenticated: BTreeSet<RequestCode>,
    /// `authorizationWhitelist`: the remoting requests that need no permission.
    pub unauthorized: BTreeSet<RequestCode>,
}

/// The accounts of a server, with their plain rules and their policies.
pub struct Authorizer {
    pub(crate) trusted: Addresses,
    subjects: BTreeMap<Arc<str>, Subject>,
    /// The monitoring account, once for each of its keys.
    monitors: Vec<(Arc<str>, Subject)>,
    cluster: String,
    enforcement: Enforcement,
}

impl Authorizer {
    /// Indexes the accounts in `files`. A server that belongs to no cluster passes an empty name,
    /// which only `Cluster:*` and `*` match.
    ///
    /// # Errors
    /// Returns the first invalid account.
    pub fn new(
        files: &AclFiles,
        cluster: &str,
        enforcement: Enforcement,
    ) -> Result<Self, AclError> {
        let (acl, mut policies) = files.joined().0.load()?;
        let subjects = acl.accounts.into_iter().map(|(name, account)| {
            let subject = Subject::new(account, policies.remove(&name).unwrap_or_default());
            (name.into(), subject)
        });
        let (subjects, cluster) = (subjects.collect(), cluster.to_owned());
        Ok(Self { trusted: acl.trusted, subjects, monitors: Vec::new(), cluster, enforcement })
    }

    /// Accepts the read-only [`MONITOR_ACCOUNT`] with any of these secret keys.
    #[must_use]
    pub fn with_monitor_keys(self, keys: &[String]) -> Self {
        let monitors = keys.iter().map(|key| (Arc::from(MONITOR_ACCOUNT), monitor::subject(key)));
        Self { monitors: monitors.collect(), ..self }
    }

    /// Iterates over the access keys.
    pub fn access_keys(&self) -> impl Iterator<Item = &str> {
        self.subjects.keys().map(|name| &**name)
    }

    /// Verifies the signature of `request`, and returns its sender. The body is not parsed.
    ///
    /// # Errors
    /// Returns an error if the access key is missing or unknown, or the signature is invalid.
    pub fn authenticate(
        &self,
        request: &RemotingCommand,
        peer: IpAddr,
    ) -> Result<Principal<'_>, Denial> {
        let code = Some(request.request_code());
        let verify = |key: &str| is_signed(request, key);
        self.admit(claimed_access_key(request), verify, peer, code, is_delegated(request))
    }

    /// Verifies the signature of a gRPC call, and returns its sender.
    ///
    /// # Errors
    /// See [`Authorizer::authenticate`].
    pub fn authenticate_grpc(
        &self,
        authorization: &Authorization<'_>,
        date_time: &str,
        peer: IpAddr,
    ) -> Result<Principal<'_>, Denial> {
        let verify = |key: &str| authorization.is_valid(key, date_time);
        self.admit(authorization.access_key, verify, peer, None, false)
    }

    /// Returns the current permissions of a client that was authenticated earlier. `code` is the
    /// remoting request that is still in progress, whose white list entries then apply.
    ///
    /// # Errors
    /// Returns an error if the account has been deleted or disabled, or has a new secret key.
    pub fn resume(
        &self,
        login: &Login,
        code: Option<RequestCode>,
    ) -> Result<Principal<'_>, Denial> {
        let verify = |key: &str| login.secret_key.as_deref() == Some(key);
        self.admit(login.access_key(), verify, login.peer, code, login.is_delegated)
    }

    /// Returns the sender that claims `access_key`. `verify` checks its proof against a secret key.
    pub(crate) fn admit(
        &self,
        access_key: Option<&str>,
        mut verify: impl FnMut(&str) -> bool,
        peer: IpAddr,
        code: Option<RequestCode>,
        is_delegated: bool,
    ) -> Result<Principal<'_>, Denial> {
        let Self { enforcement, cluster, .. } = self;
        let is_listed = |list: &BTreeSet<RequestCode>| code.is_some_and(|it| list.contains(&it));
        let needs_no_proof =
            enforcement.skips_authentication || is_listed(&enforcement.unauthenticated);
        let needs_no_rule = enforcement.skips_authorization || is_listed(&enforcement.unauthorized);

        let found = access_key.and_then(|name| self.subjects.get_key_value(name));
        let found = found.or_else(|| {
            let mut monitors = self.monitors.iter().filter(|_| access_key == Some(MONITOR_ACCOUNT));
            let (name, subject) = monitors.find(|(_, subject)| verify(&subject.secret_key))?;
            Some((name, subject))
        });
        let found = found.filter(|(_, subject)| !subject.is_disabled);
        // Compute a signature even for an unknown account, so that timing does not reveal which
        // accounts exist.
        let is_signed = access_key.is_some() && verify(found.map_or("", |it| &it.1.secret_key));
        let is_on = |white_list: &Addresses| !is_delegated && white_list.contain(peer);
        let has_trusted_address = found.is_some_and(|(_, subject)| is_on(&subject.trusted));
        let account = found.filter(|_| is_signed || has_trusted_address || needs_no_proof);
        let is_trusted = has_trusted_address || is_on(&self.trusted);
        let needs_no_account = is_trusted || needs_no_proof && needs_no_rule;
        if account.is_none() && !needs_no_account {
            return Err(access_key.map_or(Denial::Anonymous, |it| Denial::WrongKey(it.to_owned())));
        }
        let subject = account.map(|it| it.1);
        let is_administrator = is_trusted || subject.is_some_and(|it| it.is_admin);
        let subject = subject.filter(|_| !is_trusted && !needs_no_rule);
        Ok(Principal { account, is_signed, subject, is_administrator, peer, is_delegated, cluster })
    }

    /// Returns true if the account exists and is an administrator.
    pub fn is_administrator(&self, access_key: &str) -> bool {
        self.subjects.get(access_key).is_some_and(|it| it.is_admin)
    }

    /// Evaluates one action of an account. Returns `None` if the account does not exist. If `peer`
    /// is `None`, white lists and rules with addresses do not apply.
    pub fn explain(
        &self,
        access_key: &str,
        target: &Target,
        action: Action,
        peer: Option<IpAddr>,
    ) -> Option<Explanation> {
        let subject = self.subjects.get(access_key)?;
        let is_in = |addresses: &Addresses| peer.is_some_and(|peer| addresses.contain(peer));
        let is_reply_topic = target.name.strip_suffix(message::topic::REPLY_SUFFIX)
            == Some(&self.cluster)
            && *target == Target::topic(&target.name);
        let verdict = match action {
            _ if is_in(&self.trusted) => Verdict::new(true, Cause::TrustedAddress),
            _ if subject.is_disabled => Verdict::new(false, Cause::Disabled),
            _ if is_in(&subject.trusted) => Verdict::new(true, Cause::TrustedAddress),
            _ if self.enforcement.skips_authorization => {
                Verdict::new(true, Cause::AuthorizationDisabled)
            }
            Action::Sub if is_reply_topic => subject.access_shared(target, action.into(), peer),
            Action::Pub | Action::Sub => subject.access(target, action.into(), peer),
            Action::Get | Action::List => {
                subject.inspect(target, (action, Actions::default()), peer)
            }
            Action::Create | Action::Update | Action::Delete => {
                subject.manage(target, action, peer)
            }
        };
        Some(verdict.explain(action))
    }
}
