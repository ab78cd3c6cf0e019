//! Who may do what: RocketMQ's accounts (`plain_acl.yml`) and the signatures of its clients.
//!
//! Pure: the text of the file comes in, and each request is allowed or denied. [`Acl::check`] looks at a
//! request before anything else does.

mod accounts;
mod addresses;
mod check;
mod edit;
mod file;
mod files;
mod rights;
mod signature;
mod wants;

pub use accounts::{Account, Acl};
pub use addresses::{AddressError, Addresses};
pub use check::Denied;
pub use edit::{AclFile, EditError};
pub use file::AclError;
pub use files::AclFiles;
pub use rights::{Right, Rights, Rule};
pub use signature::Credentials;
pub use wants::{Resource, Wants, wants};
