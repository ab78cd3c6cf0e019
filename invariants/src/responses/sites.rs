//! The guarantees of a standby site: what a switch keeps, what a takeover keeps and reports, and that
//! the active site never waits for the standby.

use std::collections::BTreeMap;

use crate::history::Sent;
use crate::invariant::{Claim, Found, Rule};
use crate::ledger::Fault;
use crate::model::{Level, Log, Model, Written};
use crate::site_events::Sites;

pub(super) const RULES: &[Rule] = &[
    Rule(&SWITCH, switch_keeps_messages),
    Rule(&TAKEOVER, takeover_keeps_reported_time),
    Rule(&SET_ASIDE, lost_messages_are_set_aside),
    Rule(&INDEPENDENCE, active_site_does_not_wait),
];

const SOURCE: &str = "docs/operate/standby.md";

/// The longest send without a fault at the active site, in ms. It is below every timeout.
const SEND_MS_MAX: u64 = 900;

const SWITCH: Claim = Claim {
    id: "ST1",
    sentence: "A planned switch leaves all voters at one site, loses no acknowledged message, and keeps \
               the order of each queue.",
    source: SOURCE,
    limits: "The runner checks the voters.",
};

const TAKEOVER: Claim = Claim {
    id: "ST2",
    sentence: "A takeover keeps every message that was acknowledged before the reported time.",
    source: SOURCE,
    limits: "Needs correct clocks on the brokers. The other invariants check that the kept messages are \
             delivered, with their delays, retries and transactions.",
};

const SET_ASIDE: Claim = Claim {
    id: "ST3",
    sentence: "An acknowledged message that a takeover has lost is set aside and reported once its site \
               returns.",
    source: SOURCE,
    limits: "Exempts messages that expired at the lost site, or whose disks were lost or full.",
};

const INDEPENDENCE: Claim = Claim {
    id: "ST4",
    sentence: "No fault of the standby or its link fails or delays a send at the active site.",
    source: SOURCE,
    limits: "Covers the sends of a probe, in periods without other faults.",
};

/// A send that a quorum of the group with a standby has acknowledged.
struct Acknowledged<'a> {
    sent: &'a Sent,
    written: &'a Written,
    /// The true time of the request and of the response, in ms.
    request: (u64, u64),
}

/// Returns the sites, their log and its acknowledged sends, if the run has a standby.
fn with_sites<'a>(model: &'a Model<'a>) -> Option<(&'a Sites, &'a Log<'a>, Vec<Acknowledged<'a>>)> {
    let sites = model.ledger.sites()?;
    let log = model.log(&sites.broker);
    let mut acknowledged = Vec::new();
    for (sent, _, request) in model.stored() {
        if let Some(written) = log.sent(sent).filter(|_| log.level_of(sent) == Level::Replicated) {
            acknowledged.push(Acknowledged { sent, written, request });
        }
    }
    Some((sites, log, acknowledged))
}

fn switch_keeps_messages(model: &Model<'_>, found: &mut Found) {
    let Some((sites, log, mut acknowledged)) = with_sites(model) else { return };
    acknowledged.sort_by_key(|send| send.written.record.address);
    for (began_ms, ended_ms) in &sites.switches {
        let during =
            acknowledged.iter().filter(|send| (*began_ms..=*ended_ms).contains(&send.request.1));
        let mut previous: BTreeMap<(&str, u32), &Acknowledged<'_>> = BTreeMap::new();
        for send in during {
            let Acknowledged { sent, written, request } = send;
            found.check(log.meets(written, Level::Replicated), sent.indices(), || {
                format!("{} was acknowledged during a switch, and is lost", sent.id)
            });
            // A resent message is acknowledged with the position of its first copy.
            if !log.is_kept(written) || written.at_ms() < request.0 {
                continue;
            }
            let queue = (written.record.topic.as_str(), written.record.queue_id);
            if let Some(earlier) = previous.insert(queue, send) {
                found.check(earlier.request.0 <= request.1, sent.indices(), || {
                    format!("{} is stored after {}, which was sent later", sent.id, earlier.sent.id)
                });
            }
        }
    }
}

fn takeover_keeps_reported_time(model: &Model<'_>, found: &mut Found) {
    let Some((sites, log, acknowledged)) = with_sites(model) else { return };
    let mut entries = log.broker.copies.iter().flat_map(|replica| model.ledger.of(&replica.node));
    if entries.any(|entry| matches!(entry.fault, Fault::Clock { .. })) {
        return;
    }
    for Acknowledged { sent, written, request } in &acknowledged {
        if request.1 < sites.reported_ms {
            found.check(log.is_kept(written), sent.indices(), || {
                let early_ms = sites.reported_ms - request.1;
                format!(
                    "{} is lost, but was acknowledged {early_ms} ms before the reported time",
                    sent.id
                )
            });
        }
    }
}

fn lost_messages_are_set_aside(model: &Model<'_>, found: &mut Found) {
    let Some((sites, log, acknowledged)) = with_sites(model) else { return };
    let later = acknowledged.iter().filter(|send| send.request.1 >= sites.reported_ms);
    for Acknowledged { sent, written, .. } in later.filter(|_| sites.takeover_ms.is_some()) {
        found.check(log.meets(written, Level::Replicated), sent.indices(), || {
            format!("{} is lost, and no replica reports it as set aside", sent.id)
        });
    }
}

fn active_site_does_not_wait(model: &Model<'_>, found: &mut Found) {
    for probe in model.ledger.sites().into_iter().flat_map(|sites| &sites.probes) {
        let is_prompt = probe.result.as_ref().is_ok_and(|took_ms| *took_ms <= SEND_MS_MAX);
        found.check(is_prompt, [], || match &probe.result {
            Ok(took_ms) => format!("a send took {took_ms} ms after {}", probe.fault),
            Err(error) => format!("a send failed after {}: {error}", probe.fault),
        });
    }
}
