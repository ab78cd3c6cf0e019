//! The procedures in which an application keeps failing or falling behind, which must become a finding.

use grpc::proto::{
    Code as GrpcCode, MessageType, Method, SendMessageRequest, SendMessageResponse,
    SystemProperties,
};
use hotfire_client::health::Kind;
use hotfire_client::{AccessRule, AccountChange, Credentials, GroupChange};
use protocol::{RequestCode as Code, ResponseCode};
use runtime::sometimes;
use serde_json::json;

use super::context::Context;
use super::grpc::endpoint::Endpoint;
use super::session::{Failure, Session, Step, request, with};

const SECRET: &str = "ninth-secret";
/// The number of rejections that are only stray requests, and the number that must be reported.
const STRAY: usize = 3;
const REPEATED: usize = 12;
/// The longest `consumerStallTime` for which a procedure waits, in ms.
const STALL_MS_MAX: u64 = 15_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    WrongKey,
    NoPermission,
    MissingTopic,
    InvalidFlag,
    WrongGrpcType,
}

impl Mistake {
    fn kind(self) -> Kind {
        match self {
            Self::WrongKey | Self::NoPermission => Kind::ClientDenied,
            Self::MissingTopic => Kind::TopicMissing,
            Self::InvalidFlag | Self::WrongGrpcType => Kind::SendsRejected,
        }
    }
}

/// Repeats a send that fails, and checks that only its repetition is reported, and not to another team.
pub(super) async fn keep_failing(cx: &Context<'_>) -> Step {
    let (session, admin) = (cx.session, cx.client.admin());
    let has_accounts = session.stage.credentials.is_some();
    let mut mistakes = vec![Mistake::MissingTopic, Mistake::InvalidFlag, Mistake::WrongGrpcType];
    if has_accounts {
        mistakes.extend([Mistake::WrongKey, Mistake::NoPermission].repeat(2));
    }
    let mistake = cx.pick(&mistakes);
    if mistake != Mistake::MissingTopic {
        session.ok(session.topic_request(json!({ "attributes": "+message.type=NORMAL" }))).await?;
    }
    // The account of the application has the topic's name, so both kinds of finding have that name.
    let accounts = [session.name.clone(), format!("{}-other", session.name)];
    for name in accounts.iter().filter(|_| has_accounts) {
        let rule = AccessRule::policy(&format!("Topic:{name}-own=ALLOW ALL"));
        let grant = vec![rule.expect("the rule is valid")];
        let change = AccountChange { secret: Some(SECRET.to_owned()), grant, ..Default::default() };
        admin.create_account_at(&session.address, name, &change).await?;
    }
    // A follower receives the account later, and would report a wrong key meanwhile.
    let is_anywhere = !matches!(mistake, Mistake::NoPermission | Mistake::WrongGrpcType);
    let entry = session.connect_to(if is_anywhere { &cx.entry } else { &session.address }).await?;
    for (count, is_expected) in [(STRAY, false), (REPEATED, true)] {
        fail_sends(cx, &entry, mistake, count).await?;
        let is_reported = is_reported(cx, mistake.kind()).await?;
        // A replica that has restarted no longer has its counts.
        entry.setting("brokerId").await?;
        cx.check(&format!("the finding for {mistake:?}"), is_reported, is_expected)?;
    }
    sometimes!("admin: an application whose sends kept failing was reported");
    if has_accounts {
        check_hidden_from(session, &accounts[1]).await?;
        for name in &accounts {
            admin.delete_account_at(&session.address, name).await?;
        }
    }
    Ok(())
}

async fn fail_sends(cx: &Context<'_>, entry: &Session, mistake: Mistake, count: usize) -> Step {
    let account =
        |secret: &str| Credentials { access_key: entry.name.clone(), secret_key: secret.into() };
    let send = entry.send_request("rejected", &[]);
    let own = entry.stage.credentials.clone();
    let (credentials, send, code) = match mistake {
        Mistake::WrongKey => (Some(account("replaced")), send, ResponseCode::NO_PERMISSION),
        Mistake::NoPermission => (Some(account(SECRET)), send, ResponseCode::NO_PERMISSION),
        Mistake::MissingTopic => (own, send, ResponseCode::TOPIC_NOT_EXIST),
        Mistake::InvalidFlag => {
            (own, with(send, json!({ "sysFlag": 8 })), ResponseCode::MESSAGE_ILLEGAL)
        }
        Mistake::WrongGrpcType => return fail_grpc_sends(cx, &entry.address, count).await,
    };
    for _ in 0..count {
        let response = entry.call_as(credentials.as_ref(), send.clone()).await?;
        if response.code() != code {
            return Err(response.interrupted());
        }
    }
    Ok(())
}

async fn fail_grpc_sends(cx: &Context<'_>, replica: &str, count: usize) -> Step {
    let endpoint = Endpoint::connect_to(cx, replica, "producer").await?;
    let ordered = SystemProperties {
        message_type: MessageType::Fifo.into(),
        message_group: Some("key".to_owned()),
        ..SystemProperties::default()
    };
    let send = SendMessageRequest { messages: vec![endpoint.message("rejected", ordered)] };
    for _ in 0..count {
        let response: SendMessageResponse = endpoint.call(Method::SendMessage, &send).await?;
        let code = response.status.as_ref().map(|status| status.code());
        if code != Some(GrpcCode::MESSAGE_PROPERTY_CONFLICT_WITH_TYPE) {
            return Err(Failure::Interrupted(format!("the send returned {:?}", response.status)));
        }
    }
    Ok(())
}

/// Returns true if the replicas of the procedure's broker report a finding with the procedure's name.
async fn is_reported(cx: &Context<'_>, kind: Kind) -> Step<bool> {
    let survey = cx.client.admin().survey().await?;
    for address in [&cx.session.address, &cx.entry] {
        let mut responding = survey.replicas.iter().filter(|replica| replica.stats.is_ok());
        if !responding.any(|replica| replica.address == *address) {
            return Err(Failure::Interrupted(format!("the survey lacks {address}")));
        }
    }
    let findings = survey.findings();
    Ok(findings.iter().any(|finding| finding.kind == kind && finding.name == cx.session.name))
}

async fn check_hidden_from(session: &Session, account: &str) -> Step {
    let other = Credentials { access_key: account.to_owned(), secret_key: SECRET.to_owned() };
    let query = request(Code::GET_BROKER_RUNTIME_INFO, json!({}));
    let response = session.call_as(Some(&other), query).await?;
    if response.code() != ResponseCode::SUCCESS {
        return Err(response.interrupted());
    }
    let table = response.at("/table")?;
    let mut entries = table.as_object().into_iter().flatten();
    let revealed = entries.find(|(_, value)| **value == session.name.as_str());
    response.check("the finding that another team sees", revealed, None)
}

/// Consumes one of two queues more slowly than it grows.
pub(super) async fn overload_queue(cx: &Context<'_>) -> Step {
    let session = cx.session;
    // A simulated broker lists only the settings that differ from their defaults.
    let response = session.get(Code::GET_BROKER_CONFIG, json!({})).await?;
    let settings = String::from_utf8_lossy(&response.command.body);
    let value = settings.lines().find_map(|line| line.strip_prefix("consumerStallTime="));
    let stall_ms = value.and_then(|value| value.parse::<u64>().ok());
    let Some(stall_ms) = stall_ms.filter(|ms| *ms <= STALL_MS_MAX) else { return Ok(()) };
    cx.create(2, &GroupChange::default()).await?;
    let began_ms = cx.now_ms();
    // The finding needs two windows of half the stall time, which begin and end at a sample.
    let rounds = 2 * stall_ms / 1_000;
    for round in 0..rounds {
        session.ok(session.heartbeat(&session.name, ("TAG", "*"))).await?;
        for number in 0..6 {
            session.ok(session.send_request(&format!("m{round}-{number}"), &[])).await?;
        }
        session.query(Code::UPDATE_CONSUMER_OFFSET, json!({ "commitOffset": round })).await?;
        if cx.now_ms() > began_ms + 1_000 * (round + 2) {
            return Err(Failure::Interrupted("the broker is too slow".to_owned()));
        }
        cx.sleep_until(began_ms + 1_000 * (round + 1)).await;
    }
    sometimes!("admin: the lag of one queue kept growing");
    session.has_group_finding(&session.name, "queue-overloaded", true).await
}
