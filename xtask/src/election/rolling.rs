//! `cargo xtask rolling-restart`: graceful restarts of a replica group under unmodified clients.
//!
//! The test fails if a keyed send fails, a key moves to another queue, or a message is lost. It also
//! reports the longest delay of a message, but sets no limit on that time.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::client::{Client, Sample, Sends};
use super::group::{BROKERS, Group, Server};
use super::network::Network;
use super::{Options, verify};
use crate::harness::{Harness, ports};

pub(crate) fn run(rounds: usize) -> Result<()> {
    let options = Options::from_environment(rounds)?;
    let server = Server::Hotfire { duplicate_window_ms: 0 };
    Harness::run(|harness| {
        let mut group = Group::start(harness, Network::Loopback, &server)?;
        group.await_full_group()?;
        // With a second broker name, any change to the list of writable queues moves keys.
        let (data, listen) =
            (harness.scratch().join("other"), format!("127.0.0.1:{}", ports::allocate()?));
        let mut command =
            group.cluster.server("broker", &data, &listen, &["brokerName=other".to_owned()]);
        let mut other = harness.spawn("other", &mut command)?;
        other.await_ready(|| Ok(group.cluster.query(&["cluster"])?.len() > BROKERS))?;
        let start = |name| Client::start(harness, &group.cluster, name, Sends::Keyed);
        let names = options.clients.iter().map(String::as_str);
        let mut clients: Vec<Client> = names.map(start).collect::<Result<_>>()?;
        sleep(Duration::from_secs(5));
        clients.iter_mut().try_for_each(|client| client.await_consumer().map(drop))?;
        clients.iter_mut().try_for_each(|client| client.sample().map(drop))?;

        let noticed = restart_members(&mut group, &mut clients, rounds)?;
        verify(&server, clients)?;
        ensure!(noticed == 0, "{noticed} sends failed or moved their key");
        Ok(())
    })
}

/// Restarts every member `rounds` times, beginning with the leader. Returns the number of failed
/// sends and moved keys.
fn restart_members(group: &mut Group, clients: &mut [Client], rounds: usize) -> Result<u64> {
    let mut noticed = 0;
    println!("restarted    client      failed sends  moved keys  longest delay");
    for member in (0..BROKERS).cycle().skip(group.await_full_group()?).take(rounds * BROKERS) {
        let role = if group.await_full_group()? == member { "leader" } else { "follower" };
        group.restart(member)?;
        group.await_full_group()?;
        // Let the member catch up, and let the sends that its stop may have affected time out.
        sleep(Duration::from_secs(4));
        for client in &mut *clients {
            let (name, Sample { failed_sends, moved_keys, delay_ms, .. }) =
                (client.name, client.sample()?);
            println!(
                "n{member} {role:10}{name:12}{failed_sends:>12}{moved_keys:>12}{delay_ms:>12} ms"
            );
            noticed += failed_sends + moved_keys;
        }
    }
    Ok(noticed)
}
