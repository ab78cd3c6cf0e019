//! An operator who administers and monitors brokers during faults, and sends invalid requests.
//!
//! The operator runs short procedures. Each procedure never reconnects, and uses its own topic and
//! group, so it knows the correct response to each request and does not disturb other workloads.
//! The first unexpected response ends the procedure and is recorded. Invariant A1 determines
//! whether a fault excuses that response.

mod account_batches;
mod accounts;
mod clients;
mod closing;
mod consumption;
mod context;
mod copies;
mod failing;
mod findings;
mod grpc;
mod holds;
mod http;
mod invalid;
mod isolation;
mod listeners;
mod message_status;
mod messages;
mod metadata;
mod monitoring;
mod old_queues;
mod pending;
mod plan;
mod policies;
mod pop;
mod previews;
mod queues;
mod recreation;
mod rejections;
mod replica_pulls;
mod resends;
mod revocation;
pub(crate) mod session;
mod settings;
mod staged_lookups;
mod starts;
mod teams;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hotfire_client::Client;
use invariants::history::{Administered, What};
use runtime::sync::{Either, race};
use runtime::{Boxed, Rng};

use self::context::Context;
pub(crate) use self::context::at_least;
pub use self::http::METRICS_PORT;
pub use self::plan::{Op, Plan, Procedure, plan};
pub(crate) use self::pop::consumer::{Delivery, deliveries, receipt};
pub use self::pop::lease::POP_LEASES_MIN;
use self::session::{Failure, Session, Step};
pub use self::settings::REGION;
use crate::smaller::{Number, Planned, remove_ops};
use crate::stage::{Stage, Workload};

/// The time that the cluster has to recover before the final operations, in ms.
const RECOVERY_MS: u64 = 8_000;

/// A workload that runs the operator of a [`Plan`].
struct Admin(Arc<Operator>);

/// The operator's state, which survives restarts of its node.
struct Operator {
    plan: Plan,
    /// The index of the next operation.
    next: AtomicUsize,
    topics: metadata::ChangedTopics,
    regions: settings::Regions,
}

impl Planned for Plan {
    fn workload(&self) -> Arc<dyn Workload> {
        let (next, topics, regions) = Default::default();
        Arc::new(Admin(Arc::new(Operator { plan: self.clone(), next, topics, regions })))
    }

    fn topics(&self) -> &[String] {
        &[]
    }

    fn operations(&self) -> usize {
        self.ops.len() + self.final_ops.len()
    }

    fn remove_operations(&mut self, should_remove: &mut dyn FnMut() -> bool) {
        remove_ops(&mut self.ops, |_| should_remove());
        self.final_ops.retain(|_| !should_remove());
    }

    fn retain_topics(&mut self, _kept: &[bool]) {}

    fn retain_clients(&mut self, keep: &dyn Fn(&str) -> bool) {
        if !keep(&self.name()) {
            self.ops.clear();
            self.final_ops.clear();
        }
    }

    fn numbers(&mut self) -> Vec<Number<'_>> {
        self.ops.iter_mut().map(|op| Number::new(&mut op.pause_ms, 0)).collect()
    }
}

impl Workload for Admin {
    fn clients(&self) -> Vec<String> {
        if self.0.plan.operations() == 0 { Vec::new() } else { vec![self.0.plan.name()] }
    }

    fn drive(&self, _client: usize, stage: Stage) -> Boxed<'static, ()> {
        let operator = self.0.clone();
        Box::pin(async move {
            let Operator { plan, next, .. } = &*operator;
            let client = stage.client(format!("{}.{}", plan.name(), stage.incarnation));
            while let Some(op) = plan.ops.get(next.load(Ordering::Relaxed)) {
                let pause = stage.runtime.clock.sleep(Duration::from_millis(op.pause_ms));
                if let Either::Left(()) = race(stage.quiet.stopped(), pause).await {
                    break;
                }
                let name =
                    format!("Admin-{}-{}", plan.number, next.fetch_add(1, Ordering::Relaxed));
                operator.execute(&stage, &client, op, name).await;
            }
            client.shutdown().await;
            operator.finish(&stage).await;
        })
    }

    fn groups(&self) -> Vec<(String, Vec<String>)> {
        Vec::new()
    }

    fn topics(&self) -> Vec<String> {
        Vec::new()
    }
}

impl Operator {
    /// Runs the final operations once the faults have ended.
    async fn finish(&self, stage: &Stage) {
        if self.plan.final_ops.is_empty() {
            return;
        }
        stage.quiet.stopped().await;
        // A new client has no connections that a fault has broken.
        let client = &stage.client(format!("{}.{}.final", self.plan.name(), stage.incarnation));
        let (clock, mut running) = (&stage.runtime.clock, Vec::new());
        for (index, op) in self.plan.final_ops.iter().enumerate() {
            let name = format!("Admin-{}-final-{index}-{}", self.plan.number, stage.incarnation);
            running.push(async move {
                clock.sleep(Duration::from_millis(RECOVERY_MS + op.pause_ms)).await;
                self.execute(stage, client, op, name).await;
            });
        }
        join_all(running).await;
        client.shutdown().await;
    }

    /// Runs one operation, and records its result unless a fault interrupted it.
    async fn execute(&self, stage: &Stage, client: &Client, op: &Op, name: String) {
        let Some((broker_name, address, entry)) = select_broker(client, op).await else { return };
        let started_ms = stage.recorder.now_ms();
        let Some(mut session) = Session::connect(stage, &broker_name, address, name).await else {
            return;
        };
        let result = self.run(&mut session, (client, entry), op).await;
        session.close().await;
        let mismatch = match result {
            Ok(()) => None,
            Err(Failure::Mismatch(mismatch)) => Some(mismatch),
            Err(Failure::Interrupted(cause)) => {
                return stage.recorder.refused(format!("{:?}: {cause}", op.procedure));
            }
        };
        let procedure = format!("{:?}", op.procedure);
        let event = Administered { procedure, broker_name, started_ms, mismatch };
        stage.recorder.record(What::Administered(event));
    }

    async fn run(
        &self,
        session: &mut Session,
        (client, entry): (&Client, String),
        op: &Op,
    ) -> Step {
        session.read_role().await?;
        let (session, procedure) = (&*session, op.procedure);
        if procedure.needs_leader() && !session.is_leader {
            return Err(Failure::Interrupted("the broker is no longer the leader".to_owned()));
        }
        let rng = Rng::from_seed([0; 32]).stream(&op.seed.to_string());
        let cx = &Context { session, client, entry, rng };
        // Boxing keeps the size of this future independent of the procedures.
        let steps: Boxed<'_, Step> = match procedure {
            Procedure::Topics => Box::pin(metadata::change_topic(session, &self.topics)),
            Procedure::Groups => Box::pin(metadata::change_group(session)),
            Procedure::Offsets => Box::pin(consumption::manage_offsets(session)),
            Procedure::Clients => Box::pin(clients::inspect_clients(session)),
            Procedure::Assignments => Box::pin(clients::query_assignments(session)),
            Procedure::Filters => Box::pin(consumption::pull_with_filters(session)),
            Procedure::Lookups => Box::pin(monitoring::look_up_messages(session)),
            Procedure::Pop => Box::pin(consumption::pop_in_order(session)),
            Procedure::Delayed => Box::pin(pending::recall_delayed(session)),
            Procedure::Transactions => Box::pin(pending::commit_half_message(session)),
            Procedure::DeadLetters => Box::pin(pending::create_dead_letters(session)),
            Procedure::Settings => Box::pin(settings::change_settings(session, &self.regions)),
            Procedure::Accounts => Box::pin(async move {
                accounts::manage_accounts(session).await?;
                cx.run(account_batches::apply_accounts(cx)).await
            }),
            Procedure::Monitoring => Box::pin(monitoring::monitor(session)),
            Procedure::Invalid => Box::pin(invalid::send_invalid_requests(session)),
            Procedure::PopSequence => cx.run(pop::walk::walk(cx)),
            Procedure::LargeBacklog => cx.run(pop::large::pop_backlog(cx)),
            Procedure::Poison => cx.run(pop::poison::crash_workers(cx)),
            Procedure::Recreation => cx.run(recreation::recreate_topic(cx)),
            Procedure::AddedQueue => cx.run(queues::add_queue(cx)),
            Procedure::FailingGroup => cx.run(failing::fail_messages(cx)),
            Procedure::Purge => cx.run(queues::purge_topic(cx)),
            Procedure::MessageStatus => cx.run(message_status::follow_messages(cx)),
            Procedure::Policies => cx.run(policies::compare_decisions(cx)),
            Procedure::ReplicaPulls => cx.run(replica_pulls::pull_each_offset(cx)),
            Procedure::Starts => cx.run(starts::start_groups(cx)),
            Procedure::Holds => cx.run(holds::shorten_retention(cx)),
            Procedure::OldQueues => cx.run(old_queues::start_groups(cx)),
            Procedure::Resends => cx.run(resends::resend(cx)),
            Procedure::Copies => cx.run(copies::copy_twice(cx)),
            Procedure::StagedLookups => cx.run(staged_lookups::look_up_delayed(cx)),
            Procedure::Previews => cx.run(previews::preview_losses(cx)),
            Procedure::Teams => cx.run(teams::work_as_team(cx)),
            Procedure::DirectDeliveries => cx.run(listeners::deliver_directly(cx)),
            Procedure::RetryRoutes => cx.run(listeners::route_retries(cx)),
            Procedure::Absence => cx.run(pop::absence::return_to_group(cx)),
            Procedure::FailedBacklog => cx.run(pop::exhaustion::fail_backlog(cx)),
            Procedure::Silence => cx.run(pop::exhaustion::ignore_messages(cx)),
            Procedure::IdleQueue => cx.run(pop::idle::revisit_queue(cx)),
            Procedure::Rejections => cx.run(rejections::keep_failing(cx)),
            Procedure::OverloadedQueue => cx.run(rejections::overload_queue(cx)),
            Procedure::Closing => cx.run(closing::close_after_requests(cx)),
            Procedure::LongPolls => cx.run(pop::long_poll::wake_consumer(cx)),
            Procedure::Redrive => cx.run(pop::redrive::redrive(cx)),
            Procedure::GrpcRoutes => cx.run(grpc::routes::query_routes(cx)),
            Procedure::GrpcSends => cx.run(grpc::send::send_messages(cx)),
            Procedure::GrpcPending => cx.run(grpc::pending::resolve_pending(cx)),
            Procedure::GrpcPush => cx.run(grpc::push::renew_leases(cx)),
            Procedure::Priorities => cx.run(pop::priority::pop_by_priority(cx, false)),
            Procedure::GrpcPriorities => cx.run(pop::priority::pop_by_priority(cx, true)),
        };
        steps.await
    }
}

/// Returns the name and address of the broker for `op`, and the address of the replica to which its
/// producers and consumers connect. Returns `None` if no name server lists a broker.
async fn select_broker(client: &Client, op: &Op) -> Option<(String, String, String)> {
    let cluster = client.admin().clusters().await.ok()?;
    let mut brokers = Vec::new();
    // A name with `#` is a write name, which is an alias of a replica group.
    for (name, broker) in cluster.broker_addr_table.iter().filter(|(name, _)| !name.contains('#')) {
        for (id, address) in &broker.broker_addrs {
            if *id == 0 || !op.procedure.needs_leader() {
                // The leader is selected in at least half of the cases.
                let replica = op.seed as usize % (2 * broker.broker_addrs.len() - 1);
                let entry = broker.broker_addrs.values().nth(replica).unwrap_or(address);
                brokers.push((name.clone(), address.clone(), entry.clone()));
            }
        }
    }
    let index = (op.broker as usize).checked_rem(brokers.len())?;
    Some(brokers.swap_remove(index))
}
