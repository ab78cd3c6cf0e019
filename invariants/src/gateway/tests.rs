//! A valid and an invalid history for each clause of the gateway's invariants.

use super::at_most_once::AtMostOnce;
use super::equal_access::EqualAccess;
use super::latest_leader::LatestLeader;
use super::pulls_resume::PullsResume;
use super::send_order::SendOrder;
use crate::history::{GatewayOp, ListedMaster, RESUME_MS_MAX, RequestKind, SessionOp};
use crate::prelude::*;
use crate::testing::Run;

const SEND: RequestKind = RequestKind::Send(None);
const PULL: RequestKind = RequestKind::Pull(15_000);

fn accepted(is_denied: bool) -> SessionOp {
    SessionOp::Accepted {
        gateway: "gateway-0".into(),
        client: "client".into(),
        broker: "b".into(),
        is_denied,
    }
}

fn received(opaque: i32, kind: RequestKind) -> SessionOp {
    SessionOp::Received { opaque, kind }
}

fn forwarded(opaque: i32, kind: RequestKind, upstream: u64) -> SessionOp {
    SessionOp::Forwarded { opaque, kind, upstream, node: format!("replica-{upstream}") }
}

fn responded(opaque: i32, code: i32) -> SessionOp {
    SessionOp::Responded { opaque, code }
}

fn record(run: &mut Run, ops: &[SessionOp]) {
    run.events(ops.iter().map(|op| What::Gateway(GatewayOp::Session(0, op.clone()))));
}

fn session<Check: Invariant + Default + 'static>(ops: &[SessionOp]) -> Run {
    let mut run = Run::new(Check::default(), Flush::Sync);
    record(&mut run, ops);
    run
}

#[test]
fn a_pull_may_be_repeated_but_a_write_may_not() {
    let repeat = |kind| {
        session::<AtMostOnce>(&[
            received(1, kind),
            forwarded(1, kind, 1),
            forwarded(1, kind, 2),
            responded(1, 0),
        ])
    };
    repeat(PULL).assert_green();
    repeat(SEND).assert_red(&[1, 2]);
    repeat(RequestKind::Pop).assert_red(&[1, 2]);
}

#[test]
fn a_response_needs_a_pending_request() {
    session::<AtMostOnce>(&[responded(1, 0)]).assert_red(&[0]);
    session::<AtMostOnce>(&[received(1, SEND), responded(1, 1), responded(1, 0)])
        .assert_red(&[0, 1, 2]);
}

#[test]
fn only_a_broker_responds_to_a_send_back() {
    let request = received(1, RequestKind::SendBack);
    session::<AtMostOnce>(&[request.clone(), SessionOp::Returned(1), responded(1, 1)])
        .assert_green();
    session::<AtMostOnce>(&[request, responded(1, 1)]).assert_red(&[0, 1]);
}

#[test]
fn sends_are_forwarded_in_order() {
    let forward = |first, second| {
        session::<SendOrder>(&[
            received(1, SEND),
            received(2, SEND),
            forwarded(first, SEND, 1),
            forwarded(second, SEND, 1),
        ])
    };
    forward(1, 2).assert_green();
    forward(2, 1).assert_red(&[0, 1]);
}

#[test]
fn acknowledged_sends_keep_their_order_across_a_switch() {
    let forward = |order: [usize; 2]| {
        let mut run = session::<SendOrder>(&[]);
        let stored = [run.send(0, 0), run.send(1, 1)];
        let [first, second] = order.map(|index| RequestKind::Send(Some(stored[index])));
        record(&mut run, &[received(1, first), forwarded(1, first, 1)]);
        record(&mut run, &[received(2, second), forwarded(2, second, 2)]);
        run
    };
    forward([0, 1]).assert_green();
    forward([1, 0]).assert_red(&[4, 6]);
}

#[test]
fn a_route_keeps_its_write_names() {
    let direct = [("b".to_owned(), 0), ("b#1".to_owned(), 0)];
    let route = |len: usize| {
        let mut run = session::<EqualAccess>(&[received(1, RequestKind::Route)]);
        run.event(What::Gateway(GatewayOp::DirectRoute(direct.to_vec())));
        record(&mut run, &[SessionOp::Routed { opaque: 1, send_list: direct[..len].to_vec() }]);
        run
    };
    route(2).assert_green();
    route(1).assert_red(&[0, 2]);
}

#[test]
fn a_client_does_not_inherit_the_permissions_of_its_gateway() {
    let send = |is_denied, code| {
        session::<EqualAccess>(&[accepted(is_denied), received(1, SEND), responded(1, code)])
    };
    send(false, 0).assert_no_violation();
    send(true, 16).assert_green();
    send(true, 0).assert_red(&[1, 2]);

    let mut run = session::<EqualAccess>(&[]);
    run.event(What::Gateway(GatewayOp::Unattributed("n".into())));
    run.assert_red(&[0]);
}

/// Returns a run in which `faulty` stalls, `replica-2` registers, and the gateway performs `ops`.
fn failover(faulty: &str, ops: &[SessionOp]) -> Run {
    let mut run = session::<PullsResume>(&[
        accepted(false),
        received(1, RequestKind::Heartbeat),
        forwarded(1, RequestKind::Heartbeat, 1),
        responded(1, 0),
        received(2, PULL),
        forwarded(2, PULL, 1),
    ]);
    run.fault_on(faulty, Fault::Stall { for_ms: 5_000 });
    let since_ms = run.now_ms();
    record(&mut run, ops);
    run.pass(RESUME_MS_MAX);
    let node = "replica-2".to_owned();
    run.event(What::Gateway(GatewayOp::Registered { broker: "b".into(), node, since_ms }));
    run
}

#[test]
fn a_pull_follows_its_heartbeat_to_a_reachable_leader() {
    let switch =
        [forwarded(1, RequestKind::Heartbeat, 2), SessionOp::Returned(1), forwarded(2, PULL, 2)];
    failover("replica-1", &switch).assert_green();
    failover("replica-1", &switch[..1]).assert_green();
    failover("replica-1", &switch[..2]).assert_red(&[4, 8]);
    failover("replica-1", &switch[2..]).assert_red(&[4, 6]);
    assert!(failover("replica-1", &[]).has_violation());
    for unreachable in ["replica-2", "gateway-0", "namesrv-0"] {
        failover(unreachable, &[]).assert_green();
    }
}

#[test]
fn an_idle_client_is_registered_at_the_new_leader() {
    let switch = [responded(2, 0), forwarded(1, RequestKind::Heartbeat, 2)];
    failover("replica-1", &switch).assert_green();
    failover("replica-1", &switch[..1]).assert_red(&[7]);
    failover("replica-1", &[responded(2, 0), received(3, RequestKind::Unregister)]).assert_green();
}

#[test]
fn a_pull_reaches_a_deposed_leader_only_during_a_switch_or_a_fallback() {
    let disagreement = |waited_ms: u64, ops: &[SessionOp]| {
        let mut run = session::<LatestLeader>(&[accepted(false)]);
        for epoch in [1, 2] {
            let node = format!("replica-{epoch}");
            run.event(What::Gateway(GatewayOp::Listed {
                gateway: "gateway-0".into(),
                namesrv: format!("namesrv-{epoch}"),
                broker: "b".into(),
                master: Some(ListedMaster { node, epoch: Some(epoch), is_confirmed: true }),
            }));
        }
        run.pass(waited_ms);
        record(&mut run, ops);
        run
    };
    let fallback = [SessionOp::MarkedAsFallback(1), forwarded(1, PULL, 1)];
    disagreement(RESUME_MS_MAX, &[forwarded(1, PULL, 2)]).assert_green();
    disagreement(RESUME_MS_MAX, &fallback[1..]).assert_red(&[2, 3]);
    disagreement(RESUME_MS_MAX, &fallback).assert_no_violation();
    disagreement(0, &fallback[1..]).assert_no_violation();
}
