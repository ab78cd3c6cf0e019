//! The arguments of `hotfire account`.

use std::net::IpAddr;
use std::path::PathBuf;

use acl::{Action, Target};
use clap::{Args, Subcommand};
use hotfire_client::AccessRule;

use crate::cmd::common::args::NameServers;

/// Subcommands of `account`.
#[derive(Debug, Subcommand)]
pub(crate) enum AccountCommand {
    /// List accounts with their permissions. Secret keys are never shown
    #[command(visible_alias = "ls")]
    List(AccountListArgs),
    /// Create an account on every broker, and print its generated secret key
    Create(AccountCreateArgs),
    /// Change an account's permissions, status or secret key on every broker
    Update(AccountUpdateArgs),
    /// Delete an account from every broker
    Delete(AccountDeleteArgs),
    /// Show why the brokers allow or deny an account's actions on a resource
    Explain(AccountExplainArgs),
}

/// Arguments of `account list`.
#[derive(Debug, Args)]
pub(crate) struct AccountListArgs {
    #[command(flatten)]
    pub(super) servers: NameServers,
    /// Account to show [default: all]
    #[arg(value_name = "ACCOUNT")]
    pub(super) name: Option<String>,
    /// Print one JSON object per account
    #[arg(long)]
    pub(super) json: bool,
}

/// Arguments that select a single account.
#[derive(Debug, Args)]
pub(crate) struct AccountSelection {
    #[command(flatten)]
    pub(super) servers: NameServers,
    /// Account name, which clients use as their access key
    #[arg(value_name = "ACCOUNT")]
    pub(super) name: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

/// The settings that `account create` and `account update` share.
#[derive(Debug, Args)]
pub(crate) struct AccountSettings {
    /// Set the permission on a topic: Pub, Sub, 'Pub,Sub' or Deny. The name may end in *, and the
    /// permission may be followed by @ and the allowed client addresses. Can be repeated
    #[arg(long = "topic", value_name = "NAME=PERMISSION", value_parser = AccessRule::topic)]
    pub(super) topics: Vec<AccessRule>,
    /// Set the permission on a consumer group: Sub or Deny. Can be repeated
    #[arg(long = "group", value_name = "NAME=PERMISSION", value_parser = AccessRule::group)]
    pub(super) groups: Vec<AccessRule>,
    /// Allow actions on a resource, as in 'Topic:team_*=Pub,Sub,Create'. The resource is Topic:NAME,
    /// Group:NAME, Cluster:NAME or *. The actions are Pub, Sub, Create, Update, Delete, Get, List and
    /// All, optionally followed by @ and client addresses. Can be repeated
    #[arg(long, value_name = "RESOURCE=ACTIONS", value_parser = |it: &str| policy(it, "ALLOW"))]
    pub(super) allow: Vec<AccessRule>,
    /// Deny actions on a resource, in the syntax of --allow. Both options replace the account's
    /// earlier rules for that resource. Can be repeated
    #[arg(long, value_name = "RESOURCE=ACTIONS", value_parser = |it: &str| policy(it, "DENY"))]
    pub(super) deny: Vec<AccessRule>,
    /// Allow administrative operations, such as creating topics and accounts
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    pub(super) admin: Option<bool>,
    /// Accept the account's requests. Pass --enabled=false to reject them
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    pub(super) enabled: Option<bool>,
    /// Read the secret key from this file, or from standard input if FILE is -
    #[arg(long, value_name = "FILE")]
    pub(super) secret_file: Option<PathBuf>,
    /// Show the changes and their losses without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
}

/// Arguments of `account create`.
#[derive(Debug, Args)]
pub(crate) struct AccountCreateArgs {
    #[command(flatten)]
    pub(super) account: AccountSelection,
    #[command(flatten)]
    pub(super) settings: AccountSettings,
}

/// Arguments of `account update`.
#[derive(Debug, Args)]
pub(crate) struct AccountUpdateArgs {
    #[command(flatten)]
    pub(super) account: AccountSelection,
    #[command(flatten)]
    pub(super) settings: AccountSettings,
    /// Remove the rule for this topic. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) revoke_topic: Vec<String>,
    /// Remove the rule for this consumer group. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub(super) revoke_group: Vec<String>,
    /// Remove the rules for this resource, such as Cluster:* or Topic:orders. Can be repeated
    #[arg(long, value_name = "RESOURCE")]
    pub(super) revoke: Vec<String>,
    /// Generate and print a new secret key. The old key stops working immediately
    #[arg(long, conflicts_with = "secret_file")]
    pub(super) rotate_secret: bool,
    /// Skip the confirmation prompts for lost permissions, and for disabling or demoting your own account
    #[arg(long)]
    pub(super) yes: bool,
}

/// Arguments of `account delete`.
#[derive(Debug, Args)]
pub(crate) struct AccountDeleteArgs {
    #[command(flatten)]
    pub(super) account: AccountSelection,
    /// Show the changes and their losses without applying them
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    pub(super) yes: bool,
}

/// Arguments of `account explain`.
#[derive(Debug, Args)]
pub(crate) struct AccountExplainArgs {
    #[command(flatten)]
    pub(super) account: AccountSelection,
    /// Resource to evaluate: Topic:NAME, Group:NAME or Cluster:NAME
    #[arg(value_parser = |it: &str| it.parse::<Target>().map(|_| it.to_owned()))]
    pub(super) resource: String,
    /// Action to evaluate: Pub, Sub, Create, Update, Delete, Get or List [default: all]
    pub(super) action: Option<Action>,
    /// Evaluate requests from this client IP address, because rules can be restricted by address
    #[arg(long, value_name = "ADDRESS")]
    pub(super) from: Option<IpAddr>,
    /// Evaluate this ACL file and the acl directory next to it, instead of querying the brokers
    #[arg(short, long)]
    pub(super) file: Option<PathBuf>,
}

/// Parses `RESOURCE=ACTIONS` as a rule with this decision.
fn policy(text: &str, decision: &str) -> Result<AccessRule, String> {
    let (resource, actions) =
        text.split_once('=').ok_or("expected RESOURCE=ACTIONS, as in Topic:orders=Pub,Sub")?;
    AccessRule::policy(&format!("{resource}={decision} {actions}"))
}
