//! END_TRANSACTION (37): a producer commits a half message or rolls it back.

use protocol::fast::EndTransaction;
use protocol::header::EndTransactionRequestHeader;
use protocol::{RemotingCommand, ResponseCode};

use crate::response::{HandlerResult, Refusal, success};
use crate::transactions::context::TransactionContext;
use crate::transactions::{self, Decision, HalfMessageId, Resolution};

/// The `sysFlag` transaction type of a commit.
const COMMIT: i32 = 0x8;
/// The `sysFlag` transaction type of a rollback.
const ROLL_BACK: i32 = 0xC;

/// Extracts the half message ID and the decision for the fast path. Returns `None` to leave the
/// request to [`serve`].
pub(crate) fn decision_of<'a>(
    request: &EndTransaction<'a>,
) -> Option<(HalfMessageId<'a>, Decision)> {
    let decision = match i32::try_from(request.decision).ok()? {
        COMMIT => Decision::Commit,
        ROLL_BACK => Decision::RollBack,
        _ => return None,
    };
    let half = HalfMessageId {
        physical: request.physical.try_into().ok()?,
        queue_offset: request.queue_offset.try_into().ok()?,
        group: request.group,
        unique_key: request.unique_key,
    };
    Some((half, decision))
}

/// Commits or rolls back the transaction. The state "unknown" leaves it pending until a later
/// check.
pub(crate) async fn serve(cx: &TransactionContext<'_>, request: &RemotingCommand) -> HandlerResult {
    let header: EndTransactionRequestHeader = request.header()?;
    let decision = match header.commit_or_rollback {
        0 => return Ok(success(request).into()),
        COMMIT => Decision::Commit,
        ROLL_BACK => Decision::RollBack,
        other => {
            let remark = format!(
                "commitOrRollback={other} is invalid; use 8 (commit), 12 (rollback) or 0 \
                     (unknown)"
            );
            return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
        }
    };
    let offsets = (header.commit_log_offset.try_into(), header.tran_state_table_offset.try_into());
    let (Ok(physical), Ok(queue_offset)) = offsets else {
        let remark = "the offsets of a half message must not be negative";
        return Err(Refusal::new(ResponseCode::SYSTEM_ERROR, remark));
    };
    let (group, unique_key) = (&header.producer_group, &header.msg_id);
    let half = HalfMessageId { physical, queue_offset, group, unique_key };
    match transactions::resolve(cx, half, decision).await? {
        Resolution::Applied => Ok(success(request).into()),
        Resolution::AlreadyResolved => {
            let remark =
                "the transaction was decided before; the earlier decision remains in effect";
            tracing::info!(physical, group = header.producer_group, ?decision, remark);
            Ok(success(request).with_remark(remark).into())
        }
    }
}
