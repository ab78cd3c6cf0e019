//! The network of a world: its hosts, links, listeners and connections.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, MutexGuard};
use std::task::Waker;
use std::time::Duration;

use runtime::Rng;
use runtime::sync::Mutex;
use tokio::sync::Notify;

use super::link::Link;
use super::shape::NetShape;
use super::wire::Wire;
use crate::env::SimEnv;
use crate::node::Node;

/// The network of a world. Clones share the network.
#[derive(Clone)]
pub(crate) struct Hub(pub(super) Arc<Shared>);

pub(super) struct Shared {
    pub(super) env: SimEnv,
    state: Mutex<State>,
    /// Notified when a link heals, a machine regains power or a backlog has space again.
    pub(super) opened: Notify,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) shape: NetShape,
    /// The hosts, keyed by node index.
    pub(super) hosts: BTreeMap<u32, Host>,
    pub(super) links: BTreeMap<(u32, u32), Link>,
    pub(super) listeners: BTreeMap<(u32, u16), Backlog>,
    pub(super) connections: BTreeMap<u64, Arc<Connection>>,
    /// The node indexes and ports for which a firewall drops new connections.
    blocked_ports: BTreeSet<(u32, u16)>,
    /// The node indexes of the source and the destination of all connection attempts.
    dialed: BTreeSet<(u32, u32)>,
    numbers: u64,
}

pub(super) struct Host {
    pub(super) node: Node,
    /// Whether the machine has no power, so that it responds to nothing.
    pub(super) dark: bool,
    /// Identifies the current process. It increases when the process dies.
    pub(super) epoch: u64,
    port: u16,
    /// The probability that an accept fails, and the random stream that decides it.
    pub(super) accept_error: (f64, Rng),
    /// The limits of the slow-reader fault, if it is active.
    pub(super) slow_reader: Option<SlowReader>,
}

/// The limits that make a process read slowly, so that its peers' send windows fill up.
#[derive(Clone, Copy)]
pub(crate) struct SlowReader {
    /// The maximum bytes per read, at least 1.
    pub(crate) most: usize,
    /// The delay between reads of the same connection.
    pub(crate) pause: Duration,
}

/// The connections that are waiting to be accepted by a listener.
pub(super) struct Backlog {
    number: u64,
    ip: IpAddr,
    queue: VecDeque<Arc<Connection>>,
    acceptors: Vec<Waker>,
}

/// A connection and its endpoints. End 0 is the client and end 1 is the server.
pub(crate) struct Connection {
    pub(crate) number: u64,
    pub(crate) nodes: [Node; 2],
    pub(crate) addresses: [SocketAddr; 2],
    wire: Mutex<Wire>,
}

impl Connection {
    pub(crate) fn wire(&self) -> MutexGuard<'_, Wire> {
        self.wire.lock()
    }
}

/// The result of a connection attempt.
pub(crate) enum ConnectResult {
    Accepted(Arc<Connection>),
    Refused,
    /// No response arrives: the host is unreachable or its backlog is full.
    Silence,
}

/// The ephemeral port range, as on Linux.
const PORTS: std::ops::RangeInclusive<u16> = 32768..=60999;

impl State {
    pub(super) fn link(&mut self, env: &SimEnv, from: &Node, to: &Node) -> &mut Link {
        self.links
            .entry((from.index(), to.index()))
            .or_insert_with(|| Link::new(env.stream(&format!("net/{from}>{to}")), from == to))
    }

    /// Returns the node that `ip` refers to when used on `from`.
    fn host_at(&self, from: &Node, ip: IpAddr) -> Option<Node> {
        if ip.is_loopback() || ip.is_unspecified() {
            return Some(from.clone());
        }
        self.hosts.values().map(|host| &host.node).find(|node| node.ip() == ip).cloned()
    }

    pub(super) fn is_powered_off(&self, node: &Node) -> bool {
        self.hosts.get(&node.index()).is_none_or(|host| host.dark)
    }

    /// Returns true if both directions between the nodes are open and both machines have power.
    pub(super) fn is_open(&mut self, env: &SimEnv, one: &Node, other: &Node) -> bool {
        !self.is_powered_off(one)
            && !self.is_powered_off(other)
            && !self.link(env, one, other).cut
            && !self.link(env, other, one).cut
    }

    pub(super) fn latency(&mut self, env: &SimEnv, from: &Node, to: &Node) -> Duration {
        let shape = self.shape.clone();
        self.link(env, from, to).latency(&shape)
    }

    pub(super) fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    fn ephemeral_port(&mut self, node: &Node) -> Option<u16> {
        let used = |state: &Self, port: u16| {
            state.listeners.contains_key(&(node.index(), port))
                || state.connections.values().any(|connection| {
                    connection.nodes[0] == *node && connection.addresses[0].port() == port
                })
        };
        for _ in PORTS {
            let host = self.hosts.get_mut(&node.index())?;
            host.port =
                if PORTS.contains(&(host.port + 1)) { host.port + 1 } else { *PORTS.start() };
            let port = host.port;
            if !used(self, port) {
                return Some(port);
            }
        }
        None
    }
}

impl Hub {
    pub(crate) fn new(env: SimEnv) -> Self {
        Self(Arc::new(Shared { env, state: Mutex::default(), opened: Notify::new() }))
    }

    pub(crate) fn block_port(&self, node: &Node, port: u16, is_blocked: bool) {
        if is_blocked {
            self.state().blocked_ports.insert((node.index(), port));
        } else {
            self.state().blocked_ports.remove(&(node.index(), port));
            self.0.opened.notify_waiters();
        }
    }

    pub(crate) fn env(&self) -> &SimEnv {
        &self.0.env
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    pub(crate) fn add(&self, node: &Node) {
        let accept_error = (0.0, self.0.env.stream(&format!("net/{node}/accept")));
        let port = *PORTS.start();
        let slow_reader = None;
        let node_is = node.clone();
        let host = Host { node: node_is, dark: false, epoch: 1, port, accept_error, slow_reader };
        self.state().hosts.insert(node.index(), host);
    }

    pub(crate) fn reshape(&self, configure: impl FnOnce(&mut NetShape)) {
        configure(&mut self.state().shape);
    }

    /// Returns the epoch of the node's current process.
    pub(crate) fn epoch(&self, node: &Node) -> u64 {
        self.state().hosts.get(&node.index()).map_or(0, |host| host.epoch)
    }

    /// Returns the notifier that fires when a blocked connection attempt may succeed.
    pub(crate) fn opened(&self) -> &Notify {
        &self.0.opened
    }

    /// Resolves `HOST:PORT` on `node`.
    pub(crate) fn resolve(&self, node: &Node, address: &str) -> io::Result<SocketAddr> {
        if let Ok(address) = address.parse() {
            return Ok(address);
        }
        let malformed =
            || io::Error::new(ErrorKind::InvalidInput, format!("{address}: not HOST:PORT"));
        let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
        let port: u16 = port.parse().map_err(|_| malformed())?;
        if host == "localhost" {
            return Ok(SocketAddr::new(IpAddr::from([127, 0, 0, 1]), port));
        }
        let state = self.state();
        let named = state.hosts.values().find(|candidate| candidate.node.name() == host);
        let ip = named.map(|found| found.node.ip()).ok_or_else(|| {
            let message = format!("{address}: no such host (resolved on {node})");
            io::Error::new(ErrorKind::NotFound, message)
        })?;
        Ok(SocketAddr::new(ip, port))
    }

    /// Opens a listener and returns its id and its bound address.
    pub(crate) fn listen(&self, node: &Node, at: SocketAddr) -> io::Result<(u64, SocketAddr)> {
        let ip = at.ip();
        if !(ip.is_unspecified() || ip.is_loopback() || ip == node.ip()) {
            let message = format!("{at}: not an address of {node}");
            return Err(io::Error::new(ErrorKind::AddrNotAvailable, message));
        }
        let mut state = self.state();
        let in_use = || io::Error::new(ErrorKind::AddrInUse, format!("{at}: in use on {node}"));
        let port = match at.port() {
            0 => state.ephemeral_port(node).ok_or_else(in_use)?,
            port => port,
        };
        if state.listeners.contains_key(&(node.index(), port)) {
            return Err(in_use());
        }
        let number = state.number();
        let backlog = Backlog { number, ip, queue: VecDeque::new(), acceptors: Vec::new() };
        state.listeners.insert((node.index(), port), backlog);
        drop(state);
        self.0.env.record(node, "listen", [u64::from(port), 0], format_args!(""));
        Ok((number, SocketAddr::new(ip, port)))
    }

    /// Closes a listener and resets the connections in its backlog.
    pub(crate) fn unlisten(&self, node: &Node, port: u16, number: u64) {
        let mut state = self.state();
        let key = (node.index(), port);
        if state.listeners.get(&key).is_some_and(|backlog| backlog.number == number) {
            let backlog = state.listeners.remove(&key).expect("the listener was checked above");
            drop(state);
            backlog.queue.into_iter().for_each(|connection| self.close(&connection, 1, true));
        }
    }

    /// Returns the next connection in a listener's backlog. If there is none, registers `waker` and
    /// returns `None`.
    pub(crate) fn accept(
        &self,
        node: &Node,
        port: u16,
        waker: &Waker,
    ) -> io::Result<Option<Arc<Connection>>> {
        let mut guard = self.state();
        let state = &mut *guard;
        let full = state.shape.backlog;
        let Some(backlog) = state.listeners.get_mut(&(node.index(), port)) else {
            return Err(io::Error::other(format!("{node}:{port}: the listener is closed")));
        };
        if backlog.queue.len() >= full {
            self.0.opened.notify_waiters();
        }
        if let (false, Some(host)) = (backlog.queue.is_empty(), state.hosts.get(&node.index()))
            && let (chance, rng) = &host.accept_error
            && *chance > 0.0
            && rng.chance(*chance)
        {
            return Err(io::Error::other("too many open files (injected)"));
        }
        let next = backlog.queue.pop_front();
        if next.is_none() {
            backlog.acceptors.push(waker.clone());
        }
        drop(guard);
        if let Some(connection) = &next {
            let numbers = [connection.number, u64::from(port)];
            self.0.env.record(node, "accept", numbers, format_args!("{}", connection.nodes[0]));
        }
        Ok(next)
    }

    /// Returns the node that has the address `to`, or `from` if no node has it.
    pub(crate) fn peer(&self, from: &Node, to: SocketAddr) -> Node {
        self.state().host_at(from, to.ip()).unwrap_or_else(|| from.clone())
    }

    /// Sets the probability that an accept on the node fails.
    pub(crate) fn fail_accepts(&self, node: &Node, chance: f64) {
        if let Some(host) = self.state().hosts.get_mut(&node.index()) {
            host.accept_error.0 = chance;
        }
    }

    /// Enables or disables the slow-reader fault on the node.
    pub(crate) fn slow_reader(&self, node: &Node, slow: Option<SlowReader>) {
        if let Some(host) = self.state().hosts.get_mut(&node.index()) {
            host.slow_reader = slow;
        }
    }

    /// Returns the network parameters, and the node's slow-reader limits if that fault is active.
    pub(crate) fn read_limits(&self, node: &Node) -> (NetShape, Option<SlowReader>) {
        let state = self.state();
        (state.shape.clone(), state.hosts.get(&node.index()).and_then(|host| host.slow_reader))
    }

    /// Returns the effective network parameters of the link from `from` to `to`.
    pub(crate) fn shape_between(&self, from: &Node, to: &Node) -> NetShape {
        let mut state = self.state();
        let mut shape = state.shape.clone();
        let link = state.link(&self.0.env, from, to);
        shape.bandwidth = link.bandwidth.unwrap_or(shape.bandwidth);
        shape.split_one_in = link.split_one_in.unwrap_or(shape.split_one_in);
        shape
    }

    pub(crate) fn has_dialed(&self, from: &Node, to: &Node) -> bool {
        self.state().dialed.contains(&(from.index(), to.index()))
    }

    /// Handles one connection attempt by `from` at the moment it reaches the destination.
    pub(crate) fn try_connect(&self, from: &Node, to: SocketAddr) -> io::Result<ConnectResult> {
        let env = &self.0.env;
        let mut state = self.state();
        let target = state.host_at(from, to.ip());
        let Some(target) = target else { return Ok(ConnectResult::Silence) };
        state.dialed.insert((from.index(), target.index()));
        if !state.is_open(env, from, &target)
            || state.blocked_ports.contains(&(target.index(), to.port()))
        {
            return Ok(ConnectResult::Silence);
        }
        let link = state.link(env, from, &target);
        let refused = link.refuse > 0.0 && link.rng.chance(link.refuse);
        let (full, key) = (state.shape.backlog, (target.index(), to.port()));
        let waiting = match state.listeners.get(&key) {
            Some(backlog) if !refused && reaches(backlog.ip, to.ip()) => backlog.queue.len(),
            _ => return Ok(ConnectResult::Refused),
        };
        if waiting >= full {
            return Ok(ConnectResult::Silence);
        }
        let Some(port) = state.ephemeral_port(from) else {
            return Err(io::Error::new(ErrorKind::AddrNotAvailable, "no ephemeral port is free"));
        };
        let ip = if to.ip().is_loopback() { to.ip() } else { from.ip() };
        let connection = Arc::new(Connection {
            number: state.number(),
            nodes: [from.clone(), target],
            addresses: [SocketAddr::new(ip, port), to],
            wire: Mutex::default(),
        });
        state.connections.insert(connection.number, connection.clone());
        let backlog = state.listeners.get_mut(&key).expect("the listener was checked above");
        backlog.queue.push_back(connection.clone());
        let acceptors = std::mem::take(&mut backlog.acceptors);
        drop(state);
        acceptors.into_iter().for_each(Waker::wake);
        Ok(ConnectResult::Accepted(connection))
    }

    /// Samples the latency of the next packet from `from` to `to`.
    pub(crate) fn latency(&self, from: &Node, to: &Node) -> Duration {
        self.state().latency(&self.0.env, from, to)
    }

    /// Returns a random number below `bound` from the stream of the link from `from` to `to`.
    pub(crate) fn below(&self, from: &Node, to: &Node, bound: u64) -> u64 {
        self.state().link(&self.0.env, from, to).rng.below(bound)
    }
}

impl State {
    /// Returns the connections of `node`, each with the node's end. A loopback connection appears
    /// twice.
    pub(super) fn connections_of(&self, node: &Node) -> Vec<(Arc<Connection>, usize)> {
        let ends = |connection: &Arc<Connection>| {
            let there = |end: &usize| connection.nodes[*end] == *node;
            [0, 1]
                .into_iter()
                .filter(there)
                .map(|end| (connection.clone(), end))
                .collect::<Vec<_>>()
        };
        self.connections.values().flat_map(ends).collect()
    }
}

/// Returns true if a listener bound to `bound` accepts connections to `to`.
fn reaches(bound: IpAddr, to: IpAddr) -> bool {
    bound.is_unspecified() || bound == to || (bound.is_loopback() && to.is_unspecified())
}
