//! The JSON file that `HOTFIRE_REFERENCE` names, through which other programs use the cluster.

use anyhow::Result;
use serde_json::{Value, json};

use super::cli::{Cli, SETUP};
use super::cluster::{BROKER_NAME, Reference};
use super::host::Host;
use super::teams::{Account, TEAMS, Team};

pub(super) fn describe(cluster: &Reference<'_>) -> Result<Value> {
    let cli = &cluster.cli;
    let nodes: Result<Vec<_>> = cluster.nodes.iter().map(describe_node).collect();
    let teams: Result<Vec<_>> = TEAMS.into_iter().map(|team| describe_team(cli, team)).collect();
    Ok(json!({
        "namesrv": cluster.namesrv(),
        "brokerName": BROKER_NAME,
        "caFile": cli.ca_file(),
        "tlsConfig": cli.tls_config(),
        "setupDirectory": cli.directory.join(SETUP),
        "gateway": {
            "address": cluster.gateway_address(),
            "directory": cluster.gateway.directory,
            "log": cluster.gateway.log_path(),
            "pid": cluster.gateway.pid()?,
        },
        "nodes": nodes?,
        "operator": describe_account(cli, Account::Operator)?,
        "teams": teams?,
    }))
}

fn describe_node(node: &Host<'_>) -> Result<Value> {
    Ok(json!({
        "host": node.ip,
        "namesrv": node.namesrv_address(),
        "broker": node.broker_address(),
        "grpc": node.grpc_address(),
        "console": node.console_url(),
        "metrics": node.metrics_url(),
        "directory": node.directory,
        "log": node.log_path(),
        "pid": node.pid()?,
    }))
}

fn describe_team(cli: &Cli, team: Team) -> Result<Value> {
    let name = team.name;
    Ok(json!({
        "name": name,
        "prefix": format!("{name}_"),
        "lead": describe_account(cli, Account::Lead(team))?,
        "application": describe_account(cli, Account::Application(team))?,
        "topics": {
            "plain": team.plain_topic(),
            "ordered": team.ordered_topic(),
            "delayed": format!("{name}_reminders"),
            "transactional": format!("{name}_payments"),
        },
        "groups": { "concurrent": team.concurrent_group(), "ordered": team.ordered_group() },
    }))
}

fn describe_account(cli: &Cli, account: Account) -> Result<Value> {
    Ok(json!({
        "accessKey": account.name(),
        "secretKey": cli.secret(account)?,
        "secretFile": cli.secret_file(account),
        "context": account.name(),
    }))
}
