//! Tests of `hotfire chaos`, with shell scripts as the application.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use super::{error_of, hotfire, text_of};

/// A working directory, with a subdirectory for the temporary stores.
struct Scratch(TempDir);

impl Scratch {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("stores")).unwrap();
        Self(directory)
    }

    fn command(&self, options: &str) -> Command {
        let mut command = hotfire();
        command.current_dir(self.0.path()).env("TMPDIR", self.0.path().join("stores"));
        command.args(["chaos", "--set=brokerFastFailureEnable=false"]).args(options.split(' '));
        command
    }

    /// Returns a command that runs a script, in which `hotfire` is the binary under test.
    fn script(&self, options: &str, script: &str) -> Command {
        let script = format!("hotfire() {{ \"$0\" \"$@\"; }}; {script}");
        let mut command = self.command(options);
        command.args(["--", "sh", "-ec", &script, env!("CARGO_BIN_EXE_hotfire")]);
        command
    }

    fn run(&self, options: &str, script: &str) -> Output {
        let output = self.script(options, script).output().unwrap();
        self.assert_no_store();
        output
    }

    fn assert_no_store(&self) {
        assert_eq!(std::fs::read_dir(self.0.path().join("stores")).unwrap().count(), 0);
    }

    fn report(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.0.path().join("report")).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

fn assert_exit(output: &Output, status: i32, message: &str) {
    assert_eq!(output.status.code(), Some(status), "{}", error_of(output));
    assert!(error_of(output).contains(message), "{}", error_of(output));
}

/// Sends SIGTERM after the first line of output. Returns when no process has standard error open.
fn terminate(mut command: Command, first_line: &str) -> Output {
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    BufReader::new(child.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
    Command::new("kill").arg(child.id().to_string()).status().unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(line.starts_with(first_line), "{line}: {}", error_of(&output));
    output
}

#[test]
fn runs_stop_at_the_first_failure_and_report_its_faults() {
    let scratch = Scratch::new();
    let script = "hotfire produce -t Orders --key o-1 a; [ ! -e ran ] || exit 7; touch ran";
    let output = scratch.run("--seed 5 --runs 3 --faults duplicate=100 --report report", script);
    assert_exit(&output, 7, "failed after 1 fault; repeat with --seed 6 --faults duplicate=100");
    assert!(!error_of(&output).contains("run 3"));
    let report = scratch.report();
    assert_eq!(report.len(), 1, "{report:?}");
    assert_eq!(report[0]["key"], "o-1");
}

#[test]
fn rejected_send_fails_one_call_and_stores_nothing() {
    let script = "if hotfire produce -t Orders lost; then exit 7; fi
                  hotfire produce -t Orders resent || hotfire produce -t Orders resent
                  hotfire consume -t Orders --from first --until-end";
    let output = Scratch::new().run("--runs 2 --faults rejected-send=100,lost-commit", script);
    assert_exit(&output, 0, "  injected: lost-commit 0, rejected-send 2\n");
    assert_exit(&output, 0, "all 2 runs passed; injected: lost-commit 0, rejected-send 4\n");
    assert!(!text_of(&output).contains("lost"));
}

#[test]
fn summary_lists_shortened_delays() {
    let scratch = Scratch::new();
    let script = "hotfire produce -t Orders --delay 30m a; hotfire produce -t Orders --delay 1m b";
    let line = "--speed shortened the delays in Orders, the longest from 30m to 1s800ms";
    assert_exit(&scratch.run("--faults none --speed 1000", script), 0, line);
    assert_exit(&scratch.run("--faults none --json", script), 0, r#""shortenedDelays":[]"#);
}

#[test]
fn spring_cloud_stream_gets_the_address() {
    let script =
        r#"[ "$SPRING_CLOUD_STREAM_ROCKETMQ_BINDER_NAMESERVER" = "$NAMESRV_ADDR" ]; exit 7"#;
    assert_exit(&Scratch::new().run("--faults none", script), 7, "the command failed");
}

#[test]
fn invalid_arguments_start_nothing() {
    let scratch = Scratch::new();
    for (options, message) in [
        ("--faults typo", "typo"),
        ("--faults duplicate=101", "101"),
        ("--speed 0", "--speed"),
        ("--speed 100001", "--speed"),
        ("--runs 0", "--runs"),
        ("--namesrv nowhere", "--namesrv"),
        ("--set storePathRootDir=store --report report", "temporary store"),
        ("--set tierUrl=s3://bucket/prefix", "tierUrl"),
        ("--set haMasterAddress=127.0.0.1:0", "temporary store"),
        ("--set dLegerPeers=n0-127.0.0.1:0", "temporary store"),
        ("--import missing.json --report report", "missing.json"),
        ("--report missing/report", "missing/report"),
    ] {
        assert_exit(&scratch.run(options, "touch ran"), 2, message);
        assert_eq!(std::fs::read_dir(scratch.0.path()).unwrap().count(), 1, "{options}");
    }
}

#[test]
fn missing_command_exits_with_127() {
    let scratch = Scratch::new();
    let output = scratch.command("--faults none -- ./missing").output().unwrap();
    assert_exit(&output, 127, "failed to run ./missing");
    scratch.assert_no_store();
}

#[test]
fn import_precedes_the_command_and_is_not_a_client() {
    let scratch = Scratch::new();
    let definitions =
        r#"{"topicConfigTable": {"Imported": {"readQueueNums": 2, "writeQueueNums": 2}}}"#;
    std::fs::write(scratch.0.path().join("topics.json"), definitions).unwrap();
    let output = scratch.run("--faults none --import topics.json", "hotfire export");
    assert_exit(&output, 1, "no client connected");
    let exported: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(exported["topicConfigTable"]["Imported"]["readQueueNums"], 2);
}

#[test]
fn report_does_not_overwrite_the_imported_file() {
    let scratch = Scratch::new();
    let path = scratch.0.path().join("topics.json");
    let definitions = r#"{"topicConfigTable": {"Imported": {}}}"#;
    std::fs::write(&path, definitions).unwrap();
    let output = scratch.run("--import topics.json --report ./topics.json", "true");
    assert_exit(&output, 2, "would overwrite");
    assert_eq!(std::fs::read_to_string(path).unwrap(), definitions);
}

#[test]
fn finding_fails_only_a_strict_run() {
    let scratch = Scratch::new();
    let script =
        "hotfire produce -t %DLQ%billing poison; hotfire consume %DLQ%billing --from first --max 1";
    assert_exit(&scratch.run("--faults none", script), 0, "finding dead-letters");
    assert_exit(&scratch.run("--faults none --strict --json", script), 1, "\"dead-letters\"");
}

#[test]
fn signal_reaches_the_command_and_no_process_survives() {
    let scratch = Scratch::new();
    let script =
        "trap 'exit 9' TERM; (trap '' TERM; echo ready; sleep 60; echo survived >&2) & wait";
    let output = terminate(scratch.script("--faults none --runs 2", script), "ready");
    assert_exit(&output, 9, "the command was interrupted");
    assert!(!error_of(&output).contains("survived"));
    scratch.assert_no_store();
}

#[test]
fn broker_without_a_command_serves_until_a_signal() {
    let scratch = Scratch::new();
    let output = terminate(scratch.command("--faults none"), "export NAMESRV_ADDR=127.0.0.1:");
    assert_exit(&output, 0, "the broker stopped after 0 faults");
    scratch.assert_no_store();
}

#[test]
fn fixture_deletes_its_topic_through_the_gateway_of_failovers() {
    let script = "hotfire topic create Orders; hotfire topic delete Orders --yes; exit 7";
    assert_exit(&Scratch::new().run("--faults failover", script), 7, "the command failed");
}

#[test]
fn messages_survive_a_failover() {
    let scratch = Scratch::new();
    let script =
        "retry() { for n in $(seq 30); do hotfire \"$@\" && return; sleep 1; done; false; }
                  retry produce -t Orders before; sleep 2; retry produce -t Orders after
                  retry consume -t Orders --from first --until-end";
    let output = scratch.run("--faults failover=100 --report report", script);
    assert!(!error_of(&output).contains("WARN ha::"), "{}", error_of(&output));
    let bodies = text_of(&output);
    assert!(bodies.contains("before") && bodies.contains("after"), "{bodies}");
    assert_eq!(scratch.report()[0]["fault"], "failover");
}
