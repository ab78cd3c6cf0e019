//! Finds one message by its ID, even if it is still delayed or uncommitted, and downloads its body.

use bytes::Bytes;
use hotfire_client::{ClientError, Inspector, KeyQuery, Master, body_prefix};
use hyper::StatusCode;
use message::{MessageExt, message_id};

use super::message_info::{STAGING_TOPICS, destination, original_topic, printable};
use crate::cluster::TopicKind;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::format;

/// The maximum size of a downloaded body after decompression, in bytes.
const DOWNLOAD_LEN_MAX: usize = 32 << 20;
/// The maximum number of records with one key that are requested from a broker.
const RECORDS_MAX: u32 = 64;

/// Returns the records in `topic` that have the key or unique ID `key`, oldest first.
pub(super) async fn find_by_key(
    broker: &Inspector,
    topic: &str,
    key: &str,
) -> Result<Vec<MessageExt>, ClientError> {
    let (topic, key) = (topic.to_owned(), key.to_owned());
    let query = KeyQuery {
        topic,
        key,
        is_unique: false,
        count_max: RECORDS_MAX,
        begin_ms: 0,
        end_ms: u64::MAX,
    };
    if STAGING_TOPICS.contains(&query.topic.as_str()) {
        broker.find_staged(&query).await
    } else {
        broker.find(&query).await
    }
}

/// Returns the records in `topic` that have the unique ID `id`, oldest first.
pub(super) async fn find_by_id(
    broker: &Inspector,
    topic: &str,
    id: &str,
) -> Result<Vec<MessageExt>, ClientError> {
    let mut found = find_by_key(broker, topic, id).await?;
    found.retain(|it| it.message.unique_key() == Some(id));
    Ok(found)
}

/// Returns the record in `topic`, or destined for `topic`, that has the unique ID or the offset ID
/// `id`. Both types of ID can have the same form, so this function tries both.
pub(super) async fn find_record(
    broker: &Inspector,
    topic: &str,
    id: &str,
) -> Result<Option<MessageExt>, ClientError> {
    if let Some(found) = find_by_id(broker, topic, id).await?.pop() {
        return Ok(Some(found));
    }
    // The address in the ID is only compared, so an ID cannot make the console connect to a host.
    let Ok((host, offset)) = message_id::decode(id) else { return Ok(None) };
    let found = broker.message(offset).await?.filter(|it| it.store_host == host);
    Ok(found.filter(|it| it.message.topic == topic || destination(it) == topic))
}

/// Looks for the message on one broker, and then among its delayed and half messages.
async fn find_at(
    broker: Inspector,
    topic: String,
    id: String,
) -> Result<Option<MessageExt>, ClientError> {
    if let Some(found) = find_record(&broker, &topic, &id).await? {
        return Ok(Some(found));
    }
    let mut staged = Vec::new();
    for staging in STAGING_TOPICS {
        match find_by_id(&broker, staging, &id).await {
            Ok(found) => staged.extend(found.into_iter().filter(|it| destination(it) == topic)),
            // Older brokers require a separate permission, which the caller's hint explains.
            Err(error) if error.is_denied() => break,
            Err(error) => return Err(error),
        }
    }
    Ok(staged.into_iter().max_by_key(|it| it.physical_offset))
}

/// Returns the topic of the message with the offset ID or the unique ID `id`. The key index is
/// organized by topic, so a unique ID takes one request for each topic.
async fn find_topic(cx: &Context, id: &str) -> Result<String> {
    let mut warnings = Vec::new();
    if let Ok((host, offset)) = message_id::decode(id) {
        let gathered = cx.cluster.query_readers(|client, broker| async move {
            client.inspect(&broker.address).message(offset).await
        });
        let mut gathered = gathered.await;
        if let Some(found) =
            gathered.found.iter().flat_map(|(_, it)| it).find(|it| it.store_host == host)
        {
            return Ok(destination(found).to_owned());
        }
        gathered.failed.retain(|(_, error)| !error.is_denied());
        warnings = gathered.warnings();
    }
    // The message's topic may be newer than the cached list.
    cx.cluster.invalidate_topics();
    let (topics, brokers) = tokio::join!(cx.cluster.topics(), cx.cluster.brokers());
    let mut pairs = Vec::new();
    for topic in topics.list.iter().filter(|topic| topic.kind != TopicKind::System) {
        pairs.extend(topic.configs.iter().map(|(broker, _)| (broker.clone(), topic.name.clone())));
    }
    for master in brokers.masters() {
        pairs.extend(STAGING_TOPICS.map(|topic| (master.name.clone(), topic.to_owned())));
    }
    let wanted = id.to_owned();
    let swept = cx.cluster.sweep(pairs, move |client, address, topic| {
        let id = wanted.clone();
        async move {
            let found = find_by_id(&client.inspect(&address), &topic, &id).await?.pop();
            // The original sorts before its retries and dead letters.
            Ok(found
                .map(|it| (destination(&it) != original_topic(&it), destination(&it).to_owned())))
        }
    });
    let (found, failures) = swept.await;
    if let Some((_, topic)) = found.into_values().flatten().flatten().min() {
        return Ok(topic);
    }
    if let Some(cause) = topics.warnings.iter().chain(&warnings).chain(&failures).next() {
        return Err(Error::bad_gateway(cause.clone())
            .context(t!("failed to search all brokers", "未能搜索所有 Broker")));
    }
    Err(Error::not_found(t!("message {id} not found", "消息 {id} 不存在")).hint(t!(
        "The message may have expired. With ACL, only the topics that you may read are searched.",
        "消息可能已过期。启用 ACL 时，只会搜索你有权读取的主题。"
    )))
}

/// Returns the message that the parameter `id` and the optional parameter `topic` identify, and the
/// broker that has it.
pub(super) async fn find(cx: &Context) -> Result<(Master, MessageExt)> {
    let id = cx.fields.required("id")?;
    let topic = match cx.fields.get("topic") {
        Some(topic) => topic,
        None => &find_topic(cx, id).await?,
    };
    let gathered = cx.cluster.query_readers(|client, broker| {
        find_at(client.inspect(&broker.address), topic.to_owned(), id.to_owned())
    });
    let mut gathered = gathered.await;
    let found = gathered.found.drain(..).filter_map(|(broker, found)| Some((broker, found?)));
    // Prefer a delivered record to a delayed or half message.
    let found = found.max_by_key(|(_, it)| (it.message.topic == topic, it.store_timestamp));
    if let Some(found) = found {
        return Ok(found);
    }
    gathered.complete()?;
    Err(Error::not_found(t!("message {id} not found in topic {topic}", "主题 {topic} 中没有消息 {id}"))
        .hint(t!(
            "Check the ID and the topic. The message may have expired. On RocketMQ or hotfire 0.3 \
             with ACL, finding a delayed or uncommitted message may require an administrator.",
            "请检查消息 ID 和主题，消息也可能已过期。在启用 ACL 的 RocketMQ 或 hotfire 0.3 上，查找延时或未提交的消息可能需要管理员账号。"
        )))
}

/// Returns a file name and the whole decompressed body of a message.
pub(crate) async fn download(cx: &Context) -> Result<(String, Bytes)> {
    let (_, stored) = find(cx).await?;
    let (bytes, extension) = match body_prefix(&stored, DOWNLOAD_LEN_MAX) {
        Ok(body) if !body.is_complete => {
            let size = format::size(DOWNLOAD_LEN_MAX as u64);
            let message =
                t!("the body exceeds the download limit of {size}", "消息体超过 {size} 的下载上限");
            return Err(Error::new(StatusCode::UNPROCESSABLE_ENTITY, message));
        }
        Ok(body) => {
            let extension = match printable(&body.bytes, false) {
                Some(text) if format::is_json(text) => "json",
                Some(_) => "txt",
                None => "bin",
            };
            (body.bytes, extension)
        }
        Err(_) => (stored.message.body.clone(), "compressed"),
    };
    Ok((format!("{}.{extension}", text::preview(stored.message_id().as_bytes(), 64)), bytes))
}
