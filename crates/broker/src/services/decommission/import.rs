//! Stores the messages that a retiring broker has exported.

use std::net::SocketAddr;

use message::record::Checksum;
use message::{permission, property, topic};
use protocol::ResponseCode;
use protocol::body::MovedMessage;
use state::topics;
use store::{Append, QueueHandle};

use super::service::{Decommission, is_copied};
use crate::base::Refusal;
use crate::base::properties::text_of;
use crate::commit::append::{self, copy_of};
use crate::commit::{Exemption, Written, ack};
use crate::services::admission;
use crate::services::delay::{self, Due};

impl Decommission {
    /// Stores the first messages of `batch`, and returns their number once they are fsynced and
    /// replicated.
    pub(crate) async fn import(
        &self,
        batch: &[MovedMessage],
        store_host: SocketAddr,
    ) -> Result<usize, Refusal> {
        self.writer.check_open()?;
        ack::require_slave(self, "accepts no moved message")?;
        if let Some(cause) = self.store.disk_full() {
            return Err(Refusal::unavailable(format!("the disk is full: {cause}")));
        }
        // Otherwise every retry would add duplicates while replication is stalled.
        self.wait_until_durable().await?;
        let mut stored = 0;
        for message in batch {
            match self.store_copy(message, store_host).await {
                Ok(()) => stored += 1,
                Err(refusal) if stored == 0 => return Err(refusal),
                Err(_) => break,
            }
        }
        self.wait_until_durable().await.map(|()| stored)
    }

    async fn wait_until_durable(&self) -> Result<(), Refusal> {
        let written = Written::up_to(self.store.appended().reached());
        self.store.flush().await.map_err(Refusal::system)?;
        match written.wait_for_code(self).await? {
            ResponseCode::SUCCESS => Ok(()),
            code => Err(Refusal::new(code, "no slave has confirmed the broker's latest messages")),
        }
    }

    async fn store_copy(
        &self,
        message: &MovedMessage,
        store_host: SocketAddr,
    ) -> Result<(), Refusal> {
        let view = message.view();
        if !view.crc_holds() || view.checksum(message.record()) == Checksum::Mismatch {
            return Err(illegal("a moved message is corrupt"));
        }
        let mut properties = view.properties.to_vec();
        let queue = match message.due_ms() {
            Some(due_ms) => {
                let name = text_of(&view, property::REAL_TOPIC).unwrap_or_default();
                admission::check_name(name)?;
                let queue_id = text_of(&view, property::REAL_QID).and_then(|id| id.parse().ok());
                let queue_id = self.destination(name, queue_id.unwrap_or(0)).await?.queue_id();
                delay::park(Due::At(due_ms), (name, queue_id), &mut properties);
                self.store.queue(topic::TIMER, 0)
            }
            None if is_copied(view.topic) => self.destination(view.topic, view.queue_id).await?,
            None => return Err(illegal("only delayed messages and dead letters can be moved")),
        };
        let properties = [&properties[..]];
        let copy = Append { store_host, ..copy_of(&view, &queue, &properties) };
        append::write(&self.writer, &[copy], |_| ())
            .await?
            .accept_uncommitted(Exemption::LaterReceipt);
        Ok(())
    }

    /// Returns the readable queue that corresponds to another broker's queue. Creates a missing
    /// retry or dead-letter topic.
    async fn destination(&self, name: &str, queue_id: u32) -> Result<QueueHandle, Refusal> {
        topic::validate(name).map_err(|error| illegal(&error.to_string()))?;
        if let Some(group) =
            name.strip_prefix(topic::RETRY_PREFIX).and_then(|it| self.tables.group(it))
        {
            self.tables.retry_topic(&group, false).await?;
        }
        let is_implicit = topic::is_retry(name) || is_copied(name);
        let created =
            is_implicit.then(|| topics::plain(name, 1, permission::READ | permission::WRITE));
        let config = self.tables.topic_or(name, |_| created).await?;
        let config = config.ok_or_else(|| admission::unknown_topic(name))?;
        let count = config.read_queue_nums.min(config.write_queue_nums).max(1);
        Ok(self.store.queue(name, queue_id % count))
    }
}

fn illegal(remark: &str) -> Refusal {
    Refusal::new(ResponseCode::MESSAGE_ILLEGAL, remark)
}
