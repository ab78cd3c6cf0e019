//! Only a whole replica leads, and a restored store is recognised.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{partition, slow_disk, wiped_disk};

use crate::failover::{Cluster, run};
use crate::log_start::FIRST_SEGMENT;
use crate::scene::{Pulled, SECOND, pull_header};
use crate::snapshot::is_metadata;

/// A disk snapshot, or a file copy if it has no identities.
#[derive(Default)]
struct Backup {
    files: BTreeMap<String, Bytes>,
    identities: BTreeMap<String, u64>,
}

fn snapshot(cluster: &Cluster, at: usize) -> Backup {
    Backup { identities: cluster.control.file_identities(&cluster.node(at)), ..copy(cluster, at) }
}

fn copy(cluster: &Cluster, at: usize) -> Backup {
    Backup { files: cluster.control.disk_image(&cluster.node(at)).cache, ..Backup::default() }
}

fn restore(cluster: &Cluster, at: usize, backup: &Backup) {
    let (control, node) = (&cluster.control, cluster.node(at));
    control.kill(&node);
    wiped_disk::wipe(control, &node);
    for (path, bytes) in &backup.files {
        control.lay_file(&node, path, bytes).expect("the path is from a disk");
    }
    control.set_file_identities(&node, &backup.identities);
    control.restart(&node);
    cluster.start(at, cluster.member(at));
}

/// Starts a group that member 0 leads, and sends the message "first".
async fn start(cluster: &Cluster) {
    (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
    cluster.control.sleep(20 * SECOND).await;
    cluster.send(0, "first").await;
    cluster.control.sleep(2 * SECOND).await;
}

/// Waits for member 0 to lead, and returns its messages.
async fn bodies(cluster: &Cluster) -> Vec<String> {
    cluster.control.sleep(60 * SECOND).await;
    assert!(cluster.status(0).await.leads, "{:?}", cluster.status(0).await);
    let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
    Pulled::of(cluster.request(0, pull).await.expect("a response")).bodies()
}

/// Asserts that a member settles as a follower whose last error contains `expected`.
async fn assert_blocked(cluster: &Cluster, at: usize, expected: &str) {
    cluster.control.sleep(20 * SECOND).await;
    let status = cluster.status(at).await;
    assert!(
        !status.leads && status.trouble.as_ref().is_some_and(|it| it.contains(expected)),
        "{status:?}"
    );
}

/// Commits the message "last" without member 2, and then leaves member 2 alone with member 1,
/// which restarts on the result of `backup`.
async fn leave_lagging_member_with(cluster: &Cluster, backup: impl FnOnce() -> Backup) {
    partition::split(&cluster.control, &[cluster.node(2)]);
    cluster.control.sleep(10 * SECOND).await;
    cluster.send(0, "last").await;
    cluster.control.sleep(30 * SECOND).await;
    cluster.control.kill(&cluster.node(0));
    restore(cluster, 1, &backup());
    partition::heal_all(&cluster.control);
}

async fn accept_loss(cluster: &Cluster, at: usize) {
    let header = protocol::header::ChangeMembersRequestHeader {
        change: "acceptLoss".into(),
        member: 0,
        address: None,
    };
    let accept = RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header);
    assert_eq!(cluster.code(at, accept).await, Some(ResponseCode::SUCCESS));
}

#[test]
fn member_without_its_snapshot_waits_for_a_whole_member() {
    run(1, async |cluster| {
        start(&cluster).await;
        let without_snapshot = || {
            let mut backup = snapshot(&cluster, 1);
            backup.files.retain(|path, _| !is_metadata(path));
            backup
        };
        leave_lagging_member_with(&cluster, without_snapshot).await;
        assert_blocked(&cluster, 1, "n1 lacks part of the replicated state").await;
        assert_blocked(&cluster, 2, "accept-loss broker-a`").await;
        let promote = RemotingCommand::request_without_header(RequestCode::PROMOTE_BROKER);
        assert_eq!(cluster.code(1, promote).await, Some(ResponseCode::SYSTEM_ERROR));
        restore(&cluster, 0, &snapshot(&cluster, 0));
        assert_eq!(bodies(&cluster).await, ["first", "last"]);
        cluster.promote(1).await;
        cluster.send(1, "repaired").await;
    });
}

#[test]
fn member_with_the_only_complete_log_fetches_the_state_of_a_lagging_member() {
    run(1, async |cluster| {
        start(&cluster).await;
        let without_snapshot = || {
            let mut backup = snapshot(&cluster, 1);
            backup.files.retain(|path, _| !is_metadata(path));
            backup
        };
        leave_lagging_member_with(&cluster, without_snapshot).await;
        assert_blocked(&cluster, 1, "n1 lacks part of the replicated state").await;
        wiped_disk::wipe(&cluster.control, &cluster.node(0));
        cluster.reconfigure(0, cluster.member(0));
        assert_eq!(bodies(&cluster).await, ["first", "last"]);
        // Adopting its own state would have given the member a random base.
        let files = copy(&cluster, 1).files;
        let manifest = String::from_utf8_lossy(&files["store/config/snapshot.json"]);
        assert!(manifest.contains(r#""base":0,"hasGap":false"#), "{manifest}");
    });
}

#[test]
fn member_without_its_snapshot_is_not_whole_even_if_the_log_is_empty() {
    run(5, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
        // The member saves the leader's epochs before it receives the first record.
        slow_disk::files(&cluster.control, &cluster.node(1), "replication.json", SECOND / 50);
        let has_epochs = |backup: &Backup| {
            let state = backup.files.get("store/replication.json");
            state.is_some_and(|state| String::from_utf8_lossy(state).contains("\"writer\""))
        };
        while !has_epochs(&copy(&cluster, 1)) {
            cluster.control.sleep(SECOND / 100).await;
        }
        let mut backup = snapshot(&cluster, 1);
        assert!(backup.files[FIRST_SEGMENT].iter().all(|byte| *byte == 0));
        backup.files.retain(|path, _| !is_metadata(path));
        (0..3).for_each(|at| cluster.control.kill(&cluster.node(at)));
        restore(&cluster, 1, &backup);
        assert_blocked(&cluster, 1, "n1 lacks part of the replicated state").await;
    });
}

#[test]
fn restored_member_does_not_elect_a_lagging_member() {
    for evidence in ["identity", "start counter", "commit point"] {
        run(2, async |cluster| {
            start(&cluster).await;
            let backup =
                if evidence == "identity" { copy(&cluster, 1) } else { snapshot(&cluster, 1) };
            match evidence {
                "start counter" => restore(&cluster, 1, &backup),
                "commit point" => cluster.send(0, "second").await,
                _ => {}
            }
            cluster.control.sleep(10 * SECOND).await;
            leave_lagging_member_with(&cluster, || backup).await;
            assert_blocked(&cluster, 2, "n1 may lack acknowledged messages").await;
            restore(&cluster, 0, &snapshot(&cluster, 0));
            assert_eq!(bodies(&cluster).await.pop().as_deref(), Some("last"), "{evidence}");
        });
    }
}

#[test]
fn member_keeps_committed_records_after_an_unrecognised_snapshot() {
    run(3, async |cluster| {
        start(&cluster).await;
        let backup = snapshot(&cluster, 1);
        cluster.control.kill(&cluster.node(2));
        cluster.control.sleep(10 * SECOND).await;
        cluster.send(0, "last").await;
        partition::split(&cluster.control, &[cluster.node(0)]);
        restore(&cluster, 1, &backup);
        restore(&cluster, 2, &snapshot(&cluster, 2));
        cluster.control.sleep(20 * SECOND).await;
        partition::heal_all(&cluster.control);
        assert_blocked(&cluster, 0, "the leader lacks the committed records").await;
    });
}

#[test]
fn group_continues_from_moved_stores_or_its_only_store() {
    type TakeBackup = fn(&Cluster, usize) -> Backup;
    let empty = |_: &Cluster, _| Backup::default();
    let cases: [[TakeBackup; 3]; 3] =
        [[copy, copy, copy], [snapshot, copy, copy], [empty, copy, empty]];
    for case in cases {
        run(4, async |cluster| {
            start(&cluster).await;
            (0..3).for_each(|at| restore(&cluster, at, &case[at](&cluster, at)));
            assert_eq!(bodies(&cluster).await, ["first"]);
            cluster.send(0, "second").await;
        });
    }
}

#[test]
fn group_continues_from_its_only_disk_snapshot_after_accept_loss() {
    run(4, async |cluster| {
        start(&cluster).await;
        let backups = [Backup::default(), snapshot(&cluster, 1), Backup::default()];
        (0..3).for_each(|at| restore(&cluster, at, &backups[at]));
        assert_blocked(&cluster, 1, "accept-loss broker-a`").await;
        accept_loss(&cluster, 1).await;
        cluster.lead(0).await;
        assert_eq!(bodies(&cluster).await, ["first"]);
    });
}

#[test]
fn member_without_its_snapshot_fetches_the_state_after_accept_loss() {
    run(1, async |cluster| {
        start(&cluster).await;
        let without_snapshot = || {
            let mut backup = snapshot(&cluster, 1);
            backup.files.retain(|path, _| !is_metadata(path));
            backup
        };
        leave_lagging_member_with(&cluster, without_snapshot).await;
        assert_blocked(&cluster, 2, "accept-loss broker-a`").await;
        accept_loss(&cluster, 1).await;
        cluster.control.sleep(20 * SECOND).await;
        cluster.send(1, "continued").await;
        // Adopting its own state would have given the member a random base.
        let files = copy(&cluster, 1).files;
        let manifest = String::from_utf8_lossy(&files["store/config/snapshot.json"]);
        assert!(manifest.contains(r#""base":0,"hasGap":false"#), "{manifest}");
    });
}
