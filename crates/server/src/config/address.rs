//! Reads the addresses on the command line.

pub(crate) use server_config::address::{Address, list};

use super::machine;
use crate::failure::Failure;

/// Returns the name servers given with `-n`, or else those in the `NAMESRV_ADDR` environment
/// variable.
pub(crate) fn namesrv_addresses(flag: Option<String>) -> Result<Vec<String>, Failure> {
    let (name, text) = match (flag, std::env::var("NAMESRV_ADDR")) {
        (Some(flag), _) => ("-n", flag),
        (None, Ok(set)) => ("NAMESRV_ADDR", set),
        (None, Err(_)) => return Ok(Vec::new()),
    };
    list(&text).map_err(|expected| Failure::new(format!("{name} {text}: {expected}")).usage_error())
}

/// Parses the address given as the value of the command-line option `flag`.
pub(crate) fn parse_flag(flag: &str, text: &str) -> Result<Address, Failure> {
    Address::parse(text.trim())
        .map_err(|wrong| Failure::new(format!("{flag} {text}: {wrong}")).usage_error())
}

/// Like [`parse_flag`], for an option that may be absent.
pub(crate) fn parse_optional_flag(
    flag: &str,
    text: Option<String>,
) -> Result<Option<Address>, Failure> {
    text.map(|text| parse_flag(flag, &text)).transpose()
}

/// Converts a listen address into an address that clients can connect to, by replacing a wildcard
/// host with this machine's address.
pub(crate) fn reachable(address: &str) -> String {
    match address.strip_prefix("0.0.0.0:").or_else(|| address.strip_prefix("[::]:")) {
        Some(port) => Address::new(&machine::address().to_string(), port).to_string(),
        None => address.to_owned(),
    }
}
