//! Producers and consumers that use the gRPC endpoint of any replica. They record the same events as
//! the remoting workloads, so the same invariants apply.

mod connection;
mod consumer;
mod message;
mod plan;
mod producer;
mod shared;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use runtime::Boxed;
use runtime::sync::Mutex;

use crate::smaller::{
    Number, Operation, Planned, TopicOperation, remove_ops, remove_topic_ops, retain,
};
use crate::stage::{Stage, Workload};
pub use connection::PORT;
pub use plan::{Knobs, MemberPlan, Op, OpKind, Plan, ProducerPlan, plan};
use shared::Shared;

/// A workload that runs the clients of a [`Plan`].
pub struct Grpc(Arc<Shared>);

impl Operation for Op {
    fn pause_ms(&mut self) -> &mut u64 {
        &mut self.pause_ms
    }
}

impl TopicOperation for Op {
    fn topic(&mut self) -> &mut usize {
        &mut self.topic
    }
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        let next = self.producers.iter().map(|_| AtomicUsize::new(0)).collect();
        let sources = self.topics.iter().map(|_| Mutex::new(Some(BTreeSet::new()))).collect();
        Arc::new(Grpc(Arc::new(Shared { plan: self.clone(), next, sources })))
    }

    fn topics(&self) -> &[String] {
        &self.topics
    }

    fn operations(&self) -> usize {
        self.ops().count()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        self.producers.iter_mut().for_each(|each| remove_ops(&mut each.ops, |_| should_remove()));
    }

    fn retain_topics(&mut self, kept: &[bool]) {
        self.producers.iter_mut().for_each(|each| remove_topic_ops(&mut each.ops, kept));
        retain(&mut self.topics, kept);
    }

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        self.producers.retain(|producer| keep(&producer.name()));
        let members = self.members.iter().filter(|member| keep(&self.member_name(member)));
        self.members = members.cloned().collect();
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        let mut numbers = Vec::new();
        for op in self.producers.iter_mut().flat_map(|producer| &mut producer.ops) {
            numbers.extend([Number::new(&mut op.pause_ms, 0), Number::new(&mut op.len, 1)]);
        }
        for member in &mut self.members {
            numbers.push(Number::new(&mut member.count_max, 1));
            numbers.push(Number::new(&mut member.fails_per_thousand, 0));
        }
        numbers
    }
}

impl Workload for Grpc {
    fn clients(&self) -> Vec<String> {
        let plan = &self.0.plan;
        let members = plan.members.iter().map(|member| plan.member_name(member));
        plan.producers.iter().map(ProducerPlan::name).chain(members).collect()
    }

    fn drive(&self, client: usize, stage: Stage) -> Boxed<'static, ()> {
        let shared = self.0.clone();
        Box::pin(async move {
            let plan = &shared.plan;
            let Some(member) = client.checked_sub(plan.producers.len()) else {
                let mine = &plan.producers[client];
                return producer::run(&stage, plan, mine, &shared.next[client]).await;
            };
            // Without retention, a new group starts at the first message. Otherwise it is certain to
            // have started in a topic only once it has received a message from every broker.
            if !stage.may_trim_queues {
                (0..plan.topics.len()).for_each(|topic| shared.record_subscription(&stage, topic));
            }
            consumer::run(&stage, &shared, &plan.members[member]).await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        let plan = &self.0.plan;
        plan.members
            .first()
            .map(|_| (plan.group.clone(), plan.topics.clone()))
            .into_iter()
            .collect()
    }

    fn topics(&self) -> Vec<String> {
        let plan = &self.0.plan;
        if plan.producers.is_empty() { Vec::new() } else { plan.topics.clone() }
    }
}
