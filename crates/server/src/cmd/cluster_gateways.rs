//! The gateways in the output of `hotfire cluster`, and `hotfire cluster forget-gateway`.

use std::net::SocketAddr;

use clap::Args;
use hotfire_client::health::{Gateway, KnownBrokers};
use serde_json::json;
use text::{grouped, preview};

use super::common::admin::AdminSession;
use super::common::args::NameServers;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The maximum width of a reported version, which would otherwise widen all rows.
const VERSION_CHARS_MAX: usize = 40;

/// Arguments of `cluster forget-gateway`.
#[derive(Debug, Args)]
pub(crate) struct ForgetGatewayArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Address of the gateway, as `hotfire cluster` lists it
    #[arg(value_name = "IP:PORT")]
    address: SocketAddr,
    /// Print the result as a JSON object
    #[arg(long)]
    json: bool,
}

async fn read(session: &AdminSession, known: &KnownBrokers) -> Vec<Gateway> {
    let gateways = session.admin.gateways(known).await;
    for address in &gateways.failed_namesrvs {
        output::warn(&format!("the name server {address} failed to list the gateways"));
    }
    gateways.list
}

/// Returns the gateways as a table or as JSON lines, or an empty string if there are no gateways.
pub(super) async fn list(session: &AdminSession, known: &KnownBrokers, is_json: bool) -> String {
    let gateways = read(session, known).await;
    if is_json || gateways.is_empty() {
        return gateways.iter().map(json_line).collect();
    }
    table(&["GATEWAY", "STATE", "VERSION", "CONNECTIONS", "BROKERS"], gateways.iter().map(row))
}

fn row(gateway: &Gateway) -> Vec<String> {
    vec![
        gateway.address.to_string(),
        gateway.state().to_owned(),
        preview(gateway.report.version.as_bytes(), VERSION_CHARS_MAX),
        gateway.connections().map_or("-".to_owned(), grouped),
        gateway.report.brokers.join(","),
    ]
}

fn json_line(gateway: &Gateway) -> String {
    let object = json!({
        "address": gateway.address,
        "state": gateway.state(),
        "version": gateway.report.version,
        "connections": gateway.connections(),
        "brokers": gateway.report.brokers,
        "reportAgeMs": gateway.age.as_millis() as u64,
    });
    format!("{object}\n")
}

/// Removes a gateway from every name server.
pub(super) async fn forget(args: ForgetGatewayArgs) -> Result<(), Failure> {
    let session = AdminSession::start(&args.servers)?;
    let result = forget_listed(&session, &args).await;
    session.finish(result).await
}

async fn forget_listed(
    session: &AdminSession,
    args: &ForgetGatewayArgs,
) -> Result<String, Failure> {
    let address = args.address;
    let gateways = read(session, &session.known(None).await?).await;
    let Some(gateway) = gateways.iter().find(|gateway| gateway.address == address) else {
        return Err(Failure::new(format!("gateway {address} not found"))
            .remedy("list the gateways with `hotfire cluster --gateways`"));
    };
    let forgotten = session.admin.forget_gateway(address).await;
    forgotten.map_err(|error| {
        session.tool.failed(format!("failed to forget gateway {address}"), &error)
    })?;
    if !gateway.is_silent() {
        output::warn(
            "the gateway has reported recently; if it still runs, it will be listed again",
        );
    }
    let object = json!({ "gateway": address, "result": "forgotten" });
    Ok(output::result_line(args.json, &object, &format!("forgot gateway {address}")))
}
