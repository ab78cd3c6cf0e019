//! The leader decides the log start, so one full disk costs no messages.

use broker::BrokerConfig;
use protocol::replication::ACCEPT_LOSS_FIELD;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{full_disk, lost_files, partition};
use store::FlushMode;

use crate::aged::short_lived;
use crate::failover::{Cluster, run};
use crate::reset::to_time;
use crate::scene::{self, SECOND, commit_header, pull_header, send_header, send_request};

pub(crate) const FIRST_SEGMENT: &str = "store/commitlog/00000000000000000000";

impl Cluster {
    /// Restarts a broker without its first segment.
    pub(crate) fn lose_first_segment(&self, at: usize, config: BrokerConfig) {
        self.control.kill(&self.node(at));
        lost_files::remove(&self.control, &self.node(at), |path| path == FIRST_SEGMENT);
        self.control.restart(&self.node(at));
        self.start(at, config);
    }

    /// Returns true if a broker's findings contain `text`.
    pub(crate) async fn has_finding(&self, at: usize, text: &str) -> bool {
        let request = RemotingCommand::request_without_header(RequestCode::GET_BROKER_RUNTIME_INFO);
        let response = self.request(at, request).await.expect("a response");
        String::from_utf8_lossy(&response.body).contains(text)
    }

    pub(crate) async fn release_missing(&self) {
        self.confirm_missing().await;
        self.control.sleep(60 * SECOND).await;
    }

    async fn confirm_missing(&self) {
        let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
        let mut request = RemotingCommand::request_without_header(code);
        request.ext_fields.insert(ACCEPT_LOSS_FIELD, "true");
        assert_eq!(self.code(0, request).await, Some(ResponseCode::SUCCESS));
    }
}

/// Starts a group and fills two segments. The first segment has the only message of queue 0.
async fn start_with_backlog(cluster: &Cluster) {
    (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
    send_backlog(cluster).await;
}

async fn send_backlog(cluster: &Cluster) {
    cluster.lead(0).await;
    cluster.send(0, "oldest").await;
    for _ in 0..8 {
        cluster.try_send(0, 1, &"x".repeat(20_000)).await;
    }
}

/// Fills a disk to `percent`, in addition to about one percent for the store.
fn fill_disk(cluster: &Cluster, at: usize, percent: u64) {
    let node = cluster.node(at);
    cluster.control.lay_file(&node, "ballast", &vec![1; 30_000_000]).expect("a path");
    full_disk::capacity(&cluster.control, &node, 3_000_000_000 / percent);
}

fn have_first_segment(cluster: &Cluster) -> [bool; 3] {
    [0, 1, 2].map(|at| cluster.files(at).contains_key(FIRST_SEGMENT))
}

fn count_set_aside(cluster: &Cluster) -> [usize; 3] {
    let is_segment = |path: &&String| path.contains("/set-aside/") && path.contains("/commitlog/");
    [0, 1, 2].map(|at| cluster.files(at).keys().filter(is_segment).count())
}

async fn pull_oldest(cluster: &Cluster, at: usize) -> ResponseCode {
    let pull = RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0));
    cluster.code(at, pull).await.expect("a response")
}

/// Starts a pair whose master then loses its first segment.
async fn start_incomplete_master(cluster: &Cluster) {
    (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
    send_backlog(cluster).await;
    cluster.control.sleep(30 * SECOND).await;
    cluster.lose_first_segment(0, cluster.replica(0));
    cluster.control.sleep(60 * SECOND).await;
}

#[test]
fn followers_delete_what_the_leader_releases() {
    run(1, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, short_lived(cluster.member(at))));
        cluster.lead(0).await;
        for _ in 0..4 {
            cluster.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        // Once the log has recorded its retention, a longer time on the followers has no effect.
        for at in 1..3 {
            cluster.control.sleep(15 * SECOND).await;
            cluster.control.kill(&cluster.node(at));
            cluster.control.restart(&cluster.node(at));
            cluster.start(at, cluster.member(at));
        }
        cluster.lead(0).await;
        cluster.age().await;
        assert_eq!(have_first_segment(&cluster), [false; 3]);
        assert_eq!(count_set_aside(&cluster), [0; 3]);
        cluster.lead(1).await;
    });
}

#[test]
fn follower_deletes_unreleased_segments_only_as_a_last_resort() {
    for (percent, is_whole) in [(86, true), (93, false)] {
        run(2, async |cluster| {
            start_with_backlog(&cluster).await;
            fill_disk(&cluster, 1, percent);
            cluster.control.sleep(40 * SECOND).await;
            assert_eq!(have_first_segment(&cluster), [true, is_whole, true]);
            cluster.control.kill(&cluster.node(0));
            cluster.control.sleep(20 * SECOND).await;
            assert!(cluster.status(2).await.leads);
            assert_eq!(cluster.read(2, 0).await, ["oldest"]);
        });
    }
}

#[test]
fn nearly_full_leader_hands_over_to_the_voter_with_space() {
    run(3, async |cluster| {
        start_with_backlog(&cluster).await;
        (0..2).for_each(|at| fill_disk(&cluster, at, 86));
        cluster.control.sleep(60 * SECOND).await;
        assert!(cluster.status(2).await.leads);
        assert_eq!(have_first_segment(&cluster), [true; 3]);
        fill_disk(&cluster, 2, 86);
        cluster.control.sleep(30 * SECOND).await;
        assert_eq!(have_first_segment(&cluster), [false; 3]);
    });
}

#[test]
fn follower_retries_a_send_until_its_full_leader_has_handed_over() {
    // The leader checks its space once per second, so at least one send precedes the handover.
    for delay in [SECOND / 4, 3 * SECOND / 4] {
        run(3, async |cluster| {
            start_with_backlog(&cluster).await;
            cluster.control.sleep(delay).await;
            fill_disk(&cluster, 0, 93);
            // This request makes the cleaner measure the disk.
            let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
            cluster.request(0, RemotingCommand::request_without_header(code)).await;
            cluster.control.sleep(SECOND / 10).await;
            cluster.send(1, "retried").await;
            assert!(!cluster.status(0).await.leads);
            let leader = if cluster.status(1).await.leads { 1 } else { 2 };
            assert_eq!(cluster.read(leader, 1).await, ["retried"]);
        });
    }
}

#[test]
fn leader_releases_what_a_quorum_has_deleted() {
    run(4, async |cluster| {
        start_with_backlog(&cluster).await;
        (1..3).for_each(|at| fill_disk(&cluster, at, 93));
        cluster.control.sleep(60 * SECOND).await;
        assert_eq!(have_first_segment(&cluster), [false; 3]);
    });
}

#[test]
fn single_broker_counts_the_unconsumed_messages_that_it_deletes() {
    scene::run(5, short_lived(scene::config(FlushMode::Sync)), async |scene| {
        let broker = scene.restart().await;
        for _ in 0..8 {
            scene.send(&"x".repeat(20_000)).await;
        }
        scene.commit("slow", 2).await;
        scene.commit("fast", 8).await;
        broker.store().delete_expired();
        scene.control.sleep(100 * SECOND).await;
        assert_eq!(scene.pull(0).await.header.min_offset, 6);
        assert_eq!(broker.store().unconsumed_deleted(), 4);
    });
}

#[test]
fn master_reports_missing_segments_and_serves_them_when_they_return() {
    run(6, async |cluster| {
        start_incomplete_master(&cluster).await;
        assert_eq!(have_first_segment(&cluster), [false, true, false]);
        assert!(cluster.has_finding(0, "release-missing").await);
        assert_ne!(pull_oldest(&cluster, 0).await, ResponseCode::PULL_OFFSET_MOVED);
        cluster.send(0, "newest").await;
        cluster.control.kill(&cluster.node(0));
        let segment = &cluster.files(1)[FIRST_SEGMENT];
        cluster.control.lay_file(&cluster.node(0), FIRST_SEGMENT, segment).expect("a path");
        for _ in 0..2 {
            cluster.restart(0);
            cluster.control.sleep(30 * SECOND).await;
            assert_eq!(cluster.read(0, 0).await, ["oldest", "newest"]);
            assert!(!cluster.has_finding(0, "release-missing").await);
            cluster.control.kill(&cluster.node(0));
        }
    });
}

#[test]
fn master_waits_for_a_missing_segment_with_metadata_changes() {
    run(6, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        // The first send creates the topic, and no snapshot follows it.
        send_backlog(&cluster).await;
        (0..2).for_each(|at| cluster.control.kill(&cluster.node(at)));
        let (node, segment) = (cluster.node(0), cluster.files(0)[FIRST_SEGMENT].clone());
        lost_files::remove(&cluster.control, &node, |path| path == FIRST_SEGMENT);
        for _ in 0..2 {
            cluster.control.restart(&node);
            let (runtime, config) = (cluster.control.runtime(&node), cluster.replica(0));
            let start = async move { broker::Broker::start(&runtime, config).await.err() };
            let error =
                cluster.control.on(&node, start).await.flatten().expect("the startup fails");
            assert!(error.to_string().contains("return the segments"), "{error}");
            cluster.control.kill(&node);
        }
        cluster.control.lay_file(&node, FIRST_SEGMENT, &segment).expect("a path");
        cluster.restart(0);
        cluster.control.sleep(30 * SECOND).await;
        assert_eq!(cluster.read(0, 0).await, ["oldest"]);
    });
}

#[test]
fn reset_by_time_does_not_pass_a_missing_segment() {
    run(6, async |cluster| {
        start_incomplete_master(&cluster).await;
        let commit = commit_header("CG", 0);
        let commit = RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit);
        assert_eq!(cluster.code(0, commit).await, Some(ResponseCode::SUCCESS));
        let reset =
            RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &to_time(1));
        assert_eq!(cluster.code(0, reset).await, Some(ResponseCode::SYSTEM_BUSY));
    });
}

#[test]
fn delayed_messages_of_a_missing_segment_are_delivered_when_it_returns() {
    for later_segments_expire in [false, true] {
        run(6, async |cluster| {
            let config = |at| {
                if later_segments_expire {
                    short_lived(cluster.replica(at))
                } else {
                    cluster.replica(at)
                }
            };
            (0..2).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            // Level 7 is three minutes.
            let delayed = send_request(&send_header("DELAY\u{1}7\u{2}"), "delayed");
            assert_eq!(cluster.code(0, delayed).await, Some(ResponseCode::SUCCESS));
            for _ in 0..12 {
                cluster.try_send(0, 1, &"x".repeat(20_000)).await;
            }
            cluster.control.sleep(6 * SECOND).await;
            let segment = &cluster.files(0)[FIRST_SEGMENT];
            cluster.lose_first_segment(0, config(0));
            cluster.control.sleep(70 * SECOND).await;
            let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
            cluster.request(0, RemotingCommand::request_without_header(code)).await;
            cluster.control.sleep(80 * SECOND).await;
            cluster.control.kill(&cluster.node(0));
            cluster.control.lay_file(&cluster.node(0), FIRST_SEGMENT, segment).expect("a path");
            cluster.control.restart(&cluster.node(0));
            cluster.start(0, config(0));
            cluster.control.sleep(30 * SECOND).await;
            assert_eq!(cluster.read(0, 0).await, ["delayed"]);
        });
    }
}

#[test]
fn delayed_message_that_was_due_while_its_segment_was_missing_is_delivered() {
    run(6, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        // Level 4 is 30 seconds.
        let delayed = send_request(&send_header("DELAY\u{1}4\u{2}"), "delayed");
        assert_eq!(cluster.code(0, delayed).await, Some(ResponseCode::SUCCESS));
        for _ in 0..12 {
            cluster.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        cluster.control.sleep(20 * SECOND).await;
        let segment = &cluster.files(0)[FIRST_SEGMENT];
        cluster.lose_first_segment(0, cluster.replica(0));
        cluster.control.sleep(15 * SECOND).await;
        cluster.send(0, "newest").await;
        cluster.control.sleep(15 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        // A full disk can keep the broker from recording the later start of its log.
        lost_files::remove(&cluster.control, &cluster.node(0), |path| path == "store/expired.json");
        cluster.control.lay_file(&cluster.node(0), FIRST_SEGMENT, segment).expect("a path");
        cluster.restart(0);
        cluster.control.sleep(30 * SECOND).await;
        assert_eq!(cluster.read(0, 0).await, ["newest", "delayed"]);
    });
}

#[test]
fn segment_that_was_missing_after_its_deletion_was_postponed_is_served_when_it_returns() {
    run(6, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, short_lived(cluster.replica(at))));
        cluster.lead(0).await;
        // Level 18 is two hours. The deletion waits until the slave has a copy of this message.
        let delayed = send_request(&send_header("DELAY\u{1}18\u{2}"), "delayed");
        assert_eq!(cluster.code(0, delayed).await, Some(ResponseCode::SUCCESS));
        send_backlog(&cluster).await;
        cluster.send(0, "newest").await;
        cluster.control.kill(&cluster.node(1));
        let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
        cluster.request(0, RemotingCommand::request_without_header(code)).await;
        cluster.control.sleep(120 * SECOND).await;

        assert!(String::from_utf8_lossy(&cluster.files(0)["store/expired.json"]).contains("next"));
        let segment = &cluster.files(0)[FIRST_SEGMENT];
        cluster.control.kill(&cluster.node(0));
        let is_queue = |path: &str| path.starts_with("store/consumequeue/");
        lost_files::remove(&cluster.control, &cluster.node(0), is_queue);
        cluster.lose_first_segment(0, cluster.replica(0));
        cluster.control.sleep(30 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        cluster.control.lay_file(&cluster.node(0), FIRST_SEGMENT, segment).expect("a path");
        cluster.restart(0);
        cluster.control.sleep(30 * SECOND).await;
        assert_eq!(cluster.read(0, 0).await, ["oldest", "newest"]);
    });
}

#[test]
fn master_keeps_a_segment_until_its_slave_has_the_delayed_messages() {
    for has_slave in [true, false] {
        run(6, async |cluster| {
            let config = |at| short_lived(cluster.replica(at));
            (0..2).for_each(|at| cluster.start(at, config(at)));
            cluster.lead(0).await;
            // Level 18 is two hours.
            let delayed = send_request(&send_header("DELAY\u{1}18\u{2}"), "delayed");
            assert_eq!(cluster.code(0, delayed).await, Some(ResponseCode::SUCCESS));
            send_backlog(&cluster).await;
            cluster.control.kill(&cluster.node(1));
            let delete = async |then_wait| {
                let code = RequestCode::DELETE_EXPIRED_COMMITLOG;
                cluster.request(0, RemotingCommand::request_without_header(code)).await;
                cluster.control.sleep(then_wait).await;
                have_first_segment(&cluster)[0]
            };
            assert!(delete(120 * SECOND).await);
            if has_slave {
                cluster.control.restart(&cluster.node(1));
                cluster.start(1, config(1));
            } else {
                for _ in 0..5 {
                    delete(120 * SECOND).await;
                }
            }
            assert!(!delete(30 * SECOND).await);
        });
    }
}

#[test]
fn full_disk_of_a_master_does_not_release_its_missing_segment() {
    run(6, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        send_backlog(&cluster).await;
        for _ in 0..12 {
            cluster.try_send(0, 1, &"x".repeat(20_000)).await;
        }
        cluster.control.sleep(30 * SECOND).await;
        cluster.lose_first_segment(0, cluster.replica(0));
        (0..2).for_each(|at| fill_disk(&cluster, at, 86));
        cluster.control.sleep(90 * SECOND).await;
        assert_eq!(have_first_segment(&cluster), [false, true, false]);
        assert!(cluster.has_finding(0, "release-missing").await);
    });
}

#[test]
fn confirmed_command_releases_missing_segments() {
    run(7, async |cluster| {
        start_incomplete_master(&cluster).await;
        cluster.release_missing().await;
        assert!(!cluster.has_finding(0, "release-missing").await);
        assert_eq!(pull_oldest(&cluster, 0).await, ResponseCode::PULL_OFFSET_MOVED);
        assert_eq!(have_first_segment(&cluster), [false; 3]);
    });
}

#[test]
fn segments_that_are_missing_on_a_quorum_stay_on_the_last_member() {
    run(8, async |cluster| {
        start_with_backlog(&cluster).await;
        for at in 0..2 {
            cluster.control.sleep(30 * SECOND).await;
            cluster.lose_first_segment(at, cluster.member(at));
        }
        cluster.control.sleep(60 * SECOND).await;
        assert!(cluster.status(2).await.leads);
        assert_eq!(cluster.read(2, 0).await, ["oldest"]);
    });
}

#[test]
fn slave_with_space_sets_a_forced_release_aside() {
    run(9, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, cluster.replica(at)));
        send_backlog(&cluster).await;
        fill_disk(&cluster, 2, 80);
        fill_disk(&cluster, 0, 86);
        cluster.control.sleep(60 * SECOND).await;
        assert_eq!(have_first_segment(&cluster), [false; 3]);
        assert_eq!(count_set_aside(&cluster), [0, 2, 0]);
        assert!(cluster.has_finding(1, "before they expired").await);
        let files = cluster.files(1);
        assert_eq!(files.keys().filter(|path| path.ends_with("set-aside.json")).count(), 1);
    });
}

#[test]
fn deletions_of_full_disks_are_released_after_a_restart() {
    run(10, async |cluster| {
        start_with_backlog(&cluster).await;
        cluster.control.sleep(30 * SECOND).await;
        cluster.control.kill(&cluster.node(0));
        // Each member runs alone with its full disk, so no leader can release the segments.
        cluster.control.kill(&cluster.node(2));
        for at in 1..3 {
            fill_disk(&cluster, at, 93);
            cluster.control.restart(&cluster.node(at));
            cluster.start(at, cluster.member(at));
            cluster.control.sleep(60 * SECOND).await;
            cluster.control.kill(&cluster.node(at));
            lost_files::remove(&cluster.control, &cluster.node(at), |path| path == "ballast");
        }
        assert_eq!(have_first_segment(&cluster), [true, false, false]);
        for at in 1..3 {
            cluster.control.restart(&cluster.node(at));
            cluster.start(at, cluster.member(at));
        }
        cluster.control.sleep(60 * SECOND).await;
        let leader = if cluster.status(1).await.leads { 1 } else { 2 };
        assert_eq!(pull_oldest(&cluster, leader).await, ResponseCode::PULL_OFFSET_MOVED);
    });
}

#[test]
fn single_broker_starts_without_its_oldest_segment_and_ignores_it_before_a_gap() {
    run(11, async |cluster| {
        let listen = format!("{}:10911", cluster.node(0).ip());
        let config = BrokerConfig { listen, ..scene::config(FlushMode::Sync) };
        cluster.start(0, config.clone());
        cluster.control.sleep(5 * SECOND).await;
        for _ in 0..8 {
            cluster.send(0, &"x".repeat(20_000)).await;
        }
        cluster.control.sleep(30 * SECOND).await;
        let mut files = cluster.files(0);
        let segment = files.remove(FIRST_SEGMENT).expect("a segment");
        for set_aside in 0..2 {
            cluster.restore(0, &files, "commitlog/00000000000000065536", config.clone());
            cluster.control.sleep(30 * SECOND).await;
            assert_eq!(pull_oldest(&cluster, 0).await, ResponseCode::PULL_OFFSET_MOVED);
            assert!(!cluster.has_finding(0, "release-missing").await);
            assert_eq!(count_set_aside(&cluster)[0], set_aside);
            files = cluster.files(0);
            files.insert(FIRST_SEGMENT.to_owned(), segment.clone());
        }
        assert_eq!(cluster.try_send(0, 0, "next").await.queue_offset(), 8);
    });
}

#[test]
fn set_aside_releases_do_not_prevent_a_handover() {
    run(12, async |cluster| {
        start_with_backlog(&cluster).await;
        (1..3).for_each(|at| fill_disk(&cluster, at, 93));
        cluster.control.sleep(60 * SECOND).await;
        (1..3).for_each(|at| fill_disk(&cluster, at, 50));
        cluster.lead(1).await;

        // The released segments grow to 80% of the disk.
        let files = cluster.files(0);
        let directory = files.keys().find_map(|path| path.strip_suffix("set-aside.json"));
        let path = format!("{}commitlog/{:020}", directory.expect("a note"), 0);
        cluster.control.lay_file(&cluster.node(0), &path, &vec![1; 30_000_000]).expect("a path");
        full_disk::capacity(&cluster.control, &cluster.node(0), 3_000_000_000 / 80);
        cluster.control.sleep(30 * SECOND).await;
        assert!(cluster.status(1).await.leads);
        // The leader's disk fills last, so that only the first member can receive the leadership.
        for at in [2, 1] {
            fill_disk(&cluster, at, 86);
            cluster.control.sleep(60 * SECOND).await;
        }
        assert!(cluster.status(0).await.leads);
        assert!(cluster.files(0).contains_key(&path));
    });
}

#[test]
fn confirmed_loss_of_segments_is_saved_before_the_response() {
    run(13, async |cluster| {
        start_incomplete_master(&cluster).await;
        let before = cluster.files(0).remove("store/log-start").expect("a file");
        // The cleaner saves the file only after its release, which now waits for the slave.
        partition::both_ways(&cluster.control, &cluster.node(0), &cluster.node(1));
        cluster.confirm_missing().await;
        cluster.control.power_fail(&cluster.node(0));
        assert_ne!(cluster.files(0)["store/log-start"], before);
        partition::heal_all(&cluster.control);
        cluster.restart(0);
        cluster.lead(0).await;
        cluster.control.sleep(60 * SECOND).await;
        assert_eq!(pull_oldest(&cluster, 0).await, ResponseCode::PULL_OFFSET_MOVED);
    });
}
