//! The registry of connected consumers and producers and of their connections.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::MutexGuard;
use std::time::Duration;

use protocol::body::{
    self, ConsumerConnection, ProducerConnection, ProducerInfo, ProducerTableInfo,
};
use protocol::header::NotifyConsumerIdsChangedRequestHeader;
use protocol::{RemotingCommand, RequestCode};
use remoting::Connection;
use runtime::sync::Mutex;
use runtime::{Clock, Monotonic};
use tokio::sync::Notify;

use crate::services::clients::consumers::{ConsumerEntry, Consumers};
use crate::services::clients::namespaces::Namespaces;
use crate::services::clients::producers::Producers;
use crate::services::clients::software::Software;

/// The size of the largest consumer group that is notified of each membership change immediately.
/// Notifying a larger group of each change would make a restart of all its consumers quadratic.
const IMMEDIATE_NOTIFY_MAX: usize = 32;
/// The interval within which the membership changes of a larger group share one notification.
const NOTIFY_INTERVAL: Duration = Duration::from_millis(250);
/// The delay of the notification for a consumer that was moved. A Java 4.x consumer releases the queue
/// 10 s after the move, and acquires it again only in its next rebalance.
const MOVE_NOTIFY_DELAY: Duration = Duration::from_millis(10_500);

/// A way to identify the producer of a message.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    ClientId(&'a str),
    Connection(SocketAddr),
    /// The producer's host, which remains the same after a reconnection or a failover.
    Host(IpAddr),
}

fn peer_key(connection: &Connection) -> (IpAddr, u16, u64) {
    (connection.peer_addr().ip(), connection.peer_addr().port(), connection.id())
}

/// The connected clients of all groups. Its locks are never nested and never held across an await.
#[derive(Default)]
pub(crate) struct ClientRegistry {
    connections: Mutex<BTreeMap<u64, Connection>>,
    /// The peer address, peer port and ID of each connection.
    by_peer: Mutex<BTreeSet<(IpAddr, u16, u64)>>,
    consumers: Mutex<Consumers>,
    producers: Mutex<Producers>,
    /// The large groups whose rebalance notification is pending.
    deferred: Mutex<BTreeSet<String>>,
    /// The groups with a moved consumer, and the times of their notifications.
    moved: Mutex<BTreeSet<(String, Monotonic)>>,
    /// Signaled when a group is added to `deferred` or `moved`.
    has_deferred: Notify,
    pub(crate) namespaces: Namespaces,
}

impl ClientRegistry {
    /// Locks the consumer table.
    pub(crate) fn consumers(&self) -> MutexGuard<'_, Consumers> {
        self.consumers.lock()
    }

    /// Locks the producer table.
    pub(crate) fn producers(&self) -> MutexGuard<'_, Producers> {
        self.producers.lock()
    }

    /// Registers a new connection.
    pub(crate) fn opened(&self, connection: &Connection) {
        self.connections.lock().insert(connection.id(), connection.clone());
        self.by_peer.lock().insert(peer_key(connection));
    }

    /// Removes a closed connection. Returns the groups that lost a consumer.
    pub(crate) fn closed(&self, connection: u64) -> BTreeSet<String> {
        let closed = self.connections.lock().remove(&connection);
        if let Some(closed) = closed {
            self.by_peer.lock().remove(&peer_key(&closed));
        }
        self.producers().closed(connection);
        self.consumers().closed(connection)
    }

    /// Returns the number of open connections.
    pub(crate) fn connection_count(&self) -> usize {
        self.connections.lock().len()
    }

    /// Notifies every consumer in the group to rebalance. A large group is notified by
    /// [`ClientRegistry::send_deferred_notifications`].
    pub(crate) fn notify_changed(&self, group: &str) {
        if self.consumers().connection_count(group) <= IMMEDIATE_NOTIFY_MAX {
            return self.send_notification(group);
        }
        self.deferred.lock().insert(group.to_owned());
        self.has_deferred.notify_one();
    }

    /// Schedules a rebalance notification for a group whose consumer has received PULL_OFFSET_MOVED.
    pub(crate) fn notify_after_move(&self, group: &str, now: Monotonic) {
        if !self.consumers().is_online(group) {
            return;
        }
        let after = |delay| (group.to_owned(), now + delay);
        let (earliest, due) =
            (after(MOVE_NOTIFY_DELAY - NOTIFY_INTERVAL), after(MOVE_NOTIFY_DELAY));
        let mut moved = self.moved.lock();
        if moved.range(&earliest..=&due).next().is_none() {
            moved.insert(due);
            self.has_deferred.notify_one();
        }
    }

    /// Sends the pending notifications until the future is dropped. Cancel safe.
    pub(crate) async fn send_deferred_notifications(&self, clock: &Clock) {
        loop {
            while self.deferred.lock().is_empty() && self.moved.lock().is_empty() {
                self.has_deferred.notified().await;
            }
            clock.sleep(NOTIFY_INTERVAL).await;
            let mut groups = std::mem::take(&mut *self.deferred.lock());
            let now = clock.monotonic();
            let is_due = |(_, due): &(String, Monotonic)| *due <= now;
            groups.extend(self.moved.lock().extract_if(.., is_due).map(|(group, _)| group));
            groups.iter().for_each(|group| self.send_notification(group));
        }
    }

    /// Sends a rebalance notification to every consumer in the group. The request is oneway,
    /// because a consumer that misses it rebalances on its own within 20 s.
    fn send_notification(&self, group: &str) {
        let members = self.consumers().connections(group);
        let connections = self.find_all(&members);
        let header = NotifyConsumerIdsChangedRequestHeader { consumer_group: group.to_owned() };
        let command = RemotingCommand::request(RequestCode::NOTIFY_CONSUMER_IDS_CHANGED, &header);
        for connection in connections {
            if let Err(error) = connection.oneway(command.clone()) {
                tracing::debug!(
                    group,
                    peer = %connection.peer_addr(),
                    %error,
                    "failed to notify a consumer to rebalance"
                );
            }
        }
    }

    /// Returns a group's consumers and subscriptions, or `None` if the group is offline.
    pub(crate) fn consumer_connection(&self, group: &str) -> Option<ConsumerConnection> {
        let (consume_mode, members, subscription_table) = {
            let consumers = self.consumers();
            let mut mode = consumers.consume_mode(group)?;
            if !consumers.is_broadcasting(group) {
                // Tools would hide the lag of the clustering consumers.
                mode.message_model = body::MessageModel::Clustering;
            }
            (mode, consumers.members(group), consumers.subscriptions(group))
        };
        let members = members.iter().map(|it| (it.connection, it.client.as_str(), it.software));
        Some(ConsumerConnection {
            connection_set: self.describe(members),
            consume_from_where: consume_mode.consume_from_where,
            consume_type: consume_mode.consume_type,
            message_model: consume_mode.message_model,
            subscription_table,
        })
    }

    /// Returns a group's producers, or `None` if it has none.
    pub(crate) fn producer_connection(&self, group: &str) -> Option<ProducerConnection> {
        let members = self.producers().members(group);
        let producers = members.iter().map(|it| (it.connection, it.client.as_str(), it.software));
        let connection_set = self.describe(producers);
        (!members.is_empty()).then_some(ProducerConnection { connection_set })
    }

    /// Returns all producers. `wall_ms` converts a heartbeat time to wall-clock ms.
    pub(crate) fn producer_table(&self, wall_ms: impl Fn(Monotonic) -> i64) -> ProducerTableInfo {
        let groups = self.producers().groups();
        let info = |group: &String| {
            let members = self.producers().members(group);
            let infos = members.iter().map(|it| ProducerInfo {
                client_id: it.client.clone(),
                language: it.software.language_name().to_owned(),
                last_update_timestamp: wall_ms(it.last_heartbeat),
                remote_ip: self.address(it.connection),
                version: it.software.version,
            });
            (group.clone(), infos.collect())
        };
        ProducerTableInfo { data: groups.iter().map(info).collect() }
    }

    /// Returns a group's consumers with their connections.
    pub(crate) fn consumer_channels(&self, group: &str) -> Vec<(ConsumerEntry, Connection)> {
        let members = self.consumers().members(group);
        let known = self.connections.lock();
        let with_connection =
            |member: ConsumerEntry| known.get(&member.connection).cloned().map(|it| (member, it));
        members.into_iter().filter_map(with_connection).collect()
    }

    /// Returns the connection of a producer client in any group, if `is_allowed` accepts it.
    pub(crate) fn producer_channel(
        &self,
        client: &str,
        is_allowed: impl Fn(u64) -> bool,
    ) -> Option<Connection> {
        let connections = self.producers().connections_of(client);
        let connection = connections.into_iter().find(|id| is_allowed(*id))?;
        self.connections.lock().get(&connection).cloned()
    }

    /// Returns the connections with these IDs that are still open.
    fn find_all(&self, ids: &[u64]) -> Vec<Connection> {
        let known = self.connections.lock();
        ids.iter().filter_map(|id| known.get(id).cloned()).collect()
    }

    /// Describes clients in the format that admin tools expect.
    fn describe<'a>(
        &self,
        members: impl Iterator<Item = (u64, &'a str, Software)>,
    ) -> Vec<body::Connection> {
        let describe = |(connection, client, software): (u64, &str, Software)| body::Connection {
            client_addr: self.address(connection),
            client_id: client.to_owned(),
            language: software.language_name().to_owned(),
            version: software.version,
        };
        members.map(describe).collect()
    }

    /// Returns the peer address of a connection, or an empty string if it has closed.
    pub(crate) fn address(&self, connection: u64) -> String {
        let known = self.connections.lock();
        known.get(&connection).map(|it| it.peer_addr().to_string()).unwrap_or_default()
    }

    /// Sends `command` to a producer of the group that matches `origin`. Returns false if no such
    /// producer that `is_allowed` accepts is reachable.
    pub(crate) fn send_to_origin(
        &self,
        group: &str,
        origin: Origin<'_>,
        command: &RemotingCommand,
        is_allowed: impl Fn(u64) -> bool,
    ) -> bool {
        let at = |ip, first, last| -> Vec<u64> {
            self.by_peer
                .lock()
                .range((ip, first, 0)..=(ip, last, u64::MAX))
                .map(|it| it.2)
                .collect()
        };
        let mut ids = match origin {
            Origin::ClientId(client) => self.producers().connections_of(client),
            Origin::Connection(peer) => at(peer.ip(), peer.port(), peer.port()),
            Origin::Host(ip) => at(ip, 0, u16::MAX),
        };
        let producers = self.producers();
        ids.retain(|id| producers.contains(group, *id));
        drop(producers);
        // An older connection may be half-open.
        ids.sort_unstable();
        let newest = ids.into_iter().rfind(|id| is_allowed(*id));
        self.find_all(newest.as_slice()).iter().any(|it| it.oneway(command.clone()).is_ok())
    }

    /// Sends `command` to one producer of the group, rotating by `turn`. Returns false if no
    /// producer that `is_allowed` accepts is reachable.
    pub(crate) fn send_to_producer(
        &self,
        group: &str,
        turn: usize,
        command: &RemotingCommand,
        is_allowed: impl Fn(u64) -> bool,
    ) -> bool {
        let members = self.producers().candidates(group, turn, is_allowed);
        let connections = self.find_all(&members);
        connections.iter().any(|connection| connection.oneway(command.clone()).is_ok())
    }
}
