//! The procedures that change topics and consumer groups.

use std::collections::BTreeMap;
use std::sync::MutexGuard;

use invariants::history::Basis;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use runtime::sync::Mutex;
use serde_json::json;

use super::messages::BODIES;
use super::session::{Session, Step, post, request, with};

/// For each broker name, the last topic whose changes were all acknowledged.
#[derive(Default)]
pub(super) struct ChangedTopics(Mutex<BTreeMap<String, String>>);

impl ChangedTopics {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, String>> {
        self.0.lock()
    }
}

/// Adds queues to a topic, changes its attributes and permissions, and checks each effect.
pub(super) async fn change_topic(session: &Session, changed: &ChangedTopics) -> Step {
    let name = &session.name;
    let earlier = changed.lock().get(&session.broker_name).cloned();
    if let Some(topic) = earlier {
        let config = session.call(request(Code::GET_TOPIC_CONFIG, json!({ "topic": topic })));
        let config = config.await?.based_on(Basis::Tables);
        config.has_code(Status::SUCCESS)?;
        config.has("/readQueueNums", 5)?;
    }
    let get_config = || session.queue_request(Code::GET_TOPIC_CONFIG, json!({}));
    session.expect(get_config(), Status::TOPIC_NOT_EXIST).await?;
    session.fill_topic().await?;

    let to_new_queue = || with(session.send_request("new", &[]), json!({ "queueId": 2 }));
    session.expect(to_new_queue(), Status::SYSTEM_ERROR).await?;
    let attributes = "+message.type=NORMAL,+queue.type=SimpleCQ";
    let wider = json!({ "readQueueNums": 3, "writeQueueNums": 3, "attributes": attributes });
    session.ok(session.topic_request(wider)).await?;
    let config = session.ok(get_config()).await?;
    config.has("/writeQueueNums", 3)?;
    config.has("/attributes", json!({ "message.type": "NORMAL", "queue.type": "SimpleCQ" }))?;
    session.ok(to_new_queue()).await?.has_field("queueId", 2)?;

    session.ok(session.topic_request(json!({ "perm": 2, "attributes": "-queue.type" }))).await?;
    session.ok(get_config()).await?.has("/attributes", json!({ "message.type": "NORMAL" }))?;
    session.expect(session.pull_request(json!({})), Status::NO_PERMISSION).await?;
    session.expect(session.pop_request(json!({})), Status::NO_PERMISSION).await?;

    let list = json!({ "topicConfigList": [{ "topicName": name, "readQueueNums": 5, "perm": 6 }] });
    session.ok(post(Code::UPDATE_AND_CREATE_TOPIC_LIST, list)).await?;
    changed.lock().insert(session.broker_name.clone(), name.clone());
    session.pulls(json!({}), &BODIES).await?;
    let any_queue = with(session.send_request("any", &[]), json!({ "queueId": -1 }));
    session.ok(any_queue).await?;
    let all = session.ok(request(Code::GET_ALL_TOPIC_CONFIG, json!({})).with_parts_flag()).await?;
    all.has(&format!("/topicConfigTable/{name}/readQueueNums"), 5)?;
    let system = session.get(Code::GET_SYSTEM_TOPIC_LIST_FROM_BROKER, json!({})).await?;
    system.lists("/topicList", &session.broker_name, true)?;
    system.lists("/topicList", name, false)?;
    sometimes!("admin: a topic was changed");
    Ok(())
}

/// Disables a consumer group, enables it, and deletes it together with its offsets.
pub(super) async fn change_group(session: &Session) -> Step {
    let name = &session.name;
    session.fill_topic().await?;
    let mut disabled = json!({ "groupName": name, "consumeEnable": false, "retryMaxTimes": 3 });
    disabled["attributes"] = json!({ "+priority.factor": "50" });
    session.ok(post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP, disabled)).await?;
    let get_config = || session.queue_request(Code::GET_SUBSCRIPTIONGROUP_CONFIG, json!({}));
    session.ok(get_config()).await?.has("/retryMaxTimes", 3)?;
    session.expect(session.pull_request(json!({})), Status::NO_PERMISSION).await?;
    session.expect(session.pop_request(json!({})), Status::NO_PERMISSION).await?;
    session.has_group_finding(name, "group-paused", true).await?;

    let enabled = json!({ "groupName": name, "consumeBroadcastEnable": false });
    let list = json!({ "groupConfigList": [enabled] });
    session.ok(post(Code::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST, list)).await?;
    let all = session.get(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, json!({})).await?;
    all.has(&format!("/subscriptionGroupTable/{name}/consumeEnable"), true)?;
    all.has(&format!("/subscriptionGroupTable/{name}/attributes/priority.factor"), "50")?;
    let range = json!({ "groupSeq": 2, "maxGroupNum": 2 });
    let page = session.get(Code::GET_ALL_SUBSCRIPTIONGROUP_CONFIG, range).await?;
    let decode = protocol::body::SubscriptionGroupWrapper::decode;
    let (whole, part) = (all.decode(decode)?, page.decode(decode)?);
    if whole.data_version == part.data_version {
        let (whole, part) = (whole.subscription_group_table, part.subscription_group_table);
        page.has_field("totalGroupNum", whole.len())?;
        page.check("the first group", part.keys().next(), whole.keys().nth(2))?;
    }
    // Flag 1 makes the pull also commit an offset.
    session.pulls(json!({ "sysFlag": 5, "commitOffset": 2 }), &BODIES).await?;
    let consumer = json!({ "groupName": name, "messageModel": "BROADCASTING" });
    let heartbeat = json!({ "clientID": name, "consumerDataSet": [consumer] });
    session.ok(post(Code::HEART_BEAT, heartbeat)).await?;
    session.expect(session.pull_request(json!({ "sysFlag": 0 })), Status::NO_PERMISSION).await?;

    let committed = json!({ "setZeroIfNotFound": false });
    let get_offset = || session.queue_request(Code::QUERY_CONSUMER_OFFSET, committed.clone());
    session.ok(get_offset()).await?.has_field("offset", 2)?;
    let deletion = json!({ "groupName": name, "removeOffset": true });
    session.get(Code::DELETE_SUBSCRIPTIONGROUP, deletion).await?;
    session.expect(get_config(), Status::SUBSCRIPTION_GROUP_NOT_EXIST).await?;
    session.expect(get_offset(), Status::QUERY_NOT_FOUND).await?;
    sometimes!("admin: a group was changed and deleted");
    Ok(())
}
