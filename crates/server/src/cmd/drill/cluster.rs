//! The temporary cluster of a drill.
//!
//! Each broker is a child process with its own ports and directory, so that it can be killed with
//! SIGKILL.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use hotfire_client::{PullConsumer, PullOptions};
use message::QueueOffset;

use crate::cmd::common::tool::Tool;
use crate::config::shared_disk;
use crate::failure::Failure;
use crate::node::startup::free_ports;

pub(super) const NAME: &str = "drill";
pub(super) const TOPIC: &str = "drill";
/// How long to wait for all replicas to follow a leader.
pub(super) const READY_MAX: Duration = Duration::from_secs(60);
/// The interval between sends.
pub(super) const SEND_INTERVAL: Duration = Duration::from_millis(5);
/// How long to send messages before the failure, and again after the first successful send that
/// follows.
pub(super) const STEADY_PERIOD: Duration = Duration::from_secs(2);

/// A temporary cluster. Dropping it kills its processes and deletes its directory.
pub(super) struct Cluster {
    root: PathBuf,
    pub(super) namesrv: String,
    listens: Vec<u16>,
    peer_ports: Vec<u16>,
    /// The number of members at the first site. The others are the standby.
    voters: usize,
    members: Vec<Option<Child>>,
    first: Option<Child>,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for child in self.members.iter_mut().chain([&mut self.first]).flatten() {
            // The process may have exited already.
            let _ = child.kill();
            let _ = child.wait();
        }
        let _ = fs::remove_dir_all(&self.root);
    }
}

impl Cluster {
    /// Starts a name server, a replica group of `voters`, and `standby` further brokers that are no
    /// members yet.
    pub(super) fn start(voters: usize, standby: usize) -> Result<Self, Failure> {
        let members = voters + standby;
        let root = std::env::temp_dir().join(format!("hotfire-drill-{}", std::process::id()));
        let ports = free_ports(1 + 2 * members)?;
        let (listens, peer_ports) = ports[1..].split_at(members);
        let mut cluster = Self {
            namesrv: format!("127.0.0.1:{}", ports[0]),
            listens: listens.to_vec(),
            peer_ports: peer_ports.to_vec(),
            voters,
            members: Vec::from_iter((0..members).map(|_| None)),
            first: None,
            root,
        };
        let namesrv = ["namesrv", "--listen", &cluster.namesrv].map(str::to_owned);
        cluster.first = Some(spawn(&cluster.root, "namesrv", &namesrv)?);
        for member in 0..members {
            cluster.start_member(member)?;
        }
        Ok(cluster)
    }

    /// Returns the address at which a member serves clients.
    pub(super) fn address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.listens[member])
    }

    pub(super) fn peer_address(&self, member: usize) -> String {
        format!("127.0.0.1:{}", self.peer_ports[member])
    }

    /// Kills the given members with SIGKILL, before it waits for any of them.
    pub(super) fn kill(&mut self, members: Range<usize>) -> Result<(), Failure> {
        let mut children =
            Vec::from_iter(self.members[members].iter_mut().filter_map(Option::take));
        let killed = children.iter_mut().try_for_each(Child::kill);
        let ended =
            killed.and_then(|()| children.iter_mut().try_for_each(|child| child.wait().map(drop)));
        ended.map_err(|error| Failure::from_error("failed to kill a broker", &error))
    }

    pub(super) fn start_member(&mut self, member: usize) -> Result<(), Failure> {
        let listen = self.address(member);
        let is_standby = member >= self.voters;
        let known = if is_standby { self.listens.len() } else { self.voters };
        let peers =
            Vec::from_iter((0..known).map(|peer| format!("n{peer}-{}", self.peer_address(peer))));
        let mut args: Vec<String> =
            ["broker", "-n", &self.namesrv, "--listen", &listen].map(str::to_owned).into();
        for setting in [
            format!("brokerName={NAME}"),
            "enableDLegerCommitLog=true".to_owned(),
            format!("dLegerPeers={}", peers.join(";")),
            format!("dLegerSelfId=n{member}"),
            "vipPortEnable=false".to_owned(),
        ] {
            args.extend(["--set".to_owned(), setting]);
        }
        args.extend(shared_disk::DEFAULTS.map(|(key, value)| format!("--set={key}={value}")));
        if self.listens.len() > self.voters {
            args.push(format!("--set=siteName={}", if is_standby { "west" } else { "main" }));
        }
        self.members[member] = Some(spawn(&self.root, &format!("n{member}"), &args)?);
        Ok(())
    }

    /// Waits for a leader with at least `followers` followers, and returns its index.
    pub(super) async fn leader(&self, tool: &Tool, followers: usize) -> Result<usize, Failure> {
        let until = tool.runtime.clock.monotonic() + READY_MAX;
        while tool.runtime.clock.monotonic() < until {
            for member in tool.client.brokers().await.unwrap_or_default() {
                let Ok(body) = tool.client.copies(&member.address).await else { continue };
                let Ok(status) = protocol::replication::Status::read(&body) else { continue };
                if status.leads && status.replicas.len() >= followers {
                    let port = |port: &u16| member.address.ends_with(&format!(":{port}"));
                    return self.listens.iter().position(port).ok_or_else(|| {
                        Failure::new(format!("{} is not part of the drill cluster", member.address))
                    });
                }
            }
            tool.runtime.clock.sleep(Duration::from_millis(50)).await;
        }
        let log = fs::read_to_string(self.root.join("n0.log")).unwrap_or_default();
        let end = log.lines().rev().take(5).collect::<Vec<_>>().join("; ");
        Err(Failure::new("the replicas did not elect a leader within a minute").because(end))
    }
}

/// Starts this executable as a child process, with its output redirected to a log file.
fn spawn(root: &Path, name: &str, args: &[String]) -> Result<Child, Failure> {
    let start = || {
        let data = root.join(name);
        fs::create_dir_all(&data)?;
        let log =
            File::options().append(true).create(true).open(root.join(format!("{name}.log")))?;
        Command::new(std::env::current_exe()?)
            .args(args)
            .arg("--data")
            .arg(data)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
    };
    start().map_err(|error| Failure::from_error(format!("failed to start {name}"), &error))
}

/// Returns the bodies in `wanted` that the topic lacks.
pub(super) async fn missing(
    tool: &Tool,
    wanted: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let clock = &tool.runtime.clock;
    let deadline = clock.monotonic() + READY_MAX;
    loop {
        match read_missing(tool, wanted.clone()).await {
            // The client's cached route may still name the leader that was killed last.
            Err(_) if clock.monotonic() < deadline => clock.sleep(STEADY_PERIOD).await,
            result => return result,
        }
    }
}

/// Reads the whole topic and returns the bodies in `wanted` that were not found.
async fn read_missing(
    tool: &Tool,
    mut wanted: BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let failed = |error| tool.failed("failed to read the messages back", &error);
    let consumer = PullConsumer::new(&tool.client, "drill").map_err(failed)?;
    for queue in consumer.queues(TOPIC).await.map_err(failed)? {
        let (mut at, end) = (QueueOffset(0), consumer.max_offset(&queue).await.map_err(failed)?);
        while at < end {
            let options = PullOptions::default();
            let pulled = consumer.pull(&queue, at, 32, &options).await.map_err(failed)?;
            for message in &pulled.messages {
                wanted.remove(&*String::from_utf8_lossy(&message.message.body));
            }
            at = pulled.next_begin;
        }
    }
    Ok(wanted)
}
