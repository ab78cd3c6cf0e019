//! The cluster-wide operations that involve every replica, not only every leader.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use protocol::ResponseCode;
use protocol::settings::REPLICATED;

use super::known::{Missed, Outcome};
use super::survey::Survey;
use crate::error::ClientError;
use crate::operators::accounts::Account;
use crate::operators::admin::Admin;

impl Admin {
    /// Changes settings on every replica in `survey`. A replica that is down is not missed if it will
    /// receive all the changes from its leader's log. The call is safe to repeat.
    pub async fn change_settings(
        &self,
        survey: &Survey,
        settings: &[(String, String)],
    ) -> Outcome<()> {
        let are_replicated = settings.iter().all(|(name, _)| REPLICATED.contains(&name.as_str()));
        let uses_log = |broker: &str| are_replicated && survey.replicates_changes(broker);
        let changing = survey.known.on_masters(|master| {
            let must_be_logged = !settings.is_empty() && uses_log(&master.name);
            async move {
                // A master that has become a slave since the survey changes only its own files.
                if self.send_settings(&master.address, settings).await? || !must_be_logged {
                    return Ok(());
                }
                Err(ClientError::Refused {
                    address: master.address,
                    code: ResponseCode::SERVICE_NOT_AVAILABLE,
                    remark: "the broker is no longer the master; repeat the change".to_owned(),
                })
            }
        });
        let mut outcome = changing.await;
        for (master, ()) in &outcome.reached {
            let replicas = survey.replicas_of(&master.name);
            let Some((leader, followers)) = replicas.split_first() else { continue };
            match &leader.stats {
                Ok(_) if uses_log(&master.name) => continue,
                Ok(_) => {}
                // The list of followers may be incomplete.
                Err(error) => outcome.missed.push(leader.missed(error.clone())),
            }
            for follower in followers {
                let error = match &follower.stats {
                    Ok(_) => self
                        .change_settings_at(&follower.address, settings)
                        .await
                        .err()
                        .map(Into::into),
                    Err(error) => Some(error.clone()),
                };
                outcome.missed.extend(error.map(|error| follower.missed(error)));
            }
        }
        outcome
    }

    /// Returns the accounts of each replica in `survey`, keyed by address, and the brokers and
    /// replicas whose accounts are unknown.
    pub async fn accounts(&self, survey: &Survey) -> (BTreeMap<String, Vec<Account>>, Vec<Missed>) {
        let replicas: Vec<_> = survey.replicas.iter().filter(|it| it.stats.is_ok()).collect();
        let results = join_all(replicas.iter().map(|it| self.accounts_at(&it.address))).await;
        let (mut accounts, mut missed) = (BTreeMap::new(), survey.missed());
        for (replica, result) in replicas.into_iter().zip(results) {
            match result {
                Ok(list) => _ = accounts.insert(replica.address.clone(), list),
                Err(error) => missed.push(replica.missed(error)),
            }
        }
        (accounts, missed)
    }
}
