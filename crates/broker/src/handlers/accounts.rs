//! Account queries: request codes 52 and 54 of RocketMQ 4.9, the user and ACL queries of RocketMQ 5,
//! and EXPLAIN_ACCESS (330080).

use std::collections::BTreeMap;

use acl::{Action, EditError, PLAIN_POLICY, Target};
use protocol::body::{DataVersion, encode_list};
use protocol::header::{AclRequestHeader, GetBrokerAclConfigResponseHeader, UserRequestHeader};
use protocol::{RemotingCommand, RequestCode};

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::authorize::Grant;
use crate::handlers::context::Context;
use crate::services::cluster::registration;

/// Serves the ACL queries of `mqadmin` 4.9.
pub(crate) async fn serve(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    match request.request_code() {
        RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG => Ok(success(request)
            .with_body(cx.access()?.files().await?.joined().config().encode())
            .into()),
        _ => {
            let files = cx.access()?.files().await?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let by_file: BTreeMap<&str, DataVersion> =
                files.iter().map(|(path, file)| (path, file.version())).collect();
            let main = by_file.get(cx.access()?.path()).or(by_file.values().next());
            let version = main.copied().unwrap_or_default();
            let by_file = serde_json::to_vec(&by_file).unwrap_or_default();
            let header = GetBrokerAclConfigResponseHeader {
                version: text(&version.encode()),
                all_acl_file_version: text(&by_file),
                broker_name: cx.name.clone(),
                broker_addr: registration::advertised_address(&cx.config(), &cx.advertised),
                cluster_name: cx.cluster.clone(),
            };
            Ok(success(request).with_header(&header).into())
        }
    }
}

/// Serves the user and ACL queries of `mqadmin` 5 and its dashboard. Only an administrator
/// receives passwords.
pub(crate) async fn serve_users(
    cx: &Context,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let user: UserRequestHeader = request.header()?;
    let rules: AclRequestHeader = request.header()?;
    let (name, filter) = (user.username.unwrap_or_default(), user.filter.unwrap_or_default());
    let subject = rules.subject.unwrap_or_default();
    let file = cx.access()?.files().await?.joined();
    let users = |filter: &str| {
        let mut users = file.users(filter);
        if !grant.is_some_and(Grant::is_administrator) {
            users.iter_mut().for_each(|user| user.password.clear());
        }
        users
    };
    let is_detailed = rules.policy_type.as_deref() == Some(PLAIN_POLICY);
    let body = match request.request_code() {
        RequestCode::AUTH_GET_USER => {
            users(&name).into_iter().find(|user| user.username == name).map(|user| user.encode())
        }
        RequestCode::AUTH_LIST_USER => Some(encode_list(&users(&filter))),
        RequestCode::AUTH_GET_ACL => {
            let all = file.policies(&subject, "", is_detailed);
            all.into_iter().find(|it| it.subject == subject).map(|rules| rules.encode())
        }
        _ => {
            let filter = |text: Option<String>| text.unwrap_or_default();
            let (who, what) = (filter(rules.subject_filter), filter(rules.resource_filter));
            Some(encode_list(&file.policies(&who, &what, is_detailed)))
        }
    };
    Ok(success(request).with_body(body.unwrap_or_default()).into())
}

/// Evaluates every action of the account `username` on `resource`, for a client at the optional
/// address `sourceIp`.
pub(crate) fn explain(cx: &Context, request: &RemotingCommand) -> HandlerResult {
    let field = |name| request.ext_fields.get(name).unwrap_or_default();
    let target: Target = field("resource").parse().map_err(Refusal::system)?;
    let peer = request.ext_fields.get("sourceIp").map(str::parse).transpose();
    let peer = peer.map_err(|_| Refusal::system("sourceIp is not an IP address"))?;
    let (acl, name) = (cx.access()?.acl(), field("username"));
    let all: Option<Vec<_>> =
        Action::ALL.iter().map(|action| acl.explain(name, &target, *action, peer)).collect();
    let all = all.ok_or_else(|| EditError::Unknown(name.to_owned()))?;
    Ok(success(request).with_body(encode_list(&all)).into())
}
