//! The [`Workload`] trait and the environment in which each workload client runs.

use hotfire_client::{Client, ClientConfig, Credentials};
use runtime::sync::Stop;
use runtime::{Boxed, Runtime};

use crate::recorder::Recorder;

/// The environment of one workload client on its node. A client that is killed and restarted gets a
/// new `Stage` with the runtime handles of its new process.
#[derive(Clone)]
pub struct Stage {
    /// The node's runtime handles. Random decisions must come from the plan, not from this runtime.
    pub runtime: Runtime,
    /// The addresses of all name servers, as `HOST:PORT`.
    pub namesrv: Vec<String>,
    /// The client's credentials, for brokers that require authentication.
    pub credentials: Option<Credentials>,
    /// Whether a short retention can make a broker delete segments during the run.
    pub has_retention: bool,
    /// Whether any retention or a full disk can delete the first messages of a queue.
    pub may_trim_queues: bool,
    /// The recorder for the client's events.
    pub recorder: Recorder,
    /// The number of times that this client has been restarted.
    pub incarnation: u32,
    /// Signals that sending must stop. The client finishes its in-flight requests and returns.
    pub quiet: Stop,
    /// Signals that all groups have drained. The client commits, unregisters and returns.
    pub leave: Stop,
}

impl Stage {
    /// Starts a client on this node.
    pub(crate) fn client(&self, instance_name: String) -> Client {
        let credentials = self.credentials.clone();
        let config = ClientConfig::new(self.namesrv.clone());
        Client::start(&self.runtime, ClientConfig { instance_name, credentials, ..config })
    }
}

/// A traffic pattern with a drawn plan, which can be stored and run again.
pub trait Workload: Send + Sync {
    /// Returns the node name of each client, such as `producer-0`. Each client runs on its own
    /// node.
    fn clients(&self) -> Vec<String>;
    /// Runs one client (an index into [`Workload::clients`]) to completion. It must only record
    /// events and never assert. The future may be dropped at any await point, because its node can
    /// be killed.
    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()>;
    /// Returns the consumer groups that must drain by the end of the run, each with its subscribed
    /// topics.
    fn groups(&self) -> Vec<(String, Vec<String>)>;
    /// Returns the topics that the workload sends to.
    fn topics(&self) -> Vec<String>;
}
