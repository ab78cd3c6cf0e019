//! Reads the requested tables of one broker. Each caller decides how to treat a missing table.

use std::collections::{BTreeMap, BTreeSet};

use message::group;
use protocol::body::{
    AclConfig, AclInfo, ConsumerOffsetSerializeWrapper, MessageQueueAssignment,
    MessageRequestModeTable, Quota, QuotaList, SetMessageRequestModeRequestBody,
    SubscriptionGroupConfig, TopicConfig, TopicList, UserInfo,
};
use protocol::{RemotingCommand, RequestCode, ResponseCode};
use runtime::Boxed;

use crate::error::ClientError;
use crate::operators::admin::Admin;

/// A table of a broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Table {
    /// The configuration.
    Settings,
    /// The topics. A new leader returns them only after it has applied its log.
    Topics,
    /// The consumer groups.
    Groups,
    /// The consumption modes. This table is optional.
    Modes,
    /// The groups that have committed offsets.
    Consumers,
    /// The quotas. This table is optional.
    Quotas,
    /// The accounts and their rules.
    Accounts,
    /// The ACL files with their white lists, which only an administrator may read. This table is optional.
    AclFiles,
    /// The names of the system topics, which differ between RocketMQ's releases. This table is optional.
    SystemTopics,
}

/// The result of the request for one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Status {
    /// The broker returned the table.
    Read,
    /// Access control rejected the request.
    Denied,
    /// The broker does not support the request.
    Unsupported,
    /// The request failed for another reason.
    Failed,
}

/// The tables of one broker. A table is empty unless its [status](Self::status) is [`Status::Read`].
#[derive(Default)]
#[non_exhaustive]
#[must_use = "tables may be missing"]
pub struct Definitions {
    /// The settings, by name.
    pub settings: BTreeMap<String, String>,
    /// The topics, by name.
    pub topics: BTreeMap<String, TopicConfig>,
    /// The consumer groups, by name.
    pub groups: BTreeMap<String, SubscriptionGroupConfig>,
    /// The consumption modes, by topic and group.
    pub modes: BTreeMap<String, BTreeMap<String, SetMessageRequestModeRequestBody>>,
    /// The groups that have an offset, by topic. System groups and broadcast groups are omitted.
    pub consumers: BTreeMap<String, BTreeSet<String>>,
    /// The quotas, sorted by kind and name.
    pub quotas: Vec<Quota>,
    /// The users, with the secret keys that the caller may read.
    pub users: Vec<UserInfo>,
    /// The rules of the users.
    pub acls: Vec<AclInfo>,
    /// The contents of the ACL files.
    pub acl_files: AclConfig,
    /// The names of the topics that the broker reserves for itself.
    pub system_topics: BTreeSet<String>,
    /// The error after which no further table was requested.
    pub error: Option<ClientError>,
    statuses: BTreeMap<Table, Status>,
}

impl Definitions {
    /// Reads `tables` in order from the broker at `address`. Stops at the first error, except for an
    /// optional table that the broker does not support.
    pub fn read<'a>(admin: &'a Admin, address: &'a str, tables: &'a [Table]) -> Boxed<'a, Self> {
        Box::pin(async move {
            let mut all = Self::default();
            for &table in tables {
                let result = all.read_table(admin, address, table).await;
                all.record(table, result);
                if all.error.is_some() {
                    break;
                }
            }
            all
        })
    }

    /// Returns the definitions if only unsupported optional tables are missing.
    ///
    /// # Errors
    /// Returns [`Definitions::error`] otherwise.
    pub fn complete(mut self) -> Result<Self, ClientError> {
        self.error.take().map_or(Ok(self), Err)
    }

    /// Returns the status of a table, or `None` if no request was sent for the table.
    pub fn status(&self, table: Table) -> Option<Status> {
        self.statuses.get(&table).copied()
    }

    /// Returns the (group, topic) pairs in POP mode, or `None` if the modes are unknown.
    pub fn popped(&self) -> Option<BTreeSet<(String, String)>> {
        let modes = self.modes.values().flat_map(BTreeMap::values);
        let popped = modes.filter(|mode| mode.mode == MessageQueueAssignment::POP);
        let pairs = popped.map(|mode| (mode.consumer_group.clone(), mode.topic.clone()));
        (self.status(Table::Modes) == Some(Status::Read)).then(|| pairs.collect())
    }

    fn record(&mut self, table: Table, result: Result<(), ClientError>) {
        let status = match &result {
            Ok(()) => Status::Read,
            Err(ClientError::Refused {
                code: ResponseCode::REQUEST_CODE_NOT_SUPPORTED, ..
            }) => Status::Unsupported,
            Err(error) if error.is_denied() => Status::Denied,
            Err(_) => Status::Failed,
        };
        self.statuses.insert(table, status);
        let is_optional =
            matches!(table, Table::Modes | Table::Quotas | Table::AclFiles | Table::SystemTopics);
        if status != Status::Unsupported || !is_optional {
            self.error = result.err();
        }
    }

    async fn read_table(
        &mut self,
        admin: &Admin,
        address: &str,
        table: Table,
    ) -> Result<(), ClientError> {
        let get = |code| admin.get(address, RemotingCommand::request_without_header(code));
        match table {
            Table::Settings => self.settings = admin.settings_at(address).await?,
            Table::Topics => self.topics = admin.topics_at(address).await?,
            Table::Groups => self.groups = admin.groups_at(address).await?,
            Table::Accounts => (self.users, self.acls) = admin.users_at(address).await?,
            Table::Modes => {
                let response = get(RequestCode::GET_ALL_MESSAGE_REQUEST_MODE).await?;
                self.modes =
                    response.body(MessageRequestModeTable::decode)?.message_request_mode_map;
            }
            Table::Consumers => {
                let response = get(RequestCode::GET_ALL_CONSUMER_OFFSET).await?;
                self.add_consumers(&response.body(ConsumerOffsetSerializeWrapper::decode)?);
            }
            Table::Quotas => {
                self.quotas = get(RequestCode::GET_QUOTAS).await?.body(QuotaList::decode)?.quotas;
            }
            Table::SystemTopics => {
                let response = get(RequestCode::GET_SYSTEM_TOPIC_LIST_FROM_BROKER).await?;
                self.system_topics.extend(response.body(TopicList::decode)?.topic_list);
            }
            Table::AclFiles => {
                let response = get(RequestCode::GET_BROKER_CLUSTER_ACL_CONFIG).await?;
                self.acl_files = response.body(AclConfig::decode)?;
            }
        }
        Ok(())
    }

    fn add_consumers(&mut self, offsets: &ConsumerOffsetSerializeWrapper) {
        for (key, queues) in &offsets.offset_table {
            if let Some((topic, group)) = key.split_once('@')
                && !queues.is_empty()
                && !group::is_system(group)
                // RocketMQ 5 stores the lowest offset of a broadcast group under this name.
                && !group.ends_with("@broadcast")
            {
                self.consumers.entry(topic.to_owned()).or_default().insert(group.to_owned());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_offset_of_a_broadcast_group_is_no_consumer() {
        let mut offsets = ConsumerOffsetSerializeWrapper::default();
        for key in ["Orders@billing", "Orders@cache@broadcast"] {
            offsets.offset_table.insert(key.to_owned(), [(0, 5)].into());
        }
        let mut read = Definitions::default();
        read.add_consumers(&offsets);
        assert_eq!(Vec::from_iter(&read.consumers["Orders"]), ["billing"]);
    }

    #[test]
    fn only_an_unsupported_optional_table_may_be_missing() {
        let unsupported = ResponseCode::REQUEST_CODE_NOT_SUPPORTED;
        for (table, code, status, is_complete) in [
            (Table::Modes, unsupported, Status::Unsupported, true),
            (Table::Accounts, unsupported, Status::Unsupported, false),
            (Table::Modes, ResponseCode::NO_PERMISSION, Status::Denied, false),
            (Table::Quotas, ResponseCode::SYSTEM_BUSY, Status::Failed, false),
        ] {
            let error = ClientError::Refused { address: "b".into(), code, remark: "[ACL]".into() };
            let mut read = Definitions::default();
            read.record(table, Err(error));
            assert_eq!(read.status(table), Some(status));
            assert_eq!(read.popped(), None);
            assert_eq!(read.complete().is_ok(), is_complete, "{table:?}: {status:?}");
        }
    }
}
