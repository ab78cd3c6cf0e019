//! Converts the errors of `broker join` and `broker decommission` into failures with a fix.

use hotfire_client::{ClientError, ScalingError};
use protocol::ResponseCode;

use crate::cmd::common::tool::Tool;
use crate::failure::Failure;

/// Explains why the command `verb` failed for the broker called `name`.
pub(super) fn explain(tool: &Tool, verb: &str, name: &str, error: &ScalingError) -> Failure {
    let what = format!("failed to {verb} {name}");
    let remedy = match error {
        ScalingError::Request(ClientError::Refused {
            code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
            address,
            ..
        }) => {
            format!(
                "upgrade {address} to this version of hotfire. If it runs RocketMQ, it cannot \
                 import messages, so wait until they are delivered"
            )
        }
        ScalingError::Request(ClientError::BrokerUnknown { broker_name, .. }) => format!(
            "start {broker_name} and wait until `hotfire cluster` shows its leader, or run \
             `hotfire broker forget {broker_name}` if it is retired"
        ),
        ScalingError::Request(error) => {
            return tool
                .failed(what, error)
                .or_remedy("fix the cause, and run the command again to resume");
        }
        ScalingError::UnknownBroker(_) => {
            "list the brokers with `hotfire cluster`; a decommissioned broker is no longer listed"
                .into()
        }
        ScalingError::NoOtherBroker => {
            "start another broker with the same brokerClusterName".into()
        }
        ScalingError::Decommissioning => {
            format!("run `hotfire broker decommission {name} --cancel`")
        }
        ScalingError::Outdated => format!("upgrade {name} to this version of hotfire"),
        ScalingError::AclDisabled => {
            "restart the broker with aclEnable=true and your admin account".into()
        }
        ScalingError::SoleTopics(_) => {
            "run `hotfire topic create TOPIC --broker OTHER` for each topic, or delete it".into()
        }
        ScalingError::FifoTopics(_) => {
            "pause their producers until the lag is 0, then pass --include-fifo".into()
        }
        ScalingError::RetainedTopics(_) => format!(
            "run `hotfire topic update TOPIC --broker {name} --permission r` for each topic and \
             wait until its messages have expired, or pass --drop-history to lose them"
        ),
        ScalingError::UnknownCounts(_) => {
            "pass --accept-unknown, and verify that those consumers have finished before you stop \
             the broker"
                .into()
        }
        ScalingError::NoHotfireBroker => {
            "start a hotfire broker in this cluster, and run `hotfire broker join` for it".into()
        }
        ScalingError::StillRouted { .. } => format!(
            "remove {name} from the topic's order configuration with `mqadmin updateOrderConf`, or \
             restart that name server if the topic has none; then run the command again"
        ),
        ScalingError::Unsupported(_) => {
            "create each of them on the hotfire broker without that attribute, or delete it".into()
        }
        ScalingError::NotJoined(other) => format!("run `hotfire broker join {other}` first"),
        ScalingError::NeedsRestore(finding) => finding.fix.clone(),
        ScalingError::StillKnown(_) => {
            format!("stop its replicas, then run `hotfire broker forget {name}`")
        }
        _ => "run the command again".into(),
    };
    Failure::from_error(what, error).remedy(remedy)
}
