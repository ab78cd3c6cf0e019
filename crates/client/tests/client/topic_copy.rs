//! Tests a topic copy against lost requests and a source that loses its tail.

use std::sync::Arc;

use futures_util::future::join;
use hotfire_client::copy::{CopyError, CopyOptions, TopicCopy};
use hotfire_client::{Producer, ProducerConfig};
use protocol::ResponseCode;
use runtime::sync::Stop;

use crate::cluster::{TOPIC, TestCluster, message};
use crate::fake_broker::Script;
use crate::fake_namesrv::FakeNamesrv;

const GROUP: &str = "billing";
const BACKLOG: usize = 10;

/// Returns two clusters of one broker each. The first is the source.
fn two_clusters() -> TestCluster {
    let mut cluster = TestCluster::new(2, 2, 1);
    let brokers = cluster.brokers.iter();
    cluster.namesrvs =
        brokers.map(|broker| Arc::new(FakeNamesrv::new(vec![broker.clone()]))).collect();
    cluster
}

/// Stores the backlog in the source, and prepares its copy.
async fn prepare(cluster: &TestCluster, follow: bool) -> TopicCopy {
    let source = cluster.client_of("source", 0..1);
    let target = cluster.client_of("target", 1..2);
    let producer = Producer::start(&source, "makers", ProducerConfig::default()).unwrap();
    for number in 0..BACKLOG {
        producer.send(message(&number.to_string())).await.unwrap();
    }
    let mut options = CopyOptions::new(TOPIC, TOPIC, GROUP);
    options.follow = follow;
    TopicCopy::prepare(&source, &target, options).await.unwrap()
}

fn committed(cluster: &TestCluster) -> Option<u64> {
    cluster.brokers[0].state().offsets.get(&(GROUP.to_owned(), 0)).copied()
}

#[test]
fn copy_repeats_a_send_that_has_no_response() {
    let cluster = two_clusters();
    cluster.run(async || {
        let copy = prepare(&cluster, false).await;
        cluster.brokers[1].state().script.push_back(Script::Ignore);
        copy.run(&Stop::new(), &mut |_| ()).await.unwrap();
        assert_eq!(cluster.brokers[1].count(0), BACKLOG);
        assert_eq!(committed(&cluster), Some(BACKLOG as u64));
    });
}

#[test]
fn copy_commits_nothing_while_the_target_does_not_respond() {
    let cluster = two_clusters();
    cluster.run(async || {
        let copy = prepare(&cluster, false).await;
        cluster.brokers[1].state().script.extend([Script::Ignore; 100]);
        let result = copy.run(&Stop::new(), &mut |_| ()).await;
        assert!(matches!(result, Err(CopyError::NotAcknowledged { .. })), "{result:?}");
        assert_eq!(committed(&cluster), None);
    });
}

#[test]
fn copy_commits_nothing_that_the_target_has_not_confirmed() {
    for code in [ResponseCode::FLUSH_DISK_TIMEOUT, ResponseCode::FLUSH_SLAVE_TIMEOUT] {
        let cluster = two_clusters();
        cluster.run(async || {
            let copy = prepare(&cluster, false).await;
            cluster.brokers[1].state().script.extend([Script::Refuse(code); 100]);
            let result = copy.run(&Stop::new(), &mut |_| ()).await;
            assert!(result.is_err(), "{code}");
            assert_eq!(committed(&cluster), None);
        });
    }
}

#[test]
fn copy_commits_the_rewind_after_the_source_loses_its_tail() {
    let cluster = two_clusters();
    cluster.run(async || {
        let copy = prepare(&cluster, true).await;
        let stop = Stop::new();
        let loss = async {
            cluster.pause(5).await;
            assert_eq!(committed(&cluster), Some(BACKLOG as u64));
            cluster.brokers[0].state().log.get_mut(&0).unwrap().truncate(4);
            cluster.pause(5).await;
            stop.stop();
        };
        let (result, ()) = join(copy.run(&stop, &mut |_| ()), loss).await;
        assert!(matches!(result, Err(CopyError::OffsetMoved { .. })), "{result:?}");
        assert_eq!(committed(&cluster), Some(4));
    });
}
