//! Tests of the console behind a reverse proxy.

use serde_json::json;

use crate::fixture::{TOPIC, run};

const LOOPBACK: &str = "127.0.0.1:8082";
const FORWARDED: &str = "X-Forwarded-Prefix: /mq/\r\nX-Forwarded-Proto: https\r\n";
const ACCOUNTS: &str = "accounts: [{accessKey: the-root, secretKey: 87654321, admin: true}]";

#[test]
fn links_redirects_and_the_session_stay_below_the_prefix() {
    run(70, LOOPBACK, Some(ACCOUNTS), async |fixture| {
        let anonymous = fixture.get_with("/topics", FORWARDED).await;
        assert_eq!(anonymous.header("location"), Some("/mq/login?then=%2Ftopics"));
        let form = "account=the-root&secret=87654321&then=/../other";
        let login = fixture.post_with("/login", "/login", form, FORWARDED).await;
        assert_eq!(login.header("location"), Some("/mq/"));
        let cookie = login.header("set-cookie").and_then(|it| it.split_once("; "));
        let (session, attributes) = cookie.expect("the login sets a cookie");
        assert_eq!(attributes, "Path=/mq/; HttpOnly; SameSite=Strict; Secure");

        let headers = format!("{FORWARDED}Cookie: {session}\r\n");
        let created = fixture.post_with("/", "/topic/create", "name=t", &headers).await;
        assert!(created.header("location").is_some_and(|it| it.starts_with("/mq/topic?name=t&")));
        for path in
            ["/", "/topic?name=t", "/messages?topic=t", "/messages/tail?topic=t", "/nowhere"]
        {
            let page = fixture.get_with(path, &headers).await.body;
            let page = page.replace(r#"aria-keyshortcuts="/""#, "");
            let urls: Vec<&str> = page.split("=\"/").skip(1).collect();
            assert!(urls.len() > 10 && urls.iter().all(|it| it.starts_with("mq/")), "{page}");
        }
        assert_eq!(fixture.get_with("/", "X-Forwarded-Prefix: //other\r\n").await.status, 400);
        assert_eq!(fixture.get("/api/v1/openapi.json").await.json()["servers"][0]["url"], ".");
    });
}

#[test]
fn a_forwarded_request_is_read_only_without_acl() {
    run(71, LOOPBACK, None, async |fixture| {
        for (headers, status) in [(FORWARDED, 403), ("Forwarded: for=unknown\r\n", 403), ("", 200)]
        {
            let response =
                fixture.try_action("/topic/create", json!({ "name": TOPIC }), headers).await;
            assert_eq!(response.status, status, "{headers}");
        }
    });
}
