//! The steps in which an account loses its access while its pull waits for a message.

use futures_util::future::join;
use hotfire_client::Credentials;
use protocol::{RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::session::{Session, Step, post, with};

/// The maximum wait of each pull, which is below the time limit of a request.
const PULL_WAIT_MS: u64 = 6_000;

/// Revokes a user's access with a denial and then with a new key. Each time, checks that the user's
/// waiting pull does not return the message that is sent afterwards.
pub(super) async fn check_revocation(session: &Session) -> Step {
    let (name, topic) = (format!("{}-user", session.name), format!("{}-revoked", session.name));
    let user = Credentials { access_key: name.clone(), secret_key: "fourth-secret".to_owned() };
    let fields = json!({ "username": name, "subject": format!("User:{name}") });
    let for_user = |code, body| with(post(code, body), fields.clone());
    let rules = |decisions: &[&str]| {
        let entry = |it| json!({ "resource": "*", "actions": ["Sub"], "decision": it });
        let entries = Vec::from_iter(decisions.iter().map(entry));
        for_user(Code::AUTH_UPDATE_ACL, json!({ "policies": [{ "entries": entries }] }))
    };
    session.ok(session.topic_request(json!({ "topic": topic }))).await?;
    session.ok(for_user(Code::AUTH_CREATE_USER, json!({ "password": user.secret_key }))).await?;
    let new_key = for_user(Code::AUTH_UPDATE_USER, json!({ "password": "fifth-secret" }));
    for (offset, revocation) in [rules(&["Allow", "Deny"]), new_key].into_iter().enumerate() {
        session.ok(rules(&["Allow"])).await?;
        let pull = session.pull_request(json!({
            "topic": topic, "queueOffset": offset, "sysFlag": 6, "suspendTimeoutMillis": PULL_WAIT_MS,
        }));
        let revoke = async {
            session.sleep(500).await;
            session.ok(revocation).await?;
            let send = session.send_request(&format!("revoked-{offset}"), &[]);
            session.ok(with(send, json!({ "topic": topic }))).await
        };
        let (pulled, sent) = join(session.call_as(Some(&user), pull), revoke).await;
        let (pulled, _) = (pulled?, sent?);
        sometimes!("admin: a waiting pull was denied", pulled.code() == Status::NO_PERMISSION);
        // A fault can end the wait with any other code.
        pulled.check("the delivery after a revocation", pulled.code() == Status::SUCCESS, false)?;
    }
    session.ok(for_user(Code::AUTH_DELETE_USER, json!({}))).await.map(drop)
}
