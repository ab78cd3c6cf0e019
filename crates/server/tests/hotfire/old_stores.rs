//! Opens stores that older versions wrote, and verifies their contents with the current binary.
//!
//! `ci/old-stores/README.md` describes the stores.

use std::fs;
use std::io::Write;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use hotfire_client::{Client, PopConsumer, PopOptions, Subscription};
use serde_json::{Value, json};

use crate::old_bucket;

/// The settings that the stores were written with. Retention is 100 years, so nothing expires.
const SETTINGS: [&str; 11] = [
    "brokerName=broker-a",
    "flushDiskType=SYNC_FLUSH",
    "mappedFileSizeCommitLog=65536",
    "mappedFileSizeConsumeQueue=2000",
    "maxHashSlotNum=256",
    "maxIndexNum=1024",
    "fileReservedTime=876000",
    "diskSpaceWarningLevelRatio=0.99",
    "cleanFileForciblyEnable=false",
    "metricsExporterType=DISABLE",
    "vipPortEnable=false",
];

const MEMBERS: [&str; 3] = ["n0", "n1", "n2"];

/// Bounds every wait, so that missing data fails a test instead of hanging it.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Unpacks the archive of a fixture into a new directory.
fn unpack_fixture(name: &str) -> tempfile::TempDir {
    let archive = format!("{}/../../ci/old-stores/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let dir = tempfile::tempdir().unwrap();
    let status = Command::new("tar").args(["-xzmf", &archive]).current_dir(&dir).status();
    assert!(status.expect("tar is installed").success(), "failed to unpack {archive}");
    dir
}

fn read_json(path: &Path) -> Value {
    serde_json::from_slice(&fs::read(path).unwrap()).unwrap()
}

/// Returns a free loopback address. Members must know each other's ports in advance, so port 0 is
/// not an option. The ports lie below the ephemeral range and below the range of `cargo xtask`.
fn free_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let next = || std::process::id() % 80 * 100 + NEXT.fetch_add(1, Ordering::Relaxed) % 1_000;
    let candidates = std::iter::repeat_with(|| format!("127.0.0.1:{}", 11_000 + next()));
    candidates.take(1_000).find(|address| TcpListener::bind(address).is_ok()).unwrap()
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(start.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// A `hotfire` process that is killed when it is dropped.
struct Process(Child);

impl Process {
    fn spawn(arguments: &[&str], stdout: impl Into<Stdio>) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_hotfire"));
        command.args(arguments).env_remove("NAMESRV_ADDR").stdin(Stdio::piped()).stdout(stdout);
        Self(command.spawn().unwrap())
    }

    fn succeeds(&mut self, what: &str) -> bool {
        wait_for(what, || self.0.try_wait().unwrap()).success()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // These calls fail if the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A name server and the brokers that serve the copy of a fixture.
struct Cluster {
    namesrv: String,
    /// The name server, followed by the brokers.
    servers: Vec<Process>,
}

impl Cluster {
    /// Starts one broker on `dir/store`.
    fn single(dir: &Path) -> Self {
        Self::start(dir, &[("store", Vec::new())])
    }

    /// Starts a replica group on `dir/n0`, `dir/n1` and `dir/n2`, with new ports.
    fn group(dir: &Path) -> Self {
        let addresses = MEMBERS.map(|_| free_address());
        relocate_members(dir, &addresses);
        let peers = MEMBERS.iter().zip(&addresses).map(|(id, address)| format!("{id}-{address}"));
        let peers = format!("dLegerPeers={}", peers.collect::<Vec<_>>().join(";"));
        let settings = |id| {
            vec!["enableDLegerCommitLog=true".into(), peers.clone(), format!("dLegerSelfId={id}")]
        };
        Self::start(dir, &MEMBERS.map(|id| (id, settings(id))))
    }

    /// Starts one broker on `dir/store` and `dir/bucket`.
    fn tiered(dir: &Path) -> Self {
        Self::start(dir, &[("store", start_bucket(dir))])
    }

    /// Restores a store from `dir/bucket`, and starts one broker on that store.
    fn restored(dir: &Path) -> Self {
        let tier = start_bucket(dir);
        let data = format!("--data={}", dir.join("restored").display());
        let mut arguments = vec!["store", "restore", "--take-over", &data];
        let settings = SETTINGS.into_iter().chain(tier.iter().map(String::as_str));
        arguments.extend(settings.flat_map(|setting| ["--set", setting]));
        assert!(Process::spawn(&arguments, Stdio::null()).succeeds("the restore"));
        Self::start(dir, &[("restored", tier)])
    }

    /// Starts a broker for each store name and extra settings, and waits until all have registered.
    /// The broker of a crashed store also crashes during its migration.
    fn start(dir: &Path, brokers: &[(&str, Vec<String>)]) -> Self {
        let namesrv = free_address();
        let data = |name: &str| format!("--data={}", dir.join(name).display());
        let arguments = ["namesrv", "--listen", &namesrv, &data("namesrv")];
        let mut cluster =
            Self { servers: vec![Process::spawn(&arguments, Stdio::null())], namesrv };
        wait_for("the name server", || std::net::TcpStream::connect(&cluster.namesrv).ok());
        for (store, extra) in brokers {
            let (listen, data) = (free_address(), data(store));
            let mut arguments = vec!["broker", "-n", &cluster.namesrv, "--listen", &listen, &data];
            let settings = SETTINGS.into_iter().chain(extra.iter().map(String::as_str));
            arguments.extend(settings.flat_map(|setting| ["--set", setting]));
            if dir.join(store).join("abort").exists() {
                interrupt_migration(&dir.join(store), &arguments);
            }
            cluster.servers.push(Process::spawn(&arguments, Stdio::null()));
        }
        wait_for("a leader and all followers to register", || {
            for server in &mut cluster.servers {
                assert_eq!(server.0.try_wait().unwrap(), None, "a server exited during startup");
            }
            let listed = parse_lines(&cluster.try_run("cluster --json", "")?);
            let has_leader = listed.iter().any(|it| it["id"] == 0 && it["error"].is_null());
            (has_leader && listed.len() == brokers.len()).then_some(())
        });
        cluster
    }

    /// Runs a subcommand with `input` on stdin. Returns its stdout, or `None` if it fails.
    fn try_run(&self, command: &str, input: &str) -> Option<String> {
        let arguments: Vec<&str> = command.split(' ').chain(["-n", &self.namesrv]).collect();
        let stdout = tempfile::NamedTempFile::new().unwrap();
        let mut process = Process::spawn(&arguments, stdout.reopen().unwrap());
        process.0.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        process.succeeds(command).then(|| fs::read_to_string(stdout.path()).unwrap())
    }

    fn run(&self, command: &str, input: &str) -> String {
        self.try_run(command, input).unwrap_or_else(|| panic!("`hotfire {command}` failed"))
    }

    /// Runs a subcommand with `--json`, and returns the objects that it prints.
    fn json(&self, command: &str) -> Vec<Value> {
        parse_lines(&self.run(&format!("{command} --json"), ""))
    }

    /// Runs a subcommand that prints messages, and returns them as sorted rows.
    fn rows(&self, command: &str) -> Vec<String> {
        let mut rows: Vec<String> = self.json(command).iter().map(to_row).collect();
        rows.sort();
        rows
    }

    /// Shuts all servers down gracefully, the name server last.
    fn stop(mut self) {
        for server in self.servers.iter_mut().rev() {
            let pid = server.0.id().to_string();
            assert!(Command::new("kill").args(["-TERM", &pid]).status().unwrap().success());
            assert!(server.succeeds("a graceful shutdown"));
        }
    }
}

/// Kills a broker at each stage of its store's migration: the first part, the manifest and the first export.
fn interrupt_migration(store: &Path, arguments: &[&str]) {
    let has_part = || fs::read_dir(store.join("state")).is_ok_and(|files| files.count() > 0);
    let has_manifest = || store.join("state/manifest").exists();
    let has_export = || {
        let text = fs::read_to_string(store.join("config/topics.json"));
        text.is_ok_and(|text| text.contains("generation"))
    };
    for is_reached in [&has_part as &dyn Fn() -> bool, &has_manifest, &has_export] {
        let mut broker = Process::spawn(arguments, Stdio::null());
        let start = Instant::now();
        while !is_reached() {
            assert_eq!(
                broker.0.try_wait().unwrap(),
                None,
                "the broker exited during the migration"
            );
            assert!(start.elapsed() < TIMEOUT, "timed out waiting for the migration");
            std::thread::sleep(Duration::from_micros(200));
        }
    }
}

/// Replaces the members' old addresses in a copied group, so that no member connects to a port that
/// now belongs to another process. Apart from its checksum, the rest of each file stays as written.
fn relocate_members(dir: &Path, addresses: &[String]) {
    let election = read_json(&dir.join("n0/election.json"));
    let members = election["decision"]["members"]["all"].as_object().unwrap();
    let paths =
        ["replication.json", "epochs.json"].map(|name| MEMBERS.map(|id| dir.join(id).join(name)));
    for path in paths.iter().flatten().filter(|path| path.exists()) {
        let mut text = fs::read_to_string(path).unwrap();
        for (member, address) in members.values().zip(addresses) {
            text = text.replace(member["address"].as_str().unwrap(), address);
        }
        if let Some((fields, _)) = text.split_once(",\"fileChecksum\"") {
            text = format!("{fields}}}");
        }
        fs::write(path, text).unwrap();
    }
}

fn parse_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Formats a message as a row of `messages.tsv`.
fn to_row(message: &Value) -> String {
    let cell = |name: &str| match (name, &message[name]) {
        // A query may identify the broker by its old address instead of its name.
        ("queue", Value::String(text)) => format!("broker-a:{}", text.rsplit(':').next().unwrap()),
        (_, Value::Null) => "-".to_owned(),
        (_, Value::String(text)) => text.clone(),
        (_, other) => other.to_string(),
    };
    let names = ["topic", "queue", "offset", "messageId", "offsetMessageId", "tag", "keys", "body"];
    names.map(cell).join("\t")
}

/// The rows of a fixture's `messages.tsv`.
struct Messages(String);

impl Messages {
    fn read(dir: &Path) -> Self {
        Self(fs::read_to_string(dir.join("messages.tsv")).unwrap())
    }

    fn of(&self, topic: &str) -> Vec<&str> {
        self.0.lines().filter(|row| row.split('\t').next() == Some(topic)).collect()
    }

    /// Verifies that `topic` starts with its `count` expected messages.
    fn verify_topic(&self, cluster: &Cluster, topic: &str, count: usize) {
        let command = format!("consume --topic {topic} --from first --max {count}");
        assert_eq!(cluster.rows(&command), self.of(topic), "messages of {topic}");
    }

    /// Verifies the queries by key and by `msgId`. An `offsetMsgId` contains the broker's old
    /// address, so it cannot be queried.
    fn verify_index(&self, cluster: &Cluster) {
        let has_key = |row: &&str| row.split(['\t', ' ']).any(|word| word == "order-7");
        let order: Vec<&str> = self.of("Orders").into_iter().filter(has_key).collect();
        assert_eq!(order.len(), 20);
        assert_eq!(cluster.rows("query --topic Orders --key order-7"), order);
        let id = order[0].split('\t').nth(3).unwrap();
        assert_eq!(cluster.rows(&format!("query --topic Orders --id {id}")), order[..1]);
    }

    /// Verifies that the group `billing` resumes at the `committed` offset of each queue.
    fn verify_resume(&self, cluster: &Cluster, committed: &[u64], remaining: usize) {
        let is_unconsumed = |row: &&str| {
            let cells: Vec<&str> = row.split('\t').collect();
            let queue: usize = cells[1].strip_prefix("broker-a:").unwrap().parse().unwrap();
            cells[2].parse::<u64>().unwrap() >= committed[queue]
        };
        let expected: Vec<&str> = self.of("Orders").into_iter().filter(is_unconsumed).collect();
        let command = format!("consume --topic Orders --group billing --max {remaining}");
        assert_eq!(cluster.rows(&command), expected, "unconsumed messages of `billing`");
    }
}

/// Verifies that every topic of the `store` of a fixture is unchanged in the fixture's copy `dir`.
fn verify_topic_configs(fixture: &str, store: &str, dir: &Path) {
    let topics = |root: &Path| {
        read_json(&root.join(store).join("config/topics.json"))["topicConfigTable"].take()
    };
    let current = topics(dir);
    let original = topics(unpack_fixture(fixture).path());
    for (name, topic) in original.as_object().unwrap() {
        assert_eq!(&current[name], topic, "topic {name}");
    }
}

/// Verifies that the two lists match in every field that `expected` has. Newer versions may add
/// fields, and a transaction's `checks` increases while the broker runs.
fn verify_fields(what: &str, found: &[Value], expected: &Value) {
    let expected = expected.as_array().unwrap();
    assert_eq!(found.len(), expected.len(), "{what}: {found:?}");
    for (found, expected) in found.iter().zip(expected) {
        for (name, value) in expected.as_object().unwrap().iter().filter(|it| it.0 != "checks") {
            assert_eq!(&found[name], value, "{what}: {name} of {found}");
        }
    }
}

/// Creates the file that a broker leaves behind when it does not shut down gracefully.
fn mark_as_crashed(store: &Path) {
    fs::write(store.join("abort"), "").unwrap();
}

fn verify_fcc0939(dir: &Path) {
    let (cluster, messages) = (Cluster::single(dir), Messages::read(dir));
    messages.verify_topic(&cluster, "Orders", 400);
    messages.verify_topic(&cluster, "Events", 200);
    messages.verify_index(&cluster);
    messages.verify_resume(&cluster, &[32, 38, 40, 40], 250);
    cluster.stop();
    verify_topic_configs("fcc0939", "store", dir);
}

/// Verifies a fixture against its manifest, and then completes some of its pending work.
fn verify_manifest(cluster: &Cluster, dir: &Path) {
    let (messages, manifest) = (Messages::read(dir), read_json(&dir.join("manifest.json")));
    let delayed = || {
        // In a replica group, the command lists each message again for each write name.
        let mut listed = cluster.json("delayed list");
        listed.retain(|message| message["broker"] == "broker-a");
        listed
    };
    for (topic, count) in [("Orders", 240), ("Payments", 1), ("Reminders", 1)] {
        messages.verify_topic(cluster, topic, count);
    }
    messages.verify_index(cluster);
    verify_fields("delayed messages", &delayed(), &manifest["delayed"]);
    verify_fields("transactions", &cluster.json("tx list"), &manifest["transactions"]);
    let mut queues = cluster.json("group show billing")[0]["queues"].as_array().unwrap().clone();
    queues.retain(|queue| queue["topic"] == "Orders");
    verify_fields("consumer offsets", &queues, &manifest["offsets"]);
    let committed: Vec<u64> = queues.iter().map(|it| it["committed"].as_u64().unwrap()).collect();
    messages.verify_resume(cluster, &committed, 150);

    let field =
        |list: &str, index: usize, name: &str| manifest[list][index][name].as_str().unwrap();
    cluster.run(&format!("tx rollback {}", field("transactions", 0, "messageId")), "");
    cluster.run(&format!("tx commit {}", field("transactions", 1, "messageId")), "");
    cluster.run(&format!("delayed cancel {}", field("delayed", 0, "recallHandle")), "");
    wait_for("the pending lists to shrink", || {
        (cluster.json("tx list").len() == 1 && delayed().len() == 2).then_some(())
    });
    // A new message marks the end of each topic, which shows that nothing else was delivered.
    let topics = [("Payments", "payment 1\npayment 2\nnew\n"), ("Reminders", "delivered\nnew\n")];
    for (topic, expected) in topics {
        cluster.run(&format!("produce --topic {topic}"), "new\n");
        let count = expected.lines().count();
        let command = format!("consume --topic {topic} --from first --max {count}");
        assert_eq!(cluster.run(&command, ""), expected);
    }
}

fn verify_56f54c8_single(dir: &Path) {
    let cluster = Cluster::single(dir);
    verify_manifest(&cluster, dir);
    cluster.stop();
    verify_topic_configs("56f54c8-single", "store", dir);
}

#[test]
fn fcc0939_store_is_intact() {
    verify_fcc0939(unpack_fixture("fcc0939").path());
}

#[test]
fn fcc0939_store_is_intact_after_crash_recovery() {
    let dir = unpack_fixture("fcc0939");
    mark_as_crashed(&dir.path().join("store"));
    verify_fcc0939(dir.path());
}

/// Only an old store has messages that exceed the shortest `fileReservedTime` of one hour.
#[test]
fn a_shorter_default_retention_reports_the_consumed_messages() {
    let dir = unpack_fixture("fcc0939");
    let cluster = Cluster::single(dir.path());
    for (hours, flag, is_loss) in
        [(900_000, "--dry-run", false), (1, "--dry-run", true), (1, "--json", true)]
    {
        let setting = format!("fileReservedTime={hours}");
        let output = crate::run(&["broker", "config", &setting, flag, "-n", &cluster.namesrv], "");
        let warnings = crate::error_of(&output);
        assert!(output.status.success(), "{warnings}");
        assert_eq!(warnings.contains(" consumed messages"), is_loss, "{setting}: {warnings}");
    }
}

#[test]
fn store_of_56f54c8_is_intact() {
    verify_56f54c8_single(unpack_fixture("56f54c8-single").path());
}

#[test]
fn store_of_56f54c8_is_intact_after_crash_recovery() {
    let dir = unpack_fixture("56f54c8-single");
    mark_as_crashed(&dir.path().join("store"));
    verify_56f54c8_single(dir.path());
}

#[test]
fn replica_group_of_56f54c8_elects_a_leader_and_is_intact() {
    let dir = unpack_fixture("56f54c8-group");
    let cluster = Cluster::group(dir.path());
    verify_manifest(&cluster, dir.path());
    cluster.stop();
    for id in MEMBERS {
        verify_topic_configs("56f54c8-group", id, dir.path());
    }
}

/// Verifies that the group `g` receives only the expired lease and the new messages of `Jobs`.
fn verify_leases(cluster: &Cluster) {
    let popped = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(cluster.namesrv.as_str()).unwrap();
        let consumer = PopConsumer::new(&client, "g").unwrap();
        consumer.pop(&Subscription::all("Jobs"), &PopOptions::default()).await.unwrap()
    });
    let popped = popped.iter().map(|it| (it.message.queue_offset.0, it.message.reconsume_times));
    assert_eq!(popped.collect::<Vec<_>>(), [(2, 1), (4, 0), (5, 0)]);
}

/// Verifies a fixture of 575dd3ab or later, including its POP leases and its expired queue.
fn verify_575dd3ab(cluster: Cluster, dir: &Path) {
    verify_manifest(&cluster, dir);
    verify_leases(&cluster);
    cluster.run("produce --topic Quiet", "new\n");
    assert_eq!(cluster.json("consume --topic Quiet --from first --max 1")[0]["offset"], 10);
    cluster.stop();
}

#[test]
fn store_of_575dd3ab_is_intact_with_and_without_crash_recovery() {
    for has_crashed in [false, true] {
        let dir = unpack_fixture("575dd3ab-single");
        if has_crashed {
            mark_as_crashed(&dir.path().join("store"));
        }
        verify_575dd3ab(Cluster::single(dir.path()), dir.path());
        verify_topic_configs("575dd3ab-single", "store", dir.path());
    }
}

#[test]
fn replica_group_of_575dd3ab_elects_a_leader_and_is_intact() {
    let dir = unpack_fixture("575dd3ab-group");
    verify_575dd3ab(Cluster::group(dir.path()), dir.path());
}

#[test]
fn store_of_ed714d92_is_intact_with_and_without_crash_recovery() {
    for has_crashed in [false, true] {
        let dir = unpack_fixture("ed714d92-single");
        if has_crashed {
            mark_as_crashed(&dir.path().join("store"));
        }
        verify_575dd3ab(Cluster::single(dir.path()), dir.path());
        verify_topic_configs("ed714d92-single", "store", dir.path());
    }
}

#[test]
fn replica_group_of_ed714d92_elects_a_leader_and_is_intact() {
    let dir = unpack_fixture("ed714d92-group");
    verify_575dd3ab(Cluster::group(dir.path()), dir.path());
}

/// Serves a fixture's bucket, and returns the settings of its broker.
fn start_bucket(dir: &Path) -> Vec<String> {
    let credentials = dir.join("credentials");
    fs::write(&credentials, "accessKey=fixture\nsecretKey=fixture\n").unwrap();
    vec![
        "tierUrl=s3://tier/test".to_owned(),
        format!("tierEndpoint=http://{}", old_bucket::serve(&dir.join("bucket"), None)),
        format!("tierCredentialsFile={}", credentials.display()),
    ]
}

/// Verifies a tiered fixture, whose topic `Quiet` is only in the bucket.
fn verify_tiered(cluster: Cluster, dir: &Path) {
    Messages::read(dir).verify_topic(&cluster, "Quiet", 10);
    verify_manifest(&cluster, dir);
    cluster.stop();
}

#[test]
fn tiered_store_of_ed714d92_reads_its_bucket() {
    let dir = unpack_fixture("ed714d92-tiered");
    verify_tiered(Cluster::tiered(dir.path()), dir.path());
}

#[test]
fn bucket_of_ed714d92_is_restored() {
    let dir = unpack_fixture("ed714d92-tiered");
    verify_tiered(Cluster::restored(dir.path()), dir.path());
}

/// Verifies the filters, the skip, the dead letters and the quota of a fixture of 132718b3 or later.
/// Call this first, because a filter without consumers expires two minutes after startup.
fn verify_132718b3_state(cluster: &Cluster) {
    let groups = cluster.json("group show mixed");
    let diagnosis = &groups[0]["diagnosis"];
    let filters = json!([{ "expression": "A" }, { "expression": "B" }]);
    verify_fields("filters", diagnosis["filters"].as_array().unwrap(), &filters);
    let mut skips = diagnosis["findings"].as_array().unwrap().clone();
    skips.retain(|finding| finding["kind"] == "messages-skipped");
    verify_fields("skips", &skips, &json!([{ "topic": "Mixed", "offset": 1 }]));
    let dead_letters =
        json!([{ "body": "job 0", "status": "retried" }, { "body": "job 2", "status": "new" }]);
    verify_fields("dead letters", &cluster.json("dlq list --group failing"), &dead_letters);
    let quotas = json!([{ "name": "Padding", "sendMessages": 1000 }]);
    verify_fields("quotas", &cluster.json("quota list"), &quotas);
}

/// Verifies the single broker of `version`, with and without crash recovery.
fn verify_single_fixture(version: &str, verify_state: fn(&Cluster)) {
    let fixture = format!("{version}-single");
    for has_crashed in [false, true] {
        let dir = unpack_fixture(&fixture);
        if has_crashed {
            mark_as_crashed(&dir.path().join("store"));
        }
        let cluster = Cluster::single(dir.path());
        verify_state(&cluster);
        verify_575dd3ab(cluster, dir.path());
        verify_topic_configs(&fixture, "store", dir.path());
    }
}

/// Verifies the replica group of `version`.
fn verify_group_fixture(version: &str, verify_state: fn(&Cluster)) {
    let dir = unpack_fixture(&format!("{version}-group"));
    let cluster = Cluster::group(dir.path());
    verify_state(&cluster);
    verify_575dd3ab(cluster, dir.path());
}

/// Verifies the tiered fixture of `version`, on the cluster that `start` returns.
fn verify_tiered_fixture(version: &str, start: fn(&Path) -> Cluster, verify_state: fn(&Cluster)) {
    let dir = unpack_fixture(&format!("{version}-tiered"));
    let cluster = start(dir.path());
    verify_state(&cluster);
    verify_leases(&cluster);
    verify_tiered(cluster, dir.path());
}

#[test]
fn store_of_132718b3_is_intact_with_and_without_crash_recovery() {
    verify_single_fixture("132718b3", verify_132718b3_state);
}

#[test]
fn replica_group_of_132718b3_elects_a_leader_and_is_intact() {
    verify_group_fixture("132718b3", verify_132718b3_state);
}

#[test]
fn tiered_store_of_132718b3_reads_its_bucket() {
    verify_tiered_fixture("132718b3", Cluster::tiered, verify_132718b3_state);
}

#[test]
fn bucket_of_132718b3_is_restored() {
    verify_tiered_fixture("132718b3", Cluster::restored, verify_132718b3_state);
}

/// Verifies the state of a fixture of fa7c9c41 or later, which also has a deferred range. The group has
/// committed an offset after the message with the tag `B`, so only that range can deliver it.
fn verify_fa7c9c41_state(cluster: &Cluster) {
    verify_132718b3_state(cluster);
    let groups = cluster.json("group show deferring");
    let mut queues = groups[0]["queues"].as_array().unwrap().clone();
    queues.retain(|queue| queue["topic"] == "Deferred");
    verify_fields("offsets of `deferring`", &queues, &json!([{ "committed": 3 }]));
    let command = "consume --topic Deferred --group deferring --tag B --max 1";
    assert_eq!(cluster.run(command, ""), "B\n");
}

#[test]
fn store_of_fa7c9c41_is_intact_with_and_without_crash_recovery() {
    verify_single_fixture("fa7c9c41", verify_fa7c9c41_state);
}

#[test]
fn replica_group_of_fa7c9c41_elects_a_leader_and_is_intact() {
    verify_group_fixture("fa7c9c41", verify_fa7c9c41_state);
}

#[test]
fn tiered_store_of_fa7c9c41_reads_its_bucket() {
    verify_tiered_fixture("fa7c9c41", Cluster::tiered, verify_fa7c9c41_state);
}

#[test]
fn bucket_of_fa7c9c41_is_restored() {
    verify_tiered_fixture("fa7c9c41", Cluster::restored, verify_fa7c9c41_state);
}

#[test]
fn store_of_0_5_0_is_intact_with_and_without_crash_recovery() {
    verify_single_fixture("0.5.0", verify_fa7c9c41_state);
}

#[test]
fn replica_group_of_0_5_0_elects_a_leader_and_is_intact() {
    verify_group_fixture("0.5.0", verify_fa7c9c41_state);
}

#[test]
fn tiered_store_of_0_5_0_reads_its_bucket() {
    verify_tiered_fixture("0.5.0", Cluster::tiered, verify_fa7c9c41_state);
}

#[test]
fn bucket_of_0_5_0_is_restored() {
    verify_tiered_fixture("0.5.0", Cluster::restored, verify_fa7c9c41_state);
}
