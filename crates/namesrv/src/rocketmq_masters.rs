//! Keeps a RocketMQ master out of the routes after its hotfire slave has been promoted.
//!
//! RocketMQ knows no epochs, so a restarted master would take the route back and acknowledge
//! messages that no consumer receives. Only the replaced address stays rejected, so RocketMQ
//! can still start on the promoted broker's host and store. `hotfire broker forget` lifts the rejection.

use std::ops::Range;

use protocol::known_brokers::LOG_FIELD;
use protocol::{RemotingCommand, ResponseCode};

use crate::known_brokers::ROCKETMQ_MASTERS;
use crate::register::Registration;
use crate::request_error::RequestError;
use crate::state::State;
use crate::table::MASTER_ID;

/// The epochs of a pair after its first promotion. Higher epochs are the terms of a replica group.
const PROMOTED_EPOCHS: Range<u64> = 1_000_000..1 << 40;

/// The suffix of a saved address whose master has been replaced.
const REPLACED: &str = " replaced";

/// Records what a registration reveals about the RocketMQ master of its broker name.
///
/// # Errors
/// Returns an error if the sender is a RocketMQ master that a promotion has replaced.
pub(crate) fn admit(
    state: &State,
    request: &RemotingCommand,
    from: &Registration,
) -> Result<(), RequestError> {
    let name = &from.broker_name;
    let address = from.broker_addr.as_str();
    let saved = state.known.get(&state.kv, ROCKETMQ_MASTERS, name).unwrap_or_default();
    let save = |value: &str| state.known.put(&state.kv, ROCKETMQ_MASTERS, name, value);
    let is_replaced = saved.ends_with(REPLACED);
    let saved_address = saved.trim_end_matches(REPLACED);
    let is_master = from.broker_id == MASTER_ID;
    if from.epoch.is_some() || request.ext_fields.get(LOG_FIELD).is_some() {
        if saved_address == address && is_master {
            // A hotfire master has taken over the address, so a later RocketMQ there is a rollback.
            save("");
        } else if !saved_address.is_empty() && is_master && is_promoted(from.epoch) {
            save(&format!("{saved_address}{REPLACED}"));
        }
        return Ok(());
    }
    if !is_master {
        return Ok(());
    }
    // This name server may have been started after the promotion.
    let has_successor = promoted_master(state, name).is_some_and(|master| master != address);
    if !has_successor && (!is_replaced || saved_address != address) {
        save(address);
        return Ok(());
    }
    if !is_replaced {
        save(&format!("{address}{REPLACED}"));
    }
    let remark = format!(
        "registration rejected: a promoted hotfire slave has replaced the RocketMQ master of {name}; \
         stop the broker at {address}. To return to it, stop all replicas of {name}, and run \
         `hotfire broker forget {name}`"
    );
    tracing::warn!("{remark}");
    Err(RequestError::new(ResponseCode::SYSTEM_ERROR, remark))
}

fn is_promoted(epoch: Option<u64>) -> bool {
    epoch.is_some_and(|epoch| PROMOTED_EPOCHS.contains(&epoch))
}

/// Returns the address of the registered master of `name`, if its log has had a promotion.
fn promoted_master(state: &State, name: &str) -> Option<String> {
    let table = state.table();
    table.master_address(name).filter(|_| is_promoted(table.epochs.get(name).copied())).cloned()
}
