//! D16: a broker loses no valid message silently, even beyond the fault budget.

use super::corruption_is_reported::reported;
use crate::prelude::*;

/// Checks invariant D16; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "D16",
    sentence: "The final read returns every acknowledged message that is valid on the leader's \
               disk, unless quarantine.json reports its record.",
    source: "docs/start/guarantees.md: corruption is reported, and affects only the corrupt \
             messages",
    limits: "Covers plain messages that the leader does not list as expired or released, \
             which D13 checks.",
};

fn when_quiet(world: &World<'_>, disks: &[NodeDisk], found: &mut Found) {
    for event in world.history.events() {
        let What::ReadBack { queue, seen } = &event.what else { continue };
        let leader = world.served_by(queue, event.at_ms).map(|replica| &replica.node);
        let Some(disk) = disks.iter().find(|disk| Some(&disk.node) == leader) else { continue };
        let first = disk.deleted.get(&crate::world::key_of(queue)).copied().unwrap_or(0);
        let log_start = world.released_to(&disk.node, event.at_ms);
        for sent in world.history.all_sent() {
            let placed = sent.placed().filter(|placed| placed.queue == *queue);
            let Some(address) = placed.and_then(|placed| placed.address()) else { continue };
            let is_hidden = !seen.iter().any(|it| it.id == Some(sent.id))
                && address.0 >= log_start
                && disk.record_at(address.0).is_some_and(|it| {
                    it.is_sound() && it.id == Some(sent.id) && it.queue_offset >= first
                })
                && !reported(disk).iter().any(|(from, to)| (*from..*to).contains(&address.0));
            found.check(!is_hidden, [sent.started, event.index], || {
                format!(
                    "{} is valid at {address} on {}, but the final read lacks it",
                    sent.id, disk.node
                )
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{LOG, Run, changed, image, queue};

    #[test]
    fn only_a_corrupt_message_may_be_missing() {
        for flip in [0, 1] {
            let mut run = Run::new(CHECK, Flush::Sync);
            let id = run.send(0, 0);
            run.event(What::ReadBack { queue: queue(), seen: Vec::new() });
            run.quiet(&[changed(image(&[id]), LOG, |bytes| bytes[88] ^= flip)]);
            assert_eq!(run.has_violation(), flip == 0);
        }
    }
}
