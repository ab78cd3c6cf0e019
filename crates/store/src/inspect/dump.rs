//! Dumps records sequentially from the log or from one queue.

use message::record::{Checksum, View};
use runtime::Disk;

use super::error::InspectError;
use super::survey::Survey;
use super::walk::{Step, Walk};
use super::window::Window;
use crate::consume_queue::Entry;
use crate::layout::ENTRY_LEN;

const CHECKSUM_MISMATCH: &str = "record checksum mismatch: a field or a property is corrupt";

/// Selects the records to dump. Each field that is set narrows the selection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DumpRequest {
    /// The topic to dump. State records are dumped only if this names their topic.
    pub topic: Option<String>,
    /// The queue id to dump. If `topic` is also set, records are read through the ConsumeQueue.
    pub queue: Option<u32>,
    /// The first queue offset to dump.
    pub from: Option<u64>,
    /// The queue offset at which to stop (exclusive).
    pub to: Option<u64>,
    /// The log offset to start at. It must be the start of a record.
    pub offset: Option<u64>,
}

/// An item produced by a dump.
#[derive(Debug)]
pub enum Dumped<'a> {
    /// A record.
    Record(&'a View<'a>),
    /// A location without a valid record, because the log or a queue entry is corrupt.
    Bad {
        /// The offset in the log.
        offset: u64,
        /// A description of the problem.
        why: String,
    },
}

/// A callback that receives the items of a dump. It returns false to stop the dump.
pub type Sink<'a> = &'a mut (dyn FnMut(Dumped<'_>) -> bool + Send);

/// Passes the requested records to `sink`, in log order or queue order.
///
/// # Errors
/// Returns an [`InspectError`] if the queue does not exist or no record starts at the offset.
pub async fn dump(
    disk: &Disk,
    survey: &Survey,
    request: &DumpRequest,
    sink: Sink<'_>,
) -> Result<(), InspectError> {
    if let (Some(topic), Some(queue_id), None) = (&request.topic, request.queue, request.offset) {
        return dump_queue(disk, survey, (topic, queue_id), request, sink).await;
    }
    let mut walk = Walk::new(disk, &survey.log, request.offset.unwrap_or(0));
    if let Some(offset) = request.offset
        && walk.record_at(offset).await.is_err()
    {
        let walk = Walk::new(disk, &survey.log, offset);
        return Err(InspectError::NoRecord { offset, next: walk.search(offset).await.0 });
    }
    loop {
        let at = walk.at();
        let goes_on = match walk.step().await {
            Step::End => return Ok(()),
            Step::Blank => true,
            Step::Record(record) => match View::parse(&record) {
                Ok(view) if view.checksum(&record) == Checksum::Mismatch => {
                    sink(Dumped::Bad { offset: at, why: CHECKSUM_MISMATCH.into() })
                }
                Ok(view) if request.wants(&view) => sink(Dumped::Record(&view)),
                Ok(_) => true,
                Err(error) => sink(Dumped::Bad { offset: at, why: error.to_string() }),
            },
            Step::Bad(bad) => match (bad.next, bad.residue) {
                (None, None) => return Ok(()),
                (Some(next), _) => {
                    let why = format!("{}; the next record is at {next}", bad.cause);
                    sink(Dumped::Bad { offset: at, why })
                }
                (None, Some(_)) => {
                    let why = format!("{}; no record follows", bad.cause);
                    sink(Dumped::Bad { offset: at, why })
                }
            },
        };
        if !goes_on {
            return Ok(());
        }
    }
}

async fn dump_queue(
    disk: &Disk,
    survey: &Survey,
    (topic, queue_id): (&str, u32),
    request: &DumpRequest,
    sink: Sink<'_>,
) -> Result<(), InspectError> {
    let is_asked = |topic_: &str, id: u32| topic_ == topic && id == queue_id;
    let Some(queue) = survey.queues.iter().find(|queue| is_asked(&queue.topic, queue.queue_id))
    else {
        return Err(InspectError::NoQueue { topic: topic.into(), queue_id });
    };
    let mut walk = Walk::new(disk, &survey.log, 0);
    for segment in &queue.segments {
        let failed = |error| InspectError::disk(&segment.path, error);
        let mut window = Window::open(disk, &segment.path).await.map_err(failed)?;
        let first = segment.base / ENTRY_LEN;
        let from = request.from.unwrap_or(0).max(first);
        let to = request.to.unwrap_or(u64::MAX).min(first + window.len() / ENTRY_LEN);
        for queue_offset in from..to {
            let bytes =
                window.get((queue_offset - first) * ENTRY_LEN, ENTRY_LEN).map_err(failed)?;
            let Some(entry) = bytes.first_chunk().and_then(Entry::decode) else {
                return Ok(());
            };
            // Skip fillers and entries whose records retention has deleted.
            let is_gone = entry.is_filler() || entry.physical < walk.start();
            if !is_gone && !show(&mut walk, queue_offset, entry.physical, sink).await {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Passes the record at `offset`, which should have `queue_offset`, to `sink`. Returns false if the
/// sink stops the dump.
async fn show(walk: &mut Walk<'_>, queue_offset: u64, offset: u64, sink: Sink<'_>) -> bool {
    let why = match walk.record_at(offset).await {
        Ok(record) => match View::parse(&record) {
            Ok(view) if view.checksum(&record) == Checksum::Mismatch => CHECKSUM_MISMATCH.into(),
            Ok(view) if view.queue_offset.0 == queue_offset => return sink(Dumped::Record(&view)),
            Ok(view) => {
                format!("the record has queue offset {}, not {queue_offset}", view.queue_offset)
            }
            Err(error) => error.to_string(),
        },
        Err(cause) => cause.to_string(),
    };
    sink(Dumped::Bad { offset, why: format!("queue offset {queue_offset}: {why}") })
}

impl DumpRequest {
    fn wants(&self, view: &View<'_>) -> bool {
        let queue_offset = view.queue_offset.0;
        self.topic.as_ref().map_or(view.topic != message::topic::STATE, |topic| topic == view.topic)
            && self.queue.is_none_or(|queue| queue == view.queue_id)
            && queue_offset >= self.from.unwrap_or(0)
            && queue_offset < self.to.unwrap_or(u64::MAX)
    }
}
