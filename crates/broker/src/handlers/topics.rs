//! Topic administration: UPDATE_AND_CREATE_TOPIC (17), UPDATE_AND_CREATE_TOPIC_LIST (18),
//! GET_ALL_TOPIC_CONFIG (21), GET_SYSTEM_TOPIC_LIST_FROM_BROKER (305), GET_TOPIC_CONFIG (351),
//! DELETE_TOPIC_IN_BROKER (215), AUTO_CREATE_TOPIC (330003) and PURGE_TOPIC (330009).

use std::collections::BTreeMap;
use std::time::Duration;

use message::topic;
use protocol::attributes::check_topic;
use protocol::body::{
    CreateTopicListRequestBody, TopicConfig, TopicConfigSerializeWrapper, TopicList,
};
use protocol::body::{DeadLetterMark, DeadLetterMarks};
use protocol::header::{
    CreateTopicRequestHeader, DeleteTopicRequestHeader, PurgeTopicRequestHeader, TopicRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;
use state::{Change, QueueEnds, Topics};

use crate::base::{HandlerResult, Refusal, success};
use crate::commit::Committed;
use crate::handlers::attributes;
use crate::handlers::context::{Context, Leader};
use crate::handlers::paging;
use crate::handlers::retention::{self, Target};
use crate::services::cluster::registration::wait_until_registered;
use crate::services::metadata::Tables;
use crate::services::pop::retry_topic;
use crate::services::retry::marks;
use crate::services::{admission, expiry};

/// The number of queues that AUTO_CREATE_TOPIC requests, as RocketMQ's producers do.
pub(super) const AUTO_CREATED_QUEUES: i32 = 4;

/// The maximum number of queues in a topic. RocketMQ's largest built-in topic has 1,024.
pub(crate) const QUEUE_NUMS_MAX: u32 = 16_384;

/// Creates or updates a topic. Responds once the change is committed and registered with the
/// reachable name servers, because tools query the route immediately afterwards.
pub(crate) async fn serve(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: CreateTopicRequestHeader = request.header()?;
    let known = cx.tables.topic(&header.topic);
    let current = known.map(|known| known.attributes.clone()).unwrap_or_default();
    let config = wanted(header, &current)?;
    expiry::check_retention(cx, &config)?;
    let committed = put(cx, leader, request, vec![config]).await?;
    wait_until_registered(&cx.registrar).await;
    committed.confirm(leader)?;
    Ok(success(request).into())
}

/// Creates or updates several topics. Changes nothing if any of them is invalid.
pub(crate) async fn serve_list(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let list = CreateTopicListRequestBody::decode(&request.body)?.topic_config_list;
    let mut updated: BTreeMap<String, TopicConfig> = BTreeMap::new();
    for mut config in list {
        let name = config.topic_name.clone();
        let known = cx.tables.topic(&name);
        let current = updated.get(&name).or(known.as_deref());
        let current = current.map(|it| it.attributes.clone()).unwrap_or_default();
        config.attributes = attributes::alter_listed(&current, &config.attributes, check_topic)
            .map_err(Refusal::system)?;
        check(&config)?;
        expiry::check_retention(cx, &config)?;
        updated.insert(name, config);
    }
    let committed = put(cx, leader, request, updated.into_values().collect()).await?;
    wait_until_registered(&cx.registrar).await;
    committed.confirm(leader)?;
    Ok(success(request).into())
}

/// Commits `configs`, with the holds that their retentions need.
async fn put(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
    configs: Vec<TopicConfig>,
) -> Result<Committed, Refusal> {
    let targets: Vec<_> = configs
        .iter()
        .map(|config| Target::Topic(&config.topic_name, config.retention()))
        .collect();
    let commit = cx.tables.put_topics(&leader.log, configs.clone());
    retention::with_holds(&leader.log, request, &targets, commit).await
}

/// Creates a missing topic as a first send would, and responds once the topic is registered.
pub(crate) async fn auto_create(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let TopicRequestHeader { topic: name } = request.header()?;
    admission::check_name(&name)?;
    let derive = |known: &Topics| known.derive(&name, topic::AUTO_CREATE, AUTO_CREATED_QUEUES);
    cx.tables.topic_or(&name, derive).await?.ok_or_else(|| admission::unknown_topic(&name))?;
    wait_until_registered(&cx.registrar).await;
    Ok(success(request).into())
}

/// Builds and validates the topic configuration that the request specifies.
fn wanted(
    header: CreateTopicRequestHeader,
    current: &BTreeMap<String, String>,
) -> Result<TopicConfig, Refusal> {
    let attributes = attributes::alter(current, header.attributes.as_deref().unwrap_or(""));
    let config = TopicConfig {
        attributes: attributes.map_err(Refusal::system)?,
        read_queue_nums: number("readQueueNums", header.read_queue_nums)?,
        write_queue_nums: number("writeQueueNums", header.write_queue_nums)?,
        perm: number("perm", header.perm)?,
        topic_sys_flag: number("topicSysFlag", header.topic_sys_flag.unwrap_or(0))?,
        topic_filter_type: header.topic_filter_type,
        topic_name: header.topic,
        ..TopicConfig::default()
    };
    check(&config)?;
    Ok(config)
}

fn number(name: &str, value: impl Into<i64>) -> Result<u32, Refusal> {
    let value = value.into();
    let number = u32::try_from(value).ok().filter(|number| *number <= QUEUE_NUMS_MAX);
    number.ok_or_else(|| {
        Refusal::system(format!("{name} is {value}; it must be between 0 and {QUEUE_NUMS_MAX}"))
    })
}

/// Validates a topic configuration.
fn check(config: &TopicConfig) -> Result<(), Refusal> {
    check_name(&config.topic_name)?;
    let kind = &config.topic_filter_type;
    if kind != TopicConfig::SINGLE_TAG && kind != TopicConfig::MULTI_TAG {
        return Err(Refusal::system(format!(
            "topicFilterType is {kind:?}; it must be {} or {}",
            TopicConfig::SINGLE_TAG,
            TopicConfig::MULTI_TAG
        )));
    }
    number("readQueueNums", config.read_queue_nums)?;
    number("writeQueueNums", config.write_queue_nums)?;
    let mut attributes = config.attributes.iter();
    attributes.try_for_each(|(name, value)| check_topic(name, value)).map_err(Refusal::system)
}

/// Checks that an operator may create, update or delete a topic with this name.
pub(crate) fn check_name(name: &str) -> Result<(), Refusal> {
    topic::validate(name).map_err(Refusal::system)?;
    if topic::is_system(name) {
        return Err(Refusal::system(format!("The topic[{name}] is conflict with system topic.")));
    }
    Ok(())
}

/// Returns the configuration of one topic.
pub(crate) async fn get(tables: &Tables, request: &RemotingCommand) -> HandlerResult {
    let header: TopicRequestHeader = request.header()?;
    let config = tables.topic(&header.topic).ok_or_else(|| {
        let remark = format!("No topic in this broker. topic: {}", header.topic);
        Refusal::new(ResponseCode::TOPIC_NOT_EXIST, remark)
    })?;
    let mut response = success(request).with_body(config.encode());
    retention::add_preview(tables, Some(&header.topic), request, &mut response).await?;
    Ok(response.into())
}

/// Returns the names of the system topics.
pub(crate) fn system_names(cx: &Context, request: &RemotingCommand) -> Reply {
    let mut topic_list: Vec<String> = topic::SYSTEM.iter().map(|name| (*name).to_owned()).collect();

    topic_list.extend([cx.cluster.clone(), cx.name.clone(), topic::reply(&cx.cluster)]);
    success(request).with_body(TopicList { broker_addr: None, topic_list }.encode()).into()
}

/// Returns the configurations of all topics, or of one page.
pub(crate) fn all(tables: &Tables, request: &RemotingCommand) -> Reply {
    let topics = &tables.state().topics;
    let data_version = topics.data_version();
    paging::respond(
        request,
        protocol::paging::TOPICS,
        data_version,
        topics.names().collect(),
        |names| {
            let entry = |name: &&str| Some(((*name).to_owned(), (*topics.get(name)?).clone()));
            let topic_config_table = names.iter().filter_map(entry).collect();
            TopicConfigSerializeWrapper { data_version, topic_config_table }.encode()
        },
    )
}

/// The maximum time that a response waits for the removal of queue files.
const REMOVAL_WAIT_MAX: Duration = Duration::from_secs(2);

/// Deletes a topic with its stored, delayed and half messages, and its POP retry topics.
pub(crate) async fn delete(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let DeleteTopicRequestHeader { topic } = request.header()?;
    check_name(&topic)?;
    if cx.config().wait_for_join && topic == cx.cluster {
        let remark = "with waitForJoin, this topic records that the broker has joined its cluster";
        return Err(Refusal::system(remark));
    }
    let delete = Change::DeleteTopic { topic: topic.clone(), ends: QueueEnds::new() };
    let retries = retry_topic::find_exclusive(&cx.tables, &topic).into_iter();
    let retries = retries.map(|topic| Change::DeleteTopic { topic, ends: QueueEnds::new() });
    let committed = leader.log.submit([delete].into_iter().chain(retries).collect()).await?;
    // The messages are already hidden, so a slow removal is no error.
    let _ = cx.clock.timeout(REMOVAL_WAIT_MAX, cx.store.deletions_completed()).await;
    // Tools delete the topic from the name servers next, so no registration that contains it may
    // arrive later.
    wait_until_registered(&cx.registrar).await;
    tracing::info!(topic, "deleted the topic");
    committed.confirm(leader)?;
    Ok(success(request).into())
}

/// Deletes the stored, delayed and half messages of a topic, or the oldest dead letters of a queue.
/// The topic and the offsets of its groups remain, as they do after retention.
pub(crate) async fn purge(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let PurgeTopicRequestHeader { topic, queue_id, offset, .. } = request.header()?;
    check_name(&topic)?;
    cx.tables.known_topic(&topic)?;
    if let Some(single) = request.ext_fields.get(DeadLetterMarks::DELETE_FIELD) {
        let single = single.parse().map_err(|_| Refusal::system("the offset is not a number"))?;
        let queue = number("queueId", queue_id.unwrap_or(0))?;
        marks::commit(&leader.log, &topic, queue, single, DeadLetterMark::Deleted).await?;
        return Ok(success(request).into());
    }
    let ends = match (queue_id, offset) {
        (None, None) => QueueEnds::new(),
        // The change also drops all delayed and half messages, which dead letters never are.
        (Some(id), Some(offset)) if topic::is_dead_letter(&topic) => {
            let id = number("queueId", id)?;
            let end = cx.store.next_offsets(&topic).get(&id).copied().unwrap_or(0);
            let first = u64::try_from(offset).ok().filter(|first| (1..=end).contains(first));
            let invalid = || format!("offset is {offset}; it must be between 1 and {end}");
            [(id, first.ok_or_else(|| Refusal::system(invalid()))?)].into()
        }
        _ => {
            let remark = "a partial purge requires a dead-letter topic, queueId and offset";
            return Err(Refusal::system(remark));
        }
    };
    let is_partial = offset.is_some();
    let purge = Change::DeleteMessages { topic: topic.clone(), if_absent: false, ends, is_partial };
    let committed = leader.log.submit(vec![purge]).await?;
    tracing::info!(topic, queue_id, offset, "purged the topic");
    committed.confirm(leader)?;
    Ok(success(request).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(topic: &str, queue_nums: i32) -> CreateTopicRequestHeader {
        CreateTopicRequestHeader {
            topic: topic.into(),
            read_queue_nums: queue_nums,
            write_queue_nums: queue_nums,
            perm: 6,
            topic_filter_type: "SINGLE_TAG".into(),
            ..CreateTopicRequestHeader::default()
        }
    }

    #[test]
    fn topic_has_requested_settings() {
        let topic = wanted(header("T", 3), &BTreeMap::new()).expect("it is ordinary");
        assert_eq!((topic.topic_name.as_str(), topic.write_queue_nums, topic.perm), ("T", 3, 6));
    }

    #[test]
    fn system_topics_bad_names_and_absurd_numbers_are_refused() {
        let of_a_kind = |kind: &str| CreateTopicRequestHeader {
            topic_filter_type: kind.into(),
            ..header("T", 3)
        };
        assert!(wanted(of_a_kind("MULTI_TAG"), &BTreeMap::new()).is_ok());
        for refused in [
            header("TBW102", 3),
            header("a b", 3),
            header("T", -1),
            header("T", 1 << 20),
            of_a_kind("SOME_TAG"),
        ] {
            let refusal = wanted(refused, &BTreeMap::new()).expect_err("it must be refused");
            assert_eq!(refusal.code, ResponseCode::SYSTEM_ERROR);
        }
    }
}
