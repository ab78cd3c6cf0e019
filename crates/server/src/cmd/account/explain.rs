//! `hotfire account explain`: shows why the brokers allow or deny an account's actions.

use std::collections::BTreeMap;
use std::path::Path;

use acl::{Action, Explanation, Target};
use serde_json::json;

use super::args::AccountExplainArgs;
use crate::cmd::acl::{decide, load};
use crate::cmd::common::admin::AdminSession;
use crate::failure::Failure;
use crate::term::table::table;

/// Lists each action once, or once per result if the replicas at `addresses` disagree.
pub(super) async fn explain(
    session: &AdminSession,
    args: &AccountExplainArgs,
    addresses: &[&str],
) -> Result<String, Failure> {
    let (name, resource) = (&args.account.name, &args.resource);
    let mut results = Vec::new();
    for address in addresses {
        let all = session.admin.explain_access_at(address, name, resource, args.from).await;
        let what = || format!("failed to explain the permissions of {name} on {address}");
        results.push((*address, all.map_err(|it| session.tool.failed(what(), &it))?));
    }
    Ok(render(args, results))
}

/// Lists each action according to an ACL file.
pub(super) async fn explain_in_file(
    args: &AccountExplainArgs,
    file: &Path,
) -> Result<String, Failure> {
    let authorizer = load(file).await?;
    let target = args.resource.parse::<Target>().expect("clap has checked the resource");
    let evaluate =
        |action: &Action| decide(&authorizer, &args.account.name, &target, *action, args.from);
    let all = Action::ALL.iter().map(evaluate).collect::<Result<Vec<_>, _>>()?;
    Ok(render(args, vec![(&file.to_string_lossy(), all)]))
}

/// Formats the explanations of each source.
fn render(args: &AccountExplainArgs, results: Vec<(&str, Vec<Explanation>)>) -> String {
    let sources = results.len();
    let mut variants = BTreeMap::new();
    for (address, all) in results {
        for (at, it) in all.into_iter().enumerate() {
            if args.action.is_none_or(|action| action == it.action) {
                variants.entry((at, it.to_string())).or_insert((it, Vec::new())).1.push(address);
            }
        }
    }
    let (mut lines, mut rows) = (String::new(), Vec::new());
    for ((_, reason), (it, brokers)) in variants {
        let object = json!({
            "action": it.action,
            "allowed": it.allowed,
            "cause": it.cause,
            "rule": it.rule,
            "reason": reason,
            "brokers": brokers,
        });
        lines += &format!("{object}\n");
        rows.push(vec![
            it.action.name().to_owned(),
            if it.allowed { "yes" } else { "no" }.to_owned(),
            if brokers.len() == sources { "all".to_owned() } else { brokers.join(", ") },
            reason,
        ]);
    }
    let headings = ["ACTION", "ALLOWED", "BROKERS", "REASON"];
    if args.account.json { lines } else { table(&headings, rows) }
}
