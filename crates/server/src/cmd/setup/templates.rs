//! The text of the generated configuration files.

use acl::GeneratedFile;
use hotfire_client::Credentials;
use server_config::properties::with_value;

use super::files::{BROKER_CONF, Contents, GATEWAY_CONF, IDENTITY, NAMESRV_CONF};
use super::host::Host;
use super::layout::{GATEWAY_PORT, Layout, Member, OPERATOR, Server, broker_names};

const AUTHENTICATION: &str = "
# Clients need an account. Only servers with the secret can register, replicate and vote.
aclEnable=true
aclFile=plain_acl.yml
clusterSecretFile=cluster.secret
";

/// Returns the configuration files of a server.
pub(super) fn configuration(layout: &Layout, server: &Server) -> Contents {
    let host = &server.host;
    let Some(member) = &server.member else { return vec![(GATEWAY_CONF, gateway(layout, host))] };
    let mut text = broker(layout, member, host);
    if layout.join.is_some() {
        // RocketMQ's name servers have no certificate from this CA, and do not support write names.
        text = with_value(&text, "tls.enable", Some("false"));
        text = with_value(&text, "dLegerWriteNames", Some("false"));
        text = with_value(&text, "waitForJoin", Some("true"));
        // These keys would cause a warning that recommends tls.enable=true.
        for key in
            ["tls.client.authServer", "tls.client.verifyHostname", "tls.client.trustCertPath"]
        {
            text = with_value(&text, key, None);
        }
    }
    for (key, value) in layout.settings() {
        text = with_value(&text, key, Some(&value));
    }
    let mut contents = vec![(BROKER_CONF, text)];
    if member.broker == layout.first_broker() {
        contents.push((NAMESRV_CONF, namesrv(layout, host)));
    }
    contents
}

fn network(layout: &Layout, host: &Host) -> String {
    let mode = if layout.allow_plaintext { "permissive" } else { "enforcing" };
    format!(
        "\
# `hotfire node` runs in this directory, so relative paths start here. After an edit, run
# `hotfire config check` in this directory. `hotfire config` lists all keys.

# The local address. The metrics port needs no account.
bindAddress={host}
metricsPromExporterHost={host}

# enforcing accepts only TLS, and permissive also accepts plaintext.
tls.server.mode={mode}
tls.server.certPath={IDENTITY}
tls.server.keyPath={IDENTITY}
# Ignore /etc/rocketmq/tls.properties, which would override this file.
tls.config.file=/dev/null

# Connections to other servers use verified TLS.
tls.enable=true
tls.client.authServer=true
tls.client.verifyHostname=true
tls.client.trustCertPath=ca.pem
"
    )
}

fn namesrv(layout: &Layout, host: &Host) -> String {
    network(layout, host) + AUTHENTICATION
}

/// The replica group comes last, so that `hotfire node` refuses a truncated copy.
fn broker(layout: &Layout, member: &Member, host: &Host) -> String {
    let Member { broker, number } = member;
    let network = network(layout, host);
    let site = layout.sites.of(host);
    let namesrv = layout.registered_namesrv(site);
    let site = site.map(|name| format!("siteName={name}\n")).unwrap_or_default();
    let peers = layout.peers(broker);
    let gateways = layout.gateway_sources.join(",");
    format!(
        "{network}{AUTHENTICATION}
# The name and the address that clients receive from the name servers.
brokerName={broker}
brokerIP1={host}
namesrvAddr={namesrv}
grpcServerPort=8081

# The messages and the name server's data. `hotfire node --data` overrides this path.
storePathRootDir=data

# Acknowledge a send after a quorum has flushed it, and store a retried send only once.
flushDiskType=SYNC_FLUSH
duplicateSendWindow=60000

# After a stop request, keep serving until the clients have refreshed their routes.
shutdownDrainTime=35000

# The gateways and load balancers that may report a client's address.
proxyProtocolTrustedAddresses={gateways}

# The replica group.
{site}enableDLegerCommitLog=true
dLegerPeers={peers}
dLegerSelfId=n{number}
"
    )
}

fn gateway(layout: &Layout, host: &Host) -> String {
    let network = network(layout, host);
    let namesrv = layout.namesrv();
    let address = host.with_port(GATEWAY_PORT);
    let adds_brokers = layout.gateway_auto_add_brokers || !layout.groups.is_empty();
    let auto_add = if adds_brokers { "gatewayAutoAddBrokers=true\n" } else { "" };
    // A broker's port follows from its letter, so the ports of the earlier names stay reserved.
    let first = layout.first_broker();
    let reserved = "-,".repeat(broker_names().take_while(|name| name != first).count());
    format!(
        "{network}
namesrvAddr={namesrv}
gatewayBrokerNames={reserved}{first}
{auto_add}
# The address that applications use. With a load balancer, enter its address.
gatewayAdvertiseAddress={address}
"
    )
}

/// Returns the account file with the operator, and with the administrator of a joined cluster.
pub(super) fn accounts(secret: &str, joined: Option<&Credentials>) -> String {
    let mut text = "accounts:\n".to_owned();
    text += &administrator(OPERATOR, secret);
    if let Some(account) = joined.filter(|account| account.access_key != OPERATOR) {
        let name = serde_json::Value::from(account.access_key.as_str()).to_string();
        text += &administrator(&name, &account.secret_key);
    }
    // The node reports a key that YAML cannot represent.
    let checksum = GeneratedFile::checksum_line(&text).unwrap_or_default();
    format!(
        "\
# The first accounts of a new cluster. Change accounts with `hotfire account`. Copying this file to a
# host again undoes no change, unless you have edited the file.
{checksum}
{text}"
    )
}

fn administrator(name: &str, secret: &str) -> String {
    let secret = serde_json::Value::from(secret);
    format!(
        "\
- accessKey: {name}
  secretKey: {secret}
  admin: true
  defaultTopicPerm: PUB|SUB
  defaultGroupPerm: SUB
"
    )
}

/// Returns the TLS settings of the command-line tools as TOML, which can quote any path. In a
/// `saved` file, only the path of the CA changes, because the directory may have moved.
pub(super) fn client(ca_path: &str, saved: Option<&str>) -> String {
    let trust = format!("trustCertPath = {}", serde_json::Value::from(ca_path));
    let Some(saved) = saved else {
        return format!("[tls.client]\nauthServer = true\nverifyHostname = true\n{trust}\n");
    };
    let is_generated =
        |line: &&str| line.starts_with("trustCertPath") && line.contains("operator/ca.pem");
    saved
        .lines()
        .find(is_generated)
        .map_or_else(|| saved.to_owned(), |line| saved.replace(line, &trust))
}
