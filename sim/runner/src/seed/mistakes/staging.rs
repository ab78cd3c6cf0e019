//! A second cluster with its own name server, which reuses the names of the production cluster.

use std::time::Duration;

use hotfire_client::Message;
use sim::Node;

use super::operator::Operator;
use crate::seed::config::namesrv_addresses;
use crate::seed::config_file::{ConfigFile, Section};
use crate::seed::servers::{Role, Server};

/// The time in which a new cluster elects a leader and registers.
const STARTUP_TIME: Duration = Duration::from_secs(6);

pub(super) struct Staging {
    /// The node of the name server.
    pub(super) node: Node,
    pub(super) namesrv: Vec<String>,
}

impl Staging {
    pub(super) fn start(operator: &mut Operator<'_>) -> Self {
        let node = operator.spare();
        operator.director.add_server(Server::new(node.clone(), Role::Namesrv(None)));
        Self { namesrv: namesrv_addresses(std::slice::from_ref(&node)), node }
    }

    /// Returns the file of the production broker `original`, adapted for a single broker in this cluster.
    pub(super) fn file_like(&self, operator: &Operator<'_>, original: &Node) -> ConfigFile {
        let file = operator.site.files[original].clone().without(Section::Replication);
        file.with(Section::Names, &[("namesrvAddr", &self.namesrv[0])])
    }

    /// Sends a few messages and purges the production topics, as the users of a staging cluster may.
    pub(super) async fn exercise(&self, operator: &mut Operator<'_>) {
        operator.sleep(STARTUP_TIME).await;
        let topics = operator.site.topics();
        let result = operator
            .run_at(self.namesrv.clone(), &|client| {
                let topics = topics.clone();
                Box::pin(async move {
                    let producer = client.producer("staging").start()?;
                    for _ in 0..3 {
                        producer.send(Message::new("Staging", "a test")).await?;
                    }
                    for master in client.admin().masters().await? {
                        let known = client.admin().topics_at(&master.address).await?;
                        for topic in &topics {
                            if known.contains_key(topic) {
                                client.admin().purge_topic_at(&master.address, topic).await?;
                            }
                        }
                    }
                    Ok(())
                })
            })
            .await;
        operator
            .director
            .log(&self.node, &format!("is a staging cluster that was used: {result:?}"));
    }

    /// Runs a broker name like that of `original` on new machines, and returns one stopped machine.
    pub(super) async fn create_store(operator: &mut Operator<'_>, original: &Node) -> Node {
        let staging = Self::start(operator);
        let nodes =
            Vec::from_iter(operator.site.replicas(original).iter().map(|_| operator.spare()));
        let mode = operator.site.broker(original).replication;
        // Each restart raises the epoch, which can then outrank that of production.
        for _ in 0..operator.pick(&[1, 1, 4]) {
            for (own, node) in nodes.iter().enumerate() {
                let file = staging.file_like(operator, original).without(Section::Tier);
                operator.start_with(node, file.with_replication(mode, &nodes, own));
            }
            staging.exercise(operator).await;
        }
        nodes.iter().chain([&staging.node]).for_each(|node| operator.stop(node));
        operator.pick(&nodes)
    }
}
