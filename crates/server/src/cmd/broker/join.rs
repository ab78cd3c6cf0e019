//! `hotfire broker join`: gives a new broker the definitions of its cluster.

use std::time::Duration;

use clap::Args;
use hotfire_client::{ClientConfig, JoinAction, JoinStep};
use serde_json::json;

use super::scaling_failure::explain;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;
use crate::term::table::table;

/// The timeout of each request. A busy RocketMQ broker needs several seconds to return its tables.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `broker join`.
#[derive(Debug, Args)]
pub(crate) struct JoinArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Name of the new broker
    #[arg(value_name = "NAME")]
    broker: String,
    /// Also add queues to FIFO topics, which can reorder the unconsumed messages of a key
    #[arg(long)]
    include_fifo: bool,
    /// Confirm that the broker has every account that it needs, although RocketMQ's accounts cannot be
    /// copied
    #[arg(long)]
    accounts_copied: bool,
    /// Show the changes without applying them
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print one JSON object per changed or skipped definition
    #[arg(long)]
    json: bool,
}

/// Prints the plan, and applies it after a confirmation.
pub(super) async fn run(args: JoinArgs) -> Result<(), Failure> {
    let configure =
        |namesrv| ClientConfig { request_timeout: REQUEST_TIMEOUT, ..ClientConfig::new(namesrv) };
    let session = AdminSession::new(Tool::start_with(args.servers.namesrv.clone(), configure)?);
    let result = join(&session, &args).await;
    session.finish(result.map(|()| String::new())).await
}

async fn join(session: &AdminSession, args: &JoinArgs) -> Result<(), Failure> {
    let name = &args.broker;
    let failed = |error| explain(&session.tool, "join", name, &error);
    let plan = session.admin.plan_join(name, args.include_fifo).await.map_err(failed)?;
    output::write(format_steps(&plan.steps, args).as_bytes())?;
    let [created, updated, skipped] = [JoinAction::Create, JoinAction::Update, JoinAction::Skip]
        .map(|action| plan.steps.iter().filter(|it| it.action == action).count());
    if plan.lacks_accounts && !args.accounts_copied {
        return Err(missing_accounts(name, &plan.steps));
    }
    if args.dry_run {
        output::status(&format!(
            "dry run: {created} to create, {updated} to update, {skipped} skipped"
        ));
        return Ok(());
    }
    if created + updated > 0 {
        let effect =
            if plan.topics.is_empty() { "" } else { " and move some keys to its new queues" };
        confirm(&format!("apply these changes to {name}{effect}"), args.yes)?;
        session.admin.join(&plan).await.map_err(failed)?;
    }
    output::status(&format!(
        "{name} has joined: {created} created, {updated} updated, {skipped} skipped"
    ));
    Ok(())
}

/// Explains why the broker called `name` would deny clients that RocketMQ accepts.
fn missing_accounts(name: &str, steps: &[JoinStep]) -> Failure {
    let failure = Failure::new(format!("failed to join {name}; nothing was changed"));
    if steps.iter().any(|step| step.kind == "account" && step.action == JoinAction::Skip) {
        return failure
            .because(format!("{name} lacks accounts that cannot be copied from RocketMQ"))
            .remedy(format!(
                "create the accounts of the applications and of RocketMQ's proxies on {name} with \
                 `hotfire account create`, or pass --accounts-copied if it needs no others"
            ));
    }
    failure.because(format!("RocketMQ accepts unsigned requests, which {name} would deny")).remedy(
        "add the hosts of the proxies and the remoting clients to globalWhiteRemoteAddresses in the \
         plain_acl.yml of its leader, or pass --accounts-copied if they all sign their requests",
    )
}

fn format_steps(steps: &[JoinStep], args: &JoinArgs) -> String {
    if args.json || steps.is_empty() {
        let line = |it: &JoinStep| {
            let object = json!({
                "broker": args.broker, "action": it.action.name(), "kind": it.kind,
                "name": it.name, "detail": it.detail,
            });
            object.to_string() + "\n"
        };
        return steps.iter().map(line).collect();
    }
    let row = |it: &JoinStep| {
        [it.action.name(), it.kind, &it.name, &it.detail].map(str::to_owned).to_vec()
    };
    table(&["ACTION", "KIND", "NAME", "DETAIL"], steps.iter().map(row))
}
