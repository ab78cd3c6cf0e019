//! Table pushes to and from replicas of release 56f54c8, which do not apply state records.
//!
//! Delete this module in the first release that drops rolling upgrades from 56f54c8.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use runtime::Monotonic;

use crate::config::{Table, Tables};
use crate::frame::{self, Frame, Writer};
use crate::node::Shared;

/// The minimum interval between two transfers of the consumer offsets.
const OFFSETS_INTERVAL: Duration = Duration::from_millis(200);

/// The tables that a leader has pushed on one connection.
#[derive(Default)]
pub(crate) struct TablePush {
    versions: [Option<u64>; Table::ALL.len()],
    /// Tables that must follow the messages they refer to, with the end offset of those messages.
    deferred: Vec<(u64, Frame)>,
    due_at: Option<Monotonic>,
}

impl TablePush {
    /// Sends the tables that precede a batch. The batch must already have been read, because a
    /// topic is created before its first message is stored.
    pub(crate) async fn before_batch(&mut self, ha: &Shared, to: &mut Writer) -> io::Result<()> {
        for table in [Table::Topics, Table::Groups] {
            if let Some(frame) = self.frame_if_changed(ha, table) {
                frame::write(to, &frame).await?;
            }
        }
        Ok(())
    }

    /// Sends the tables that refer to messages before offset `sent`.
    pub(crate) async fn after_batch(
        &mut self,
        ha: &Shared,
        to: &mut Writer,
        sent: u64,
    ) -> io::Result<()> {
        let now = ha.handles.clock.monotonic();
        if self.deferred.is_empty() && Some(now) >= self.due_at {
            for table in [Table::Offsets, Table::Delays, Table::Checks, Table::Deletions] {
                let frame = self.frame_if_changed(ha, table);
                self.deferred.extend(frame.map(|frame| (ha.store.appended().reached(), frame)));
            }
            self.due_at = Some(now + OFFSETS_INTERVAL);
        }
        while let Some((_, frame)) = self.deferred.pop_if(|(end, _)| sent >= *end) {
            frame::write(to, &frame).await?;
        }
        Ok(())
    }

    fn frame_if_changed(&mut self, ha: &Shared, table: Table) -> Option<Frame> {
        let version = ha.tables.version(table);
        (self.versions[table as usize].replace(version) != Some(version))
            .then(|| Frame::Table { table: table as u8, text: ha.tables.text(table) })
    }
}

/// Applies a pushed table. `has_offsets` records whether this connection has delivered offsets.
pub(crate) async fn apply_table(
    tables: &dyn Tables,
    table: u8,
    text: Bytes,
    has_offsets: &mut bool,
) -> Result<(), String> {
    let Some(&table) = Table::ALL.get(usize::from(table)) else { return Ok(()) };
    tables.take(table, text).await?;
    if table == Table::Offsets && !std::mem::replace(has_offsets, true) {
        // The saved offsets may be arbitrarily old after an outage or a restore. If this replica
        // crashed and then became the leader, it would use them.
        tables.flush_offsets();
    }
    Ok(())
}
