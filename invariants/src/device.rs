//! The devices that can fail for minutes without an error, as the fault log records them.

use serde::{Deserialize, Serialize};

/// The time after which a check without findings implies that a group can lose a member, in ms.
pub const DETECTION_MS: u64 = 45_000;

/// A device, and the way in which it fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Device {
    /// The disk completes no operation.
    #[default]
    HungDisk,
    /// Each operation of the disk takes a second.
    SlowDisk,
    /// The log of every replica is under load, but far from the limit for `disk-slow`.
    BusyLogs,
    /// The log of every replica is beyond the limit for `disk-slow`.
    SlowLogs,
    /// The broker is partitioned from all name servers.
    NamesrvLinks,
    /// The client port is blocked.
    ClientPort,
    /// The replication port is blocked.
    ReplicationPort,
    /// The port of one name server is blocked.
    NamesrvPort,
    /// Two followers are partitioned from each other, or their link is slow.
    PeerLink,
    /// One direction of the link to another server carries no data.
    HungLink,
    /// One direction of the link to another server has a latency of seconds.
    SlowLink,
    /// The wall clock is wrong by days.
    WrongClock,
    /// The bucket denies one kind of request.
    BucketPermission,
}

impl Device {
    /// Returns true if all replicas of a broker name have the failure.
    pub fn is_shared(self) -> bool {
        matches!(self, Self::BusyLogs | Self::SlowLogs)
    }
}

/// The cause of the fault log entries at the start and at the end of a period.
#[derive(Clone, Debug)]
pub(crate) struct DeviceFailure {
    pub(crate) device: Device,
    /// The broker that uses the device.
    pub(crate) node: String,
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
}
