//! Tests of setting, listing and deleting quotas.

use serde_json::json;

use crate::fixture::{XSS_PAYLOAD, run};

#[test]
fn quota_is_validated_set_listed_and_deleted() {
    run(90, "127.0.0.1:8082", None, async |fixture| {
        let status = async |path, body| fixture.try_action(path, body, "").await.status;
        for invalid in [
            json!({ "kind": "topic", "name": "T" }),
            json!({ "kind": "topic", "name": "T", "sendBytes": 0 }),
            json!({ "kind": "topic", "name": "a b", "sendBytes": 1 }),
            json!({ "kind": "client", "name": "T", "sendBytes": 1 }),
        ] {
            assert_eq!(status("/quota/set", invalid).await, 400);
        }
        let quota = json!({ "kind": "account", "name": XSS_PAYLOAD, "readBytes": 5 });
        fixture.action("/quota/set", quota).await;
        let expected = json!([{
            "kind": "account", "name": XSS_PAYLOAD, "sendMessages": null, "sendBytes": null,
            "readBytes": 5, "differsOn": [],
        }]);
        assert_eq!(fixture.query("/quotas").await["items"], expected);
        let page = fixture.get("/quotas").await.body;
        assert!(page.contains("alert(1)") && !page.contains("<script>alert"), "{page}");
        assert_eq!(fixture.get("/quota/set").await.status, 200);
        let selection = json!({ "kind": "account", "name": XSS_PAYLOAD });
        assert_eq!(status("/quota/delete", selection.clone()).await, 200);
        assert_eq!(status("/quota/delete", selection).await, 404);
    });
}
