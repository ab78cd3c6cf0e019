//! Administrative operations on topics, consumer groups, offsets and broker configuration.
//!
//! Every operation also works with RocketMQ 4.9 brokers. Cluster-wide queries about a
//! topic or group go to every master, because each master knows only its own queues. They fail if
//! a broker has no master, because the result would be incomplete.

use std::collections::BTreeMap;

use message::{MessageQueue, topic};
use protocol::body::{
    BodyError, ClusterInfo, ConsumeStats, ConsumeStatsList, ConsumerConnection,
    CreateTopicListRequestBody, GroupList, KvTable, ProducerTableInfo, ResetOffsetBody,
    SubscriptionGroupConfig, SubscriptionGroupList, SubscriptionGroupWrapper, TopicConfig,
    TopicConfigSerializeWrapper, TopicList, TopicSizes, TopicStatsTable,
};
use protocol::header::{
    CreateTopicRequestHeader, DeleteSubscriptionGroupRequestHeader,
    DeleteTopicInNamesrvRequestHeader, DeleteTopicRequestHeader,
    GetConsumeStatsInBrokerRequestHeader, GetConsumeStatsRequestHeader,
    GetConsumerConnectionListRequestHeader, GetMaxOffsetRequestHeader, GetMaxOffsetResponseHeader,
    ResetOffsetRequestHeader, SearchOffsetRequestHeader, SearchOffsetResponseHeader,
    TopicRequestHeader, UpdateConsumerOffsetRequestHeader,
};
use protocol::{CommandHeader, RemotingCommand, RequestCode, ResponseCode, paging};

use crate::client::Client;
use crate::error::ClientError;
use crate::route::MASTER_ID;
use crate::transport::invalid_response;

/// The administrative client, which manages and inspects topics, consumer groups and brokers.
///
/// Obtain it from [`Client::admin`]. Methods whose name ends in `_at` contact only the broker at
/// the given address.
#[derive(Clone)]
pub struct Admin(
    pub(crate) Client,
    /// The brokers selected by [`Admin::limited_to`].
    Option<Vec<Master>>,
    /// The argument of [`Admin::with_retention_confirmed`].
    Option<bool>,
);

/// A master broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Master {
    /// The name of the cluster that the broker belongs to.
    pub cluster: String,
    /// The broker name, shared by the master and its slaves.
    pub name: String,
    /// The broker's address, as `HOST:PORT`.
    pub address: String,
}

/// The position to which a consumer group's offsets are reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetTo {
    /// The earliest stored message.
    First,
    /// The end of the queue, so that all stored messages are skipped.
    Last,
    /// The first message stored at or after this time, in milliseconds since the Unix epoch.
    Time(u64),
}

/// A planned offset change for one queue, returned by [`Admin::plan_reset`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The queue whose offset changes.
    pub queue: MessageQueue,
    /// The group's committed offset, or `None` if the group has never committed an offset.
    pub from: Option<i64>,
    /// The offset after the reset.
    pub to: i64,
}

impl Client {
    /// Returns an administrative client that shares this client's connections.
    pub fn admin(&self) -> Admin {
        Admin(self.clone(), None, None)
    }
}

impl Admin {
    /// Returns a client whose cluster-wide methods use only `masters`, and therefore work while
    /// other brokers are down.
    #[must_use]
    pub fn limited_to(&self, masters: Vec<Master>) -> Self {
        Self(self.0.clone(), Some(masters), self.2)
    }

    /// Returns a client whose updates of topics and settings state whether the operator has confirmed
    /// a shorter retention. A broker postpones an unconfirmed retention for 24 hours if it would
    /// immediately delete unconsumed or tiered messages. By default, a change applies immediately.
    #[must_use]
    pub fn with_retention_confirmed(&self, is_confirmed: bool) -> Self {
        Self(self.0.clone(), self.1.clone(), Some(is_confirmed))
    }

    /// Returns all clusters and brokers registered with the name server.
    ///
    /// # Errors
    /// Returns an error if no name server responds or the response is malformed.
    pub async fn clusters(&self) -> Result<ClusterInfo, ClientError> {
        let code = RequestCode::GET_BROKER_CLUSTER_INFO;
        let response = self
            .0
            .0
            .transport
            .request_namesrv(&RemotingCommand::request_without_header(code))
            .await?;
        ClusterInfo::decode(&response.body)
            .map_err(|error| invalid_response("the name server", error))
    }

    /// Returns the masters of all clusters, sorted by cluster and broker name. Brokers without a
    /// registered master are omitted; see [`Admin::all_masters`].
    ///
    /// # Errors
    /// See [`Admin::clusters`].
    pub async fn masters(&self) -> Result<Vec<Master>, ClientError> {
        match &self.1 {
            Some(selected) => Ok(selected.clone()),
            None => Ok(masters_of(self.clusters().await?)),
        }
    }

    /// Returns the master of every registered broker, sorted by cluster and broker name.
    /// [`Admin::known_brokers`] also lists the brokers that have stopped.
    ///
    /// # Errors
    /// Returns [`ClientError::BrokerUnknown`] if no broker is registered or a broker has no master.
    /// See also [`Admin::clusters`].
    pub async fn all_masters(&self) -> Result<Vec<Master>, ClientError> {
        if let Some(selected) = &self.1 {
            return Ok(selected.clone());
        }
        let clusters = self.clusters().await?;
        let mut brokers = clusters.broker_addr_table.values();
        match brokers.find(|broker| !broker.broker_addrs.contains_key(&MASTER_ID)) {
            Some(broker) => Err(ClientError::no_master(&broker.broker_name)),
            None if clusters.broker_addr_table.is_empty() => Err(ClientError::no_master("")),
            None => Ok(masters_of(clusters)),
        }
    }

    /// Returns the names of all topics.
    ///
    /// # Errors
    /// See [`Admin::clusters`].
    pub async fn topic_names(&self) -> Result<Vec<String>, ClientError> {
        let code = RequestCode::GET_ALL_TOPIC_LIST_FROM_NAMESERVER;
        let response = self
            .0
            .0
            .transport
            .request_namesrv(&RemotingCommand::request_without_header(code))
            .await?;
        let list = TopicList::decode(&response.body);
        list.map(|list| list.topic_list).map_err(|error| invalid_response("the name server", error))
    }

    /// Returns the configuration of every topic on one broker, keyed by topic name.
    ///
    /// # Errors
    /// Returns an error if the broker does not respond, rejects the request, or returns a malformed
    /// response.
    pub async fn topics_at(
        &self,
        address: &str,
    ) -> Result<BTreeMap<String, TopicConfig>, ClientError> {
        let code = RequestCode::GET_ALL_TOPIC_CONFIG;
        self.table(address, code, paging::TOPICS, |body| {
            TopicConfigSerializeWrapper::decode(body)
                .map(|it| (it.data_version, it.topic_config_table))
        })
        .await
    }

    /// Creates or updates a topic on one broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn put_topic_at(
        &self,
        address: &str,
        config: &TopicConfig,
    ) -> Result<(), ClientError> {
        self.get(address, topic_request(config)).await.map(drop)
    }

    /// Creates or updates several topics on one broker, with a single request if the broker
    /// supports bulk updates.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to retry.
    pub async fn put_topics_at(
        &self,
        address: &str,
        configs: &[TopicConfig],
    ) -> Result<(), ClientError> {
        let as_changes = |config: &TopicConfig| {
            let attributes = config.attributes.iter();
            let attributes = attributes.map(|(name, value)| (format!("+{name}"), value.clone()));
            TopicConfig { attributes: attributes.collect(), ..config.clone() }
        };
        let topic_config_list = configs.iter().map(as_changes).collect();
        let body = CreateTopicListRequestBody { topic_config_list }.encode();
        if !self.put_list(address, RequestCode::UPDATE_AND_CREATE_TOPIC_LIST, body).await? {
            for config in configs {
                self.put_topic_at(address, config).await?;
            }
        }
        Ok(())
    }

    /// Deletes a topic from one broker. Its route remains until [`Admin::delete_topic`] is called.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn delete_topic_at(&self, address: &str, topic: &str) -> Result<(), ClientError> {
        let header = DeleteTopicRequestHeader { topic: topic.to_owned() };
        self.execute(address, RequestCode::DELETE_TOPIC_IN_BROKER, &header).await
    }

    /// Deletes a topic from `masters`, and then removes its route from all name servers so that
    /// clients are no longer directed to those brokers. Continues after a server has failed.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to retry.
    pub async fn delete_topic(&self, topic: &str, masters: &[Master]) -> Result<(), ClientError> {
        let (mut result, mut has_deleted) = (Ok(()), masters.is_empty());
        for master in masters {
            let deleted = self.delete_topic_at(&master.address, topic).await;
            has_deleted |= deleted.is_ok();
            result = result.and(deleted);
        }
        if !has_deleted {
            return result;
        }
        let header =
            DeleteTopicInNamesrvRequestHeader { topic: topic.to_owned(), ..Default::default() };
        let command = RemotingCommand::request(RequestCode::DELETE_TOPIC_IN_NAMESRV, &header);
        result.and(self.0.0.transport.request_all_namesrvs(&command).await)
    }

    /// Returns the minimum and maximum offsets of each of a topic's queues, across all brokers.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn topic_stats(&self, topic: &str) -> Result<TopicStatsTable, ClientError> {
        let mut all = TopicStatsTable::default();
        for master in self.all_masters().await? {
            all.offset_table
                .extend(self.topic_stats_at(&master.address, topic).await?.offset_table);
        }
        Ok(all)
    }

    /// Returns the minimum and maximum offsets of each of a topic's queues on one broker. The table
    /// is empty if the topic does not exist on that broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn topic_stats_at(
        &self,
        address: &str,
        topic: &str,
    ) -> Result<TopicStatsTable, ClientError> {
        let header = TopicRequestHeader { topic: topic.to_owned() };
        let command = RemotingCommand::request(RequestCode::GET_TOPIC_STATS_INFO, &header);
        match self.get(address, command).await {
            Ok(response) => response.body(TopicStatsTable::decode),
            Err(ClientError::Refused { code: ResponseCode::TOPIC_NOT_EXIST, .. }) => {
                Ok(TopicStatsTable::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns the sorted names of the consumer groups that consume a topic.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn groups_of(&self, topic: &str) -> Result<Vec<String>, ClientError> {
        let mut groups = std::collections::BTreeSet::new();
        for master in self.all_masters().await? {
            groups.extend(self.groups_of_at(&master.address, topic).await?);
        }
        Ok(groups.into_iter().collect())
    }

    /// Returns the names of the consumer groups that consume a topic from one broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn groups_of_at(
        &self,
        address: &str,
        topic: &str,
    ) -> Result<Vec<String>, ClientError> {
        let header = TopicRequestHeader { topic: topic.to_owned() };
        let command = RemotingCommand::request(RequestCode::QUERY_TOPIC_CONSUME_BY_WHO, &header);
        Ok(self.get(address, command).await?.body(GroupList::decode)?.group_list)
    }

    /// Returns the configuration of every consumer group on one broker, keyed by group name.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn groups_at(
        &self,
        address: &str,
    ) -> Result<BTreeMap<String, SubscriptionGroupConfig>, ClientError> {
        let code = RequestCode::GET_ALL_SUBSCRIPTIONGROUP_CONFIG;
        self.table(address, code, paging::GROUPS, |body| {
            SubscriptionGroupWrapper::decode(body)
                .map(|it| (it.data_version, it.subscription_group_table))
        })
        .await
    }

    /// Returns true if any master has a configuration or a committed offset for the consumer group.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn group_exists(&self, group: &str) -> Result<bool, ClientError> {
        for Master { address, .. } in self.all_masters().await? {
            if !self.progress_of_at(&address, group, None).await?.offset_table.is_empty()
                || self.groups_at(&address).await?.contains_key(group)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Creates or updates a consumer group on one broker. Attributes that `config` lacks keep their
    /// values, and an attribute named `-KEY` removes `KEY`.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn put_group_at(
        &self,
        address: &str,
        config: &SubscriptionGroupConfig,
    ) -> Result<(), ClientError> {
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP;
        let command = RemotingCommand::request_without_header(code)
            .with_body(as_group_update(config).encode());
        self.get(address, command).await.map(drop)
    }

    /// Creates or updates several consumer groups on one broker, with a single request if the
    /// broker supports bulk updates.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to retry.
    pub async fn put_groups_at(
        &self,
        address: &str,
        configs: &[SubscriptionGroupConfig],
    ) -> Result<(), ClientError> {
        let group_config_list = configs.iter().map(as_group_update).collect();
        let body = SubscriptionGroupList { group_config_list }.encode();
        let code = RequestCode::UPDATE_AND_CREATE_SUBSCRIPTIONGROUP_LIST;
        if !self.put_list(address, code, body).await? {
            for config in configs {
                self.put_group_at(address, config).await?;
            }
        }
        Ok(())
    }

    /// Sends a bulk update. Returns false if the broker does not support the request.
    async fn put_list(
        &self,
        address: &str,
        code: RequestCode,
        body: bytes::Bytes,
    ) -> Result<bool, ClientError> {
        let command = RemotingCommand::request_without_header(code).with_body(body);
        match self.get(address, command).await {
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => Ok(false),
            response => response.map(|_| true),
        }
    }

    /// Deletes a consumer group and its offsets from one broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn delete_group_at(&self, address: &str, group: &str) -> Result<(), ClientError> {
        let header = DeleteSubscriptionGroupRequestHeader {
            group_name: group.to_owned(),
            remove_offset: Some(true),
            clean_offset: Some(true),
        };
        self.execute(address, RequestCode::DELETE_SUBSCRIPTIONGROUP, &header).await
    }

    /// Returns the consumption progress of all consumer groups on one broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn progress_at(&self, address: &str) -> Result<ConsumeStatsList, ClientError> {
        let header = GetConsumeStatsInBrokerRequestHeader::default();
        let command = RemotingCommand::request(RequestCode::GET_BROKER_CONSUME_STATS, &header);
        self.get(address, command).await?.body(ConsumeStatsList::decode)
    }

    /// Returns a group's consumption progress across all brokers. If `topic` is `None`, the result
    /// covers every topic that the group has consumed.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn progress(
        &self,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, ClientError> {
        let mut all = ConsumeStats::default();
        for master in self.all_masters().await? {
            let stats = self.progress_of_at(&master.address, group, topic).await?;
            all.consume_tps += stats.consume_tps;
            all.offset_table.extend(stats.offset_table);
        }
        Ok(all)
    }

    /// Returns a group's consumption progress on one broker. If `topic` is `None`, the result
    /// covers every topic that the group has consumed.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn progress_of_at(
        &self,
        address: &str,
        group: &str,
        topic: Option<&str>,
    ) -> Result<ConsumeStats, ClientError> {
        let header = GetConsumeStatsRequestHeader {
            consumer_group: group.to_owned(),
            topic: topic.map(str::to_owned),
        };
        let command = RemotingCommand::request(RequestCode::GET_CONSUME_STATS, &header);
        self.get(address, command).await?.body(ConsumeStats::decode)
    }

    /// Returns a group's connected consumers and their subscriptions, or `None` if no consumer is
    /// connected.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn members(&self, group: &str) -> Result<Option<ConsumerConnection>, ClientError> {
        let mut all: Option<ConsumerConnection> = None;
        for master in self.all_masters().await? {
            let Some(members) = self.members_at(&master.address, group).await? else { continue };
            let Some(all) = &mut all else {
                all = Some(members);
                continue;
            };
            // A consumer connects to every broker, so deduplicate by client ID.
            for member in members.connection_set {
                if all.connection_set.iter().all(|known| known.client_id != member.client_id) {
                    all.connection_set.push(member);
                }
            }
        }
        Ok(all)
    }

    /// Returns the consumers of a group that are connected to one broker, or `None` if there are
    /// none.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn members_at(
        &self,
        address: &str,
        group: &str,
    ) -> Result<Option<ConsumerConnection>, ClientError> {
        let header = GetConsumerConnectionListRequestHeader { consumer_group: group.to_owned() };
        let code = RequestCode::GET_CONSUMER_CONNECTION_LIST;
        match self.get(address, RemotingCommand::request(code, &header)).await {
            Ok(response) => response.body(ConsumerConnection::decode).map(Some),
            Err(ClientError::Refused { code: ResponseCode::CONSUMER_NOT_ONLINE, .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the producers registered with one broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn producers_at(&self, address: &str) -> Result<ProducerTableInfo, ClientError> {
        let code = RequestCode::GET_ALL_PRODUCER_INFO;
        let response = self.get(address, RemotingCommand::request_without_header(code)).await?;
        response.body(ProducerTableInfo::decode)
    }

    /// Returns one broker's runtime statistics, keyed by name.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn figures_at(&self, address: &str) -> Result<BTreeMap<String, String>, ClientError> {
        let code = RequestCode::GET_BROKER_RUNTIME_INFO;
        let response = self.get(address, RemotingCommand::request_without_header(code)).await?;
        Ok(response.body(KvTable::decode)?.table)
    }

    /// Returns the estimated sizes of the topics on one broker's disk. RocketMQ reports no sizes.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn topic_sizes_at(&self, address: &str) -> Result<TopicSizes, ClientError> {
        let mut request =
            RemotingCommand::request_without_header(RequestCode::GET_BROKER_RUNTIME_INFO);
        request.ext_fields.insert(TopicSizes::FIELD, "true");
        self.get(address, request).await?.body(TopicSizes::decode)
    }

    /// Returns one broker's configuration as key-value pairs.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn settings_at(
        &self,
        address: &str,
    ) -> Result<BTreeMap<String, String>, ClientError> {
        let code = RequestCode::GET_BROKER_CONFIG;
        let response = self.get(address, RemotingCommand::request_without_header(code)).await?;
        let text = String::from_utf8_lossy(&response.response.body).into_owned();
        let lines = text.lines().filter_map(|line| line.split_once('='));
        Ok(lines.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned())).collect())
    }

    /// Updates the configuration of a running broker.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn change_settings_at(
        &self,
        address: &str,
        settings: &[(String, String)],
    ) -> Result<(), ClientError> {
        self.send_settings(address, settings).await.map(drop)
    }

    /// Like [`Admin::change_settings_at`]. Returns true if the change is in the broker's replicated log.
    pub(crate) async fn send_settings(
        &self,
        address: &str,
        settings: &[(String, String)],
    ) -> Result<bool, ClientError> {
        let text: String =
            settings.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
        let code = RequestCode::UPDATE_BROKER_CONFIG;
        let command = RemotingCommand::request_without_header(code).with_body(text.into_bytes());
        Ok(self.get(address, command).await?.response.ext_fields.get("stateRecordOffset").is_some())
    }

    /// Previews an offset reset without applying it. Returns the current and the new offset for
    /// each of the topic's queues; pass the result to [`Admin::reset`].
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn plan_reset(
        &self,
        group: &str,
        topic: &str,
        to: ResetTo,
    ) -> Result<Vec<Move>, ClientError> {
        let masters = self.all_masters().await?;
        let progress = self.progress(group, Some(topic)).await?.offset_table;
        let reported: std::collections::BTreeSet<_> =
            progress.keys().map(|queue| &queue.broker_name).collect();
        let mut moves = Vec::new();
        for (queue, offsets) in self.topic_stats(topic).await?.offset_table {
            let address = masters.iter().find(|master| master.name == queue.broker_name);
            let Some(Master { address, .. }) = address else { continue };
            // A broker resets only the readable queues, which are those with a progress entry.
            if reported.contains(&queue.broker_name) && !progress.contains_key(&queue) {
                continue;
            }
            let next = match to {
                ResetTo::First => offsets.min_offset,
                ResetTo::Last => self.end_offset(address, &queue).await?,
                ResetTo::Time(ms) => self.offset_at(address, &queue, ms).await?,
            };
            // The protocol reports 0 if the group has never committed an offset.
            let from = progress.get(&queue).map(|at| at.consumer_offset).filter(|at| *at > 0);
            moves.push(Move { queue, from, to: next });
        }
        Ok(moves)
    }

    /// Resets a group's offsets for a topic, using the `moves` from [`Admin::plan_reset`]. Returns
    /// true if the group has connected consumers.
    ///
    /// The brokers notify connected consumers of the reset, because their next commit would
    /// otherwise overwrite the new offsets.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to retry.
    pub async fn reset(
        &self,
        group: &str,
        topic: &str,
        to: ResetTo,
        moves: &[Move],
    ) -> Result<bool, ClientError> {
        let mut has_members = false;
        for master in self.all_masters().await? {
            let here = || moves.iter().filter(|it| it.queue.broker_name == master.name);
            if here().next().is_none() {
                continue;
            }
            let timestamp = match to {
                ResetTo::First => 0,
                ResetTo::Last => -1,
                ResetTo::Time(ms) => i64::try_from(ms).unwrap_or(i64::MAX),
            };
            let header = ResetOffsetRequestHeader {
                topic: topic.to_owned(),
                group: group.to_owned(),
                timestamp,
                is_force: true,
                ..ResetOffsetRequestHeader::default()
            };
            let is_online = self.members_at(&master.address, group).await?.is_some();
            has_members |= is_online;
            let code = RequestCode::INVOKE_BROKER_TO_RESET_OFFSET;
            match self.execute(&master.address, code, &header).await {
                Ok(()) => continue,
                // Older brokers reset only online groups, and no broker resets an unknown group.
                Err(ClientError::Refused {
                    code:
                        ResponseCode::CONSUMER_NOT_ONLINE
                        | ResponseCode::SUBSCRIPTION_GROUP_NOT_EXIST
                        | ResponseCode::SYSTEM_ERROR,
                    ..
                }) if !is_online => {}
                Err(error) => return Err(error),
            }
            for it in here() {
                let header = UpdateConsumerOffsetRequestHeader {
                    consumer_group: group.to_owned(),
                    topic: topic.to_owned(),
                    queue_id: i32::try_from(it.queue.queue_id).unwrap_or(i32::MAX),
                    commit_offset: it.to,
                    broker_name: None,
                };
                self.execute(&master.address, RequestCode::UPDATE_CONSUMER_OFFSET, &header).await?;
            }
        }
        Ok(has_members)
    }

    /// Sets a group's offset in one queue. Returns true if the group has connected consumers.
    ///
    /// # Errors
    /// Returns an error if the offset is outside the queue's range, or if the group has connected
    /// consumers and the broker can reset only whole topics, as RocketMQ 4.9 does. See also
    /// [`Admin::topics_at`]. The call is safe to retry.
    pub async fn reset_queue(
        &self,
        group: &str,
        queue: &MessageQueue,
        offset: i64,
    ) -> Result<bool, ClientError> {
        let masters = self.masters().await?;
        let master = masters.iter().find(|master| master.name == queue.broker_name);
        let address = &master.ok_or_else(|| ClientError::no_master(&queue.broker_name))?.address;
        let queue_id = i32::try_from(queue.queue_id).unwrap_or(i32::MAX);
        // A broker that ignores `queue_id` and `offset` reads this request as "move back to the
        // end", which changes no offset.
        let header = ResetOffsetRequestHeader {
            topic: queue.topic.clone(),
            group: group.to_owned(),
            timestamp: -1,
            is_force: false,
            queue_id: Some(queue_id),
            offset: Some(offset),
        };
        let is_online = self.members_at(address, group).await?.is_some();
        let command = RemotingCommand::request(RequestCode::INVOKE_BROKER_TO_RESET_OFFSET, &header);
        match self.get(address, command).await {
            Ok(response) => {
                if response.body(ResetOffsetBody::decode)?.offset_table.get(queue) == Some(&offset)
                {
                    return Ok(is_online);
                }
                return Err(ClientError::Refused {
                    address: address.clone(),
                    code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED,
                    remark: format!(
                        "the broker did not apply offset {offset}; stop the group's consumers and \
                         try again"
                    ),
                });
            }
            // RocketMQ 4.9 resets only online groups, and fails if a queue has no committed offset.
            Err(ClientError::Refused { code, remark, .. })
                if !is_online
                    && (code == ResponseCode::CONSUMER_NOT_ONLINE
                        || code == ResponseCode::SYSTEM_ERROR && remark.contains("not exist")) => {}
            Err(error) => return Err(error),
        }
        let header = UpdateConsumerOffsetRequestHeader {
            consumer_group: group.to_owned(),
            topic: queue.topic.clone(),
            queue_id,
            commit_offset: offset,
            broker_name: None,
        };
        self.execute(address, RequestCode::UPDATE_CONSUMER_OFFSET, &header).await?;
        Ok(false)
    }

    async fn end_offset(&self, address: &str, queue: &MessageQueue) -> Result<i64, ClientError> {
        let header = GetMaxOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: i32::try_from(queue.queue_id).unwrap_or(i32::MAX),
            ..GetMaxOffsetRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::GET_MAX_OFFSET, &header);
        let response: GetMaxOffsetResponseHeader = self.get(address, command).await?.header()?;
        Ok(response.offset)
    }

    async fn offset_at(
        &self,
        address: &str,
        queue: &MessageQueue,
        ms: u64,
    ) -> Result<i64, ClientError> {
        let header = SearchOffsetRequestHeader {
            topic: queue.topic.clone(),
            queue_id: i32::try_from(queue.queue_id).unwrap_or(i32::MAX),
            timestamp: i64::try_from(ms).unwrap_or(i64::MAX),
            ..SearchOffsetRequestHeader::default()
        };
        let command = RemotingCommand::request(RequestCode::SEARCH_OFFSET_BY_TIMESTAMP, &header);
        let response: SearchOffsetResponseHeader = self.get(address, command).await?.header()?;
        Ok(response.offset)
    }

    pub(crate) async fn execute(
        &self,
        address: &str,
        code: RequestCode,
        header: &impl CommandHeader,
    ) -> Result<(), ClientError> {
        self.get(address, RemotingCommand::request(code, header)).await.map(drop)
    }

    pub(crate) async fn get(
        &self,
        address: &str,
        mut command: RemotingCommand,
    ) -> Result<BrokerResponse, ClientError> {
        if let Some(is_confirmed) = self.2 {
            command.ext_fields.insert(protocol::retention::CONFIRMED, is_confirmed.to_string());
        }
        let response = self.0.0.transport.request(address, command).await?;
        Ok(BrokerResponse { address: address.to_owned(), response })
    }
}

/// Returns the registered masters, sorted by cluster and broker name.
fn masters_of(clusters: ClusterInfo) -> Vec<Master> {
    let mut masters: Vec<Master> = (clusters.broker_addr_table.into_values())
        .filter_map(|broker| {
            let address = broker.broker_addrs.get(&MASTER_ID)?.clone();
            Some(Master { cluster: broker.cluster, name: broker.broker_name, address })
        })
        .collect();
    masters.sort();
    masters
}

/// A response and the address of the broker that sent it.
pub(crate) struct BrokerResponse {
    address: String,
    response: RemotingCommand,
}

impl BrokerResponse {
    pub(crate) fn body<T>(
        &self,
        decode: impl Fn(&[u8]) -> Result<T, BodyError>,
    ) -> Result<T, ClientError> {
        decode(&self.response.body).map_err(|error| invalid_response(&self.address, error))
    }

    fn header<H: CommandHeader>(&self) -> Result<H, ClientError> {
        self.response.header().map_err(|error| invalid_response(&self.address, error))
    }
}

/// Builds the request that creates or updates a topic.
pub(crate) fn topic_request(config: &TopicConfig) -> RemotingCommand {
    let number = |number: u32| i32::try_from(number).unwrap_or(i32::MAX);
    let attributes = config.attributes.iter().map(|(name, value)| format!("+{name}={value}"));
    let attributes = attributes.collect::<Vec<_>>().join(",");
    let header = CreateTopicRequestHeader {
        topic: config.topic_name.clone(),
        default_topic: topic::AUTO_CREATE.to_owned(),
        read_queue_nums: number(config.read_queue_nums),
        write_queue_nums: number(config.write_queue_nums),
        perm: number(config.perm),
        topic_filter_type: config.topic_filter_type.clone(),
        topic_sys_flag: Some(number(config.topic_sys_flag)),
        order: config.order,
        attributes: Some(attributes).filter(|text| !text.is_empty()),
        force: None,
    };
    RemotingCommand::request(RequestCode::UPDATE_AND_CREATE_TOPIC, &header)
}

/// Returns `config` with its attributes written as changes, which RocketMQ requires.
fn as_group_update(config: &SubscriptionGroupConfig) -> SubscriptionGroupConfig {
    let attributes = config.attributes.iter().map(|(name, value)| {
        let is_policy = name == SubscriptionGroupConfig::RETRY_POLICY_KEY;
        let sign = if is_policy || name.starts_with(['+', '-']) { "" } else { "+" };
        (format!("{sign}{name}"), value.clone())
    });
    SubscriptionGroupConfig { attributes: attributes.collect(), ..config.clone() }
}
