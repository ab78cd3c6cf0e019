//! `hotfire acl`: tests account permissions against an ACL file.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use acl::{Action, Authorizer, Cause, Enforcement, Explanation, Target};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::config::auth::read_accounts;
use crate::failure::Failure;
use crate::term::output;

/// Subcommands of `acl`.
#[derive(Debug, Subcommand)]
pub(crate) enum AclCommand {
    /// Test whether an account has a permission, and show the reason. Exit code: 0 allowed, 1
    /// denied
    Test(AclTestArgs),
}

/// Arguments of `acl test`.
#[derive(Debug, Args)]
pub(crate) struct AclTestArgs {
    /// Access key of the account
    pub(crate) access_key: String,
    /// Topic name, consumer group name with --group, or cluster name with --cluster
    #[arg(value_name = "TOPIC")]
    pub(crate) name: String,
    /// Permission to test: PUB to send, SUB to consume, or an administrative action
    #[arg(ignore_case = true,
          value_parser = ["PUB", "SUB", "CREATE", "UPDATE", "DELETE", "GET", "LIST"])]
    pub(crate) right: String,
    /// Treat TOPIC as a consumer group name
    #[arg(long)]
    pub(crate) group: bool,
    /// Treat TOPIC as a cluster name
    #[arg(long, conflicts_with = "group")]
    pub(crate) cluster: bool,
    /// Test access from this client IP address, since permissions can be restricted by address
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) from: Option<IpAddr>,
    /// Read accounts from this ACL file, and from the acl directory next to it
    #[arg(short, long, default_value = "plain_acl.yml")]
    pub(crate) file: PathBuf,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// Loads the ACL files the same way a broker does.
pub(super) async fn load(file: &Path) -> Result<Authorizer, Failure> {
    let failed = |error: &dyn std::error::Error| {
        Failure::from_error(format!("failed to load the ACL file {}", file.display()), error)
    };
    let path = std::path::absolute(file).map_err(|error| failed(&error))?;
    let files = read_accounts(&path.to_string_lossy()).await?;
    Authorizer::new(&files, "", Enforcement::default()).map_err(|error| failed(&error))
}

/// Evaluates one action. Fails if the account does not exist.
pub(super) fn decide(
    acl: &Authorizer,
    access_key: &str,
    target: &Target,
    action: Action,
    from: Option<IpAddr>,
) -> Result<Explanation, Failure> {
    acl.explain(access_key, target, action, from).ok_or_else(|| {
        let known: Vec<&str> = acl.access_keys().collect();
        Failure::new(format!("account {access_key:?} not found"))
            .remedy(format!("use one of these accounts: {}", known.join(", ")))
    })
}

/// Prints whether the account has the permission.
pub(crate) async fn run(command: AclCommand) -> Result<(), Failure> {
    let AclCommand::Test(args) = command;
    let acl = load(&args.file).await?;
    let (may, why) = evaluate(&acl, &args)?;
    let word = if may { "yes" } else { "no" };
    let object = json!({ "allowed": may, "reason": why });
    output::write(output::result_line(args.json, &object, &format!("{word}: {why}")).as_bytes())?;
    match may {
        true => Ok(()),
        false => Err(Failure::already_reported()),
    }
}

fn evaluate(acl: &Authorizer, args: &AclTestArgs) -> Result<(bool, String), Failure> {
    let AclTestArgs { access_key, name, from, .. } = args;
    let target = match (args.group, args.cluster) {
        (true, _) => Target::group(name),
        (_, true) => Target::cluster(name),
        _ => Target::topic(name),
    };
    let action = args.right.parse::<Action>().map_err(Failure::new)?;
    let result = decide(acl, access_key, &target, action, *from)?;
    let why = match (result.cause, &result.rule) {
        (Cause::Rule, Some(rule)) => format!("the rule for {target} is {rule}"),
        _ => result.to_string(),
    };
    Ok((result.allowed, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_names_the_rule_that_applied() {
        let file = b"accounts:
- {accessKey: the-shop, secretKey: 12345678, defaultGroupPerm: SUB, topicPerms: [Orders=PUB]}
- {accessKey: the-root, secretKey: 12345678, admin: true}";
        let files = acl::AclFiles::parse(&[(String::new(), file)].into()).unwrap();
        let acl = Authorizer::new(&files, "", Enforcement::default()).unwrap();
        for (access_key, name, group, right, may, word) in [
            ("the-shop", "Orders", false, "PUB", true, "rule for topic Orders"),
            ("the-shop", "Orders", false, "sub", false, "rule for topic Orders"),
            ("the-shop", "Else", false, "PUB", false, "no rule"),
            ("the-shop", "any", true, "SUB", true, "defaultGroupPerm"),
            ("the-root", "Else", false, "PUB", true, "administrator"),
        ] {
            let (access_key, name) = (access_key.to_owned(), name.to_owned());
            let (right, file, from) = (right.to_owned(), "f".into(), None);
            let args = AclTestArgs {
                access_key,
                name,
                right,
                group,
                cluster: false,
                from,
                file,
                json: false,
            };
            let (allowed, why) = evaluate(&acl, &args).unwrap();
            assert!(allowed == may && why.contains(word), "{allowed} {why}");
        }
    }
}
