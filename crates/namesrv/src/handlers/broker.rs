//! Handlers for broker requests: register, unregister and query the data version (103, 104, 322).

use protocol::body::{DataVersion, RegisterBrokerBody, TopicConfigSerializeWrapper};
use protocol::header::{
    QueryDataVersionRequestHeader, QueryDataVersionResponseHeader, RegisterBrokerRequestHeader,
    RegisterBrokerResponseHeader, UnregisterBrokerRequestHeader,
};
use protocol::known_brokers::{
    self, DECOMMISSIONED_FIELD, KnownLog, LOG_FIELD, LOGS, NAMES, PAIRS,
};
use protocol::route::WRITE_NAMES;
use protocol::{RemotingCommand, ResponseCode};
use remoting::Connection;

use crate::config::ORDER_TOPIC_CONFIG;
use crate::register::Registration;
use crate::request_error::RequestError;
use crate::rocketmq_masters;
use crate::state::State;
use crate::table::MASTER_ID;

/// The first client version that sends a full registration body. Brokers before 3.0.11 send only
/// the topic table.
const VERSION_OF_REGISTER_BODY: i32 = 37;

/// The maximum number of unreachable members that are recorded for one broker name.
const SILENT_IDS_MAX: usize = 32;

/// Handles REGISTER_BROKER (103).
pub(crate) fn register(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: RegisterBrokerRequestHeader = request.header()?;
    reject_outdated(state, connection, &header.broker_name, &header.broker_addr)?;
    let topics = topics_of(&header, request)?;
    let claimed = format!("{} (brokerId {})", header.broker_name, header.broker_id);
    let address = header.broker_addr.clone();
    let field = |name| request.ext_fields.get(name).and_then(|text| text.parse::<u64>().ok());
    let (write_names, epoch) = (field("writeNames"), field("epoch"));
    let registration = Registration {
        cluster_name: header.cluster_name,
        broker_name: header.broker_name.clone(),
        broker_id: header.broker_id,
        broker_addr: header.broker_addr,
        ha_server_addr: header.ha_server_addr,
        data_version: topics.data_version,
        topics: topics.topic_config_table,
        connection: connection.id(),
        // Older brokers request one name for each other voter.
        write_names: if write_names > Some(0) { WRITE_NAMES } else { 0 },
        epoch,
    };
    state.registrants().insert(connection.id(), connection.clone());
    let is_master = header.broker_id == MASTER_ID;
    state.masters.lock().set(&header.broker_name, &address, is_master.then_some(connection));
    let log = request.ext_fields.get(LOG_FIELD).and_then(KnownLog::parse).filter(|_| is_master);
    if let Some(log) = &log
        && let Some(rejection) =
            reject_replaced(state, request, &registration, log, write_names.is_some())
    {
        return Ok(rejection);
    }
    rocketmq_masters::admit(state, request, &registration)?;
    let slave_topics = request
        .ext_fields
        .get(known_brokers::SERVES_ALONE_FIELD)
        .map(|_| registration.topics.clone());
    let mut table = state.table();
    let registered = table.register(registration, state.clock.monotonic());
    // A member of a site that was taken over may reach only a name server of the new site.
    let listed_leader = table.listed_leader(&header.broker_name).filter(|_| write_names.is_some());
    let with_leader = |mut response: RemotingCommand| {
        if let Some(leader) = &listed_leader {
            response.ext_fields.insert(known_brokers::LISTED_LEADER_FIELD, leader.clone());
        }
        response
    };
    if let Some(leader) = registered.led_by {
        let remark = format!("registration rejected: {leader} leads {claimed} in a later epoch");
        let rejection = RemotingCommand::response_to(request, ResponseCode::SYSTEM_ERROR);
        return Ok(with_leader(rejection.with_remark(remark)));
    }
    table.record_mode(&address, write_names.is_some(), log.as_ref());
    if let Some(log) = log.as_ref().filter(|_| write_names.is_some()) {
        table.group_logs.insert(header.broker_name.clone(), log.id.clone());
    } else if is_master {
        table.group_logs.remove(&header.broker_name);
    }
    if let Some(live) = table.live.get_mut(&address) {
        live.is_catching_up = request.ext_fields.get(known_brokers::CATCHING_UP_FIELD).is_some();
    }
    drop(table);
    let mut replaced_log = None;
    let mut is_known_log = false;
    if let Some(log) = log {
        let logs = state.known.logs(&state.kv, &header.broker_name);
        is_known_log = logs.iter().any(|known| known.id == log.id);
        replaced_log = logs.into_iter().next().filter(|latest| latest.id != log.id);
        // No consumer has an offset from an unused log, so the next log replaces nothing.
        if log.epoch > 0 || request.ext_fields.get(known_brokers::UNUSED_LOG_FIELD).is_none() {
            state.known.record_log(&state.kv, &header.broker_name, log, write_names.is_some());
        } else {
            state.known.record_unused_log(&state.kv, &header.broker_name, &log);
        }
    }
    state.record_known(&header.broker_name);
    if header.broker_id == MASTER_ID {
        let silent = request.ext_fields.get("silentIds").unwrap_or_default().split(',');
        let ids = silent.take(SILENT_IDS_MAX).filter_map(|id| id.parse().ok());
        state.table().note_silent(&header.broker_name, ids.collect());
        let name = header.broker_name.clone();
        match member_ids(request) {
            Some(ids) => state.table().members.insert(name, ids),
            None => state.table().members.remove(&name),
        };
    } else if let Some(topics) = slave_topics {
        state.table().add_slave_topics(&header.broker_name, topics);
    }
    if connection.is_closed() {
        // The connection closed during the registration, and its close handler may already have
        // run. Undo the registration, or the broker would stay in the table until it expires.
        state.table().connection_lost(connection.id());
        state.registrants().remove(&connection.id());
    }
    state.registrations.raise_to(state.registrations.reached() + 1);
    let mut response = RemotingCommand::response_to(request, ResponseCode::SUCCESS);
    if let Some(KnownLog { id, .. }) = &replaced_log {
        let remark = format!(
            "{claimed} had the log {id}, but {address} has another log; unless you have replaced or \
             restored its store, stop the broker and mount the correct volume"
        );
        tracing::warn!("{remark}");
        response = response.with_remark(remark);
    }
    if let Some(other) = registered.conflict_with {
        let remark = format!(
            "two brokers claim the name {claimed}: {address} and {other}. Clients are routed to \
             whichever registered last; give each broker a unique brokerName, and each of its \
             replicas a unique brokerId"
        );
        tracing::warn!("{remark}");
        response = response.with_remark(remark);
    }
    let mut response = with_leader(response.with_header(&RegisterBrokerResponseHeader {
        ha_server_addr: registered.ha_server_addr,
        master_addr: registered.master_addr,
    }));
    if replaced_log.is_some() {
        let kind = if is_known_log { known_brokers::RETURNED_LOG } else { "new" };
        response.ext_fields.insert(known_brokers::REPLACED_LOG_FIELD, kind);
    }
    // Allows a hotfire broker to register only its changed topics. RocketMQ ignores the field.
    response.ext_fields.insert("mergesTopics", "true".to_owned());
    Ok(match state.kv.current().namespace(ORDER_TOPIC_CONFIG) {
        Some(order) => response.with_body(order.encode()),
        None => response,
    })
}

/// Returns the broker IDs of the members that an elected leader reports, which exclude the standby.
fn member_ids(request: &RemotingCommand) -> Option<Vec<i64>> {
    let ids = request.ext_fields.get(known_brokers::MEMBERS_FIELD)?;
    Some(ids.split(',').take(SILENT_IDS_MAX).filter_map(|id| id.parse().ok()).collect())
}

/// Rejects a request if its broker has since registered through a newer connection. The network can
/// delay a request beyond a restart. If that request were applied, the end of its connection would
/// remove the running broker from the routes.
fn reject_outdated(
    state: &State,
    connection: &Connection,
    broker_name: &str,
    address: &str,
) -> Result<(), RequestError> {
    let table = state.table();
    let live = table.live.get(address).filter(|live| live.broker_name == broker_name);
    if live.is_some_and(|live| live.connection > connection.id()) {
        let remark = format!(
            "request rejected: {broker_name} at {address} has registered through a newer connection"
        );
        return Err(RequestError::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    Ok(())
}

/// Returns the rejection of a master whose broker name has an elected leader, or whose log has had a
/// later master.
fn reject_replaced(
    state: &State,
    request: &RemotingCommand,
    master: &Registration,
    log: &KnownLog,
    is_elected: bool,
) -> Option<RemotingCommand> {
    let name = &master.broker_name;
    let rejection = RemotingCommand::response_to(request, ResponseCode::SYSTEM_ERROR);
    let last_epoch = state.known.decommission_epoch(&state.kv, name, &log.id);
    if master.epoch.is_some() && master.epoch < last_epoch {
        return Some(rejection.with_remark(format!(
            "registration rejected: a later master has decommissioned {name}; stop this broker, or \
             run `hotfire broker forget {name}` to use its store again"
        )));
    }
    let leader = state.table().elected_leader(name);
    if is_elected {
        if leader.is_none() {
            let voters = member_ids(request).unwrap_or_default();
            let epoch = master.epoch.unwrap_or(0);
            if state.table().is_taken_over(name, &log.id, epoch, &voters) {
                return Some(rejection.with_remark(format!(
                    "registration rejected: another site has taken over {name}, and has no leader \
                     now; to abandon that takeover, stop all brokers of {name} at that site"
                )));
            }
            // A member that runs alone numbers its epochs like later terms.
            state.table().epochs.remove(name);
        }
        return None;
    }
    if let Some(leader) = leader.filter(|leader| *leader != master.broker_addr) {
        return Some(rejection.with_remark(format!(
            "registration rejected: {leader} is the elected leader of {name}; restore this \
             broker's enableDLegerCommitLog and dLegerPeers, or change its brokerName"
        )));
    }
    // A replica without its replication settings has epoch 0. It may continue alone if the pair is down.
    let has_rival =
        state.table().master_address(name).is_some_and(|other| *other != master.broker_addr);
    let logs = state.known.logs(&state.kv, name);
    let is_pair = logs.first().is_some_and(|latest| latest.epoch > 0);
    if has_rival && is_pair && logs.iter().all(|known| known.id != log.id) {
        return Some(rejection.with_remark(format!(
            "registration rejected: {name} has a running master with another log; mount the correct \
             volume, change brokerName, or stop that master"
        )));
    }
    let is_later = |known: &KnownLog| {
        known.id == log.id && known.epoch > log.epoch && (log.epoch > 0 || has_rival)
    };
    let later = logs.into_iter().find(is_later)?;
    let remark = format!("registration rejected: another master has led {name} in a later epoch");
    let mut rejection = rejection.with_remark(remark);
    rejection.ext_fields.insert(LOG_FIELD, later.to_string());
    Some(rejection)
}

fn topics_of(
    header: &RegisterBrokerRequestHeader,
    request: &RemotingCommand,
) -> Result<TopicConfigSerializeWrapper, RequestError> {
    let crc32 = RegisterBrokerBody::crc32(&request.body);
    if header.body_crc32 != 0 && header.body_crc32 != crc32 {
        let remark = format!(
            "crc32 not match: the header has {}, but the body has {crc32}",
            header.body_crc32
        );
        return Err(RequestError::new(ResponseCode::SYSTEM_ERROR, remark));
    }
    if request.body.is_empty() {
        return Ok(TopicConfigSerializeWrapper::default());
    }
    if request.version < VERSION_OF_REGISTER_BODY {
        return Ok(TopicConfigSerializeWrapper::decode(&request.body)?);
    }
    let body = match header.compressed {
        true => RegisterBrokerBody::decode_compressed(&request.body)?,
        false => RegisterBrokerBody::decode(&request.body)?,
    };
    Ok(body.topic_config_serialize_wrapper)
}

/// Handles UNREGISTER_BROKER (104).
pub(crate) async fn unregister(
    state: &State,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: UnregisterBrokerRequestHeader = request.header()?;
    reject_outdated(state, connection, &header.broker_name, &header.broker_addr)?;
    state.masters.lock().set(&header.broker_name, &header.broker_addr, None);
    let epoch = state.table().epochs.get(&header.broker_name).copied();
    state.table().unregister(&header.broker_name, header.broker_id, &header.broker_addr);
    if request.ext_fields.get(DECOMMISSIONED_FIELD) == Some("true") {
        if let Some(epoch) = epoch {
            state.known.record_decommission(&state.kv, &header.broker_name, epoch);
        }
        for namespace in [LOGS, PAIRS, NAMES] {
            if let Err(error) = state.known.delete(&state.kv, namespace, &header.broker_name).await
            {
                tracing::warn!(%error, "failed to forget a decommissioned broker");
            }
        }
        // The name remains known until its last replica has unregistered.
        state.record_known(&header.broker_name);
    }
    Ok(RemotingCommand::response_to(request, ResponseCode::SUCCESS))
}

/// Handles QUERY_DATA_VERSION (322).
pub(crate) fn query_data_version(
    state: &State,
    request: &RemotingCommand,
) -> Result<RemotingCommand, RequestError> {
    let header: QueryDataVersionRequestHeader = request.header()?;
    let version = DataVersion::decode(&request.body)?;
    let now = state.clock.monotonic();
    if let Some(lacks_quorum) = request.ext_fields.get(known_brokers::LACKS_QUORUM_FIELD)
        && let Some(live) = state.table().live.get_mut(&header.broker_addr)
    {
        live.lacks_quorum = lacks_quorum == "true";
        if !live.lacks_quorum {
            live.confirmed_at = now;
        }
    }
    let (changed, known) = state.table().data_version(&header.broker_addr, &version, now);
    let response = RemotingCommand::response_to(request, ResponseCode::SUCCESS)
        .with_header(&QueryDataVersionResponseHeader { changed });
    Ok(match known {
        Some(known) => response.with_body(known.encode()),
        None => response,
    })
}
