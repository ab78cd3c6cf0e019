//! `/readyz` reflects the current state of name servers, quorums and replication.

use broker::BrokerConfig;
use namesrv::NamesrvConfig;
use protocol::header::ChangeMembersRequestHeader;
use protocol::replication::SITE_MEMBERS_FIELD;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{full_disk, lost_files, partition, wiped_disk};

use crate::aged::short_lived;
use crate::deployment::run;
use crate::log_start::FIRST_SEGMENT;
use crate::scene::{SECOND, send_header, send_request};

#[test]
fn a_broker_is_ready_only_while_a_name_server_lists_it() {
    run(1, async |cluster| {
        let names = ["namesrv", "namesrv2"];
        for name in names {
            cluster.start_namesrv(name, NamesrvConfig::default()).await;
        }
        let namesrv = names.map(|name| format!("{name}:9876")).into();
        cluster.start(0, BrokerConfig { namesrv, ..cluster.replica(0) });
        cluster.sleep(2).await;
        cluster.control.kill(&cluster.control.node("namesrv"));
        cluster.sleep(1).await;
        assert_eq!(cluster.readiness(0).await, Ok(()));
        // The partition closes no connection, so only the next registration detects it.
        partition::both_ways(&cluster.control, &cluster.node(0), &cluster.control.node("namesrv2"));
        cluster.sleep(12).await;
        cluster.assert_not_ready(0, "not registered with any name server").await;
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        cluster.sleep(6).await;
        assert_eq!(cluster.readiness(0).await, Ok(()));
    });
}

#[test]
fn the_replica_scope_ignores_name_servers_and_full_disks_but_needs_a_quorum() {
    run(5, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..3).for_each(|at| cluster.start(at, cluster.member(at, 3)));
        cluster.sleep(15).await;
        cluster.control.kill(&cluster.control.node("namesrv"));
        (0..3).for_each(|at| full_disk::fill(&cluster.control, &cluster.node(at), 93));
        cluster.sleep(15).await;
        for at in 0..3 {
            cluster.assert_not_ready(at, "the disk is full").await;
            assert_eq!(cluster.probe(at, "/readyz?scope=replica").await, Ok(()));
        }
        assert!(cluster.probe(0, "/readyz?scope=x").await.unwrap_err().contains("only scope"));
        (1..3).for_each(|at| cluster.control.kill(&cluster.node(at)));
        cluster.sleep(7).await;
        assert!(cluster.probe(0, "/readyz?scope=replica").await.is_err());
    });
}

#[test]
fn a_slave_is_ready_only_while_it_replicates() {
    run(2, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.start(2, BrokerConfig { name: "misspelt".into(), ..cluster.replica(2) });
        cluster.sleep(3).await;
        assert_eq!(cluster.readiness(1).await, Ok(()));
        cluster.assert_not_ready(2, "no master of broker misspelt").await;
        cluster.control.kill(&cluster.node(0));
        cluster.sleep(2).await;
        cluster
            .assert_not_ready(1, &format!("failed to reach {}", cluster.address(0, 10912)))
            .await;
    });
}

#[test]
fn no_member_is_ready_without_a_quorum() {
    run(3, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..5).for_each(|at| cluster.start(at, cluster.member(at, 5)));
        cluster.sleep(15).await;
        for (killed, has_quorum) in [(&[4, 3][..], true), (&[2], false)] {
            killed.iter().for_each(|at| cluster.control.kill(&cluster.node(*at)));
            cluster.sleep(7).await;
            for at in 0..2 {
                let readiness = cluster.readiness(at).await;
                assert_eq!(readiness.is_ok(), has_quorum, "member {at}: {readiness:?}");
            }
        }
    });
}

#[test]
fn a_member_with_a_new_disk_is_ready_only_when_it_has_caught_up() {
    run(4, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let config =
            |at| BrokerConfig { slave_catch_up_rate: Some(50_000), ..cluster.member(at, 3) };
        (0..3).for_each(|at| cluster.start(at, config(at)));
        cluster.sleep(20).await;
        for at in 0..3 {
            assert_eq!(cluster.readiness(at).await, Ok(()));
        }
        for _ in 0..500 {
            let send = send_request(&send_header(""), "").with_body(vec![b'x'; 4_000]);
            let response = cluster.request(&cluster.address(0, 10911), send).await;
            assert_eq!(response.response_code(), ResponseCode::SUCCESS);
        }
        let end = cluster.status(0).await.end;
        cluster.control.kill(&cluster.node(2));
        wiped_disk::wipe(&cluster.control, &cluster.node(2));
        cluster.start(2, config(2));
        cluster.sleep(2).await;
        let mut causes = Vec::new();
        while let Err(cause) = cluster.readiness(2).await {
            assert!(causes.len() < 1_000, "{cause}");
            causes.push(cause);
            cluster.control.sleep(SECOND / 10).await;
        }
        assert!(cluster.status(2).await.end >= end);
        assert!(causes.iter().any(|it| it.contains("until it has caught up")), "{causes:?}");
    });
}

#[test]
fn a_leader_that_lacks_an_unreleased_segment_is_not_ready() {
    run(6, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        (0..3).for_each(|at| cluster.start(at, cluster.member(at, 3)));
        cluster.sleep(20).await;
        for _ in 0..8 {
            let send = send_request(&send_header(""), &"x".repeat(20_000));
            let response = cluster.request(&cluster.address(0, 10911), send).await;
            assert_eq!(response.response_code(), ResponseCode::SUCCESS);
        }
        cluster.sleep(30).await;
        // Every member loses the segment, because a whole member would take over.
        for at in 0..3 {
            cluster.control.kill(&cluster.node(at));
            lost_files::remove(&cluster.control, &cluster.node(at), |path| path == FIRST_SEGMENT);
            cluster.start(at, cluster.member(at, 3));
        }
        cluster.sleep(60).await;
        let mut leaders = 0;
        for at in 0..3 {
            leaders += u32::from(cluster.status(at).await.leads);
            cluster.assert_not_ready(at, "lacks the log from offset 0").await;
        }
        assert_eq!(leaders, 1);
    });
}

#[test]
fn a_member_is_not_ready_after_a_takeover_has_lost_its_release() {
    run(7, async |cluster| {
        cluster.start_namesrv("namesrv", NamesrvConfig::default()).await;
        let start = |at| cluster.start(at, short_lived(cluster.member(at, 3)));
        (0..3).for_each(start);
        cluster.sleep(20).await;
        let leader = cluster.address(0, 10911);
        for _ in 0..8 {
            cluster.request(&leader, send_request(&send_header(""), &"x".repeat(20_000))).await;
        }
        cluster.sleep(15).await;
        cluster.control.kill(&cluster.node(2));
        let delete = RemotingCommand::request_without_header(RequestCode::DELETE_EXPIRED_COMMITLOG);
        cluster.request(&leader, delete).await;
        cluster.sleep(100).await;
        assert!(!cluster.control.disk_image(&cluster.node(0)).cache.contains_key(FIRST_SEGMENT));
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));

        start(2);
        cluster.sleep(20).await;
        let header =
            ChangeMembersRequestHeader { change: "takeOver".into(), member: 3, address: None };
        let mut take_over = RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header);
        take_over.ext_fields.insert(SITE_MEMBERS_FIELD, "3");
        let response = cluster.request(&cluster.address(2, 10911), take_over).await;
        assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
        cluster.sleep(5).await;
        start(0);
        cluster.sleep(60).await;
        cluster.assert_not_ready(0, "lacks the log from offset 0").await;
    });
}
