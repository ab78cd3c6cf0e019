//! C10: each consumer receives only its own tags, even if its group has mixed subscriptions.

use std::collections::BTreeMap;

use crate::prelude::*;

/// Checks invariant C10; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct MixedSubscriptions {
    /// The subscribed tags and the index of the join event, by consumer.
    wants: BTreeMap<String, (Option<Vec<String>>, usize)>,
}

const CLAIM: Claim = Claim {
    id: "C10",
    sentence: "If the consumers of a group subscribe to different tags, each consumer receives \
               only messages with its own tags.",
    source: "RocketMQ: the newest heartbeat sets the filter for the whole group",
    limits: "C12 checks that a group with different filters skips no message. LIVE checks that the \
             group reaches the end of its queues.",
};

impl Invariant for MixedSubscriptions {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, world: &World<'_>, event: &Event, found: &mut Found) {
        match &event.what {
            What::JoinedLate { consumer, tags, .. } => {
                self.wants.insert(consumer.clone(), (tags.clone(), event.index));
            }
            What::Delivered { consumer, seen, .. } => {
                let Some((wanted, joined)) = self.wants.get(consumer) else { return };
                let Some(sent) = seen.id.and_then(|id| world.history.sent(id)) else { return };
                let is_wanted = match (wanted, &sent.tag) {
                    (None, _) => true,
                    (Some(wanted), Some(tag)) => wanted.contains(tag),
                    (Some(_), None) => false,
                };
                found.check(is_wanted, [*joined, event.index], || {
                    format!(
                        "{consumer} subscribes to {wanted:?}, but received {} with tag {:?}",
                        sent.id, sent.tag
                    )
                });
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Run, seen};

    /// Returns a run in which a consumer that subscribes to `tag` receives a message with tag `x`.
    fn gets(tag: &str) -> (Run, usize, usize) {
        let mut run = Run::new(MixedSubscriptions::default(), Flush::Sync);
        let joined = run.event(What::JoinedLate {
            group: "g".to_owned(),
            consumer: "c".to_owned(),
            tags: Some(vec![tag.to_owned()]),
        });
        let id = run.send(0, 0);
        let event = run.deliver(seen(id, 0));
        (run, joined, event)
    }

    #[test]
    fn subscribed_tag_passes_and_other_tag_fails() {
        gets("x").0.assert_green();
        let (run, joined, event) = gets("w");
        run.assert_red(&[joined, event]);
    }
}
