//! Lets only one command at a time drive a decommission, because two would copy the same batches.
//!
//! The lease is in the leader's memory. After a failover, the first command to arrive gets it.

use std::time::Duration;

use protocol::ResponseCode;
use remoting::Connection;
use runtime::Monotonic;
use runtime::sync::Mutex;

use crate::base::Refusal;

/// The time after which a silent command with an open connection loses its lease.
const LEASE_TIME: Duration = Duration::from_secs(30);

struct Lease {
    run: u64,
    /// The previous run, which cannot take the lease back over a shared connection.
    replaced: Option<u64>,
    connection: Connection,
    renewed_at: Monotonic,
}

/// The command that drives this broker's decommission.
#[derive(Default)]
pub(crate) struct Owner(Mutex<Option<Lease>>);

impl Owner {
    /// Acquires or renews the lease. A run replaces another run of the same connection, because a
    /// client does not report that it has dropped a call.
    ///
    /// # Errors
    /// Returns an error that names the address of the command that has the lease.
    pub(crate) fn acquire(
        &self,
        run: u64,
        connection: &Connection,
        now: Monotonic,
    ) -> Result<(), Refusal> {
        let mut lease = self.0.lock();
        let active = lease.as_ref().filter(|lease| {
            !lease.connection.is_closed() && now.since(lease.renewed_at) < LEASE_TIME
        });
        let replaced = match active {
            None => None,
            Some(own) if own.run == run => own.replaced,
            Some(other)
                if other.connection.id() == connection.id() && other.replaced != Some(run) =>
            {
                Some(other.run)
            }
            Some(other) => {
                let remark = format!(
                    "another decommission of this broker is running from {}; wait for that command, \
                     or stop it and repeat `hotfire broker decommission`",
                    other.connection.peer_addr()
                );
                return Err(Refusal::new(ResponseCode::ILLEGAL_OPERATION, remark));
            }
        };
        *lease = Some(Lease { run, replaced, connection: connection.clone(), renewed_at: now });
        Ok(())
    }

    /// Ends the lease if `run` has it.
    pub(crate) fn release(&self, run: u64) {
        self.0.lock().take_if(|lease| lease.run == run);
    }
}
