//! Runs the commands of `hotfire tier` on a converged cluster.

use std::collections::BTreeSet;

use broker::BrokerConfig;
use hotfire_client::Client;
use protocol::body::TierReport;
use runtime::Boxed;
use sim::Bucket;
use sim::fault::clock;

use super::objects;
use crate::seed::expiry::CompleteLog;
use crate::seed::operator::{Attempt, Operator, Step};

pub(super) const CLAIM: (&str, &str) = (
    "TIER",
    "The commands of the tier report exactly the missing objects, and delete only the history that \
     they name, and only with force if it is recent.",
);

/// The age from which a history is deleted without force, in ms.
const DAY_MS: i64 = 86_400_000;

type Command = Boxed<'static, Attempt<TierReport>>;

/// The operator of one broker name's leader.
pub(super) struct Commands<'a, 'run> {
    pub(super) operator: &'a Operator<'run>,
    pub(super) bucket: &'a Bucket,
    pub(super) leader: BrokerConfig,
}

impl Commands<'_, '_> {
    /// Checks that a verification finds nothing, except for an object that is hidden meanwhile.
    pub(super) async fn verify(&self) -> Step {
        let referenced = self.referenced();
        let hidden = (!referenced.is_empty()).then(|| self.operator.pick(&referenced));
        let hidden = hidden.and_then(|key| Some((self.bucket.lose(&key)?, key)));
        let report = self.status(true).await;
        if let Some((bytes, key)) = &hidden {
            self.bucket.replace(key, bytes.clone());
        }
        let missing = report?.missing.ok_or("the verification has no result")?;
        let is_hidden = |url: &String| hidden.as_ref().is_some_and(|(_, key)| url.ends_with(key));
        if let Some(url) = missing.iter().find(|url| !is_hidden(url)) {
            return Err(format!("the verification reports {url} as missing"));
        }
        runtime::sometimes!("runner: a verification found a missing object", !missing.is_empty());
        // The object's messages can expire during the verification.
        match hidden.filter(|(_, key)| missing.is_empty() && self.referenced().contains(key)) {
            Some((_, key)) => Err(format!("the verification overlooks the loss of {key}")),
            None => Ok(()),
        }
    }

    /// Checks the end of the backup that `replica` reads from the bucket, as it does for `accept-loss`.
    pub(super) async fn read_backup_end(&self, replica: &str, reported: Option<u64>) -> Step {
        let read = |client: Client| -> Command {
            let address = replica.to_owned();
            Box::pin(async move { Ok(client.admin().backup_end(&address).await?) })
        };
        let end = self.operator.run(&read).await?.backed_up_to;
        let possible = reported..=Some(self.status(false).await?.log_end);
        if possible.contains(&end) {
            return Ok(());
        }
        Err(format!("{replica} reads a backup up to {end:?} instead of {possible:?}"))
    }

    /// Deletes the history `store_id`, which a broker has written in the last minutes.
    pub(super) async fn delete_history(&self, store_id: &str) -> Step {
        let own_id = self.status(false).await?.store_id.unwrap_or_default();
        self.check_refusal(&own_id, true, "is not another history").await?;
        let mut remaining = self.histories();
        if !remaining.remove(store_id) {
            return Ok(());
        }
        if self.leader_clock_error_ms() < DAY_MS / 2 {
            self.check_refusal(store_id, false, "may still use it").await?;
        }
        self.delete(store_id, true).await?;
        runtime::sometimes!("runner: the history of a drill was deleted");
        let found = self.histories();
        if found != remaining {
            return Err(format!("deleting {store_id} has left {found:?} instead of {remaining:?}"));
        }
        self.verify().await
    }

    async fn check_refusal(&self, store_id: &str, force: bool, cause: &str) -> Step {
        match self.delete(store_id, force).await {
            Err(error) if error.contains(cause) => Ok(()),
            other => Err(format!("deleting {store_id} returned {other:?} instead of {cause:?}")),
        }
    }

    /// Returns the store ids that have a head in the bucket.
    fn histories(&self) -> BTreeSet<String> {
        let store_id = |key: String| {
            let (prefix, _) = key.split_once("/heads/")?;
            Some(prefix.rsplit('/').next()?.to_owned())
        };
        self.bucket.objects().into_keys().filter_map(store_id).collect()
    }

    fn leader_clock_error_ms(&self) -> i64 {
        let replicas = self.operator.replicas(&self.operator.node);
        let errors = replicas.iter().map(|node| clock::error_ms(&self.operator.control, node));
        errors.max().unwrap_or(0)
    }

    async fn delete(&self, store_id: &str, force: bool) -> Step<TierReport> {
        let delete = |client: Client| -> Command {
            let (address, store_id) = (self.leader.listen.clone(), store_id.to_owned());
            Box::pin(async move {
                Ok(client.admin().delete_tier_history(&address, &store_id, force).await?)
            })
        };
        self.operator.run(&delete).await
    }

    async fn status(&self, verify: bool) -> Step<TierReport> {
        let query = |client: Client| -> Command {
            let address = self.leader.listen.clone();
            Box::pin(async move { Ok(client.admin().tier_status(&address, verify).await?) })
        };
        self.operator.run(&query).await
    }

    /// Returns the keys of the indexes and packs that the log currently references.
    fn referenced(&self) -> Vec<String> {
        let log = CompleteLog::of(&mut self.operator.director(), &self.leader.name);
        log.map(|log| objects::referenced(self.bucket, &log)).unwrap_or_default()
    }
}
