//! Tests `apply` and `export --format yaml`.

use std::fs;
use std::process::Output;

use hotfire_client::{Client, ClientConfig};

use crate::{Standalone, error_of, hotfire, json_lines, text_of};

/// A definition in the form that `export` writes.
const DEFINITION: &str = r#"cluster: DefaultCluster
topics:
  "007": {queues: 4, write-queues: 2, permission: "-"}
  Orders: {queues: 2, type: fifo, retention: 2d}
groups:
  audit: {}
  billing: {max-retries: 5, retry-policy: "1s,5s", ordered: true, on-mismatch: wait, pop: [Orders]}
quotas:
  - {group: "*", read-bytes: 1048576}
  - {topic: Orders, send-messages: 5000}
"#;
const EXPORT: &str = "export --format yaml";

#[track_caller]
fn assert_exit(output: &Output, code: i32, message: &str) {
    assert_eq!(output.status.code(), Some(code), "{}", error_of(output));
    assert!(error_of(output).contains(message), "{}", error_of(output));
}

#[test]
fn drift_is_detected_and_reverted() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    let empty = server.text(EXPORT);
    assert!(text_of(&server.command("apply - --dry-run", DEFINITION)).contains("Orders"));
    assert_eq!(server.text(EXPORT), empty);
    text_of(&server.command("apply -", DEFINITION));
    for drift in [
        "topic update Orders --permission r",
        "topic update 007 --retention 30m --yes",
        "group update audit --max-retries 1",
        "group update audit --pop Orders",
        "quota set --topic Orders --send-bytes 1MiB",
    ] {
        assert_exit(&server.command("apply - --check --prune", DEFINITION), 0, "matches");
        server.text(drift);
        assert_exit(&server.command("apply - --check", DEFINITION), 1, "differs");
        let steps = json_lines(&server.command("apply - --yes --json", DEFINITION));
        assert_eq!(steps.len(), 1, "{drift}: {steps:?}");
        assert_eq!(server.text(EXPORT), DEFINITION, "{drift}");
    }
}

#[test]
fn refused_runs_change_nothing_and_prune_keeps_other_sections() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("topic create Old --queues 2");
    server.text("produce -t Old --queue 1 body");
    server.text("group create kept");
    let before = server.text(EXPORT);
    let new = "topics:\n  New: {}\n";
    let too_long = "groups:\n  new: {}\ntopics:\n  New: {retention: 30d}";
    for (options, file, code, message) in [
        ("--prune --yes", "", 2, "has no section"),
        ("--prune --yes", "topics:\n", 2, "has no entries"),
        ("--prune --yes", "cluster: other\ntopics: {}", 2, "belongs to DefaultCluster"),
        ("--prune --yes", "topics: {}\ngroups:\n  kept: {pop: Old}", 2, "line 3"),
        ("--prune --yes --max-deletions 0", new, 1, "--max-deletions 1"),
        ("--yes", "topics:\n  Old:\n", 2, "write `Old: {}`"),
        ("--dry-run", too_long, 1, "the retention of New exceeds fileReservedTime"),
        ("--yes", too_long, 1, "the retention of New exceeds fileReservedTime"),
        ("--prune", new, 1, "--yes"),
        ("--json", "topics:\n  New: {}\n  Old: {queues: 1}", 1, "--yes"),
        ("--yes", "topics:\n  New: {}\n  TBW102: {}", 2, "line 3: TBW102 is a built-in"),
        ("--yes", "topics:\n  New: {}\ngroups:\n  g: {pop: Typo}", 2, "line 4"),
        ("--yes", "topics:\n  New: {}\naccounts: {}", 1, "aclEnable"),
    ] {
        assert_exit(&server.command(&format!("apply - {options}"), file), code, message);
        assert_eq!(server.text(EXPORT), before, "{file}");
    }
    text_of(&server.command("apply - --prune --yes", new));
    assert_eq!(server.text(EXPORT), before.replace("Old: {queues: 2}", "New: {queues: 8}"));
    assert!(server.text("topic list --all").contains("TBW102"));
}

#[test]
fn an_unresponsive_cluster_is_not_reported_as_drift() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.signal("-STOP");
    assert_exit(&server.command("apply - --check", DEFINITION), 2, "failed to list the brokers");
}

#[test]
fn accounts_follow_a_windows_file_and_prune_keeps_the_caller() {
    let data = tempfile::tempdir().unwrap();
    let settings = [
        "authenticationEnabled=true",
        "authorizationEnabled=true",
        r#"initAuthenticationUser={"username":"operator","password":"12345678"}"#,
    ];
    let flags = settings.map(|setting| ["--set", setting]).concat();
    let server = Standalone::start(data.path(), &flags);
    let files = tempfile::tempdir().unwrap();
    fs::create_dir(files.path().join("mq")).unwrap();
    let write = |name: &str, bytes: &[u8]| fs::write(files.path().join(name), bytes).unwrap();
    let run_as = |name: &str, secret: &str, line: &str| {
        let mut command = hotfire();
        command.env("HOTFIRE_ACCESS_KEY", name).env("HOTFIRE_SECRET_KEY", secret);
        command.current_dir(files.path()).args(["-n", &server.namesrv]);
        command.args(line.split(' ')).output().unwrap()
    };
    let operator = |line: &str| run_as("operator", "12345678", line);
    let may_send = |secret: &str| run_as("shop-app", secret, "produce -t T body").status.success();
    let text = "\u{feff}# 商店\r\ntopics:\r\n  T: {}\r\naccounts:\r\n  shop-app:\r\n    \
                secret-file: key\r\n    allow: Topic:T=Pub,Sub\r\n    group: billing=SUB\r\n";
    write("mq/mq.yaml", &Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)));
    write("mq/key", "\u{feff}first-secret\r\n".as_bytes());
    text_of(&operator("account create unlisted"));
    let applied = text_of(&operator("apply mq/mq.yaml --prune --yes"));
    assert!(may_send("first-secret"));
    text_of(&operator("apply mq/mq.yaml --prune --check"));

    let exported = text_of(&operator(EXPORT));
    assert!(exported.contains("operator: {admin: true") && !exported.contains("unlisted"));
    assert!(!applied.contains("first-secret") && !exported.contains("first-secret"));
    let gbk_comment: &[u8] = b"# \xc9\xcc\xb5\xea\n";
    write("exported.yaml", &[gbk_comment, exported.as_bytes()].concat());
    text_of(&operator("apply exported.yaml --prune --check"));

    write("mq/key", b"second-secret");
    assert_exit(&operator("apply mq/mq.yaml --check"), 1, "differs");
    assert_exit(&operator("apply mq/mq.yaml"), 1, "--yes");
    assert!(may_send("first-secret"));
    text_of(&operator("apply mq/mq.yaml --yes"));
    assert!(may_send("second-secret") && !may_send("first-secret"));

    text_of(&operator("account create deployer --allow *=All --secret-file mq/key"));
    let deployer = |line: &str| run_as("deployer", "second-secret", line);
    write("mq/key", b"third-secret");
    assert_exit(&deployer("apply mq/mq.yaml --check"), 2, "failed to compare the secret key");
    text_of(&deployer("apply mq/mq.yaml --yes"));
    assert!(may_send("third-secret"));

    text_of(&operator("quota set --topic Hidden --send-bytes 1MiB"));
    text_of(&operator(
        "account create limited --allow Topic:T=Get --allow *=Update --secret-file mq/key",
    ));
    let limited = |line: &str| run_as("limited", "third-secret", line);
    write("quotas.yaml", b"quotas: [{topic: Hidden, send-messages: 5}]");
    assert_exit(&limited("apply quotas.yaml --check"), 2, "failed to compare the quotas");
    assert_exit(&limited("apply quotas.yaml --yes"), 1, "failed to compare the quotas");
    assert!(text_of(&operator(EXPORT)).contains("send-bytes: 1048576"));
    write("quotas.yaml", b"quotas: [{topic: T, send-messages: 5}]");
    assert_exit(&limited("apply quotas.yaml"), 0, "applied 1 change");

    write("demoted.yaml", b"accounts:\n  operator: {}");
    assert_exit(&operator("apply demoted.yaml --yes"), 2, "your own account");
}

#[test]
fn reading_with_the_tools_is_not_drift() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    server.text("group create billing");
    server.text("topic create Orders");
    server.text("produce -t Orders body");
    let exported = server.text(EXPORT);
    server.text("consume -t Orders --last 1");
    assert!(server.text("group list --all").contains("hotfire-consume"));
    assert_exit(&server.command("apply - --check --prune", &exported), 0, "matches");
    assert_eq!(server.text(EXPORT), exported);
}

#[test]
fn repeating_an_interrupted_deletion_removes_the_route() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(ClientConfig::new(vec![server.namesrv.clone()])).unwrap();
        let admin = client.admin();
        let masters = admin.masters().await.unwrap();
        let topic = "Old".to_owned();
        for (line, input) in
            [("topic delete Old --yes", ""), ("apply - --prune --yes", "topics: {}")]
        {
            server.text("topic create Old");
            admin.delete_topic_at(&masters[0].address, &topic).await.unwrap();
            assert!(admin.topic_names().await.unwrap().contains(&topic));
            text_of(&server.command(line, input));
            assert!(!admin.topic_names().await.unwrap().contains(&topic), "{line}");
        }
        client.shutdown().await;
    });
}
