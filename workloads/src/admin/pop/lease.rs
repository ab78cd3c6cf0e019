//! The parameters and results of POP requests, for both protocols.

/// The number of unacknowledged messages per group and queue that a broker must allow.
pub const POP_LEASES_MIN: usize = 6;

/// The parameters of one pop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pop {
    pub(crate) count: usize,
    pub(crate) invisible_ms: u64,
    pub(crate) wait_ms: u64,
    pub(crate) attempt: Option<u64>,
    /// The type and the expression of the filter.
    pub(crate) filter: (&'static str, &'static str),
    /// Whether a gRPC endpoint renews the leases.
    pub(crate) is_push: bool,
}

/// A change of a message's invisible time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change {
    pub(crate) invisible_ms: u64,
    /// Whether the handle stays valid. Over gRPC, it always does.
    pub(crate) keeps_handle: bool,
    pub(crate) suspends: bool,
}

/// One delivery of a message.
#[derive(Clone, Debug)]
pub(crate) struct Delivery {
    pub(crate) topic: String,
    pub(crate) queue_id: u32,
    pub(crate) offset: u64,
    pub(crate) body: String,
    /// The number of earlier deliveries that the broker reported.
    pub(crate) retries: u32,
    /// The gRPC receipt handle, or the pop time of a remoting handle.
    pub(crate) handle: String,
}
