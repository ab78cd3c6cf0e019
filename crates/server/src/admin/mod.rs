//! The admin client shared by the commands that inspect and change a cluster.

mod cluster;
mod groups;
mod top;
mod topics;

pub(crate) use cluster::{broker, clients, cluster};
pub(crate) use groups::{group, lag};
pub(crate) use top::top;
pub(crate) use topics::topic;

use std::io::IsTerminal;

use hotfire_client::{Admin, Master};

use crate::cli::NameServers;
use crate::failure::Failure;
use crate::output;
use crate::tool::Tool;

/// A cluster connection with an admin client, used for the duration of one command.
struct Operator {
    tool: Tool,
    admin: Admin,
}

impl Operator {
    fn start(servers: &NameServers) -> Result<Self, Failure> {
        let tool = Tool::start(servers.namesrv.clone())?;
        Ok(Self { admin: tool.client.admin(), tool })
    }

    /// Shuts down the client, then prints the command's output or returns its failure.
    async fn end(self, result: Result<String, Failure>) -> Result<(), Failure> {
        self.tool.client.shutdown().await;
        output::write(result?.as_bytes()).map(drop)
    }

    /// Returns all masters, or only the master of the broker called `name`. Fails if there is none.
    async fn masters(&self, name: Option<&str>) -> Result<Vec<Master>, Failure> {
        let asked = self.admin.masters().await;
        let mut masters = asked
            .map_err(|error| self.tool.failed("cannot tell which brokers there are", &error))?;
        masters.retain(|master| name.is_none_or(|name| name == master.name));
        if !masters.is_empty() {
            return Ok(masters);
        }
        let what = match name {
            Some(name) => format!("there is no broker {name}"),
            None => "there is no broker".to_owned(),
        };
        let remedy = "see which there are: hotfire cluster";
        Err(Failure::new(what)
            .because(format!("none is registered at {}", self.tool.namesrv))
            .remedy(remedy))
    }
}

/// Prompts for confirmation of an irreversible action, unless `yes` is set. `what` completes the
/// sentence "This will ...".
fn confirm(what: &str, yes: bool) -> Result<(), Failure> {
    if yes {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::new("nothing was changed")
            .because(format!("this would {what}, and there is no terminal to ask at"))
            .remedy("give --yes"));
    }
    output::tell(&format!("This will {what}. Do it? [y/N]"));
    let mut answer = String::new();
    let read = std::io::stdin().read_line(&mut answer);
    read.map_err(|error| Failure::from_error("nothing was changed", &error))?;
    match answer.trim() {
        "y" | "Y" | "yes" => Ok(()),
        _ => Err(Failure::new("nothing was changed")),
    }
}
