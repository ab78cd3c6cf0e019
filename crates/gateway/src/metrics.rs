//! The gateway's Prometheus metrics and its readiness.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use web::monitoring::{Monitored, write_sample};

use crate::port::{Health, Port, rejection};
use crate::shared::Shared;

/// The time for which a gateway stays ready without serving. It exceeds an election, during which a
/// load balancer would otherwise remove all gateways at once.
const READINESS_GRACE: Duration = Duration::from_secs(10);

/// The description of a metric family.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Metric {
    /// The metric name.
    pub name: &'static str,
    /// The help string.
    pub help: &'static str,
    source: Source,
}

#[derive(Clone, Copy)]
enum Source {
    Gateway(fn(&Shared) -> u64),
    /// One sample for each broker name whose value is known.
    Port(fn(&Port) -> Option<u64>),
}

impl Metric {
    /// Returns the Prometheus type, `counter` or `gauge`.
    pub fn kind(&self) -> &'static str {
        if self.name.ends_with("_total") { "counter" } else { "gauge" }
    }

    /// Returns the label names of each sample.
    pub fn labels(&self) -> &'static [&'static str] {
        match self.source {
            Source::Gateway(_) => &[],
            Source::Port(_) => &["broker"],
        }
    }
}

/// The metrics that a gateway exports.
pub const METRICS: &[Metric] = &[
    Metric {
        name: "hotfire_gateway_broker_reachable",
        help: "1 if the selected replica responded to the last probe, otherwise 0.",
        source: Source::Port(|port| Some(u64::from(port.health()? == Health::Reachable))),
    },
    Metric {
        name: "hotfire_gateway_connections",
        help: "Open client connections.",
        source: Source::Gateway(|shared| shared.connections.used() as u64),
    },
    Metric {
        name: "hotfire_gateway_forwarded_requests_total",
        help: "Requests that were forwarded to a broker, excluding repetitions.",
        source: Source::Gateway(|shared| shared.totals.forwarded.load(Relaxed)),
    },
    Metric {
        name: "hotfire_gateway_leader_changes_total",
        help: "Changes of the selected replica.",
        source: Source::Port(|port| port.selections.load(Relaxed).checked_sub(1)),
    },
    Metric {
        name: "hotfire_gateway_reachable_name_servers",
        help: "Name servers that responded to the last query.",
        source: Source::Gateway(|shared| shared.directory.reachable().len() as u64),
    },
    Metric {
        name: "hotfire_gateway_rejected_requests_total",
        help: "Requests that failed before they reached a broker.",
        source: Source::Gateway(|shared| shared.totals.rejected.load(Relaxed)),
    },
    Metric {
        name: "hotfire_gateway_repeated_requests_total",
        help: "Requests that were repeated on a new broker connection.",
        source: Source::Gateway(|shared| shared.totals.repeated.load(Relaxed)),
    },
    Metric {
        name: "hotfire_gateway_response_bytes",
        help: "Memory of the responses that clients have not yet read.",
        source: Source::Gateway(|shared| shared.responses.used() as u64),
    },
    Metric {
        name: "hotfire_gateway_retained_bytes",
        help: "Memory of the requests that may still be forwarded or repeated.",
        source: Source::Gateway(|shared| shared.retained.used() as u64),
    },
    Metric {
        name: "hotfire_gateway_unknown_outcomes_total",
        help: "Forwarded requests that failed because their broker connection ended.",
        source: Source::Gateway(|shared| shared.totals.unknown.load(Relaxed)),
    },
    Metric {
        name: "hotfire_gateway_upstream_failures_total",
        help: "Broker connections that failed or could not be opened.",
        source: Source::Port(|port| Some(port.failures.load(Relaxed))),
    },
    Metric {
        name: "hotfire_gateway_uses_follower",
        help: "1 if a follower replaces a leader that the gateway cannot reach, otherwise 0.",
        source: Source::Port(|port| Some(u64::from(port.is_fallback.load(Relaxed)))),
    },
];

impl Monitored for Shared {
    type Metrics = String;

    async fn metrics(&self, _query: &str) -> String {
        let mut page = String::new();
        for metric in METRICS {
            let Metric { name, help, source } = *metric;
            page.extend(["# HELP ", name, " ", help, "\n# TYPE ", name, " ", metric.kind(), "\n"]);
            match source {
                Source::Gateway(read) => {
                    page.push_str(name);
                    write_sample(&mut page, &[], read(self) as f64);
                }
                Source::Port(read) => {
                    for (index, port) in self.ports.iter().enumerate() {
                        if let Some((broker, value)) = self.broker_name(index).zip(read(port)) {
                            page.push_str(name);
                            write_sample(&mut page, &[("broker", broker)], value as f64);
                        }
                    }
                }
            }
        }
        page
    }

    /// One served broker name suffices, so that the outage of a name does not affect the others.
    fn not_ready_reason(&self) -> Option<String> {
        if self.stopping.is_stopped() {
            return Some("the gateway is stopping".to_owned());
        }
        let listed = &self.ports[..self.config.port_count()];
        if let Some(port) = listed.iter().find(|port| port.health() == Some(Health::Rejecting)) {
            return port.target().as_deref().map(rejection);
        }
        let served_at = self.ports.iter().filter_map(|port| *port.served_at.lock()).max();
        if served_at.is_some_and(|at| self.clock.monotonic().since(at) < READINESS_GRACE) {
            return None;
        }
        let reason = if self.directory.reachable().is_empty() {
            "no name server has responded"
        } else if self.ports.iter().any(|port| port.target().is_some()) {
            "no broker has responded"
        } else {
            "no broker is selected; start the brokers, and list their names in --brokers"
        };
        Some(reason.to_owned())
    }
}
