//! Calls every route of the JSON API with each kind of ACL 2.0 account. Pages and the API share each
//! query and action, so the table covers both. A new route needs a row.

use std::collections::BTreeSet;

use hotfire_client::{Client, ClientConfig, Credentials};
use protocol::{RemotingCommand, RequestCode};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::accounts::basic;
use crate::fixture::{Fixture, SECOND, TOPIC, run};
use crate::openapi::{DOCUMENT, assert_documented};

const ACCOUNTS: &str = "accounts:
- {accessKey: the-root, secretKey: 12345678, admin: true}
- {accessKey: none, secretKey: 12345678, strict: true}
- accessKey: one-topic
  secretKey: 12345678
  strict: true
  policies: ['Topic:TopicTest=ALLOW PUB|SUB', 'Group:CG=ALLOW SUB']
- {accessKey: operator, secretKey: 12345678, strict: true, policies: ['*=ALLOW GET|LIST']}
- accessKey: team-admin
  secretKey: 12345678
  strict: true
  policies:
  - Topic:Topic*=ALLOW ALL
  - Group:CG*=ALLOW ALL
  - '*=ALLOW LIST'
";
const USERS: [&str; 4] = ["none", "one-topic", "operator", "team-admin"];

async fn act(fixture: &Fixture, path: &str, body: Value) -> Value {
    let response = fixture.try_action(path, body, &basic("the-root", "12345678")).await;
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    response.json()
}

async fn query(fixture: &Fixture, path: &str) -> Value {
    let response =
        fixture.get_with(&format!("/api/v1{path}"), &basic("the-root", "12345678")).await;
    assert_eq!(response.status, 200, "{path}: {}", response.body);
    assert_documented("get", path, &response.json());
    response.json()
}

/// Creates the objects that the routes refer to. Returns each route with its parameters, and the HTTP
/// status for each of [`USERS`].
async fn rows(fixture: &Fixture) -> Vec<(String, Option<Value>, [u16; 4])> {
    for name in [TOPIC, "%DLQ%CG"] {
        act(fixture, "/topic/create", json!({ "name": name, "queues": 1 })).await;
    }
    act(fixture, "/group/create", json!({ "name": "CG" })).await;
    let quota = json!({ "kind": "group", "name": "CG", "readBytes": 1_000_000 });
    act(fixture, "/quota/set", quota.clone()).await;
    let send = async |topic: &str, delay: Option<&str>, properties: Value| {
        let message = json!({ "topic": topic, "body": "classified", "delay": delay, "properties": properties });
        act(fixture, "/topic/send", message).await["id"].as_str().expect("an ID").to_owned()
    };
    let id = send(TOPIC, None, json!({})).await;
    let half = send(TOPIC, None, json!({ "TRAN_MSG": true, "PGROUP": "offline" })).await;
    let delayed = send(TOPIC, Some("1h"), json!({})).await;
    let sent = act(fixture, "/topic/send", json!({ "topic": TOPIC, "body": "x" })).await;
    let mut dead = Vec::new();
    for _ in 0..5 {
        let id = send("%DLQ%CG", None, json!({ "RETRY_TOPIC": TOPIC })).await;
        dead.push(json!({ "group": "CG", "id": id }));
    }
    fixture.control.sleep(SECOND).await;
    let handle =
        &query(fixture, &format!("/message?topic={TOPIC}&id={delayed}")).await["recallHandle"];

    let get = |path: &str, statuses| (path.to_owned(), None, statuses);
    let post = |path: &str, body, statuses| (path.to_owned(), Some(body), statuses);
    let confirmed = |name| json!({ "name": name, "confirm": name });
    let (everyone, viewers) = ([401, 200, 200, 200], [401, 403, 200, 200]);
    let (operator, team, nobody) =
        ([401, 403, 200, 403], [401, 403, 403, 200], [401, 403, 403, 403]);
    let consumers = [401, 200, 403, 200];
    vec![
        get("/overview", everyone),
        get("/brokers", everyone),
        get("/broker?name=broker-a", everyone),
        // Without List, these two lists are empty and have a warning.
        get("/topics", everyone),
        get("/groups", everyone),
        get("/topic?name=TopicTest", viewers),
        get("/group?name=CG", viewers),
        get("/group/reset?group=CG&topic=TopicTest&to=first", viewers),
        get("/group/skip?group=CG&topic=TopicTest&queue=broker-a:0&offset=0", viewers),
        get("/producers", operator),
        get("/messages?topic=TopicTest", team),
        get("/messages/tail?topic=TopicTest", team),
        get(&format!("/message?topic=TopicTest&id={id}"), everyone),
        get(&format!("/message/body?topic=TopicTest&id={id}"), everyone),
        get("/dead-letters?group=CG", consumers),
        get("/delayed", viewers),
        get("/transactions", viewers),
        get("/quotas", viewers),
        get("/accounts", operator),
        get("/account?name=none", operator),
        get("/account/explain?name=none&resource=Topic:TopicTest", operator),
        post("/topic/send", json!({ "topic": TOPIC, "body": "x" }), [401, 200, 403, 200]),
        post("/delayed/cancel", json!({ "handle": handle }), [401, 200, 403, 200]),
        post(
            "/transactions/decide",
            json!({ "broker": "broker-a", "id": half, "state": "commit" }),
            team,
        ),
        post("/transactions/resume", json!({ "id": sent["offsetId"] }), nobody),
        // The broker has no follower, so the console sends no request.
        post("/broker/transfer", json!({ "name": "broker-a" }), [401, 409, 409, 409]),
        post("/message/redeliver", json!({ "group": "CG", "topic": TOPIC, "id": id }), team),
        post("/dead-letters/retry", dead[0].clone(), consumers),
        post("/dead-letters/resend", dead[1].clone(), consumers),
        post("/dead-letters/delete-selected", dead[3].clone(), team),
        post("/dead-letters/delete", dead[2].clone(), team),
        post("/dead-letters/retry-all", json!({ "group": "CG" }), team),
        post("/quota/set", quota, nobody),
        post("/quota/delete", json!({ "kind": "group", "name": "CG" }), nobody),
        post("/account/create", json!({ "name": "new", "secret": "12345678" }), nobody),
        post("/account/update", json!({ "name": "none", "policies": ["*=ALLOW ALL"] }), nobody),
        post("/account/delete", confirmed("none"), nobody),
        post(
            "/group/skip",
            json!({ "group": "CG", "topic": TOPIC, "queue": "broker-a:0", "offset": 0 }),
            team,
        ),
        post("/group/reset", json!({ "group": "CG", "topic": TOPIC, "to": "first" }), team),
        post("/group/create", json!({ "name": "CG2" }), team),
        post("/group/update", json!({ "name": "CG", "maxRetries": 3 }), team),
        post("/group/delete", confirmed("CG"), team),
        post("/topic/create", json!({ "name": "Topic2" }), team),
        post("/topic/update", json!({ "name": TOPIC, "queues": 2 }), team),
        post("/topic/purge", confirmed(TOPIC), team),
        post("/topic/delete", confirmed(TOPIC), team),
    ]
}

#[test]
fn every_route_returns_the_statuses_in_its_row() {
    run(780, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let (mut covered, mut failures) = (BTreeSet::new(), Vec::new());
        for (url, body, expected) in rows(&fixture).await {
            let path = url.split('?').next().expect("a path").to_owned();
            covered.insert((path, if body.is_some() { "post" } else { "get" }));
            for (user, expected) in USERS.into_iter().zip(expected) {
                let headers = basic(user, "12345678");
                let response = match body.clone() {
                    Some(body) => fixture.try_action(&url, body, &headers).await,
                    None => fixture.get_with(&format!("/api/v1{url}"), &headers).await,
                };
                if response.status != expected {
                    failures
                        .push(format!("{url}, {user}: {} {:.300}", response.status, response.body));
                }
            }
        }
        for list in ["/api/v1/topics?kind=all", "/api/v1/groups"] {
            let denied = fixture.get_with(list, &basic("one-topic", "12345678")).await;
            assert!(
                denied.json()["items"] == json!([]) && denied.body.contains("no LIST"),
                "{list}"
            );
        }
        for (path, methods) in DOCUMENT["paths"].as_object().expect("an object") {
            for method in ["get", "post"].into_iter().filter(|it| methods.get(it).is_some()) {
                if !covered.contains(&(path.clone(), method)) {
                    failures.push(format!("{method} {path} has no row"));
                }
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    });
}

#[test]
fn policies_are_edited_and_explained() {
    run(781, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let rules =
            ["Topic:a*=ALLOW PUB|SUB", "Topic:ab=DENY PUB@10.0.0.0/8", "*=DEFAULT ALLOW GET"];
        let account =
            json!({ "name": "app", "secret": "12345678", "policies": rules, "groups": ["g=SUB"] });
        act(&fixture, "/account/create", account).await;
        let path = "/account/explain?name=app&resource=Topic:ab&from=10.1.1.1";
        let allowed = async || {
            let items = query(&fixture, path).await["items"].take();
            let items = items.as_array().expect("a list").iter().filter(|it| it["allowed"] == true);
            json!(Vec::from_iter(items.map(|it| &it["action"])))
        };
        assert_eq!(allowed().await, json!(["Sub", "Get"]));
        assert_eq!(query(&fixture, path).await["items"][0]["rule"], rules[1]);

        let (root, invalid) = (basic("the-root", "12345678"), [rules[0], "Topic:b=ALLOW OWN"]);
        let update = |rules: &[&str]| json!({ "name": "app", "policies": rules });
        let refused = fixture.try_action("/account/update", update(&invalid), &root).await;
        assert!(refused.status == 400 && refused.body.contains("not an action"), "{refused:?}");
        assert_eq!(allowed().await, json!(["Sub", "Get"]));

        act(&fixture, "/account/update", update(&[rules[0], "*=ALLOW LIST"])).await;
        assert_eq!(allowed().await, json!(["Pub", "Sub", "List"]));
        assert_eq!(query(&fixture, "/account?name=app").await["groups"], json!(["g=SUB"]));
        let cookie =
            crate::accounts::log_in(&fixture, "operator", "12345678").await.expect("a login");
        let page = fixture.get_with(path, &cookie).await.body;
        assert!(page.contains(rules[0]) && page.contains("No rule matches."), "{page}");
    });
}

#[test]
fn pages_offer_cluster_tasks_only_with_get_on_the_cluster() {
    run(782, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        for name in ["%DLQ%CG", "%DLQ%other"] {
            act(&fixture, "/topic/create", json!({ "name": name, "queues": 1 })).await;
        }
        let cookie =
            crate::accounts::log_in(&fixture, "team-admin", "12345678").await.expect("a login");
        for path in ["/", "/broker?name=broker-a", "/dead-letters"] {
            let page = fixture.get_with(path, &cookie).await;
            assert!(page.status == 200 && !page.body.contains("permission"), "{page:?}");
        }
        let overview = fixture.get_with("/api/v1/overview", &cookie).await.json();
        assert_eq!(overview.get("deadLetters"), Some(&Value::Null));

        let offered = async || {
            let page = fixture.get_with("/quotas", &cookie).await.body;
            ["/producers", "/accounts", "/quota/set"].map(|path| page.contains(path))
        };
        assert_eq!(offered().await, [false; 3]);
        let grant = json!({ "name": "team-admin", "policies": ["*=ALLOW ALL"] });
        act(&fixture, "/account/update", grant).await;
        fixture.control.sleep(100 * SECOND).await;
        assert_eq!(offered().await, [true; 3]);
    });
}

/// Sends an unsigned pull, which gives `group` the finding `group-denied`.
async fn pull_without_account(fixture: &Fixture, group: &str) {
    let mut pull = RemotingCommand::request_without_header(RequestCode::PULL_MESSAGE);
    pull.ext_fields.insert("consumerGroup", group);
    pull.ext_fields.insert("topic", TOPIC);
    let mut frame = bytes::BytesMut::new();
    pull.encode(&mut frame);
    let net = fixture.runtime.net.clone();
    let pulling = fixture.control.on(&fixture.console_node, async move {
        let mut stream = net.connect("broker:10911", SECOND).await.expect("the broker listens");
        stream.write_all(&frame).await.expect("the request is written");
        stream.read_u32().await.expect("the broker responds");
    });
    pulling.await.expect("the node is running");
}

/// Returns the groups whose findings the broker lists for `user`.
async fn groups_with_findings(fixture: &Fixture, user: &str) -> Vec<String> {
    let mut config = ClientConfig::from("namesrv:9876");
    config.credentials =
        Some(Credentials { access_key: user.into(), secret_key: "12345678".into() });
    let runtime = fixture.runtime.clone();
    let checking = fixture.control.on(&fixture.console_node, async move {
        let admin = Client::start(&runtime, config).admin();
        let survey = admin.survey().await.expect("the name server responds");
        admin.check_status(&survey, None).await
    });
    let report = checking.await.expect("the node is running");
    report.findings.into_iter().map(|finding| finding.name).collect()
}

#[test]
fn a_team_sees_only_the_findings_of_its_groups() {
    run(783, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        for group in ["CG", "other"] {
            act(&fixture, "/group/create", json!({ "name": group })).await;
            pull_without_account(&fixture, group).await;
        }
        fixture.control.sleep(30 * SECOND).await;
        for (user, expected) in [("team-admin", vec!["CG"]), ("operator", vec!["CG", "other"])] {
            assert_eq!(groups_with_findings(&fixture, user).await, expected);
            for path in ["/api/v1/overview", "/api/v1/brokers", "/api/v1/broker?name=broker-a"] {
                let result = fixture.get_with(path, &basic(user, "12345678")).await.json();
                let alerts = result["alerts"].as_array().expect("a list");
                let names = alerts.iter().filter_map(|alert| alert["finding"]["name"].as_str());
                assert_eq!(Vec::from_iter(names), expected, "{user}: {path}");
            }
        }
    });
}

#[test]
fn the_lists_of_a_team_link_only_to_its_own_topics() {
    run(784, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        act(&fixture, "/group/create", json!({ "name": "CG" })).await;
        for topic in [TOPIC, "Payroll"] {
            act(&fixture, "/topic/create", json!({ "name": topic, "queues": 1 })).await;
            act(&fixture, "/topic/send", json!({ "topic": topic, "body": "x" })).await;
            act(&fixture, "/group/reset", json!({ "group": "CG", "topic": topic, "to": "first" }))
                .await;
        }
        fixture.control.sleep(15 * SECOND).await;
        let team =
            crate::accounts::log_in(&fixture, "team-admin", "12345678").await.expect("a login");
        for path in ["/", "/groups"] {
            let page = fixture.get_with(path, &team).await.body;
            assert!(page.contains(&format!("/topic?name={TOPIC}")), "{page}");
            assert!(page.contains(">Payroll<") && !page.contains("/topic?name=Payroll"), "{page}");
        }
    });
}
