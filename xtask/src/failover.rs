//! `cargo xtask failover`: a promoted slave has every message that its `SYNC_MASTER` acknowledged.
//!
//! Each round kills the master under load and promotes the slave. The old master then rejoins as a
//! slave and is promoted in the next round. In every third round it rejoins with an empty disk.

use anyhow::{Context, Result};

use crate::harness::hotfire::Cluster;
use crate::harness::{Harness, ports, wait};
use crate::load::Load;

const BROKER_NAME: &str = "pair";
const TOPIC: &str = "Failover";
const PRODUCERS: usize = 4;
const NAMES: [&str; 2] = ["broker-a", "broker-b"];

pub(crate) fn run(rounds: usize) -> Result<()> {
    let namesrv_port = ports::allocate()?;
    let cluster = Cluster::new(ports::loopback(namesrv_port))?;
    let listen = [ports::allocate()?, ports::allocate()?];
    Harness::run(|harness| {
        let data = |broker: usize| harness.scratch().join(NAMES[broker]);
        // A broker always starts with its original configuration, whatever its current role is.
        let start = |broker: usize| {
            let settings = [
                format!("brokerName={BROKER_NAME}"),
                format!("brokerRole={}", ["SYNC_MASTER", "SLAVE"][broker]),
                format!("brokerId={broker}"),
                format!("haListenPort={}", listen[broker] + 1),
                "haSendHeartbeatInterval=500".to_owned(),
            ];
            let address = ports::loopback(listen[broker]);
            let mut command = cluster.server("broker", &data(broker), &address, &settings);
            harness.spawn(NAMES[broker], &mut command)
        };
        let await_master = |broker: usize, slaves: usize| {
            let what = format!("{} to be the master of {slaves} in-sync slaves", NAMES[broker]);
            wait::until(&what, wait::TIMEOUT, || {
                Ok(in_sync_slaves(&cluster, listen[broker])? == Some(slaves))
            })
        };

        let mut command = cluster.name_server(&harness.scratch().join("namesrv"));
        let mut namesrv = harness.spawn("namesrv", &mut command)?;
        namesrv.await_ready(|| Ok(ports::is_listening(namesrv_port)))?;
        let mut first = start(0)?;
        first.await_ready(|| cluster.has_master())?;
        let mut brokers = [first, start(1)?];
        cluster.create_topic(TOPIC)?;

        let mut load = Load::new(harness, &cluster, TOPIC, PRODUCERS);
        for round in 1..=rounds {
            let (master, slave) = ((round - 1) % 2, round % 2);
            await_master(master, 1)?;
            let acknowledged = load.kill_under_load(round, &mut brokers[master])?;
            let loses_disk = round % 3 == 0;
            if loses_disk {
                std::fs::remove_dir_all(data(master))?;
            }
            let mut promote = cluster.command(&["promote", BROKER_NAME]);
            harness.spawn("promote", &mut promote)?.await_success(wait::TIMEOUT)?;
            await_master(slave, 0)?;
            let label =
                format!("round {round} (disk {})", if loses_disk { "lost" } else { "kept" });
            let total = load.verify().context(label.clone())?;
            println!("{label}: {acknowledged} acknowledged; the new master has all {total} so far");
            brokers[master] = start(master)?;
        }
        await_master(rounds % 2, 1)?;
        println!("failover: {rounds} rounds passed");
        Ok(())
    })
}

/// Returns the number of in-sync slaves of the broker at `port`, or `None` if it is not the master.
fn in_sync_slaves(cluster: &Cluster, port: u16) -> Result<Option<usize>> {
    let (brokers, address) = (cluster.query(&["replicas", BROKER_NAME])?, ports::loopback(port));
    let master =
        brokers.iter().find(|it| it["address"] == address && it["status"]["leads"] == true);
    let slaves = master.and_then(|master| master["status"]["replicas"].as_array());
    Ok(slaves.map(|slaves| slaves.iter().filter(|slave| slave["inSync"] == true).count()))
}
