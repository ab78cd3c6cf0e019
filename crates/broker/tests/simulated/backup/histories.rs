//! Copies, promotions, renames and empty disks, which give one broker name several histories.

use std::ops::Range;

use broker::{BrokerConfig, RestoreError, RestoreOptions, Role};
use hotfire_client::{Client, ClientConfig, ScalingError};
use protocol::body::{DeleteTierHistoryRequestBody, KvTable, TierReport};
use protocol::header::PurgeTopicRequestHeader;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use sim::BucketFault;

use super::{Site, run};
use crate::scene::{SECOND, TOPIC};

/// Returns message bodies. A segment has space for twelve of them.
fn bodies(numbers: Range<u32>) -> Vec<String> {
    numbers.map(|number| format!("{number:<5000}")).collect()
}

/// Makes a broker move its segments to the bucket after two seconds.
fn tiering(mut config: BrokerConfig) -> BrokerConfig {
    config.properties.push(("tierLocalTime".into(), "2000".into()));
    config.store.retention.interval_ms = 500;
    config.flush_consumer_offset_interval_ms = 500;
    config
}

impl Site {
    async fn launch_tiering(&self, at: usize) {
        self.relaunch(at, tiering(self.single(at))).await;
    }

    async fn relaunch(&self, at: usize, config: BrokerConfig) {
        self.control.kill(&self.node(at));
        self.control.restart(&self.node(at));
        self.launch(at, config).await;
    }

    /// Sends messages, and waits for the release of the closed segments.
    async fn send_all(&self, at: usize, numbers: Range<u32>) {
        for body in bodies(numbers) {
            self.send(at, &body).await;
        }
        self.sleep(8).await;
    }

    /// Starts the first broker with 30 messages, of which 24 are only in the bucket. Returns its id.
    async fn start_production(&self) -> String {
        self.launch_tiering(0).await;
        self.send_all(0, 0..30).await;
        assert!(self.report(0, false).await.log_start > 0);
        self.store_id(0).await
    }

    async fn store_id(&self, at: usize) -> String {
        self.await_backup(at).await.store_id.expect("a backup has an id")
    }

    async fn assert_serves(&self, at: usize, numbers: Range<u32>) {
        let mut read = Vec::new();
        while let more @ [_, ..] = &self.read(at, read.len() as i64).await[..] {
            read.extend(more.iter().map(|body| body.trim().parse::<u32>().expect("a number")));
        }
        assert_eq!(read, Vec::from_iter(numbers));
    }

    fn copy_disk(&self, from: usize, to: usize) {
        for (path, bytes) in self.files(from) {
            self.control.lay_file(&self.node(to), &path, &bytes).expect("a path");
        }
    }

    /// Returns the body of a successful response, or the remark of a refusal.
    async fn call(&self, at: usize, request: RemotingCommand) -> Result<Vec<u8>, String> {
        let address = format!("{}:10911", self.node(at).ip());
        let response = self.request_to(address, request, 40 * SECOND).await.expect("a response");
        match response.response_code() {
            ResponseCode::SUCCESS => Ok(response.body.to_vec()),
            _ => Err(response.remark.unwrap_or_default()),
        }
    }

    async fn command(&self, at: usize, code: RequestCode) -> Result<Vec<u8>, String> {
        self.call(at, RemotingCommand::request_without_header(code)).await
    }

    async fn purge(&self, at: usize) {
        let mut header = PurgeTopicRequestHeader::default();
        header.topic = TOPIC.into();
        let request = RemotingCommand::request(RequestCode::PURGE_TOPIC, &header);
        self.call(at, request).await.expect("the topic exists");
    }

    async fn delete_history(&self, at: usize, store: &str, force: bool) -> Result<(), String> {
        let mut body = DeleteTierHistoryRequestBody::default();
        body.store_id = store.to_owned();
        body.force = force;
        let request = RemotingCommand::request_without_header(RequestCode::DELETE_TIER_HISTORY);
        self.call(at, request.with_body(body.encode())).await.map(drop)
    }

    /// Returns the text of all findings of a broker.
    async fn findings(&self, at: usize) -> String {
        let body =
            self.command(at, RequestCode::GET_BROKER_RUNTIME_INFO).await.expect("statistics");
        let table = KvTable::decode(&body).expect("a table").table;
        table
            .into_iter()
            .filter(|(key, _)| key.starts_with("finding."))
            .map(|(_, text)| text)
            .collect()
    }

    /// Restores a store on the third machine without a takeover, and checks its messages.
    async fn assert_restores(&self, store: &str, numbers: Range<u32>) {
        let mut options = RestoreOptions::default();
        options.store_id = store.parse().ok();
        let restored = self.restore_with(2, self.single(2), options).await.expect("a backup");
        assert_eq!(restored.missing_objects, 0);
        self.launch_tiering(2).await;
        self.assert_serves(2, numbers).await;
    }
}

#[test]
fn outdated_copy_forks_and_changes_no_object_of_production() {
    run(20, async |site| {
        let production = site.start_production().await;
        site.copy_disk(0, 1);
        site.send_all(0, 30..60).await;
        site.launch_tiering(1).await;
        site.assert_serves(1, 0..30).await;
        site.purge(1).await;
        site.sleep(70).await;
        let copy = site.store_id(1).await;
        assert_ne!(copy, production);
        let mut changes = site.bucket.changes();
        changes.retain(|change| change.client == site.node(1).ip() && !change.key.contains(&copy));
        assert_eq!(changes.len(), 0);
        assert_eq!(site.store_id(0).await, production);
        assert!(site.findings(0).await.contains(&format!("--store-id {copy}")));

        site.send_all(0, 60..61).await;
        // Production is idle for longer than a day.
        for at in 0..2 {
            sim::fault::clock::jump(&site.control, &site.node(at), 25 * 3_600_000);
        }
        site.sleep(70).await;
        let refusal = site.delete_history(1, &production, false).await.expect_err("it is in use");
        assert!(refusal.contains("may still use it"), "{refusal}");
        site.delete_history(0, &production, true).await.expect_err("it is the broker's own store");
        site.control.kill(&site.node(1));
        site.delete_history(0, &copy, true).await.expect("no history depends on the copy");
        assert_eq!(site.keys(&copy), site.keys("/superseded"));
        assert_eq!(site.findings(0).await, "");
        site.assert_serves(0, 0..61).await;
    });
}

#[test]
fn copy_of_an_idle_store_forks_and_lifts_its_fence() {
    run(21, async |site| {
        let production = site.start_production().await;
        site.sleep(300).await;
        site.copy_disk(0, 1);
        site.control.pause(&site.node(0));
        site.launch_tiering(1).await;
        assert_eq!(site.store_id(1).await, production, "the bucket is a prefix of both logs");
        site.purge(1).await;
        site.control.resume(&site.node(0));
        site.sleep(70).await;
        assert_ne!(site.store_id(1).await, production);
        assert_eq!(site.store_id(0).await, production);
        site.send_all(0, 30..50).await;
        site.assert_serves(0, 0..50).await;
        site.assert_restores(&production, 0..50).await;
    });
}

#[test]
fn copy_that_starts_first_keeps_the_packs_of_production() {
    run(22, async |site| {
        let original = site.start_production().await;
        site.control.kill(&site.node(0));
        site.copy_disk(0, 1);
        site.launch_tiering(1).await;
        site.purge(1).await;
        assert_eq!(site.store_id(1).await, original);
        site.launch_tiering(0).await;
        site.sleep(70).await;
        assert_eq!(site.report(0, true).await.missing_count, Some(0));

        // Production takes over the packs, and deletes them only when they are unused.
        site.control.kill(&site.node(1));
        site.sleep(25).await;
        site.delete_history(0, &original, true).await.expect("the copy has stopped");
        site.sleep(70).await;
        site.assert_serves(0, 0..30).await;
        site.purge(0).await;
        site.sleep(70).await;
        assert_eq!(site.keys("/segments/"), [""; 0]);
    });
}

#[test]
fn lossy_promotion_reports_and_keeps_the_longer_backup() {
    run(23, async |site| {
        let config = |at| tiering(site.with_tier(site.replica(at)));
        site.launch(0, BrokerConfig { role: Role::AsyncMaster, ..config(0) }).await;
        site.launch(1, config(1)).await;
        site.send_all(0, 0..30).await;
        site.control.kill(&site.node(1));
        site.send_all(0, 30..60).await;
        let lost = site.store_id(0).await;
        site.control.kill(&site.node(0));
        site.relaunch(1, config(1)).await;
        let body = site.command(1, RequestCode::GET_BACKUP_END).await.expect("a slave responds");
        let report = TierReport::decode(&body).expect("a report");
        assert!(report.backed_up_to > Some(report.log_end), "{report:?}");
        site.promote(1).await;
        site.sleep(70).await;
        assert_eq!(site.await_backup(1).await.other_histories, Some(vec![lost.clone()]));
        site.assert_restores(&lost, 0..60).await;
        let refusal = site.delete_history(1, &lost, true).await.expect_err("the drill needs it");
        assert!(refusal.contains("reads the packs"), "{refusal}");
    });
}

#[test]
fn restarts_and_lossless_promotions_keep_the_store_id() {
    run(24, async |site| {
        let config = |at| tiering(site.with_tier(site.replica(at)));
        site.launch(0, config(0)).await;
        site.launch(1, config(1)).await;
        site.send_all(0, 0..30).await;
        let store = site.store_id(0).await;
        for _ in 0..3 {
            site.relaunch(0, config(0)).await;
            site.sleep(5).await;
        }
        site.control.kill(&site.node(0));
        site.promote(1).await;
        site.sleep(20).await;
        site.relaunch(0, config(0)).await;
        site.sleep(30).await;
        assert_eq!(site.store_id(1).await, store);
        // A killed master hands nothing over, so its slave cannot rule out a loss.
        site.command(1, RequestCode::END_LOST_TAIL).await.expect("the loss is recorded");
        assert_eq!(site.findings(1).await, "");
    });
}

#[test]
fn new_store_rejects_sends_until_an_operator_starts_a_new_history() {
    run(25, async |site| {
        let lost = site.start_production().await;
        site.command(0, RequestCode::START_TIER_HISTORY).await.expect_err("there is no conflict");
        site.wipe(0);
        site.sleep(1).await;
        let changes = site.bucket.changes().len();
        for _ in 0..2 {
            site.launch_tiering(0).await;
            let remark = site.try_send(0, 0, "rejected").await.remark;
            // `Finding::needs_restore` recognises this command.
            assert!(remark.contains("hotfire store restore"), "{remark}");
            assert!(remark.contains("new-history"), "{remark}");
        }
        assert!(site.findings(0).await.contains("tier-conflict"));
        assert_eq!(site.bucket.changes().len(), changes);
        site.command(0, RequestCode::START_TIER_HISTORY).await.expect("the store is new");
        assert_eq!(site.try_send(0, 0, "first").await.queue_offset(), 0);
        site.sleep(70).await;
        site.assert_restores(&lost, 0..30).await;
    });
}

#[test]
fn broker_that_has_lost_its_store_may_not_join() {
    run(25, async |site| {
        site.start_production().await;
        site.wipe(0);
        let config = BrokerConfig { namesrv: site.replica(0).namesrv, ..site.single(0) };
        site.launch(0, config.clone()).await;
        let node = site.control.node("client");
        let runtime = site.control.runtime(&node);
        let planning = async move {
            let client = Client::start(&runtime, ClientConfig::new(config.namesrv));
            client.admin().plan_join(&config.name, false).await.err()
        };
        let error = site.control.on(&node, planning).await.expect("the client is running");
        assert!(matches!(error, Some(ScalingError::NeedsRestore(_))), "{error:?}");
    });
}

#[test]
fn synchronous_master_confirms_no_new_history_and_deletes_none_without_a_slave() {
    run(25, async |site| {
        let lost = site.start_production().await;
        site.wipe(0);
        let ha_listen = site.replica(0).ha_listen;
        site.launch(0, BrokerConfig { role: Role::SyncMaster, ha_listen, ..site.single(0) }).await;
        let remark = site.command(0, RequestCode::START_TIER_HISTORY).await.unwrap_err();
        assert!(remark.contains("stored only on this broker"), "{remark}");
        assert_ne!(site.store_id(0).await, lost);

        let objects = site.keys(&lost);
        let remark = site.delete_history(0, &lost, true).await.unwrap_err();
        assert!(remark.contains("nothing was deleted"), "{remark}");
        assert_eq!(site.keys(&lost), objects);
    });
}

#[test]
fn new_store_accepts_sends_while_the_bucket_hangs() {
    run(26, async |site| {
        site.bucket.inject(BucketFault::Hang, 1.0);
        site.launch_tiering(0).await;
        site.send_all(0, 0..30).await;
        assert_eq!(site.report(0, false).await.log_start, 0);
    });
}

#[test]
fn fenced_leader_releases_nothing_until_it_starts_a_new_history() {
    run(27, async |site| {
        site.start_production().await;
        site.restore_on(1, true).await.expect("the backup is complete");
        site.launch_tiering(1).await;
        site.sleep(10).await;
        let log_start = site.report(0, false).await.log_start;
        site.send_all(0, 30..60).await;
        site.sleep(70).await;
        assert_eq!(site.report(0, false).await.log_start, log_start);
        assert!(site.findings(0).await.contains("tier-conflict"));
        let successor = site.store_id(1).await;
        let refusal = site.delete_history(0, &successor, true).await.expect_err("a fenced leader");
        assert!(refusal.contains("may not delete objects"), "{refusal}");
        site.command(0, RequestCode::START_TIER_HISTORY).await.expect("the leader is fenced");
        site.purge(1).await;
        site.sleep(70).await;
        assert!(site.await_backup(0).await.log_start > log_start);
        site.assert_serves(0, 0..60).await;
    });
}

#[test]
fn segment_is_released_only_after_the_backup_has_its_manifest_entry() {
    run(28, async |site| {
        let mut config = tiering(site.single(0));
        config.properties.push(("tierUploadInterval".into(), "3600000".into()));
        site.launch(0, config).await;
        site.send_all(0, 0..30).await;
        let report = site.report(0, false).await;
        assert!(report.log_start > 0);
        site.wipe(0);
        site.assert_restores(&report.store_id.expect("an id"), 0..30).await;
    });
}

#[test]
fn renamed_broker_keeps_its_history_and_is_restored_under_its_new_names() {
    run(29, async |site| {
        let store = site.start_production().await;
        let renamed = |at| BrokerConfig {
            cluster: "Other".into(),
            name: "renamed".into(),
            ..tiering(site.single(at))
        };
        site.relaunch(0, renamed(0)).await;
        site.send_all(0, 30..60).await;
        site.assert_serves(0, 0..60).await;
        assert_eq!(site.store_id(0).await, store);
        site.wipe(0);
        site.launch(0, renamed(0)).await;
        assert!(site.try_send(0, 0, "rejected").await.remark.contains("store restore"));
        site.restore_with(1, renamed(1), RestoreOptions::default()).await.expect("a backup");
        site.launch(1, renamed(1)).await;
        site.assert_serves(1, 0..60).await;
    });
}

#[test]
fn restore_counts_the_missing_packs() {
    run(30, async |site| {
        site.start_production().await;
        site.bucket.lose(&site.keys("/pack-")[1]);
        assert_eq!(
            site.restore_on(1, false).await.expect("the log is complete").missing_objects,
            1
        );
    });
}

#[test]
fn restore_until_undoes_a_wrong_purge() {
    run(31, async |site| {
        let purged = site.start_production().await;
        site.send(0, &bodies(30..31)[0]).await;
        let before_purge_ms = site.control.now_true_ms();
        site.control.sleep(SECOND / 100).await;
        site.purge(0).await;
        // The newest head then includes the purge.
        site.send_all(0, 31..60).await;
        site.wipe(0);

        let mut options = RestoreOptions::default();
        options.take_over = true;
        options.until_ms = Some(before_purge_ms - 3_600_000);
        let refused = site.restore_with(1, site.single(1), options).await;
        assert!(matches!(refused, Err(RestoreError::TooEarly { .. })), "{refused:?}");
        options.until_ms = Some(before_purge_ms);
        let restored = site.restore_with(1, site.single(1), options).await.expect("an older head");
        assert!(restored.last_record_ms <= options.until_ms && restored.missing_objects == 0);
        let objects = site.keys(&purged);
        site.launch_tiering(1).await;
        site.sleep(70).await;
        site.assert_serves(1, 0..31).await;
        assert_eq!(site.keys(&purged), objects, "the later messages stay recoverable");

        site.delete_history(1, &purged, true).await.expect("the history is unused");
        site.sleep(70).await;
        assert_eq!(site.keys("/pack-").len(), 2);
        assert_eq!(site.report(1, true).await.missing_count, Some(0));
    });
}

#[test]
fn member_without_the_tier_is_reported_and_leaves_the_leadership_to_others() {
    run(32, async |site| {
        (0..3).for_each(|at| site.start(at, tiering(site.with_tier(site.member(at)))));
        site.lead(0).await;
        site.send_all(0, 0..30).await;
        // This member is the preferred leader.
        site.relaunch(0, site.member(0)).await;
        site.sleep(60).await;
        assert!(site.findings(0).await.contains("set tierUrl=s3://tier/test"));
        assert!(!site.status(0).await.leads);
        let leader = if site.status(1).await.leads { 1 } else { 2 };
        site.control.kill(&site.node(3 - leader));
        site.send_all(leader, 30..31).await;
        site.assert_serves(leader, 0..31).await;
    });
}

#[test]
fn detached_member_forks_once_and_keeps_the_packs_of_its_group() {
    for accepts_slaves in [false, true] {
        run(40, async move |site| {
            let member = |at| tiering(site.with_tier(site.member(at)));
            (0..3).for_each(|at| site.start(at, member(at)));
            site.lead(0).await;
            site.send_all(0, 0..30).await;
            let group = site.store_id(0).await;
            (0..3).for_each(|at| site.control.kill(&site.node(at)));

            let ha_listen = member(0).ha_listen.filter(|_| accepts_slaves);
            let detached = BrokerConfig { ha_listen, ..tiering(site.single(0)) };
            site.relaunch(0, detached.clone()).await;
            site.sleep(30).await;
            site.purge(0).await;
            site.sleep(70).await;
            let fork = site.store_id(0).await;
            site.relaunch(0, detached).await;
            site.sleep(30).await;
            assert_eq!(site.store_id(0).await, fork);
            site.control.kill(&site.node(0));

            for at in 1..3 {
                site.relaunch(at, member(at)).await;
            }
            site.sleep(30).await;
            let leader = if site.status(1).await.leads { 1 } else { 2 };
            site.assert_serves(leader, 0..30).await;
            assert_eq!(site.store_id(leader).await, group);
        });
    }
}

#[test]
fn leader_forks_if_a_stopped_copy_has_fenced_it() {
    run(33, async |site| {
        let original = site.start_production().await;
        site.copy_disk(0, 1);
        site.control.pause(&site.node(0));
        site.launch_tiering(1).await;
        assert_eq!(site.store_id(1).await, original);
        site.control.kill(&site.node(1));
        site.control.resume(&site.node(0));
        site.send_all(0, 30..50).await;
        site.assert_restores(&site.store_id(0).await, 0..50).await;
    });
}

#[test]
fn two_takeovers_delete_the_old_backup_but_not_their_shared_packs() {
    run(34, async |site| {
        let lost = site.start_production().await;
        site.wipe(0);
        let mut options = RestoreOptions::default();
        options.store_id = lost.parse().ok();
        options.take_over = true;
        for at in [1, 2] {
            site.restore_with(at, site.single(at), options).await.expect("a backup");
        }
        site.launch_tiering(2).await;
        site.purge(2).await;
        site.sleep(70).await;
        assert_eq!(site.keys(&format!("{lost}/log/")), [""; 0]);
        site.launch_tiering(1).await;
        site.assert_serves(1, 0..30).await;
    });
}

#[test]
fn leader_with_the_wrong_endpoint_uploads_and_releases_nothing() {
    run(35, async |site| {
        site.start_production().await;
        let log_start = site.report(0, false).await.log_start;
        let staging = sim::Bucket::start(&site.control, &site.node(1));
        let mut config = tiering(site.single(0));
        config.properties.push(("tierEndpoint".into(), staging.endpoint()));
        site.relaunch(0, config).await;
        site.send_all(0, 30..60).await;
        let report = site.report(0, false).await;
        assert!(report.error.is_some_and(|error| error.contains("tierEndpoint")));
        assert_eq!((report.log_start, staging.objects().len()), (log_start, 0));
    });
}
