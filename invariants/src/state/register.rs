//! The model of a single value: a read returns the last guaranteed write, a later write, or a write
//! whose outcome is unknown.

use std::collections::BTreeMap;

use crate::history::{StateEvent, StateKey, StateOp, What};
use crate::invariant::{Claim, Found, Rule};
use crate::model::Model;
use crate::world::SETTLE_MS;

pub(super) const RULES: [Rule; 4] = [
    Rule(&TOPIC, |model, found| check_reads(model, |key| matches!(key, StateKey::Topic(_)), found)),
    Rule(&OFFSET, |model, found| {
        check_reads(model, |key| matches!(key, StateKey::Offset(_)), found)
    }),
    Rule(&POP_ACK, |model, found| {
        check_reads(model, |key| matches!(key, StateKey::PopAck(_)), found)
    }),
    Rule(&OTHER, |model, found| check_reads(model, |key| matches!(key, StateKey::Other(_)), found)),
];

const LIMITS: &str = "A legal truncation can remove a change. A request without a response may \
                      take effect at any later time.";

const TOPIC: Claim = Claim {
    id: "RS1",
    sentence: "Every later read at the leader reflects an acknowledged topic creation or deletion.",
    source: "docs/start/guarantees.md; RocketMQ #1094, #9804",
    limits: LIMITS,
};

const OFFSET: Claim = Claim {
    id: "RS2",
    sentence: "The leader returns the offset of the last acknowledged synchronous commit.",
    source: "docs/start/guarantees.md; RocketMQ #7790",
    limits: LIMITS,
};

const POP_ACK: Claim = Claim {
    id: "RS3",
    sentence: "The leader never redelivers a popped message whose acknowledgement succeeded.",
    source: "docs/start/guarantees.md; RocketMQ 5's ACK_MESSAGE",
    limits: LIMITS,
};

const OTHER: Claim = Claim {
    id: "RS5",
    sentence: "The leader returns the last acknowledged value of every other replicated state.",
    source: "docs/start/guarantees.md",
    limits: LIMITS,
};

struct Write {
    value: Option<u64>,
    /// The index of the acknowledgement, and whether the write is guaranteed.
    acknowledged: Option<(usize, bool)>,
}

/// Checks every read of the keys that `selects` accepts.
fn check_reads(model: &Model<'_>, selects: fn(&StateKey) -> bool, found: &mut Found) {
    let mut keys: BTreeMap<(&str, &StateKey), Vec<Write>> = BTreeMap::new();
    for event in model.history.events() {
        let What::State(StateEvent { broker_name, started_ms, op }) = &event.what else { continue };
        let (StateOp::Writing(key, _) | StateOp::Written(key) | StateOp::Read(key, _)) = op else {
            continue;
        };
        if !selects(key) {
            continue;
        }
        let writes = keys.entry((broker_name, key)).or_default();
        match op {
            StateOp::Writing(_, value) => writes.push(Write { value: *value, acknowledged: None }),
            StateOp::Read(..) if !model.keeps_changes(broker_name, (*started_ms, event.at_ms)) => {}
            StateOp::Read(_, value) => {
                let is_guaranteed = |it: &Write| matches!(it.acknowledged, Some((_, true)));
                let Some(last) = writes.iter().rposition(is_guaranteed) else { continue };
                // A request without a response can take effect at any later time.
                let unknown = writes[..last].iter().filter(|it| it.acknowledged.is_none());
                let mut values =
                    Vec::from_iter(unknown.chain(&writes[last..]).map(|write| write.value));
                if let StateKey::Offset(group) = key {
                    let written_ms = writes[last]
                        .acknowledged
                        .map_or(0, |(index, _)| model.history.events()[index].at_ms);
                    let adopted = model
                        .log(broker_name)
                        .adopted_offsets(group, written_ms..event.at_ms + SETTLE_MS);
                    values.extend(adopted.into_iter().map(Some));
                }
                let holds = values.contains(value);
                let events = writes[last].acknowledged.map(|(index, _)| index);
                found.check(holds, events.into_iter().chain([event.index]), || {
                    let written = writes[last].value;
                    format!(
                        "{broker_name} acknowledged {written:?} for {key:?}, but returned {value:?}"
                    )
                });
            }
            _ => {
                let is_guaranteed = model.keeps_changes(broker_name, (*started_ms, event.at_ms));
                let write = writes.last_mut().expect("a write starts before it is acknowledged");
                write.acknowledged = Some((event.index, is_guaranteed));
                // A correct broker produces no read after a POP acknowledgement.
                if matches!(key, StateKey::PopAck(_)) {
                    found.check(true, [], String::new);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::Fault;
    use crate::promise::Flush;
    use crate::testing::Run;

    fn key() -> StateKey {
        StateKey::Offset("g".into())
    }

    fn fails(mut run: Run, faults: &[(&str, Fault)], read: u64) -> bool {
        run.write_state(key(), Some(1));
        run.state(StateOp::Writing(key(), Some(2)));
        run.pass(60_000);
        run.write_state(key(), Some(3));
        faults.iter().for_each(|(node, fault)| match *node {
            "n" => run.fault(fault.clone()),
            _ => run.fault_on(node, fault.clone()),
        });
        run.state(StateOp::Writing(key(), Some(4)));
        run.state(StateOp::Read(key(), Some(read)));
        run.quiet(&[]);
        run.has_violation()
    }

    #[test]
    fn an_unknown_outcome_allows_both_results() {
        let results = [1, 2, 3, 4, 5].map(|read| fails(Run::new(RULES[1], Flush::Sync), &[], read));
        assert_eq!(results, [true, false, false, false, true]);
    }

    #[test]
    fn a_power_loss_excuses_only_an_unflushed_write() {
        let outage = [("n", Fault::PowerLoss)];
        assert!(fails(Run::new(RULES[1], Flush::Sync), &outage, 1));
        assert!(!fails(Run::new(RULES[1], Flush::Async), &outage, 1));
    }

    #[test]
    fn a_failover_excuses_only_an_asynchronous_pair() {
        let failover = [
            ("slave", Fault::Leads { held_to: 0 }),
            ("n", Fault::SteppedDown { both_since_ms: 0 }),
        ];
        assert!(fails(Run::elected(RULES[1]), &failover, 1));
        assert!(fails(Run::pair_in_sync(RULES[1]), &failover, 1));
        assert!(!fails(Run::pair(RULES[1]), &failover, 1));
    }
}
