//! Q6: an offset search by timestamp is consistent with the store timestamps in the queue.

use std::collections::BTreeMap;

use message::{MessageQueue, QueueOffset};

use crate::disk::NodeDisk;
use crate::history::{Asked, Boundary, Event, Question, Seen, What};
use crate::invariant::{Claim, Found, Invariant};
use crate::ledger::Fault;
use crate::world::World;

/// Checks invariant Q6; see [`CLAIM`].
#[derive(Debug, Default)]
pub(crate) struct SearchByTime {
    /// The observed messages of each queue, with their first and last observation times in ms of
    /// true time.
    seen: BTreeMap<MessageQueue, BTreeMap<QueueOffset, (Seen, u64, u64)>>,
    /// The highest minimum offset that was ever reported for each queue.
    begins: BTreeMap<MessageQueue, QueueOffset>,
    /// The timestamp searches, each with its event index and response time.
    asked: Vec<(usize, u64, Asked)>,
}

const CLAIM: Claim = Claim {
    id: "Q6",
    sentence: "A search by timestamp returns the LOWER or UPPER boundary between older and newer \
               messages, even outside the queue's time range, and a later timestamp never returns \
               a lower offset.",
    source: "RocketMQ #8736, #4890, #5752, #2661: results past the end, and off-by-one errors at \
             the bounds",
    limits: "Checked at the end of the run against the messages that clients read. Skips brokers \
             with a clock fault, and responses from before an excused loss. Replicated brokers are \
             checked only while the cluster is stable.",
};

/// For each offset of a queue, the store timestamp by the broker's clock and the true time of the
/// first observation, in ms.
type Stored = BTreeMap<QueueOffset, (u64, u64)>;

/// Describes a stored message that contradicts the search result, if there is one.
fn wrong(asked: &Asked, stored: &Stored, min: QueueOffset) -> Option<String> {
    let Question::Time(time_ms, boundary) = asked.question else { return None };
    let answer = asked.answer;
    stored.iter().find_map(|(offset, (stored_ms, seen_ms))| {
        let was_there = *seen_ms < asked.started_ms;
        let is_wrong = match boundary {
            // Every message below the result already existed, and must be older than the timestamp.
            Boundary::Lower if *offset < answer => *stored_ms >= time_ms,
            Boundary::Lower => was_there && *stored_ms < time_ms,
            Boundary::Upper if *offset < answer => *stored_ms > time_ms,
            Boundary::Upper if *offset == answer => answer > min && *stored_ms > time_ms,
            Boundary::Upper => was_there && *stored_ms <= time_ms,
        };
        is_wrong.then(|| format!("the message at {offset} was stored at {stored_ms} ms"))
    })
}

impl Invariant for SearchByTime {
    fn claim(&self) -> &'static Claim {
        &CLAIM
    }

    fn on_event(&mut self, _world: &World<'_>, event: &Event, _found: &mut Found) {
        for seen in event.what.seen() {
            if !self.seen.contains_key(&seen.queue) {
                self.seen.insert(seen.queue.clone(), BTreeMap::new());
            }
            let queue = self.seen.get_mut(&seen.queue).expect("the entry was just inserted");
            // A newer observation replaces a different earlier message at this offset, which was
            // lost.
            match queue.get_mut(&seen.offset) {
                Some((known, _, last_ms)) if known == seen => *last_ms = event.at_ms,
                _ => {
                    queue.insert(seen.offset, (seen.clone(), event.at_ms, event.at_ms));
                }
            }
        }
        if let Some(told) = event.what.bounds()
            && let Some(min) = told.min
        {
            let begins = self.begins.entry(told.queue.clone()).or_default();
            *begins = min.max(*begins);
        }
        if let What::Asked(asked) = &event.what
            && matches!(asked.question, Question::Time(..))
        {
            self.asked.push((event.index, event.at_ms, asked.clone()));
        }
    }

    fn when_quiet(&mut self, world: &World<'_>, _disks: &[NodeDisk], found: &mut Found) {
        let mut before: Vec<&(usize, u64, Asked)> = Vec::new();
        let stored = self.stored(world);
        for this in &self.asked {
            let (event, at_ms, asked) = this;
            let is_clock = |fault: &Fault| matches!(fault, Fault::Clock { .. });
            let is_lost =
                !world.owed_to_reader_of(&asked.queue, asked.started_ms, *at_ms).is_must();
            // A slave that responds instead of its master may lag.
            let is_one = world.is_one_copy(&asked.queue, (asked.started_ms, *at_ms));
            if is_lost || !is_one || world.has_struck(&asked.queue, is_clock) {
                continue;
            }
            let none = Stored::new();
            let stored = stored.get(&asked.queue).unwrap_or(&none);
            let min = stored.first_key_value().map_or(asked.answer, |(min, _)| *min);
            let wrong = wrong(asked, stored, min);
            found.check(wrong.is_none(), [*event], || {
                let told = format!(
                    "the search {:?} in {} returned offset {}",
                    asked.question, asked.queue, asked.answer
                );
                format!("{told}, but {}", wrong.unwrap_or_default())
            });
            let falls = before.iter().find(|earlier| falls(earlier, asked));
            let events = falls.map(|earlier| earlier.0).into_iter().chain([*event]);
            found.check(falls.is_none(), events, || {
                format!(
                    "the search {:?} in {} returned a lower offset than an earlier timestamp",
                    asked.question, asked.queue
                )
            });
            before.push(this);
        }
    }
}

impl SearchByTime {
    /// Returns the observed messages that must still exist and were never below their queue's
    /// minimum offset.
    fn stored(&self, world: &World<'_>) -> BTreeMap<&MessageQueue, Stored> {
        let mut stored: BTreeMap<&MessageQueue, Stored> = BTreeMap::new();
        for (queue, places) in &self.seen {
            let begins = self.begins.get(queue).copied().unwrap_or_default();
            let is_there = |(at, (seen, _, last_ms)): &(&QueueOffset, &(Seen, u64, u64))| {
                **at >= begins && world.owed_to_reader(seen, *last_ms).is_must()
            };
            let there = places.iter().filter(is_there);
            let times = there.map(|(at, (seen, ms, _))| (*at, (seen.store_timestamp, *ms)));
            stored.insert(queue, times.collect());
        }
        stored
    }
}

/// Returns true if `earlier` completed before `asked` started, and returned a higher offset for an
/// equal or earlier timestamp.
fn falls((_, at_ms, earlier): &(usize, u64, Asked), asked: &Asked) -> bool {
    let (Question::Time(first_ms, first), Question::Time(then_ms, then)) =
        (earlier.question, asked.question)
    else {
        return false;
    };
    earlier.queue == asked.queue
        && first == then
        && *at_ms < asked.started_ms
        && first_ms <= then_ms
        && earlier.answer > asked.answer
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Seen;
    use crate::identity::Identity;
    use crate::promise::Flush;
    use crate::testing::{Run, queue, seen};

    /// Returns a run in which a reader has seen offsets 0 to 3, stored at 10, 20, 20 and 30 ms.
    fn read() -> Run {
        let mut run = Run::new(SearchByTime::default(), Flush::Sync);
        let stored = (0..).zip([10, 20, 20, 30]);
        let seen = stored.map(|(offset, store_timestamp)| Seen {
            store_timestamp,
            ..seen(Identity::new(1, offset as u32, 0), offset)
        });
        run.event(What::ReadBack { queue: queue(), seen: seen.collect() });
        run
    }

    fn ask(run: &mut Run, (time_ms, boundary): (u64, Boundary), answer: u64) -> usize {
        run.pass(1);
        let (started_ms, question) = (run.now_ms(), Question::Time(time_ms, boundary));
        run.event(What::Asked(Asked {
            started_ms,
            queue: queue(),
            question,
            answer: QueueOffset(answer),
        }))
    }

    #[test]
    fn correct_results_pass() {
        use Boundary::{Lower, Upper};
        let mut run = read();
        for (time_ms, lower, upper) in
            [(0, 0, 0), (10, 0, 0), (15, 1, 0), (20, 1, 2), (25, 3, 2), (30, 3, 3), (99, 4, 3)]
        {
            ask(&mut run, (time_ms, Lower), lower);
            ask(&mut run, (time_ms, Upper), upper);
        }
        run.quiet(&[]);
        run.assert_green();
    }

    #[test]
    fn message_stored_after_the_search_is_ignored() {
        let mut run = read();
        ask(&mut run, (99, Boundary::Lower), 4);
        let late = Seen { store_timestamp: 50, ..seen(Identity::new(1, 4, 0), 4) };
        run.deliver(late);
        run.quiet(&[]);
        run.assert_green();
    }

    #[test]
    fn wrong_results_fail() {
        use Boundary::{Lower, Upper};
        for (time_ms, boundary, answer) in [
            (20, Lower, 2),
            (20, Lower, 0),
            (99, Lower, 3),
            (0, Lower, 1),
            (20, Upper, 1),
            (20, Upper, 3),
            (99, Upper, 2),
            (0, Upper, 1),
        ] {
            let mut run = read();
            let event = ask(&mut run, (time_ms, boundary), answer);
            run.quiet(&[]);
            run.assert_red(&[event]);
        }
    }

    #[test]
    fn later_timestamp_with_a_lower_offset_fails() {
        let mut run = Run::new(SearchByTime::default(), Flush::Sync);
        let first = ask(&mut run, (20, Boundary::Lower), 5);
        let second = ask(&mut run, (30, Boundary::Lower), 4);
        run.quiet(&[]);
        run.assert_red(&[first, second]);
    }

    #[test]
    fn clock_fault_skips_the_check() {
        let mut run = read();
        run.fault(Fault::Clock { off_by_ms: -5 });
        ask(&mut run, (20, Boundary::Lower), 3);
        run.quiet(&[]);
        run.assert_no_violation();
    }
}
