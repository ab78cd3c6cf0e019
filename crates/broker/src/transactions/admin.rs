//! Administration of unresolved transactions: LIST_TRANSACTIONS (330002) and
//! RESUME_CHECK_HALF_MESSAGE (323).

use message::record::View;
use message::{PhysicalOffset, message_id, property, topic};
use protocol::body::{TransactionList, UndecidedTransaction};
use protocol::header::{ListTransactionsRequestHeader, ResumeCheckHalfMessageRequestHeader};
use protocol::{RemotingCommand, ResponseCode};
use store::Store;

use crate::response::{HandlerResult, Refusal, success};
use crate::transactions;
use crate::transactions::context::TransactionContext;
use crate::transactions::state::Transactions;

/// The maximum number of transactions in a response.
const LISTED_MAX: usize = 1_000;
/// The number of half messages read per batch.
const BATCH: usize = 256;

/// Lists pending transactions.
pub(crate) async fn list(
    store: &Store,
    transactions: &Transactions,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: ListTransactionsRequestHeader = request.header()?;
    let max = usize::try_from(header.max_num).unwrap_or(0).min(LISTED_MAX);
    let half_messages = || transactions.half_messages();
    let mut list =
        TransactionList { total: half_messages().len() as u64, ..TransactionList::default() };
    let mut from = 0;
    while list.transactions.len() < max {
        let batch = half_messages().from(from, BATCH);
        let Some((last, _)) = batch.last() else { break };
        from = last + 1;
        for (queue_offset, half) in batch {
            let record = store.message_at(PhysicalOffset(half.physical)).await;
            let Ok(Some(record)) = record else { continue };
            let Ok(view) = View::parse(&record) else { continue };
            let transaction = describe(queue_offset, half.checks, &view);
            let place = message_id::encode(view.store_host, view.physical_offset);
            let group = header.producer_group.as_deref();
            let id = header.msg_id.as_deref();
            if group.is_none_or(|group| group == transaction.producer_group)
                && id.is_none_or(|id| id == transaction.msg_id || id == place)
                && list.transactions.len() < max
            {
                list.transactions.push(transaction);
            }
        }
    }
    Ok(success(request).with_body(list.encode()).into())
}

fn describe(queue_offset: u64, checks: u32, view: &View<'_>) -> UndecidedTransaction {
    let text = |name| {
        let value = view.property(name)?;
        Some(String::from_utf8_lossy(value).into_owned())
    };
    let place = || message_id::encode(view.store_host, view.physical_offset);
    UndecidedTransaction {
        topic: text(property::REAL_TOPIC).unwrap_or_default(),
        queue_id: text(property::REAL_QID).and_then(|id| id.parse().ok()).unwrap_or_default(),
        producer_group: text(property::PGROUP).unwrap_or_default(),
        stored_ms: view.store_timestamp,
        checks,
        msg_id: text(property::UNIQ_KEY).unwrap_or_else(place),
        keys: text(property::KEYS),
        body_len: view.body.len() as u32,
        queue_offset,
        physical_offset: view.physical_offset.0,
    }
}

/// Restores a half message from `TRANS_CHECK_MAX_TIME_TOPIC`, with its check count reset to zero.
pub(crate) async fn resume(
    cx: &TransactionContext<'_>,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: ResumeCheckHalfMessageRequestHeader = request.header()?;
    let refuse = |why: String| Refusal::new(ResponseCode::SYSTEM_ERROR, why);
    let (_, offset) = message_id::decode(&header.msg_id).map_err(|error| {
        refuse(format!("{:?} is not an offset message ID: {error}", header.msg_id))
    })?;
    let found = cx.store.message_at(offset).await.map_err(|error| refuse(error.to_string()))?;
    let is_aside = |view: &View<'_>| view.topic == topic::TRANS_CHECK_MAX_TIME;
    let record = found.filter(|record| View::parse(record).is_ok_and(|view| is_aside(&view)));
    let Some(record) = record else {
        let why = format!("{} is not a message in {}", header.msg_id, topic::TRANS_CHECK_MAX_TIME);
        return Err(refuse(why));
    };
    transactions::resume(cx, &record).await?;
    Ok(success(request).into())
}
