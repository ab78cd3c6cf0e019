//! Access control: RocketMQ's accounts (`plain_acl.yml`), its ACL 2.0 policies and request
//! signatures.
//!
//! This crate performs no I/O. The caller supplies the file contents, builds an [`Authorizer`], and
//! checks each request with [`Authorizer::authenticate`] and [`Principal::check`].
//!
//! [`Acl`] and [`Caller`] are the released API for files without policies. No server evaluates
//! requests with them, and a property test compares their decisions with those of [`Authorizer`].

mod accounts;
mod action;
mod addresses;
mod authorizer;
mod caller;
mod check;
mod edit;
mod encoded;
mod explanation;
mod file;
mod files;
mod generated;
mod grant_command;
mod grpc;
mod index;
mod monitor;
mod policy;
mod policy_edit;
mod principal;
mod redact;
mod requirements;
mod rights;
mod signature;
mod stored;
mod subject;
mod wants;

pub use accounts::{Account, Acl};
pub use action::{Action, Target};
pub use addresses::{AddressError, Addresses};
pub use authorizer::{Authorizer, Enforcement};
pub use caller::{Caller, Denied, Identity};
pub use edit::{AclFile, EditError};
pub use encoded::{SendVerifier, Signer};
pub use explanation::{Cause, Explanation};
pub use file::AclError;
pub use files::AclFiles;
pub use generated::GeneratedFile;
pub use grpc::Authorization;
pub use monitor::MONITOR_ACCOUNT;
pub use policy::{ALL_POLICIES, PLAIN_POLICY, PolicyRule, STRICT_FIELD, STRICT_POLICY};
pub use principal::{Denial, Login, Principal};
pub use rights::{Right, Rights, Rule};
pub use signature::{Credentials, claimed_access_key, is_edit_signed, remove_signature, sign_edit};
pub use stored::StoredAccount;
pub use wants::{Permission, Resource, Wants, wants};
