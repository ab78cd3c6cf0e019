//! Tests the input options of `produce` and the selection options of `consume`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};

use crate::{Standalone, error_of, json_lines, run, text_of};

#[test]
fn arguments_are_sent_with_properties_and_their_ids_find_them() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let produce = ["-n", &server.namesrv, "produce", "-t", "T", "-p", "url=a=b", "--print-id"];
    let ids = text_of(&run(&[&produce[..], &["order 1", "--", "-n"]].concat(), ""));
    // Messages are indexed shortly after they are acknowledged, together with their queue entries.
    assert_eq!(server.consume("T", 2).len(), 2);
    let found = ids.lines().map(|id| server.json(&format!("query -t T --id {id}")).remove(0));
    let found: Vec<_> = found.collect();
    assert_eq!(found.iter().map(|it| &it["body"]).collect::<Vec<_>>(), ["order 1", "-n"]);
    assert_eq!(found[1]["properties"]["url"], "a=b");

    let receipts = server.json("produce -t T --queue 2 a b");
    let offset = &receipts[1]["offset"];
    let stored = server.json(&format!("consume -t T --queue 2 --offset {offset} --max 1"));
    for field in ["queue", "offset", "messageId", "offsetMessageId"] {
        assert_eq!(stored[0][field], receipts[1][field], "{field}");
    }
    let line = server.text("consume -t T --last 1 --properties");
    assert!(line.contains("UNIQ_KEY=") && line.ends_with("\tb\n"), "{line}");
}

#[test]
fn lines_stay_in_one_queue_while_a_quota_rejects_them() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("topic create T --queues 4");
    // The first batch of 64 lines leaves a debt of over three seconds.
    server.text("quota set -t T --send-messages 15");
    let lines: Vec<String> = (0..70).map(|line| line.to_string()).collect();
    text_of(&server.command("produce -t T", &lines.join("\n")));
    let stored = server.json("consume -t T --until-end");
    assert!(stored.iter().all(|it| it["queue"] == stored[0]["queue"]));
    assert_eq!(Vec::from_iter(stored.iter().map(|it| it["body"].as_str().unwrap())), lines);
}

#[test]
fn readers_report_a_quota_and_continue() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("produce -t T only");
    // The first read leaves a debt of several minutes.
    server.text("quota set -t T --read-bytes 1");
    server.text("consume -t T --from first --max 1");
    let report = server.command("bench pop -t T -g g --duration 1s", "");
    let report = String::from_utf8([report.stdout, report.stderr].concat()).unwrap();
    assert!(report.contains("FLOW_CONTROL") && !report.contains("still running"), "{report}");
    let mut consumer = crate::hotfire()
        .args(["consume", "-n", &server.namesrv, "-t", "T", "--until-end"])
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut warnings = BufReader::new(consumer.stderr.take().unwrap()).lines();
    assert!(warnings.any(|line| line.unwrap().contains("waiting for a quota: [QUOTA] topic T")));
    server.text("quota delete -t T");
    assert_eq!(consumer.wait_with_output().unwrap().stdout, b"only\n");
}

#[test]
fn each_line_has_its_own_key_and_a_key_stays_in_one_queue() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let input: String = (0..20).map(|line| format!("k{}\t{line}\r\n", line % 4)).collect();
    text_of(&server.command(r"produce -t T --key-separator \t --ordered-by key", &input));
    let (mut bodies, mut queues) = (BTreeMap::<_, Vec<String>>::new(), BTreeSet::new());
    for message in server.json("consume -t T --until-end") {
        let field = |name: &str| message[name].as_str().unwrap().to_owned();
        bodies.entry(field("keys")).or_default().push(field("body"));
        queues.insert((field("keys"), field("queue")));
    }
    assert_eq!(bodies["k1"], ["1", "5", "9", "13", "17"]);
    let distinct: BTreeSet<_> = queues.iter().map(|(_, queue)| queue).collect();
    assert_eq!((queues.len(), distinct.len()), (4, 4), "{queues:?}");

    let malformed = server.command("produce -t U --key-separator ,", "a,1\nb\nc,3\n");
    let error = error_of(&malformed);
    assert!(error.contains("line 2 was not sent") && error.contains("separator"), "{error}");
    assert_eq!(server.text("consume -t U --until-end"), "1\n");
}

#[test]
fn delay_levels_and_compound_durations_reach_the_broker() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let receipts = server.json("produce -t T --delay-level 1 a b");
    assert!(receipts.len() == 2 && receipts[0]["offset"].is_null(), "{receipts:?}");
    let delivered = server.json("consume -t T --from first --max 2");
    assert_eq!(delivered[0]["properties"]["REAL_TOPIC"], "T");

    server.text("produce -t T --delay 1h30m later");
    let mut timers = (0..100).map(|_| server.json("delayed list -t T"));
    assert!(timers.any(|list| !list.is_empty()), "the message is pending");
}

#[test]
fn stored_messages_are_selected_by_count_condition_queue_and_offset() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("produce -t T --queue 1 -p amount=500 big-1 big-2");
    let small: String = (0..100).map(|line| format!("small-{line}\n")).collect();
    text_of(&server.command("produce -t T --queue 1 -p amount=5", &small));
    server.text("produce -t T --queue 0 -p amount=900 --tag new big-3");
    for (options, expected) in [
        ("--last 3", "small-98 small-99 big-3"),
        ("--last 2 --sql amount>100", "big-2 big-3"),
        ("--last 9 --tag new", "big-3"),
        ("--last 1 --queue 1", "small-99"),
        ("--until-end --sql amount>100", "big-3 big-1 big-2"),
        ("--until-end --queue 1 --offset 100", "small-98 small-99"),
        ("--until-end --queue 1 --offset 102", ""),
        ("--until-end --from now", ""),
        ("--from first --queue 1 --sql amount>100 --max 2", "big-1 big-2"),
        ("--from first --group g --sql amount>800 --max 1", "big-3"),
    ] {
        let printed = server.text(&format!("consume -t T {options}"));
        assert_eq!(printed.lines().collect::<Vec<_>>().join(" "), expected, "{options}");
    }
    server.assert_fails("consume -t T --queue 1 --offset 103", "from 0 to 102");
    for line in ["consume -t T --sql amount>", "consume -t T --sql amount> --group g"] {
        let output = server.command(line, "");
        assert_eq!(output.status.code(), Some(2), "{line}");
        assert!(error_of(&output).contains("invalid SQL92"), "{line}");
    }
    server.assert_fails("consume -t Typo --until-end", "Typo does not exist");
    assert!(error_of(&server.command("consume -t T --queue 9", "")).contains("no queue 9"));
}

#[test]
fn follow_continues_after_the_last_messages() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("produce -t T old newest");
    let mut consumer = crate::hotfire()
        .args(["consume", "-n", &server.namesrv, "-t", "T", "--last", "1", "-f", "--max", "2"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(consumer.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "newest");
    let receipts = json_lines(&server.command("produce -t T --json live", ""));
    assert_eq!(receipts.len(), 1);
    assert_eq!(receipts[0]["status"], "SEND_OK");
    assert_eq!(lines.next().unwrap().unwrap(), "live");
    assert!(consumer.wait().unwrap().success());
}

#[test]
fn backlog_is_copied_as_json_and_then_purged() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &["--set", "brokerName=b"]);
    text_of(&server.command("produce -t T --tag new --key k -p region=eu", "a\n\n \r\nb\n"));
    let backlog = server.text("consume -t T --until-end --json");
    text_of(&server.command("produce -t U --queue 0 --input json", &backlog));
    assert_eq!(server.text("consume -t U --until-end --sql region='eu'"), "a\nb\n");
    let table = server.text("query -t U --key k");
    assert!(table.contains(" b:0 ") && table.contains(" new "), "{table}");

    server.assert_fails("topic purge T", "--yes");
    assert_eq!(server.text("topic purge T --yes"), "purged T on b\n");
    server.text("produce -t T c");
    drop(server);
    let server = Standalone::start(data.path(), &["--set", "brokerName=b"]);
    assert_eq!(server.text("consume -t T --until-end"), "c\n");
}

#[test]
fn script_postpones_a_retention_that_deletes_unconsumed_messages() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &["--set", "brokerName=b"]);
    server.text("produce -t T a b c");
    assert_eq!(server.text("consume -t T --until-end").lines().count(), 3);
    let refused = server.command("topic update T --retention 6M", "");
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("ambiguous"));
    let postponed = server.command("topic update T --retention 1ms", "");
    assert!(text_of(&postponed).contains("pending until"));
    let warning = String::from_utf8_lossy(&postponed.stderr);
    assert!(
        warning.contains("3 unconsumed") && warning.contains("--retention default"),
        "{warning}"
    );
    server.text("topic update T --permission rw --yes");
    assert!(server.text("cluster check").contains("retention-pending"));
    server.text("topic update T --retention 1ms --yes");
    assert!(!server.text("cluster check").contains("retention-pending"));
}

#[test]
fn dead_letters_are_deleted_from_the_oldest() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let ids = server.text("produce -t %DLQ%g -p RETRY_TOPIC=T --print-id a b c");
    let delete = format!("dlq delete -g g --yes {}", ids.lines().nth(1).unwrap());
    assert_eq!(server.json(&format!("{delete} --include-older"))[0]["deleted"], 2);
    assert_eq!(server.json("dlq retry -g g --all --delete")[0]["retried"], 1);
    assert!(server.json("dlq list -g g").is_empty());
    assert_eq!(server.consume("%RETRY%g", 1), ["c"]);
}
