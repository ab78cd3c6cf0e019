//! The admin client shared by the commands that inspect and change a cluster.

use std::collections::BTreeSet;
use std::sync::MutexGuard;

use hotfire_client::route::MASTER_ID;
use hotfire_client::{Admin, ClientError, Master};
use runtime::sync::Mutex;

use super::args::NameServers;
use super::diagnosis::NO_MASTER;
use super::tool::Tool;
use crate::failure::Failure;
use crate::term::output;

/// A cluster connection with an admin client, used for the duration of one command.
pub(crate) struct AdminSession {
    pub(crate) tool: Tool,
    pub(crate) admin: Admin,
    /// The reasons why brokers are missing from the command's output.
    gaps: Mutex<BTreeSet<String>>,
}

impl AdminSession {
    /// Creates a client for the given name servers.
    pub(crate) fn start(servers: &NameServers) -> Result<Self, Failure> {
        let tool = Tool::start(servers.namesrv.clone())?;
        Ok(Self { admin: tool.client.admin(), tool, gaps: Mutex::default() })
    }

    /// Shuts down the client, then prints the command's output or returns its failure. Fails after
    /// printing if the output is incomplete.
    pub(crate) async fn finish(self, result: Result<String, Failure>) -> Result<(), Failure> {
        self.tool.client.shutdown().await;
        output::write(result?.as_bytes())?;
        self.check_complete()
    }

    /// Fails if a broker was skipped since the last call.
    pub(crate) fn check_complete(&self) -> Result<(), Failure> {
        let gaps = std::mem::take(&mut *self.gaps());
        if gaps.is_empty() {
            return Ok(());
        }
        let failure =
            gaps.into_iter().fold(Failure::new("the result is incomplete"), Failure::because);
        Err(failure.remedy("check the brokers with `hotfire cluster` and `hotfire replicas`"))
    }

    /// Records why the result is incomplete, so that the command fails after printing its output.
    pub(crate) fn record_gap(&self, cause: String) {
        self.gaps().insert(cause);
    }

    /// Returns true if no broker has been skipped.
    pub(crate) fn is_complete(&self) -> bool {
        self.gaps().is_empty()
    }

    /// Returns the response of the broker called `name`. If the request failed, records that the
    /// output is incomplete and returns `None`. Fails if the broker denied the request.
    pub(crate) fn or_skip<T>(
        &self,
        name: &str,
        response: Result<T, ClientError>,
    ) -> Result<Option<T>, Failure> {
        match response {
            Ok(response) => Ok(Some(response)),
            Err(error) if error.is_denied() => {
                Err(self.tool.failed(format!("{name} denied the request"), &error))
            }
            Err(error) => {
                self.gaps().insert(format!("{name}: {error}"));
                Ok(None)
            }
        }
    }

    /// Returns the master of every broker, or only of the broker called `name`. Fails if one of
    /// those brokers has no master.
    pub(crate) async fn masters(&self, name: Option<&str>) -> Result<Vec<Master>, Failure> {
        let (masters, missing) = self.find_masters(name).await?;
        if missing.is_empty() {
            return Ok(masters);
        }
        let what = format!("no master is registered for {}", missing.join(", "));
        Err(Failure::new(what).remedy(NO_MASTER))
    }

    /// Returns the registered masters, for a command that prints partial results. Each broker
    /// without a master makes the output incomplete.
    pub(crate) async fn available_masters(&self) -> Result<Vec<Master>, Failure> {
        let (masters, missing) = self.find_masters(None).await?;
        self.gaps().extend(missing.iter().map(|name| format!("{name}: no master is registered")));
        Ok(masters)
    }

    /// Returns the matching masters, and the names of the matching brokers that have no master.
    /// Fails if no broker matches.
    async fn find_masters(
        &self,
        name: Option<&str>,
    ) -> Result<(Vec<Master>, Vec<String>), Failure> {
        let response = self.admin.clusters().await;
        let clusters =
            response.map_err(|error| self.tool.failed("failed to list the brokers", &error))?;
        let (mut masters, mut missing) = (Vec::new(), Vec::new());
        for mut broker in clusters.broker_addr_table.into_values() {
            if name.is_some_and(|name| name != broker.broker_name) {
                continue;
            }
            let (cluster, name) = (broker.cluster, broker.broker_name);
            match broker.broker_addrs.remove(&MASTER_ID) {
                Some(address) => masters.push(Master { cluster, name, address }),
                None => missing.push(name),
            }
        }
        masters.sort();
        if !masters.is_empty() || !missing.is_empty() {
            return Ok((masters, missing));
        }
        let what = match name {
            Some(name) => format!("broker {name} not found"),
            None => "no brokers found".to_owned(),
        };
        Err(Failure::new(what)
            .because(format!("no matching broker is registered at {}", self.tool.namesrv))
            .remedy("list the brokers with `hotfire cluster`"))
    }

    fn gaps(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.gaps.lock()
    }
}
