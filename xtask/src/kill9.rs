//! `cargo xtask kill9`: every acknowledged message survives SIGKILL of a broker under load.
//!
//! Successive rounds cycle through both flush modes, with and without direct I/O, on one store.

use anyhow::{Context, Result, ensure};

use crate::harness::hotfire::Cluster;
use crate::harness::{Harness, ports, wait};
use crate::load::Load;

const MODES: &str = "SYNC,false ASYNC,true SYNC,true ASYNC,false";
const PRODUCERS: usize = 6;

pub(crate) fn run(rounds: usize) -> Result<()> {
    let modes = std::env::var("MODES").unwrap_or_else(|_| MODES.to_owned());
    let modes: Vec<_> = modes.split_whitespace().map(settings).collect::<Result<_>>()?;
    ensure!(!modes.is_empty(), "MODES is empty");
    let cluster = Cluster::new(ports::loopback(ports::allocate()?))?;
    let listen = ports::loopback(ports::allocate()?);
    Harness::run(|harness| {
        let mode = |round: usize| &modes[(round - 1) % modes.len()];
        let start = |round: usize| {
            let data = harness.scratch().join("data");
            let mut command = cluster.server("standalone", &data, &listen, mode(round));
            let mut server = harness.spawn("server", command.args(["--console", "off"]))?;
            server.await_ready(|| cluster.has_master()).map(|()| server)
        };
        let mut load = Load::new(harness, &cluster, "Kill9", PRODUCERS);
        let mut server = start(1)?;
        for round in 1..=rounds {
            // Direct I/O starts at the next multiple of 2 MiB, so the log must first grow that far.
            let mut filler = cluster.command(&["bench", "produce", "--topic", "Filler"]);
            filler.args(["--size", "65536", "--count", "32"]);
            harness.spawn("filler", &mut filler)?.await_success(wait::TIMEOUT)?;
            let acknowledged = load.kill_under_load(round, &mut server)?;
            server = start(round + 1)?;
            let label = format!("round {round} ({})", mode(round).join(", "));
            let total = load.verify().context(label.clone())?;
            println!("{label}: {acknowledged} acknowledged; all {total} so far were recovered");
        }
        println!("kill9: {rounds} rounds passed");
        Ok(())
    })
}

/// Converts a mode such as `SYNC,false` to broker settings.
fn settings(mode: &str) -> Result<[String; 2]> {
    let parts = mode.split_once(',');
    let (flush, direct) = parts.with_context(|| format!("MODES: {mode} is not like SYNC,false"))?;
    Ok([format!("flushDiskType={flush}_FLUSH"), format!("directIo={direct}")])
}
