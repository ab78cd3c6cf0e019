//! Tests that an unreachable broker does not block pages and is not treated as empty.

use message::Message;

use crate::fixture::{SECOND, TOPIC, run};

#[test]
fn cached_data_is_shown_while_a_broker_is_down() {
    run(30, "127.0.0.1:8082", None, async |fixture| {
        fixture.send(Message::new(TOPIC, "first")).await;
        fixture.control.sleep(3 * SECOND).await;
        assert!(fixture.get("/topics").await.body.contains("/topic?name=TopicTest"));
        fixture.control.power_fail(&fixture.broker);
        fixture.control.sleep(5 * SECOND).await;
        let clock = fixture.runtime.clock.clone();
        for path in
            ["/", "/topics", "/groups", "/topic?name=TopicTest", "/dead-letters", "/delayed"]
        {
            let asked = clock.monotonic();
            let page = fixture.get(path).await;
            let took = clock.monotonic().since(asked);
            assert!(took < 5 * SECOND, "{path} took {took:?}");
            assert_eq!(page.status, 200, "{path}: {}", page.body);
        }
        // Wait until the background request for the topic list has also timed out.
        fixture.control.sleep(20 * SECOND).await;
        let topics = fixture.get("/topics").await;
        assert!(topics.body.contains("/topic?name=TopicTest"), "{}", topics.body);
        assert!(topics.body.contains("showing cached data"), "{}", topics.body);
        let overview = fixture.get("/").await;
        assert!(overview.body.contains(">unavailable</td>"), "{}", overview.body);
    });
}
