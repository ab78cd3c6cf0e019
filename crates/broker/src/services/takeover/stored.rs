//! Checks a store that RocketMQ has written before hotfire opens or imports it.

use std::io;

use protocol::body::{
    BodyError, ConsumerOffsetSerializeWrapper, SubscriptionGroupWrapper,
    TopicConfigSerializeWrapper,
};
use runtime::Disk;
use store::rocketmq::{LogFiles, StoreFiles, Unsupported};
use store::{StoreConfig, StorePaths};

use crate::base::StartError;
use crate::services::takeover::features;
use crate::services::takeover::pop_state::{PopTables, UnfinishedPops};

/// Returns the reason why hotfire cannot serve the store in `root`, or `None` if it can. A store
/// on which hotfire ran last is always accepted. Modifies nothing.
///
/// # Errors
/// Returns an error if the store cannot be read.
pub async fn check_store(
    disk: &Disk,
    root: &str,
    paths: &StorePaths,
) -> io::Result<Option<Unsupported>> {
    let files = StoreFiles::open(disk, root, paths).await?;
    if files.is_owned_by_hotfire() {
        return Ok(None);
    }
    match files.unsupported().await? {
        None => check_contents(&files, &files.commit_log().await?).await,
        unsupported => Ok(unsupported),
    }
}

/// Returns the first unsupported topic or the unfinished POP state in a store with the log `log`,
/// or `None` if there is neither. Reads the whole log if the store may have POP state.
///
/// # Errors
/// Returns an error if the store cannot be read.
pub async fn check_contents(files: &StoreFiles, log: &LogFiles) -> io::Result<Option<Unsupported>> {
    if log.bytes() == 0 {
        return Ok(None);
    }
    let topics = table(files, "topics.json", TopicConfigSerializeWrapper::decode).await?;
    let mappings = files.table("topicQueueMapping.json").await?.unwrap_or_default();
    let unsupported = features::in_topics(&topics).or(features::in_queue_mappings(&mappings));
    if unsupported.is_some() || !files.may_have_pop_state().await? {
        return Ok(unsupported);
    }
    let tables = PopTables {
        topics,
        groups: table(files, "subscriptionGroup.json", SubscriptionGroupWrapper::decode).await?,
        offsets: table(files, "consumerOffset.json", ConsumerOffsetSerializeWrapper::decode)
            .await?,
    };
    tracing::info!(
        mb_max = log.bytes() / 1_000_000,
        "reading RocketMQ's log to check its POP state"
    );
    let mut state = UnfinishedPops::new(&tables);
    log.each_record(files.disk(), |view| state.note(view)).await?;
    Ok(state.unfinished())
}

/// Fails if [`check_store`] finds that hotfire cannot serve the configured store.
pub(crate) async fn refuse_unsupported(disk: &Disk, store: &StoreConfig) -> Result<(), StartError> {
    match check_store(disk, &store.root, &store.paths).await {
        Ok(None) => Ok(()),
        Ok(Some(Unsupported { feature, evidence, remedy })) => Err(StartError::Config {
            setting: "the unsupported store feature",
            value: feature.to_owned(),
            cause: format!("{evidence}; the store was not modified; {remedy}"),
        }),
        Err(source) => Err(StartError::Disk { path: "failed to check the store".into(), source }),
    }
}

/// Reads a table or its backup. Returns an empty table if neither is valid, which startup and
/// `hotfire store check` report.
async fn table<T: Default>(
    files: &StoreFiles,
    name: &str,
    decode: fn(&[u8]) -> Result<T, BodyError>,
) -> io::Result<T> {
    for name in [name.to_owned(), format!("{name}.bak")] {
        if let Some(Ok(table)) = files.table(&name).await?.as_deref().map(decode) {
            return Ok(table);
        }
    }
    Ok(T::default())
}
