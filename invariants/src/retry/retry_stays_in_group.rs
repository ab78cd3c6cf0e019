//! R5: a retry is delivered only to the group that failed on the message.

use super::{DEAD, RETRY};
use crate::prelude::*;

/// Checks invariant R5; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_event, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "R5",
    sentence: "A group receives only the retries of its own failures, and no dead letters.",
    source: "internals.md §11.1: one retry topic for each group",
    limits: "No workload subscribes to a dead-letter topic.",
};

fn on_event(world: &World<'_>, event: &Event, found: &mut Found) {
    let What::Delivered { group, seen, .. } = &event.what else { return };
    let topic = &seen.queue.topic;
    let sent = seen.id.and_then(|id| world.history.sent(id));
    let is_own = topic.strip_prefix(RETRY).is_none_or(|owner| owner == group)
        || sent.is_some_and(|sent| *topic == message::topic::pop_retry(group, &sent.topic));
    found.check(is_own && !topic.starts_with(DEAD), [event.index], || {
        format!("{group} received {:?} from {topic}", seen.id)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Seen;
    use crate::testing::{Run, queue, seen};

    fn from(topic: &str) -> (Run, usize) {
        let mut run = Run::new(CHECK, Flush::Sync);
        let id = run.send(0, 0);
        let queue = message::MessageQueue { topic: topic.into(), ..queue() };
        let event = run.deliver(Seen { queue, ..seen(id, 0) });
        (run, event)
    }

    #[test]
    fn retry_of_the_same_group_passes() {
        from("%RETRY%g").0.assert_green();
        from("t").0.assert_green();
    }

    #[test]
    fn retry_of_another_group_or_dead_letter_fails() {
        for topic in ["%RETRY%gg", "%DLQ%g"] {
            let (run, event) = from(topic);
            run.assert_red(&[event]);
        }
    }
}
