//! Support for older replicas. Followers of release 56f54c8 apply no state records and receive
//! whole tables. Delete each part in the first release that cannot be upgraded from its version.

use bytes::Bytes;
use ha::Table;
use protocol::{RemotingCommand, ResponseCode};

use crate::log::replica::Replica;

/// Returns a positive number that changes whenever `table` does.
pub(crate) fn table_version(replica: &Replica, table: Table) -> u64 {
    let machine = &replica.machine;
    match table {
        Table::Topics => machine.topics_changed.reached(),
        Table::Groups => machine.versions().groups,
        Table::Offsets | Table::Checks => machine.applied.reached() + 1,
        Table::Delays => machine.versions().delays + 1,
        Table::Deletions => replica.store.deletions_made() + 1,
    }
}

/// Encodes a whole table.
pub(crate) fn encode_table(replica: &Replica, table: Table) -> Bytes {
    let state = replica.state();
    match table {
        Table::Topics => state.topics.to_wrapper().encode(),
        Table::Groups => state.groups.to_wrapper().encode(),
        Table::Offsets => state.offsets.to_json(),
        Table::Delays => state.delays.to_json(),
        Table::Checks => serde_json::to_vec(&state.checks).unwrap_or_default().into(),
        Table::Deletions => replica.store.deletions(),
    }
}

/// Returns true for an ACL denial of release 56f54c8 or 575dd3ab, which carries no cause code.
pub(crate) fn is_denial(response: &RemotingCommand) -> bool {
    response.response_code() == ResponseCode::NO_PERMISSION
        && response.remark.as_ref().is_some_and(|remark| remark.starts_with("[ACL] "))
}
