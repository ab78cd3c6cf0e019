//! Group administration: UPDATE_AND_CREATE_SUBSCRIPTIONGROUP (200),
//! UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST (225), GET_ALL_SUBSCRIPTIONGROUP_CONFIG (201),
//! DELETE_SUBSCRIPTIONGROUP (207) and GET_SUBSCRIPTIONGROUP_CONFIG (352).

use std::collections::BTreeMap;

use message::topic;
use protocol::body::{SubscriptionGroupConfig, SubscriptionGroupList, SubscriptionGroupWrapper};
use protocol::header::{
    DeleteSubscriptionGroupRequestHeader, GetSubscriptionGroupConfigRequestHeader,
};
use protocol::{RemotingCommand, ResponseCode};
use remoting::Reply;
use state::{Change, QueueEnds};

use crate::base::{HandlerResult, Refusal, success};
use crate::handlers::attributes;
use crate::handlers::context::{Context, Leader};
use crate::handlers::paging;
use crate::handlers::topics::QUEUE_NUMS_MAX;
use crate::services::metadata::Tables;

/// Creates or updates a group. Responds once the change is committed.
pub(crate) async fn update(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let config = SubscriptionGroupConfig::decode(&request.body)?;
    check(&config)?;
    let list = resolve_attributes(&cx.tables, vec![config]).await?;
    cx.tables.put_groups(&leader.log, list).await?.confirm(leader)?;
    Ok(success(request).into())
}

/// Creates or updates several groups. Changes nothing if any group is invalid.
pub(crate) async fn update_list(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let list = SubscriptionGroupList::decode(&request.body)?.group_config_list;
    list.iter().try_for_each(check)?;
    let list = resolve_attributes(&cx.tables, list).await?;
    cx.tables.put_groups(&leader.log, list).await?.confirm(leader)?;
    Ok(success(request).into())
}

/// Applies the attribute changes in `list` to the groups' current attributes.
async fn resolve_attributes(
    tables: &Tables,
    list: Vec<SubscriptionGroupConfig>,
) -> Result<Vec<SubscriptionGroupConfig>, Refusal> {
    tables.wait_until_ready().await?;
    let mut updated: BTreeMap<String, SubscriptionGroupConfig> = BTreeMap::new();
    for mut config in list {
        let known = tables.group(&config.group_name).unwrap_or_default();
        let current = updated.get(&config.group_name).unwrap_or(&known);
        attributes::alter_group(&current.attributes, &mut config).map_err(Refusal::system)?;
        updated.insert(config.group_name.clone(), config);
    }
    Ok(updated.into_values().collect())
}

/// Returns the configuration of one group.
pub(crate) fn get(tables: &Tables, request: &RemotingCommand) -> HandlerResult {
    let header: GetSubscriptionGroupConfigRequestHeader = request.header()?;
    let config = tables.group(&header.group).ok_or_else(|| {
        let remark = format!("No group in this broker. group: {}", header.group);
        Refusal::new(ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST, remark)
    })?;
    Ok(success(request).with_body(config.encode()).into())
}

fn check(config: &SubscriptionGroupConfig) -> Result<(), Refusal> {
    if config.group_name.is_empty() {
        let remark = "groupName must not be empty";
        return Err(Refusal::system(remark));
    }
    check_queues(config)
}

/// Limits the number of retry queues, because every consumer of the group enumerates them.
fn check_queues(config: &SubscriptionGroupConfig) -> Result<(), Refusal> {
    let wanted = config.retry_queue_nums;
    if u32::try_from(wanted).unwrap_or(0) <= QUEUE_NUMS_MAX {
        return Ok(());
    }
    let remark = format!("retryQueueNums is {wanted}; it must be between 0 and {QUEUE_NUMS_MAX}");
    Err(Refusal::system(remark))
}

/// Returns the configurations of all groups, or of one page.
pub(crate) fn all(tables: &Tables, request: &RemotingCommand) -> Reply {
    let groups = &tables.state().groups;
    let data_version = groups.data_version();
    paging::respond(request, protocol::paging::GROUPS, data_version, groups.names(), |names| {
        let entry = |name: &String| Some((name.clone(), (*groups.get(name)?).clone()));
        let subscription_group_table = names.iter().filter_map(entry).collect();
        SubscriptionGroupWrapper { data_version, subscription_group_table }.encode()
    })
}

/// Deletes a group and, if requested, its offsets and its retry messages. If automatic group
/// creation is enabled, the next heartbeat of a running consumer recreates the group.
pub(crate) async fn delete(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
) -> HandlerResult {
    let header: DeleteSubscriptionGroupRequestHeader = request.header()?;
    let group = &header.group_name;
    let with_offsets = header.remove_offset.or(header.clean_offset).unwrap_or(false);
    let mut changes = Vec::new();
    if with_offsets {
        // Without their offsets, a recreated group would consume all old retries again.
        let popped = leader.state().offsets.topics_of(group).into_iter();
        let mut retries: Vec<String> = popped.collect();
        retries.retain(|name| {
            topic::pop_retry_origin(name, group).is_some()
                && !cx.tables.is_retry_topic_of_a_group(name)
        });
        retries.push(topic::retry(group));
        for topic in retries.into_iter().filter(|name| cx.tables.topic(name).is_some()) {
            changes.push(Change::DeleteMessages {
                topic,
                if_absent: false,
                ends: QueueEnds::new(),
                is_partial: false,
            });
        }
    }
    changes.push(Change::DeleteGroup { group: group.clone(), with_offsets });
    let committed = leader.log.submit(changes).await?;
    tracing::info!(group, "deleted the group");
    committed.confirm(leader)?;
    Ok(success(request).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_absurd_number_of_retry_queues_is_refused() {
        let with = |retry_queue_nums| SubscriptionGroupConfig {
            retry_queue_nums,
            ..SubscriptionGroupConfig::default()
        };
        for fine in [-1, 0, 1, 16_384] {
            assert_eq!(check_queues(&with(fine)), Ok(()));
        }
        assert!(check_queues(&with(16_385)).is_err() && check_queues(&with(i32::MAX)).is_err());
    }
}
