//! `hotfire broker end-lost-tail`: stops a broker from moving consumers back.

use clap::Args;
use serde_json::json;

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// Arguments of `broker end-lost-tail`.
#[derive(Debug, Args)]
pub(crate) struct EndLostTailArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Broker name
    #[arg(value_name = "NAME")]
    name: String,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Ends the broker's lost tail, after confirmation.
pub(super) async fn run(args: EndLostTailArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = end(&session, &args).await;
    session.finish(result).await
}

async fn end(session: &AdminSession, args: &EndLostTailArgs) -> Result<String, Failure> {
    let name = &args.name;
    let masters = session.masters(Some(name)).await?;
    let master = masters.first().ok_or_else(|| Failure::new(format!("{name} has no master")))?;
    let action = format!("end the lost tail of {name}");
    confirm(
        &format!("{action}, after which a consumer that is still ahead skips messages"),
        args.yes,
    )?;
    let ended = session.admin.end_lost_tail(&master.address).await;
    let lowered =
        ended.map_err(|error| session.tool.failed(format!("failed to {action}"), &error))?;
    let text = match lowered {
        None => format!("{name} has no lost tail"),
        Some(0) => format!("ended the lost tail of {name}"),
        Some(count) => {
            format!("ended the lost tail of {name}, and lowered {count} of its committed offsets")
        }
    };
    let result = if lowered.is_some() { "ended" } else { "unchanged" };
    let object =
        json!({ "broker": name, "result": result, "loweredOffsets": lowered.unwrap_or(0) });
    Ok(output::result_line(args.json, &object, &text))
}
