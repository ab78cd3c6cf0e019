//! Registers the broker and its topics with each name server independently.

use std::sync::Arc;
use std::time::Duration;

use message::permission;
use protocol::body::{
    DataVersion, KvTable, RegisterBrokerBody, TopicConfig, TopicConfigSerializeWrapper,
};
use protocol::header::{
    QueryDataVersionRequestHeader, QueryDataVersionResponseHeader, RegisterBrokerRequestHeader,
    RegisterBrokerResponseHeader, UnregisterBrokerRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::{Client, Connection, RemotingError};
use runtime::sync::{Either, race};

use crate::replication;
use crate::state::State;

/// The initial backoff after a failed registration. It doubles up to the registration interval.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The maximum size in bytes of the topics in one registration. A frame above 16 MiB closes the
/// connection, so a larger table is sent in parts, which the name server merges.
const PART_BYTES_MAX: usize = 8 << 20;

/// The timeout for unregistering from one name server.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps the broker registered with name server `number` until shutdown. Registers periodically
/// (every 30 s by default), whenever a topic changes, and whenever the connection breaks, because a
/// restarted name server has no state.
pub(crate) async fn keep_registered(state: Arc<State>, client: Client, number: usize) {
    let address = &state.config.namesrv[number];
    let interval = Duration::from_millis(state.config.register_interval_ms);
    let first_retry = RETRY_PAUSE.min(interval);
    let mut retry = first_retry;
    let mut is_stranger = state.tables.are_new();
    let mut registered_over = None;
    let mut silent = String::new();
    loop {
        let changes = state.tables.topics_changed().reached();
        let registering = async {
            // Without a quorum, another replica may already be registered as the leader.
            while state.lacks_majority().is_some() {
                state.clock.sleep(first_retry).await;
            }
            if is_stranger {
                take_leave(&state, &client, address).await?;
            }
            register(&state, &client, number, registered_over, &silent).await
        };
        let Either::Right(registered) = race(state.draining.stopped(), registering).await else {
            return;
        };
        let pause = match registered {
            Ok(connection) => {
                state.registered[number].raise_to(changes);
                registered_over = Some(connection.id());
                is_stranger = false;
                retry = first_retry;
                let lost = race(connection.closed(), state.clock.sleep(interval));
                let changed = race(state.tables.topics_changed().wait(changes + 1), lost);
                let others_silent = others_are_silent(&state, &silent);
                if let Either::Right(others) =
                    race(race(state.draining.stopped(), changed), others_silent).await
                {
                    // Force a full registration even though the topics are unchanged.
                    (registered_over, silent) = (None, others);
                }
                Duration::ZERO
            }
            Err(error) => {
                registered_over = None;
                tracing::warn!(namesrv = %address, %error, "not registered; trying again");
                let pause = retry;
                retry = (retry * 2).min(interval);
                pause
            }
        };
        let wait = race(state.draining.stopped(), state.clock.sleep(pause)).await;
        if wait == Either::Left(()) || state.draining.is_stopped() {
            return;
        }
    }
}

/// On an elected leader with `dLegerWriteNames`, returns the comma-separated broker IDs of the
/// replicas that are not following it.
fn silent_members(state: &State) -> Option<String> {
    let has_write_names = state.config.peers.as_ref()?.write_names;
    let status = state.ha.as_ref()?.status();
    let ids = status.members.iter().map(|member| member.id as i64);
    let silent = ids.filter(|id| status.replicas.iter().all(|replica| replica.id != *id));
    let silent: Vec<String> = silent.map(|id| id.to_string()).collect();
    (has_write_names && status.leads).then(|| silent.join(","))
}

/// Waits until the set of unreachable replicas differs from `reported`, and returns the new set.
/// The set must be the same in two consecutive polls, because no replica is connected right after
/// an election.
async fn others_are_silent(state: &State, told: &str) -> String {
    let mut last = None;
    while let Some(silent) = silent_members(state) {
        if silent != told && last.as_ref() == Some(&silent) {
            return silent;
        }
        last = Some(silent);
        state.clock.sleep(Duration::from_millis(state.config.ha_silence_ms_max / 2)).await;
    }
    std::future::pending().await
}

/// The reason why a registration failed.
#[derive(Debug, thiserror::Error)]
enum RegisterError {
    #[error(transparent)]
    Remoting(#[from] RemotingError),
    #[error("refused with code {code}: {remark}")]
    Refused { code: ResponseCode, remark: String },
}

/// Registers with name server `number`. `registered_over` is the connection used by the previous
/// registration.
///
/// Returns the connection on which this registration started. A name server drops a broker when its
/// connection closes, so everything must be registered again once that connection has closed.
async fn register(
    state: &State,
    client: &Client,
    number: usize,
    registered_over: Option<u64>,
    silent: &str,
) -> Result<Connection, RegisterError> {
    let address = &state.config.namesrv[number];
    let parts = parts(state.tables.topics().to_wrapper(), state.config.permission, PART_BYTES_MAX);
    let connection = client.connection(address).await?;
    if parts.len() > 1
        && registered_over == Some(connection.id())
        && let Some(last) = parts.last()
        && is_known(state, client, address, last.data_version).await?
    {
        return Ok(connection);
    }
    for part in parts {
        let body = RegisterBrokerBody {
            filter_server_list: Vec::new(),
            topic_config_serialize_wrapper: part,
        }
        .encode();
        let header = RegisterBrokerRequestHeader {
            broker_name: state.config.name.clone(),
            broker_addr: advertised(state),
            cluster_name: state.config.cluster.clone(),
            ha_server_addr: ha_address(state),
            broker_id: state.config.id,
            compressed: false,
            body_crc32: RegisterBrokerBody::crc32(&body),
            heartbeat_timeout_millis: None,
            enable_acting_master: None,
        };
        let mut request = RemotingCommand::request(RequestCode::REGISTER_BROKER, &header);
        // RocketMQ's name servers ignore these extra fields.
        let epoch = state.ha.as_ref().map_or(0, |ha| ha.epoch());
        if epoch > 0 {
            request.ext_fields.insert("epoch", epoch.to_string());
        }
        let has_write_names = state.config.peers.as_ref().is_some_and(|peers| peers.write_names);
        let election = state.ha.as_ref().and_then(|ha| ha.election()).filter(|_| has_write_names);
        if let Some(election) = election {
            let counts = |member: &ha::Member| member.standing == Some(ha::Standing::Member);
            let others = election.members().iter().filter(|member| counts(member)).count();
            request.ext_fields.insert("writeNames", others.to_string());
        }
        if !silent.is_empty() {
            request.ext_fields.insert("silentIds", silent.to_owned());
        }
        let reply = ask(client, address, request.with_body(body), timeout(state)).await?;
        if let Some(remark) = reply.remark.as_ref().filter(|remark| !remark.is_empty()) {
            tracing::warn!(namesrv = %address, "registered, but: {remark}");
        }
        if let (Some(ha), Ok(known)) = (&state.ha, reply.header::<RegisterBrokerResponseHeader>()) {
            ha.hear_of_master(known.ha_server_addr.as_deref().unwrap_or_default());
        }
        // If name servers disagree about which topics are ordered, the first name server wins.
        if number == 0 && !reply.body.is_empty() {
            take_orders(state, &reply).await;
        }
    }
    Ok(connection)
}

/// Applies the name server's cluster-wide list of ordered topics. A failure does not fail the
/// registration.
async fn take_orders(state: &State, reply: &RemotingCommand) {
    let set = match KvTable::decode(&reply.body) {
        Ok(ordered) => state.tables.set_orders(&ordered).await,
        Err(error) => Err(error.into()),
    };
    if let Err(refusal) = set {
        tracing::warn!(cause = refusal.remark, "which topics are ordered is not taken over");
    }
}

/// Returns true if the name server has this version of the broker's topics. The query also acts as
/// a heartbeat.
async fn is_known(
    state: &State,
    client: &Client,
    address: &str,
    version: DataVersion,
) -> Result<bool, RegisterError> {
    let header = QueryDataVersionRequestHeader {
        broker_name: state.config.name.clone(),
        broker_addr: advertised(state),
        cluster_name: state.config.cluster.clone(),
        broker_id: state.config.id,
    };
    let request = RemotingCommand::request(RequestCode::QUERY_DATA_VERSION, &header);
    let reply = ask(client, address, request.with_body(version.encode()), timeout(state)).await?;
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

fn timeout(state: &State) -> Duration {
    Duration::from_millis(state.config.register_timeout_ms)
}

/// Unregisters from one name server. A broker without a topic file does this before its first
/// registration, to clear any predecessor with the same address, name and ID.
///
/// A registration never removes topics, because it may be incremental. After a disk replacement, a
/// long-running name server would therefore keep the old topics while a restarted one would not.
/// Consumers would then rebalance against different routes, and a queue could have two owners.
async fn take_leave(state: &State, client: &Client, address: &str) -> Result<(), RegisterError> {
    ask(client, address, leave(state), UNREGISTER_TIMEOUT).await.map(drop)
}

/// Builds the UNREGISTER_BROKER request.
fn leave(state: &State) -> RemotingCommand {
    let header = UnregisterBrokerRequestHeader {
        broker_name: state.config.name.clone(),
        broker_addr: advertised(state),
        cluster_name: state.config.cluster.clone(),
        broker_id: state.config.id,
    };
    RemotingCommand::request(RequestCode::UNREGISTER_BROKER, &header)
}

async fn ask(
    client: &Client,
    address: &str,
    request: RemotingCommand,
    timeout: Duration,
) -> Result<RemotingCommand, RegisterError> {
    let response = client.request(address, request, timeout).await?;
    if response.response_code() != ResponseCode::SUCCESS {
        let remark = response.remark.unwrap_or_default();
        return Err(RegisterError::Refused { code: ResponseCode(response.code), remark });
    }
    Ok(response)
}

/// Unregisters from every name server, each with a timeout. A name server that misses the request
/// notices the closed connection instead.
pub(crate) async fn unregister(state: &Arc<State>, client: &Client, tasks: &runtime::Tasks) {
    let leaving: Vec<runtime::Task> = (0..state.config.namesrv.len())
        .map(|number| {
            let (state, client) = (state.clone(), client.clone());
            tasks.spawn("broker.unregister", async move {
                let address = &state.config.namesrv[number];
                if let Err(error) = take_leave(&state, &client, address).await {
                    tracing::info!(namesrv = %address, %error, "could not take leave");
                }
            })
        })
        .collect();
    for task in leaving {
        task.join().await;
    }
}

pub(crate) fn advertised(state: &State) -> String {
    match (state.advertised.get(), &state.config.advertise_host) {
        (Some(address), Some(host)) => format!("{host}:{}", address.port()),
        (Some(address), None) => address.to_string(),
        (None, _) => String::new(),
    }
}

/// Returns the replication address to register. Without replication, it is the port after the
/// advertised one, as in RocketMQ.
fn ha_address(state: &State) -> String {
    if state.ha.is_some() {
        return replication::addresses(&state.config).1;
    }
    state.advertised.get().map_or_else(String::new, |address| {
        let mut address = *address;
        address.set_port(address.port().wrapping_add(1));
        address.to_string()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topics::plain;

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
            assert_ne!(part.data_version, known, "a name server would not look into it");
            known = part.data_version;
            all.topic_config_table.extend(part.topic_config_table);
        }
        assert_eq!(known, table(0).data_version);
        assert_eq!(all.topic_config_table, table(1_000).topic_config_table);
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
