//! Queries whether a server would permit requests, without executing them.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use protocol::body::{Quota, SetMessageRequestModeRequestBody};
use protocol::permission_check::{DENIAL, REQUESTS_MAX};
use protocol::{RemotingCommand, RequestCode, ResponseCode};

use super::error::PlanError;
use super::step::{Change, Plan, Step};
use crate::error::ClientError;
use crate::operators::accounts::{AccountChange, to_user};
use crate::operators::admin::{Admin, topic_request};

impl Plan {
    /// Checks that no name server would refuse to delete the routes of the deleted topics. The
    /// execution reports any other failure of a name server.
    pub(super) async fn authorize_route_deletions(&self, admin: &Admin) -> Result<(), PlanError> {
        let is_deletion = |step: &&Step| matches!(step.change, Change::Topic { after: None, .. });
        let topics =
            BTreeSet::from_iter(self.steps.iter().filter(is_deletion).map(|step| &step.name));
        if topics.is_empty() {
            return Ok(());
        }
        let mut requests = Vec::new();
        for topic in topics {
            let mut request =
                RemotingCommand::request_without_header(RequestCode::DELETE_TOPIC_IN_NAMESRV);
            request.ext_fields.insert("topic", topic.as_str());
            requests.push(request);
        }
        let addresses = admin.0.0.transport.all_namesrvs().await;
        let mut checks = Vec::new();
        for address in &addresses {
            checks.push(admin.check_permissions(address, &requests));
        }
        for (address, result) in addresses.iter().zip(join_all(checks).await) {
            if let Err(source) = result
                && source.is_denied()
            {
                return Err(PlanError::Denied {
                    broker: format!("the name server {address}"),
                    source,
                });
            }
        }
        Ok(())
    }
}

impl Admin {
    /// Returns true if the broker permits all `requests`, and false if it does not support the check.
    ///
    /// # Errors
    /// Returns the first denial, or the failure of the check.
    pub(crate) async fn check_permissions(
        &self,
        address: &str,
        requests: &[RemotingCommand],
    ) -> Result<bool, ClientError> {
        for batch in requests.chunks(REQUESTS_MAX) {
            let body = protocol::permission_check::encode(batch);
            let check = RemotingCommand::request_without_header(RequestCode::CHECK_PERMISSIONS);
            let response = match self.0.0.transport.request(address, check.with_body(body)).await {
                Ok(response) => response,
                Err(ClientError::Refused {
                    code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
                    ..
                }) => return Ok(false),
                // An older broker reserves unknown requests for administrators.
                Err(error) if error.is_denied() => return Ok(false),
                Err(error) => return Err(error),
            };
            if let Some(remark) = response.ext_fields.get(DENIAL) {
                return Err(ClientError::Refused {
                    address: address.to_owned(),
                    code: ResponseCode::NO_PERMISSION,
                    remark: remark.to_owned(),
                });
            }
        }
        Ok(true)
    }
}

/// Returns a request that needs the same permissions as `step`. It contains no secret key.
pub(super) fn request_for(step: &Step) -> RemotingCommand {
    let request = RemotingCommand::request_without_header;
    let naming = |code: RequestCode, field: &str| {
        let mut command = request(code);
        command.ext_fields.insert(field, step.name.as_str());
        command
    };
    match &step.change {
        Change::Topic { after: Some(config), .. } => topic_request(config),
        Change::Topic { after: None, .. } => naming(RequestCode::DELETE_TOPIC_IN_BROKER, "topic"),
        Change::Purge => naming(RequestCode::PURGE_TOPIC, "topic"),
        Change::Group { after: Some(config), .. } => {
            request(RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP).with_body(config.encode())
        }
        Change::Group { after: None, .. } => {
            naming(RequestCode::DELETE_SUBSCRIPTIONGROUP, "groupName")
        }
        Change::Reset { topic, .. } => {
            let mut command = naming(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, "group");
            command.ext_fields.insert("topic", topic.as_str());
            command
        }
        Change::Mode { topic, after, .. } => {
            let body = SetMessageRequestModeRequestBody {
                consumer_group: step.name.clone(),
                mode: after.name().to_owned(),
                pop_share_queue_num: 0,
                topic: topic.clone(),
            };
            request(RequestCode::SET_MESSAGE_REQUEST_MODE).with_body(body.encode())
        }
        Change::Account { after: None, .. } => naming(RequestCode::AUTH_DELETE_USER, "username"),
        Change::Account { before, edit, .. } => {
            let code = match before {
                Some(_) => RequestCode::AUTH_UPDATE_USER,
                None => RequestCode::AUTH_CREATE_USER,
            };
            let status = AccountChange { admin: edit.admin, ..AccountChange::default() };
            naming(code, "username").with_body(to_user(&step.name, &status).encode())
        }
        Change::Quota { after: Some(quota), .. } => {
            request(RequestCode::SET_QUOTA).with_body(quota.encode())
        }
        Change::Quota { kind, after: None, .. } => {
            request(RequestCode::DELETE_QUOTA).with_body(Quota::new(*kind, &step.name).encode())
        }
    }
}
