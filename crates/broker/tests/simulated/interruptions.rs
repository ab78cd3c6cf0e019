//! A test fixture that runs an operator's commands against a replica group, and interrupts them.

use std::time::Duration;

use broker::BrokerConfig;
use hotfire_client::{Client, PullConsumer, PullOptions};
use message::{MessageExt, MessageQueue};
use runtime::Rng;
use sim::fault::{partition, wiped_disk};

use crate::dead_letters::connect;
use crate::failover::{self, Cluster};
use crate::scene::SECOND;

/// A fault that ends the leader's role.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    KillLeader,
    PowerFailLeader,
    PowerFailGroup,
    PartitionLeader,
}

pub(crate) const FAULTS: [Fault; 4] =
    [Fault::KillLeader, Fault::PowerFailLeader, Fault::PowerFailGroup, Fault::PartitionLeader];

/// Three members, of which none is preferred, so that only the test moves the leadership.
pub(crate) struct Replicas {
    cluster: Cluster,
    pub(crate) configs: [BrokerConfig; 3],
    pub(crate) rng: Rng,
}

impl std::ops::Deref for Replicas {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

/// Runs a scenario once member 0 leads.
pub(crate) fn run(seed: u64, scenario: impl AsyncFnOnce(Replicas)) {
    run_with(seed, |_, _| {}, scenario);
}

/// Like [`run`], but `configure` first edits the configuration of each member.
pub(crate) fn run_with(
    seed: u64,
    configure: fn(usize, &mut BrokerConfig),
    scenario: impl AsyncFnOnce(Replicas),
) {
    failover::run(seed, async |cluster| {
        let configs = [0, 1, 2].map(|at| {
            let mut config = cluster.member(at);
            config.peers.as_mut().expect("a member has peers").preferred = None;
            configure(at, &mut config);
            cluster.start(at, config.clone());
            config
        });
        cluster.lead(0).await;
        let rng = cluster.control.stream("operator");
        Box::pin(scenario(Replicas { cluster, configs, rng })).await;
    });
}

impl Cluster {
    /// Runs a command with a new client, as the CLI does.
    pub(crate) async fn operate<T, F>(
        &self,
        command: impl FnOnce(Client) -> F + Send + 'static,
    ) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + Send + 'static,
    {
        let node = self.control.node("client");
        let runtime = self.control.runtime(&node);
        let running = Box::pin(async move {
            let client = connect(&runtime);
            let result = command(client.clone()).await;
            client.shutdown().await;
            result
        });
        self.control.on(&node, running).await.expect("the client is running")
    }

    /// Returns the retained messages of a topic's first `queue_count` queues.
    pub(crate) async fn retained(&self, topic: &'static str, queue_count: u32) -> Vec<MessageExt> {
        // A new topic must reach the name server.
        self.control.sleep(2 * SECOND).await;
        self.operate(move |client| async move {
            let reader = PullConsumer::new(&client, "reader").unwrap();
            let options = PullOptions::default();
            let mut messages = Vec::new();
            for id in 0..queue_count {
                let queue = MessageQueue::new(topic, "broker-a", id);
                let end = reader.max_offset(&queue).await.unwrap();
                let mut from = reader.min_offset(&queue).await.unwrap();
                while from < end {
                    let pulled = reader.pull(&queue, from, 32, &options).await.unwrap();
                    assert!(pulled.next_begin > from, "{queue:?} is unreadable at {from:?}");
                    from = pulled.next_begin;
                    messages.extend(pulled.messages);
                }
            }
            messages
        })
        .await
    }
}

impl Replicas {
    /// Returns the leader. Querying every member also replaces the half-open connections.
    pub(crate) async fn leader(&self) -> usize {
        let mut leader = None;
        for at in 0..3 {
            if self.status(at).await.leads {
                leader = Some(at);
            }
        }
        leader.expect("the group has a leader")
    }

    pub(crate) fn restart_member(&self, at: usize) {
        self.control.restart(&self.node(at));
        self.start(at, self.configs[at].clone());
    }

    /// Restarts a member on an empty disk.
    pub(crate) fn replace_member(&self, at: usize) {
        self.control.kill(&self.node(at));
        wiped_disk::wipe(&self.control, &self.node(at));
        self.restart_member(at);
    }

    /// Runs `command`, and injects `fault` at a random time within `window`. Returns the command's
    /// result after the group has recovered.
    pub(crate) async fn interrupt<T>(
        &self,
        fault: Fault,
        window: Duration,
        command: impl Future<Output = T>,
    ) -> T {
        let leader = self.leader().await;
        let delay = Duration::from_micros(self.rng.below(window.as_micros() as u64 + 1));
        let injecting = async {
            self.control.sleep(delay).await;
            self.inject(fault, leader).await;
        };
        let (result, ()) = tokio::join!(command, injecting);
        self.control.sleep(20 * SECOND).await;
        result
    }

    /// Injects a fault, and ends it after five seconds.
    async fn inject(&self, fault: Fault, leader: usize) {
        let control = &self.control;
        let node = self.node(leader);
        match fault {
            Fault::KillLeader => control.kill(&node),
            Fault::PowerFailLeader => control.power_fail(&node),
            Fault::PowerFailGroup => (0..3).for_each(|at| control.power_fail(&self.node(at))),
            Fault::PartitionLeader => {
                for step in 1..3 {
                    partition::both_ways(control, &node, &self.node((leader + step) % 3));
                }
            }
        }
        control.sleep(5 * SECOND).await;
        match fault {
            Fault::KillLeader | Fault::PowerFailLeader => self.restart_member(leader),
            Fault::PowerFailGroup => (0..3).for_each(|at| self.restart_member(at)),
            Fault::PartitionLeader => partition::heal_all(control),
        }
    }
}
