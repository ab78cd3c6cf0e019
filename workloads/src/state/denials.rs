//! Adds and removes the denials of an ACL 2.0 user, and reads each denial back by testing whether
//! the leader enforces it.

use hotfire_client::Credentials;
use invariants::history::StateKey;
use protocol::{RemotingCommand, RequestCode as Code, ResponseCode as Status};
use runtime::sometimes;
use serde_json::json;

use super::Round;
use super::register::{record_read, write};
use crate::admin::session::{Session, Step, post, request, with};

const SECRET: &str = "a-policy-secret";

/// The denials that the rounds have written.
#[derive(Default)]
pub(super) struct Denials {
    /// The number of topics whose denial was requested.
    added: usize,
    /// The number of the oldest denials whose removal was requested.
    removed: usize,
}

impl Denials {
    /// Records for each topic whether the user's query is denied.
    pub(super) async fn read(&self, session: &Session) -> Step {
        let user = Credentials { access_key: session.name.clone(), secret_key: SECRET.to_owned() };
        for number in 0..self.added {
            let started_ms = session.stage.recorder.now_ms();
            let query =
                request(Code::GET_MAX_OFFSET, json!({ "topic": topic(number), "queueId": 0 }));
            let response = session.call_as(Some(&user), query).await?;
            let remark = response.command.remark.as_deref().unwrap_or_default();
            let value = match response.code() {
                Status::NO_PERMISSION if remark.contains("because of the rule") => Some(1),
                // The other denials show that the user or all of its rules are missing.
                Status::SUCCESS | Status::NO_PERMISSION => None,
                _ => return Err(response.interrupted()),
            };
            sometimes!("state: a denial was enforced", value.is_some());
            record_read(session, started_ms, key(session, number), value);
        }
        Ok(())
    }

    /// Adds a denial if the round creates a topic, and removes one if the round deletes a topic.
    pub(super) async fn change(&mut self, session: &Session, round: &Round) -> Step {
        if session.stage.credentials.is_none() {
            return Ok(());
        }
        if round.deletes && self.removed < self.added {
            let (number, resource) = (self.removed, format!("Topic:{}", topic(self.removed)));
            self.removed += 1;
            let removal = request(Code::AUTH_DELETE_ACL, json!({ "resource": resource }));
            write(session, (key(session, number), None), for_user(session, removal)).await?;
        }
        if round.creates {
            // The creation fails if the user exists, and the next request fails if the user is missing.
            let creation = post(Code::AUTH_CREATE_USER, json!({ "password": SECRET }));
            session.call(for_user(session, creation)).await?;
            let (number, resource) = (self.added, format!("Topic:{}", topic(self.added)));
            self.added += 1;
            let entries = json!([
                { "resource": "Topic:*", "actions": ["Get"], "decision": "Allow" },
                { "resource": resource, "actions": ["Get"], "decision": "Deny" },
            ]);
            let rules =
                post(Code::AUTH_CREATE_ACL, json!({ "policies": [{ "entries": entries }] }));
            write(session, (key(session, number), Some(1)), for_user(session, rules)).await?;
        }
        Ok(())
    }
}

fn for_user(session: &Session, request: RemotingCommand) -> RemotingCommand {
    with(request, json!({ "username": session.name, "subject": format!("User:{}", session.name) }))
}

fn topic(number: usize) -> String {
    format!("Denied-{number}")
}

fn key(session: &Session, number: usize) -> StateKey {
    StateKey::Other(format!("denial of {} to {}", topic(number), session.name))
}
