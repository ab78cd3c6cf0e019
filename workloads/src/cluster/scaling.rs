//! Replaces a broker name under traffic, with `broker join` and `broker decommission`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hotfire_client::{
    Client, DecommissionOptions, DecommissionState, DecommissionStatus, GroupChange, Master,
    ScalingError,
};
use invariants::history::ClusterOp;
use protocol::RequestCode;
use runtime::sometimes;
use serde_json::json;

use super::{Attempt, Operator, UNUSED_SETTING, new_account, topic_config};
use crate::admin::session::{Session, post, with};

/// The group that has a dead letter on the decommissioned broker.
const GROUP: &str = "Retiring";
/// The group, the account and the value of a setting that the join must copy.
const COPIED_GROUP: &str = "CopiedGroup";
const COPIED_ACCOUNT: &str = "copiedAccount";
const COPIED_VALUE: &str = "7654321";
/// A group that has only an offset, in a topic without messages. Running consumers usually reach a
/// new queue before its first message, so they rarely depend on the offsets that the join sets.
const IDLE_GROUP: &str = "IdleGroup";
const IDLE_TOPIC: &str = "IdleTopic";

impl Operator {
    /// Repeats each command until it succeeds, and resumes after a restart of the operator.
    pub(super) async fn replace_broker(&self) {
        let [new, old, ..] = &self.plan.brokers[..] else { return };
        loop {
            let started_ms = self.now_ms();
            match self.progress.step.load(Ordering::Relaxed) {
                0 => {
                    self.repeat(|client| self.create_topics(client)).await;
                    self.repeat(|client| self.create_definitions(client, new)).await;
                    self.sleep(10_000 + self.rng.below(25_000)).await;
                    self.repeat(|client| self.find_offsets(client)).await;
                }
                1 => {
                    self.repeat(|client| self.interrupt(join(client, new), 100)).await;
                    sometimes!(
                        "cluster: a broker joined during faults",
                        !self.stage.quiet.is_stopped()
                    );
                    self.record(started_ms, ClusterOp::Joined(new.clone()));
                    let account = self.stage.credentials.as_ref().map(|_| COPIED_ACCOUNT);
                    for name in [COPIED_GROUP, COPIED_VALUE, IDLE_GROUP].into_iter().chain(account)
                    {
                        self.record(0, ClusterOp::Changed(name.to_owned()));
                    }
                }
                2 => {
                    self.sleep(self.rng.below(25_000)).await;
                    self.run(|client| self.create_dead_letter(client, old)).await;
                }
                3 => {
                    self.repeat(|client| self.decommission(client, old)).await;
                    sometimes!(
                        "cluster: a broker was decommissioned during faults",
                        !self.stage.quiet.is_stopped()
                    );
                }
                _ => return,
            }
            self.progress.step.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Creates the definitions that the join must copy, on all brokers but `joining`.
    async fn create_definitions(&self, client: Client, joining: &str) -> Attempt {
        let admin = client.admin();
        let settings = [(UNUSED_SETTING.to_owned(), COPIED_VALUE.to_owned())];
        let masters = admin.masters().await?;
        if masters.len() < self.plan.brokers.len() {
            return Err("a broker is not registered".into());
        }
        for master in masters {
            if master.name == joining {
                continue;
            }
            admin.change_group_at(&master.address, COPIED_GROUP, &GroupChange::default()).await?;
            admin.change_settings_at(&master.address, &settings).await?;
            admin.put_topic_at(&master.address, &topic_config(IDLE_TOPIC)).await?;
            self.create_offset(&master).await?;
            if self.stage.credentials.is_some()
                && admin
                    .accounts_at(&master.address)
                    .await?
                    .iter()
                    .all(|it| it.name != COPIED_ACCOUNT)
            {
                admin.create_account_at(&master.address, COPIED_ACCOUNT, &new_account()).await?;
            }
        }
        Ok(())
    }

    /// Gives [`IDLE_GROUP`] an offset. Unlike a commit, the request is fsynced in every flush mode.
    async fn create_offset(&self, master: &Master) -> Attempt {
        let session = Session::connect(
            &self.stage,
            &master.name,
            master.address.clone(),
            IDLE_GROUP.to_owned(),
        )
        .await;
        let session = session.ok_or("failed to connect to the leader")?;
        let body = json!({ "offsets": [[IDLE_GROUP, IDLE_TOPIC, 0]] });
        let created = session.ok(post(RequestCode::PREPARE_QUEUES, body)).await;
        session.close().await;
        created.map(drop).map_err(|_| "failed to create an offset".into())
    }

    /// Fails until every group has an offset for every topic. The commands cannot know other groups.
    async fn find_offsets(&self, client: Client) -> Attempt {
        for topic in &self.plan.topics {
            let known = client.admin().groups_of(topic).await?;
            if let Some(group) = self.plan.groups.iter().find(|group| !known.contains(group)) {
                return Err(format!("{group} has no offset for {topic} yet").into());
            }
        }
        Ok(())
    }

    /// Runs `command`, but in some cases interrupts it within `ms_max`, as Ctrl-C does.
    async fn interrupt(&self, command: impl Future<Output = Attempt>, ms_max: u64) -> Attempt {
        if self.stage.quiet.is_stopped() || self.rng.chance(0.5) {
            return command.await;
        }
        let limit = Duration::from_millis(self.rng.below(ms_max));
        let result = self.stage.runtime.clock.timeout(limit, command).await;
        sometimes!("cluster: a command was interrupted", result.is_err());
        result.map_err(|_| "the operator interrupted the command")?
    }

    /// Creates a dead letter, for which a failing consumer would need hours.
    async fn create_dead_letter(&self, client: Client, broker: &str) -> Attempt {
        let mut masters = client.admin().masters().await?.into_iter();
        let address =
            masters.find(|it| it.name == broker).ok_or("the broker has no leader")?.address;
        client.admin().change_group_at(&address, GROUP, &GroupChange::default()).await?;
        let session = Session::connect(&self.stage, broker, address, GROUP.to_owned()).await;
        let session = session.ok_or("failed to connect to the leader")?;
        let exhausted = json!({ "topic": message::topic::retry(GROUP), "reconsumeTimes": 16 });
        let send = with(session.send_request("dead", &[("DELAY", "3")]), exhausted);
        let sent = session.ok(send.with_body("x".repeat(self.plan.dead_letter_len))).await;
        session.close().await;
        sent.map(drop).map_err(|_| "failed to send a dead letter".into())
    }

    /// Returns true if an interrupted command has reached `done`, after which the broker has no route.
    async fn is_done(&self, client: &Client, broker: &str) -> Attempt<bool> {
        let known = client.admin().known_brokers().await?.brokers.remove(broker);
        let listed = known.map(|it| it.addresses).unwrap_or_default();
        self.progress.retiring.lock().extend(listed.into_values());
        let addresses = self.progress.retiring.lock().clone();
        for address in addresses {
            let settings = client.admin().settings_at(&address).await.unwrap_or_default();
            if settings.get(DecommissionState::SETTING).is_some_and(|state| state == "done") {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn decommission(&self, client: Client, broker: &str) -> Attempt {
        let admin = client.admin();
        let record_done =
            || self.record(self.now_ms(), ClusterOp::Decommissioned(broker.to_owned()));
        if self.is_done(&client, broker).await? {
            record_done();
            admin.forget_broker(broker).await?;
            return Ok(());
        }
        let report = |status: &DecommissionStatus| match status.state {
            DecommissionState::Done => record_done(),
            _ => probe_status(status),
        };
        // With a short wait, producers still send to the closed broker.
        let wait_ms = [0, 2_000, 10_000, 35_000][self.rng.below(4) as usize];
        let mut options = DecommissionOptions::default();
        (options.route_wait, options.timeout) =
            (Duration::from_millis(wait_ms), Duration::from_secs(60));
        options.drop_history = true;
        let command = async {
            let status = admin.decommission(broker, &options, report).await?;
            match status.state {
                DecommissionState::Done => Ok(()),
                _ => Err(format!("the decommission timed out: {status:?}").into()),
            }
        };
        let result = self.interrupt(command, wait_ms + 200).await;
        if let Some(ScalingError::SoleTopics(topics)) =
            result.as_ref().err().and_then(|error| error.downcast_ref())
            && topics.iter().any(|topic| topic == IDLE_TOPIC)
            && self.plan.topics.iter().all(|topic| topics.contains(topic))
        {
            // The new broker has lost its store since it joined.
            join(client.clone(), &self.plan.brokers[0]).await?;
        }
        if result.is_err() && !self.stage.quiet.is_stopped() && self.rng.chance(0.6) {
            admin.cancel_decommission(broker).await?;
            sometimes!("cluster: a decommission was cancelled");
        }
        result
    }
}

async fn join(client: Client, broker: &str) -> Attempt {
    let plan = client.admin().plan_join(broker, false).await?;
    Ok(client.admin().join(&plan).await?)
}

fn probe_status(status: &DecommissionStatus) {
    sometimes!("cluster: a decommission found unconsumed messages", status.lag > 0);
    sometimes!("cluster: a decommission found transactions", status.transactions > 0);
    sometimes!("cluster: a decommission found delayed messages", status.delayed > 0);
    sometimes!("cluster: a decommission found dead letters", status.dead_letters > 0);
}
