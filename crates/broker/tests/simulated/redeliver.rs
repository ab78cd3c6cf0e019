//! Redelivery of a consumed message to one group, across failovers and retention.

use message::MessageExt;
use protocol::ResponseCode;

use crate::aged::short_lived;
use crate::dead_letters::dead_letter_request;
use crate::failover::{self, Cluster};
use crate::interruptions::{FAULTS, run};
use crate::scene::TOPIC;

const GROUP: &str = "billing";
const RETRIES: &str = "%RETRY%billing";

/// Redelivers the messages until the first failure. Each result is false for a skipped repetition.
async fn redeliver(cluster: &Cluster, messages: &[MessageExt]) -> Vec<bool> {
    let messages = messages.to_vec();
    let redelivering = cluster.operate(move |client| async move {
        let mut results = Vec::new();
        for stored in messages {
            let Ok(is_queued) = client.redeliver("broker-a", &stored, GROUP).await else { break };
            results.push(is_queued);
        }
        results
    });
    redelivering.await
}

#[test]
fn confirmed_redelivery_survives_a_failover_and_reaches_only_its_group() {
    let mut interrupted = 0;
    for seed in sim::test_seeds(0..4) {
        run(seed, async |group| {
            for number in 0..FAULTS.len() * 12 {
                group.send(0, &number.to_string()).await;
            }
            let originals = group.retained(TOPIC, 1).await;
            assert_eq!(originals.len(), FAULTS.len() * 12);
            for (fault, batch) in FAULTS.into_iter().zip(originals.chunks(12)) {
                let (before, during) = batch.split_at(2);
                // A consumer's recent send-back must not make the redelivery a repetition.
                let send_back = dead_letter_request(&before[0], GROUP);
                let leader = group.leader().await;
                assert_eq!(group.code(leader, send_back).await, Some(ResponseCode::SUCCESS));
                let started = group.control.elapsed();
                assert_eq!(redeliver(&group, before).await, [true; 2]);
                let window = group.control.elapsed() - started;
                assert_eq!(redeliver(&group, before).await, [false; 2]);
                let results = group.interrupt(fault, window, redeliver(&group, during)).await;
                interrupted += usize::from(results.len() < during.len());

                let confirmed = before.len() + results.len();
                let copies = group.retained(RETRIES, 1).await;
                for (index, original) in batch.iter().enumerate() {
                    let body = &original.message.body;
                    let count = copies.iter().filter(|copy| copy.message.body == *body).count();
                    // The failed request may have taken effect.
                    let allowed = usize::from(index < confirmed)..=usize::from(index <= confirmed);
                    assert!(allowed.contains(&count), "{fault:?}: {count} copies of {body:?}");
                }
                for copy in &copies {
                    assert_eq!(copy.message.properties.get("RETRY_TOPIC"), Some(TOPIC));
                    assert_eq!(copy.reconsume_times, 0);
                }
            }
            assert_eq!(group.retained(TOPIC, 4).await.len(), originals.len());
        });
    }
    assert!(interrupted > 0, "no fault interrupted a command");
}

#[test]
fn expired_message_is_not_redelivered() {
    failover::run(1, async |cluster| {
        (0..3).for_each(|at| cluster.start(at, short_lived(cluster.member(at))));
        cluster.lead(0).await;
        cluster.send(0, "expired").await;
        let expired = cluster.retained(TOPIC, 1).await.remove(0);
        cluster.age().await;
        cluster.send(0, "recent").await;
        let recent = cluster.retained(TOPIC, 1).await.remove(0);
        assert_eq!(redeliver(&cluster, &[recent, expired]).await, [true]);
        assert_eq!(cluster.retained(RETRIES, 1).await.len(), 1);
    });
}
