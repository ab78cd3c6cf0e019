//! The messages that an application has sent and received, and the checks of their delivery.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

const ORDERED: &str = "ORDERED";
const ROLLED_BACK: &str = "ROLLED_BACK";
/// The kinds of messages and the number of keys in `Application.java`.
const KINDS: [&str; 7] =
    ["PLAIN", "RETRIED", ORDERED, "DELAYED", "COMMITTED", "CHECKED", ROLLED_BACK];
const KEYS: u64 = 3;

/// A message's kind and number.
pub(super) type Message = (&'static str, u64);

#[derive(Default)]
pub(super) struct History {
    acknowledged: BTreeSet<Message>,
    received: BTreeSet<Message>,
    /// The lines that report a failed send.
    pub(super) failures: Vec<String>,
}

impl History {
    /// Parses an application's output. Fails if a key's messages first arrived out of order, or if
    /// a rolled-back message arrived. Any message may arrive again.
    pub(super) fn parse(output: &str) -> Result<Self> {
        let mut history = Self::default();
        let mut newest_of_key = BTreeMap::new();
        for line in output.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')) {
            match parse_event(line) {
                Some(("acknowledged", message)) => {
                    history.acknowledged.insert(message);
                }
                Some(("received", (kind, number))) => {
                    ensure!(kind != ROLLED_BACK, "the rolled-back message {number} arrived");
                    if history.received.insert((kind, number))
                        && kind == ORDERED
                        && let Some(newest) = newest_of_key.insert(number % KEYS, number)
                    {
                        ensure!(
                            newest < number,
                            "the ordered message {number} arrived after {newest}"
                        );
                    }
                }
                Some(("failed", _)) => history.failures.push(line.to_owned()),
                _ => {}
            }
        }
        Ok(history)
    }

    /// Fails unless a message of every kind was acknowledged after `earlier`.
    pub(super) fn check_progress(&self, earlier: &Self) -> Result<()> {
        for kind in KINDS {
            let failure = self.failures.last();
            ensure!(self.count(kind) > earlier.count(kind), "no {kind} send succeeds: {failure:?}");
        }
        Ok(())
    }

    /// Fails unless every message that was acknowledged in `earlier` has arrived.
    pub(super) fn check_delivery(&self, earlier: &Self) -> Result<()> {
        let missing = earlier.acknowledged.difference(&self.received);
        let missing = Vec::from_iter(missing.filter(|(kind, _)| *kind != ROLLED_BACK));
        ensure!(missing.is_empty(), "acknowledged messages have not arrived: {missing:?}");
        Ok(())
    }

    /// Returns the messages that were acknowledged after `earlier`.
    pub(super) fn acknowledged_since(&self, earlier: &Self) -> Vec<Message> {
        self.acknowledged.difference(&earlier.acknowledged).copied().collect()
    }

    /// Returns the history without the acknowledgements of the `lost` messages.
    pub(super) fn without(mut self, lost: &[Message]) -> Self {
        self.acknowledged.retain(|message| !lost.contains(message));
        self
    }

    /// Returns the bodies of the acknowledged ordered messages.
    pub(super) fn ordered_bodies(&self) -> Vec<String> {
        let ordered = self.acknowledged.iter().filter(|(kind, _)| *kind == ORDERED);
        ordered.map(|(kind, number)| format!("{kind} {number}")).collect()
    }

    pub(super) fn summary(&self) -> String {
        format!("{} acknowledged and {} failed sends", self.acknowledged.len(), self.failures.len())
    }

    fn count(&self, kind: &str) -> usize {
        self.acknowledged.iter().filter(|(other, _)| *other == kind).count()
    }
}

fn parse_event(line: &str) -> Option<(&str, Message)> {
    let mut words = line.split(' ');
    let event = words.next()?;
    let name = words.next()?;
    let kind = KINDS.into_iter().find(|kind| *kind == name)?;
    Some((event, (kind, words.next()?.parse().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_message_is_reported() {
        let sent = History::parse("acknowledged DELAYED 1\nacknowledged ROLLED_BACK 1\n").unwrap();
        let check = |output| History::parse(output).unwrap().check_delivery(&sent);
        assert!(check("received DELAYED 1\n").is_ok());
        assert!(check("received PLAIN 1\n").is_err());
        assert!(check("received DELAYED 1").is_err(), "the number may be incomplete");
    }

    #[test]
    fn a_key_may_repeat_but_not_reorder_its_messages() {
        let parse = |numbers: [u64; 4]| {
            History::parse(&numbers.map(|number| format!("received ORDERED {number}\n")).concat())
        };
        assert!(parse([1, 0, 3, 0]).is_ok());
        assert!(parse([0, 6, 3, 6]).is_err());
    }

    #[test]
    fn a_rolled_back_message_must_not_arrive() {
        assert!(History::parse("received ROLLED_BACK 1\n").is_err());
    }

    #[test]
    fn progress_needs_every_kind() {
        let all = History::parse(&KINDS.map(|kind| format!("acknowledged {kind} 0\n")).concat());
        let all = all.unwrap();
        assert!(all.check_progress(&History::default()).is_ok());
        assert!(all.check_progress(&History::parse("acknowledged CHECKED 0\n").unwrap()).is_err());
    }
}
