//! The brokers of a lookup, and its queries to one broker.

use std::time::Duration;

use message::{MessageExt, message_id, topic};
use protocol::body::DelayedList;
use remoting::RemotingError;

use super::records::{destination, timer_due_ms};
use crate::client::Client;
use crate::error::ClientError;
use crate::operators::admin::Master;
use crate::operators::delayed::DelayedQuery;
use crate::operators::query::KeyQuery;
use crate::route::MASTER_ID;

/// The maximum number of records that a broker returns for one key in one topic.
pub(super) const RECORDS_MAX: usize = 64;

/// Finds and explains messages on a set of brokers.
#[derive(Clone)]
pub struct Lookup {
    pub(super) client: Client,
    pub(super) brokers: Vec<Master>,
    pub(super) trace_topic: Option<String>,
    timeout: Option<Duration>,
}

impl Lookup {
    /// Creates a lookup on `brokers`, which must contain one replica of each broker name.
    pub fn new(client: &Client, brokers: Vec<Master>) -> Self {
        Self { client: client.clone(), brokers, trace_topic: None, timeout: None }
    }

    /// Creates a lookup on the registered brokers of `topic`, or on all registered brokers.
    ///
    /// # Errors
    /// Returns an error if no name server responds, or if there is no such broker.
    pub async fn discover(client: &Client, topic: Option<&str>) -> Result<Self, ClientError> {
        // Every broker has the self-test topic, so its route lists all brokers.
        let route = client.route_to_read(topic.unwrap_or(topic::SELF_TEST)).await?;
        let brokers = route.broker_names().filter_map(|name| {
            let address = route.reader(name, MASTER_ID)?.to_owned();
            Some(Master { cluster: String::new(), name: name.to_owned(), address })
        });
        Ok(Self::new(client, brokers.collect()))
    }

    /// Adds the client traces in `topic` to each report.
    #[must_use]
    pub fn with_traces(self, topic: &str) -> Self {
        Self { trace_topic: Some(topic.to_owned()), ..self }
    }

    /// Limits the time of each query, in addition to the client's request timeout.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    pub(super) fn source<'a>(&'a self, broker: &'a Master) -> Source<'a> {
        Source { client: &self.client, address: &broker.address, timeout: self.timeout }
    }
}

/// Returns the query for the newest records with `key` in `topic`.
pub(super) fn key_query(topic: &str, key: &str) -> KeyQuery {
    KeyQuery {
        topic: topic.to_owned(),
        key: key.to_owned(),
        is_unique: false,
        count_max: RECORDS_MAX as u32,
        begin_ms: 0,
        end_ms: u64::MAX,
    }
}

/// The broker from which a lookup reads.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) client: &'a Client,
    pub(super) address: &'a str,
    timeout: Option<Duration>,
}

impl Source<'_> {
    /// Awaits `query` within the lookup's timeout.
    pub(super) async fn timed<T>(
        self,
        query: runtime::Boxed<'_, Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let Some(timeout) = self.timeout else { return query.await };
        let result = self.client.0.clock.timeout(timeout, query).await;
        result.map_err(|_| RemotingError::Timeout { peer: self.address.to_owned(), timeout })?
    }

    /// Returns the records that match `query`, oldest first.
    pub(super) async fn find(self, query: KeyQuery) -> Result<Vec<MessageExt>, ClientError> {
        self.find_for(query, None).await
    }

    /// Like [`Source::find`], but lets the broker omit the staged records for other topics than `wanted`.
    pub(super) async fn find_for(
        self,
        query: KeyQuery,
        wanted: Option<&str>,
    ) -> Result<Vec<MessageExt>, ClientError> {
        let inspector = self.client.inspect(self.address);
        if topic::STAGING.contains(&query.topic.as_str()) {
            let destination = wanted.filter(|name| *name != query.topic);
            self.timed(Box::pin(inspector.find_records(&query, true, destination))).await
        } else {
            self.timed(Box::pin(inspector.find(&query))).await
        }
    }

    /// Returns the records in `topic` that have the unique ID `id`, oldest first.
    pub(super) async fn find_by_id(
        self,
        topic: &str,
        id: &str,
    ) -> Result<Vec<MessageExt>, ClientError> {
        let mut records = self.find(key_query(topic, id)).await?;
        records.retain(|record| record.message.unique_key() == Some(id));
        Ok(records)
    }

    /// Returns the record that has the offset message ID `id`.
    pub(super) async fn find_by_offset_id(
        self,
        id: &str,
    ) -> Result<Option<MessageExt>, ClientError> {
        // The address in the ID is only compared, so an ID cannot make the client connect to a host.
        let Ok((host, offset)) = message_id::decode(id) else { return Ok(None) };
        let inspector = self.client.inspect(self.address);
        let record = self.timed(Box::pin(inspector.message(offset))).await?;
        Ok(record.filter(|record| record.store_host == host))
    }

    /// Returns a list that contains the delayed `record` if that record is still pending.
    pub(super) async fn list_delayed(
        self,
        record: &MessageExt,
    ) -> Result<DelayedList, ClientError> {
        let query = DelayedQuery {
            topic: Some(destination(record).to_owned()),
            id: Some(record.message_id()),
            from_ms: timer_due_ms(record).unwrap_or(0),
            count_max: 1,
        };
        self.timed(Box::pin(self.client.delayed_at(self.address, &query))).await
    }

    /// Returns the topics of applications and groups that the broker can have.
    pub(super) async fn topics(self) -> Result<Vec<String>, ClientError> {
        let admin = self.client.admin();
        let mut names: Vec<String> = match admin.topics_at(self.address).await {
            Ok(topics) => topics.into_keys().collect(),
            // The name servers' list needs no permission, but a gateway does not relay it.
            Err(denial) if denial.is_denied() => admin.topic_names().await.map_err(|_| denial)?,
            Err(error) => return Err(error),
        };
        names.retain(|name| !topic::is_system(name));
        Ok(names)
    }
}
