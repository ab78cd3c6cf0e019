//! The steps in which a gRPC consumer with a namespace starts in a group that does not exist.

use grpc::proto::{
    ClientType, ReceiveMessageRequest, Resource, Settings, Subscription, SubscriptionEntry,
};
use hotfire_client::GroupChange;
use protocol::RequestCode as Code;
use runtime::sometimes;
use serde_json::json;

use super::endpoint::Endpoint;
use crate::admin::context::Context;
use crate::admin::pop::lease::Pop;
use crate::admin::session::Step;

/// The time in which the endpoint registers a client with the leader, in ms.
const REGISTRATION_MS: u64 = 500;

/// Checks that the new group is ordered if the procedure's topic is a FIFO topic, and the findings
/// about the order and the namespace.
pub(super) async fn start_consumer(cx: &Context<'_>, is_fifo: bool) -> Step {
    let session = cx.session;
    if session.setting("autoCreateSubscriptionGroup").await? != "true" {
        return Ok(());
    }
    let group = format!("{}-{}", session.name, if is_fifo { "fifo" } else { "normal" });
    let endpoint = Endpoint::connect(cx, &format!("new-{is_fifo}")).await?;
    let request = ReceiveMessageRequest {
        group: Resource::named(&group),
        ..endpoint.receive_request(Pop::ONE)
    };
    // A receive creates the group if the registration is late or lost.
    if cx.rng.chance(0.3) {
        endpoint.receive(&request).await?;
    }
    let mut topics = vec![endpoint.name()];
    if cx.rng.chance(0.5) {
        topics.insert(0, Resource::named(&format!("{}-misspelt", session.name)));
    }
    let subscription = Subscription {
        group: Some(Resource { namespace: session.name.clone(), name: group.clone() }),
        entries: topics
            .into_iter()
            .map(|topic| SubscriptionEntry { topic, filter: None })
            .collect(),
        ..Default::default()
    };
    let own = Settings {
        client_type: Some(ClientType::Push.into()),
        subscription: Some(subscription),
        ..Default::default()
    };
    let (settings, _stream) = endpoint.telemetry(own).await?;
    let fifo = settings.subscription.and_then(|subscription| subscription.fifo);
    cx.check("FIFO order in a new group", fifo, Some(is_fifo))?;
    session.sleep(REGISTRATION_MS).await;
    let stored = session.get(Code::GET_SUBSCRIPTIONGROUP_CONFIG, json!({ "group": group })).await?;
    stored.has("/consumeMessageOrderly", is_fifo)?;
    session.has_group_finding(&group, "group-unordered", false).await?;

    let unordered = GroupChange { ordered: Some(false), ..Default::default() };
    cx.client.admin().change_group_at(&session.address, &group, &unordered).await?;
    session.has_group_finding(&group, "group-unordered", is_fifo).await?;
    sometimes!("admin: a group was created as ordered for a FIFO topic", is_fifo);
    let namespace = format!("{:?}", session.name);
    session.has_broker_finding("namespace-ignored", ("detail", &namespace), true).await
}
