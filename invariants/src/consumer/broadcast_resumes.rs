//! C5: a broadcast consumer resumes from its locally persisted offsets.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::prelude::*;

/// Checks invariant C5; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct BroadcastResumes {
    /// The last persisted offset and its event index, by consumer and queue.
    written: BTreeMap<(String, MessageQueue), (QueueOffset, usize)>,
}

const CLAIM: Claim = Claim {
    id: "C5",
    sentence: "A restarted broadcast consumer resumes each queue at or after its locally persisted \
               offset, regardless of how it exited.",
    source: "RocketMQ's clients: a broadcast consumer stores its offsets in offsets.json",
    limits: "A legal truncation can shorten the queue. C3 checks that each consumer receives \
             every message, by treating it as its own group. A lost tail moves a consumer to the \
             end that C11 checks.",
};

impl Invariant for BroadcastResumes {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_response(&mut self, model: &Model<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::WrittenDown { group, queue, offset } => {
                self.written.insert((group.clone(), queue.clone()), (*offset, event.index));
            }
            What::Rewound { group, queue, to, .. } => {
                let Some((offset, written)) = self.written.get(&(group.clone(), queue.clone()))
                else {
                    return;
                };
                if model.keeps_reads(&queue.broker_name, (0, event.at_ms)) {
                    let log = model.log(&queue.broker_name);
                    let is_valid = to >= offset || log.is_rewind_target(queue, to.0, event.at_ms);
                    found.check(is_valid, [*written, event.index], || {
                        format!(
                            "{group} had persisted offset {offset} of {queue}, but resumed at {to}"
                        )
                    });
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, queue};

    fn begins_again(loss: Option<Fault>, to: u64) -> (Run, [usize; 2]) {
        let mut run = Run::new(BroadcastResumes::default(), Flush::Async);
        let (group, offset) = ("g-member-0".to_owned(), QueueOffset(5));
        let written = run.event(What::WrittenDown { group: group.clone(), queue: queue(), offset });
        loss.into_iter().for_each(|fault| run.fault(fault));
        let (consumer, to) = ("g-member-0.1.0".to_owned(), QueueOffset(to));
        let begins = run.event(What::Rewound { group, consumer, queue: queue(), to });
        (run, [written, begins])
    }

    #[test]
    fn resuming_at_the_persisted_offset_or_after_a_lost_tail_passes() {
        begins_again(None, 5).0.assert_green();
        begins_again(Some(Fault::ProcessKill), 6).0.assert_green();
        begins_again(Some(Fault::DiskLost), 2).0.assert_no_violation();
    }

    #[test]
    fn resuming_before_the_persisted_offset_fails() {
        let (run, events) = begins_again(Some(Fault::ProcessKill), 4);
        run.assert_red(&events);
    }
}
