//! Q7: the status of a pull response is consistent with the queue bounds in that response.

use crate::history::{Pull, PullStatus};
use crate::prelude::*;

/// Checks invariant Q7; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_event, when_quiet, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "Q7",
    sentence: "A pull's status matches the queue bounds in the same response: an illegal offset is \
               outside them and is redirected into them, and a found or unmatched pull is inside \
               them and advances.",
    source: "RocketMQ #1825, #2181, #3503",
    limits: "Covers pulls outside consumer groups. Just after startup, a broker may not know its \
             queue bounds, and then rejects pulls without reporting any. A slave may lag its \
             master, so it may report no new messages for an offset beyond its end. A lost tail \
             redirects a pull to the end that C11 checks.",
};

/// Returns the inconsistency in a pull response, if any. `may_lack` is true if a slave may have
/// sent the response.
fn wrong(pull: &Pull, may_lack: bool) -> Option<&'static str> {
    let (from, next, min, max) = (pull.from, pull.next, pull.min, pull.max);
    let is_within = min <= from && from < max;
    match pull.status {
        PullStatus::Found if pull.seen.is_empty() => {
            Some("the status is Found, but there are no messages")
        }
        PullStatus::Found | PullStatus::NoMatch if !is_within => {
            Some("the offset is outside the queue, but the status reports messages")
        }
        PullStatus::Found | PullStatus::NoMatch if next <= from || next > max => {
            Some("the next offset does not advance or is outside the queue")
        }
        PullStatus::NotFound if next != from => {
            Some("no message was found, but the next offset changed")
        }
        PullStatus::NotFound if may_lack && from > max => None,
        PullStatus::NotFound if from != max => {
            Some("no message was found, but the offset is not the end of the queue")
        }
        PullStatus::Illegal if min <= from && from <= max => {
            Some("the offset is reported as illegal, but is inside the queue")
        }
        PullStatus::Illegal if next < min || next > max => {
            Some("the suggested offset is not in the queue")
        }
        PullStatus::Illegal if from < min && next != min => {
            Some("the offset is too small, but was not redirected to the minimum")
        }
        _ => None,
    }
}

/// Returns true if the response moves the reader back within the queue.
fn is_rewind(pull: &Pull) -> bool {
    pull.status == PullStatus::Illegal
        && (pull.min..pull.from).contains(&pull.next)
        && pull.from <= pull.max
}

/// Returns true if `rewind` leads to the offset of the queue's last accepted pull before `event`.
fn returns_to_last_pull(world: &World<'_>, event: &Event, rewind: &Pull) -> bool {
    let mut earlier = world.history.events()[..event.index].iter().rev();
    let last = earlier.find_map(|earlier| match &earlier.what {
        What::Pulled(pull) if pull.queue == rewind.queue => {
            (pull.status != PullStatus::Illegal && pull.from <= pull.max).then_some(pull.from)
        }
        _ => None,
    });
    last == Some(rewind.next)
}

/// Checks the rewinds last, because a leader responds before it has recorded its lost tail.
fn when_quiet(world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
    for event in world.history.events() {
        if let What::Pulled(pull @ Pull { queue, from, next, min, .. }) = &event.what
            && is_rewind(pull)
        {
            // A follower remembers a reader's last valid pull, but cannot record it in the log.
            let is_unrecorded = next == min
                || world.copies_of(queue).len() > 1 && returns_to_last_pull(world, event, pull);
            let is_target =
                world.ledger.lost_tails.is_target(queue, next.0, is_unrecorded, event.at_ms);
            found.check(is_target, [event.index], || {
                format!("a pull of {queue} was moved from offset {from} to {next}, where no lost tail began")
            });
        }
    }
}

fn on_event(world: &World<'_>, event: &Event, found: &mut Found) {
    let What::Pulled(pull) = &event.what else { return };
    if is_rewind(pull) {
        return;
    }
    let wrong = wrong(pull, world.copies_of(&pull.queue).len() > 1);
    found.check(wrong.is_none(), [event.index], || {
        let (from, next, min, max) = (pull.from, pull.next, pull.min, pull.max);
        let said = format!("{:?}, next {next}, min {min}, max {max}", pull.status);
        format!(
            "a pull of {} from offset {from} returned {said}: {}",
            pull.queue,
            wrong.unwrap_or("")
        )
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Seen;
    use crate::testing::{Run, pull, seen};
    use PullStatus::{Found as Got, Illegal, NoMatch, NotFound};
    use message::QueueOffset;

    fn told(run: &mut Run, status: PullStatus, from: u64, next: u64) -> usize {
        let (min, max) = (QueueOffset(2), QueueOffset(5));
        let next = QueueOffset(next);
        let seen: Vec<Seen> = match status {
            Got => vec![seen(Identity::new(1, 0, 0), from)],
            _ => vec![],
        };
        run.event(What::Pulled(Pull { status, next, min, max, seen, ..pull(from) }))
    }

    #[test]
    fn consistent_responses_pass() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let truths =
            [(Got, 2, 3), (NoMatch, 3, 5), (NotFound, 5, 5), (Illegal, 0, 2), (Illegal, 9, 5)];
        for (status, from, next) in truths {
            told(&mut run, status, from, next);
        }
        run.assert_green();
    }

    #[test]
    fn each_inconsistent_response_fails() {
        for (status, from, next) in [
            (Got, 1, 3),
            (Got, 5, 6),
            (Got, 3, 3),
            (NoMatch, 3, 6),
            (NotFound, 4, 4),
            (NotFound, 9, 9),
            (NotFound, 5, 0),
            (Illegal, 3, 2),
            (Illegal, 5, 2),
            (Illegal, 9, 0),
            (Illegal, 9, 6),
            (Illegal, 0, 5),
        ] {
            let mut run = Run::new(CHECK, Flush::Sync);
            let event = told(&mut run, status, from, next);
            run.quiet(&[]);
            run.assert_red(&[event]);
        }
    }

    #[test]
    fn a_rewind_must_end_at_the_recorded_end_of_the_queue() {
        for next in 2..5 {
            let mut run = Run::new(CHECK, Flush::Async);
            told(&mut run, Illegal, 5, next);
            run.write("n", &crate::testing::lost_tail_disk(3).image);
            run.quiet(&[]);
            assert_eq!(run.has_violation(), next != 3);
        }
    }

    #[test]
    fn a_follower_may_rewind_to_the_last_accepted_pull() {
        for last in [3, 4] {
            let mut run = Run::elected(CHECK);
            run.write("n", &crate::testing::lost_tail_disk(3).image);
            told(&mut run, Got, last, 5);
            told(&mut run, Illegal, 5, 4);
            run.quiet(&[]);
            assert_eq!(run.has_violation(), last != 4);
        }
    }

    #[test]
    fn slave_may_report_not_found_only_beyond_its_end() {
        let (min, max) = (QueueOffset(2), QueueOffset(5));
        let said = |status, at| Pull { status, next: QueueOffset(at), min, max, ..pull(at) };
        assert_eq!(wrong(&said(NotFound, 9), true), None);
        assert!(wrong(&said(NotFound, 9), false).is_some());
        assert!(wrong(&said(NotFound, 4), true).is_some());
    }
}
