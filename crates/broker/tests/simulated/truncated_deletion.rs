//! Leaders whose store has performed a topic deletion that the log no longer contains.

use std::time::Duration;

use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bandwidth, partition, slow_disk};
use sim::{Control, Node};
use store::FlushMode;

use crate::replicated_state::{Group, address, others, run_group};
use crate::scene::{SECOND, TOPIC, config, pull_header, run, spawn_broker};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const POLLS_MAX: usize = 1_500;

fn first_pull() -> RemotingCommand {
    RemotingCommand::request(RequestCode::PULL_MESSAGE, &pull_header(0))
}

/// Kills the node, and leaves the file that a deletion of 50 messages would have written.
fn kill_after_a_deletion(control: &Control, node: &Node) {
    control.kill(node);
    let deleted = format!(r#"{{"topics":{{"{TOPIC}":{{"0":50}}}}}}"#);
    control.lay_file(node, "store/deleted.json", deleted.as_bytes()).unwrap();
}

/// Restarts two members, and returns the one that must win the election and revert the deletion.
async fn restart_with_a_truncated_deletion(group: &Group) -> usize {
    let leader = group.leader(&[0, 1, 2]).await;
    assert_eq!(group.send(leader, "first").await, Some(ResponseCode::SUCCESS));
    group.ask(leader, first_pull()).await.expect("the pull creates the group");
    group.control.sleep(10 * SECOND).await;
    for other in others(leader) {
        partition::both_ways(&group.control, &group.nodes[leader], &group.nodes[other]);
        group.control.power_fail(&group.nodes[other]);
    }
    // The uncommitted tail postpones the revert until after the election.
    assert_ne!(group.send(leader, &"x".repeat(20_000)).await, Some(ResponseCode::SUCCESS));
    kill_after_a_deletion(&group.control, &group.nodes[leader]);
    partition::heal_all(&group.control);
    let follower = others(leader)[0];
    // Pulls then arrive between the election and the commit of the tail.
    bandwidth::one_way(&group.control, &group.nodes[leader], &group.nodes[follower], Some(50_000));
    for index in [leader, follower] {
        group.control.restart(&group.nodes[index]);
        group.remoting.close_connection(&address(index));
        group.start(index);
    }
    leader
}

#[test]
fn elected_leader_moves_no_consumer_before_it_has_reverted_a_deletion() {
    run_group(7_320, async |group| {
        let leader = restart_with_a_truncated_deletion(&group).await;
        for _ in 0..POLLS_MAX {
            match group.ask(leader, first_pull()).await.map(|response| response.response_code()) {
                Some(ResponseCode::SUCCESS) => return,
                code => assert_ne!(code, Some(ResponseCode::PULL_OFFSET_MOVED)),
            }
            group.control.sleep(POLL_INTERVAL).await;
        }
        panic!("the message was not restored");
    });
}

#[test]
fn single_broker_reopens_its_store_after_reverting_a_deletion() {
    let mut config = config(FlushMode::Sync);
    // The recovered log then becomes visible only after the startup, as after a flood.
    config.store.settle_len_max = 0;
    run(7_321, config, async |scene| {
        assert_eq!(scene.send("first").await.code, ResponseCode::SUCCESS);
        kill_after_a_deletion(&scene.control, &scene.broker);
        scene.control.restart(&scene.broker);
        slow_disk::files(&scene.control, &scene.broker, "/commitlog/", SECOND / 2);
        spawn_broker(&scene.control, &scene.broker, scene.config.clone());
        scene.control.sleep(30 * SECOND).await;
        scene.disconnect();
        assert_eq!(scene.send("second").await.code, ResponseCode::SUCCESS);
        assert_eq!(scene.pull(0).await.bodies(), ["first", "second"]);
    });
}
