//! Registers the broker and its topics with each name server independently.
//!
//! A *full registration* contains every topic, and is sent periodically and on every new
//! connection. In between, an *increment* contains only the changed topics, so the cost of creating
//! a topic does not depend on the number of topics.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster_auth::AuthFailure;
use message::{permission, topic};
use protocol::body::{
    DataVersion, DecommissionState, KvTable, RegisterBrokerBody, TopicConfig,
    TopicConfigSerializeWrapper,
};
use protocol::header::{
    QueryDataVersionRequestHeader, QueryDataVersionResponseHeader, RegisterBrokerRequestHeader,
    RegisterBrokerResponseHeader, UnregisterBrokerRequestHeader,
};
use protocol::known_brokers::{
    CATCHING_UP_FIELD, KnownLog, LISTED_LEADER_FIELD, LOG_FIELD, MEMBERS_FIELD, SERVES_ALONE_FIELD,
    UNUSED_LOG_FIELD,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, RemotingError};
use runtime::Monotonic;
use runtime::sync::{Either, Stop, race};

use crate::base::BrokerConfig;
use crate::log::deref_to_replica;
use crate::services::cluster::log_reports::LogReports;
use crate::services::cluster::name_servers::{NameServer, NameServers};
use crate::services::cluster::{addresses, namesrv_auth, standby};
use crate::services::metadata::Tables;

/// The initial backoff after a failed registration. After a rejection, it doubles up to the registration
/// interval.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);

/// The longest backoff after a failed connection, because a restarted name server has no routes.
const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(2);
/// The registration interval of a slave that has ACL and does not know its master yet.
const MASTER_SEARCH_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum size in bytes of the topics in one registration. A frame above 16 MiB closes the
/// connection, so a larger table is sent in parts, which the name server merges.
const PART_BYTES_MAX: usize = 8 << 20;

/// The timeout for unregistering from one name server.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Registers one role of the broker with the name servers.
pub(crate) struct Registrar {
    pub(crate) tables: Arc<Tables>,
    pub(crate) servers: NameServers,
    pub(crate) log_reports: LogReports,
    /// With ACL, signalled when the accounts are current for the first time since startup.
    pub(crate) accounts_confirmed: Option<Stop>,
}

deref_to_replica!(Registrar.tables);

impl Registrar {
    /// Returns true unless this role stays out of the routes on purpose.
    pub(crate) fn must_register(&self) -> bool {
        !is_withdrawn(self) && self.lacks_majority().is_none()
    }
}

/// A successful registration, on which the next increment builds.
struct Registered {
    /// The connection on which the registration started. A name server drops a broker when its
    /// connection closes, so everything must be registered again once this connection has closed.
    connection: Connection,
    /// The value of `Machine::topics_changed` that the registration includes.
    changes: u64,
    /// The data version of the last full registration.
    data_version: DataVersion,
    /// The broker permission that masked the topics of the last full registration.
    permission: u32,
    /// Whether the last full registration omitted the system topics because of `waitForJoin`.
    waits_for_join: bool,
    /// When the next full registration is due. Increments do not postpone it.
    full_due: Monotonic,
    /// Whether the name server keeps the topics that a registration omits, if known.
    merges_topics: Option<bool>,
}

/// Keeps the broker registered with `server` until shutdown. Registers periodically
/// (every 30 s by default), whenever a topic changes, and whenever the connection breaks, because a
/// restarted name server has no state.
pub(crate) async fn keep_registered(service: &Registrar, client: &Client, server: &NameServer) {
    let address = &server.address;
    let interval = Duration::from_millis(service.config().register_interval_ms);
    let first_retry = INITIAL_BACKOFF.min(interval);
    let mut retry = first_retry;
    let mut must_unregister = service.tables.are_new;
    let mut previous = None;
    let mut silent = String::new();
    let mut next_warning = service.clock.monotonic();
    loop {
        if is_withdrawn(service) {
            return withdraw(service, client, server).await;
        }
        let (standing, catch_up) = (standing(service), pending_catch_up(service));
        let registering = async {
            // Without a quorum, another replica may already be registered as the leader.
            while service.lacks_majority().is_some() {
                service.clock.sleep(first_retry).await;
            }
            if must_unregister {
                unregister(service, client, server).await?;
            }
            register(service, client, server, previous.take(), &silent).await
        };
        let Either::Right(registered) = race(service.draining.stopped(), registering).await else {
            return;
        };
        let backoff = match registered {
            _ if is_withdrawn(service) => continue,
            Ok(registered) => {
                let (changes, connection) = (registered.changes, registered.connection.clone());
                server.topics_version.raise_to(changes);
                server.set_connection(Some(connection.clone()));
                must_unregister = false;
                retry = first_retry;
                let full_due = service.clock.sleep_until(registered.full_due);
                previous = Some(registered);
                tokio::select! {
                    biased;
                    () = service.draining.stopped() => {}
                    _ = service.machine.topics_changed.wait(changes + 1) => {}
                    () = service.leaving.stopped(), if !service.is_leader() => {}
                    _ = connection.closed() => {}
                    () = full_due => {}
                    // A registration has a longer timeout, and replaces a connection that is dead.
                    _ = server.silences.wait(server.silences.reached() + 1) => previous = None,
                    () = standing_changed(service, &standing) => previous = None,
                    () = caught_up(catch_up) => previous = None,
                    // Force a full registration even though the topics are unchanged.
                    ids = unreachable_replicas_changed(service, &silent) => {
                        (previous, silent) = (None, ids);
                    }
                }
                Duration::ZERO
            }
            Err(error) => {
                server.set_connection(None);
                let backoff = match error {
                    RegisterError::Remoting(
                        RemotingError::Connect { .. } | RemotingError::Timeout { .. },
                    ) => retry.min(RECONNECT_BACKOFF_MAX),
                    _ => retry,
                };
                if retry == first_retry || service.clock.monotonic() >= next_warning {
                    next_warning = service.clock.monotonic() + retry;
                    tracing::warn!(namesrv = %address, %error, "failed to register with the name server; retrying");
                }
                retry = (retry * 2).min(interval);
                backoff
            }
        };
        if !service.sleep(backoff).await || service.draining.is_stopped() {
            return;
        }
    }
}

/// Returns true if this role must stay out of the routes from now on.
fn is_withdrawn(service: &Registrar) -> bool {
    if service.decommission_state() == DecommissionState::Done {
        return true;
    }
    service.leaving.is_stopped() && !service.is_leader()
}

/// Removes the broker from the routes of `server`, while the broker keeps running.
async fn withdraw(service: &Registrar, client: &Client, server: &NameServer) {
    if service.decommission_state() == DecommissionState::Done {
        tracing::warn!(namesrv = %server.address, "the broker is decommissioned, so it stays unregistered");
    }
    server.topics_version.close("the broker has left the routes");
    server.set_connection(None);
    let unregistered = race(service.draining.stopped(), unregister(service, client, server)).await;
    if let Either::Right(Err(error)) = unregistered {
        tracing::warn!(namesrv = %server.address, %error, "failed to unregister; disconnecting");
        // A name server also drops a broker when its connection closes.
        client.close_connection(&server.address);
    }
}

/// Returns the permission that masks the topics in the routes. A replica group stays writable
/// during a drain, because its keys would otherwise move to other queues.
fn route_permission(service: &Registrar) -> u32 {
    let config = service.config();
    let is_read_only = service.leaving.is_stopped() && config.peers.is_none();
    let is_read_only = is_read_only || service.decommission_state() != DecommissionState::Off;
    if is_read_only { config.permission & !permission::WRITE } else { config.permission }
}

/// On an elected leader with `dLegerWriteNames`, returns the comma-separated broker IDs of the
/// replicas that are not following it, or whose client port it cannot reach.
fn unreachable_replicas(service: &Registrar) -> Option<String> {
    let has_write_names = service.config().peers.as_ref()?.write_names;
    let status = service.ha.as_ref()?.status();
    let ids = status.members.iter().map(|member| member.id as i64);
    let blocked = service.machine.blocked_followers.lock().clone();
    let silent = ids.filter(|id| {
        blocked.contains_key(id) || status.replicas.iter().all(|replica| replica.id != *id)
    });
    let silent: Vec<String> = silent.map(|id| id.to_string()).collect();
    (has_write_names && status.leads).then(|| silent.join(","))
}

/// Waits until the set of unreachable replicas differs from `reported`, and returns the new set.
/// The set must be the same in two consecutive polls, because no replica is connected right after
/// an election.
async fn unreachable_replicas_changed(service: &Registrar, reported: &str) -> String {
    let mut last = None;
    while let Some(silent) = unreachable_replicas(service) {
        if silent != reported && last.as_ref() == Some(&silent) {
            return silent;
        }
        last = Some(silent);
        service.clock.sleep(service.config().ha_intervals()[1] / 2).await;
    }
    std::future::pending().await
}

/// On an elected leader, returns the comma-separated broker IDs of all members except the standby.
fn member_ids(service: &Registrar) -> Option<String> {
    let election = service.ha.as_ref()?.election().filter(|_| service.is_leader())?;
    let ids = election.members().into_iter().map(|member| member.id).chain([election.id()]);
    let standby = standby::members(service);
    let ids = ids.filter(|id| !standby.contains(id));
    Some(Vec::from_iter(ids.map(|id| id.to_string())).join(","))
}

/// Returns the fields of a registration that change with replication instead of with the topics.
fn standing(service: &Registrar) -> Option<String> {
    member_ids(service).or_else(|| can_serve_alone(service).then(String::new))
}

async fn standing_changed(service: &Registrar, reported: &Option<String>) {
    // Only an elected leader and a slave have such fields.
    if service.is_leader() != service.config().peers.is_some() {
        return std::future::pending().await;
    }
    while standing(service) == *reported {
        service.clock.sleep(INITIAL_BACKOFF).await;
    }
}

/// Returns the signal until which this follower rejects the sends to a write name, if it still does.
fn pending_catch_up(service: &Registrar) -> Option<&Stop> {
    let is_follower = !service.is_leader() && service.config().peers.is_some();
    service.accounts_confirmed.as_ref().filter(|confirmed| is_follower && !confirmed.is_stopped())
}

/// Waits for the result of [`pending_catch_up`]. Never returns if there is none.
async fn caught_up(pending: Option<&Stop>) {
    match pending {
        Some(confirmed) => confirmed.stopped().await,
        None => std::future::pending().await,
    }
}

/// Returns true if this slave of a pair can serve its topics while no master is registered.
fn can_serve_alone(service: &Registrar) -> bool {
    let is_slave = !service.is_leader() && service.config().peers.is_none();
    is_slave
        && service.ha.as_ref().is_some_and(|ha| {
            ha.defect().is_none()
                && ha.status().master.is_none_or(|(_, is_connected)| !is_connected)
        })
}

/// The reason why a registration failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegisterError {
    #[error(transparent)]
    Remoting(#[from] RemotingError),
    #[error("rejected with code {code}: {remark}")]
    Refused { code: ResponseCode, remark: String },
}

/// Sends `server` an increment to the `previous` registration if possible, and otherwise a full
/// registration.
async fn register(
    service: &Registrar,
    client: &Client,
    server: &NameServer,
    previous: Option<Registered>,
    silent: &str,
) -> Result<Registered, RegisterError> {
    let address = &server.address;
    let connection = connect(service, client, server).await?;
    // Read the version before the topics, so that a concurrent change is registered afterwards.
    let (changes, permission) =
        (service.machine.topics_changed.reached(), route_permission(service));
    let previous = previous.filter(|previous| previous.connection.id() == connection.id());
    let is_registered = previous.is_some();
    let mut merges_topics = previous.as_ref().and_then(|previous| previous.merges_topics);
    if let Some(previous) = previous
        && previous.permission == permission
        && previous.waits_for_join == service.waits_for_join()
        && service.clock.monotonic() < previous.full_due
        && let Some(changed) = service.machine.topics_changed_since(previous.changes)
    {
        if merges_topics.is_none() {
            merges_topics = Some(query_merges_topics(service, client, address).await);
        }
        if merges_topics == Some(true) {
            let names: Vec<String> = changed.iter().map(|it| it.topic_name.clone()).collect();
            // A deletion leaves nothing to send, because a registration never removes a topic.
            if !names.is_empty() {
                let topics = increment(&changed, placeholder(previous.data_version, changes));
                let parts = parts(topics, permission, PART_BYTES_MAX);
                send_parts(service, client, server, parts, silent, Some(&names)).await?;
            }
            return Ok(Registered { changes, merges_topics, ..previous });
        }
    }
    let mut topics = service.state().topics.to_wrapper();
    let waits_for_join = omit_shared_topics(&mut topics, &service.config());
    let data_version = topics.data_version;
    // The permission must be as new as the version, because a name server ignores a repeated version.
    let permission = route_permission(service);
    if service.role.id != 0 {
        // A name server ignores a follower's topics but records their version. After a promotion,
        // RocketMQ's name server would therefore ignore the topics again if the version were equal.
        topics.data_version = placeholder(data_version, changes);
    }
    let parts = parts(topics, permission, PART_BYTES_MAX);
    let is_current = match &parts[..] {
        [_, .., last] if is_registered => {
            is_known(service, client, address, last.data_version).await?
        }
        _ => false,
    };
    if !is_current && send_parts(service, client, server, parts, silent, None).await? {
        merges_topics = Some(true);
    }
    let full_due = service.clock.monotonic() + full_interval(service);
    Ok(Registered {
        connection,
        changes,
        data_version,
        permission,
        waits_for_join,
        full_due,
        merges_topics,
    })
}

/// Removes the system topics that clients use on any broker, and returns true, if the broker waits for its
/// join. Their routes would send proxies, traces, replies and the first message of a new topic to a
/// broker that has no accounts yet.
fn omit_shared_topics(topics: &mut TopicConfigSerializeWrapper, config: &BrokerConfig) -> bool {
    let table = &mut topics.topic_config_table;
    if !config.wait_for_join || table.contains_key(&config.cluster) {
        return false;
    }
    // The other system topics stay, because RocketMQ 5 rejects a first registration with only one topic.
    for name in [topic::AUTO_CREATE, topic::TRACE, &topic::reply(&config.cluster)] {
        table.remove(name);
    }
    true
}

/// Returns the time until the next full registration. A master with ACL denies a slave's query for
/// its replication address, so the slave learns that address only from a registration.
fn full_interval(service: &Registrar) -> Duration {
    let config = service.config();
    let interval = Duration::from_millis(config.register_interval_ms);
    let lacks_master = config.acl_file.is_some()
        && config.peers.is_none()
        && !service.is_leader()
        && service.ha.as_ref().is_some_and(|ha| ha.status().master.is_none());
    if lacks_master { interval.min(MASTER_SEARCH_INTERVAL) } else { interval }
}

/// Returns a data version that is unique to `changes`, and that differs from every real version and
/// from the placeholders of [`parts`]. A name server that has recorded it therefore applies the next
/// full registration, which also restores the topics that were deleted from the name server alone.
fn placeholder(version: DataVersion, changes: u64) -> DataVersion {
    DataVersion { counter: i64::from(i32::MIN).saturating_sub_unsigned(changes), ..version }
}

/// Builds a topic table that contains only the `changed` topics.
fn increment(
    changed: &[Arc<TopicConfig>],
    data_version: DataVersion,
) -> TopicConfigSerializeWrapper {
    let entries = changed.iter().map(|topic| (topic.topic_name.clone(), (**topic).clone()));
    TopicConfigSerializeWrapper { topic_config_table: entries.collect(), data_version }
}

/// Returns true if the name server's settings show that it keeps the topics that a registration
/// omits. RocketMQ 5 can be configured to delete them.
async fn query_merges_topics(service: &Registrar, client: &Client, address: &str) -> bool {
    let request = RemotingCommand::request_without_header(RequestCode::GET_NAMESRV_CONFIG);
    let reply = request_ok(client, address, request, timeout(&service.config())).await;
    reply.is_ok_and(|reply| {
        !String::from_utf8_lossy(&reply.body).contains("deleteTopicWithBrokerRegistration=true")
    })
}

/// Sends one registration request for each part. `only` names the topics of an increment.
///
/// Returns true if the name server reports that it keeps the topics that a registration omits.
async fn send_parts(
    service: &Registrar,
    client: &Client,
    server: &NameServer,
    parts: Vec<TopicConfigSerializeWrapper>,
    silent: &str,
    only: Option<&[String]>,
) -> Result<bool, RegisterError> {
    let address = &server.address;
    let mut merges_topics = false;
    for part in parts {
        let body = RegisterBrokerBody {
            filter_server_list: Vec::new(),
            topic_config_serialize_wrapper: part,
        }
        .encode();
        let header = RegisterBrokerRequestHeader {
            broker_name: service.name.clone(),
            broker_addr: advertised_address(&service.config(), &service.advertised),
            cluster_name: service.cluster.clone(),
            ha_server_addr: ha_address(service),
            broker_id: service.role.id,
            compressed: false,
            body_crc32: RegisterBrokerBody::crc32(&body),
            heartbeat_timeout_millis: None,
            enable_acting_master: None,
        };
        let mut request = RemotingCommand::request(RequestCode::REGISTER_BROKER, &header);
        // RocketMQ's name servers ignore these extra fields.
        let epoch = service.ha.as_ref().map_or(0, |ha| ha.epoch());
        if epoch > 0 {
            request.ext_fields.insert("epoch", epoch.to_string());
        }
        if let Some(peers) = &service.config().peers {
            let count = if peers.write_names { protocol::route::WRITE_NAMES } else { 0 };
            request.ext_fields.insert("writeNames", count.to_string());
        }
        if let Some(ids) = member_ids(service) {
            request.ext_fields.insert(MEMBERS_FIELD, ids);
        }
        if can_serve_alone(service) {
            request.ext_fields.insert(SERVES_ALONE_FIELD, "true");
        }
        if pending_catch_up(service).is_some() {
            request.ext_fields.insert(CATCHING_UP_FIELD, "true");
        }
        if !silent.is_empty() {
            request.ext_fields.insert("silentIds", silent.to_owned());
        }
        if let Some(log_id) = service.role.log_id.clone() {
            let is_pair = service.ha.as_ref().is_some_and(ha::Ha::has_had_slaves);
            let log = KnownLog::new(
                log_id,
                if is_pair { epoch } else { 0 },
                service.config().configured_id,
            );
            request.ext_fields.insert(LOG_FIELD, log.to_string());
            if service.role_start == 0 && service.store.visible().reached() == 0 {
                request.ext_fields.insert(UNUSED_LOG_FIELD, "true");
            }
        }
        let reply =
            client.request(address, request.with_body(body), timeout(&service.config())).await?;
        if let Some(ha) = &service.ha
            && let Some(later) = reply.ext_fields.get(LOG_FIELD).and_then(KnownLog::parse)
        {
            ha.yield_to_epoch(later.epoch, later.free_id).await;
        }
        report_listed_leader(service, &reply);
        let reply = require_success(reply)?;
        service.log_reports.record(&reply, service.clock.monotonic());
        if let Some(remark) = reply.remark.as_ref().filter(|remark| !remark.is_empty()) {
            tracing::warn!(namesrv = %address, "registered with a warning: {remark}");
        }
        if let (Some(ha), Ok(known)) =
            (service.ha.as_ref(), reply.header::<RegisterBrokerResponseHeader>())
        {
            ha.set_master_hint(known.ha_server_addr.as_deref().unwrap_or_default());
        }
        // If name servers disagree about which topics are ordered, the first name server wins.
        if service.servers.is_first(server) && !reply.body.is_empty() {
            apply_ordered_topics(service, &reply, only);
        }
        merges_topics = reply.ext_fields.get("mergesTopics") == Some("true");
    }
    Ok(merges_topics)
}

/// Passes the leader that a name server lists to the election, if the group has a standby.
fn report_listed_leader(service: &Registrar, reply: &RemotingCommand) {
    let listed = reply.ext_fields.get(LISTED_LEADER_FIELD).and_then(|text| text.split_once(' '));
    if let Some((epoch, address)) = listed.filter(|_| !service.config().site.is_empty())
        && let Ok(epoch) = epoch.parse()
        && let Some(election) = service.ha.as_ref().and_then(ha::Ha::election)
    {
        election.observe_listed_leader(address, epoch);
    }
}

/// Returns the connection to `server`, after authenticating it if the cluster has a secret.
///
/// Only the name server enforces the secret. A broker also registers with a name server that has no
/// secret, because RocketMQ's name servers support none and the registration reveals no messages.
async fn connect(
    service: &Registrar,
    client: &Client,
    server: &NameServer,
) -> Result<Connection, RemotingError> {
    let connection = client.connection(&server.address).await?;
    let Some(secret) = &service.config().cluster_secret.clone() else { return Ok(connection) };
    if server.has_authenticated(&connection) {
        return Ok(connection);
    }
    let (rng, timeout) = (&service.servers.nonces, timeout(&service.config()));
    let handshake = namesrv_auth::authenticate(client, &server.address, secret, rng, timeout);
    let rocketmq = namesrv_auth::detect_rocketmq(client, &server.address, &service.clock, timeout);
    let result = match race(handshake, Box::pin(rocketmq)).await {
        Either::Left(result) => result?,
        Either::Right(()) => Err(AuthFailure::Missing),
    };
    if let Err(cause) = result {
        server.auth_failures.report(service.clock.monotonic(), &server.address, cause, false);
    }
    // A mismatch is retried and logged at every registration, because it is a configuration error.
    if result != Err(AuthFailure::Mismatch) {
        server.set_authenticated(&connection);
    }
    Ok(connection)
}

/// Applies the name server's cluster-wide list of ordered topics to the topics in `only`, or to
/// all topics. A failure does not fail the registration.
fn apply_ordered_topics(service: &Registrar, reply: &RemotingCommand, only: Option<&[String]>) {
    let set = match KvTable::decode(&reply.body) {
        Ok(ordered) => service.tables.set_orders(&ordered, only),
        Err(error) => Err(error.into()),
    };
    if let Err(refusal) = set {
        tracing::warn!(
            cause = refusal.remark,
            "failed to apply the name server's list of ordered topics"
        );
    }
}

/// Returns true if the name server has this version of the broker's topics. The query also acts as
/// a heartbeat.
async fn is_known(
    service: &Registrar,
    client: &Client,
    address: &str,
    version: DataVersion,
) -> Result<bool, RegisterError> {
    let header = QueryDataVersionRequestHeader {
        broker_name: service.name.clone(),
        broker_addr: advertised_address(&service.config(), &service.advertised),
        cluster_name: service.cluster.clone(),
        broker_id: service.role.id,
    };
    let request = RemotingCommand::request(RequestCode::QUERY_DATA_VERSION, &header);
    let reply = request_ok(
        client,
        address,
        request.with_body(version.encode()),
        timeout(&service.config()),
    )
    .await?;
    let header = reply.header::<QueryDataVersionResponseHeader>();
    Ok(header.is_ok_and(|header| !header.changed))
}

/// Masks the topics' permissions with the broker's `permission`, and splits the table into parts of
/// at most `bytes_max`.
///
/// A name server processes a registration only if its version has changed, and never removes topics
/// that are missing from it. Every part except the last therefore has a unique placeholder version.
fn parts(
    mut topics: TopicConfigSerializeWrapper,
    permission: u32,
    bytes_max: usize,
) -> Vec<TopicConfigSerializeWrapper> {
    if !permission::is_readable(permission) || !permission::is_writable(permission) {
        for topic in topics.topic_config_table.values_mut() {
            topic.perm &= permission;
        }
        // Each mask needs its own version, because a restart can change only the mask.
        let removed = !permission & (permission::READ | permission::WRITE);
        topics.data_version.timestamp += i64::from(removed);
    }
    // The size of the key, the value and the JSON punctuation.
    let len = |topic: &TopicConfig| topic.encode().len() + topic.topic_name.len() + 4;
    let mut parts = vec![TopicConfigSerializeWrapper::default()];
    let mut bytes = 0;
    for (name, topic) in topics.topic_config_table {
        let more = len(&topic);
        if bytes > 0 && bytes + more > bytes_max {
            parts.push(TopicConfigSerializeWrapper::default());
            bytes = 0;
        }
        bytes += more;
        if let Some(part) = parts.last_mut() {
            part.topic_config_table.insert(name, topic);
        }
    }
    let last = parts.len() - 1;
    for (number, part) in parts.iter_mut().enumerate() {
        part.data_version = match number == last {
            true => topics.data_version,
            false => DataVersion { counter: -1 - number as i64, ..topics.data_version },
        };
    }
    parts
}

fn timeout(config: &BrokerConfig) -> Duration {
    Duration::from_millis(config.register_timeout_ms)
}

/// Unregisters from one name server. A broker without a topic file does this before its first
/// registration, to clear any predecessor with the same address, name and ID.
///
/// A registration never removes topics, because it may be incremental. After a disk replacement, a
/// long-running name server would therefore keep the old topics while a restarted one would not.
/// Consumers would then rebalance against different routes, and a queue could have two owners.
pub(crate) async fn unregister(
    service: &Registrar,
    client: &Client,
    server: &NameServer,
) -> Result<(), RegisterError> {
    let address = &server.address;
    if service.config().cluster_secret.is_some() {
        let timed_out =
            |_| RemotingError::Timeout { peer: address.clone(), timeout: UNREGISTER_TIMEOUT };
        let connecting = connect(service, client, server);
        // Only a shutdown needs the short timeout.
        match service.draining.is_stopped() {
            true => {
                service.clock.timeout(UNREGISTER_TIMEOUT, connecting).await.map_err(timed_out)??
            }
            false => connecting.await?,
        };
    }
    request_ok(client, address, unregister_request(service), UNREGISTER_TIMEOUT).await.map(drop)
}

/// Builds the UNREGISTER_BROKER request.
fn unregister_request(service: &Registrar) -> RemotingCommand {
    let header = UnregisterBrokerRequestHeader {
        broker_name: service.name.clone(),
        broker_addr: advertised_address(&service.config(), &service.advertised),
        cluster_name: service.cluster.clone(),
        broker_id: service.role.id,
    };
    let mut request = RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &header);
    if service.decommission_state() == DecommissionState::Done {
        request.ext_fields.insert(protocol::known_brokers::DECOMMISSIONED_FIELD, "true");
    }
    request
}

async fn request_ok(
    client: &Client,
    address: &str,
    request: RemotingCommand,
    timeout: Duration,
) -> Result<RemotingCommand, RegisterError> {
    require_success(client.request(address, request, timeout).await?)
}

fn require_success(response: RemotingCommand) -> Result<RemotingCommand, RegisterError> {
    if response.response_code() != ResponseCode::SUCCESS {
        let remark = response.remark.unwrap_or_default();
        return Err(RegisterError::Refused { code: ResponseCode(response.code), remark });
    }
    Ok(response)
}

pub(crate) fn advertised_address(
    config: &BrokerConfig,
    advertised: &OnceLock<SocketAddr>,
) -> String {
    match (advertised.get(), &config.advertise_host) {
        (Some(address), Some(host)) => format!("{host}:{}", address.port()),
        (Some(address), None) => address.to_string(),
        (None, _) => String::new(),
    }
}

/// Returns the replication address to register. Without replication, it is the port after the
/// advertised one, as in RocketMQ.
fn ha_address(service: &Registrar) -> String {
    if service.ha.is_some() {
        return addresses(&service.config()).1;
    }
    service.advertised.get().map_or_else(String::new, |address| {
        let mut address = *address;
        address.set_port(address.port().wrapping_add(1));
        address.to_string()
    })
}

/// Maximum time that a response waits for unresponsive name servers. Admin tools time out after 5
/// s.
const REGISTRATION_WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits, up to a timeout, until the current topics are registered with every name server.
pub(crate) async fn wait_until_registered(service: &Registrar) {
    let changes = service.machine.topics_changed.reached();
    let all = async {
        if service.config().site.is_empty() {
            return service.servers.wait_for_topics(changes).await;
        }
        // The active site must not wait for an unreachable standby.
        for server in service.servers.responsive() {
            let _ = server.topics_version.wait(changes).await;
        }
    };
    let in_time = service.clock.timeout(REGISTRATION_WAIT_MAX, all).await;
    if in_time.is_err() {
        tracing::warn!(
            "timed out waiting for a topic change to be registered with every name server"
        );
    }
}

#[cfg(test)]
mod tests {
    use state::topics::plain;

    use super::*;

    fn table(count: u32) -> TopicConfigSerializeWrapper {
        let topic = |n| (format!("topic-{n}"), plain(&format!("topic-{n}"), 4, 7));
        TopicConfigSerializeWrapper {
            topic_config_table: (0..count).map(topic).collect(),
            data_version: DataVersion { counter: 9, state_version: 0, timestamp: 5 },
        }
    }

    #[test]
    fn small_table_is_sent_in_one_part() {
        assert_eq!(parts(table(3), 6, PART_BYTES_MAX), [table(3)]);
        assert_eq!(parts(table(0), 6, PART_BYTES_MAX), [table(0)]);
    }

    #[test]
    fn large_table_is_split_into_parts_with_distinct_versions() {
        let parts = parts(table(1_000), 6, 10_000);
        assert!(parts.len() > 10);
        let mut all = TopicConfigSerializeWrapper::default();
        let mut known = table(0).data_version;
        for part in parts {
            assert!(part.encode().len() < 10_200, "{}", part.encode().len());
            assert_ne!(part.data_version, known, "a name server would ignore this part");
            known = part.data_version;
            all.topic_config_table.extend(part.topic_config_table);
        }
        assert_eq!(known, table(0).data_version);
        assert_eq!(all.topic_config_table, table(1_000).topic_config_table);
    }

    #[test]
    fn placeholders_differ_from_each_other_and_from_the_versions_of_parts() {
        let real = table(0).data_version;
        let of_parts = parts(table(100), 6, 1).into_iter().map(|part| part.data_version);
        let versions = of_parts.chain((0..100).map(|changes| placeholder(real, changes)));
        let counters: std::collections::BTreeSet<i64> = versions.map(|it| it.counter).collect();
        assert_eq!(counters.len(), 200);
    }

    #[test]
    fn broker_permission_masks_every_topic() {
        let perms = |permission| {
            let parts = parts(table(2), permission, PART_BYTES_MAX);
            parts[0].topic_config_table.values().map(|topic| topic.perm).collect::<Vec<_>>()
        };
        assert_eq!(perms(6), [7, 7]);
        assert_eq!(perms(4), [4, 4]);
        assert_eq!(perms(2), [2, 2]);
    }
}
