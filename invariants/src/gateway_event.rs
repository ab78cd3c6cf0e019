//! The frames that a gateway reads and writes, as seen on its sockets.

use crate::identity::Identity;

/// The kinds of request that a gateway must treat differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestKind {
    /// A send, with the identity of its first message.
    Send(Option<Identity>),
    /// A consumer's request to retry a message.
    SendBack,
    /// A pop.
    Pop,
    /// A pull, with its suspend time in ms.
    Pull(u64),
    /// A heartbeat with at least one group.
    Heartbeat,
    /// An unregistration.
    Unregister,
    /// A route query.
    Route,
    /// Any other request.
    Other,
}

/// An event of a client's connection to a gateway, or of one of its upstream connections.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SessionOp {
    /// The gateway accepted the connection.
    Accepted {
        /// The gateway's node.
        gateway: String,
        /// The client's node.
        client: String,
        /// The broker name of the port.
        broker: String,
        /// Whether brokers reject this client's key on a direct connection.
        is_denied: bool,
    },
    /// The gateway read a request from the client.
    Received {
        /// The request's id.
        opaque: i32,
        /// The kind of request.
        kind: RequestKind,
    },
    /// The gateway wrote the last byte of a request to a broker.
    Forwarded {
        /// The request's id.
        opaque: i32,
        /// The kind of request.
        kind: RequestKind,
        /// The number of the upstream connection.
        upstream: u64,
        /// The broker's node.
        node: String,
    },
    /// The request with this id, which is forwarded next, is marked as intended for a follower.
    MarkedAsFallback(i32),
    /// The gateway read a broker's response to the request with this id.
    Returned(i32),
    /// The gateway wrote the last byte of a response to the client.
    Responded {
        /// The request's id.
        opaque: i32,
        /// The response code.
        code: i32,
    },
    /// The gateway wrote a route to the client.
    Routed {
        /// The request's id.
        opaque: i32,
        /// The broker name and id of each writable queue.
        send_list: Vec<(String, u32)>,
    },
    /// The upstream connection with this number failed, or the broker closed it.
    UpstreamClosed(u64),
    /// The connection failed, or the client closed it.
    Closed,
}

/// A master in the list of a name server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMaster {
    /// The master's node.
    pub node: String,
    /// The epoch, if the master was elected.
    pub epoch: Option<u64>,
    /// Whether the master has recently confirmed its quorum.
    pub is_confirmed: bool,
}

/// An observation in a run with gateways.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GatewayOp {
    /// An event of the client connection with this number, which is unique in the run.
    Session(u64, SessionOp),
    /// A gateway read a route with these writable queues from a name server.
    DirectRoute(Vec<(String, u32)>),
    /// A gateway wrote a send or a pull to this node without a client's address in a PROXY header.
    Unattributed(String),
    /// A gateway read a changed entry from one of several name servers.
    Listed {
        /// The gateway's node.
        gateway: String,
        /// The name server's node.
        namesrv: String,
        /// The broker name.
        broker: String,
        /// The master, unless the name server lists none or has become silent.
        master: Option<ListedMaster>,
    },
    /// Every name server has listed a new leader from `since_ms` until now.
    Registered {
        /// The broker name.
        broker: String,
        /// The leader's node.
        node: String,
        /// The start of the period, in ms of true time.
        since_ms: u64,
    },
}

/// The time in which a gateway must forward pending pulls to a registered leader, in ms.
pub const RESUME_MS_MAX: u64 = 1_000;
