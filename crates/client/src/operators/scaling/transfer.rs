//! Carries delayed messages and dead letters from a closed broker to the other brokers.

use std::collections::BTreeMap;

use bytes::Bytes;
use message::{property, topic};
use protocol::RequestCode;
use protocol::body::MovedMessage;

use super::error::ScalingError;
use super::inventory::Cluster;
use crate::error::ClientError;
use crate::operators::admin::Admin;
use crate::transport::invalid_response;

/// The batch in flight. It is kept after an error, so that a retry repeats only the failed request.
#[derive(Default)]
pub(super) struct Transfer {
    /// The exported batch, until its broker has marked it as moved.
    exported: Bytes,
    /// The messages that no other broker has stored yet, by destination.
    unsent: BTreeMap<String, Vec<MovedMessage>>,
}

impl Transfer {
    /// Moves one batch. Returns false if the broker has no message to move.
    pub(super) async fn move_batch(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
        export_body: Bytes,
    ) -> Result<bool, ScalingError> {
        let source = &cluster.subject.master.address;
        if self.exported.is_empty() {
            let body = admin.post(source, RequestCode::EXPORT_MESSAGES, export_body).await?.body;
            let batch = MovedMessage::decode_all(body.clone())
                .map_err(|error| invalid_response(source, error))?;
            if batch.is_empty() {
                return Ok(false);
            }
            self.load(admin, cluster, batch).await?;
            self.exported = body;
        }
        self.import(admin, cluster).await?;
        admin.post(source, RequestCode::CONFIRM_EXPORT, self.exported.clone()).await?;
        *self = Self::default();
        Ok(true)
    }

    /// Chooses the destinations of a new batch.
    pub(super) async fn load(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
        batch: Vec<MovedMessage>,
    ) -> Result<(), ScalingError> {
        let unsent = assign(cluster, batch)?;
        // Otherwise each run of the command would duplicate the part of the healthy brokers.
        for target in &cluster.others {
            if unsent.len() > 1 && unsent.contains_key(&target.master.name) {
                check_destination(admin, &target.master.address).await?;
            }
        }
        self.unsent = unsent;
        Ok(())
    }

    /// Stores the rest of the batch on its destinations.
    pub(super) async fn import(
        &mut self,
        admin: &Admin,
        cluster: &Cluster,
    ) -> Result<(), ClientError> {
        for (name, messages) in &mut self.unsent {
            while !messages.is_empty() {
                let target = cluster.in_service().find(|it| it.master.name == *name);
                let address = &target.ok_or_else(|| ClientError::no_master(name))?.master.address;
                let response = admin
                    .post(address, RequestCode::IMPORT_MESSAGES, MovedMessage::encode_all(messages))
                    .await?;
                let stored = response
                    .ext_fields
                    .get(MovedMessage::STORED_FIELD)
                    .and_then(|it| it.parse().ok());
                let stored = stored.filter(|count| (1..=messages.len()).contains(count));
                messages.drain(
                    ..stored.ok_or_else(|| {
                        invalid_response(address, "the number of stored messages is invalid")
                    })?,
                );
            }
        }
        Ok(())
    }
}

/// Imports an empty batch, which fails if the master at `address` cannot store moved messages safely.
pub(super) async fn check_destination(admin: &Admin, address: &str) -> Result<(), ClientError> {
    admin.post(address, RequestCode::IMPORT_MESSAGES, Bytes::new()).await.map(drop)
}

/// Chooses a broker of each message's topic, because its consumers connect only to those brokers.
/// Delayed messages are spread, and the dead letters of a topic keep their order.
fn assign(
    cluster: &Cluster,
    batch: Vec<MovedMessage>,
) -> Result<BTreeMap<String, Vec<MovedMessage>>, ScalingError> {
    let mut assigned: BTreeMap<String, Vec<MovedMessage>> = BTreeMap::new();
    for (number, message) in batch.into_iter().enumerate() {
        let (origin, is_delayed) =
            (message.origin().unwrap_or_default(), message.due_ms().is_some());
        let mut brokers = cluster.successors(origin);
        brokers.retain(|broker| cluster.is_destination(broker));
        let destination = message.view().property(property::REAL_TOPIC).unwrap_or_default();
        if brokers.is_empty()
            && (!is_delayed
                || destination.starts_with(topic::RETRY_PREFIX.as_bytes())
                || topic::is_dead_letter(origin))
        {
            // Retries and dead letters outlive their original topic.
            brokers.extend(cluster.destinations());
        }
        let position = if is_delayed { number % brokers.len().max(1) } else { 0 };
        let broker = brokers
            .get(position)
            .ok_or_else(|| ScalingError::SoleTopics(vec![origin.to_owned()]))?;
        assigned.entry(broker.master.name.clone()).or_default().push(message);
    }
    Ok(assigned)
}
