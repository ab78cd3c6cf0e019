//! The leader decides the log start, so one full disk costs no messages.

use sim::fault::full_disk;
use store::FlushMode;

use crate::aged::short_lived;
use crate::failover::{Cluster, run};
use crate::scene::{self, SECOND};

/// Starts a group and fills two segments. The first segment has the only message of queue 0.
async fn start_with_backlog(cluster: &Cluster) {
    (0..3).for_each(|at| cluster.start(at, cluster.member(at)));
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
    [0, 1, 2].map(|at| cluster.files(at).contains_key("store/commitlog/00000000000000000000"))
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
