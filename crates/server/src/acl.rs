//! `hotfire acl`: tests account permissions against an ACL file.

use std::path::Path;

use acl::{Acl, AclFiles, Resource, Right};
use runtime_tokio::TokioRuntime;

use crate::cli::{AclCommand, AclTestArgs};
use crate::failure::Failure;
use crate::output;

/// Loads the ACL files the same way a broker does, and prints whether the account has the
/// permission.
pub(crate) async fn run(command: AclCommand) -> Result<(), Failure> {
    let AclCommand::Test(args) = command;
    let failed = |error: &dyn std::error::Error| {
        Failure::from_error(format!("{} is no list of accounts", args.file.display()), error)
    };
    let texts = async {
        let file = std::path::absolute(&args.file)?;
        let beside = Vec::from_iter(file.parent().map(Path::to_owned));
        let disk = TokioRuntime::open_with(Path::new("."), &beside)?.disk;
        broker::read_accounts(&disk, &file.to_string_lossy()).await
    };
    let files = AclFiles::parse(&texts.await.map_err(|error| failed(&error))?);
    let acl = files.and_then(|files| files.acl()).map_err(|error| failed(&error))?;
    let (may, why) = evaluate(&acl, &args)?;
    let word = if may { "yes" } else { "no" };
    output::write(format!("{word}: {why}\n").as_bytes())?;
    match may {
        true => Ok(()),
        false => Err(Failure::allowed()),
    }
}

fn evaluate(acl: &Acl, args: &AclTestArgs) -> Result<(bool, String), Failure> {
    let AclTestArgs { access_key, name, group, from, .. } = args;
    let Some(account) = acl.accounts.get(access_key) else {
        let known: Vec<&str> = acl.accounts.keys().map(String::as_str).collect();
        let unknown = Failure::new(format!("there is no account {access_key:?}"));
        return Err(unknown.remedy(format!("known are: {}", known.join(", "))));
    };
    if account.is_disabled {
        return Ok((false, "the account is disabled".to_owned()));
    }
    let (resource, default) = match group {
        true => (Resource::group(name), "defaultGroupPerm"),
        false => (Resource::topic(name), "defaultTopicPerm"),
    };
    let right = if args.right.eq_ignore_ascii_case("SUB") { Right::Sub } else { Right::Pub };
    let may = account.may(&resource, right, *from);
    let why = match account.says_of(&resource, *from) {
        Some(_) => format!("the account names {resource}"),
        None if account.is_admin && may => "it is an administrator's account".to_owned(),
        None => format!("the account does not name {resource}, so its {default} counts"),
    };
    Ok((may, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_names_the_rule_that_applied() {
        let file = b"accounts:
- {accessKey: the-shop, secretKey: 12345678, defaultGroupPerm: SUB, topicPerms: [Orders=PUB]}
- {accessKey: the-root, secretKey: 12345678, admin: true}";
        let acl = Acl::parse(file).unwrap();
        for (access_key, name, group, right, may, word) in [
            ("the-shop", "Orders", false, "PUB", true, "names topic Orders"),
            ("the-shop", "Orders", false, "sub", false, "names topic Orders"),
            ("the-shop", "Else", false, "PUB", false, "defaultTopicPerm"),
            ("the-shop", "any", true, "SUB", true, "defaultGroupPerm"),
            ("the-root", "Else", false, "PUB", true, "administrator"),
        ] {
            let (access_key, name) = (access_key.to_owned(), name.to_owned());
            let (right, file, from) = (right.to_owned(), "f".into(), None);
            let args = AclTestArgs { access_key, name, right, group, from, file };
            let (allowed, why) = evaluate(&acl, &args).unwrap();
            assert!(allowed == may && why.contains(word), "{allowed} {why}");
        }
    }
}
