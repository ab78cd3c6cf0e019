//! RocketMQ's remoting layer: connections that carry requests in both directions and match
//! responses by opaque.
//!
//! One task drives each connection. It reads, splits the data into frames, and delivers responses
//! to the waiting callers. It passes the requests of one read to the service's [`FastPath`] as a
//! batch, runs the remaining requests inline or in their own tasks, and sends pending responses with
//! vectored writes. The fast path needs no task, channel, timer or allocation per message.
//!
//! Every resource is bounded. If too many requests are in flight, the peer receives `SYSTEM_BUSY`.
//! If too many outgoing requests await a response, the caller receives an error. If too many bytes
//! are queued for sending or buffered in partial frames, the connection stops reading, which
//! applies back-pressure to the peer.
//!
//! *Invariant:* this crate knows nothing about topics, files or roles, and has no disk handle. Only
//! *responses* are matched by opaque and connection, never incoming requests.

mod client;
mod config;
mod connection;
mod drive;
mod error;
mod frame_budget;
mod handles;
mod inline;
mod local;
mod open;
mod ordinary;
mod outbox;
mod parts;
mod pending;
pub mod proxy_protocol;
mod read_buffer;
mod relay;
mod reply;
mod request_limiter;
mod resolve;
mod server;
mod service;
mod shared;
mod spare;

pub use client::Client;
pub use config::{BeforeSend, ClientConfig, ServerConfig};
pub use connection::{Connection, Suspended};
pub use error::RemotingError;
pub use handles::{ClientHandles, Handles, ServerHandles};
pub use local::{InFlight, LocalConnection};
pub use outbox::{FrameTooLarge, Outbox};
pub use relay::Relay;
pub use reply::Reply;
pub use resolve::{SERVERS_PER_NAME_MAX, resolve_servers};
pub use server::{LocalConnector, Server};
pub use service::{FastPath, Service};
