//! Changes topics, groups, accounts and a setting on all brokers, and runs `cluster check` in between.

use std::sync::atomic::Ordering;

use hotfire_client::{Client, GroupChange, Master};
use invariants::history::ClusterOp;
use runtime::sometimes;

use super::{Attempt, Operator, UNUSED_SETTING, new_account, topic_config};
use crate::monitor::check;

#[derive(Clone, Copy)]
enum Change {
    CreateTopic,
    DeleteTopic,
    CreateGroup,
    DeleteGroup,
    Setting,
    CreateAccount,
    DeleteAccount,
}

/// The sequences of changes that share a name. A failure ends a sequence.
const SEQUENCES: [&[Change]; 3] = [
    &[Change::CreateTopic, Change::DeleteTopic],
    &[Change::CreateGroup, Change::DeleteGroup],
    &[Change::Setting],
];
/// The sequence that half of the rounds use if the brokers have access control.
const ACCOUNT_SEQUENCE: &[Change] = &[Change::CreateAccount, Change::DeleteAccount];

impl Operator {
    pub(super) async fn change_brokers(&self) {
        self.repeat(|client| self.create_topics(client)).await;
        while !self.stage.quiet.is_stopped() {
            // The name is also a valid value of the setting.
            let name = (7_654_000 + self.progress.step.fetch_add(1, Ordering::Relaxed)).to_string();
            let sequence = match self.stage.credentials {
                Some(_) if self.rng.chance(0.5) => ACCOUNT_SEQUENCE,
                _ => SEQUENCES[self.rng.below(3) as usize],
            };
            for change in sequence {
                self.sleep(self.rng.below(4_000)).await;
                let started_ms = self.now_ms();
                if self.run(|client| apply(client, *change, &name)).await.is_none() {
                    break;
                }
                self.record(started_ms, ClusterOp::Changed(name.clone()));
            }
            check::run(&self.stage, None).await;
        }
        check::run_at_end(&self.stage).await;
    }
}

async fn apply(client: Client, change: Change, name: &str) -> Attempt {
    let admin = &client.admin();
    let on_master = |master: Master| async move {
        let address = &master.address;
        match change {
            Change::CreateTopic => admin.put_topic_at(address, &topic_config(name)).await,
            Change::CreateGroup => {
                admin.change_group_at(address, name, &GroupChange::default()).await.map(drop)
            }
            _ => admin.delete_group_at(address, name).await,
        }
    };
    let missed = match change {
        Change::DeleteTopic => {
            let known = admin.known_brokers().await?;
            admin.delete_topic(name, &known.masters()).await?;
            known.missing()
        }
        Change::Setting => {
            let setting = (UNUSED_SETTING.to_owned(), name.to_owned());
            admin.change_settings(&admin.survey().await?, &[setting]).await.missed
        }
        Change::CreateAccount | Change::DeleteAccount => {
            let (accounts, missed) = admin.accounts(&admin.survey().await?).await;
            for (address, accounts) in &accounts {
                match (change, accounts.iter().any(|it| it.name == name)) {
                    (Change::CreateAccount, false) => {
                        admin.create_account_at(address, name, &new_account()).await?
                    }
                    (Change::DeleteAccount, true) => admin.delete_account_at(address, name).await?,
                    _ => {}
                }
            }
            missed
        }
        _ => admin.known_brokers().await?.on_masters(on_master).await.missed,
    };
    sometimes!("cluster: a change reported a missed broker", !missed.is_empty());
    missed.first().map_or(Ok(()), |missed| Err(missed.to_string().into()))
}
