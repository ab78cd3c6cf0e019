//! Tests that user-supplied data is escaped on every page.

use std::sync::Arc;

use hotfire_client::{
    Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, MessageListener, PushConfig,
    PushConsumer, Subscription,
};
use message::Message;
use runtime::Boxed;

use crate::scene::{EVIL, SECOND, Scene, TOPIC, run};

const HERE: &str = "127.0.0.1:8082";

/// Asserts that the page does not contain the unescaped payload. Returns true if it contains the
/// escaped payload.
fn shows(page: &str) -> bool {
    assert!(!page.contains("<script>alert"), "{page}");
    assert!(!page.contains("\"'>"), "{page}");
    page.contains("&lt;script&gt;alert(1)&lt;/script&gt;")
}

struct Listener;

impl MessageListener for Listener {
    fn consume<'a>(&'a self, _: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        Box::pin(async { ConsumeStatus::Success })
    }
}

/// Starts a consumer whose client ID contains the cross-site scripting payload.
async fn evil_member(scene: &Scene) -> (Client, PushConsumer) {
    let config = ClientConfig {
        instance_name: EVIL.to_owned(),
        ..ClientConfig::new(vec!["namesrv:9876".to_owned()])
    };
    let runtime = scene.runtime.clone();
    let started = scene.control.on(&scene.here, async move {
        let client = Client::start(&runtime, config);
        let config = PushConfig { from: ConsumeFrom::First, ..PushConfig::new("CG") };
        let wanted = vec![Subscription::new(TOPIC, "*")];
        let consumer = PushConsumer::start(&client, config, wanted, Arc::new(Listener));
        (client, consumer.expect("the consumer starts"))
    });
    started.await.expect("the node lives")
}

#[test]
fn bodies_keys_tags_and_client_ids_are_escaped() {
    run(1, HERE, None, async |scene| {
        let message = Message::new(TOPIC, EVIL.to_owned())
            .with_keys(EVIL)
            .with_tags(EVIL)
            .with_property(EVIL, EVIL);
        let sent = scene.send(message).await;
        let _member = evil_member(&scene).await;
        scene.control.sleep(15 * SECOND).await;
        for path in [
            format!("/messages?topic={TOPIC}"),
            format!(
                "/messages?topic={TOPIC}&key=%22%27%3E%3Cscript%3Ealert(1)%3C/script%3E%26amp;"
            ),
            format!("/message?topic={TOPIC}&id={}", sent.message_id),
            "/group?name=CG".to_owned(),
        ] {
            let page = scene.get(&path).await;
            assert_eq!(page.status, 200, "{path}: {}", page.body);
            assert!(shows(&page.body), "{path} does not show it: {}", page.body);
        }
    });
}

#[test]
fn query_parameters_are_escaped_on_pages_and_errors() {
    run(2, HERE, None, async |scene| {
        let evil = "%22%27%3E%3Cscript%3Ealert(1)%3C/script%3E";
        for (path, status) in [
            (format!("/topics?q={evil}"), 200),
            (format!("/topics?kind={evil}"), 400),
            (format!("/topics?page={evil}"), 400),
            (format!("/topic?name={evil}"), 404),
            (format!("/groups?q={evil}"), 200),
            (format!("/group?name={evil}"), 404),
            (format!("/group/reset?group={evil}&topic={evil}"), 200),
            (format!("/group/reset?group=g&topic=t&to={evil}"), 400),
            (format!("/messages?topic={evil}"), 502),
            (format!("/messages?topic=t&from={evil}"), 400),
            (format!("/dead-letters?q={evil}"), 200),
            (format!("/dead-letters?group={evil}"), 200),
            (format!("/delayed?q={evil}"), 200),
            (format!("/transactions?q={evil}"), 200),
            (format!("/broker?name={evil}"), 404),
        ] {
            let page = scene.get(&path).await;
            assert_eq!(page.status, status, "{path}: {}", page.body);
            assert!(shows(&page.body), "{path}: {}", page.body);
            let policy = page.header("content-security-policy").expect("a policy");
            assert!(
                policy.contains("default-src 'none'") && !policy.contains("unsafe"),
                "{policy}"
            );
        }
    });
}
