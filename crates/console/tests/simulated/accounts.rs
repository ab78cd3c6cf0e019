//! Tests of login and authorization when the brokers have ACL enabled.

use serde_json::json;

use crate::fixture::{Fixture, SECOND, TOPIC, run};

const ACCOUNTS: &str = "accounts:
- {accessKey: the-shop, secretKey: 12345678, topicPerms: [TopicTest=PUB|SUB]}
- {accessKey: the-root, secretKey: 87654321, admin: true}
";

/// Logs in and returns the `Cookie` header, or the HTTP status if the login fails.
pub(crate) async fn log_in(fixture: &Fixture, account: &str, secret: &str) -> Result<String, u16> {
    let form = format!("account={account}&secret={secret}&then=/topics");
    let response = fixture.post("/login", "/login", &form).await;
    if response.status != 303 {
        return Err(response.status);
    }
    assert_eq!(response.header("location"), Some("/topics"));
    let cookie = response.header("set-cookie").expect("the login sets a cookie");
    assert!(cookie.contains("HttpOnly") && cookie.contains("SameSite=Strict"), "{cookie}");
    Ok(format!("Cookie: {}\r\n", cookie.split(';').next().expect("the cookie has a value")))
}

#[test]
fn an_unresponsive_broker_does_not_prevent_a_login() {
    run(49, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let _second = fixture.start_second_broker().await;
        fixture.control.power_fail(&fixture.second);
        fixture.control.sleep(15 * SECOND).await;
        assert_eq!(log_in(&fixture, "the-root", "12345678").await, Err(403));
        let root = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        let page = fixture.get_with("/", &root).await.body;
        assert!(page.contains("broker-b has no working leader"), "{page}");
    });
}

#[test]
fn login_is_required_and_account_permissions_apply() {
    run(40, "console:8082", Some(ACCOUNTS), async |fixture| {
        let address =
            fixture.runtime.net.resolve("console:8082").await.expect("the host resolves")[0];
        let fixture = fixture.listening_at(&address.to_string());
        for path in ["/", "/topics?q=a", "/broker?name=broker-a"] {
            let refused = fixture.get(path).await;
            assert_eq!(refused.status, 303, "{path}");
            assert!(refused.header("location").expect("a redirect").starts_with("/login?then=%2F"));
        }
        assert_eq!(log_in(&fixture, "the-root", "12345678").await, Err(403), "a wrong secret");
        assert_eq!(log_in(&fixture, "nobody-1", "12345678").await, Err(403));
        assert_eq!(log_in(&fixture, "the-root", "").await, Err(400));
        let forged = "Cookie: hotfire-console-8082=0000\r\n";
        assert_eq!(fixture.get_with("/", forged).await.status, 303);

        let root = log_in(&fixture, "the-root", "87654321").await.expect("the login succeeds");
        let form = format!("topic={TOPIC}&body=hello");
        // A logged-in user can make changes even though the console is not on a loopback address.
        let sent = fixture.post_with("/topics", "/topic/send", &form, &root).await;
        assert_eq!(sent.status, 303, "{}", sent.body);
        let shown = fixture.get_with(&format!("/topic?name={TOPIC}"), &root).await;
        assert!(shown.body.contains("Stored messages</span><strong>1<"), "{}", shown.body);

        let shop = log_in(&fixture, "the-shop", "12345678").await.expect("the login succeeds");
        let token = fixture
            .get_with("/", &root)
            .await
            .field("token")
            .expect("the page has a form")
            .to_owned();
        let stolen = format!("token={token}&{form}");
        assert_eq!(
            fixture.submit("/topic/send", &stolen, &shop).await.status,
            403,
            "another session's token"
        );
        let other = "topic=Secrets&body=hello";
        let refused = fixture.post_with("/", "/topic/send", other, &shop).await;
        assert_eq!(refused.status, 403);
        assert!(
            refused.body.contains("[ACL]") && refused.body.contains("<nav"),
            "{}",
            refused.body
        );

        assert_eq!(fixture.post_with("/", "/logout", "", &root).await.status, 303);
        assert_eq!(fixture.get_with("/", &root).await.status, 303, "the session has ended");
    });
}

#[test]
fn login_redirects_only_within_the_console() {
    run(41, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        for then in [
            "//evil.example",
            "/%5Cevil.example",
            "/%09/evil.example",
            "http://evil.example",
            "evil",
            "",
        ] {
            let form = format!("account=the-root&secret=87654321&then={then}");
            let response = fixture.post("/login", "/login", &form).await;
            assert_eq!((response.status, response.header("location")), (303, Some("/")), "{then}");
        }
    });
}

pub(crate) fn basic(account: &str, secret: &str) -> String {
    format!("Authorization: Basic {}\r\n", text::base64(format!("{account}:{secret}").as_bytes()))
}

#[test]
fn the_api_applies_the_permissions_of_the_account() {
    run(42, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let (root, shop) = (basic("the-root", "87654321"), basic("the-shop", "12345678"));
        let topic = json!({ "name": "Secrets" });
        assert_eq!(fixture.try_action("/topic/create", topic.clone(), &shop).await.status, 403);
        assert_eq!(fixture.try_action("/topic/create", topic, &root).await.status, 200);
        for headers in [String::new(), basic("the-root", "12345678")] {
            assert_eq!(fixture.get_with("/api/v1/topics", &headers).await.status, 401);
        }
        let message = json!({ "topic": "Secrets", "body": "classified" });
        let sent = fixture.try_action("/topic/send", message, &root).await.json();
        let id = sent["offsetId"].as_str().expect("the message has an ID");
        fixture.control.sleep(SECOND).await;
        for path in [
            "/messages?topic=Secrets".to_owned(),
            "/messages/tail?topic=Secrets".to_owned(),
            format!("/message?topic=Secrets&id={id}"),
            format!("/message?topic={TOPIC}&id={id}"),
            format!("/message/body?topic=Secrets&id={id}"),
            "/accounts".to_owned(),
        ] {
            let denied = fixture.get_with(&format!("/api/v1{path}"), &shop).await;
            assert!(
                denied.status == 403 && !denied.body.contains("classified"),
                "{path}: {denied:?}"
            );
        }
        for id in [id, sent["id"].as_str().expect("the message has a unique ID")] {
            assert_eq!(
                fixture.get_with(&format!("/api/v1/message?id={id}"), &shop).await.status,
                404
            );
        }
        let body =
            fixture.get_with(&format!("/api/v1/message/body?topic=Secrets&id={id}"), &root).await;
        assert_eq!(body.body, "classified");
    });
}

#[test]
fn account_with_rules_is_created_on_every_member_of_a_group() {
    run(50, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        fixture.start_group(ACCOUNTS).await;
        let root = basic("the-root", "87654321");
        let account =
            json!({ "name": "auditor", "secret": "app-secret", "policies": ["*=ALLOW GET|LIST"] });
        let created = fixture.try_action("/account/create", account, &root).await;
        assert_eq!(created.status, 200, "{}", created.body);
        let brokers = fixture.get_with("/api/v1/brokers", &root).await.body;
        assert!(brokers.contains("broker-b"), "{brokers}");
        let shown = fixture.get_with("/api/v1/account?name=auditor", &root).await.body;
        assert!(shown.contains("ALLOW GET|LIST") && shown.contains(r#""differsOn":[]"#), "{shown}");
    });
}

#[test]
fn accounts_are_created_changed_and_deleted() {
    run(43, "127.0.0.1:8082", Some(ACCOUNTS), async |fixture| {
        let (root, app) = (basic("the-root", "87654321"), basic("new-app", "app-secret"));
        let status =
            async |path, body, headers| fixture.try_action(path, body, headers).await.status;
        let send = json!({ "topic": TOPIC, "body": "hello" });
        assert_eq!(status("/topic/create", json!({ "name": TOPIC }), &root).await, 200);
        let account =
            json!({ "name": "new-app", "secret": "app-secret", "topics": { TOPIC: "PUB" } });
        assert_eq!(status("/account/create", account.clone(), &root).await, 200);
        assert_eq!(status("/account/create", account, &root).await, 409);
        assert_eq!(status("/topic/send", send.clone(), &app).await, 200);
        let listed = fixture.get_with("/api/v1/accounts", &root).await.body;
        assert!(listed.contains("TopicTest=PUB\"") && !listed.contains("app-secret"), "{listed}");

        assert_eq!(
            status("/account/update", json!({ "name": "new-app", "topics": [] }), &root).await,
            200
        );
        assert_eq!(status("/topic/send", send, &app).await, 403, "the rule was revoked");
        assert_eq!(
            status("/account/update", json!({ "name": "the-root", "admin": false }), &root).await,
            409
        );
        let deletion = |name| json!({ "name": name, "confirm": name });
        assert_eq!(status("/account/delete", deletion("the-root"), &root).await, 409);
        assert_eq!(status("/account/delete", deletion("new-app"), &root).await, 200);
        fixture.control.sleep(3 * SECOND).await;
        assert_eq!(
            fixture.get_with("/api/v1/topics", &app).await.status,
            401,
            "the session has ended"
        );
    });
}

#[test]
fn visitors_do_not_inherit_the_white_list_of_the_console() {
    let global = format!("globalWhiteRemoteAddresses: ['*']\n{ACCOUNTS}");
    let per_account = ACCOUNTS.replace("secretKey", "whiteRemoteAddress: '*', secretKey");
    for accounts in [global, per_account] {
        run(51, "127.0.0.1:8082", Some(&accounts), async |fixture| {
            assert_eq!(fixture.get("/api/v1/topics").await.status, 401);
            assert_eq!(log_in(&fixture, "the-root", "12345678").await, Err(403));
            let root = basic("the-root", "87654321");
            let shop = basic("the-shop", "12345678");
            let message = json!({ "topic": "Secrets", "body": "classified" });
            assert_eq!(fixture.try_action("/topic/send", message.clone(), &root).await.status, 200);
            assert_eq!(fixture.try_action("/topic/send", message, &shop).await.status, 403);
            assert_eq!(fixture.get_with("/api/v1/accounts", &shop).await.status, 403);
        });
    }
}
