//! Access control: RocketMQ's accounts (`plain_acl.yml`) and request signatures.
//!
//! This crate performs no I/O. The caller supplies the file contents, and checks each request with
//! [`Acl::check`] before processing it.

mod accounts;
mod addresses;
mod caller;
mod check;
mod edit;
mod encoded;
mod file;
mod files;
mod grpc;
mod redact;
mod rights;
mod signature;
mod stored;
mod wants;

pub use accounts::{Account, Acl};
pub use addresses::{AddressError, Addresses};
pub use caller::{Caller, Denied, Identity};
pub use edit::{AclFile, EditError};
pub use encoded::{SendVerifier, Signer};
pub use file::AclError;
pub use files::AclFiles;
pub use grpc::Authorization;
pub use rights::{Right, Rights, Rule};
pub use signature::{Credentials, claimed_access_key, remove_signature};
pub use stored::StoredAccount;
pub use wants::{Permission, Resource, Wants, wants};
