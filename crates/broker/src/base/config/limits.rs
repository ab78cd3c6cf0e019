//! The limits that have no setting. The simulator lowers them, so that small workloads reach them.

/// Internal size limits. The defaults are the values in docs/reference/limits.md.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// The maximum length of the frame of a pop response, in bytes.
    pub pop_frame_len_max: usize,
    /// The maximum total length of a pop response's records, unless it has only one.
    pub pop_bytes_max: u64,
    /// The maximum number of unacknowledged messages per group and queue, which bounds the size of
    /// the state. At the limit, no new messages are delivered.
    pub pop_leases_max: usize,
    /// The length at which a batch of state changes is split into several records, in bytes.
    pub state_record_len_max: usize,
    /// The memory for the requests and received messages of all gRPC calls, in bytes.
    pub grpc_budget_len: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            pop_frame_len_max: protocol::frame::FRAME_SIZE_MAX,
            pop_bytes_max: 4 << 20,
            pop_leases_max: 250_000,
            state_record_len_max: 64 << 10,
            grpc_budget_len: protocol::limits::GRPC_BUDGET_LEN,
        }
    }
}

thread_local! {
    static SIMULATED: std::cell::Cell<Option<Limits>> = const { std::cell::Cell::new(None) };
}

impl Limits {
    /// Applies these limits to the brokers on this thread, which runs a whole simulated cluster.
    /// Like probes, this has no effect in a release build.
    pub fn simulate(self) {
        SIMULATED.set(Some(self));
    }

    pub(crate) fn current() -> Self {
        if runtime::probe::ENABLED { SIMULATED.get().unwrap_or_default() } else { Self::default() }
    }
}
