//! The control handle for creating, crashing and inspecting the nodes of a world.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::time::Duration;

use madsim::runtime::{Handle, NodeHandle};
use madsim::task::NodeId;
use runtime::probe::BudgetGauge;
use runtime::sync::Mutex;
use runtime::{Boxed, Clock, Disk, Net, Runtime, Tasks};

use crate::branch::Branches;
use crate::clock::NodeClock;
use crate::disk::{Crashes, Danger, DiskImages, NodeDisk, SimDisk, Wreck};
use crate::env::SimEnv;
use crate::incident::Incident;
use crate::journal::FileEvent;
use crate::memory::{BudgetUsage, RegisteredBudget};
use crate::net::{Hub, NetShape, SimNet};
use crate::node::Node;
use crate::removal::Removal;
use crate::task::{SimTasks, Spawner};
use crate::task_registry::TaskRegistry;
use crate::trace::{Aspect, Event, Trace};
use crate::trap::Traps;

/// Controls the nodes, time and trace of a world. Clones control the same world and can be moved
/// into tasks.
#[derive(Clone)]
pub struct Control(Arc<Shared>);

struct Shared {
    env: SimEnv,
    madsim: Handle,
    hub: Hub,
    spawner: Spawner,
    /// The true wall clock time at the start of the simulation, in ms since the Unix epoch.
    epoch_ms: u64,
    machines: Mutex<BTreeMap<u32, Machine>>,
    /// Maps the executor's node ids to nodes. It has its own lock, because a task that is dropped
    /// while `machines` is locked may look up its node.
    nodes: Mutex<Vec<(NodeId, Node)>>,
    traps: Traps,
    budgets: Mutex<Vec<RegisteredBudget>>,
    branches: Branches,
    wrapper: OnceLock<Wrapper>,
}

type Wrapper = Box<dyn Fn(&Control, &Node, Runtime) -> Runtime + Send + Sync>;

/// The devices and process state of a node.
struct Machine {
    node: Node,
    disk: NodeDisk,
    clock: NodeClock,
    /// The current process, or the last process if the node is down.
    process: NodeHandle,
    incarnation: u64,
    life: Life,
}

/// The lifecycle state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Life {
    /// The process is running.
    Running,
    /// The process is suspended, but the kernel keeps running.
    Paused,
    /// The process is dead, but the machine is running.
    Dead,
    /// The machine has no power.
    Dark,
}

impl Control {
    pub(crate) fn new(env: SimEnv, madsim: Handle) -> Self {
        // A random time within the year 2026.
        let epoch_ms = 1_767_225_600_000 + env.stream("epoch").below(365 * 24 * 3_600_000);
        let hub = Hub::new(env.clone());
        let (machines, nodes) = (Mutex::default(), Mutex::default());
        let spawner =
            Spawner { env: env.clone(), madsim: madsim.clone(), registry: TaskRegistry::default() };
        Self(Arc::new(Shared {
            env,
            madsim,
            hub,
            spawner,
            epoch_ms,
            machines,
            nodes,
            traps: Traps::default(),
            budgets: Mutex::default(),
            branches: Branches::default(),
            wrapper: OnceLock::new(),
        }))
    }

    /// Returns the node named `name`, creating and starting it if it does not exist.
    pub fn node(&self, name: &str) -> Node {
        self.find_or_create(name, false)
    }

    /// Like [`Control::node`], for a machine of another cluster on the same network. Its incidents and
    /// removals are not reported, it triggers no trap, and its replica states are not compared.
    pub fn foreign_node(&self, name: &str) -> Node {
        self.find_or_create(name, true)
    }

    /// Returns true if `from` has ever attempted to connect to `to`.
    pub fn has_dialed(&self, from: &Node, to: &Node) -> bool {
        self.0.hub.has_dialed(from, to)
    }

    fn find_or_create(&self, name: &str, is_foreign: bool) -> Node {
        if let Some(node) = self.find(name) {
            return node;
        }
        let index = self.machines().len() as u32 + 1;
        let node = Node::new(index, name, is_foreign);
        let process = self.0.madsim.create_node().name(name).ip(node.ip()).build();
        self.0.hub.add(&node);
        let ids = (process.id(), node.clone());
        self.0.nodes.lock().push(ids);
        let env = self.0.env.clone();
        let machine = Machine {
            node: node.clone(),
            disk: NodeDisk::new(env.clone(), node.clone()),
            clock: NodeClock::new(env, self.0.epoch_ms),
            process,
            incarnation: 1,
            life: Life::Running,
        };
        self.machines().insert(index, machine);
        self.record(&node, "node");
        node
    }

    /// Returns the node named `name`, if it exists.
    pub fn find(&self, name: &str) -> Option<Node> {
        let machines = self.machines();
        machines.values().map(|machine| &machine.node).find(|node| node.name() == name).cloned()
    }

    /// Returns the node of the current task, or `None` for the world's own tasks. Must be called
    /// from within the simulation.
    pub fn here(&self) -> Option<Node> {
        let id = madsim::plugin::node();
        let nodes = self.0.nodes.lock();
        nodes.iter().find(|(known, _)| *known == id).map(|(_, node)| node.clone())
    }

    /// Adds a budget of the calling process.
    pub(crate) fn register_budget(&self, name: &'static str, gauge: BudgetGauge) {
        let Some(node) = self.here() else { return };
        let incarnation = self.incarnation(&node);
        self.0.budgets.lock().push(RegisteredBudget { node, incarnation, name, gauge });
    }

    /// Returns the usage of each budget of the running processes. Does not affect the run.
    pub fn budget_usage(&self) -> Vec<BudgetUsage> {
        let mut usage = Vec::new();
        for (id, budget) in self.0.budgets.lock().iter().enumerate() {
            if self.life(&budget.node) == Life::Running
                && self.incarnation(&budget.node) == budget.incarnation
                && let Some(used) = (budget.gauge)()
            {
                usage.push(BudgetUsage { id, node: budget.node.clone(), name: budget.name, used });
            }
        }
        usage
    }

    /// Returns all nodes in creation order.
    pub fn nodes(&self) -> Vec<Node> {
        self.machines().values().map(|machine| machine.node.clone()).collect()
    }

    /// Returns the runtime handles of the node's current process. After the process is killed,
    /// operations on them return errors.
    pub fn runtime(&self, node: &Node) -> Runtime {
        let devices = self.devices(node);
        match self.0.wrapper.get() {
            Some(wrap) => wrap(self, node, devices),
            None => devices,
        }
    }

    /// Passes every later result of [`Control::runtime`] through `wrap`, for example to add TLS.
    ///
    /// # Panics
    /// Panics if the world already has a wrapper.
    pub fn wrap_runtimes(
        &self,
        wrap: impl Fn(&Control, &Node, Runtime) -> Runtime + Send + Sync + 'static,
    ) {
        assert!(self.0.wrapper.set(Box::new(wrap)).is_ok(), "the world already has a wrapper");
    }

    fn devices(&self, node: &Node) -> Runtime {
        self.with(node, |machine| {
            let env = &self.0.env;
            let product = env.stream(&format!("product/{node}/{}", machine.incarnation));
            // Each process has an unrelated origin for its monotonic clock.
            let shows = Duration::from_secs(product.stream("origin").below(100_000));
            Runtime {
                clock: Clock::new(machine.clock.incarnation(shows)),
                disk: Disk::new(SimDisk::new(machine.disk.clone())),
                net: Net::new(SimNet::new(self.0.hub.clone(), node.clone())),
                rng: product,
                tasks: Tasks::new(SimTasks {
                    node: node.clone(),
                    process: machine.process.clone(),
                    lives: self.liveness(machine),
                    spawner: self.0.spawner.clone(),
                }),
            }
        })
    }

    /// Returns a function that reports whether the machine's current process is still alive. The
    /// function does not lock `machines`, because tasks that are dropped under that lock may spawn
    /// other tasks.
    fn liveness(&self, machine: &Machine) -> Box<dyn Fn() -> bool + Send + Sync> {
        let (disk, epoch) = (machine.disk.clone(), machine.disk.epoch());
        Box::new(move || disk.epoch() == epoch)
    }

    /// Returns the node, name and count of all live tasks, for reports.
    pub fn tasks(&self) -> Vec<(Node, &'static str, u64)> {
        self.0.spawner.registry.alive()
    }

    /// Runs `future` on the node and returns its output, or `None` if the node dies first.
    pub async fn on<T: Send + 'static>(
        &self,
        node: &Node,
        future: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        self.start(node, future).await.ok()
    }

    /// Spawns `future` on the node without waiting for it.
    pub fn spawn_on(&self, node: &Node, future: impl Future<Output = ()> + Send + 'static) {
        drop(self.start(node, future));
    }

    fn start<T: Send + 'static>(
        &self,
        node: &Node,
        future: impl Future<Output = T> + Send + 'static,
    ) -> madsim::task::JoinHandle<T> {
        let process = self.with(node, |machine| machine.process.clone());
        let task: Boxed<'static, T> = Box::pin(future);
        self.0.spawner.spawn(&process, node, "spawn_on", task)
    }

    /// Returns the node's lifecycle state.
    pub fn life(&self, node: &Node) -> Life {
        self.with(node, |machine| machine.life)
    }

    /// Returns how many times the node's process has been started, beginning at 1.
    pub fn incarnation(&self, node: &Node) -> u64 {
        self.with(node, |machine| machine.incarnation)
    }

    /// Kills the node's process. Its tasks are dropped, its handles are fenced, its locks are
    /// released, and the kernel closes its connections. Written data survives in the page cache.
    /// Does nothing if the node is already dead.
    pub fn kill(&self, node: &Node) {
        self.end(node, Life::Dead);
    }

    /// Cuts the node's power. This is like [`Control::kill`], but unsynced data is lost, kept or
    /// torn, and peers are not notified. A node whose process is dead can still lose power.
    pub fn power_fail(&self, node: &Node) {
        self.end(node, Life::Dark);
    }

    fn end(&self, node: &Node, life: Life) {
        let (before, disk) = self.with(node, |machine| (machine.life, machine.disk.clone()));
        if before == Life::Dark || before == life {
            return;
        }
        self.record(node, if life == Life::Dark { "power-off" } else { "kill" });
        self.with(node, |machine| machine.life = life);
        disk.fence();
        self.0.hub.crash(node, life == Life::Dark);
        if life == Life::Dark {
            disk.power_fail();
        }
        // Kill the tasks last and with no lock held, so that their destructors find the handles
        // fenced.
        self.0.madsim.kill(self.madsim_id(node));
    }

    /// Starts a new process on the node, after a [`Control::kill`] if the old process is alive. The
    /// process is idle until a task is spawned on it.
    pub fn restart(&self, node: &Node) {
        if matches!(self.life(node), Life::Running | Life::Paused) {
            self.kill(node);
        }
        let id = self.madsim_id(node);
        self.0.madsim.restart(id);
        let process = self.0.madsim.get_node(id).expect("a node is never removed");
        self.with(node, |machine| {
            machine.process = process;
            machine.incarnation += 1;
            machine.life = Life::Running;
        });
        self.0.hub.power_on(node);
        self.record(node, "restart");
    }

    /// Suspends the node's process, like SIGSTOP. Its kernel keeps running.
    pub fn pause(&self, node: &Node) {
        if self.life(node) == Life::Running {
            self.with(node, |machine| machine.life = Life::Paused);
            self.0.madsim.pause(self.madsim_id(node));
            self.record(node, "pause");
        }
    }

    /// Resumes a paused process.
    pub fn resume(&self, node: &Node) {
        if self.life(node) == Life::Paused {
            self.with(node, |machine| machine.life = Life::Running);
            self.0.madsim.resume(self.madsim_id(node));
            self.record(node, "resume");
        }
    }

    /// Returns true if the node's disk has an operation in flight.
    pub fn is_disk_busy(&self, node: &Node) -> bool {
        self.disk(node).in_flight() > 0
    }

    /// Returns all files of the node, both as cached and as durably stored. Does not affect the
    /// run.
    pub fn disk_image(&self, node: &Node) -> DiskImages {
        let mut images = self.disk(node).images();
        for files in [&mut images.cache, &mut images.durable] {
            files.retain(|path, _| !self.0.env.journal.is_hidden(path));
        }
        images
    }

    /// Returns the cached files that [`Control::hide_files`] omits. Does not affect the run.
    pub fn hidden_files(&self, node: &Node) -> BTreeMap<String, bytes::Bytes> {
        let mut files = self.disk(node).images().cache;
        files.retain(|path, _| self.0.env.journal.is_hidden(path));
        files
    }

    /// Kills the processes of both nodes, and attaches each node's disk to the other node. The files
    /// keep their identities, and a disk's events keep the name of its first node.
    pub fn swap_disks(&self, one: &Node, other: &Node) {
        self.kill(one);
        self.kill(other);
        for (node, disk) in [(one, self.disk(other)), (other, self.disk(one))] {
            self.with(node, |machine| machine.disk = disk);
            self.record(node, "disk-swap");
        }
    }

    /// Returns true if `node` is a foreign node, or currently has the disk of one.
    pub fn has_foreign_disk(&self, node: &Node) -> bool {
        node.is_foreign() || self.disk(node).shared().node.is_foreign()
    }

    /// Omits the files whose path contains `fragment` from all disk images and file events.
    pub fn hide_files(&self, fragment: &'static str) {
        self.0.env.journal.hide(fragment);
    }

    /// Starts recording a snapshot of the node's disk after each operation.
    pub fn record_crashes(&self, node: &Node) {
        self.disk(node).record_crashes();
    }

    /// Returns the number of recorded operations, or 0 if the disk is not being recorded.
    pub fn recorded_operations(&self, node: &Node) -> usize {
        self.disk(node).recorded_operations()
    }

    /// Ends [`Control::record_crashes`] and returns the snapshots, from which all possible crash
    /// states can be derived.
    pub fn recorded_crashes(&self, node: &Node) -> Crashes {
        Crashes::new(self.disk(node).recorded_crashes())
    }

    /// Like [`Control::restart`], but first replaces the disk's contents with the crash image
    /// `wreck`, which may come from any node.
    pub fn restart_on(&self, node: &Node, wreck: &Wreck) {
        if matches!(self.life(node), Life::Running | Life::Paused) {
            self.kill(node);
        }
        self.disk(node).install(wreck);
        self.restart(node);
    }

    /// Writes a file durably to the node's disk, bypassing the process. Uses no randomness.
    ///
    /// # Errors
    /// Returns `InvalidInput` if `path` is not below the root.
    pub fn lay_file(&self, node: &Node, path: &str, bytes: &[u8]) -> std::io::Result<()> {
        self.disk(node).lay_file(path, bytes)
    }

    /// Waits until the node's disk has started `count` more asynchronous operations.
    pub async fn disk_operations(&self, node: &Node, count: u64) {
        self.disk(node).after_operations(count).await;
    }

    /// Waits until the node's disk enters the state `danger` for the `count`th time. The disk is
    /// still in that state on return.
    pub async fn disk_dangers(&self, node: &Node, danger: Danger, count: u64) {
        self.disk(node).after_dangers(danger, count).await;
    }

    /// Returns the node that reaches the `sometimes!` probe `name` for the `count`th time after this call.
    pub fn probe_reached(
        &self,
        name: &str,
        count: u64,
    ) -> impl Future<Output = Option<Node>> + use<> {
        let reached = self.0.traps.set(name, count);
        async { reached.await.ok() }
    }

    /// Records that the running node has reached the probe `name`.
    pub(crate) fn reach_probe(&self, name: &'static str) {
        self.0.traps.reached(name, || self.here().filter(|node| !node.is_foreign()));
        self.0.branches.reached(name, &self.0.env, || self.here());
    }

    /// Returns the handle for branching the run at a probe.
    pub fn branches(&self) -> &Branches {
        &self.0.branches
    }

    /// Returns the true wall clock time, without skew or drift, in milliseconds since the Unix
    /// epoch.
    pub fn now_true_ms(&self) -> u64 {
        self.0.epoch_ms + self.0.env.now().as_millis() as u64
    }

    /// Returns the true time since the start of the simulation.
    pub fn elapsed(&self) -> Duration {
        self.0.env.now()
    }

    /// Sleeps for `duration` of true time. Intended for test drivers, not for product code.
    pub async fn sleep(&self, duration: Duration) {
        self.0.env.after(duration).await;
    }

    /// Returns the world's trace.
    pub fn trace(&self) -> &Trace {
        &self.0.env.trace
    }

    /// Sends a note about the node named `about` to the trace sink, if there is a sink. If no such
    /// node exists, the note is about the world. Notes do not change the trace hash.
    pub fn note(
        &self,
        about: &str,
        what: &'static str,
        numbers: [u64; 2],
        detail: std::fmt::Arguments<'_>,
    ) {
        if self.trace().is_watched() {
            self.note_of(self.find(about).as_ref(), what, numbers, detail);
        }
    }

    /// Like [`Control::note`], but takes the node instead of its name.
    pub fn note_of(
        &self,
        node: Option<&Node>,
        what: &'static str,
        numbers: [u64; 2],
        detail: std::fmt::Arguments<'_>,
    ) {
        let event = Event { what, numbers, detail, aspect: Aspect::Note };
        self.trace().note(self.elapsed(), node, event);
    }

    /// Removes and returns the disk faults that took effect since the previous call, oldest first.
    pub fn take_incidents(&self) -> Vec<Incident> {
        let mut incidents = self.0.env.incidents.take();
        incidents.retain(|incident| !incident.node.is_foreign());
        incidents
    }

    /// Removes and returns the records of the files deleted since the previous call, oldest first.
    pub fn take_removals(&self) -> Vec<Removal> {
        let mut removals = self.0.env.removals.take();
        removals.retain(|removal| !removal.node.is_foreign());
        removals
    }

    /// Starts recording the writes and fsyncs of the mapped files whose path contains `fragment`.
    /// Only the first call has an effect. Recording does not affect the run.
    pub fn watch_files(&self, fragment: &'static str) {
        self.0.env.journal.watch(fragment);
    }

    /// Removes and returns the events of the watched files since the previous call, oldest first.
    pub fn take_file_events(&self) -> Vec<FileEvent> {
        self.0.env.journal.take()
    }

    /// Returns the random stream named `name`, for workloads and fault plans.
    pub fn stream(&self, name: &str) -> runtime::Rng {
        self.0.env.stream(name)
    }

    /// Changes the network parameters of all links.
    pub fn shape_net(&self, configure: impl FnOnce(&mut NetShape)) {
        self.0.hub.reshape(configure);
    }

    pub(crate) fn hub(&self) -> &Hub {
        &self.0.hub
    }

    pub(crate) fn spawner(&self) -> &Spawner {
        &self.0.spawner
    }

    pub(crate) fn env(&self) -> &SimEnv {
        &self.0.env
    }

    pub(crate) fn disk(&self, node: &Node) -> NodeDisk {
        self.with(node, |machine| machine.disk.clone())
    }

    pub(crate) fn clock(&self, node: &Node) -> NodeClock {
        self.with(node, |machine| machine.clock.clone())
    }

    fn madsim_id(&self, node: &Node) -> madsim::task::NodeId {
        self.with(node, |machine| machine.process.id())
    }

    fn record(&self, node: &Node, what: &'static str) {
        self.0.env.record(node, what, [0, 0], format_args!(""));
    }

    fn with<T>(&self, node: &Node, act: impl FnOnce(&mut Machine) -> T) -> T {
        let mut machines = self.machines();
        act(machines.get_mut(&node.index()).expect("a node of this world"))
    }

    fn machines(&self) -> MutexGuard<'_, BTreeMap<u32, Machine>> {
        self.0.machines.lock()
    }
}
