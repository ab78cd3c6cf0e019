//! The procedure in which a team may read a topic, but not the group of another team that consumes it.

use grpc::proto::{AckEntry, AckMessageRequest, Code as GrpcCode, Method};
use hotfire_client::lookup::{Lookup, Search, Status, Term};
use hotfire_client::{AccessRule, AccountChange, Client, Credentials, GroupChange};
use protocol::RequestCode as Code;
use protocol::body::Diagnosis;
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::grpc::endpoint::Endpoint;
use super::message_status::search_completely;
use super::pop::consumer::{Consumer, Pop};
use super::session::{Step, request};
use crate::stage::Stage;

const SECRET: &str = "eighth-secret";
/// The time in which a broker reports a denied consumer, in ms.
const DIAGNOSIS_MS: u64 = 6_000;

/// Checks that the team can neither acknowledge for the group nor see its state, and that the tools
/// report a denial instead of a wrong result.
pub(super) async fn work_as_team(cx: &Context<'_>) -> Step {
    let (session, name, admin) = (cx.session, &cx.session.name, cx.client.admin());
    if session.stage.credentials.is_none() {
        return Ok(());
    }
    let rules = [format!("Topic:{name}=ALLOW ALL"), "*=ALLOW LIST".to_owned()];
    let grant = rules.map(|rule| AccessRule::policy(&rule).expect("the rule is valid")).into();
    let change = AccountChange { secret: Some(SECRET.to_owned()), grant, ..Default::default() };
    admin.create_account_at(&session.address, name, &change).await?;
    cx.create(1, &GroupChange::default()).await?;
    cx.send("failed", &[("KEYS", name)]).await?;
    let account = Credentials { access_key: name.clone(), secret_key: SECRET.to_owned() };

    let owner = Consumer::Grpc(Endpoint::connect_to(cx, &session.address, "owner").await?);
    let delivery = owner.expect(cx, Pop::ONE, ("failed", 0)).await?;
    let team = Endpoint::connect_as(cx, &session.address, "team", Some(&account)).await?;
    let entry = AckEntry { message_id: String::new(), receipt_handle: delivery.handle.clone() };
    let ack = AckMessageRequest { group: team.name(), topic: team.name(), entries: vec![entry] };
    team.expect(Method::AckMessage, &ack, GrpcCode::FORBIDDEN).await?;
    owner.forward(&delivery, true).await?;

    check_findings(cx, &account).await?;
    let wrong = Credentials { secret_key: "wrong-secret".to_owned(), ..account.clone() };
    let [team, stranger] = [account, wrong].map(|account| client_of(cx, account));
    let result = check_lookups(cx, &team, &stranger).await;
    team.shutdown().await;
    stranger.shutdown().await;
    result?;
    sometimes!("admin: a team saw nothing of another team's group");
    Ok(admin.delete_account_at(&session.address, name).await?)
}

fn client_of(cx: &Context<'_>, account: Credentials) -> Client {
    let instance = format!("{}-{}", account.access_key, account.secret_key);
    Stage { credentials: Some(account), ..cx.session.stage.clone() }.client(instance)
}

/// Checks that the permission to list groups does not reveal their findings.
async fn check_findings(cx: &Context<'_>, account: &Credentials) -> Step {
    let session = cx.session;
    // The denial of this pull becomes a finding of the group.
    session.call_as(Some(account), session.pull_request(json!({}))).await?;
    session.sleep(DIAGNOSIS_MS).await;
    let query = request(Code::GET_BROKER_CONSUME_STATS, json!({ (Diagnosis::FIELD): true }));
    let all = session.ok(query.clone()).await?.decode(Diagnosis::decode)?.groups;
    let has_finding = all.iter().any(|group| !group.findings.is_empty());
    sometimes!("admin: a team queried the findings while another group had one", has_finding);
    let response = session.call_as(Some(account), query).await?;
    if response.code() != protocol::ResponseCode::SUCCESS {
        return Err(response.interrupted());
    }
    let groups = response.decode(Diagnosis::decode)?.groups;
    let revealed = groups.iter().find(|group| !group.findings.is_empty());
    response.check("the group of a visible finding", revealed.map(|it| &it.group), None)
}

async fn check_lookups(cx: &Context<'_>, team: &Client, stranger: &Client) -> Step {
    let name = cx.session.name.as_str();
    let search = Search::new(Term::Key(name), Some(name));
    let lookup = Lookup::new(team, vec![cx.master()]);
    let matches = search_completely(cx, team, &search).await?;
    cx.check("the number of the team's matches", matches.len(), 1)?;
    for found in matches {
        let groups = lookup.explain(&found).await.groups;
        let is_consumed = groups.iter().any(|group| matches!(group.status, Status::Consumed));
        cx.check("the report of a dead letter as consumed", is_consumed, false)?;
    }
    for topic in [Some(name), None] {
        let search = Search::new(Term::Key(name), topic);
        let matches = Lookup::new(stranger, vec![cx.master()]).search(&search).await;
        cx.check(
            "the completeness of a lookup with a wrong key",
            matches.missed.is_empty(),
            false,
        )?;
    }
    Ok(())
}
