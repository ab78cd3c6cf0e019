//! The properties of a machine to which some settings default.

use std::net::IpAddr;

/// The real or simulated machine on which a server runs.
pub trait Machine {
    /// Returns the host name, which is RocketMQ's default broker name.
    fn host_name(&self) -> String;
    /// Returns the address at which other machines most likely reach this machine.
    fn address(&self) -> IpAddr;
    /// Returns the size of the memory, if it is known.
    fn memory_bytes(&self) -> Option<u64>;
}

#[cfg(test)]
pub(crate) struct TestMachine;

#[cfg(test)]
impl Machine for TestMachine {
    fn host_name(&self) -> String {
        "host".to_owned()
    }

    fn address(&self) -> IpAddr {
        [10, 0, 0, 9].into()
    }

    fn memory_bytes(&self) -> Option<u64> {
        Some(8 << 30)
    }
}
