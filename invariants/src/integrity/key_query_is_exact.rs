//! I19: a query by key returns exactly the messages that have the key.

use std::collections::BTreeSet;

use crate::fault_free::Faults;
use crate::history::{Queried, Sent};
use crate::outcome::Class;
use crate::prelude::*;
use crate::world::SETTLE_MS;

/// Checks invariant I19; see [`CLAIM`].
pub(super) const CHECK: Stateless = Stateless { on_response, ..Stateless::new(&CLAIM) };

const CLAIM: Claim = Claim {
    id: "I19",
    sentence: "A query by key returns only messages with that key, and includes every OK message \
               with that key that is old enough or that the response reports as indexed.",
    source: "RocketMQ #3613: a query returns messages whose keys have the same hash (15.1 #24); S3 \
             as a client observes it",
    limits: "If a response reaches its size limit, only messages newer than its oldest message \
             are required. Completeness requires 10 s without faults on the broker, and no disk \
             error.",
};

fn on_response(model: &Model<'_>, event: &Event, found: &mut Found) {
    let What::Queried(queried) = &event.what else { return };
    found.check(queried.strangers == 0, [event.index], || {
        let Queried { strangers, key, topic, .. } = queried;
        format!("the query for {key} in {topic} returned {strangers} messages without that key")
    });
    for id in queried.seen.iter().filter_map(|seen| seen.id) {
        let has_key = model.history.sent(id).is_none_or(|sent| has_key(sent, queried));
        found.check(has_key, [event.index], || {
            format!("{id:?} was not sent with the key {}", queried.key)
        });
    }
    let Some(missing) = missing(model, queried, event.at_ms) else { return };
    let events = missing.map(Sent::indices).unwrap_or_default();
    found.check(missing.is_none(), events.into_iter().chain([event.index]), || {
        let Queried { key, topic, broker_name, .. } = queried;
        let id = missing.map(|sent| sent.id);
        format!("{id:?} was OK, but {broker_name} does not return it for key {key} in {topic}")
    });
}

fn has_key(sent: &Sent, queried: &Queried) -> bool {
    sent.topic == queried.topic && sent.keys.contains(&queried.key)
}

/// Returns a guaranteed message that the response should have contained, if there is one. The outer
/// `None` means that completeness cannot be checked for this query.
fn missing<'a>(model: &Model<'a>, queried: &Queried, at_ms: u64) -> Option<Option<&'a Sent>> {
    let since_ms = queried.started_ms.checked_sub(SETTLE_MS + 1)?;
    if !model.is_fault_free(Faults::OnBroker(&queried.broker_name), (since_ms, at_ms)) {
        return None;
    }
    let seen: BTreeSet<Identity> = queried.seen.iter().filter_map(|seen| seen.id).collect();
    let oldest = queried.seen.iter().map(|seen| seen.address).min();
    let cut = oldest.filter(|_| queried.seen.len() >= queried.count_max);
    let is_due = |sent: &&Sent| {
        let Some((ended, placed)) = sent.ended.as_ref().zip(sent.placed()) else { return false };
        let is_indexed = placed.address().zip(queried.indexed_to).is_some_and(|(at, to)| at <= to);
        sent.class() == Class::Ok
            && placed.queue.broker_name == queried.broker_name
            && (ended.at_ms <= since_ms || is_indexed && ended.at_ms < queried.started_ms)
            && cut.is_none_or(|cut| placed.address().is_some_and(|address| address > cut))
            && model.is_fault_free(Faults::Disks, (sent.started_ms, at_ms))
    };
    let mut due = model.history.all_sent().filter(|sent| has_key(sent, queried)).filter(is_due);
    Some(due.find(|sent| !seen.contains(&sent.id) && model.contains(sent, at_ms + SETTLE_MS)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Kind;
    use crate::testing::{Run, message, placed, seen};

    fn send(run: &mut Run, op: u32, key: &str) -> Identity {
        let id = Identity::new(1, op, 0);
        run.event(What::send_started(&message(id).with_keys(key), Kind::Plain));
        run.store(id, u64::from(op));
        run.end(id, crate::history::Outcome::Ok(placed(u64::from(op))));
        id
    }

    fn ask(run: &mut Run, key: &str, found: &[Identity], strangers: usize) -> usize {
        let queried = queried(run, key, found, strangers);
        run.event(What::Queried(queried))
    }

    fn queried(run: &Run, key: &str, found: &[Identity], strangers: usize) -> Queried {
        let started_ms = run.now_ms();
        let seen = found.iter().map(|id| seen(*id, u64::from(id.op))).collect();
        let (broker_name, topic, key) = ("b".to_owned(), "t".to_owned(), key.to_owned());
        let (count_max, indexed_to) = (2, None);
        Queried { started_ms, broker_name, topic, key, count_max, seen, strangers, indexed_to }
    }

    #[test]
    fn recent_excess_and_excused_messages_may_be_missing() {
        let mut run = Run::new(CHECK, Flush::Async);
        let ids: Vec<Identity> = (0..3).map(|op| send(&mut run, op, "k other")).collect();
        ask(&mut run, "k", &[], 0);
        run.pass(2 * SETTLE_MS);
        ask(&mut run, "k", &ids[1..], 0);
        ask(&mut run, "nobody", &[], 0);
        let late = send(&mut run, 3, "last");
        run.lose_tail();
        run.fault(Fault::Started);
        run.pass(2 * SETTLE_MS);
        ask(&mut run, "last", &[], 0);
        ask(&mut run, "last", &[late], 0);
        run.assert_green();
    }

    #[test]
    fn missing_message_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        send(&mut run, 0, "k");
        run.pass(2 * SETTLE_MS);
        ask(&mut run, "k", &[], 0);
        run.assert_red(&[0, 1, 2]);
    }

    #[test]
    fn recent_message_is_required_once_it_is_reported_as_indexed() {
        for indexed in [0, 1] {
            let mut run = Run::new(CHECK, Flush::Sync);
            let old = send(&mut run, 0, "k");
            run.pass(2 * SETTLE_MS);
            send(&mut run, 1, "k");
            run.pass(1);
            let indexed_to = placed(indexed).address();
            run.event(What::Queried(Queried { indexed_to, ..queried(&run, "k", &[old], 0) }));
            if indexed == 0 { run.assert_green() } else { run.assert_red(&[2, 3, 4]) }
        }
    }

    #[test]
    fn message_with_another_key_fails() {
        let mut run = Run::new(CHECK, Flush::Sync);
        let other = send(&mut run, 0, "BB");
        ask(&mut run, "Aa", &[other], 0);
        run.assert_red(&[2]);
        let mut run = Run::new(CHECK, Flush::Sync);
        ask(&mut run, "Aa", &[], 1);
        run.assert_red(&[0]);
    }
}
