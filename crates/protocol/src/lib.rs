//! RocketMQ's wire protocol: frames, commands, headers and bodies.
//!
//! *Invariant:* this crate only converts between bytes and values. It uses no sockets, clocks or
//! tasks. For any input, every decoder returns a value or an error, never panics, and limits its
//! allocations in proportion to the maximum frame size.

pub mod access;
pub mod attributes;
pub mod body;
pub mod build;
mod cause;
pub mod certificate;
mod codec;
mod command;
mod command_header;
pub mod decompress;
mod error;
mod ext_fields;
pub mod fast;
pub mod frame;
mod head;
pub mod header;
pub mod known_brokers;
mod language;
pub mod leader;
mod lenient;
pub mod limits;
mod number;
pub mod paging;
pub mod permission_check;
mod prefix;
mod recall_handle;
pub mod replication;
mod request_code;
mod response_code;
pub mod retention;
pub mod route;
mod scalar;
mod serialize_type;
pub mod settings;
pub mod slow_bucket;
mod swar;
pub mod version;

pub use body::BodyError;
pub use cause::Cause;
pub use command::RemotingCommand;
pub use command_header::{CommandHeader, FieldValue, HeaderError};
pub use error::DecodeError;
pub use ext_fields::ExtFields;
pub use frame::{Frame, FrameError};
pub use language::Language;
pub use recall_handle::{RecallHandle, RecallHandleError};
pub use request_code::RequestCode;
pub use response_code::ResponseCode;
pub use serialize_type::SerializeType;
pub use version::VERSION;
