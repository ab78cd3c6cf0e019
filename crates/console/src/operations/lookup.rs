//! Runs the client's message lookup on the console's brokers, and downloads a message's body.

use bytes::Bytes;
use hotfire_client::body_prefix;
use hotfire_client::lookup::{Found, Lookup, Matches, Search, Term};
use hyper::StatusCode;

use super::message_info::printable;
use crate::cluster::{Gathered, REQUEST_TIMEOUT, SWEEP_TIMEOUT};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::format;
use crate::locale::Text;

/// The maximum size of a downloaded body after decompression, in bytes.
const DOWNLOAD_LEN_MAX: usize = 32 << 20;

/// A lookup on the brokers that responded to the last survey.
pub(super) struct Finder {
    pub(super) lookup: Lookup,
    /// The name and the error of each other broker.
    pub(super) unavailable: Vec<(String, Error)>,
}

impl Finder {
    pub(super) async fn new(cx: &Context) -> Self {
        let (brokers, unavailable) = cx.cluster.select_replicas(true).await;
        let lookup = Lookup::new(&cx.cluster.client, brokers).with_timeout(REQUEST_TIMEOUT);
        Self { lookup, unavailable }
    }
}

/// Returns the matches of `search`, and the brokers that had a match or failed.
pub(super) async fn run(cx: &Context, search: &Search<'_>) -> Result<(Matches, Gathered<()>)> {
    let Finder { lookup, unavailable: mut failed } = Finder::new(cx).await;
    let matches = cx.cluster.clock.timeout(SWEEP_TIMEOUT, lookup.search(search)).await;
    let matches = matches.map_err(|_| Error::timeout())?;
    failed.extend(matches.missed.iter().map(|missed| (missed.broker.clone(), Error::from(missed))));
    let found = matches.found.iter().map(|found| (found.broker.clone(), ())).collect();
    Ok((matches, Gathered { found, failed }))
}

/// Removes the cancelled, uncommitted and rolled-back messages from the matches in `topic`.
pub(super) async fn retain_published(
    cx: &Context,
    topic: &str,
    matches: &mut Matches,
) -> Result<()> {
    let lookup = Finder::new(cx).await.lookup;
    let filtering = Box::pin(async {
        for found in std::mem::take(&mut matches.found) {
            if found.record.message.topic == topic
                || found.is_published(&lookup.explain(&found).await)
            {
                matches.found.push(found);
            }
        }
    });
    cx.cluster.clock.timeout(SWEEP_TIMEOUT, filtering).await.map_err(|_| Error::timeout())
}

/// Returns the warning for a broker that denies the queries of its staging topics.
pub(super) fn staged_denied() -> Text {
    t!(
        "delays, transactions and scheduled retries are not shown: this broker requires an administrator",
        "未显示延时、事务和待执行的重试：该 Broker 需要管理员账号"
    )
}

/// Returns the message that the parameter `id` and the optional parameter `topic` identify.
pub(super) async fn find(cx: &Context) -> Result<Found> {
    let id = cx.fields.required("id")?;
    let topic = cx.fields.get("topic");
    let (mut matches, brokers) = run(cx, &Search::new(Term::Id(id), topic)).await?;
    if let Some(found) = matches.found.pop() {
        return Ok(found);
    }
    brokers.complete()?;
    let error = Error::not_found(match topic {
        Some(topic) => {
            t!("message {id} not found in topic {topic}", "主题 {topic} 中没有消息 {id}")
        }
        None => t!("message {id} not found", "消息 {id} 不存在"),
    });
    if matches.lacks_staged {
        return Err(error.hint(staged_denied()));
    }
    Err(error.hint(t!(
        "The message may have expired. With ACL, only the topics that you may read are searched.",
        "消息可能已过期。启用 ACL 时，只会搜索你有权读取的主题。"
    )))
}

/// Returns a file name and the whole decompressed body of a message.
pub(crate) async fn download(cx: &Context) -> Result<(String, Bytes)> {
    let stored = find(cx).await?.record;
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
