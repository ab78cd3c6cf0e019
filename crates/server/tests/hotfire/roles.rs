//! Performs the daily tasks of each role in `docs/secure/accounts.md`, with the commands and the
//! console.
//!
//! A task is a command line, or a path of the console's API with an optional JSON body. The API and
//! the pages share each query and action.

use std::io::Write;
use std::net::TcpStream;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hotfire_client::{Client, ClientConfig, Credentials, DecommissionOptions, ScalingError};

use super::{Standalone, error_of, hotfire, text_of};

const MANUAL: &str = include_str!("../../../../docs/secure/accounts.md");
const SECRET: &str = "the-roles-secret";
const ADMIN: &str = "the-root";
const ROLES: [&str; 4] = ["team-app", "team-lead", "monitor", "auditor"];
/// The maximum number of attempts to observe an asynchronous change.
const POLLS_MAX: usize = 1_000;

/// The tasks that together show everything that a denied task could change.
const OBSERVATIONS: [&str; 10] = [
    "export",
    "account list",
    "quota list",
    "broker config",
    "delayed list",
    "topic show team_orders",
    "topic show payroll",
    "dlq list -g team_billing --json",
    "dlq list -g salaries --json",
    "group list",
];

/// The changes that only an administrator may make.
const CLUSTER_CHANGES: [&str; 13] = [
    "produce -t payroll body",
    "topic create other",
    "topic delete payroll --yes",
    "topic delete team_ledger --yes",
    "group delete salaries --yes",
    "dlq retry -g salaries --all",
    "quota set -t team_orders --send-messages 1",
    "account update team-lead --allow *=All",
    "broker config brokerPermission=4",
    r#"/topic/purge {"name":"payroll","confirm":"payroll"}"#,
    r#"/group/delete {"name":"salaries","confirm":"salaries"}"#,
    r#"/quota/delete {"kind":"topic","name":"team_orders"}"#,
    r#"/account/create {"name":"another","secret":"12345678"}"#,
];

/// The changes that the team's lead may also make.
const TEAM_CHANGES: [&str; 8] = [
    "topic create team_new",
    "group reset team_billing -t team_orders --to first",
    "dlq delete -g team_billing --all --yes",
    r#"/topic/update {"name":"team_orders","queues":2}"#,
    r#"/group/update {"name":"team_billing","maxRetries":3}"#,
    r#"/group/reset {"group":"team_billing","topic":"team_orders","to":"first"}"#,
    "topic purge team_orders --yes",
    "group delete team_billing --yes",
];

/// A server with two teams. Each team has a dead letter, a delayed message, a pending transaction
/// and a quota.
struct Fixture {
    server: Standalone,
    _directory: tempfile::TempDir,
}

impl Fixture {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let accounts = directory.path().join("plain_acl.yml");
        let admin = format!("accounts: [{{accessKey: {ADMIN}, secretKey: {SECRET}, admin: true}}]");
        std::fs::write(&accounts, admin).unwrap();
        let secret = directory.path().join("secret");
        std::fs::write(&secret, SECRET).unwrap();
        let file = format!("--set=aclFile={}", accounts.display());
        let options = [
            "--console=127.0.0.1:0",
            "--set=aclEnable=true",
            "--set=autoCreateTopicEnable=false",
            "--set=autoCreateSubscriptionGroup=false",
            "--set=transactionTimeOut=3600000",
            file.as_str(),
        ];
        let server = Standalone::start(&directory.path().join("store"), &options);
        let fixture = Self { server, _directory: directory };
        let mut roles = Vec::new();
        for line in MANUAL.lines().filter_map(|line| line.strip_prefix("hotfire account create ")) {
            roles.extend(line.split(' ').next());
            fixture.succeed(
                ADMIN,
                &format!("account create {line} --secret-file {}", secret.display()),
            );
        }
        assert_eq!(roles, ROLES, "every documented role needs a test");
        fixture.succeed(ADMIN, "topic create team_ledger");
        let teams = [("team_orders", "team_billing"), ("payroll", "salaries")];
        for (topic, group) in teams {
            for task in [
                format!("topic create {topic} --queues 1"),
                format!("group create {group} --max-retries 0"),
                format!("quota set -t {topic} --send-messages 5000"),
                format!("produce -t {topic} --key first {topic}-body"),
                format!("produce -t {topic} --key {topic}-key --delay 1h later"),
                format!("consume -t {topic} -g {group} --from first --max 1 --reject"),
            ] {
                fixture.succeed(ADMIN, &task);
            }
            fixture.wait_for(ADMIN, &format!("dlq list -g {group}"), "-body");
        }
        for (topic, _) in teams {
            let half = serde_json::json!({
                "topic": topic, "body": "half", "keys": format!("{topic}-key"),
                "properties": { "TRAN_MSG": true, "PGROUP": "offline" },
            });
            fixture.succeed(ADMIN, &format!("/topic/send {half}"));
            fixture.wait_for(ADMIN, "tx list", topic);
            fixture.wait_for(ADMIN, "delayed list", topic);
        }
        fixture
    }

    /// Returns the output of a task, as an error if the task failed.
    fn perform(&self, account: &str, task: &str) -> Result<String, String> {
        if task.starts_with('/') {
            let response = self.call_console(account, task);
            return if response.starts_with("HTTP/1.1 200") { Ok(response) } else { Err(response) };
        }
        let mut command = hotfire();
        command.env("HOTFIRE_ACCESS_KEY", account).env("HOTFIRE_SECRET_KEY", SECRET);
        command.args(task.split(' ').map(|word| word.trim_matches('\'')));
        let output = command.args(["-n", &self.server.namesrv]).output().unwrap();
        let text = format!("{}{}", String::from_utf8_lossy(&output.stdout), error_of(&output));
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn call_console(&self, account: &str, task: &str) -> String {
        let (_, url) = self.server.printed.split_once("console      http://").unwrap();
        let (host, _) = url.split_once('/').unwrap();
        let (path, body) = task.split_once(' ').unwrap_or((task, ""));
        let method = if body.is_empty() { "GET" } else { "POST" };
        let login = STANDARD.encode(format!("{account}:{SECRET}"));
        let request = format!(
            "{method} /api/v1{path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\
             Authorization: Basic {login}\r\nContent-Type: application/json\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut stream = TcpStream::connect(host).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    }

    fn succeed(&self, account: &str, task: &str) -> String {
        let result = self.perform(account, task);
        let output = result.unwrap_or_else(|error| panic!("{account}, {task}: {error}"));
        assert!(!output.contains(SECRET), "{account}, {task}: {output}");
        output
    }

    /// Repeats a task until its output contains `expected`. The console's lists come from caches.
    fn wait_for(&self, account: &str, task: &str, expected: &str) -> String {
        let mut output = String::new();
        for _ in 0..POLLS_MAX {
            output = self.succeed(account, task);
            if output.contains(expected) {
                return output;
            }
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        panic!("{account}, {task}: {expected:?} is not in {output}");
    }

    /// Repeats a lookup until it succeeds. Messages are indexed shortly after they are acknowledged.
    fn wait_for_index(&self, lookup: &str) {
        assert!((0..POLLS_MAX).any(|_| self.perform(ADMIN, lookup).is_ok()), "{lookup}");
    }

    fn assert_outputs(&self, account: &str, tasks: &[(&str, &str)]) {
        for (task, expected) in tasks {
            self.wait_for(account, task, expected);
        }
    }

    /// Asserts that each task is denied and changes nothing. No task undoes another, so one
    /// comparison covers all tasks.
    fn assert_denied(&self, account: &str, tasks: &[&str]) {
        let observe = || OBSERVATIONS.map(|task| self.succeed(ADMIN, task));
        let before = observe();
        for task in tasks {
            let error = self.perform(account, task).expect_err(task);
            assert!(error.contains("[ACL]") && !error.contains("-body"), "{task}: {error}");
        }
        assert_eq!(observe(), before, "{account}, {tasks:?}");
    }

    fn assert_only_team_messages_are_listed(&self, account: &str) {
        for task in ["delayed list", "tx list", "/delayed", "/transactions"] {
            let output = self.wait_for(account, task, "team_orders-key");
            assert!(!output.contains("payroll"), "{account}, {task}: {output}");
        }
        self.assert_denied(account, &["delayed count -t payroll", "/delayed?q=payroll"]);
    }
}

#[test]
fn an_application_sends_and_consumes() {
    let fixture = Fixture::start();
    let role = "team-app";
    fixture.assert_denied(role, &["dlq retry -g team_billing --all --delete"]);
    fixture.assert_denied(role, &CLUSTER_CHANGES);
    fixture.assert_denied(role, &TEAM_CHANGES);
    fixture.assert_outputs(
        role,
        &[
            ("produce -t team_orders second", "sent 1"),
            ("consume -t team_orders -g team_billing --max 1", "second"),
            (r#"/topic/send {"topic":"team_orders","body":"third"}"#, "offsetId"),
            ("consume -t team_orders --last 1", "third"),
            ("dlq list -g team_billing", "team_orders-body"),
        ],
    );
}

#[test]
fn a_lead_manages_only_the_resources_of_its_team() {
    let fixture = Fixture::start();
    let role = "team-lead";
    fixture.assert_denied(role, &CLUSTER_CHANGES);
    fixture.assert_denied(role, &["consume -t payroll --last 1", "/dead-letters?group=salaries"]);
    fixture.assert_only_team_messages_are_listed(role);
    for task in ["quota list", "/quotas"] {
        assert!(!fixture.wait_for(role, task, "team_orders").contains("payroll"), "{task}");
    }
    fixture.assert_outputs(
        role,
        &[
            ("consume -t team_orders --last 1", "team_orders-body"),
            ("group show team_billing", "team_orders"),
            ("clients -g team_billing", "the producers are unknown"),
            ("delayed list -t team_orders", "team_orders-key"),
            ("dlq list -g team_billing", "team_orders-body"),
            ("/messages?topic=team_orders", "team_orders-body"),
            ("/dead-letters?group=team_billing", "team_orders-body"),
            ("/dead-letters", "team_billing"),
            ("/dead-letters", "dead letters are unknown"),
            ("/overview", r#""deadLetters":null"#),
            ("dlq retry -g team_billing --all", "retried 1"),
        ],
    );
    for task in TEAM_CHANGES {
        fixture.succeed(role, task);
    }
}

#[test]
fn a_lead_applies_files_and_redelivers_only_for_its_team() {
    let fixture = Fixture::start();
    let role = "team-lead";
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("cluster.yaml");
    let apply = format!("apply {}", file.display());
    std::fs::write(&file, "topics: {team_new: {}, zoo: {}}").unwrap();
    fixture.assert_denied(role, &[&apply]);
    std::fs::write(&file, "topics: {team_new: {}}").unwrap();
    fixture.succeed(role, &apply);
    fixture.succeed(role, "topic show team_new");

    let tasks = |topic: &str, group: &str| {
        let listed = fixture.succeed(ADMIN, &format!("dlq list -g {group}"));
        let id = listed.split_whitespace().nth_back(1).unwrap();
        [
            format!("redeliver {id} -t {topic} -g {group}"),
            format!(r#"/dead-letters/retry {{"group":"{group}","id":["{id}"]}}"#),
            format!(r#"/dead-letters/delete-selected {{"group":"{group}","id":["{id}"]}}"#),
        ]
    };
    fixture.assert_denied(role, &tasks("payroll", "salaries").each_ref().map(String::as_str));
    for task in tasks("team_orders", "team_billing") {
        fixture.succeed(role, &task);
    }
    assert!(!fixture.succeed(role, "dlq list -g team_billing").contains("-body"));
}

#[test]
fn a_monitor_reads_neither_message_bodies_nor_secret_keys() {
    let fixture = Fixture::start();
    let role = "monitor";
    fixture.assert_outputs(
        role,
        &[
            ("cluster check", "secret keys and white lists were not compared"),
            ("group show salaries", "payroll"),
            ("account list --json", "team-lead"),
            ("/accounts", "team-lead"),
            ("/overview", r#""deadLetters":2"#),
        ],
    );
    fixture.assert_denied(
        role,
        &[
            "query -t payroll --key first",
            "query -t %DLQ%salaries --key first",
            "dlq list -g salaries",
            "/messages?topic=payroll",
        ],
    );
    fixture.assert_denied(role, &CLUSTER_CHANGES);
    fixture.assert_denied(role, &TEAM_CHANGES);
}

#[test]
fn an_auditor_inspects_every_topic_that_is_not_denied() {
    let fixture = Fixture::start();
    let role = "auditor";
    fixture.assert_outputs(
        role,
        &[
            ("cluster check", "secret keys and white lists were not compared"),
            ("query -t payroll --key first", "payroll-body"),
            ("account explain team-lead Topic:team_ledger", "Topic:team_ledger="),
            ("quota list", "payroll"),
            ("/transactions", "payroll-key"),
            ("/accounts", "team-lead"),
        ],
    );
    fixture.assert_denied(role, &CLUSTER_CHANGES);
    fixture.assert_denied(role, &TEAM_CHANGES);
    fixture.succeed(ADMIN, "account update auditor --deny Topic:payroll=All");
    fixture.assert_only_team_messages_are_listed(role);
}

#[test]
fn the_command_in_a_denial_adds_the_permission() {
    let fixture = Fixture::start();
    let tasks = ["produce -t payroll body", "query -t payroll --key first"];
    for task in tasks {
        let error = fixture.perform("team-app", task).unwrap_err();
        let (_, command) = error.split_once("grant it with \"hotfire ").expect(&error);
        fixture.succeed(ADMIN, command.split('"').next().unwrap());
    }
    for task in tasks {
        fixture.succeed("team-app", task);
    }
}

#[test]
fn only_a_decommission_with_a_backlog_needs_an_administrator() {
    let data = tempfile::tempdir().unwrap();
    let accounts = data.path().join("plain_acl.yml");
    let account = format!(
        "accounts: [{{accessKey: operator, secretKey: {SECRET}, policies: ['*=Allow All']}}]"
    );
    std::fs::write(&accounts, account).unwrap();
    let file = format!("--set=aclFile={}", accounts.display());
    let server =
        Standalone::start(&data.path().join("store"), &["--set=aclEnable=true", file.as_str()]);
    let fixture = Fixture { server, _directory: data };
    let credentials =
        Some(Credentials { access_key: "operator".to_owned(), secret_key: SECRET.to_owned() });
    let config =
        ClientConfig { credentials, ..ClientConfig::new(vec![fixture.server.namesrv.clone()]) };
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::connect(config).unwrap();
        let admin = client.admin();
        let name = admin.masters().await.unwrap().remove(0).name;
        let options = DecommissionOptions::default();
        // The permissions are checked before the other brokers.
        let error = admin.decommission(&name, &options, |_| {}).await.unwrap_err();
        assert!(matches!(error, ScalingError::NoOtherBroker), "{error}");
        fixture.succeed("operator", "topic create Orders");
        fixture.succeed("operator", "produce -t Orders --delay 1h later");
        fixture.wait_for("operator", "delayed list", "Orders");
        let error = admin.decommission(&name, &options, |_| {}).await.unwrap_err();
        assert!(error.to_string().contains("not an administrator"), "{error}");
        client.shutdown().await;
    });
}

#[test]
fn a_denied_send_is_attempted_once() {
    let fixture = Fixture::start();
    for task in ["produce -t payroll body", "produce -t payroll --queue 0 body"] {
        let error = fixture.perform("team-app", task).unwrap_err();
        assert!(error.contains("[ACL]") && !error.contains("attempts)"), "{task}: {error}");
    }
}

#[test]
fn a_denied_read_suggests_granting_sub() {
    let error = Fixture::start().perform("team-app", "consume -t payroll --last 1").unwrap_err();
    assert!(error.contains("--allow 'Topic:payroll=Sub'"), "{error}");
}

#[test]
fn a_lead_sees_its_messages_as_an_administrator_does() {
    let fixture = Fixture::start();
    let role = "team-lead";
    fixture.succeed(role, "topic create team_mail --queues 1");
    fixture.succeed(role, "group create team_sender --retry-policy 2h");
    let json = |response: String| -> serde_json::Value {
        serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap()
    };
    let consume = "consume -t team_mail -g team_sender --from first --max 1";
    let reject = format!("{consume} --reject");
    for (fields, tasks, expected) in [
        ("", vec![consume], "consumed"),
        ("", vec![&reject], "retrying"),
        ("", vec!["group update team_sender --max-retries 0", &reject], "deadLettered"),
        (r#","delay":"1h""#, vec![], "dueMs"),
        (r#","properties":{"TRAN_MSG":true,"PGROUP":"offline"}"#, vec![], "uncommitted"),
    ] {
        let send = format!(r#"/topic/send {{"topic":"team_mail","body":"text"{fields}}}"#);
        let sent = json(fixture.succeed(role, &send));
        for task in tasks {
            fixture.succeed(role, task);
        }
        let page = format!("/message?id={}", sent["id"].as_str().unwrap());
        fixture.wait_for_index(&page);
        let [complete, own] =
            [ADMIN, role].map(|account| json(fixture.wait_for(account, &page, expected)));
        let printed =
            fixture.succeed(role, &format!("query {} --json", sent["id"].as_str().unwrap()));
        let printed: serde_json::Value = serde_json::from_str(&printed).unwrap();
        for part in ["warnings", "state", "groups", "events"] {
            assert_eq!(own[part], complete[part], "{expected}");
            assert_eq!(printed[part], complete[part], "{expected}");
        }
    }
}

#[test]
fn a_lookup_shows_nothing_of_other_teams() {
    let fixture = Fixture::start();
    fixture.succeed(ADMIN, "consume -t team_orders -g salaries --from first --max 1 --reject");
    for task in ["query first --json", "/messages?key=first", "/messages?q=first"] {
        assert!(fixture.succeed(ADMIN, task).contains("payroll-body"), "{task}");
        for role in ["team-lead", "team-app"] {
            let output = fixture.succeed(role, task);
            assert_eq!(output.matches("team_orders-body").count(), 1, "{role}, {task}: {output}");
            assert!(!output.contains("payroll"), "{role}, {task}: {output}");
        }
    }
    let output = fixture.succeed("team-lead", "query first --json");
    assert!(output.contains(r#""status":"unknown""#), "{output}");
    let error = fixture.perform("team-lead", "query payroll-key").unwrap_err();
    assert!(error.contains("no matching message"), "{error}");
    fixture.assert_outputs(
        "team-app",
        &[("/messages?topic=team_orders&key=first", "team_orders-body")],
    );

    // Only the form without `--key` lists an uncommitted message as a result.
    for (task, lists_half) in
        [("query team_orders-key", true), ("query --key team_orders-key", false)]
    {
        let output = fixture.succeed("team-lead", &format!("{task} --json"));
        assert!(output.contains(r#""state":"delayed""#), "{output}");
        assert_eq!(output.contains(r#""state":"uncommitted""#), lists_half, "{output}");
    }
}

#[test]
fn a_script_finds_the_published_message_before_an_uncommitted_message() {
    let fixture = Fixture::start();
    for task in [
        "query -t team_orders --key team_orders-key --max 1 --json",
        "/messages?topic=team_orders&key=team_orders-key",
    ] {
        let output = fixture.succeed("team-lead", task);
        assert!(output.contains(r#""later""#), "{task}: {output}");
        assert!(!output.contains(r#""half""#), "{task}: {output}");
    }
}

#[test]
fn a_lookup_with_a_wrong_key_reports_the_denial() {
    let error = Fixture::start().perform("no-such-account", "query first").unwrap_err();
    assert!(error.contains("its secret key is wrong"), "{error}");
    assert!(!error.contains("requires an administrator"), "{error}");
}

#[test]
fn delayed_messages_of_another_team_with_the_same_key_hide_nothing() {
    let fixture = Fixture::start();
    let produce = "produce -t payroll --key team_orders-key --delay 1h";
    fixture.succeed(ADMIN, &format!("{produce}{}", " other".repeat(64)));
    let query = "query -t payroll team_orders-key --max 64";
    fixture.wait_for_index(query);
    fixture.wait_for(ADMIN, query, "more messages may match");
    for (role, task) in [("team-lead", "query"), (ADMIN, "query -t team_orders")] {
        let output = fixture.succeed(role, &format!("{task} team_orders-key"));
        assert!(output.contains("in team_orders: delayed until"), "{role}: {output}");
        assert!(!output.contains("payroll"), "{role}: {output}");
    }
}

#[test]
fn a_lead_runs_benchmarks_with_its_context() {
    let fixture = Fixture::start();
    let home = tempfile::tempdir().unwrap();
    let command = |line: &str| {
        let mut command = hotfire();
        command.env("XDG_CONFIG_HOME", home.path()).current_dir(&home);
        command.args(line.split(' ')).output().unwrap()
    };
    std::fs::write(home.path().join("key"), SECRET).unwrap();
    let namesrv = &fixture.server.namesrv;
    text_of(&command(&format!(
        "context add team -n {namesrv} --access-key team-lead --secret-file key"
    )));
    text_of(&command("context use team"));
    let (_, rest) = fixture.server.printed.split_once("gRPC").unwrap();
    let grpc = format!("grpc --endpoint {}", rest.split_whitespace().next().unwrap());
    let other_host = grpc.replace("127.0.0.1", "localhost");
    let explicit = format!("{other_host} --context team");
    let bench =
        |name: &str| command(&format!("bench {name} -t team_orders --connections 1 --count 2"));
    for name in [
        "produce",
        "consume",
        "pop -g team_billing",
        "transactions",
        "latency --rate 10",
        "delay --delay 1s",
        &grpc,
        &explicit,
    ] {
        text_of(&bench(name));
    }
    assert!(!bench(&other_host).status.success(), "the account does not sign for another host");
    assert!(error_of(&bench("pop -g team_missing")).contains("hotfire group create"));
}
