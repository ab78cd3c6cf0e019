//! Finds the messages with an ID or a key, including delayed and half messages.

use std::ops::RangeInclusive;

use futures_util::future::join_all;
use message::{MessageExt, property, topic};

use super::brokers::{Lookup, RECORDS_MAX, Source, key_query};
use super::records::{
    destination, is_delayed, is_group_topic, is_same_message, is_staged, original_topic,
};
use super::report::{Report, State};
use crate::error::ClientError;
use crate::operators::admin::Master;
use crate::operators::health::Missed;
use crate::operators::query::KeyQuery;

/// The number of topics that are queried concurrently on one broker.
const CONCURRENCY: usize = 16;
/// The number of matching records on one broker at which a search omits the remaining topics.
const MATCHES_MAX: usize = 1_024;

/// The value that a search looks for.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Term<'a> {
    /// A unique ID or an offset message ID. The search returns at most one message.
    Id(&'a str),
    /// One of a message's keys. The index also treats the unique ID as a key.
    Key(&'a str),
    /// An ID or, if no message has that ID, a key.
    IdOrKey(&'a str),
}

/// The criteria of a search.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Search<'a> {
    /// The ID or key.
    pub term: Term<'a>,
    /// The topic, or `None` for all readable topics. The index takes one query for each topic.
    pub topic: Option<&'a str>,
    /// The store times, in milliseconds since the Unix epoch. An offset message ID ignores this range.
    pub stored_ms: RangeInclusive<u64>,
}

/// A message that a search has found.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Found {
    /// The broker that stores the message.
    pub broker: Master,
    /// The record in the message's topic, or else its newest other record.
    pub record: MessageExt,
}

/// The result of a search.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[must_use = "the search may have missed brokers"]
pub struct Matches {
    /// The messages, oldest first.
    pub found: Vec<Found>,
    /// The brokers that were not searched completely.
    pub missed: Vec<Missed>,
    /// True if a limit may have excluded more matches.
    pub is_truncated: bool,
    /// True if a broker denied the search of delayed and half messages, as RocketMQ and hotfire 0.3 do
    /// for most accounts.
    pub lacks_staged: bool,
}

impl Found {
    /// Returns false for a cancelled message, and for a half message without a known commit.
    pub fn is_published(&self, report: &Report) -> bool {
        match report.state {
            State::Available => true,
            State::Cancelled => false,
            _ => !is_staged(&self.record) || is_delayed(&self.record),
        }
    }
}

impl<'a> Search<'a> {
    /// Creates a search without a time limit.
    pub fn new(term: Term<'a>, topic: Option<&'a str>) -> Self {
        Self { term, topic, stored_ms: 0..=u64::MAX }
    }

    fn id(&self) -> Option<&'a str> {
        match self.term {
            Term::Id(id) | Term::IdOrKey(id) => Some(id),
            Term::Key(_) => None,
        }
    }

    fn query(&self, topic: &str) -> KeyQuery {
        let (Term::Id(key) | Term::Key(key) | Term::IdOrKey(key)) = self.term;
        KeyQuery {
            is_unique: matches!(self.term, Term::Id(_)),
            begin_ms: *self.stored_ms.start(),
            end_ms: *self.stored_ms.end(),
            ..key_query(topic, key)
        }
    }

    fn matches_id(&self, record: &MessageExt) -> bool {
        self.id().is_some_and(|id| record.message.unique_key() == Some(id))
    }

    fn matches_topic(&self, record: &MessageExt) -> bool {
        self.topic.is_none_or(|name| record.message.topic == name || destination(record) == name)
    }

    /// Returns true if `record` is in the searched topic, or by default in its producer's topic.
    fn is_primary(&self, record: &MessageExt) -> bool {
        record.message.topic == self.topic.unwrap_or(original_topic(record))
    }
}

impl Lookup {
    /// Returns the matching messages. A message appears once, however often it was delayed or retried.
    pub async fn search(&self, search: &Search<'_>) -> Matches {
        let mut matches = Matches::default();
        // Both kinds of ID can have the same form, so the search starts with the cheaper kind.
        if search.topic.is_none() {
            self.search_offsets(search, &mut matches).await;
        }
        if matches.found.is_empty() {
            self.search_indexes(search, &mut matches).await;
        }
        if matches.found.is_empty() && search.topic.is_some() {
            self.search_offsets(search, &mut matches).await;
        }
        matches.missed.sort_by(|left, right| left.broker.cmp(&right.broker));
        matches.missed.dedup_by(|left, right| left.broker == right.broker);
        matches.found.sort_by_key(|found| found.record.store_timestamp);

        // One call applies one size limit to all bodies.
        let mut records =
            Vec::from_iter(matches.found.iter().rev().map(|found| found.record.clone()));
        self.client.decompress_results(&mut records);
        for (found, record) in matches.found.iter_mut().rev().zip(records) {
            found.record = record;
        }
        matches
    }

    /// Returns the record in `topic` itself that has the unique ID or offset message ID `id`. Its body
    /// is not decompressed.
    ///
    /// # Errors
    /// Returns the error of the first query that fails.
    pub async fn record(&self, topic: &str, id: &str) -> Result<Option<MessageExt>, ClientError> {
        for broker in &self.brokers {
            let source = self.source(broker);
            let mut record = source.find_by_id(topic, id).await?.pop();
            if record.is_none() {
                record = source.find_by_offset_id(id).await?;
            }
            if record.as_ref().is_some_and(|record| record.message.topic == topic) {
                return Ok(record);
            }
        }
        Ok(None)
    }

    async fn search_offsets(&self, search: &Search<'_>, matches: &mut Matches) {
        let Some(id) = search.id() else { return };
        let mut queries = Vec::new();
        for broker in &self.brokers {
            queries.push(self.source(broker).find_by_offset_id(id));
        }
        let results = join_all(queries).await;
        for (broker, result) in self.brokers.iter().zip(results) {
            match result {
                Ok(Some(record)) if search.matches_topic(&record) => {
                    matches.found = vec![Found { broker: broker.clone(), record }];
                }
                Ok(_) => {}
                Err(error) if error.is_denied() && search.topic.is_none() => {}
                Err(error) => matches.missed.push(Missed::broker(&broker.name, error)),
            }
        }
    }

    async fn search_indexes(&self, search: &Search<'_>, matches: &mut Matches) {
        let mut searches = Vec::new();
        for broker in &self.brokers {
            searches.push(IndexMatches::fetch(self.source(broker), search));
        }
        let results = join_all(searches).await;
        // Other teams' topics are always denied, but a wrong secret key denies every query.
        let has_searched = results.iter().any(|result| result.has_searched);
        for (broker, result) in self.brokers.iter().zip(results) {
            if !has_searched && let Some(denial) = result.denial {
                matches.missed.push(Missed::broker(&broker.name, denial));
                continue;
            }
            matches.is_truncated |= result.is_truncated;
            matches.lacks_staged |= result.lacks_staged;
            matches.missed.extend(result.error.map(|error| Missed::broker(&broker.name, error)));
            for record in result.records {
                matches.found.push(Found { broker: broker.clone(), record });
            }
        }
        let with_id = matches.found.iter().filter(|found| search.matches_id(&found.record));
        let best = with_id
            .max_by_key(|found| (search.is_primary(&found.record), found.record.store_timestamp));
        let best = best.cloned();
        if best.is_some() || matches!(search.term, Term::Id(_)) {
            matches.found = Vec::from_iter(best);
            matches.is_truncated = false;
        }
    }
}

/// The matches in the key index of one broker.
#[derive(Default)]
struct IndexMatches {
    records: Vec<MessageExt>,
    error: Option<ClientError>,
    /// The last denial of a topic other than a staging topic.
    denial: Option<ClientError>,
    /// True if any query has succeeded.
    has_searched: bool,
    is_truncated: bool,
    lacks_staged: bool,
}

impl IndexMatches {
    async fn fetch(source: Source<'_>, search: &Search<'_>) -> Self {
        let mut matches = Self::default();
        if let Err(error) = matches.query_topics(source, search).await {
            matches.error = Some(error);
        }
        matches.remove_copies(search);
        if matches.error.is_none() {
            matches.error = matches.replace_delivered(source, search).await.err();
        }
        matches.records.sort_by_key(|record| record.physical_offset);
        matches
    }

    async fn query_topics(
        &mut self,
        source: Source<'_>,
        search: &Search<'_>,
    ) -> Result<(), ClientError> {
        let mut names = match search.topic {
            Some(name) => vec![name.to_owned()],
            None => source.topics().await?,
        };
        names.sort_by_key(|name| is_group_topic(name));
        let staging = topic::STAGING.map(str::to_owned);
        let mut batches: Vec<&[String]> = names.chunks(CONCURRENCY).collect();
        if !search.topic.is_some_and(|name| topic::STAGING.contains(&name)) {
            batches.push(&staging);
        }
        for batch in batches {
            if self
                .records
                .iter()
                .any(|record| search.matches_id(record) && search.is_primary(record))
            {
                break;
            }
            if self.records.len() >= MATCHES_MAX {
                self.is_truncated = true;
                break;
            }
            let mut queries = Vec::new();
            for name in batch {
                queries.push(source.find_for(search.query(name), search.topic));
            }
            let results = join_all(queries).await;
            for (name, result) in batch.iter().zip(results) {
                match result {
                    Ok(records) => self.add(search, records),
                    Err(error) if search.topic == Some(name.as_str()) => return Err(error),
                    Err(error) if error.is_denied() && staging.contains(name) => {
                        self.lacks_staged = true;
                    }
                    Err(error) if error.is_denied() => self.denial = Some(error),
                    Err(error) => self.error = Some(error),
                }
            }
            // An unreachable broker would delay each remaining batch.
            if matches!(self.error, Some(ClientError::Remoting(_))) {
                break;
            }
        }
        Ok(())
    }

    fn add(&mut self, search: &Search<'_>, records: Vec<MessageExt>) {
        self.has_searched = true;
        self.is_truncated |= records.len() >= RECORDS_MAX;
        for record in records {
            let is_recall = record.message.topic == topic::TIMER
                && record.message.properties.get(property::TIMER_DEL_UNIQKEY).is_some();
            if search.is_primary(&record) || search.matches_topic(&record) && !is_recall {
                self.records.push(record);
            }
        }
    }

    /// Keeps all primary records, and the newest record of each message that has no primary record.
    fn remove_copies(&mut self, search: &Search<'_>) {
        let mut records = std::mem::take(&mut self.records);
        records.sort_by_key(|record| (search.is_primary(record), record.physical_offset));
        for record in records.into_iter().rev() {
            let is_listed = self.records.iter().any(|kept| is_same_message(kept, &record));
            if search.is_primary(&record) || !is_listed {
                self.records.push(record);
            }
        }
    }

    /// Replaces each staged record whose delivery the queries have missed, because of their time range,
    /// their limit or a concurrent delivery.
    async fn replace_delivered(
        &mut self,
        source: Source<'_>,
        search: &Search<'_>,
    ) -> Result<(), ClientError> {
        for index in (0..self.records.len()).rev() {
            let record = &self.records[index];
            let Some(id) = record.message.unique_key() else { continue };
            if !is_staged(record) || search.is_primary(record) {
                continue;
            }
            let delivered = match source.find_by_id(destination(record), id).await {
                Err(error) if error.is_denied() => None,
                result => result?.pop(),
            };
            match delivered.filter(|delivered| delivered.physical_offset > record.physical_offset) {
                Some(delivered) if search.stored_ms.contains(&delivered.store_timestamp) => {
                    self.records[index] = delivered;
                }
                Some(_) => drop(self.records.remove(index)),
                None => {}
            }
        }
        Ok(())
    }
}
