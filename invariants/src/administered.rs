//! The result of an operator's procedure, as the history records it.

/// A sequence of administrative requests that completed or received an unexpected response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Administered {
    /// The name of the procedure.
    pub procedure: String,
    /// The name of the broker that received the requests.
    pub broker_name: String,
    /// The true time at which the procedure started.
    pub started_ms: u64,
    /// The unexpected response that ended the procedure, if any.
    pub mismatch: Option<Mismatch>,
}

/// A response that differs from the response that the operator expected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mismatch {
    /// The state on which the expected response depends.
    pub basis: Basis,
    /// The request, the response and the expected value.
    pub details: String,
}

/// The state on which an expected response depends. It determines which faults excuse a mismatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Basis {
    /// No state: the response is malformed, or an invalid request succeeded.
    Request,
    /// The changes that the same procedure made on the same broker process.
    Process,
    /// The changes that the same procedure made through a follower, which forwards requests to its
    /// current leader.
    Leader,
    /// A change that an earlier procedure persisted on the same node.
    Disk,
    /// A topic or a group that an earlier procedure changed on the leader of that time.
    Tables,
}
