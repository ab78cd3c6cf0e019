//! Serves the [`Model`] as a RocketMQ master and as its name server.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use message::record::{Fields, body_crc};
use message::{MessageQueue, PhysicalOffset, QueueOffset, SysFlag, java_hash, permission, topic};
use protocol::body::{ConsumerRunningInfo, TopicOffset, TopicStatsTable};
use protocol::header::PullMessageResponseHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode, version};
use remoting::{Connection, Reply, Service};
use runtime::sync::Mutex;
use runtime::{Boxed, Rng};
use serde_json::{Map, Value, json};
use sim::Control;

use super::model::{self, CLUSTER, DEAD_LETTERS, GROUP, Model, NEW_SYSTEM_TOPIC, ROUTE_MS, TOPICS};

pub(super) const OLD: &str = "broker-a";
pub(super) const NEW: &str = "broker-b";

const V4_9_7: i32 = 407;

pub(super) struct Server {
    pub(super) model: Arc<Mutex<Model>>,
    pub(super) control: Control,
    pub(super) rng: Rng,
    pub(super) address: String,
    /// The address of the hotfire broker.
    pub(super) new_address: String,
}

/// Returns the body of the dead letter at `offset`.
pub(super) fn dead_letter_body(offset: i64) -> String {
    format!("dead letter {offset}")
}

fn dead_letter(offset: i64) -> Vec<u8> {
    let body = dead_letter_body(offset);
    let host = SocketAddr::from(([192, 0, 2, 1], 10_911));
    let fields = Fields {
        queue_id: 0,
        flag: 0,
        queue_offset: QueueOffset(offset as u64),
        physical_offset: PhysicalOffset(offset as u64 * 200),
        sys_flag: SysFlag::default(),
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 1,
        store_host: host,
        reconsume_times: 17,
        prepared_transaction_offset: PhysicalOffset(0),
        body_crc: body_crc(body.as_bytes()),
        body: body.as_bytes(),
        topic: DEAD_LETTERS,
        properties: &[b"RETRY_TOPIC\x01Orders\x02"],
    };
    fields.encode()
}

impl Server {
    /// Returns the response to a request that changes nothing, and that always succeeds.
    fn table(&self, model: &Model, request: &RemotingCommand) -> Option<Bytes> {
        let name = request.ext_fields.get("topic").unwrap_or_default();
        let body = match request.request_code() {
            RequestCode::GET_BROKER_CLUSTER_INFO => {
                let broker = |name: &str, id: &str, address: &str| json!({ "cluster": CLUSTER, "brokerName": name, "brokerAddrs": { id: address } });
                let id = if model.is_master_down { "1" } else { "0" };
                json!({ "brokerAddrTable": {
                    OLD: broker(OLD, id, &self.address), NEW: broker(NEW, "0", &self.new_address),
                } })
            }
            RequestCode::GET_ROUTEINFO_BY_TOPIC => {
                json!({ "queueDatas": [{ "brokerName": OLD, "perm": model.topics.get(name)?.perm }] })
            }
            RequestCode::GET_BROKER_CONFIG => {
                return Some(format!("messageDelayLevel=5s\n{}", model.settings).into());
            }
            RequestCode::GET_BROKER_RUNTIME_INFO => {
                let mut table = json!({
                    "brokerVersionDesc": if model.has_timers { "V5_3_3" } else { "V4_9_7" },
                    "commitLogMaxOffset": model.log_end().to_string(),
                });
                if model.has_timers {
                    table["timerCongestNum"] = model.timers.to_string().into();
                    table["timerOffsetBehind"] = "0".into();
                }
                json!({ "table": table })
            }
            RequestCode::GET_ALL_TOPIC_CONFIG => json!({ "topicConfigTable": model.topics }),
            RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG => {
                json!({ "subscriptionGroupTable": { GROUP: { "groupName": GROUP } } })
            }
            RequestCode::GET_ALL_CONSUMER_OFFSET => {
                let offsets = model.offsets.iter();
                let offsets = offsets.map(|(key, offset)| (key.clone(), json!({ "0": offset })));
                json!({ "offsetTable": Map::from_iter(offsets) })
            }
            RequestCode::GET_ALL_DELAY_OFFSET => {
                json!({ "offsetTable": { "1": model.delay_offset } })
            }
            RequestCode::GET_TOPIC_STATS_INFO => {
                let range = TopicOffset { max_offset: model.end(name), ..Default::default() };
                let offset_table = [(MessageQueue::new(name, OLD, 0), range)].into();
                return Some(TopicStatsTable { offset_table }.encode());
            }
            RequestCode::QUERY_CONSUME_QUEUE => {
                let tags = model.revive_tags.iter().skip(number(request, "index") as usize);
                let entries = tags.map(|tag| json!({ "tagsCode": java_hash(tag) }));
                json!({ "queueData": Value::from_iter(entries) })
            }
            RequestCode::GET_CONSUMER_CONNECTION_LIST => json!({
                "connectionSet": Value::from_iter(model.consumer.map(|_| json!({ "clientId": "a" }))),
                "messageModel": model.consumer.unwrap_or_default().0,
                "subscriptionTable": { TOPICS[1]: {} },
            }),
            RequestCode::GET_CONSUMER_RUNNING_INFO => {
                let is_ordered = model.consumer?.1.to_string();
                json!({ "properties": { ConsumerRunningInfo::PROP_CONSUME_ORDERLY: is_ordered } })
            }
            RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG => json!({ "plainAccessConfigs": [
                { "accessKey": "the-shop", "secretKey": "12345678", "topicPerms": ["Orders=PUB"] },
            ] }),
            RequestCode::AUTH_LIST_USER => Value::from_iter(model.users.iter().map(
                |[name, password, kind]| json!({ "username": name, "password": password, "userType": kind }),
            )),
            RequestCode::AUTH_LIST_ACL => json!([]),
            RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER => {
                json!({ "topicList": [topic::SCHEDULE, topic::TRACE, NEW_SYSTEM_TOPIC] })
            }
            _ => return None,
        };
        Some(body.to_string().into())
    }

    fn respond(&self, model: &mut Model, request: &RemotingCommand) -> RemotingCommand {
        let version = if model.has_timers { version::V5_3_3 } else { V4_9_7 };
        let response =
            |code| RemotingCommand { version, ..RemotingCommand::response_to(request, code) };
        let mut success = response(ResponseCode::SUCCESS);
        let name = request.ext_fields.get("topic").unwrap_or_default();
        let code = request.request_code();
        if model.denied.is_some_and(|denied| denied == (code, name)) {
            let mut denial = response(ResponseCode::SYSTEM_ERROR);
            denial.remark = Some("AclException: No default permission".to_owned());
            return denial;
        }
        if code.is_private() {
            model.forbidden_request.get_or_insert(code);
        }
        match code {
            RequestCode::GET_CONSUMER_RUNNING_INFO if model.empty_reports > 0 => {
                model.empty_reports -= 1;
            }
            RequestCode::GET_BROKER_RUNTIME_INFO if model.startup_failures > 0 => {
                model.startup_failures -= 1;
                let failure = response(ResponseCode::SYSTEM_ERROR);
                return failure.with_remark("java.util.NoSuchElementException");
            }
            RequestCode::GET_MIN_OFFSET => success.ext_fields.insert("offset", "0"),
            RequestCode::GET_MAX_OFFSET => {
                success.ext_fields.insert("offset", model.end(name).to_string());
            }
            RequestCode::UPDATE_AND_CREATE_TOPIC => {
                model.routed_until_ms = self.control.now_true_ms() + ROUTE_MS;
                let is_system = topic::is_system(name) || name == NEW_SYSTEM_TOPIC;
                if let Some(config) = model.topics.get_mut(name).filter(|_| !is_system) {
                    config.perm = number(request, "perm") as u32;
                } else {
                    model.forbidden_request.get_or_insert(code);
                }
            }
            RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP => model.has_system_group = true,
            RequestCode::PULL_MESSAGE | RequestCode::UPDATE_CONSUMER_OFFSET
                if !model.has_system_group =>
            {
                return response(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST);
            }
            RequestCode::PULL_MESSAGE if model.topics[name].perm & permission::READ == 0 => {
                return response(ResponseCode::NO_PERMISSION);
            }
            RequestCode::PULL_MESSAGE => {
                let start = number(request, "queueOffset");
                let end = model.end(name).min(start + number(request, "maxMsgNums"));
                let header =
                    PullMessageResponseHeader { next_begin_offset: end, ..Default::default() };
                let records = Vec::from_iter((start..end).flat_map(dead_letter));
                return success.with_header(&header).with_body(records);
            }
            RequestCode::UPDATE_CONSUMER_OFFSET => {
                let group = request.ext_fields.get("consumerGroup").unwrap_or_default();
                model.offsets.insert(format!("{name}@{group}"), number(request, "commitOffset"));
            }
            RequestCode::UPDATE_BROKER_CONFIG
            | RequestCode::DELETE_TOPIC_IN_BROKER
            | RequestCode::DELETE_SUBSCRIPTIONGROUP => {
                _ = model.forbidden_request.get_or_insert(code)
            }
            _ => {
                return match self.table(model, request) {
                    Some(body) => success.with_body(body),
                    // This is the response of RocketMQ 5.5.1 with authorization.
                    None if model.has_timers => response(ResponseCode::NO_PERMISSION)
                        .with_remark("authorization context is empty."),
                    None => response(ResponseCode::REQUEST_CODE_NOT_SUPPORTED),
                };
            }
        }
        success
    }
}

fn number(request: &RemotingCommand, field: &str) -> i64 {
    let text = request.ext_fields.get(field).expect("RocketMQ requires the field");
    text.parse().expect("the field is a number")
}

impl Service for Server {
    fn serve(&self, _: Connection, request: RemotingCommand) -> Boxed<'static, Option<Reply>> {
        let mut model = self.model.lock();
        // RocketMQ 4.9 without ACL never responds to this request.
        if request.request_code() == RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG
            && !model.settings.contains("aclEnable=true")
        {
            return Box::pin(std::future::ready(None));
        }
        // Messages also move between the requests of one pass.
        if self.rng.chance(model.failure_rate) {
            let services = model::Service::ALL;
            model.run(services[self.rng.below(services.len() as u64) as usize], &self.rng);
        }
        let busy = RemotingCommand::response_to(&request, ResponseCode::SYSTEM_BUSY);
        let busy = RemotingCommand { version: V4_9_7, ..busy };
        let response = if self.rng.chance(model.failure_rate) {
            if self.rng.chance(0.5) {
                self.respond(&mut model, &request);
            }
            busy
        } else {
            self.respond(&mut model, &request)
        };
        Box::pin(std::future::ready(Some(response.into())))
    }
}
