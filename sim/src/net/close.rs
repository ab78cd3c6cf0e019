//! Connection termination: close, process death and reset.

use std::io::ErrorKind;
use std::sync::Arc;

use super::hub::{Connection, Hub};
use crate::node::Node;

impl Hub {
    /// Closes `end` of a connection. `abrupt` forces a reset, as when the kernel cleans up after a
    /// dead process.
    ///
    /// As in TCP, the peer is reset if this end has unread data. Otherwise the peer reads to the
    /// end of the stream, and is reset if it continues to write.
    pub(crate) fn close(&self, connection: &Arc<Connection>, end: usize, abrupt: bool) {
        let env = &self.0.env;
        let (me, peer) = (&connection.nodes[end], &connection.nodes[1 - end]);
        let mut state = self.state();
        let mut wire = connection.wire();
        if wire.is_gone(end) {
            return;
        }
        let silent = state.is_powered_off(me);
        let reset = abrupt || wire.unread(end);
        wire.leave(end);
        if !silent && !wire.is_gone(1 - end) {
            let latency = state.latency(env, me, peer);
            if !reset {
                wire.shutdown(end, env.now(), latency);
            } else if state.is_open(env, me, peer) {
                wire.fail(1 - end, env.now() + latency, ErrorKind::ConnectionReset);
            }
        }
        if wire.is_gone(1 - end) {
            state.connections.remove(&connection.number);
        }
        drop((wire, state));
        let numbers = [connection.number, u64::from(reset)];
        env.record(me, "close", numbers, format_args!("{peer}"));
    }

    /// Handles data sent to a closed end: the peer's kernel responds with a reset, if the link
    /// allows it.
    pub(crate) fn reset_sender(&self, connection: &Connection, from: usize) {
        let env = &self.0.env;
        let (me, peer) = (&connection.nodes[from], &connection.nodes[1 - from]);
        let mut state = self.state();
        if state.is_open(env, me, peer) {
            let transit = state.latency(env, me, peer) + state.latency(env, peer, me);
            drop(state);
            let at = env.now() + transit;
            connection.wire().fail(from, at, ErrorKind::ConnectionReset);
        }
    }

    /// Describes the unread data on each connection of `node`.
    pub(crate) fn unread(&self, node: &Node) -> Vec<String> {
        let mut words = Vec::new();
        for (connection, end) in self.state().connections_of(node) {
            let (count, silent) = connection.wire().unread_bytes(end);
            let peer = &connection.nodes[1 - end];
            if count > 0 {
                let cut = if silent { ", and the link is partitioned" } else { "" };
                words.push(format!("{count} bytes from {peer} are unread{cut}"));
            }
        }
        words
    }

    /// Silently drops all further traffic on the connections between two nodes, like a restarted
    /// middlebox. Returns the number of connections.
    pub(crate) fn lose_between(&self, one: &Node, other: &Node) -> u64 {
        let env = &self.0.env;
        let connections = self.state().connections_of(one);
        let between =
            connections.iter().filter(|(connection, end)| connection.nodes[1 - *end] == *other);
        let count = between.map(|(connection, _)| connection.wire().lose(env.now())).count();
        let numbers = [count as u64, u64::from(other.index())];
        env.record(one, "half-open", numbers, format_args!("{other}"));
        count as u64
    }

    /// Resets every connection between two nodes. Returns the number of connections.
    pub(crate) fn reset_between(&self, one: &Node, other: &Node) -> u64 {
        let env = &self.0.env;
        let connections = self.state().connections_of(one);
        let mut count = 0;
        for (connection, end) in connections {
            if connection.nodes[1 - end] == *other {
                let mut wire = connection.wire();
                wire.drop_in_flight(env.now());
                wire.fail(0, env.now(), ErrorKind::ConnectionReset);
                wire.fail(1, env.now(), ErrorKind::ConnectionReset);
                count += 1;
            }
        }
        env.record(one, "reset", [count, u64::from(other.index())], format_args!("{other}"));
        count
    }
}
