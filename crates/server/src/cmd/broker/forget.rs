//! `hotfire broker forget`: removes a retired broker or its retired slaves from the known brokers.

use clap::Args;
use serde_json::json;

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::failure::Failure;
use crate::term::output;
use crate::term::prompt::confirm;

/// Arguments of `broker forget`.
#[derive(Debug, Args)]
pub(crate) struct BrokerForgetArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Broker name
    #[arg(value_name = "NAME")]
    name: String,
    /// Keep the broker, and forget only its slaves that are not registered
    #[arg(long)]
    slaves: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

/// Removes the broker or its slaves from every name server, after confirmation.
pub(super) async fn run(args: BrokerForgetArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = forget(&session, &args).await;
    session.finish(result).await
}

async fn forget(session: &AdminSession, args: &BrokerForgetArgs) -> Result<String, Failure> {
    let name = &args.name;
    let known = session.known(Some(name)).await?;
    let broker = &known.brokers[name];
    let subject = match args.slaves {
        true if broker.missing_slaves.is_empty() => {
            return Err(Failure::new(format!("{name} has no missing slave"))
                .remedy("remove a member of a replica group with `hotfire replica remove`"));
        }
        true => format!("{} of broker {name}", broker.missing_slaves.join(", ")),
        false if broker.addresses.is_empty() => format!("broker {name}"),
        false => {
            return Err(Failure::new(format!("broker {name} is still registered"))
                .remedy(format!("retire it with `hotfire broker decommission {name}`")));
        }
    };
    confirm(&format!("forget {subject}, which later changes and checks will ignore"), args.yes)?;
    let forgotten = match args.slaves {
        true => session.admin.forget_slaves(name).await,
        false => session.admin.forget_broker(name).await.map(drop),
    };
    forgotten
        .map_err(|error| session.tool.failed(format!("failed to forget {subject}"), &error))?;
    let object = json!({ "broker": name, "result": "forgotten", "slaves": broker.missing_slaves });
    Ok(output::result_line(args.json, &object, &format!("forgot {subject}")))
}
