//! `cargo xtask election`: automatic failover of a replica group, as unmodified clients see it.
//!
//! Each round kills, pauses or partitions the leader. The test fails if no other broker takes over,
//! or if an acknowledged message is lost or stored twice. It also reports how long each client went
//! without a successful send, and optionally its consumer's pause, but sets no limit on those times.

mod client;
mod group;
mod network;
pub(crate) mod rolling;

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::client::{Client, Sample, Sends};
use self::group::{BROKERS, Fault, Group, Server};
use self::network::Network;
use crate::harness::Harness;

struct Options {
    rounds: usize,
    faults: Vec<Fault>,
    clients: Vec<String>,
    /// The minimum duration of a fault. The default exceeds every client and election timeout.
    outage: Duration,
    /// The clients' route refresh interval, if the consumers' pause is measured.
    route_poll: Option<Duration>,
    server: Server,
}

impl Options {
    fn from_environment(rounds: usize) -> Result<Self> {
        let text = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
        let number = |name, default| {
            text(name, default).parse::<u64>().with_context(|| format!("{name} is not a number"))
        };
        let faults = text("HOW", "killed paused cut");
        let clients = text("CLIENTS", "java-4.9.8 java-5.3.3 go");
        let options = Self {
            rounds,
            faults: faults.split_whitespace().map(Fault::parse).collect::<Result<_>>()?,
            clients: clients.split_whitespace().map(str::to_owned).collect(),
            outage: Duration::from_secs(number("GONE", "6")?),
            route_poll: (number("CONSUMERS", "0")? > 0)
                .then_some(Duration::from_millis(number("ROUTE_POLL", "30000")?)),
            server: match std::env::var("SERVER") {
                Ok(version) if !version.is_empty() => Server::RocketMq { version },
                _ => Server::Hotfire { duplicate_window_ms: number("WINDOW", "60000")? },
            },
        };
        ensure!(!options.faults.is_empty(), "HOW is empty");
        ensure!(!options.clients.is_empty(), "CLIENTS is empty");
        Ok(options)
    }
}

/// The samples of all rounds, by client name and fault.
type Samples<'a> = BTreeMap<(&'a str, Fault), Vec<Sample>>;

pub(crate) fn run(rounds: usize) -> Result<()> {
    let options = Options::from_environment(rounds)?;
    Harness::run(|harness| {
        let network = match options.faults.contains(&Fault::Partitioned) {
            true => Network::bridged(harness, BROKERS)?,
            false => Network::Loopback,
        };
        let mut group = Group::start(harness, network, &options.server)?;
        group.await_full_group()?;
        let start = |name| Client::start(harness, &group.cluster, name, Sends::RoundRobin);
        let names = options.clients.iter().map(String::as_str);
        let mut clients: Vec<Client> = names.map(start).collect::<Result<_>>()?;
        // Let the clients warm up, so that their startup does not distort the first round.
        sleep(Duration::from_secs(5));
        let samples = run_rounds(&options, &mut group, &mut clients)?;
        print_table("Time without a successful send", &samples, |it| it.gap_ms);
        if options.route_poll.is_some() {
            print_table("Consumers' pause", &samples, |it| it.delay_ms);
        }
        verify(&options.server, clients).inspect_err(|_| harness.keep_scratch())
    })
}

fn run_rounds<'a>(
    options: &Options,
    group: &mut Group,
    clients: &mut [Client<'a>],
) -> Result<Samples<'a>> {
    let mut samples = Samples::new();
    for (round, &fault) in (1..=options.rounds).zip(options.faults.iter().cycle()) {
        group.await_full_group()?;
        // Let the previous round settle, then discard its measurements.
        sleep(Duration::from_secs(2));
        if let Some(interval) = options.route_poll {
            clients.iter_mut().try_for_each(|client| client.await_consumer().map(drop))?;
            // Inject the fault when all routes are current, at a random time between two refreshes.
            sleep(interval.mul_f64(1.0 + fastrand::f64()));
        }
        let leader = group.await_full_group()?;
        clients.iter_mut().try_for_each(|client| client.sample().map(drop))?;
        group.inject(fault, leader)?;
        sleep(options.outage);
        let measured: Vec<Sample> =
            clients.iter_mut().map(Client::sample).collect::<Result<_>>()?;
        group.await_new_leader(leader)?;
        group.heal(fault, leader)?;
        let mut gaps = Vec::new();
        for (client, mut sample) in clients.iter_mut().zip(measured) {
            let mut text =
                format!("{} {} ms, {} failed", client.name, sample.gap_ms, sample.failed_sends);
            if options.route_poll.is_some() {
                sample.delay_ms = sample.delay_ms.max(client.await_consumer()?);
                text = format!("{text}, consumer paused {} ms", sample.delay_ms);
            }
            samples.entry((client.name, fault)).or_default().push(sample);
            gaps.push(text);
        }
        println!(
            "round {round}: n{leader} {}; longest send gap: {}",
            fault.name(),
            gaps.join("; ")
        );
    }
    group.await_full_group()?;
    Ok(samples)
}

fn print_table(title: &str, samples: &Samples, time_ms: fn(&Sample) -> u64) {
    println!("\n{title}\nclient      leader        median   longest  rounds  failed sends");
    for ((client, fault), samples) in samples {
        let mut gaps: Vec<u64> = samples.iter().map(time_ms).collect();
        gaps.sort_unstable();
        let (fault, rounds) = (fault.name(), gaps.len());
        let (median, longest) =
            (gaps[(rounds - 1) / 2].midpoint(gaps[rounds / 2]), gaps[rounds - 1]);
        let failed: u64 = samples.iter().map(|sample| sample.failed_sends).sum();
        println!("{client:12}{fault:10}{median:>7} ms{longest:>7} ms{rounds:>8}{failed:>14}");
    }
}

/// Stops the clients, and fails if any of them lost a message or found an unexpected duplicate.
fn verify(server: &Server, clients: Vec<Client>) -> Result<()> {
    let deduplicates = matches!(server, Server::Hotfire { duplicate_window_ms: 1.. });
    let mut failed = Vec::new();
    for client in clients {
        let (name, summary) = (client.name, client.finish()?);
        println!("{name}: {}", summary.text);
        if !summary.is_complete || (deduplicates && summary.has_duplicates) {
            failed.push(name);
        }
    }
    ensure!(failed.is_empty(), "messages were lost or stored twice for {}", failed.join(", "));
    Ok(())
}
