//! Stages each cause of a stuck consumer group, and checks that the CLI and the console name it.
//!
//! The consumers send raw requests, because the Rust client avoids several of these mistakes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use hotfire_client::Credentials;
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use serde_json::{Value, json};

use crate::{Standalone, hotfire, text_of};

const ADMIN: &str = "the-root";
const SECRET: &str = "12345678";
const ACCOUNTS: &str = "accounts:
- {accessKey: the-root, secretKey: 12345678, admin: true}
- {accessKey: the-guest, secretKey: 12345678, defaultTopicPerm: DENY, defaultGroupPerm: SUB}
";
const POLLS_MAX: usize = 240;

/// Each group with the kind of its finding, and parts of the console's English and Chinese titles.
const CASES: [[&str; 4]; 9] = [
    ["locked", "queue-blocked-by-message", "ordered queue of group locked", "locked 的顺序队列"],
    ["fifo", "queue-blocked-by-message", "ordered queue of group fifo", "fifo 的顺序队列"],
    ["hung", "listener-hung", "group hung is hung", "hung 的监听器长时间未返回"],
    ["unowned", "queue-without-owner", "unowned has no owner", "unowned 有队列无人消费"],
    ["paused", "group-paused", "Group paused is paused", "paused 已暂停消费"],
    ["limited", "group-throttled", "quota delays group limited", "limited 被配额限流"],
    ["denied", "group-denied", "denies the reads of group denied", "denied 的读取被访问控制拒绝"],
    ["mixed", "subscriptions-differ", "group mixed differ", "mixed 的订阅关系不一致"],
    ["same-id", "duplicate-client-id", "same-id share a client ID", "same-id 存在重复的客户端 ID"],
];

/// Builds a request about the only queue, with the additional `fields` in the form `a=1&b=2`.
fn request(code: RequestCode, group: &str, fields: &str) -> RemotingCommand {
    let mut command = RemotingCommand::request_without_header(code);
    let fields = format!("consumerGroup={group}&topic=Orders&queueId=0&{fields}");
    for (name, value) in fields.split('&').filter_map(|field| field.split_once('=')) {
        command.ext_fields.insert(name, value);
    }
    command
}

fn pull(group: &str, offset: u64) -> RemotingCommand {
    let fields = format!(
        "queueOffset={offset}&maxMsgNums=1&sysFlag=4&commitOffset=0&suspendTimeoutMillis=0&\
         subscription=*&subVersion=1&expressionType=TAG"
    );
    request(RequestCode::PULL_MESSAGE, group, &fields)
}

fn commit(group: &str, offset: u64) -> RemotingCommand {
    request(RequestCode::UPDATE_CONSUMER_OFFSET, group, &format!("commitOffset={offset}"))
}

/// Builds the heartbeat of the client `GROUP@TAG`.
fn heartbeat(group: &str, tag: char) -> RemotingCommand {
    let tags = Vec::from_iter((tag != '*').then_some(tag));
    let codes = Vec::from_iter(tags.iter().copied().map(u32::from));
    let subscription = json!({
        "topic": "Orders", "subString": tag, "tagsSet": tags, "codeSet": codes,
        "expressionType": "TAG", "subVersion": 1,
    });
    let consume_type = if group == "fifo" { "CONSUME_POP" } else { "CONSUME_PASSIVELY" };
    let model = if group == "broadcast" { "BROADCASTING" } else { "CLUSTERING" };
    let consumer = json!({
        "groupName": group, "consumeType": consume_type, "messageModel": model,
        "consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": [subscription],
    });
    let body = json!({ "clientID": format!("{group}@{tag}"), "consumerDataSet": [consumer] });
    RemotingCommand::request_without_header(RequestCode::HEART_BEAT).with_body(body.to_string())
}

struct Consumer {
    stream: TcpStream,
    received: BytesMut,
    account: &'static str,
    /// The requests that keep the staged condition from expiring.
    repeated: Vec<RemotingCommand>,
}

impl Consumer {
    fn call(&mut self, mut command: RemotingCommand) -> RemotingCommand {
        let credentials =
            Credentials { access_key: self.account.into(), secret_key: SECRET.into() };
        credentials.sign(&mut command);
        let mut bytes = BytesMut::new();
        command.encode(&mut bytes);
        self.stream.write_all(&bytes).unwrap();
        loop {
            while let Some(frame) = protocol::frame::next_frame(&mut self.received).unwrap() {
                let incoming: RemotingCommand = frame.decode().unwrap();
                if incoming.is_response() {
                    return incoming;
                }
            }
            let mut chunk = [0; 4096];
            let len = self.stream.read(&mut chunk).unwrap();
            assert_ne!(len, 0, "the broker closed the connection");
            self.received.extend_from_slice(&chunk[..len]);
        }
    }

    fn succeed(&mut self, command: RemotingCommand) -> RemotingCommand {
        let response = self.call(command);
        assert_eq!(response.response_code(), ResponseCode::SUCCESS, "{response:?}");
        response
    }
}

/// A server with access control and one message, its consumers, and a console session.
struct Fixture {
    server: Standalone,
    broker: String,
    cookie: String,
    consumers: Vec<Consumer>,
}

impl Fixture {
    fn start(dir: &Path) -> Self {
        let accounts = dir.join("plain_acl.yml");
        std::fs::write(&accounts, ACCOUNTS).unwrap();
        let file = format!("--set=aclFile={}", accounts.display());
        let options = [
            "--console=127.0.0.1:0",
            "--set=brokerName=b",
            "--set=consumerStallTime=2000",
            "--set=aclEnable=true",
            file.as_str(),
        ];
        let server = Standalone::start(&dir.join("store"), &options);
        let mut fixture =
            Self { server, broker: String::new(), cookie: String::new(), consumers: Vec::new() };
        fixture.text("topic create Orders --queues 1");
        fixture.text("produce -t Orders blocking-order");
        fixture.text("consume -t Orders --from first --max 1");
        fixture.broker = fixture.json("cluster")[0]["address"].as_str().unwrap().to_owned();
        let form = fixture.page("/login", "en");
        let token = between(&form, "name=\"token\" value=\"", '"');
        let login = format!("token={token}&account={ADMIN}&secret={SECRET}");
        let response = fixture.http("POST /login", "en", &login);
        fixture.cookie = between(&response, "set-cookie: ", ';').to_owned();
        fixture
    }

    fn text(&self, line: &str) -> String {
        let mut command = hotfire();
        command.env("HOTFIRE_ACCESS_KEY", ADMIN).env("HOTFIRE_SECRET_KEY", SECRET);
        text_of(&command.args(line.split(' ')).args(["-n", &self.server.namesrv]).output().unwrap())
    }

    fn json(&self, line: &str) -> Vec<Value> {
        let text = self.text(&format!("{line} --json"));
        text.lines().map(|object| serde_json::from_str(object).unwrap()).collect()
    }

    fn http(&self, target: &str, language: &str, form: &str) -> String {
        let console = between(&self.server.printed, "console      http://", '/');
        let mut stream = TcpStream::connect(console).unwrap();
        let message = format!(
            "{target} HTTP/1.1\r\nHost: {console}\r\nConnection: close\r\nCookie: {}\r\n\
             Accept-Language: {language}\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: {}\r\n\r\n{form}",
            self.cookie,
            form.len()
        );
        stream.write_all(message.as_bytes()).unwrap();
        std::io::read_to_string(stream).unwrap()
    }

    fn page(&self, path: &str, language: &str) -> String {
        self.http(&format!("GET {path}"), language, "")
    }

    fn join(&mut self, group: &str, tag: char) -> &mut Consumer {
        let mut consumer = Consumer {
            stream: TcpStream::connect(&self.broker).unwrap(),
            received: BytesMut::new(),
            account: ADMIN,
            repeated: vec![heartbeat(group, tag)],
        };
        consumer.succeed(heartbeat(group, tag));
        self.consumers.push(consumer);
        self.consumers.last_mut().unwrap()
    }

    /// Keeps the consumers active until the result of `read` contains `expected`, and returns that
    /// result. Consecutive white space is collapsed.
    fn wait_for(&mut self, expected: &str, read: impl Fn(&Self) -> String) -> String {
        let mut text = String::new();
        for _ in 0..POLLS_MAX {
            for consumer in &mut self.consumers {
                let commands = consumer.repeated.clone();
                for command in commands {
                    consumer.call(command);
                }
            }
            text = Vec::from_iter(read(self).split_whitespace()).join(" ");
            if text.contains(expected) {
                return text;
            }
            std::thread::sleep(Duration::from_millis(250));
        }
        panic!("{expected:?} is missing from: {text}");
    }

    fn wait_for_output(&mut self, line: &str, expected: &str) -> String {
        self.wait_for(expected, |fixture| fixture.text(line))
    }

    fn wait_for_page(&mut self, path: &str, language: &str, expected: &str) -> String {
        self.wait_for(expected, |fixture| fixture.page(path, language))
    }
}

fn between<'a>(text: &'a str, start: &str, end: char) -> &'a str {
    let (_, rest) = text.split_once(start).unwrap_or_else(|| panic!("no {start}: {text}"));
    rest.split(end).next().unwrap()
}

fn stage_causes(fixture: &mut Fixture) {
    for [group, ..] in CASES {
        fixture.text(&format!("group create {group} --ordered={}", group == "fifo"));
    }
    // An orderly consumer retries locally, so only its lock distinguishes it from a hung listener.
    for group in ["locked", "hung"] {
        let consumer = fixture.join(group, '*');
        if group == "locked" {
            let queue = json!({ "topic": "Orders", "brokerName": "b", "queueId": 0 });
            let body = json!({ "consumerGroup": group, "clientId": "locked@*", "mqSet": [queue] });
            let lock = request(RequestCode::LOCK_BATCH_MQ, group, "").with_body(body.to_string());
            consumer.succeed(lock.clone());
            consumer.repeated.push(lock);
        }
        consumer.succeed(commit(group, 0));
        consumer.succeed(pull(group, 0));
        consumer.repeated.push(pull(group, 1));
    }

    let fifo = fixture.join("fifo", '*');
    let fields = "maxMsgNums=1&invisibleTime=600000&pollTime=0&bornTime=0&initMode=0&order=true";
    let pop = request(RequestCode::POP_MESSAGE, "fifo", fields);
    let popped = fifo.succeed(pop.clone());
    let time = popped.ext_fields.get("popTime").unwrap();
    let failure = format!("offset=0&invisibleTime=600000&extraInfo=0 {time} 600000 999 0 b 0 0");
    fifo.succeed(request(RequestCode::CHANGE_MESSAGE_INVISIBLETIME, "fifo", &failure));
    fifo.repeated.push(pop);

    fixture.join("unowned", '*').succeed(commit("unowned", 0));

    fixture.join("paused", '*').repeated.push(pull("paused", 0));
    fixture.text("group update paused --enabled=false");

    fixture.text("quota set --group limited --read-bytes 10");
    fixture.join("limited", '*').repeated.push(pull("limited", 0));

    let denied = fixture.join("denied", '*');
    denied.account = "the-guest";
    denied.repeated.push(pull("denied", 0));

    for tag in ['A', 'B'] {
        fixture.join("mixed", tag).succeed(commit("mixed", 1));
        fixture.join("same-id", '*').succeed(commit("same-id", 1));
    }
}

#[test]
fn the_cli_and_the_console_show_a_group_that_fails_every_message() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    fixture.text("group create billing --retry-policy 2h");
    fixture.text(&format!("produce -t Orders{}", " order".repeat(29)));
    fixture.text("consume -t Orders -g billing --from first --reject --max 30");

    let shown = fixture.wait_for_output("group show billing", "AWAITING RETRY Orders 30");
    assert!(shown.contains("group-failing on b"), "{shown}");
    let lags = fixture.json("lag");
    assert_eq!([&lags[0]["lag"], &lags[0]["awaitingRetry"]], [0, 30]);
    fixture.wait_for_output("cluster check", "group-failing b billing ");
    for path in ["group?name=billing", "groups", "overview"] {
        fixture.wait_for_page(&format!("/api/v1/{path}"), "en", "\"awaitingRetry\":30");
    }
    fixture.wait_for_page("/", "en", "Most deliveries to group billing fail.");
}

#[test]
fn the_cli_and_the_console_name_each_cause_of_a_stuck_group() {
    let dir = tempfile::tempdir().unwrap();
    let mut fixture = Fixture::start(dir.path());
    fixture.join("healthy", '*').succeed(commit("healthy", 1));
    fixture.join("broadcast", '*').succeed(pull("broadcast", 0));
    stage_causes(&mut fixture);

    for [group, kind, english, chinese] in CASES {
        fixture.wait_for_output(&format!("group show {group}"), &format!("{kind} on b"));
        fixture.wait_for_output("cluster check", &format!("{kind} b {group} "));
        let path = format!("/group?name={group}");
        fixture.wait_for_page(&format!("/api/v1{path}"), "en", &format!("\"kind\":\"{kind}\""));
        for (language, title) in [("en", english), ("zh-CN", chinese)] {
            fixture.wait_for_page(&path, language, title);
            let overview = fixture.wait_for_page("/", language, title);
            let alert = overview.split("<li>").find(|item| item.contains(title)).unwrap();
            assert_eq!(between(alert, "href=\"", '"'), path);
        }
    }

    for group in ["locked", "fifo", "hung"] {
        let line = format!("group show {group}");
        let position = format!("topic Orders queue b:0 owner {group}@* offset 0 message ");
        let text = fixture.wait_for_output(&line, &position);
        let id = between(&text, &position, ' ');
        let shown = fixture.json(&line);
        let finding = &shown[0]["diagnosis"]["findings"][0];
        assert!(finding["messageId"] == id && finding["ageMs"].is_u64(), "{finding}");
        let link = format!("/message?topic=Orders&id={id}");
        fixture.wait_for_page(&format!("/group?name={group}"), "en", &link.replace('&', "&amp;"));
        fixture.wait_for_page(&link, "en", "blocking-order");
    }

    let mixed = fixture.json("group show mixed");
    let filters = mixed[0]["diagnosis"]["filters"].as_array().unwrap();
    let filter = filters.iter().find(|filter| filter["expression"] == "B").unwrap();
    assert_eq!(filter["consumers"], json!(["mixed@B"]));

    let findings = fixture.json("cluster check");
    for group in ["healthy", "broadcast"] {
        assert!(findings.iter().all(|finding| finding["name"] != group), "{findings:?}");
        fixture.wait_for_output(&format!("group show {group}"), "no problems found");
    }
    for line in ["group show broadcast", "lag -g broadcast"] {
        fixture.wait_for_output(line, "keep their own offsets");
    }
}
