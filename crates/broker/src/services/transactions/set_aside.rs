//! Moves unresolved half messages to `TRANS_CHECK_MAX_TIME_TOPIC`, where an operator can find them.

use message::record::View;
use message::{PhysicalOffset, topic};
use store::ReadError;

use crate::base::Refusal;
use crate::commit::append::{self, copy_of};
use crate::commit::{Exemption, Written};
use crate::services::transactions::begin::system_queue;
use crate::services::transactions::half_messages::{Claim, HalfMessage};
use crate::services::transactions::resolve::{ClaimGuard, op_record};
use crate::services::transactions::service::{QUEUE, Transactions, age_ms_max};

/// How long forced deletion leaves a producer to resolve its transaction while commits are accepted.
const GRACE_MS: u64 = 30_000;

/// Stops checking a half message and sets it aside, even if the disk is too full for sends.
pub(super) async fn set_aside(
    service: &Transactions,
    queue_offset: u64,
    half: HalfMessage,
    view: &View<'_>,
) -> Result<(), Refusal> {
    if service.half_messages().claim(queue_offset) != Claim::Granted {
        return Ok(());
    }
    let mut claim = ClaimGuard { service, queue_offset: Some(queue_offset) };
    let queue = system_queue(service, topic::TRANS_CHECK_MAX_TIME).await?;
    let aside = copy_of(view, &queue, std::slice::from_ref(&view.properties));
    let ops = service.store.queue(topic::TRANS_OP_HALF, QUEUE);
    let op_body = queue_offset.to_string();
    let op = op_record(view, &ops, op_body.as_bytes());
    let written =
        append::write_for_retention(&service.writer, &[aside, op], claim.mark_resolved()).await?;
    written.accept_uncommitted(Exemption::NoClientWaits);
    runtime::sometimes!("broker: a half message was set aside");
    tracing::warn!(
        offset = half.physical,
        checks = half.checks,
        "an unresolved transaction is set aside in TRANS_CHECK_MAX_TIME_TOPIC, after its last check \
         or before its segment is deleted; `hotfire tx resume` restarts its checks"
    );
    Ok(())
}

/// Sets aside the pending half messages before log offset `end`, and waits until every decision
/// about a half message there is committed and fsynced. Cancel safe.
pub(crate) async fn set_aside_before(service: &Transactions, end: u64) -> Result<(), Refusal> {
    if service.loaded.reached() == 0 {
        return Err(Refusal::system("the pending transactions are still being loaded"));
    }
    let store = &service.store;
    let oldest = || service.half_messages().from(0, 1).pop().filter(|it| it.1.physical < end);
    while let Some((queue_offset, half)) = oldest() {
        let record = match store.known_message_at(PhysicalOffset(half.physical)).await {
            Err(ReadError::Damaged { offset, .. })
                if !store.awaits_repair(offset.0..offset.0 + 1) =>
            {
                None
            }
            record => record?,
        };
        if let Some(Ok(view)) = record.as_deref().map(View::parse) {
            let age_ms = service.clock.now_ms().abs_diff(view.store_timestamp);
            // `tierLocalTime` can be much shorter than the checks of a transaction.
            let can_wait = service.tier.is_some() && !store.is_under_disk_pressure();
            let grace_ms = if can_wait { u64::MAX } else { GRACE_MS };
            if age_ms < grace_ms.min(age_ms_max(service)) && store.disk_full().is_none() {
                return Err(Refusal::system("a recent transaction in the segment is pending"));
            }
            set_aside(service, queue_offset, half, &view).await?;
        } else {
            let offset = half.physical;
            tracing::error!(
                offset,
                "a half message is corrupt and will be deleted with its segment"
            );
            service.half_messages().forget(queue_offset);
        }
        runtime::sync::yield_now().await;
    }
    let decided = service.half_messages().decisions_end(end);
    let decided = decided.ok_or_else(|| Refusal::system("a transaction is being resolved"))?;
    store.flush().await.map_err(Refusal::system)?;
    Written::up_to(decided).wait(service).await?.accept_unreplicated(Exemption::NoClientWaits);
    Ok(())
}
