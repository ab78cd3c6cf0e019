//! Messages move to the bucket, and are read from there as if they were local.

mod copies;
mod replay;

use std::ops::Range;

use broker::{Broker, BrokerConfig};
use hotfire_client::{Client, ClientConfig, KeyQuery};
use message::record::decode_all;
use protocol::body::ConsumeStats;
use protocol::header::{
    ConsumerSendMsgBackRequestHeader, CreateTopicRequestHeader, DeleteTopicRequestHeader,
    GetConsumeStatsRequestHeader, GetMinOffsetRequestHeader, GetMinOffsetResponseHeader,
    PullMessageRequestHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
    SendMessageRequestHeader, ViewMessageRequestHeader,
};
use protocol::{CommandHeader, RemotingCommand, RequestCode, ResponseCode};
use sim::fault::{bit_rot, full_disk};
use sim::{Bucket, BucketFault};
use store::FlushMode;

use crate::failover::{self, Cluster};
use crate::scene::{
    self, Pulled, SECOND, Sent, TOPIC, commit_header, header_of, pull_header, send_header,
    send_request,
};
use crate::{pop, reset};

const BUSY: &str = "Busy";
const YEAR: &str = "365d";

/// Brokers that keep two seconds of their log, and their bucket.
struct Tiered {
    cluster: Cluster,
    bucket: Bucket,
}

fn run(seed: u64, scenario: impl AsyncFnOnce(Tiered)) {
    failover::run(seed, async |cluster| {
        let bucket = Bucket::start(&cluster.control, &cluster.control.node("bucket"));
        scenario(Tiered { cluster, bucket }).await;
    });
}

fn body(number: i64) -> String {
    format!("{number:<5000}")
}

fn bodies(numbers: Range<i64>) -> Vec<String> {
    numbers.map(body).collect()
}

fn retention_header(topic: &str, retention: &str) -> CreateTopicRequestHeader {
    CreateTopicRequestHeader {
        topic: topic.into(),
        read_queue_nums: 2,
        write_queue_nums: 2,
        perm: 6,
        topic_filter_type: "SINGLE_TAG".into(),
        attributes: Some(format!("+reserve.time={retention}")),
        ..Default::default()
    }
}

impl Tiered {
    /// Adds the tier to the configuration of a broker, and puts the credentials on its disk.
    fn configure(&self, at: usize, mut config: BrokerConfig) -> BrokerConfig {
        let (node, credentials) = (self.cluster.node(at), Bucket::CREDENTIALS.as_bytes());
        self.cluster.control.lay_file(&node, "credentials", credentials).expect("a path");
        let settings = [
            ("tierUrl", Bucket::URL),
            ("tierEndpoint", &self.bucket.endpoint()),
            ("tierCredentialsFile", "credentials"),
            ("tierLocalTime", "2000"),
            ("tierUploadInterval", "1000"),
            ("tierDeleteDelay", "10000"),
        ];
        config.properties.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
        (config.store.retention.interval_ms, config.flush_consumer_offset_interval_ms) = (500, 500);
        config
    }

    fn local_only(&self) -> BrokerConfig {
        let listen = format!("{}:10911", self.cluster.node(0).ip());
        BrokerConfig { listen, ..scene::config(FlushMode::Sync) }
    }

    /// Starts a single broker, or kills it and starts it with an empty cache.
    async fn restart(&self, config: BrokerConfig) {
        self.cluster.control.kill(&self.cluster.node(0));
        self.cluster.control.restart(&self.cluster.node(0));
        self.cluster.start(0, config);
        self.sleep(3).await;
    }

    async fn start_single(&self) {
        self.restart(self.configure(0, self.local_only())).await;
        self.set_retention(0, TOPIC, YEAR).await;
        self.set_retention(0, BUSY, "1s").await;
    }

    async fn start_group(&self) {
        (0..3).for_each(|at| self.cluster.start(at, self.configure(at, self.cluster.member(at))));
        self.cluster.lead(0).await;
        self.set_retention(0, TOPIC, YEAR).await;
        self.set_retention(0, BUSY, "1s").await;
    }

    async fn sleep(&self, seconds: u32) {
        self.cluster.control.sleep(seconds * SECOND).await;
    }

    async fn request(&self, at: usize, request: RemotingCommand) -> RemotingCommand {
        let address = format!("{}:10911", self.cluster.node(at).ip());
        let response = self.cluster.request_to(address, request, 5 * SECOND).await;
        response.expect("the broker responds within 5 s")
    }

    async fn succeed(
        &self,
        at: usize,
        code: RequestCode,
        header: &impl CommandHeader,
    ) -> RemotingCommand {
        let response = self.request(at, RemotingCommand::request(code, header)).await;
        assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{:?}", response.remark);
        response
    }

    async fn set_retention(&self, at: usize, topic: &str, retention: &str) {
        let header = retention_header(topic, retention);
        self.succeed(at, RequestCode::UPDATE_AND_CREATE_TOPIC, &header).await;
    }

    /// Sends messages to queue 0 of [`TOPIC`]. A segment has room for twelve of them.
    async fn send(&self, at: usize, numbers: Range<i64>) {
        for number in numbers {
            let properties = format!("KEYS\x01all key{number}\x02TAGS\x01tag{}", number / 10);
            let request = send_request(&send_header(&properties), &body(number));
            assert_eq!(Sent::of(self.request(at, request).await).queue_offset(), number);
        }
    }

    /// Closes `count` segments with messages of another topic, and waits for their release.
    async fn roll(&self, at: usize, topic: &str, count: usize) {
        let header =
            SendMessageRequestHeader { topic: topic.into(), queue_id: 1, ..send_header("") };
        for _ in 0..=count {
            let sent = Sent::of(self.request(at, send_request(&header, &"x".repeat(40_000))).await);
            assert_eq!(sent.code, ResponseCode::SUCCESS, "{}", sent.remark);
        }
        self.sleep(8).await;
    }

    async fn try_pull(&self, at: usize, header: &PullMessageRequestHeader) -> RemotingCommand {
        self.request(at, RemotingCommand::request(RequestCode::PULL_MESSAGE, header)).await
    }

    /// Returns all messages of a pull consumer that starts with `header` and is never moved.
    async fn consume(&self, at: usize, mut header: PullMessageRequestHeader) -> Vec<String> {
        let mut all = Vec::new();
        loop {
            let response = self.try_pull(at, &header).await;
            match response.response_code() {
                ResponseCode::PULL_NOT_FOUND => return all,
                ResponseCode::SUCCESS | ResponseCode::PULL_RETRY_IMMEDIATELY => {}
                code => panic!("{code} at {}: {:?}", header.queue_offset, response.remark),
            }
            let pulled = Pulled::of(response);
            all.extend(pulled.bodies());
            header.queue_offset = pulled.header.next_begin_offset;
        }
    }

    /// Returns the remark of a pull that must fail.
    async fn pull_error(&self, from: i64) -> String {
        let response = self.try_pull(0, &pull_header(from)).await;
        assert_eq!(response.response_code(), ResponseCode::SYSTEM_ERROR);
        response.remark.expect("an error has a remark")
    }

    async fn first_offset(&self) -> i64 {
        let header = GetMinOffsetRequestHeader { topic: TOPIC.into(), ..Default::default() };
        let response = self.succeed(0, RequestCode::GET_MIN_OFFSET, &header).await;
        header_of::<GetMinOffsetResponseHeader>(&response).offset
    }

    /// Fills a disk beyond the level at which sends are rejected.
    fn fill_disk(&self, at: usize) {
        let (control, node) = (&self.cluster.control, self.cluster.node(at));
        control.lay_file(&node, "ballast", &vec![1; 30_000_000]).expect("a path");
        full_disk::capacity(control, &node, 3_000_000_000 / 93);
    }

    fn has_first_segment(&self, at: usize) -> bool {
        self.cluster.files(at).contains_key("store/commitlog/00000000000000000000")
    }

    /// Returns the keys of the segment objects that end with `suffix`, oldest first.
    fn keys(&self, suffix: &str) -> Vec<String> {
        let keys = self.bucket.objects().into_keys();
        keys.filter(|key| key.contains("/segments/") && key.ends_with(suffix)).collect()
    }
}

#[test]
fn every_kind_of_read_finds_tiered_messages() {
    run(1, async |tiered| {
        tiered.start_single().await;
        tiered.send(0, 0..17).await;
        tiered.sleep(1).await;
        let between = tiered.cluster.control.now_true_ms() as i64 - 500;
        tiered.send(0, 17..40).await;
        tiered.roll(0, BUSY, 1).await;
        tiered.send(0, 40..42).await;
        assert!(!tiered.has_first_segment(0));
        tiered.restart(tiered.configure(0, tiered.local_only())).await;

        assert_eq!(tiered.first_offset().await, 0);
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..42));
        let tagged =
            PullMessageRequestHeader { subscription: Some("tag2".into()), ..pull_header(0) };
        assert_eq!(tiered.consume(0, tagged).await, bodies(20..30));
        for (boundary, timestamp, expected) in
            [("LOWER", between, 17), ("UPPER", between, 16), ("LOWER", 0, 0), ("UPPER", 0, 0)]
        {
            let (topic, boundary_type) = (TOPIC.into(), Some(boundary.into()));
            let header =
                SearchOffsetRequestHeader { topic, timestamp, boundary_type, ..Default::default() };
            let found = tiered.succeed(0, RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header).await;
            assert_eq!(header_of::<SearchOffsetResponseHeader>(&found).offset, expected);
        }

        let message = Pulled::of(tiered.try_pull(0, &pull_header(5)).await).messages.remove(0);
        let offset = message.physical_offset.0 as i64;
        let view = ViewMessageRequestHeader { offset, ..Default::default() };
        let found = tiered.succeed(0, RequestCode::VIEW_MESSAGE_BY_ID, &view).await;
        assert_eq!(decode_all(found.body).expect("a record"), [message]);
        let back = ConsumerSendMsgBackRequestHeader {
            offset,
            group: "Other".into(),
            ..Default::default()
        };
        tiered.succeed(0, RequestCode::CONSUMER_SEND_MSG_BACK, &back).await;

        tiered
            .succeed(0, RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &reset::to_time(between))
            .await;
        let header = protocol::header::PopMessageRequestHeader {
            queue_id: 0,
            max_msg_nums: 1,
            ..pop::header()
        };
        for deliveries in 0..2 {
            let popped = pop::popped(&tiered.succeed(0, RequestCode::POP_MESSAGE, &header).await);
            assert_eq!(pop::deliveries(&popped), [(body(17).as_str(), deliveries)]);
            tiered.sleep(11).await;
        }
    });
}

#[test]
fn transfer_ends_a_send_back_that_waits_for_the_bucket() {
    run(1, async |tiered| {
        tiered.start_group().await;
        tiered.send(0, 0..1).await;
        let message = Pulled::of(tiered.try_pull(0, &pull_header(0)).await).messages.remove(0);
        tiered.roll(0, BUSY, 2).await;
        assert!(!tiered.has_first_segment(0));
        tiered.bucket.inject(BucketFault::Hang, 1.0);
        let header = ConsumerSendMsgBackRequestHeader {
            offset: message.physical_offset.0 as i64,
            group: "CG".into(),
            ..Default::default()
        };
        let request = RemotingCommand::request(RequestCode::CONSUMER_SEND_MSG_BACK, &header);
        let transfer = async {
            tiered.cluster.control.sleep(SECOND / 10).await;
            tiered.cluster.promote(1).await;
        };
        // The client waits for 3 s, and an uninterrupted read waits for 4 s.
        let (response, ()) = tokio::join!(tiered.cluster.request(0, request), transfer);
        let remark = response.and_then(|it| it.remark).expect("the transfer ends the request");
        assert!(remark.ends_with(protocol::slow_bucket::REMARK_SUFFIX), "{remark}");
    });
}

#[test]
fn key_query_pages_through_more_indexes_than_one_request_reads() {
    run(2, async |tiered| {
        tiered.start_single().await;
        tiered.send(0, 0..2).await;
        tiered.roll(0, TOPIC, 36).await;
        tiered.send(0, 2..3).await;
        tiered.sleep(5).await;
        assert!(!tiered.has_first_segment(0) && tiered.keys("index").len() > 33);
        let (control, node) = (&tiered.cluster.control, tiered.cluster.control.node("client"));
        let runtime = control.runtime(&node);
        let found = control.on(&node, async move {
            let client = Client::start(&runtime, ClientConfig::new(vec!["namesrv:9876".into()]));
            let (topic, key, end_ms) = (TOPIC.into(), "all".into(), u64::MAX);
            let query =
                KeyQuery { topic, key, is_unique: false, count_max: 2, begin_ms: 0, end_ms };
            client.query_message(&query).await.expect("the query succeeds")
        });
        let found = found.await.expect("the node is running");
        assert_eq!(found.iter().map(|it| it.queue_offset.0).collect::<Vec<_>>(), [1, 2]);
    });
}

#[test]
fn query_by_id_finds_the_attempts_in_two_segments() {
    run(2, async |tiered| {
        tiered.start_single().await;
        for _ in 0..2 {
            tiered.request(0, send_request(&send_header("UNIQ_KEY\x01RETRIED"), "body")).await;
            tiered.roll(0, BUSY, 2).await;
        }
        assert!(!tiered.has_first_segment(0));
        let (control, node) = (&tiered.cluster.control, tiered.cluster.control.node("client"));
        let runtime = control.runtime(&node);
        let found = control.on(&node, async move {
            let client = Client::start(&runtime, ClientConfig::new(vec!["namesrv:9876".into()]));
            let (topic, key, end_ms) = (TOPIC.into(), "RETRIED".into(), i64::MAX.unsigned_abs());
            let query =
                KeyQuery { topic, key, is_unique: true, count_max: 32, begin_ms: 0, end_ms };
            client.query_message(&query).await.expect("the query succeeds")
        });
        let found = found.await.expect("the node is running");
        assert_eq!(Vec::from_iter(found.iter().map(|message| message.queue_offset.0)), [0, 1]);
    });
}

#[test]
fn failing_bucket_names_the_object_and_never_moves_a_consumer() {
    run(3, async |tiered| {
        tiered.start_single().await;
        tiered.send(0, 0..60).await;
        tiered.roll(0, BUSY, 1).await;
        tiered.send(0, 60..61).await;
        let commit = commit_header("CG", 5);
        tiered.succeed(0, RequestCode::UPDATE_CONSUMER_OFFSET, &commit).await;
        for fault in [BucketFault::Unavailable, BucketFault::Denied, BucketFault::Hang] {
            tiered.bucket.inject(fault, 1.0);
            assert!(tiered.pull_error(0).await.contains("/index"));
            assert_eq!(tiered.consume(0, pull_header(60)).await, bodies(60..61));
            let lag =
                GetConsumeStatsRequestHeader { consumer_group: "CG".into(), ..Default::default() };
            let stats = tiered.succeed(0, RequestCode::GET_CONSUME_STATS, &lag).await;
            assert_eq!(ConsumeStats::decode(&stats.body).expect("statistics").total_diff(), 56);
            tiered.bucket.inject(fault, 0.0);
        }

        // The search for any offset begins at the middle index.
        let (index, pack) = (tiered.keys("index").remove(2), tiered.keys("pack-0").remove(0));
        let index_bytes = tiered.bucket.lose(&index).expect("the index exists");
        let pack_bytes = tiered.bucket.objects()[&pack].clone();
        let mut changed = pack_bytes.to_vec();
        changed[2_000] ^= 1;
        tiered.bucket.replace(&pack, changed.into());
        tiered.restart(tiered.configure(0, tiered.local_only())).await;
        assert!(tiered.pull_error(0).await.contains(&pack));
        assert!(tiered.pull_error(30).await.contains(&index));
        assert_eq!(tiered.consume(0, pull_header(40)).await, bodies(40..61));
        tiered.sleep(30).await;
        tiered.bucket.replace(&index, index_bytes);
        tiered.bucket.replace(&pack, pack_bytes);
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..61));
    });
}

#[test]
fn full_disks_keep_unpacked_messages_until_the_bucket_returns() {
    run(4, async |tiered| {
        tiered.start_group().await;
        tiered.bucket.inject(BucketFault::Unavailable, 1.0);
        tiered.send(0, 0..30).await;
        (0..3).for_each(|at| tiered.fill_disk(at));
        tiered.sleep(20).await;
        assert_eq!([0, 1, 2].map(|at| tiered.has_first_segment(at)), [true; 3]);
        assert!(tiered.cluster.try_send(0, 0, "refused").await.remark.contains("[DISK]"));
        tiered.bucket.inject(BucketFault::Unavailable, 0.0);
        tiered.sleep(15).await;
        assert_eq!([0, 1, 2].map(|at| tiered.has_first_segment(at)), [false; 3]);
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..30));
    });
}

#[test]
fn leader_moves_segments_to_the_bucket_for_its_full_followers() {
    run(11, async |tiered| {
        for at in 0..3 {
            let mut config = tiered.configure(at, tiered.cluster.member(at));
            config.properties.retain(|(key, _)| key != "tierLocalTime");
            tiered.cluster.start(at, config);
        }
        tiered.cluster.lead(0).await;
        tiered.send(0, 0..30).await;
        tiered.sleep(3).await;
        assert_eq!(tiered.keys(""), [""; 0]);
        (1..3).for_each(|at| tiered.fill_disk(at));
        tiered.sleep(20).await;
        assert_eq!([0, 1, 2].map(|at| tiered.has_first_segment(at)), [false; 3]);
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..30));
    });
}

#[test]
fn lower_retention_releases_segments_while_the_bucket_is_down() {
    run(5, async |tiered| {
        tiered.start_single().await;
        tiered.bucket.inject(BucketFault::Unavailable, 1.0);
        tiered.send(0, 0..30).await;
        tiered.sleep(10).await;
        assert!(tiered.has_first_segment(0));
        tiered.set_retention(0, TOPIC, "1s").await;
        tiered.sleep(15).await;
        assert_eq!((tiered.has_first_segment(0), tiered.first_offset().await), (false, 30));
    });
}

#[test]
fn segment_is_packed_again_if_an_object_is_lost_or_a_retention_is_raised() {
    for damage in ["index", "pack-0", "retention"] {
        run(6, async |tiered| {
            tiered.start_single().await;
            let retention = if damage == "retention" { "2s" } else { YEAR };
            tiered.set_retention(0, TOPIC, retention).await;
            tiered.send(0, 0..13).await;
            tiered.sleep(1).await;
            match tiered.keys(damage).first() {
                Some(key) => _ = tiered.bucket.lose(key),
                None => assert_eq!((damage, tiered.keys("").len()), ("retention", 0)),
            }
            tiered.set_retention(0, TOPIC, YEAR).await;
            tiered.sleep(30).await;
            assert_eq!((tiered.has_first_segment(0), tiered.keys("").len()), (false, 2));
            assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..13));
        });
    }
}

#[test]
fn corrupt_queue_entry_keeps_no_message_out_of_its_pack() {
    run(1, async |tiered| {
        tiered.start_single().await;
        tiered.send(0, 0..10).await;
        tiered.sleep(5).await;
        // The log offset in the entry of message 7 now points far beyond the log.
        let path = format!("store/consumequeue/{TOPIC}/0/00000000000000000000");
        let (control, node) = (&tiered.cluster.control, tiered.cluster.node(0));
        assert!(bit_rot::flip(control, &node, &path, (7 * 20 + 1, 0)));
        tiered.roll(0, BUSY, 1).await;
        assert!(!tiered.has_first_segment(0));
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..10));
    });
}

#[test]
fn segment_stays_while_the_bucket_loses_its_uploads() {
    run(12, async |tiered| {
        tiered.start_single().await;
        tiered.bucket.inject(BucketFault::LostObject, 1.0);
        tiered.send(0, 0..13).await;
        tiered.sleep(15).await;
        assert!(tiered.has_first_segment(0));
        tiered.bucket.inject(BucketFault::LostObject, 0.0);
        tiered.sleep(15).await;
        assert!(!tiered.has_first_segment(0));
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..13));
    });
}

#[test]
fn empty_replica_serves_the_tier_after_it_becomes_the_leader() {
    run(7, async |tiered| {
        tiered.start_group().await;
        tiered.send(0, 0..30).await;
        tiered.roll(0, BUSY, 2).await;
        let mut files = tiered.cluster.files(1);
        files.retain(|path, _| path == "credentials");
        tiered.cluster.restore(1, &files, "store", tiered.configure(1, tiered.cluster.member(1)));
        // This replica must not take its objects for orphans.
        let config = tiered.configure(2, tiered.cluster.member(2));
        tiered.sleep(20).await;
        tiered.cluster.restore(2, &tiered.cluster.files(2), "/tier", config);
        for at in [1, 2] {
            tiered.cluster.lead(at).await;
            tiered.send(at, 29 + at as i64..30 + at as i64).await;
            tiered.sleep(25).await;
            assert_eq!(tiered.consume(at, pull_header(0)).await, bodies(0..30 + at as i64));
        }
    });
}

#[test]
fn idle_queue_stays_readable_after_a_replaced_replica_has_packed_segments() {
    run(17, async |tiered| {
        tiered.start_group().await;
        tiered.set_retention(0, "Other", YEAR).await;
        tiered.send(0, 0..5).await;
        tiered.roll(0, BUSY, 2).await;
        let mut files = tiered.cluster.files(1);
        files.retain(|path, _| path == "credentials");
        tiered.cluster.restore(1, &files, "store", tiered.configure(1, tiered.cluster.member(1)));
        tiered.cluster.lead(1).await;
        tiered.roll(1, "Other", 6).await;
        assert_eq!(tiered.consume(1, pull_header(0)).await, bodies(0..5));
    });
}

#[test]
fn unused_packs_and_orphans_are_deleted_after_the_delay() {
    run(8, async |tiered| {
        tiered.start_single().await;
        tiered.set_retention(0, "Month", "30d").await;
        tiered.send(0, 0..3).await;
        tiered.roll(0, "Month", 1).await;
        let all = tiered.keys("");
        assert_eq!(all.len(), 3, "an index, and a pack for each retention");
        let orphan = all[0].replace("/00000000000000000000-", "/00000000000000065536-");
        tiered.bucket.replace(&orphan, "orphan".into());
        tiered.set_retention(0, "Month", "1s").await;
        tiered.sleep(8).await;
        assert_eq!(tiered.keys("").len(), 4);
        tiered.sleep(20).await;
        assert_eq!(tiered.keys(""), [all[0].clone(), all[2].clone()]);
        assert_eq!(tiered.consume(0, pull_header(0)).await, bodies(0..3));

        let store = all[0].split_once("/segments/").expect("the key of a segment").0;
        tiered.bucket.replace(&format!("{store}/superseded"), "".into());
        let delete = DeleteTopicRequestHeader { topic: TOPIC.into() };
        tiered.succeed(0, RequestCode::DELETE_TOPIC_IN_BROKER, &delete).await;
        tiered.sleep(30).await;
        assert_eq!(tiered.keys("").len(), 2, "a fenced leader deletes nothing");
        tiered.bucket.lose(&format!("{store}/superseded"));
        tiered.restart(tiered.configure(0, tiered.local_only())).await;
        tiered.sleep(15).await;
        assert_eq!(tiered.keys(""), [""; 0]);
    });
}

#[test]
fn tiered_messages_expire_by_their_store_times() {
    run(9, async |tiered| {
        tiered.start_single().await;
        tiered.set_retention(0, TOPIC, "60s").await;
        tiered.send(0, 0..17).await;
        tiered.sleep(30).await;
        tiered.send(0, 17..30).await;
        tiered.roll(0, BUSY, 1).await;
        assert_eq!(tiered.first_offset().await, 0);
        tiered.sleep(25).await;
        let moved = Pulled::of(tiered.try_pull(0, &pull_header(0)).await);
        assert_eq!(
            (moved.code, moved.header.next_begin_offset),
            (ResponseCode::PULL_OFFSET_MOVED, 17)
        );
        assert_eq!(tiered.consume(0, pull_header(17)).await, bodies(17..30));
        tiered.sleep(45).await;
        assert_eq!((tiered.first_offset().await, tiered.keys("").len()), (30, 0));
    });
}

#[test]
fn partly_expired_block_keeps_its_pack_after_a_restart() {
    run(9, async |tiered| {
        tiered.start_single().await;
        tiered.set_retention(0, TOPIC, "60s").await;
        tiered.send(0, 0..17).await;
        tiered.sleep(30).await;
        tiered.send(0, 17..30).await;
        tiered.roll(0, BUSY, 1).await;
        tiered.sleep(25).await;
        assert_eq!(tiered.first_offset().await, 17);
        // The restart makes the leader check the index of the partly expired segment again.
        tiered.restart(tiered.configure(0, tiered.local_only())).await;
        tiered.sleep(15).await;
        assert_eq!(tiered.consume(0, pull_header(17)).await, bodies(17..30));
    });
}

#[test]
fn tier_can_be_added_to_an_old_store_but_not_removed() {
    run(10, async |tiered| {
        let mut old = tiered.local_only();
        (old.store.retention.reserved_ms, old.store.retention.hours) = (1_000, store::Hours::ALL);
        tiered.restart(old).await;
        tiered.send(0, 0..20).await;
        tiered.sleep(30).await;
        assert_eq!(tiered.first_offset().await, 12);
        tiered.start_single().await;
        tiered.roll(0, BUSY, 1).await;
        assert_eq!((tiered.first_offset().await, tiered.keys("index").len()), (12, 1));
        assert_eq!(tiered.consume(0, pull_header(12)).await, bodies(12..20));

        let mut moved = tiered.configure(0, tiered.local_only());
        let url = moved.properties.iter_mut().find(|(key, _)| key == "tierUrl");
        url.expect("the setting exists").1 = "s3://tier/other".into();
        let (control, node) = (&tiered.cluster.control, tiered.cluster.node(0));
        for config in [tiered.local_only(), moved] {
            control.kill(&node);
            control.restart(&node);
            let runtime = control.runtime(&node);
            let started =
                control.on(&node, async move { Broker::start(&runtime, config).await.err() });
            let error = started.await.flatten().expect("startup fails").to_string();
            assert!(error.contains("set tierUrl=s3://tier/test"), "{error}");
        }
    });
}

#[test]
fn pending_delayed_messages_are_copied_only_after_the_log_has_grown() {
    run(25, async |tiered| {
        tiered.start_single().await;
        let header = send_header("TIMER_DELAY_SEC\u{1}9000");
        for number in 0..30 {
            let response = tiered.request(0, send_request(&header, &body(number))).await;
            assert_eq!(response.response_code(), ResponseCode::SUCCESS);
        }
        tiered.sleep(40).await;
        let uploads = tiered.bucket.changes().into_iter().filter_map(|change| change.after);
        let uploaded: usize = uploads.map(|object| object.len()).sum();
        assert!((150_000..300_000).contains(&uploaded), "{uploaded} bytes were uploaded");
        tiered.roll(0, BUSY, 12).await;
        assert!(!tiered.has_first_segment(0));
    });
}

#[test]
fn retry_is_stored_once_although_its_original_is_older_than_the_local_time() {
    run(1, async |tiered| {
        let config = BrokerConfig { duplicate_window_ms: 120_000, ..tiered.local_only() };
        let config = tiered.configure(0, config);
        tiered.restart(config.clone()).await;
        let send = async |key: &str| {
            let request = send_request(&send_header(&format!("UNIQ_KEY\x01{key}")), &body(0));
            Sent::of(tiered.request(0, request).await).queue_offset()
        };
        for number in 0..40 {
            assert_eq!(send(&number.to_string()).await, number);
        }
        tiered.sleep(40).await;
        assert_eq!(send("0").await, 0);
        tiered.restart(config).await;
        assert_eq!(send("0").await, 0);
        tiered.sleep(150).await;
        let files = tiered.cluster.control.disk_image(&tiered.cluster.node(0)).cache;
        let first_segment = format!("commitlog/{:020}", 0);
        assert!(!files.keys().any(|path| path.ends_with(&first_segment)));
    });
}
