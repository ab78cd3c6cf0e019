//! Keeps the last report of each gateway, for the tools and the console.
//!
//! *Invariant:* any client can send a report, so reports have a fixed memory limit, and reach neither
//! the route table nor the disk.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use protocol::BodyError;
use protocol::body::{GatewayRecord, GatewayReport, KvTable};
use protocol::limits::LimitError;
use runtime::Monotonic;

/// The maximum number of gateways.
const GATEWAYS_MAX: usize = 512;
/// The maximum number of gateways that report from one IP address.
const GATEWAYS_PER_SOURCE_MAX: usize = 32;
/// The age at which a report is forgotten. A crashed container never returns at its address.
const REPORT_LIFETIME: Duration = Duration::from_secs(24 * 3_600);

/// The reason why a report is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReportError {
    #[error(transparent)]
    TooLong(#[from] LimitError),
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("the report has no listen address")]
    NoAddress,
    #[error("the host {0} already reports a gateway with this listen address")]
    AddressInUse(IpAddr),
    #[error("the limit is {GATEWAYS_MAX} gateways, and {GATEWAYS_PER_SOURCE_MAX} from one host")]
    Full,
}

struct Entry {
    source: IpAddr,
    received: Monotonic,
    report: GatewayReport,
}

impl Entry {
    fn is_running(&self, now: Monotonic) -> bool {
        !self.report.has_stopped && now.since(self.received) <= GatewayReport::SILENCE_MAX
    }
}

/// The reports by gateway address. The report of a shutdown stays too, because it overrides the older
/// report of a name server that has missed the shutdown.
#[derive(Default)]
pub(crate) struct Gateways(BTreeMap<SocketAddr, Entry>);

impl Gateways {
    /// Stores the report in `body`, which has arrived from `source`.
    pub(crate) fn record(
        &mut self,
        source: IpAddr,
        body: &[u8],
        now: Monotonic,
    ) -> Result<(), ReportError> {
        LimitError::check("the report", body.len(), "bytes", GatewayReport::LEN_MAX)?;
        let report = GatewayReport::decode(body)?;
        // Escapes can make the listed form longer than the received form.
        LimitError::check("the report", report.encode().len(), "bytes", GatewayReport::LEN_MAX)?;
        let address = identify(report.listen.ok_or(ReportError::NoAddress)?, source);
        match self.0.get(&address) {
            Some(entry) if entry.source == source => {}
            Some(entry) if entry.is_running(now) => {
                return Err(ReportError::AddressInUse(entry.source));
            }
            _ => self.make_space(source, now)?,
        }
        self.0.insert(address, Entry { source, received: now, report });
        Ok(())
    }

    /// Evicts a stopped or silent gateway if another entry from `source` would exceed a limit.
    fn make_space(&mut self, source: IpAddr, now: Monotonic) -> Result<(), ReportError> {
        let from_source = self.0.values().filter(|entry| entry.source == source).count();
        let is_source_full = from_source >= GATEWAYS_PER_SOURCE_MAX;
        if !is_source_full && self.0.len() < GATEWAYS_MAX {
            return Ok(());
        }
        let evicted = self
            .0
            .iter()
            .filter(|(_, entry)| !entry.is_running(now))
            .filter(|(_, entry)| !is_source_full || entry.source == source)
            .min_by_key(|(_, entry)| (!entry.report.has_stopped, entry.received))
            .map(|(address, _)| *address);
        self.0.remove(&evicted.ok_or(ReportError::Full)?);
        Ok(())
    }

    /// Removes the gateway at `address`, until it reports again.
    pub(crate) fn forget(&mut self, address: &str) {
        self.0.retain(|known, _| known.to_string() != address);
    }

    /// Returns the encoded [`GatewayRecord`] of each address.
    pub(crate) fn list(&mut self, now: Monotonic) -> KvTable {
        self.0.retain(|_, entry| now.since(entry.received) < REPORT_LIFETIME);
        let records = self.0.iter().map(|(address, entry)| {
            let record = GatewayRecord::new(now.since(entry.received), entry.report.clone());
            (address.to_string(), String::from_utf8_lossy(&record.encode()).into_owned())
        });
        KvTable { table: records.collect() }
    }
}

/// Returns the address that identifies a gateway. Gateways on many hosts can have the same wildcard or
/// loopback address, so the source of the report replaces those.
fn identify(listen: SocketAddr, source: IpAddr) -> SocketAddr {
    let ip = listen.ip();
    let is_ambiguous = ip.is_unspecified() || (ip.is_loopback() && !source.is_loopback());
    SocketAddr::new(if is_ambiguous { source } else { ip }, listen.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(gateways: &mut Gateways, host: u8, listen: &str, second: u64) -> bool {
        let body = format!(r#"{{"listen":"{listen}"}}"#);
        let now = Monotonic::default() + Duration::from_secs(second);
        gateways.record(IpAddr::from([10, 0, 0, host]), body.as_bytes(), now).is_ok()
    }

    #[test]
    fn a_full_table_evicts_no_running_gateway() {
        let mut gateways = Gateways::default();
        for host in 1..=20 {
            for port in 1..=40 {
                let is_accepted = record(&mut gateways, host, &format!("0.0.0.0:{port}"), 0);
                assert_eq!(is_accepted, host <= 16 && port <= 32, "{host}:{port}");
            }
        }
        assert!(record(&mut gateways, 1, "0.0.0.0:1", 30));
        assert!(record(&mut gateways, 21, "0.0.0.0:1", 31));
        assert_eq!(gateways.0.len(), GATEWAYS_MAX);
        let later = gateways.list(Monotonic::default() + REPORT_LIFETIME).table;
        assert_eq!(Vec::from_iter(later.into_keys()), ["10.0.0.1:1", "10.0.0.21:1"]);
    }

    #[test]
    fn only_its_own_host_replaces_the_report_of_a_running_gateway() {
        let mut gateways = Gateways::default();
        assert!(record(&mut gateways, 1, "127.0.0.1:9880", 0));
        assert!(record(&mut gateways, 2, "127.0.0.1:9880", 0));
        assert!(!record(&mut gateways, 2, "10.0.0.1:9880", 30));
        assert!(record(&mut gateways, 2, "10.0.0.1:9880", 31));
    }

    #[test]
    fn invalid_reports_are_rejected() {
        let long = format!(r#"{{"listen":"10.0.0.1:1","version":"{}"}}"#, "x".repeat(5_000));
        for body in ["{}", "[", r#"{"listen":"$(id):1"}"#, long.as_str()] {
            let source = IpAddr::from([10, 0, 0, 1]);
            let result = Gateways::default().record(source, body.as_bytes(), Monotonic::default());
            assert!(result.is_err(), "{body}");
        }
    }
}
