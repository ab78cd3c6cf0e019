//! The status of a dead letter is durable, and never reports a copy that does not exist.

use std::collections::BTreeMap;
use std::ops::Range;

use broker::BrokerConfig;
use hotfire_client::{DeadLetter, SendError};
use message::{Message, MessageQueue};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Rng;

use crate::failover::{self, Cluster};
use crate::interruptions::{FAULTS, run, run_with};
use crate::scene::{SECOND, TOPIC};

const GROUP: &str = "mailer";
const DEAD: &str = "%DLQ%mailer";
const RETRIES: &str = "%RETRY%mailer";

/// The status of each listed dead letter, by queue offset.
type Statuses = BTreeMap<u64, &'static str>;
/// A dead letter, and the status that the operator requests. `None` is a deletion.
type Step = (DeadLetter, Option<&'static str>);

fn offset(letter: &DeadLetter) -> u64 {
    letter.message.queue_offset.0
}

/// Stores and returns the dead letters at the next `offsets`. Each body is its offset.
async fn add_letters(cluster: &Cluster, offsets: Range<u64>) -> Vec<DeadLetter> {
    let count = (offsets.end - offsets.start) as u32;
    let sending = cluster.operate(move |client| async move {
        let producer = client.producer("PG").start().unwrap();
        let queue = MessageQueue::new(DEAD, "broker-a", 0);
        for number in offsets {
            let letter = Message::new(DEAD, number.to_string()).with_property("RETRY_TOPIC", TOPIC);
            assert_eq!(producer.send_to(&queue, letter).await.unwrap().queue_offset.0, number);
        }
        producer.shutdown().await;
    });
    sending.await;
    cluster.control.sleep(2 * SECOND).await;
    cluster
        .operate(move |client| async move { client.dead_letters(GROUP, count).await.unwrap() })
        .await
}

/// Adds ten dead letters, and returns nine steps in a random order. Any three consecutive steps
/// differ. The oldest letter has no step, so that a deletion needs a mark.
async fn plan(cluster: &Cluster, rng: &Rng, first: u64, expected: &mut Statuses) -> Vec<Step> {
    let mut letters = add_letters(cluster, first..first + 10).await.split_off(1);
    expected.extend((first..first + 10).map(|number| (number, "new")));
    let wanted = [Some("retried"), Some("resent"), None].into_iter().cycle();
    let mut steps = Vec::new();
    for status in wanted.skip(rng.below(3) as usize).take(9) {
        let index = rng.below(letters.len() as u64) as usize;
        steps.push((letters.swap_remove(index), status));
    }
    steps
}

/// Executes the steps until the first failure, and returns the number of confirmed steps.
async fn execute(cluster: &Cluster, steps: &[Step]) -> usize {
    let steps = steps.to_vec();
    let executing = cluster.operate(move |client| async move {
        let mut confirmed = 0;
        while confirmed < steps.len() {
            let dead = [steps[confirmed].0.clone()];
            let is_confirmed = match steps[confirmed].1 {
                Some("retried") => {
                    let result = client.admin().retry_dead_letters(&dead).await;
                    result.is_ok_and(|outcome| outcome.failed.is_none())
                }
                Some(_) => client.resend(&dead).await.sent == 1,
                None => client.delete_dead_letters(&dead).await.is_ok(),
            };
            if !is_confirmed {
                break;
            }
            confirmed += 1;
        }
        confirmed
    });
    executing.await
}

fn record(expected: &mut Statuses, (letter, wanted): &Step) {
    match *wanted {
        Some(status) => expected.insert(offset(letter), status),
        None => expected.remove(&offset(letter)),
    };
}

/// Executes steps that must all take effect.
async fn complete(cluster: &Cluster, steps: &[Step], expected: &mut Statuses) {
    assert_eq!(execute(cluster, steps).await, steps.len());
    for step in steps {
        record(expected, step);
    }
}

/// Returns the statuses that `dlq list` prints.
async fn list(cluster: &Cluster) -> Statuses {
    let listing = cluster.operate(|client| async move {
        let dead = client.dead_letters(GROUP, u32::MAX).await.unwrap();
        let marks = client.dead_letter_marks(&dead).await.unwrap();
        (dead, marks)
    });
    let (dead, marks) = listing.await;
    dead.iter()
        .map(|letter| (offset(letter), marks[&letter.queue].status(offset(letter))))
        .collect()
}

/// Asserts that each retried or resent dead letter has a copy in the corresponding topic.
async fn assert_copies(cluster: &Cluster, statuses: &Statuses) {
    for (mark, topic, queue_count) in [("retried", RETRIES, 1), ("resent", TOPIC, 4)] {
        let copies = cluster.retained(topic, queue_count).await;
        for (number, status) in statuses {
            let body = number.to_string();
            let has_copy = copies.iter().any(|copy| copy.message.body == body);
            assert!(has_copy || *status != mark, "{number} is {mark}, but {topic} has no copy");
        }
    }
}

#[test]
fn interrupted_commands_mark_only_the_letters_that_were_sent_again() {
    let mut interrupted = 0;
    for seed in sim::test_seeds(0..8) {
        run(seed, async |group| {
            group.send(0, "creates the topic").await;
            let mut expected = Statuses::new();
            for (round, fault) in FAULTS.into_iter().enumerate() {
                let steps = plan(&group, &group.rng, round as u64 * 10, &mut expected).await;
                let (before, during) = steps.split_at(3);
                let started = group.control.elapsed();
                complete(&group, before, &mut expected).await;
                let window = group.control.elapsed() - started;
                let confirmed = group.interrupt(fault, window, execute(&group, during)).await;
                interrupted += usize::from(confirmed < during.len());

                let listed = list(&group).await;
                let mut copied = listed.clone();
                for (index, step) in during.iter().enumerate().take(confirmed + 1) {
                    let is_confirmed = index < confirmed;
                    if is_confirmed {
                        record(&mut copied, step);
                    }
                    // The failed step may have taken effect, and a confirmed copy may lack its mark.
                    let has_effect = listed.get(&offset(&step.0)).copied() == step.1;
                    if has_effect || is_confirmed && step.1.is_none() {
                        record(&mut expected, step);
                    }
                }
                assert_eq!(listed, expected, "{fault:?}");
                assert_copies(&group, &copied).await;
            }
        });
    }
    assert!(interrupted > 0, "no fault interrupted a command");
}

fn retain_for_four_minutes(_at: usize, config: &mut BrokerConfig) {
    config.store.retention.reserved_ms = 240_000;
}

#[test]
fn marks_survive_retention_a_snapshot_transfer_and_a_restart() {
    for seed in sim::test_seeds(0..4) {
        run_with(seed, retain_for_four_minutes, async |group| {
            group.send(0, "creates the topic").await;
            let mut expected = Statuses::new();
            let old = plan(&group, &group.rng, 0, &mut expected).await;
            complete(&group, &old, &mut expected).await;
            // These messages close the segment of the old dead letters.
            for _ in 0..4 {
                group.try_send(0, 1, &"x".repeat(20_000)).await;
            }
            group.control.sleep(180 * SECOND).await;
            let recent = plan(&group, &group.rng, 10, &mut expected).await;
            complete(&group, &recent[..6], &mut expected).await;
            assert_eq!(list(&group).await, expected);

            group.age().await;
            expected.retain(|number, _| *number >= 10);
            assert_eq!(list(&group).await, expected, "after retention");
            assert_eq!(execute(&group, &[(old[0].0.clone(), Some("retried"))]).await, 0);

            // The start of the log is deleted, so the new member needs a snapshot.
            let replaced = 1 + group.rng.below(2) as usize;
            group.replace_member(replaced);
            group.lead(replaced).await;
            assert_eq!(list(&group).await, expected, "after the snapshot transfer");

            // These steps also remove the marks of the expired dead letters.
            complete(&group, &recent[6..], &mut expected).await;
            (0..3).for_each(|at| group.restart_member(at));
            group.control.sleep(20 * SECOND).await;
            assert_eq!(list(&group).await, expected, "after the restart");
            assert_copies(&group, &expected).await;
        });
    }
}

#[test]
fn rejected_retry_and_resend_mark_nothing() {
    run(1, async |group| {
        group.send(0, "creates the topic").await;
        let letter = add_letters(&group, 0..1).await.remove(0);
        let read_only = RemotingCommand::request_without_header(RequestCode::UPDATE_BROKER_CONFIG)
            .with_body("brokerPermission=4");
        assert_eq!(group.code(0, read_only).await, Some(ResponseCode::SUCCESS));
        group.control.sleep(2 * SECOND).await;
        for status in ["retried", "resent"] {
            assert_eq!(execute(&group, &[(letter.clone(), Some(status))]).await, 0, "{status}");
            assert_eq!(list(&group).await, Statuses::from([(0, "new")]));
        }
    });
}

#[test]
fn unreplicated_resend_fails_and_marks_nothing() {
    failover::run(1, async |cluster| {
        (0..2).for_each(|at| cluster.start(at, cluster.replica(at)));
        cluster.lead(0).await;
        cluster.send(0, "creates the topic").await;
        let dead = add_letters(&cluster, 0..1).await;
        cluster.control.kill(&cluster.node(1));
        cluster.control.sleep(30 * SECOND).await;
        let result = cluster.operate(move |client| async move { client.resend(&dead).await }).await;
        assert!(matches!(result.failed, Some((_, SendError::Unknown { .. }))), "{result:?}");
        cluster.restart(1);
        cluster.lead(0).await;
        assert_eq!(list(&cluster).await, Statuses::from([(0, "new")]));
    });
}
