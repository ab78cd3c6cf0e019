//! The backup of the log to a bucket, and restores from that backup.

mod faulty_bucket;
mod histories;

use broker::{Broker, BrokerConfig, RestoreError, RestoreOptions, Restored, Role};
use protocol::body::{TierReport, TierStatusRequestBody};
use protocol::header::{ChangeMembersRequestHeader, QueryConsumerOffsetRequestHeader};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{partition, wiped_disk};
use sim::{Bucket, BucketFault};
use store::FlushMode;

use crate::aged::short_lived;
use crate::failover::{self, Cluster};
use crate::scene::{SECOND, TOPIC, commit_header, send_header, send_request};

/// Three machines with credentials, and a bucket.
struct Site {
    cluster: Cluster,
    bucket: Bucket,
}

impl std::ops::Deref for Site {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

fn run(seed: u64, scenario: impl AsyncFnOnce(Site)) {
    failover::run(seed, async |cluster| {
        let bucket = Bucket::start(&cluster.control, &cluster.control.node("bucket"));
        let site = Site { cluster, bucket };
        (0..3).for_each(|at| site.set_credentials(at, Bucket::CREDENTIALS));
        scenario(site).await;
    });
}

impl Site {
    fn set_credentials(&self, at: usize, text: &str) {
        self.control.lay_file(&self.node(at), "credentials", text.as_bytes()).expect("a path");
    }

    fn with_tier(&self, mut config: BrokerConfig) -> BrokerConfig {
        let endpoint = self.bucket.endpoint();
        let settings = [
            ("tierUrl", Bucket::URL),
            ("tierEndpoint", endpoint.as_str()),
            ("tierCredentialsFile", "credentials"),
            ("tierUploadInterval", "1000"),
            ("tierDeleteDelay", "20000"),
        ];
        config.properties.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        config
    }

    /// Returns the configuration of an unreplicated broker that registers nowhere.
    fn single(&self, at: usize) -> BrokerConfig {
        let (role, replica) = (Role::AsyncMaster, self.with_tier(self.replica(at)));
        BrokerConfig { role, id: 0, ha_listen: None, namesrv: Vec::new(), ..replica }
    }

    async fn sleep(&self, seconds: u32) {
        self.control.sleep(seconds * SECOND).await;
    }

    async fn launch(&self, at: usize, config: BrokerConfig) {
        self.start(at, config);
        self.sleep(3).await;
    }

    fn wipe(&self, at: usize) {
        self.control.kill(&self.node(at));
        wiped_disk::wipe(&self.control, &self.node(at));
        self.set_credentials(at, Bucket::CREDENTIALS);
        self.control.restart(&self.node(at));
    }

    async fn report(&self, at: usize, verify: bool) -> TierReport {
        let mut body = TierStatusRequestBody::default();
        body.verify = verify;
        let request = RemotingCommand::request_without_header(RequestCode::GET_TIER_STATUS);
        let response =
            self.request(at, request.with_body(body.encode())).await.expect("a response");
        TierReport::decode(&response.body).expect("a report")
    }

    /// Waits until the backup contains the current log.
    async fn await_backup(&self, at: usize) -> TierReport {
        let end = self.report(at, false).await.log_end;
        for _ in 0..120 {
            let report = self.report(at, false).await;
            if report.backed_up_to >= Some(end) && report.error.is_none() {
                return report;
            }
            self.sleep(1).await;
        }
        panic!("the backup did not reach {end}: {:?}", self.report(at, false).await);
    }

    async fn restore_on(&self, at: usize, take_over: bool) -> Result<Restored, RestoreError> {
        let mut options = RestoreOptions::default();
        options.take_over = take_over;
        self.restore_with(at, self.single(at), options).await
    }

    async fn restore_with(
        &self,
        at: usize,
        config: BrokerConfig,
        options: RestoreOptions,
    ) -> Result<Restored, RestoreError> {
        let runtime = self.control.runtime(&self.node(at));
        let restoring = async move { broker::restore(&runtime, &config, options, |_, _| {}).await };
        self.control.on(&self.node(at), restoring).await.expect("the node is running")
    }

    fn keys(&self, part: &str) -> Vec<String> {
        self.bucket.objects().into_keys().filter(|key| key.contains(part)).collect()
    }

    /// Sends enough to queue 1 to close two segments.
    async fn fill(&self, at: usize) {
        for _ in 0..8 {
            self.try_send(at, 1, &"x".repeat(20_000)).await;
        }
    }
}

#[test]
fn restore_after_bucket_faults_has_messages_offsets_and_delayed_messages() {
    run(1, async |site| {
        BucketFault::ALL.into_iter().for_each(|fault| site.bucket.inject(fault, 0.04));
        site.launch(0, site.single(0)).await;
        let sent = Vec::from_iter((0..20).map(|number| format!("{number:05}").repeat(600)));
        for body in &sent {
            site.send(0, body).await;
            site.sleep(2).await;
        }
        let commit = commit_header("CG", 7);
        site.request(0, RemotingCommand::request(RequestCode::UPDATE_CONSUMER_OFFSET, &commit))
            .await;
        site.request(0, send_request(&send_header("TIMER_DELAY_SEC\u{1}300"), "delayed")).await;
        BucketFault::ALL.into_iter().for_each(|fault| site.bucket.inject(fault, 0.0));
        site.sleep(20).await;
        let report = site.await_backup(0).await;
        site.control.kill(&site.node(0));

        let changes = site.bucket.changes();
        assert!(
            changes
                .iter()
                .all(|it| it.before.is_none() || it.after.is_none() || it.before == it.after)
        );
        site.bucket.inject(BucketFault::Unavailable, 0.3);
        let restored = site.restore_on(1, false).await.expect("the backup is complete");
        site.bucket.inject(BucketFault::Unavailable, 0.0);
        assert!(Some(restored.log_end) >= report.backed_up_to && restored.last_record_ms.is_some());
        assert_eq!(site.bucket.changes().len(), changes.len());
        site.launch(1, site.single(1)).await;
        let mut read = Vec::new();
        while let more @ [_, ..] = &site.read(1, read.len() as i64).await[..] {
            read.extend_from_slice(more);
        }
        assert_eq!(read, sent);
        let query = QueryConsumerOffsetRequestHeader {
            consumer_group: "CG".into(),
            topic: TOPIC.into(),
            ..Default::default()
        };
        let query = RemotingCommand::request(RequestCode::QUERY_CONSUMER_OFFSET, &query);
        let response = site.request(1, query).await.expect("a response");
        assert_eq!(response.ext_fields.get("offset"), Some("7"));
        site.sleep(300).await;
        assert_eq!(site.read(1, 20).await, ["delayed"]);
        let source = restored.source.to_string();
        assert!(site.bucket.changes()[changes.len()..].iter().all(|it| !it.key.contains(&source)));
    });
}

#[test]
fn new_leader_continues_the_backup_without_the_uncommitted_records_of_its_predecessor() {
    run(2, async |site| {
        (0..3).for_each(|at| site.start(at, site.with_tier(site.member(at))));
        site.lead(0).await;
        site.send(0, "first").await;
        site.await_backup(0).await;
        (1..3).for_each(|at| partition::both_ways(&site.control, &site.node(0), &site.node(at)));
        site.request(0, send_request(&send_header(""), "uncommitted")).await;
        site.sleep(10).await;
        let contains = |object: &[u8]| object.windows(11).any(|it| it == b"uncommitted");
        assert!(!site.bucket.objects().values().any(|object| contains(object)));
        site.lead(1).await;
        site.send(1, "second").await;
        site.await_backup(1).await;
        assert_eq!(site.keys("/log/00000000000000000000-").len(), 1);

        // The restored store becomes the first member of a new group.
        (0..3).for_each(|at| site.wipe(at));
        partition::heal_all(&site.control);
        let restored = site.restore_on(2, true).await.expect("the backup is complete");
        (0..3).for_each(|at| site.start(at, site.with_tier(site.member(at))));
        site.lead(0).await;
        assert_eq!(site.read(0, 0).await, ["first", "second"]);
        assert_eq!(site.await_backup(0).await.store_id, Some(restored.store_id.to_string()));
    });
}

#[test]
fn backup_survives_power_failures_of_a_broker_that_flushes_asynchronously() {
    run(3, async |site| {
        let mut config = site.single(0);
        config.store.flush = FlushMode::Async;
        site.launch(0, config.clone()).await;
        for round in 0..4 {
            site.send(0, &format!("saved {round}")).await;
            site.await_backup(0).await;
            site.send(0, "at risk").await;
            site.control.power_fail(&site.node(0));
            site.control.restart(&site.node(0));
            site.launch(0, config.clone()).await;
            // The first request finds the old connection reset.
            site.code(0, RemotingCommand::request_without_header(RequestCode::GET_TIER_STATUS))
                .await;
        }
        assert!(!site.await_backup(0).await.fenced);
        site.restore_on(1, false).await.expect("the backup is complete");
        site.launch(1, site.single(1)).await;
        let restored = site.read(1, 0).await;
        assert_eq!(restored, site.read(0, 0).await);
        assert_eq!(restored.iter().filter(|body| body.starts_with("saved")).count(), 4);
    });
}

#[test]
fn takeover_fences_the_old_leader_and_keeps_its_history() {
    run(4, async |site| {
        site.launch(0, site.single(0)).await;
        site.send(0, "kept").await;
        site.await_backup(0).await;
        let restored = site.restore_on(1, true).await.expect("the backup is complete");
        site.sleep(10).await;
        let old = site.report(0, false).await;
        assert!(old.fenced && old.backed_up_to.is_none(), "{old:?}");
        site.control.kill(&site.node(0));
        site.launch(1, site.single(1)).await;
        site.sleep(40).await;
        let others = site.report(1, false).await.other_histories;
        assert_eq!(others, Some(vec![restored.source.to_string()]), "the old leader was running");

        // A drill adds a second store that is not superseded.
        site.restore_on(2, false).await.expect("one store is not superseded");
        site.launch(2, site.single(2)).await;
        assert_eq!(site.read(2, 0).await, ["kept"]);
        site.wipe(0);
        let refused = site.restore_on(0, false).await.expect_err("two stores qualify");
        assert!(
            matches!(&refused, RestoreError::StoreIdRequired { choices, .. } if choices.len() == 3)
        );
        let refused = site.restore_on(2, false).await.expect_err("the store is in use");
        assert!(matches!(refused, RestoreError::NotEmpty { .. }), "{refused}");
    });
}

#[test]
fn slow_restore_refuses_the_store_that_another_restore_has_completed() {
    run(41, async |site| {
        site.launch(0, site.single(0)).await;
        site.send(0, "kept").await;
        site.await_backup(0).await;
        site.bucket.inject(BucketFault::Hang, 1.0);
        let quick = async {
            site.sleep(1).await;
            site.bucket.inject(BucketFault::Hang, 0.0);
            site.restore_on(1, false).await
        };
        let (slow, quick) = tokio::join!(site.restore_on(1, false), quick);
        quick.expect("the store is empty");
        let refused = slow.expect_err("the store is complete");
        assert!(matches!(refused, RestoreError::NotEmpty { .. }), "{refused}");
        site.launch(1, site.single(1)).await;
        assert_eq!(site.read(1, 0).await, ["kept"]);
    });
}

#[test]
fn backup_follows_the_log_start_and_keeps_the_offsets_of_idle_queues() {
    run(5, async |site| {
        site.launch(0, short_lived(site.single(0))).await;
        site.send(0, "old").await;
        site.age().await;
        site.sleep(30).await;
        let report = site.await_backup(0).await;
        assert_eq!(site.keys("/heads/").len(), 1);
        assert_eq!(site.keys("/log/00000000000000000000-"), [""; 0]);
        let restored = site.restore_on(1, false).await.expect("the backup is complete");
        assert!(restored.log_start > 0 && restored.log_start == report.log_start);
        let first = format!("/log/{:020}-", restored.log_start);
        assert!(
            !site.bucket.changes().iter().any(|it| it.after.is_none() && it.key.contains(&first))
        );
        site.launch(1, site.single(1)).await;
        assert_eq!(site.try_send(1, 0, "new").await.queue_offset(), 1);
    });
}

#[test]
fn lost_and_corrupt_objects_are_named_and_uploaded_again() {
    run(6, async |site| {
        site.launch(0, site.single(0)).await;
        site.fill(0).await;
        let end = site.await_backup(0).await.backed_up_to;
        let chunks = site.keys("/log/");
        let key = &chunks[chunks.len() - 2];
        let mut corrupt = site.bucket.objects()[key].to_vec();
        corrupt[40] ^= 1;
        site.bucket.replace(key, corrupt.into());
        let error = site.restore_on(1, false).await.expect_err("a chunk is corrupt").to_string();
        assert!(error.contains(key) && error.contains("checksum"), "{error}");
        let (runtime, config) = (site.control.runtime(&site.node(1)), site.single(1));
        let starting = async move { Broker::start(&runtime, config).await.err() };
        let refused = site.control.on(&site.node(1), starting).await.flatten();
        assert!(refused.expect("the store is incomplete").to_string().contains("has not finished"));

        site.control.pause(&site.node(0));
        site.bucket.lose(key);
        let restored = site.restore_on(2, false).await.expect("the gap follows the snapshot");
        assert!(Some(restored.log_end) < end && restored.end_after_gap == end, "{restored:?}");
        site.control.resume(&site.node(0));
        site.sleep(10).await;
        site.bucket.lose(&site.keys("/heads/")[0]);
        let missing = site.report(0, true).await.missing.expect("a verification");
        assert!(matches!(&missing[..], [url] if url.contains("/heads/")), "{missing:?}");
        site.sleep(10).await;
        assert_eq!(site.report(0, true).await.missing_count, Some(0));
        site.wipe(2);
        assert!(Some(site.restore_on(2, false).await.expect("it is repaired").log_end) >= end);
    });
}

#[test]
fn denied_backup_delays_no_send_and_resumes_with_new_credentials() {
    run(7, async |site| {
        site.set_credentials(0, "accessKey=revoked\nsecretKey=hidden");
        site.launch(0, site.single(0)).await;
        let code = site.code(0, send_request(&send_header(""), "accepted")).await;
        assert_eq!(code, Some(ResponseCode::SUCCESS));
        let report = site.report(0, false).await;
        let error = report.error.expect("the bucket denies access");
        assert!(error.contains(Bucket::URL) && error.contains("tierCredentialsFile"), "{error}");
        assert!(!error.contains("hidden") && !error.contains("Signature="), "{error}");
        assert_eq!(report.backed_up_to, None);
        site.set_credentials(0, Bucket::CREDENTIALS);
        site.await_backup(0).await;
    });
}

#[test]
fn successor_continues_the_backup_of_a_leader_that_was_elected_again() {
    run(20, async |site| {
        (0..3).for_each(|at| site.start(at, site.with_tier(site.member(at))));
        site.lead(0).await;
        site.send(0, "first").await;
        let store_id = site.await_backup(0).await.store_id;
        for change in ["learn", "remove"] {
            let epoch = site.status(0).await.epoch;
            let address = Some("client:20000".into());
            let header = ChangeMembersRequestHeader { change: change.into(), member: 4, address };
            site.request(0, RemotingCommand::request(RequestCode::CHANGE_MEMBERS, &header)).await;
            site.sleep(5).await;
            assert!(site.status(0).await.epoch > epoch);
            site.send(0, change).await;
            site.await_backup(0).await;
        }
        site.lead(1).await;
        assert_eq!(site.await_backup(1).await.store_id, store_id);

        // The cleanup must keep the chunks of every epoch.
        site.sleep(60).await;
        (0..3).for_each(|at| site.wipe(at));
        site.restore_on(2, true).await.expect("the backup is complete");
        site.launch(2, site.single(2)).await;
        assert_eq!(site.read(2, 0).await, ["first", "learn", "remove"]);
    });
}
