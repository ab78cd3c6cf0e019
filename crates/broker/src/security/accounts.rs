//! Account administration: request codes 50 to 54 of RocketMQ 4.9, and 3001 to 3010 of RocketMQ
//! 5.3.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::OnceLock;

use acl::{AclFile, EditError};
use protocol::body::{AclInfo, DataVersion, UserInfo, encode_list};
use protocol::header::{
    AclRequestHeader, CreateAccessConfigRequestHeader, DeleteAccessConfigRequestHeader,
    GetBrokerAclConfigResponseHeader, UpdateGlobalWhiteAddrsConfigRequestHeader, UserRequestHeader,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Disk;

use crate::cluster::registration;
use crate::config::dynamic::DynamicConfig;
use crate::response::{HandlerResult, Refusal, success};
use crate::security::access::{Access, Target};

/// The parts of the broker's state that are used for account administration.
pub(crate) struct AccountContext<'a> {
    pub(crate) config: &'a DynamicConfig,
    pub(crate) disk: &'a Disk,
    pub(crate) access: Option<&'a Access>,
    pub(crate) advertised: &'a OnceLock<SocketAddr>,
}

fn access<'a>(cx: &AccountContext<'a>) -> Result<&'a Access, Refusal> {
    cx.access.ok_or_else(|| {
        let remark = "access control is disabled on this broker; start it with aclEnable=true";
        Refusal::new(ResponseCode::SYSTEM_ERROR, remark)
    })
}

fn refused(error: EditError) -> Refusal {
    let code = match &error {
        EditError::Unknown(_) => ResponseCode::USER_NOT_EXIST,
        _ => ResponseCode::SYSTEM_ERROR,
    };
    Refusal::new(code, error.to_string())
}

async fn change(
    cx: &AccountContext<'_>,
    target: Target<'_>,
    how: impl FnOnce(&mut AclFile) -> Result<(), EditError>,
) -> Result<(), Refusal> {
    access(cx)?.change(cx.disk, target, how).await.map_err(refused)
}

async fn file(cx: &AccountContext<'_>) -> Result<AclFile, Refusal> {
    Ok(access(cx)?.files(cx.disk).await.map_err(refused)?.joined())
}

/// Serves the ACL requests of `mqadmin` 4.9.
pub(crate) async fn serve(cx: &AccountContext<'_>, request: &RemotingCommand) -> HandlerResult {
    match request.request_code() {
        RequestCode::UPDATE_AND_CREATE_ACL_CONFIG => {
            let header: CreateAccessConfigRequestHeader = request.header()?;
            change(cx, Target::Account(&header.access_key), |file| {
                file.put(&header);
                Ok(())
            })
            .await?;
        }
        RequestCode::DELETE_ACL_CONFIG => {
            let header: DeleteAccessConfigRequestHeader = request.header()?;
            change(cx, Target::Account(&header.access_key), |file| file.remove(&header.access_key))
                .await?;
        }
        RequestCode::UPDATE_GLOBAL_WHITE_ADDRS_CONFIG => {
            let header: UpdateGlobalWhiteAddrsConfigRequestHeader = request.header()?;
            let path = request.ext_fields.get("aclFileFullPath").filter(|path| !path.is_empty());
            change(cx, Target::File(path), |file| {
                file.trust(&header.global_white_addrs);
                Ok(())
            })
            .await?;
        }
        RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG => {
            return Ok(success(request).with_body(file(cx).await?.config().encode()).into());
        }
        _ => {
            let files = access(cx)?.files(cx.disk).await.map_err(refused)?;
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            let by_file: BTreeMap<&str, DataVersion> =
                files.iter().map(|(path, file)| (path, file.version())).collect();
            let main = by_file.get(access(cx)?.path()).or(by_file.values().next());
            let version = main.copied().unwrap_or_default();
            let by_file = serde_json::to_vec(&by_file).unwrap_or_default();
            let header = GetBrokerAclConfigResponseHeader {
                version: text(&version.encode()),
                all_acl_file_version: text(&by_file),
                broker_name: cx.config.name.clone(),
                broker_addr: registration::advertised_address(cx.config, cx.advertised),
                cluster_name: cx.config.cluster.clone(),
            };
            return Ok(success(request).with_header(&header).into());
        }
    }
    Ok(success(request).into())
}

/// Serves the user and ACL requests of `mqadmin` 5.3 and its dashboard.
pub(crate) async fn serve_users(
    cx: &AccountContext<'_>,
    request: &RemotingCommand,
) -> HandlerResult {
    let user: UserRequestHeader = request.header()?;
    let rules: AclRequestHeader = request.header()?;
    let (name, filter) = (user.username.unwrap_or_default(), user.filter.unwrap_or_default());
    let subject = rules.subject.unwrap_or_default();
    let bad = |error: protocol::body::BodyError| {
        Refusal::new(ResponseCode::SYSTEM_ERROR, error.to_string())
    };
    let body = match request.request_code() {
        code @ (RequestCode::AUTH_CREATE_USER | RequestCode::AUTH_UPDATE_USER) => {
            let user = UserInfo { username: name, ..UserInfo::decode(&request.body).map_err(bad)? };
            let is_new = code == RequestCode::AUTH_CREATE_USER;
            change(cx, Target::Account(&user.username), |file| file.put_user(&user, is_new))
                .await?;
            None
        }
        RequestCode::AUTH_DELETE_USER => {
            change(cx, Target::Account(&name), |file| file.remove(&name)).await?;
            None
        }
        RequestCode::AUTH_GET_USER => {
            let users = file(cx).await?.users(&name);
            users.into_iter().find(|user| user.username == name).map(|user| user.encode())
        }
        RequestCode::AUTH_LIST_USER => Some(encode_list(&file(cx).await?.users(&filter))),
        RequestCode::AUTH_CREATE_ACL | RequestCode::AUTH_UPDATE_ACL => {
            let rules = AclInfo { subject, ..AclInfo::decode(&request.body).map_err(bad)? };
            change(cx, Target::Account(&rules.subject), |file| file.put_rules(&rules)).await?;
            None
        }
        RequestCode::AUTH_DELETE_ACL => {
            let resource = rules.resource.unwrap_or_default();
            change(cx, Target::Account(&subject), |file| file.remove_rules(&subject, &resource))
                .await?;
            None
        }
        RequestCode::AUTH_GET_ACL => {
            let all = file(cx).await?.rules(&subject, "");
            all.into_iter().find(|it| it.subject == subject).map(|rules| rules.encode())
        }
        _ => {
            let filter = |text: Option<String>| text.unwrap_or_default();
            let (who, what) = (filter(rules.subject_filter), filter(rules.resource_filter));
            Some(encode_list(&file(cx).await?.rules(&who, &what)))
        }
    };
    Ok(success(request).with_body(body.unwrap_or_default()).into())
}
