//! Enables the faults on the brokers of a run, and records each duplicate as a producer's retry.

use std::collections::BTreeMap;

use broker::BrokerConfig;
use broker::chaos::{self, Chaos, SendHook};
use invariants::history::{Kind, Outcome, What};
use invariants::identity::{Identity, PROPERTY};
use message::Message;
use protocol::header::SendMessageRequestHeader;
use protocol::{RemotingCommand, RequestCode};
use sim::Node;
use sim_capsule::Plan;
use workloads::Recorder;
use workloads::traffic::Traffic;

use crate::seed::director::Director;
use crate::seed::servers::Role;

/// The attempt numbers of duplicates start here, above those of any producer.
const FIRST_DUPLICATE: u32 = 100;

/// Gives the replicas of each broker name one handle, if the plan has these faults.
pub(crate) fn enable(plan: &Plan, brokers: &mut [(Node, BrokerConfig)], recorder: &Recorder) {
    let Some(faults) = &plan.chaos else { return };
    let faults = chaos::Plan::new(plan.seed)
        .with_faults(faults.parse().expect("the plan lists valid faults"));
    let producers = plan.traffic.iter().filter(|traffic| {
        matches!(
            traffic,
            Traffic::Produce(_) | Traffic::Delay(_) | Traffic::Transact(_) | Traffic::Resend(_)
        )
    });
    let topics = producers.flat_map(Traffic::topics).cloned().collect();
    let retries = Retries { topics, resenders: resenders(plan), recorder: recorder.clone() };
    let mut handles = BTreeMap::new();
    for (_, config) in brokers {
        let create = || Chaos::new(faults.clone()).with_hook(retries.clone());
        config.chaos = Some(handles.entry(config.name.clone()).or_insert_with(create).clone());
    }
}

/// Returns the numbers of the producers that record all sends of a message as one attempt.
pub(super) fn resenders(plan: &Plan) -> Vec<u32> {
    Vec::from_iter(plan.traffic.iter().filter_map(|traffic| match traffic {
        Traffic::Resend(producer) => Some(producer.number),
        _ => None,
    }))
}

/// Ends the injection, because the checks of the tools reuse the brokers' configurations.
pub(crate) fn disable(director: &Director) {
    for server in director.servers() {
        if let Role::Broker(config) = &server.role
            && let Some(chaos) = &config.chaos
        {
            chaos.stop_injection();
        }
    }
}

#[derive(Clone)]
struct Retries {
    /// The applications' topics. Operators and auditors expect exact responses in their own topics.
    topics: Vec<String>,
    resenders: Vec<u32>,
    recorder: Recorder,
}

impl SendHook for Retries {
    fn is_eligible(&self, send: &RemotingCommand) -> bool {
        send.header::<SendMessageRequestHeader>()
            .is_ok_and(|header| self.topics.contains(&header.topic))
    }

    fn duplicate(&self, send: &RemotingCommand) -> Option<RemotingCommand> {
        let mut header: SendMessageRequestHeader = send.header().ok()?;
        // The history describes single, uncompressed messages.
        if header.batch
            || header.sys_flag != 0
            || send.request_code() == RequestCode::SEND_BATCH_MESSAGE
        {
            return None;
        }
        let first = Identity::of(&message_of(&header, send))?;
        if self.resenders.contains(&first.producer) {
            // The duplicate belongs to the same attempt, so deduplication must remove it.
            return Some(send.clone());
        }
        let id = Identity { attempt: first.attempt + FIRST_DUPLICATE, ..first };
        header.properties = header
            .properties
            .replace(&format!("{PROPERTY}\u{1}{first}"), &format!("{PROPERTY}\u{1}{id}"));
        let message = message_of(&header, send);
        // A workload could not recall the duplicate of a delayed message.
        if Kind::of(&message) != Kind::Plain {
            return None;
        }
        self.recorder.record(What::send_started(&message, Kind::Plain));
        self.recorder.record(What::SendEnded { id, outcome: Outcome::Unknown });
        Some(RemotingCommand::request(send.request_code(), &header).with_body(send.body.clone()))
    }
}

fn message_of(header: &SendMessageRequestHeader, send: &RemotingCommand) -> Message {
    let mut message = Message::new(header.topic.clone(), send.body.clone());
    message.flag = header.flag;
    for (name, value) in
        header.properties.split('\u{2}').filter_map(|pair| pair.split_once('\u{1}'))
    {
        message.properties.set(name, value);
    }
    message
}
