//! Parts of the banner that servers print when they are ready.

use broker::Broker;

use super::contexts;
use super::tool::NAMESRV_DEFAULT;

/// Returns the URL of the broker's Prometheus endpoint, or `none`.
pub(crate) fn metrics_url(broker: &Broker) -> String {
    let address = broker.metrics_addr();
    address.map_or_else(|| "none".to_owned(), |address| format!("http://{address}/metrics"))
}

/// Returns example commands that send and consume a first message.
pub(crate) fn next_command(namesrv: &str) -> String {
    let program = program();
    // Without the option, a context would send the example message to another cluster.
    let is_default = namesrv == NAMESRV_DEFAULT && !contexts::has_implicit_cluster();
    let flag = if is_default { String::new() } else { format!(" -n '{namesrv}'") };
    format!(
        "  echo hello | {program} produce{flag} --topic demo\n  \
         {program} consume{flag} --topic demo --from first --max 1"
    )
}

/// Returns the name under which this program was invoked.
pub(crate) fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "hotfire".to_owned())
}

/// Returns the address of a broker's gRPC endpoint, or `off`.
pub(crate) fn grpc_address(broker: &Broker) -> String {
    broker.grpc_addr().map_or("off".to_owned(), |address| address.to_string())
}
