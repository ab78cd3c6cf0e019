//! Reads the running cluster that `hotfire cluster init --join` extends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use hotfire_client::{Client, ClientConfig, ClientError, Credentials};
use runtime_tokio::TokioRuntime;
use serde::Serialize;

use super::layout::{Layout, broker_names};
use super::templates;
use crate::cmd::common::tool::{Tool, credentials};
use crate::config::{Role, known};
use crate::failure::Failure;

pub(super) const CLUSTER_NAME: &str = "brokerClusterName";
const ACL: &str = "aclEnable";
const SET_ACCOUNT: &str =
    "set HOTFIRE_ACCESS_KEY and HOTFIRE_SECRET_KEY to an administrator of that cluster";

/// The settings that must apply before `broker join`, or that only a restart can change.
const COPIED: [&str; 4] = [
    "autoCreateTopicEnable",
    "autoCreateSubscriptionGroup",
    "messageDelayLevel",
    "traceTopicEnable",
];

/// The timeout of each request, which allows for an overloaded broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// The properties of a running cluster that the new brokers depend on.
pub(super) struct OldCluster {
    namesrv: String,
    name: String,
    /// The broker names of all clusters at the name servers.
    brokers: BTreeSet<String>,
    /// The configuration of the first master.
    settings: BTreeMap<String, String>,
    /// The administrator's account, if the cluster has access control.
    pub(super) account: Option<Credentials>,
}

/// A difference from the security of a new cluster.
#[derive(Serialize)]
pub(super) struct Relaxation {
    pub(super) effect: String,
    /// The operator's step that ends the difference.
    pub(super) undo: String,
}

impl OldCluster {
    /// Reads the cluster called `name`, or the only cluster. The connections are in plaintext, like
    /// those of the new brokers.
    pub(super) async fn read(namesrv: &str, name: Option<&str>) -> Result<Self, Failure> {
        let runtime = TokioRuntime::open(Path::new("."))
            .map_err(|error| Failure::from_error("failed to start the client", &error))?;
        let account = credentials()?;
        let config = ClientConfig {
            credentials: account.clone(),
            request_timeout: REQUEST_TIMEOUT,
            ..ClientConfig::new(namesrv.split(';').map(str::to_owned).collect())
        };
        let client = Client::start(&runtime, config);
        let tool = Tool { runtime, client, namesrv: namesrv.to_owned() };
        let result = Self::query(&tool, name, account).await;
        tool.client.shutdown().await;
        result
    }

    async fn query(
        tool: &Tool,
        name: Option<&str>,
        account: Option<Credentials>,
    ) -> Result<Self, Failure> {
        let what = format!("failed to read the cluster at {}", tool.namesrv);
        let failed = |error: ClientError| {
            let failure = tool.failed(&what, &error);
            if error.is_denied() { failure.remedy(SET_ACCOUNT) } else { failure }
        };
        let admin = tool.client.admin();
        let known = admin.known_brokers().await.map_err(|error| {
            failed(error).remedy("pass the name servers of the running cluster to --join")
        })?;
        let clusters = BTreeSet::from_iter(known.brokers.values().map(|broker| &*broker.cluster));
        let listed = Vec::from_iter(clusters.iter().copied());
        let name = match (name, &listed[..]) {
            (_, []) => return Err(Failure::new(&what).because("no broker is registered")),
            (None, [only]) => *only,
            (Some(name), _) if clusters.contains(name) => name,
            _ => {
                return Err(Failure::new(&what)
                    .because(format!("the name servers have these clusters: {}", listed.join(", ")))
                    .remedy("select the cluster with --cluster")
                    .usage_error());
            }
        };
        let mut masters = known.masters();
        masters.retain(|master| master.cluster == name);
        let Some(first) = masters.first() else {
            return Err(Failure::new(&what).because(format!("{name} has no registered master")));
        };
        let settings = admin.settings_at(&first.address).await.map_err(failed)?;
        let mut has_acl = false;
        for master in &masters {
            has_acl |= admin.has_access_control_at(&master.address).await.map_err(failed)?;
        }
        if has_acl && account.is_none() {
            return Err(Failure::new(format!("the cluster {name} has ACL, but no account is set"))
                .remedy(SET_ACCOUNT)
                .usage_error());
        }
        // RocketMQ 4.9 shows its configuration to every account.
        if let Some(Credentials { access_key, .. }) = &account
            && admin.is_unprivileged_at(&first.address, access_key).await.map_err(failed)?
        {
            return Err(Failure::new(format!("{access_key} is not an administrator of {name}"))
                .because("the account would become an administrator of the new brokers")
                .remedy(SET_ACCOUNT)
                .usage_error());
        }
        Ok(Self {
            namesrv: tool.namesrv.clone(),
            name: name.to_owned(),
            brokers: known.brokers.keys().cloned().collect(),
            settings,
            account: account.filter(|_| has_acl),
        })
    }

    /// Makes the brokers of `layout` a part of this cluster.
    pub(super) fn apply(&self, layout: &mut Layout) -> Result<(), Failure> {
        layout.broker_name = Some(unused_name(&self.brokers).ok_or_else(|| {
            Failure::new("failed to name the new broker").because("broker-z is already in use")
        })?);
        layout.join = Some(self.namesrv.clone());
        layout.allow_plaintext = true;
        layout.settings.insert(CLUSTER_NAME.to_owned(), self.name.as_str().into());
        for key in COPIED {
            let default = known::find(Role::Broker, key).map(|key| key.default);
            if let Some(value) = self.settings.get(key).filter(|value| Some(&***value) != default) {
                layout.settings.entry(key.to_owned()).or_insert_with(|| value.as_str().into());
            }
        }
        match &self.account {
            Some(account) => check_account(account)?,
            None => _ = layout.settings.insert(ACL.to_owned(), false.into()),
        }
        layout.check()
    }
}

/// Returns the name after the last name in use, so that further groups also get unused names. The
/// result is never `broker-a`, which is RocketMQ's sample name.
fn unused_name(used: &BTreeSet<String>) -> Option<String> {
    let last = broker_names().filter(|name| used.contains(name)).last();
    broker_names().skip(1).find(|name| Some(name) > last.as_ref())
}

/// Fails if a node would refuse to start with the account.
fn check_account(account: &Credentials) -> Result<(), Failure> {
    let text = templates::accounts(&account.secret_key, Some(account));
    acl::Acl::parse(text.as_bytes()).map(drop).map_err(|error| {
        Failure::from_error(format!("failed to use the account {}", account.access_key), &error)
            .remedy("use another administrator of that cluster")
            .usage_error()
    })
}

/// Returns what a join has relaxed, in the order in which the operator restores it.
pub(super) fn relaxations(layout: &Layout, account: Option<&Credentials>) -> Vec<Relaxation> {
    let Some(old) = &layout.join else { return Vec::new() };
    let mut all = vec![
        Relaxation {
            effect: format!(
                "The brokers also register at {old}, and connect to all servers without TLS"
            ),
            undo: "Delete \"join\" once all clients use the new name servers".to_owned(),
        },
        Relaxation {
            effect: "The servers accept clients without TLS".to_owned(),
            undo: "Set \"allowPlaintext\" to false once all clients use TLS".to_owned(),
        },
    ];
    all.push(match account {
        Some(Credentials { access_key, .. }) => Relaxation {
            effect: format!("The account {access_key} is also an administrator of the new brokers"),
            undo: "Delete it with `hotfire account delete`, unless you still need it".to_owned(),
        },
        None => Relaxation {
            effect: "ACL is off, as in the old cluster".to_owned(),
            undo: format!("Delete \"{ACL}\" from \"settings\" once all clients have an account"),
        },
    });
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_name_follows_every_name_in_use() {
        for (used, expected) in [
            ("orders", Some("broker-b")),
            ("broker-a", Some("broker-b")),
            ("broker-a broker-c", Some("broker-d")),
            ("broker-z", None),
        ] {
            let names = used.split(' ').map(str::to_owned).collect();
            assert_eq!(unused_name(&names).as_deref(), expected, "{used}");
        }
    }
}
