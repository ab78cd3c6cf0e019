//! Replicas have equal state, and prove it with digests.

use broker::{Broker, Role};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{lost_files, partition};
use store::FlushMode;

use crate::replicas;
use crate::replicated_state::{Group, address, others, run_group};
use crate::reset::to_time;
use crate::scene::{SECOND, commit_header};
use crate::snapshot::is_metadata;

const OK: Option<ResponseCode> = Some(ResponseCode::SUCCESS);

/// Stores three messages, commits offset 1 and waits for the snapshots. Returns the leader.
async fn prepare(group: &Group) -> usize {
    let leader = group.leader(&[0, 1, 2]).await;
    for body in ["a", "b", "c"] {
        assert_eq!(group.send(leader, body).await, OK);
    }
    assert_eq!(group.commit(leader, 1).await, OK);
    group.control.sleep(30 * SECOND).await;
    leader
}

fn revive(group: &Group, index: usize) {
    group.control.restart(&group.nodes[index]);
    group.start(index);
}

fn commit(offset: i64) -> RemotingCommand {
    RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit_header("CG", offset))
}

async fn reset_to_zero(group: &Group, leader: usize) {
    let reset = RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &to_time(1));
    assert_eq!(group.ask(leader, reset).await.map(|it| it.response_code()), OK);
    // A commit of the target ends the pending reset.
    assert_eq!(group.commit(leader, 0).await, OK);
}

#[test]
fn member_that_lost_metadata_files_gets_the_state_of_its_group() {
    for lost in ["config/", "state/", "state/manifest", "state/topics-", "state/offsets-"] {
        run_group(7_400, async |group| {
            let leader = prepare(&group).await;
            group.nodes.iter().for_each(|node| group.control.kill(node));
            lost_files::remove(&group.control, &group.nodes[leader], |path| path.contains(lost));
            (0..3).for_each(|index| revive(&group, index));
            group.control.sleep(20 * SECOND).await;
            for (index, node) in group.nodes.iter().enumerate() {
                assert_eq!(group.committed(index).await, 1, "{lost}");
                let files = group.control.disk_image(node).cache;
                let manifest = String::from_utf8_lossy(&files["store/state/manifest"]);
                assert!(manifest.contains(r#""base":0,"gap":null"#), "{lost}: {manifest}");
            }
        });
    }
}

#[test]
fn master_that_lost_its_metadata_starts_only_with_the_state_of_its_slave() {
    replicas::run(7_401, (FlushMode::Sync, Role::SyncMaster), async |pair| {
        // No record contains this imported group, so the log cannot restore it.
        let imported = br#"{"subscriptionGroupTable":{"Imported":{"groupName":"Imported"}}}"#;
        pair.control.sleep(SECOND).await;
        pair.end(0, false);
        pair.control
            .lay_file(&pair.nodes[0], "store/config/subscriptionGroup.json", imported)
            .unwrap();
        pair.revive(0);
        pair.until_in_sync(0, 1).await;
        assert_eq!(pair.send(0, "a").await.map(|it| it.code), OK);
        (0..2).for_each(|at| pair.end(at, false));
        lost_files::remove(&pair.control, &pair.nodes[0], is_metadata);

        pair.control.restart(&pair.nodes[0]);
        let (runtime, config) = (pair.control.runtime(&pair.nodes[0]), pair.config(0));
        let start = async move { Broker::start(&runtime, config).await.err() };
        let error = pair.control.on(&pair.nodes[0], start).await.flatten().expect("it fails");
        assert!(error.to_string().contains("hotfire replica promote"), "{error}");

        pair.end(0, false);
        (0..2).for_each(|at| pair.revive(at));
        pair.until_in_sync(0, 1).await;
        for at in 0..2 {
            let code = RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
            let groups = pair.ask(at, RemotingCommand::request_without_header(code)).await.unwrap();
            assert!(String::from_utf8_lossy(&groups.body).contains("Imported"));
        }
    });
}

/// Kills a member, and changes its offset from 1 to 2 in a file with a valid checksum.
fn alter_offset(group: &Group, index: usize, digest_key: &str) {
    let (node, path) = (&group.nodes[index], "store/state/manifest");
    group.control.kill(node);
    let files = group.control.disk_image(node).cache;
    let manifest = String::from_utf8_lossy(&files[path]).replace("digest", digest_key);
    let mut manifest: serde_json::Value = serde_json::from_str(&manifest).unwrap();
    let part = |hash: &str| format!("store/state/offsets-{hash}");
    let text = &files[&part(manifest["parts"]["offsets"].as_str().unwrap())];
    let text = String::from_utf8_lossy(text).replace(":1}}", ":2}}");
    assert!(text.contains(":2}}"), "the snapshot has the offset");
    let hash = store::state_files::hash(text.as_bytes());
    group.control.lay_file(node, &part(&hash), text.as_bytes()).unwrap();
    manifest["parts"]["offsets"] = hash.into();
    manifest.as_object_mut().unwrap().remove("fileChecksum");
    group.control.lay_file(node, path, &store::checked_file::encode(&manifest).unwrap()).unwrap();
}

#[test]
fn member_with_an_altered_snapshot_does_not_spread_its_state() {
    run_group(7_405, async |group| {
        prepare(&group).await;
        group.nodes.iter().for_each(|node| group.control.kill(node));
        (0..2).for_each(|index| alter_offset(&group, index, "digest"));
        (0..2).for_each(|index| revive(&group, index));
        group.control.sleep(15 * SECOND).await;
        revive(&group, 2);
        group.control.sleep(25 * SECOND).await;
        for index in 0..3 {
            assert_eq!(group.committed(index).await, 1);
        }
    });
}

#[test]
fn digest_repairs_a_divergent_follower_and_leaves_an_idle_log_idle() {
    run_group(7_402, async |group| {
        let leader = prepare(&group).await;
        let follower = others(leader)[0];
        let node = &group.nodes[follower];
        // Without its own digest, the follower cannot notice the change at startup.
        alter_offset(&group, follower, "unused");
        revive(&group, follower);
        group.control.sleep(45 * SECOND).await;
        assert_eq!(group.committed(follower).await, 1);

        let log = || {
            let mut files = group.control.disk_image(node).cache;
            files.retain(|path, _| path.contains("/commitlog/"));
            files
        };
        let before = log();
        group.control.sleep(30 * SECOND).await;
        assert!(log() == before, "an idle leader appends no digest");
    });
}

#[test]
fn pending_commit_of_a_returning_member_does_not_undo_a_reset() {
    for (is_reset, needs_snapshot) in [(false, false), (true, false), (true, true)] {
        run_group(7_403, async |group| {
            let away = others(prepare(&group).await)[0];
            for other in others(away) {
                partition::both_ways(&group.control, &group.nodes[away], &group.nodes[other]);
            }
            let (remoting, to) = (group.remoting.clone(), address(away));
            let oneway = async move { remoting.oneway(&to, commit(3)).await };
            group.control.on(&group.client, oneway).await.unwrap().unwrap();
            group.control.sleep(8 * SECOND).await;
            assert_eq!(group.committed(away).await, 3);
            group.control.kill(&group.nodes[away]);
            if is_reset {
                reset_to_zero(&group, group.leader(&others(away)).await).await;
            }
            group.control.sleep(8 * SECOND).await;
            others(away).iter().for_each(|other| group.control.kill(&group.nodes[*other]));
            let is_lost = |path: &str| needs_snapshot && path.contains("state/manifest");
            lost_files::remove(&group.control, &group.nodes[away], is_lost);
            partition::heal_all(&group.control);
            (0..3).for_each(|index| revive(&group, index));
            group.control.sleep(20 * SECOND).await;
            for index in 0..3 {
                assert_eq!(group.committed(index).await, if is_reset { 0 } else { 3 });
            }
        });
    }
}

#[test]
fn commit_that_was_forwarded_before_a_reset_is_refused() {
    run_group(7_404, async |group| {
        let leader = prepare(&group).await;
        reset_to_zero(&group, leader).await;
        let late = group.ask(leader, commit(3).with_remark("forwarded at 1")).await.unwrap();
        assert_eq!(
            (late.response_code(), group.committed(leader).await),
            (ResponseCode::SYSTEM_BUSY, 0)
        );
        group.control.sleep(SECOND).await;
        assert_eq!(group.commit(others(leader)[0], 2).await, OK);
    });
}
