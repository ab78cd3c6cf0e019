//! The admin client shared by the commands that inspect and change a cluster.

use hotfire_client::{Admin, Master};

use super::args::NameServers;
use super::tool::Tool;
use crate::failure::Failure;
use crate::term::output;

/// A cluster connection with an admin client, used for the duration of one command.
pub(crate) struct AdminSession {
    pub(crate) tool: Tool,
    pub(crate) admin: Admin,
}

impl AdminSession {
    /// Creates a client for the given name servers.
    pub(crate) fn start(servers: &NameServers) -> Result<Self, Failure> {
        let tool = Tool::start(servers.namesrv.clone())?;
        Ok(Self { admin: tool.client.admin(), tool })
    }

    /// Shuts down the client, then prints the command's output or returns its failure.
    pub(crate) async fn finish(self, result: Result<String, Failure>) -> Result<(), Failure> {
        self.tool.client.shutdown().await;
        output::write(result?.as_bytes()).map(drop)
    }

    /// Returns all masters, or only the master of the broker called `name`. Fails if there is none.
    pub(crate) async fn masters(&self, name: Option<&str>) -> Result<Vec<Master>, Failure> {
        let response = self.admin.masters().await;
        let mut masters =
            response.map_err(|error| self.tool.failed("failed to list the brokers", &error))?;
        masters.retain(|master| name.is_none_or(|name| name == master.name));
        if !masters.is_empty() {
            return Ok(masters);
        }
        let what = match name {
            Some(name) => format!("broker {name} not found"),
            None => "no brokers found".to_owned(),
        };
        let remedy = "list the brokers with `hotfire cluster`";
        Err(Failure::new(what)
            .because(format!("no matching master is registered at {}", self.tool.namesrv))
            .remedy(remedy))
    }
}
