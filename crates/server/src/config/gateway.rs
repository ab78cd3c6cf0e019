//! Builds a gateway's configuration from its options and settings.

use clap::Args;
use gateway::{Advertise, GatewayConfig};

use super::Settings;
use super::address::{self, Address};
use crate::config::input_file;
use crate::failure::Failure;

/// The options that override a gateway's settings.
#[derive(Debug, Default, Args)]
pub(crate) struct GatewayOptions {
    /// Query these name servers, separated by semicolons [default: namesrvAddr, then $NAMESRV_ADDR]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    namesrv: Option<String>,
    /// Listen on this address, and on one following port for each further broker name [default:
    /// 127.0.0.1:9880]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Put this address in routes, or the current address in this file [default: the local address
    /// of the client's connection]
    #[arg(long, value_name = "HOST:PORT|@FILE")]
    advertise: Option<String>,
    /// Assign the ports to these broker names, in order. A - reserves the port of a retired name
    /// [default: the cluster's only name]
    #[arg(long, value_name = "NAME[,…]", allow_hyphen_values = true)]
    brokers: Option<String>,
}

/// Returns the validated configuration of `hotfire gateway`, without TLS.
pub(crate) fn gateway_config(
    settings: &Settings,
    options: GatewayOptions,
) -> Result<GatewayConfig, Failure> {
    let configured = |key: &str| Some(settings.text(key)).filter(|text| !text.is_empty());
    let namesrv = match (options.namesrv, configured("namesrvAddr")) {
        (None, Some(list)) => {
            address::list(&list).map_err(|cause| settings.refuse("namesrvAddr", &cause))?
        }
        (flag, _) => address::namesrv_addresses(flag)?,
    };
    let port = settings.number("listenPort").to_string();
    let listen = address::parse_optional_flag("--listen", options.listen)?
        .unwrap_or_else(|| Address::new(&settings.bind_host("127.0.0.1"), &port));
    let mut config = GatewayConfig::new(listen.to_string(), namesrv);
    if let Some(names) = options.brokers.or_else(|| configured("gatewayBrokerNames")) {
        config.brokers = names.split(',').map(|name| name.trim().to_owned()).collect();
    }
    config.lists_topics = settings.flag("gatewayListTopics");
    config.auto_add_brokers = settings.flag("gatewayAutoAddBrokers");
    complete(config, options.advertise.or_else(|| configured("gatewayAdvertiseAddress")))
}

/// Returns the validated configuration of `hotfire standalone --gateway`, without TLS.
pub(crate) fn standalone_gateway_config(
    listen: &str,
    namesrv: &Address,
    advertise: Option<String>,
) -> Result<GatewayConfig, Failure> {
    let listen = address::parse_flag("--gateway", listen)?;
    complete(GatewayConfig::new(listen.to_string(), vec![namesrv.to_string()]), advertise)
}

/// Sets the advertised address, and validates the result.
fn complete(
    mut config: GatewayConfig,
    advertise: Option<String>,
) -> Result<GatewayConfig, Failure> {
    if let Some(text) = advertise {
        let invalid = |error: std::io::Error| {
            Failure::from_error(format!("--advertise {text}"), &error).usage_error()
        };
        config.advertise = match text.strip_prefix('@').map(std::path::absolute) {
            None => Advertise::Address(text.trim().to_owned()),
            Some(Ok(path)) => {
                input_file::check_size(&path, input_file::SETTINGS_SIZE_MAX).map_err(invalid)?;
                Advertise::File(path.to_string_lossy().into_owned())
            }
            Some(Err(error)) => return Err(invalid(error)),
        };
    }
    config.check().map_err(|error| {
        Failure::from_error("failed to configure the gateway", &error).usage_error()
    })?;
    Ok(config)
}
