//! Decodes the bytes on a gateway's sockets into events of the history.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::BytesMut;
use invariants::history::{GatewayOp, ListedMaster, RequestKind, SessionOp, What};
use invariants::identity::{Identity, PROPERTY};
use message::{permission, topic};
use protocol::body::{HeartbeatData, TopicRouteData};
use protocol::leader::{CLAIMS_FIELD, CONFIRMATION_AGE_MAX, Claim, Listing};
use protocol::route::{GATEWAY_FALLBACK, Route};
use protocol::{RemotingCommand, RequestCode};
use runtime::sync::Mutex;
use sim::{Control, Node};
use workloads::{Recorder, Stage};

use crate::seed::config::WRONG_KEY_CLIENT;

/// The port of the first broker name.
pub(super) const FIRST_PORT: u16 = 9_880;
/// The age up to which a gateway certainly keeps a listing, in ms. Its queries time out after 2 s.
const LISTING_AGE_MS_MAX: u64 = 1_500;

/// The state that the connections of one gateway process share.
pub(super) struct Tap {
    control: Control,
    recorder: Recorder,
    gateway: String,
    brokers: Vec<String>,
    has_accounts: bool,
    has_several_namesrvs: bool,
    next_number: AtomicU64,
    /// The number of the last connection from each client address.
    sessions: Mutex<BTreeMap<SocketAddr, u64>>,
    /// The last recorded master, by name server and broker name.
    masters: Mutex<BTreeMap<(String, String), Option<ListedMaster>>>,
    /// The time of the last listing from each name server, in ms of true time.
    listed_ms: Mutex<BTreeMap<String, u64>>,
}

impl Tap {
    pub(super) fn new(
        control: &Control,
        node: &Node,
        stage: &Stage,
        brokers: Vec<String>,
    ) -> Arc<Self> {
        // Each process has its own range of connection numbers.
        let process = u64::from(node.index()) * 100 + u64::from(stage.incarnation);
        Arc::new(Self {
            control: control.clone(),
            recorder: stage.recorder.clone(),
            gateway: node.name().to_owned(),
            brokers,
            has_accounts: stage.credentials.is_some(),
            has_several_namesrvs: stage.namesrv.len() > 1,
            next_number: AtomicU64::new(process * 1_000_000),
            sessions: Mutex::default(),
            masters: Mutex::default(),
            listed_ms: Mutex::default(),
        })
    }

    fn record(&self, op: GatewayOp) {
        self.recorder.record(What::Gateway(op));
    }

    /// Records the masters that have changed, if `response` is the listing of a name server.
    fn record_masters(&self, namesrv: &str, response: &RemotingCommand) {
        let Some(claims) = response.ext_fields.get(CLAIMS_FIELD) else { return };
        self.expire_masters();
        let claims: BTreeMap<String, Claim> =
            serde_json::from_str(claims).expect("the claims are valid");
        let listing = Listing::decode(response).expect("the listing is valid");
        for broker in &self.brokers {
            let claim = claims.get(broker).filter(|claim| claim.is_elected);
            let master = listing.master(broker).map(|address| ListedMaster {
                node: self.node_at(address).unwrap_or_else(|| address.to_owned()),
                epoch: claim.and_then(|claim| claim.epoch),
                is_confirmed: claim.is_some_and(|claim| {
                    u128::from(claim.age_ms) <= CONFIRMATION_AGE_MAX.as_millis()
                }),
            });
            self.record_master(namesrv, broker, master);
        }
        self.listed_ms.lock().insert(namesrv.to_owned(), self.recorder.now_ms());
    }

    /// Removes the masters of the name servers whose queries may have timed out.
    fn expire_masters(&self) {
        for (namesrv, listed_ms) in self.listed_ms.lock().iter() {
            if listed_ms + LISTING_AGE_MS_MAX < self.recorder.now_ms() {
                self.brokers.iter().for_each(|broker| self.record_master(namesrv, broker, None));
            }
        }
    }

    fn record_master(&self, namesrv: &str, broker: &str, master: Option<ListedMaster>) {
        let namesrv = namesrv.to_owned();
        let broker = broker.to_owned();
        let previous =
            self.masters.lock().insert((namesrv.clone(), broker.clone()), master.clone());
        if previous.as_ref() != Some(&master) {
            self.record(GatewayOp::Listed {
                gateway: self.gateway.clone(),
                namesrv,
                broker,
                master,
            });
        }
    }

    fn node_at(&self, address: &str) -> Option<String> {
        let address: SocketAddr = address.parse().ok()?;
        let node = self.control.nodes().into_iter().find(|node| node.ip() == address.ip())?;
        Some(node.name().to_owned())
    }
}

/// Decodes both directions of one connection.
pub(super) struct Decoder {
    tap: Arc<Tap>,
    number: u64,
    /// The peer's node.
    peer: String,
    /// The client connection that this connection is, or that its PROXY header names.
    session: Option<u64>,
    read: BytesMut,
    written: BytesMut,
    /// The partial response to each pending route query.
    routes: BTreeMap<i32, Vec<u8>>,
}

impl Decoder {
    /// Creates the decoder of a connection to a broker or a name server.
    pub(super) fn outgoing(tap: &Arc<Tap>, peer: SocketAddr) -> Self {
        let node = tap.control.nodes().into_iter().find(|node| node.ip() == peer.ip());
        Self {
            tap: tap.clone(),
            number: tap.next_number.fetch_add(1, Ordering::Relaxed),
            peer: node.expect("every peer is a node").name().to_owned(),
            session: None,
            read: BytesMut::new(),
            written: BytesMut::new(),
            routes: BTreeMap::new(),
        }
    }

    /// Creates the decoder of a client's connection to `port`.
    pub(super) fn incoming(tap: &Arc<Tap>, peer: SocketAddr, port: u16) -> Self {
        let mut decoder = Self::outgoing(tap, peer);
        decoder.session = Some(decoder.number);
        tap.sessions.lock().insert(peer, decoder.number);
        decoder.record(SessionOp::Accepted {
            gateway: tap.gateway.clone(),
            client: decoder.peer.clone(),
            broker: tap.brokers[usize::from(port - FIRST_PORT)].clone(),
            is_denied: tap.has_accounts && decoder.peer == WRONG_KEY_CLIENT,
        });
        decoder
    }

    /// Records the frames that the gateway has completely read with `bytes`.
    pub(super) fn on_read(&mut self, bytes: &[u8]) {
        self.read.extend_from_slice(bytes);
        while let Some(command) = next_command(&mut self.read) {
            match (self.is_incoming(), command.is_response()) {
                (true, false) => self.on_request(&command),
                (false, true) => self.on_response(&command),
                _ => {}
            }
        }
    }

    /// Records the frames that the gateway has completely written with `bytes`.
    pub(super) fn on_write(&mut self, bytes: &[u8]) {
        self.written.extend_from_slice(bytes);
        // A frame starts with a zero byte, because it is shorter than 16 MiB.
        if self.written.starts_with(b"P") {
            let Some(end) = self.written.iter().position(|byte| *byte == b'\n') else { return };
            let client = proxied_address(&self.written.split_to(end + 1));
            self.session = client.and_then(|client| self.tap.sessions.lock().get(&client).copied());
        }
        while let Some(command) = next_command(&mut self.written) {
            match (self.is_incoming(), command.is_response()) {
                (false, false) => self.on_request(&command),
                (true, true) => self.on_response(&command),
                _ => {}
            }
        }
    }

    /// Records an error or the end of the peer's data.
    pub(super) fn on_close(&self) {
        self.record(if self.is_incoming() {
            SessionOp::Closed
        } else {
            SessionOp::UpstreamClosed(self.number)
        });
    }

    pub(super) fn is_incoming(&self) -> bool {
        self.session == Some(self.number)
    }

    fn record(&self, op: SessionOp) {
        if let Some(session) = self.session {
            self.tap.record(GatewayOp::Session(session, op));
        }
    }

    fn on_request(&mut self, request: &RemotingCommand) {
        let opaque = request.opaque;
        let kind = kind_of(request);
        if kind == RequestKind::Route {
            self.routes.insert(opaque, Vec::new());
        }
        if self.is_incoming() {
            self.record(SessionOp::Received { opaque, kind });
        } else if self.session.is_some() {
            self.tap.expire_masters();
            if request.remark.as_deref() == Some(GATEWAY_FALLBACK) {
                self.record(SessionOp::MarkedAsFallback(opaque));
            }
            let node = self.peer.clone();
            self.record(SessionOp::Forwarded { opaque, kind, upstream: self.number, node });
        } else if matches!(kind, RequestKind::Send(_) | RequestKind::Pull(_)) {
            self.tap.record(GatewayOp::Unattributed(self.peer.clone()));
        }
    }

    fn on_response(&mut self, response: &RemotingCommand) {
        if self.tap.has_several_namesrvs && self.session.is_none() {
            self.tap.record_masters(&self.peer, response);
        }
        let opaque = response.opaque;
        if let Some(body) = self.routes.get_mut(&opaque) {
            body.extend_from_slice(&response.body);
        }
        if response.has_parts_flag() {
            return;
        }
        let route = self.routes.remove(&opaque).filter(|_| response.code == 0);
        match route.as_deref().map(send_list_of) {
            Some(send_list) if self.is_incoming() => {
                self.record(SessionOp::Routed { opaque, send_list })
            }
            Some(send_list) => self.tap.record(GatewayOp::DirectRoute(send_list)),
            None => {}
        }
        self.record(if self.is_incoming() {
            SessionOp::Responded { opaque, code: response.code }
        } else {
            SessionOp::Returned(opaque)
        });
    }
}

fn next_command(buffer: &mut BytesMut) -> Option<RemotingCommand> {
    let frame = protocol::frame::next_frame(buffer).expect("a gateway's frames are valid")?;
    Some(frame.decode().expect("a gateway's headers are valid"))
}

/// Returns the client's address in a PROXY header of version 1.
fn proxied_address(header: &[u8]) -> Option<SocketAddr> {
    let fields: Vec<&str> = std::str::from_utf8(header).ok()?.split(' ').collect();
    Some(SocketAddr::new(fields.get(2)?.parse().ok()?, fields.get(4)?.parse().ok()?))
}

/// Returns the real queue at each position of the list from which RocketMQ's producers select.
fn send_list_of(body: &[u8]) -> Vec<(String, u32)> {
    let mut data = TopicRouteData::decode(body).expect("a gateway's routes are valid");
    let route = Route::new("", &data);
    data.queue_datas.sort_by(|one, other| one.broker_name.cmp(&other.broker_name));
    let mut list = Vec::new();
    for queues in &data.queue_datas {
        if permission::is_writable(queues.perm) && route.writer(&queues.broker_name).is_some() {
            let name = route.real_name(&queues.broker_name);
            list.extend((0..queues.write_queue_nums).map(|id| (name.to_owned(), id)));
        }
    }
    list
}

fn kind_of(request: &RemotingCommand) -> RequestKind {
    match request.request_code() {
        RequestCode::SEND_MESSAGE
        | RequestCode::SEND_MESSAGE_V2
        | RequestCode::SEND_BATCH_MESSAGE => {
            // A consumer's copy of a message has the identity of the producer's send.
            let target = request.ext_fields.get("b").or(request.ext_fields.get("topic"));
            if target.is_some_and(|name| topic::is_retry(name) || topic::is_dead_letter(name)) {
                return RequestKind::Send(None);
            }
            // The properties of a batch's messages are in the body.
            let mut fields = request.ext_fields.iter();
            let id = fields.find_map(|(_, value)| find_identity(value.as_bytes()));
            RequestKind::Send(id.or_else(|| find_identity(&request.body)))
        }
        RequestCode::PULL_MESSAGE | RequestCode::LITE_PULL_MESSAGE => {
            let suspend_ms = request.ext_fields.get("suspendTimeoutMillis");
            RequestKind::Pull(suspend_ms.and_then(|text| text.parse().ok()).unwrap_or(0))
        }
        RequestCode::CONSUMER_SEND_MSG_BACK => RequestKind::SendBack,
        RequestCode::POP_MESSAGE => RequestKind::Pop,
        RequestCode::HEART_BEAT if has_groups(&request.body) => RequestKind::Heartbeat,
        RequestCode::UNREGISTER_CLIENT => RequestKind::Unregister,
        RequestCode::GET_ROUTEINFO_BY_TOPIC => RequestKind::Route,
        _ => RequestKind::Other,
    }
}

fn has_groups(heartbeat: &[u8]) -> bool {
    HeartbeatData::decode(heartbeat)
        .is_ok_and(|data| !data.producer_data_set.is_empty() || !data.consumer_data_set.is_empty())
}

/// Returns the first identity in encoded message properties.
fn find_identity(bytes: &[u8]) -> Option<Identity> {
    let start = bytes.windows(PROPERTY.len()).position(|name| name == PROPERTY.as_bytes())?;
    let value = bytes.get(start + PROPERTY.len() + 1..)?;
    Identity::parse(value.split_inclusive(|byte| *byte == b';').next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_send_is_identified_by_its_header_or_its_body() {
        let properties = format!("WAIT\u{1}true\u{2}{PROPERTY}\u{1}1.2.3;\u{2}");
        let expected = RequestKind::Send(Some(Identity::new(1, 2, 3)));
        let mut send = RemotingCommand::request_without_header(RequestCode::SEND_MESSAGE_V2);
        assert_eq!(kind_of(&send), RequestKind::Send(None));
        assert_eq!(kind_of(&send.clone().with_body(properties.clone())), expected);
        send.ext_fields.insert("i", properties);
        assert_eq!(kind_of(&send), expected);
        send.ext_fields.insert("b", "%RETRY%group");
        assert_eq!(kind_of(&send), RequestKind::Send(None));
    }
}
