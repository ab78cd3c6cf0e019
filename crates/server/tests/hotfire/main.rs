//! End-to-end tests of the `hotfire` binary: its arguments, output and exit codes.

#![expect(clippy::disallowed_methods, reason = "end-to-end tests use real processes and files")]

mod administration;
mod apply;
mod chaos;
// Only Linux has more than one loopback address by default.
#[cfg(target_os = "linux")]
mod cluster_setup;
mod configuration;
mod container;
mod contexts;
mod conveniences;
mod gateway;
#[cfg(target_os = "linux")]
mod huge_pages;
mod limits;
mod messages;
mod no_simulator;
mod old_bucket;
mod old_stores;
mod reference;
mod results;
mod roles;
mod set_aside;
mod store_commands;
mod stuck_groups;
mod tier_check;
mod topic_copy;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};

use hotfire_client::{Client, ClientConfig, Producer, ProducerConfig};
use message::Message;
use runtime_tokio::TokioRuntime;

/// Returns a command that runs the binary under test.
fn hotfire() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_hotfire"));
    // The contexts of the developer must not direct a test to a real cluster.
    command
        .env_remove("NAMESRV_ADDR")
        .env_remove("HOTFIRE_CONTEXT")
        .env("XDG_CONFIG_HOME", env!("CARGO_TARGET_TMPDIR"));
    command
}

fn run(arguments: &[&str], input: &str) -> Output {
    let mut child = hotfire()
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

fn error_of(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn text_of(output: &Output) -> String {
    assert!(output.status.success(), "{}", error_of(output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A `hotfire standalone` process on free ports. It is killed when dropped.
struct Standalone {
    child: Child,
    namesrv: String,
    /// The startup banner.
    printed: String,
}

impl Standalone {
    fn start(data: &Path, more: &[&str]) -> Self {
        Self::start_with(hotfire(), data, more)
    }

    /// Starts the server with `command`, which must pass its further arguments to the binary.
    fn start_with(mut command: Command, data: &Path, more: &[&str]) -> Self {
        let mut child = command
            .args(["standalone", "--namesrv", "127.0.0.1:0", "--listen", "127.0.0.1:0", "--data"])
            .arg(data)
            .args(["--set", "mappedFileSizeCommitLog=4194304"])
            // A busy test machine must not trigger flow control.
            .args([
                "--set=brokerFastFailureEnable=false",
                "--set=osPageCacheBusyTimeOutMills=60000",
            ])
            .args(more)
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut printed = String::new();
        for line in BufReader::new(child.stdout.take().unwrap()).lines() {
            printed.push_str(&(line.unwrap() + "\n"));
            if printed.contains("Next, ") {
                break;
            }
        }
        let after = |label: &str| {
            let (_, rest) =
                printed.split_once(label).unwrap_or_else(|| panic!("no {label}: {printed}"));
            rest.split_whitespace().next().unwrap().to_owned()
        };
        Self { child, namesrv: after("name server"), printed }
    }

    fn produce(&self, topic: &str, input: &str) {
        let output = run(&["produce", "-n", &self.namesrv, "--topic", topic], input);
        text_of(&output);
    }

    /// Consumes the first `max` messages of the topic and returns their bodies.
    fn consume(&self, topic: &str, max: u64) -> Vec<String> {
        let max = max.to_string();
        let arguments =
            ["consume", "-n", &self.namesrv, "--topic", topic, "--from", "first", "--max", &max];
        text_of(&run(&arguments, "")).lines().map(str::to_owned).collect()
    }

    /// Runs a command line, whose words are separated by spaces, against this server.
    fn command(&self, line: &str, input: &str) -> Output {
        run(&line.split(' ').chain(["-n", &self.namesrv]).collect::<Vec<_>>(), input)
    }

    /// Asserts that a command line exits with code 1 and that its error contains `cause`.
    fn assert_fails(&self, line: &str, cause: &str) {
        let output = self.command(line, "");
        assert_eq!(output.status.code(), Some(1), "{line}: {}", error_of(&output));
        assert!(error_of(&output).contains(cause), "{line}: {}", error_of(&output));
    }

    /// Runs a command line that must succeed, and returns its standard output.
    fn text(&self, line: &str) -> String {
        text_of(&self.command(line, ""))
    }

    /// Runs a command line with `--json`, and returns the printed objects.
    fn json(&self, line: &str) -> Vec<serde_json::Value> {
        json_lines(&self.command(&format!("{line} --json"), ""))
    }

    fn signal(&self, name: &str) {
        let pid = self.child.id().to_string();
        assert!(Command::new("kill").args([name, &pid]).status().unwrap().success());
    }

    fn wait(&mut self) -> ExitStatus {
        self.child.wait().unwrap()
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn produced_lines_survive_a_graceful_restart() {
    let data = tempfile::tempdir().unwrap();
    let mut server = Standalone::start(data.path(), &[]);
    text_of(&server.command("produce -t demo --keep-empty", "one\ntwo\n\nthree\n"));
    assert_eq!(server.consume("demo", 4), ["one", "two", "", "three"], "in the order of the input");
    server.signal("-TERM");
    assert_eq!(server.wait().code(), Some(0), "SIGTERM causes a graceful shutdown");
    let server = Standalone::start(data.path(), &[]);
    assert_eq!(server.consume("demo", 4), ["one", "two", "", "three"]);
}

#[test]
fn standalone_prints_its_addresses_before_its_log() {
    let data = tempfile::tempdir().unwrap();
    let (reader, writer) = std::io::pipe().unwrap();
    let mut child = hotfire()
        .args(["standalone", "--namesrv", "127.0.0.1:0", "--listen", "127.0.0.1:0", "--data"])
        .arg(data.path())
        .args(["--set", "mappedFileSizeCommitLog=4194304"])
        .stdout(writer.try_clone().unwrap())
        .stderr(writer)
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    let first = lines.next().unwrap();
    let has_startup_log = lines.any(|line| line.contains("broker started"));
    child.kill().unwrap();
    child.wait().unwrap();
    // A busy machine can exceed the time for which the log is held.
    assert!(first.contains("is ready after") || first.contains("still starting"), "{first}");
    assert!(has_startup_log);
}

#[test]
fn standalone_suits_a_shared_disk_unless_its_limits_are_set() {
    for (setting, limit, deletes_early) in [
        ("traceOn=true", "0.99", "false"),
        ("diskSpaceWarningLevelRatio=0.90", "0.90", "false"),
        ("cleanFileForciblyEnable=true", "0.99", "true"),
        ("diskSpaceCleanForciblyRatio=0.85", "0.99", "true"),
    ] {
        let data = tempfile::tempdir().unwrap();
        let server = Standalone::start(data.path(), &[setting]);
        let settings = &server.json("broker config")[0]["settings"];
        assert_eq!(settings["diskSpaceWarningLevelRatio"], limit, "{setting}");
        assert_eq!(settings["cleanFileForciblyEnable"], deletes_early, "{setting}");
    }
}

#[test]
fn console_bind_failure_does_not_stop_the_broker() {
    let data = tempfile::tempdir().unwrap();
    let holder = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap().to_string();
    let server = Standalone::start(data.path(), &["--console", &taken]);
    assert!(server.printed.contains("console      none: "), "{}", server.printed);
    assert!(server.printed.contains("--console"), "{}", server.printed);
    server.produce("demo", "one\n");
    assert_eq!(server.consume("demo", 1), ["one"]);
    drop((server, holder));
    let server = Standalone::start(data.path(), &["--console", "off"]);
    assert!(server.printed.contains("console      none\n"), "{}", server.printed);
    drop(server);
    let server = Standalone::start(data.path(), &["--console", "127.0.0.1:0"]);
    assert!(server.printed.contains("console      http://127.0.0.1:"), "{}", server.printed);
}

#[test]
fn sync_flush_messages_survive_sigkill() {
    let data = tempfile::tempdir().unwrap();
    let sync = ["--set", "flushDiskType=SYNC_FLUSH"];
    let mut server = Standalone::start(data.path(), &sync);
    let lines: Vec<String> = (1000..1200).map(|number| format!("line {number}")).collect();
    server.produce("demo", &lines.join("\n"));
    server.signal("-KILL");
    assert!(!server.wait().success());
    let server = Standalone::start(data.path(), &sync);
    assert_eq!(server.consume("demo", 200), lines);
}

#[test]
fn signal_during_startup_shuts_down_gracefully() {
    for signal in ["-TERM", "-INT", "-HUP"] {
        // Under `nohup`, the server inherits the ignored SIGHUP and does not react to it.
        if signal == "-HUP" && is_hangup_ignored() {
            continue;
        }
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("store");
        let mut child = hotfire()
            .args(["standalone", "--namesrv", "127.0.0.1:0", "--listen", "127.0.0.1:0", "--data"])
            .arg(&data)
            .args(["--set", "mappedFileSizeCommitLog=4194304"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        // Wait for the server's first write. From then on, an unhandled signal would leave an
        // unclean store.
        while !data.exists() {
            assert_eq!(child.try_wait().unwrap(), None, "the server exited before writing a file");
            std::thread::yield_now();
        }
        let pid = child.id().to_string();
        assert!(Command::new("kill").args([signal, &pid]).status().unwrap().success());
        assert_eq!(child.wait().unwrap().code(), Some(0), "{signal}");
        assert!(!data.join("abort").exists(), "{signal}: the store is not closed");
    }
}

/// Returns true if this process, and therefore its children, ignore SIGHUP.
fn is_hangup_ignored() -> bool {
    Command::new("sh").args(["-c", "kill -HUP $$"]).status().unwrap().success()
}

#[test]
fn unusable_address_fails_startup_before_any_write() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap().to_string();
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("store");
    let on = ["standalone", "--data", data.to_str().unwrap()];
    for (addresses, code, cause) in [
        (["--namesrv", &taken, "--listen", "127.0.0.1:0"], 1, &taken[..]),
        (["--namesrv", "127.0.0.1:0", "--listen", "127.0.0.1"], 2, "has no port"),
        (["--namesrv", "127.0.0.1:0", "--set", "brokerIP1=a:1"], 2, "without a port"),
    ] {
        let output = run(&[&on[..], &addresses[..]].concat(), "");
        assert_eq!(output.status.code(), Some(code), "{}", error_of(&output));
        assert!(error_of(&output).contains(cause), "{}", error_of(&output));
        assert!(!data.exists(), "{addresses:?} created the store directory");
    }
}

#[test]
fn name_servers_with_a_comma_between_them_are_refused() {
    let output = run(&["broker", "-n", "127.0.0.1:1,127.0.0.1:2"], "");
    assert_eq!(output.status.code(), Some(2));
    assert!(
        error_of(&output).contains("separate addresses with semicolons"),
        "{}",
        error_of(&output)
    );
}

#[test]
fn consumer_group_resumes_at_its_committed_offsets() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.produce("demo", "a\nb\nc\nd\n");
    let consume = |max: &str| {
        let mut arguments = vec!["consume", "-n", &server.namesrv, "--topic", "demo"];
        arguments.extend(["--group", "readers", "--from", "first", "--max", max]);
        text_of(&run(&arguments, "")).lines().map(str::to_owned).collect::<Vec<_>>()
    };
    let mut seen = consume("3");
    assert_eq!(seen.len(), 3);
    seen.extend(consume("1"));
    seen.sort();
    assert_eq!(seen, ["a", "b", "c", "d"]);
}

#[test]
fn keys_and_tags_are_carried_and_tags_are_selected() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    for tag in ["red", "green"] {
        let arguments = ["produce", "-n", &server.namesrv, "-t", "demo", "--tag", tag];
        text_of(&run(&[&arguments[..], &["--key", "k1", "--key", "k2"]].concat(), tag));
    }
    let mut arguments = vec!["consume", "-n", &server.namesrv, "--topic", "demo", "--json"];
    arguments.extend(["--from", "first", "--tag", "green||blue", "--max", "1"]);
    let printed: serde_json::Value = serde_json::from_str(&text_of(&run(&arguments, ""))).unwrap();
    assert_eq!(printed["body"], "green");
    assert_eq!(printed["tag"], "green");
    assert_eq!(printed["keys"], "k1 k2");
}

#[test]
fn messages_are_found_by_key_and_by_id() {
    let dir = tempfile::tempdir().unwrap();
    let server = Standalone::start(dir.path(), &[]);
    let on = ["-n", server.namesrv.as_str(), "--topic", "Orders"];
    let produce = [&["produce", "--key", "o-17", "--key", "north", "--tag", "Paid"], &on[..]];
    text_of(&run(&produce.concat(), "seventeen\n"));
    text_of(&run(&[&["produce", "--key", "o-18"], &on[..]].concat(), "eighteen\n"));
    let by = |more: &[&str]| run(&[&["query"], &on[..], more].concat(), "");
    // Retry, because messages are indexed shortly after they are acknowledged.
    let mut tries = (0..100).map(|_| by(&["--key", "o-17", "--json"]));
    let found = text_of(&tries.find(|output| output.status.success()).expect("the key is indexed"));
    let found: serde_json::Value = serde_json::from_str(found.trim()).unwrap();
    assert_eq!((&found["body"], &found["tag"]), (&"seventeen".into(), &"Paid".into()));
    let table = text_of(&by(&["--id", found["messageId"].as_str().unwrap()]));
    let lines: Vec<&str> = table.lines().collect();
    assert!(lines.len() == 2 && lines[0].starts_with("STORED"), "{table}");
    assert!(lines[1].contains("o-17 north") && lines[1].ends_with("seventeen"), "{table}");
    let offset_id = found["offsetMessageId"].as_str().unwrap();
    assert_eq!(text_of(&by(&["--id", offset_id])), table);
    let none = by(&["--key", "o-19"]);
    assert_eq!(none.status.code(), Some(1));
    assert!(error_of(&none).contains("no matching message found in Orders"), "{}", error_of(&none));
}

#[test]
fn a_delayed_message_is_listed_and_cancelled() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let on = ["-n", server.namesrv.as_str(), "-t", "demo"];
    text_of(&run(&[&["produce", "--delay", "1h", "--key", "k"], &on[..]].concat(), "later\n"));
    let list = |more: &[&str]| -> Vec<serde_json::Value> {
        let text = text_of(&run(&[&["delayed", "list", "--json"], &on[..], more].concat(), ""));
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    // Retry, because delayed messages are scheduled shortly after they are acknowledged.
    let mut lists = (0..100).map(|_| list(&[]));
    let waiting = lists.find(|list| !list.is_empty()).expect("the message is pending");
    assert_eq!((waiting.len(), &waiting[0]["keys"]), (1, &"k".into()));
    assert_eq!(list(&["--from", "9999-01-01"]).len(), 0, "the message is due earlier");
    let id = waiting[0]["messageId"].as_str().unwrap();
    let cancelled = run(&[&["delayed", "cancel"], &on[..], &[id, "other"]].concat(), "");
    assert_eq!(cancelled.status.code(), Some(1));
    assert_eq!(String::from_utf8_lossy(&cancelled.stdout), format!("cancelled {id}\n"));
    let error = error_of(&cancelled);
    assert!(error.contains("no pending delayed message has the ID other"), "{error}");
    let mut lists = (0..100).map(|_| list(&[]));
    assert!(lists.any(|list| list.is_empty()), "the message is no longer pending");
}

#[test]
fn dead_letter_is_listed_retried_and_resent() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let threads = tokio::runtime::Runtime::new().unwrap();
    threads.block_on(async {
        let runtime = TokioRuntime::open(data.path()).unwrap();
        let client = Client::start(&runtime, ClientConfig::new(vec![server.namesrv.clone()]));
        let producer = Producer::start(&client, "makers", ProducerConfig::default()).unwrap();
        let dead = Message::new("%DLQ%g", "dead").with_property("RETRY_TOPIC", "demo");
        producer.send(dead).await.unwrap();
        client.shutdown().await;
    });
    let dlq = |more: &[&str]| {
        run(&[&["dlq"], more, &["-n", &server.namesrv, "--group", "g"]].concat(), "")
    };
    let list = text_of(&dlq(&["list"]));
    assert!(list.lines().count() == 2 && list.ends_with("dead\n"), "{list}");
    let none = dlq(&["resend", "other"]);
    assert_eq!(none.status.code(), Some(1));
    assert!(error_of(&none).contains("other is not a dead letter of g"), "{}", error_of(&none));
    assert_eq!(text_of(&dlq(&["retry", "--all"])), "retried 1 dead letter for g only\n");
    assert_eq!(server.consume("%RETRY%g", 1), ["dead"]);
    let resent = dlq(&["resend", "--all"]);
    assert_eq!(text_of(&resent), "resent 1 dead letter\n");
    assert!(error_of(&resent).contains("every group"), "{}", error_of(&resent));
    assert_eq!(server.consume("demo", 1), ["dead"]);
}

#[test]
fn second_server_on_a_store_reports_the_lock_holder() {
    let data = tempfile::tempdir().unwrap();
    let first = Standalone::start(data.path(), &[]);
    let path = data.path().to_str().unwrap();
    let second = ["standalone", "--data", path, "--namesrv", "127.0.0.1:0"];
    let output = run(&[&second[..], &["--listen", "127.0.0.1:0"]].concat(), "");
    assert_eq!(output.status.code(), Some(1));
    let pid = format!("process {}", first.child.id());
    assert!(error_of(&output).contains(&pid), "{}", error_of(&output));
}

#[test]
fn benchmarks_report_their_results() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let bench = |verb: &str, more: &[&str]| {
        let arguments = ["bench", verb, "-n", &server.namesrv, "--json", "--connections", "2"];
        let text = text_of(&run(&[&arguments[..], more].concat(), ""));
        serde_json::from_str::<serde_json::Value>(&text).unwrap()
    };
    let count = ["--count", "500"];
    assert_eq!(bench("produce", &[&count[..], &["--size", "100"]].concat())["messages"], 500);
    assert_eq!(bench("produce", &[&count[..], &["--batch", "10"]].concat())["messages"], 500);
    assert_eq!(bench("produce", &[&count[..], &["--rate", "5000"]].concat())["messages"], 500);
    // Each of the three runs also sent one initial message to create the topic.
    let read = bench("consume", &[]);
    assert_eq!(read["messages"], 1503);
    assert!(read["latencyMicros"]["p50"].as_u64().unwrap() > 0);
    let all = [
        "consume",
        "-n",
        &server.namesrv,
        "-t",
        "hotfire-bench",
        "--from",
        "first",
        "--max",
        "1503",
        "--json",
    ];
    let key =
        |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["messageId"].to_string();
    let all = text_of(&run(&all, ""));
    assert_eq!(
        all.lines().map(key).collect::<std::collections::BTreeSet<_>>().len(),
        1503,
        "unique keys"
    );
    let undecided = ["--topic", "transactions", "--undecided", "5"];
    let transactions = bench("transactions", &[&count[..], &undecided].concat());
    assert_eq!(transactions["messages"], 500);
    assert!(transactions["first to last question ms"].is_number(), "{transactions}");
}

#[test]
fn banner_and_benchmarks_report_an_unoptimised_build() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let benchmark = server.command("bench produce --count 1 --connections 1", "");
    let expected = usize::from(runtime::probe::ENABLED);
    for printed in [&server.printed, &error_of(&benchmark)] {
        assert_eq!(printed.matches("This build is unoptimised").count(), expected, "{printed}");
    }
}

#[test]
fn floor_serves_the_send_and_catch_up_benchmarks() {
    let mut floor = hotfire();
    floor.args(["bench", "floor", "--listen", "127.0.0.1:0"]).stderr(Stdio::piped());
    let (mut floor, mut line) = (floor.spawn().unwrap(), String::new());
    let mut errors = BufReader::new(floor.stderr.take().unwrap());
    errors.read_line(&mut line).unwrap();
    let address = line.split([' ', ';']).nth(2).unwrap_or_default();
    let outputs = ["produce", "consume"]
        .map(|verb| run(&["bench", verb, "-n", address, "--json", "--count", "512"], ""));
    floor.kill().unwrap();
    floor.wait().unwrap();
    for output in outputs {
        let report: serde_json::Value = serde_json::from_str(&text_of(&output)).unwrap();
        assert_eq!(report["messages"], 512, "{report}");
    }
}

#[test]
fn write_error_fails_but_closed_pipe_does_not() {
    let data = tempfile::tempdir().unwrap();
    let mut server = Standalone::start(data.path(), &[]);
    text_of(&run(&["produce", "-n", &server.namesrv, "-t", "demo", "--key", "k"], "hello\n"));
    let namesrv = server.namesrv.clone();
    let on = ["-n", &namesrv, "-t", "demo"];
    let consume = [&["consume"], &on[..], &["--from", "first", "--max", "1"]].concat();
    let query = [&["query"], &on[..], &["--key", "k"]].concat();
    // Retry, because messages are indexed shortly after they are acknowledged.
    assert!((0..100).any(|_| run(&query, "").status.success()), "the key is indexed");
    let ends = |arguments: &[&str], out: Stdio| {
        let mut child = hotfire();
        child.args(arguments).stdout(out).stderr(Stdio::piped()).stdin(Stdio::null());
        let output = child.output().unwrap();
        (output.status.code(), error_of(&output))
    };
    let check_all = |commands: &[&[&str]]| {
        for arguments in commands {
            if cfg!(target_os = "linux") {
                let full = std::fs::OpenOptions::new().write(true).open("/dev/full").unwrap();
                let (code, error) = ends(arguments, full.into());
                assert_eq!(code, Some(1), "{arguments:?}: {error}");
                assert!(error.contains("failed to write the output"), "{arguments:?}: {error}");
            }
            let (reader, writer) = std::io::pipe().unwrap();
            drop(reader);
            let (code, error) = ends(arguments, writer.into());
            assert_eq!(code, Some(0), "{arguments:?}: {error}");
        }
    };
    let waiting = |verb| [verb, "list", "-n", &namesrv];
    text_of(&run(&[&["group", "reset", "g", "--create", "--to", "first"], &on[..]].concat(), ""));
    let dead = ["dlq", "list", "-n", &namesrv, "--group", "g"];
    check_all(&[&consume, &query, &waiting("delayed"), &waiting("tx"), &dead]);
    check_all(&[&["config"], &["--help"]]);
    server.signal("-TERM");
    server.wait();
    let dir = data.path().to_str().unwrap();
    check_all(&[
        &["store", "dump", dir],
        &["store", "dump", dir, "--json"],
        &["store", "check", dir],
    ]);
}

#[test]
fn a_consumer_that_is_started_first_waits_and_gets_the_first_message() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    for group in [&[][..], &["--group", "first-comers"]] {
        let topic = format!("new-{}", group.len());
        let mut consumer = hotfire()
            .args(["consume", "-n", &server.namesrv, "--topic", &topic, "--max", "1"])
            .args(group)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut printed, mut errors) =
            (String::new(), BufReader::new(consumer.stderr.take().unwrap()));
        errors.read_line(&mut printed).unwrap();
        assert!(printed.contains(&format!("topic {topic} does not exist yet")), "{printed}");
        server.produce(&topic, "hello\n");
        assert_eq!(text_of(&consumer.wait_with_output().unwrap()), "hello\n");
    }
}

#[test]
fn new_group_starts_at_the_requested_position() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.produce("demo", "old\n");
    let consume = |group: &str, from: &str, max: &str| {
        let arguments = ["consume", "-n", &server.namesrv, "-t", "demo", "--group", group];
        let mut child = hotfire();
        child.args(arguments).args(["--from", from, "--max", max, "--log", "hotfire_client=debug"]);
        child.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let early = consume("early", "first", "1");
    assert_eq!(text_of(&early.wait_with_output().unwrap()), "old\n");
    let mut late = consume("late", "last", "1");
    // This log line shows that the consumer has resolved its start offset.
    let mut printed = BufReader::new(late.stderr.take().unwrap()).lines();
    let begins =
        |line: String| line.contains("consuming the queue queue=demo@") && line.contains(":0 ");
    assert!(printed.any(|line| begins(line.unwrap() + " ")), "the consumer never started");
    std::thread::spawn(move || printed.for_each(drop));
    let arguments = ["produce", "-n", &server.namesrv, "-t", "demo", "--queue", "0"];
    text_of(&run(&arguments, "new\n"));
    assert_eq!(text_of(&late.wait_with_output().unwrap()), "new\n");
}

#[test]
fn messages_go_to_the_requested_queue() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("body");
    std::fs::write(&file, b"two\nlines \xff\n").unwrap();
    let on = ["produce", "-n", &server.namesrv, "-t", "demo"];
    let send = |more: &[&str], input: &str| run(&[&on[..], more].concat(), input);
    text_of(&send(&["--queue", "2", "--body-file", file.to_str().unwrap()], ""));
    text_of(&send(&["--key", "k", "--ordered-by", "key"], "a\n"));
    text_of(&send(&["--key", "k", "--ordered-by", "key"], "b\n"));
    let none = send(&["--queue", "99"], "x\n");
    assert_eq!(none.status.code(), Some(2));
    assert!(error_of(&none).contains("demo has no queue 99"), "{}", error_of(&none));
    let arguments = ["consume", "-n", &server.namesrv, "-t", "demo", "--from", "first"];
    let text = text_of(&run(&[&arguments[..], &["--max", "3", "--json"]].concat(), ""));
    let all: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let file = all.iter().find(|message| message["bodyBase64"] == "dHdvCmxpbmVzIP8K").unwrap();
    assert!(file["queue"].as_str().unwrap().ends_with(":2"), "{file}");
    let queues: Vec<&serde_json::Value> =
        all.iter().filter(|message| message["keys"] == "k").map(|it| &it["queue"]).collect();
    assert_eq!(queues.len(), 2);
    assert_eq!(queues[0], queues[1], "one key, one queue");
}

#[test]
fn config_check_lists_settings_by_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("broker.conf");
    let file = path.to_str().unwrap();
    std::fs::write(&path, "# a\nfileReservedTime = 48 # hours\nbrokerTopicEnable = false\n")
        .unwrap();
    let text = text_of(&run(&["config", "check", file], ""));
    assert!(text.contains("    2  fileReservedTime=48\n"), "{text}");
    assert!(text.contains("ignored:\n    3  brokerTopicEnable=false  (remove"), "{text}");
    std::fs::write(&path, "namesrvAddr = a:1,b:2\n").unwrap();
    let refused = run(&["config", "check", file], "");
    assert_eq!(refused.status.code(), Some(2));
    assert!(
        error_of(&refused).contains("separate addresses with semicolons"),
        "{}",
        error_of(&refused)
    );
}

#[test]
fn invalid_configuration_is_reported_before_startup() {
    let data = tempfile::tempdir().unwrap();
    let conf = data.path().join("broker.conf");
    std::fs::write(&conf, "brokerName=a\nflushDiskTyp=SYNC_FLUSH\nlistenPort=x\n").unwrap();
    let store = data.path().join("store");
    let arguments = ["standalone", "-c", conf.to_str().unwrap(), "--data"];
    let output = run(&[&arguments[..], &[store.to_str().unwrap()]].concat(), "");
    assert_eq!(output.status.code(), Some(2));
    let error = error_of(&output);
    assert!(error.contains("broker.conf:2: unknown key flushDiskTyp; did you mean flushDiskType?"));
    assert!(error.contains("broker.conf:3: listenPort=x: expected an integer from 0 to 65535"));
    assert!(!store.exists());
}

#[test]
fn unreachable_cluster_fails_with_a_suggested_fix() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    let output = run(&["produce", "-n", &address, "--topic", "demo"], "hello\n");
    assert_eq!(output.status.code(), Some(1));
    let error = error_of(&output);
    assert!(error.contains(&address) && error.contains("try:"), "{error}");
}

#[test]
fn broker_without_name_server_suggests_standalone() {
    let output = run(&["broker"], "");
    assert_eq!(output.status.code(), Some(1));
    assert!(error_of(&output).contains("hotfire standalone"), "{}", error_of(&output));
}

#[test]
fn the_keys_are_listed_with_their_defaults() {
    let text = text_of(&run(&["config"], ""));
    let line = text.lines().find(|line| line.starts_with("flushDiskType ")).unwrap();
    assert!(line.contains("ASYNC_FLUSH") && line.ends_with("supported"), "{line}");
}

fn json_lines(output: &Output) -> Vec<serde_json::Value> {
    text_of(output).lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn config_check_recommends_existing_features() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("broker.conf");
    std::fs::write(&path, "haTransferBatchSize=2\nenableCalcFilterBitMap=true\n").unwrap();
    let text = text_of(&run(&["config", "check", path.to_str().unwrap()], ""));
    assert!(text.contains("enableDLegerCommitLog") && text.contains("SQL92"), "{text}");
}

#[test]
fn admin_changes_print_json() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let admin = |words: &[&str]| {
        json_lines(&run(&[words, &["-n", &server.namesrv, "--json"]].concat(), "")).remove(0)
    };
    let created = admin(&["topic", "create", "Orders", "--queues", "2"]);
    assert_eq!((&created["result"], &created["writeQueues"]), (&"created".into(), &2.into()));
    assert_eq!(admin(&["topic", "update", "Orders", "--queues", "3"])["readQueues"], 3);
    assert_eq!(admin(&["topic", "delete", "Orders", "--yes"])["result"], "deleted");
    assert_eq!(
        admin(&["broker", "config", "brokerPermission=4"])["changed"]["brokerPermission"],
        "4"
    );
}

#[test]
fn replica_commands_are_hidden_in_group_help() {
    let (replica, group) = (run(&["replica", "--help"], ""), run(&["group", "--help"], ""));
    for name in ["status", "transfer", "add", "remove", "accept-loss"] {
        let line = format!("\n  {name} ");
        assert!(text_of(&replica).contains(&line) && !text_of(&group).contains(&line), "{name}");
    }
}

#[test]
fn replica_commands_work_under_both_spellings() {
    let data = tempfile::tempdir().unwrap();
    let group = ["--cluster", "3", "--set", "brokerName=b", "--set", "vipPortEnable=false"];
    let server = Standalone::start(data.path(), &group);
    for spelling in ["replica", "group"] {
        let command =
            |words: &[&str]| run(&[&[spelling], words, &["-n", &server.namesrv]].concat(), "");
        // Waits until a leader and two followers are healthy, and returns the leader's ID.
        let leader = || {
            let poll = |_| {
                std::thread::sleep(std::time::Duration::from_millis(200));
                let output = command(&["status", "b", "--json"]);
                let rows = if output.status.success() { json_lines(&output) } else { Vec::new() };
                let healthy = |row: &&serde_json::Value| {
                    row["standing"] == "member"
                        && row["trouble"].is_null()
                        && (row["leads"] == true || row["behindBytes"].is_number())
                };
                let is_ready = rows.iter().filter(healthy).count() == 3;
                let leader = rows.iter().find(|row| is_ready && row["leads"] == true)?;
                Some(leader["member"].clone())
            };
            (0..300).find_map(poll).expect("the replica group elects a leader")
        };
        let before = leader();
        assert!(text_of(&command(&["status"])).contains("voter"), "{spelling}");

        for (words, code, cause) in [
            (&["accept-loss", "b", "--yes"][..], 1, "the quorum is not lost"),
            (&["remove", "b", "n7"], 1, "n7 is not a replica of b"),
            (&["add", "other", "n3-127.0.0.1:1"], 1, "broker other not found"),
            (&["add", "b", "n3"], 2, "expected n3-HOST:PORT"),
            (&["transfer", "b", "n7"], 1, "hotfire replica status b"),
        ] {
            let output = command(words);
            assert_eq!(output.status.code(), Some(code), "{spelling} {words:?}");
            assert!(error_of(&output).contains(cause), "{spelling}: {}", error_of(&output));
        }

        let transferred = json_lines(&command(&["transfer", "b", "--json"])).remove(0);
        assert_ne!(transferred["member"], before, "{spelling}");
    }
    let refused = run(&["promote", "b", "-n", &server.namesrv], "");
    assert!(error_of(&refused).contains("already has a healthy leader"), "{}", error_of(&refused));
}
