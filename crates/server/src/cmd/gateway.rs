//! `hotfire gateway`: runs a relay that gives remoting clients one address.

use clap::Args;

use super::common::banner::next_command;
use crate::config::broker::metrics_listen;
use crate::config::gateway::{GatewayOptions, gateway_config};
use crate::config::{ConfigArgs, Role, SettingArgs, address};
use crate::failure::Failure;
use crate::node::control::Control;
use crate::node::gateway::PreparedGateway;
use crate::node::startup::load_settings;
use crate::term::output::announce_server;

/// Arguments of `gateway`.
#[derive(Debug, Args)]
pub(crate) struct GatewayArgs {
    #[command(flatten)]
    options: GatewayOptions,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    #[command(flatten)]
    pub(crate) settings: SettingArgs,
}

/// Runs a gateway until the process is signalled to stop.
pub(crate) async fn run(args: GatewayArgs, control: &Control) -> Result<(), Failure> {
    let settings = load_settings(Role::Gateway, &args.config)?;
    let config = gateway_config(&settings, args.options)?;
    let prepared = PreparedGateway::new(config, &settings, &args.config)?;
    let gateway = prepared.start().await?;
    let local = gateway.local_addr();
    let mut lines = vec![format!("gateway      {local}")];
    for (name, port) in prepared.config.brokers.iter().zip(local.port()..=u16::MAX) {
        lines.push(format!("  port {port:<5} {name}"));
    }
    if let Some(address) = metrics_listen(&settings) {
        match gateway.serve_metrics(&prepared.runtime, &address).await {
            Ok(bound) => lines.push(format!("  metrics    http://{bound}/metrics")),
            Err(error) => tracing::warn!(
                %error,
                "failed to open the metrics port; set metricsPromExporterPort to a free port"
            ),
        }
    }
    if settings.text("tls.server.mode") == "enforcing" {
        lines.push("Next, use the gateway as the name server of your TLS clients.".to_owned());
    } else {
        lines.push("Next, in another terminal:".to_owned());
        lines.push(next_command(&address::reachable(&local.to_string())));
    }
    announce_server(&lines);
    let signal = control.stop_requested().await;
    tracing::info!(signal, "stopping");
    gateway.shutdown().await;
    Ok(())
}
