//! Manages quotas. RocketMQ's brokers do not support these requests.

use std::collections::BTreeMap;

use protocol::body::{Quota, QuotaKind};
use protocol::{RemotingCommand, RequestCode};

use crate::error::ClientError;
use crate::operators::admin::{Admin, Master};
use crate::operators::definitions::{Definitions, Table};

impl Admin {
    /// Returns the quotas of one broker, sorted by kind and name. A broker that does not support
    /// quotas has none.
    ///
    /// # Errors
    /// See [`Admin::topics_at`].
    pub async fn quotas_at(&self, address: &str) -> Result<Vec<Quota>, ClientError> {
        Ok(Definitions::read(self, address, &[Table::Quotas]).await.complete()?.quotas)
    }

    /// Creates a quota on one broker, or replaces all limits of an existing quota.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to repeat.
    pub async fn set_quota_at(&self, address: &str, quota: &Quota) -> Result<(), ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::SET_QUOTA);
        self.get(address, request.with_body(quota.encode())).await.map(drop)
    }

    /// Deletes a quota from one broker. A missing quota is not an error.
    ///
    /// # Errors
    /// See [`Admin::topics_at`]. The call is safe to repeat.
    pub async fn delete_quota_at(
        &self,
        address: &str,
        kind: QuotaKind,
        name: &str,
    ) -> Result<(), ClientError> {
        let request = RemotingCommand::request_without_header(RequestCode::DELETE_QUOTA);
        self.get(address, request.with_body(Quota::new(kind, name).encode())).await.map(drop)
    }

    /// Returns the quotas of one broker by [`Quota::subject`].
    pub(crate) async fn quota_table(
        &self,
        address: &str,
    ) -> Result<BTreeMap<String, Quota>, ClientError> {
        Ok(self.quotas_at(address).await?.into_iter().map(|it| (it.subject(), it)).collect())
    }
}

/// Returns each distinct quota in the brokers' `lists`, with the names of the brokers that have it.
pub fn distinct_quotas(lists: &[(Master, Vec<Quota>)]) -> BTreeMap<&Quota, Vec<&str>> {
    let mut distinct: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for (master, quotas) in lists {
        for quota in quotas {
            distinct.entry(quota).or_default().push(&master.name);
        }
    }
    distinct
}
