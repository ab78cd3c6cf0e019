//! `hotfire cluster`: lists the replicas of all known brokers, or checks the cluster's health.

use std::io::{self, IsTerminal};

use clap::{Args, Subcommand};
use hotfire_client::health::{Guarantee, Kind, Replica, Standby, format_metrics};
use serde_json::json;
use text::grouped;

use super::cluster_findings;
use super::cluster_gateways::{self, ForgetGatewayArgs};
use super::common::admin::AdminSession;
use super::common::args::NameServers;
use super::setup::{extend, hosts, init, renew, rotate, standby, switch};
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// Arguments of `cluster`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    command: Option<ClusterCommand>,
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Print one JSON object per registered replica, including all its runtime statistics
    #[arg(long)]
    pub(crate) json: bool,
    /// List only the gateways. With --json, print one JSON object per gateway
    #[arg(long)]
    gateways: bool,
}

/// Subcommands of `cluster`.
#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Report missing brokers, failing replicas and gateways, stuck consumer groups and differences
    /// between brokers. Exit with code 1 if any finding is an error
    #[command(visible_alias = "health")]
    Check(ClusterCheckArgs),
    /// Remove a retired gateway that did not shut down gracefully from the name servers
    ForgetGateway(ForgetGatewayArgs),
    /// Write the configuration, certificates and secrets of a new cluster, and save its context
    Init(init::InitArgs),
    /// Write the directory of a new host, wait for its node, and add it to the replica group
    AddHost(hosts::AddHostArgs),
    /// Write the directory of a new host, wait for its node, and let it replace a stopped host
    ReplaceHost(hosts::ReplaceHostArgs),
    /// Issue new certificates for all hosts
    Renew(renew::RenewArgs),
    /// Update all directories from cluster.json, and list the hosts that need a copy or a restart
    Generate(extend::GenerateArgs),
    /// Write the directories of another replica group, which adds write and storage capacity
    AddGroup(extend::AddGroupArgs),
    /// Write the directories of a second site, wait for its nodes, and let them replicate as the standby
    AddStandby(standby::AddStandbyArgs),
    /// Move the cluster to its other site, or take over from a lost site with --accept-loss
    Switch(switch::SwitchArgs),
    /// Write the directory of a new gateway, and let the brokers trust that gateway
    AddGateway(extend::AddGatewayArgs),
    /// Add a name or address, such as a load balancer's, to every certificate
    AddAlias(extend::AddAliasArgs),
    /// Replace the certificate authority in three steps, without a restart
    RotateCa(rotate::RotateArgs),
    /// Replace the cluster secret in three steps, each with a rolling restart
    RotateSecret(rotate::RotateArgs),
}

/// Arguments of `cluster check`.
#[derive(Debug, Args)]
struct ClusterCheckArgs {
    #[command(flatten)]
    servers: NameServers,
    /// Print the number of findings of each kind in Prometheus' text format
    #[arg(long, conflicts_with = "json")]
    prometheus: bool,
    /// Print one JSON object per finding
    #[arg(long)]
    json: bool,
    /// Also print one JSON object with the guarantee of each broker name, and one with its standby's lag
    #[arg(long, requires = "json")]
    guarantees: bool,
}

/// Runs `cluster` or a subcommand. The list and the check fail after printing if a broker is missing,
/// but only the check fails for a stopped follower.
pub(crate) async fn run(args: ClusterArgs) -> Result<(), Failure> {
    let check_args = match args.command {
        None => None,
        Some(ClusterCommand::Check(args)) => Some(args),
        Some(ClusterCommand::ForgetGateway(args)) => return cluster_gateways::forget(args).await,
        Some(ClusterCommand::Init(args)) => return init::run(&args).await,
        Some(ClusterCommand::AddHost(args)) => return hosts::add(args).await,
        Some(ClusterCommand::ReplaceHost(args)) => return hosts::replace(args).await,
        Some(ClusterCommand::Renew(args)) => return renew::run(&args).await,
        Some(ClusterCommand::Generate(args)) => return extend::generate(&args),
        Some(ClusterCommand::AddGroup(args)) => return extend::add_group(&args).await,
        Some(ClusterCommand::AddStandby(args)) => return standby::add(&args).await,
        Some(ClusterCommand::Switch(args)) => return switch::run(&args).await,
        Some(ClusterCommand::AddGateway(args)) => return extend::add_gateway(&args),
        Some(ClusterCommand::AddAlias(args)) => return extend::add_alias(&args),
        Some(ClusterCommand::RotateCa(args)) => return rotate::ca(args).await,
        Some(ClusterCommand::RotateSecret(args)) => return rotate::secret(args).await,
    };
    let session = AdminSession::start(check_args.as_ref().map_or(&args.servers, |it| &it.servers))?;
    let result = match &check_args {
        Some(args) => check(&session, args).await,
        None if args.gateways => list_gateways(&session, args.json).await,
        None => list(&session, args.json).await,
    };
    session.finish(result).await
}

async fn list(session: &AdminSession, is_json: bool) -> Result<String, Failure> {
    let survey = session.survey(None).await?;
    let mut registered = survey.clone();
    for it in registered.replicas.extract_if(.., |it| it.id.is_none()) {
        output::warn(&format!("{}: replica {} is down", it.broker, it.label()));
    }
    let missed = registered.missed();
    session.record_missed(&missed);
    // A leader without a quorum is still registered, and responds.
    for it in survey.findings() {
        if it.kind == Kind::BrokerMissing && missed.iter().all(|other| other.broker != it.broker) {
            session.record_gap(format!("{}: {}", it.broker, it.detail));
        }
    }
    if survey.replicas.iter().any(|it| it.stats.is_err() && !it.is_down()) {
        // The request was denied.
        session.check_complete()?;
    }
    if is_json {
        return Ok(registered.replicas.iter().map(json_line).collect());
    }
    let headings = [
        "CLUSTER", "BROKER", "MEMBER", "ROLE", "ADDRESS", "VERSION", "COMMIT", "IN/S", "OUT/S",
        "DISK",
    ];
    let mut rows = Vec::new();
    for broker in survey.known.brokers.values() {
        let replicas = survey.replicas_of(&broker.name);
        if replicas.is_empty() {
            let mut row =
                vec![broker.cluster.clone(), broker.name.clone(), "-".into(), "down".into()];
            row.resize(headings.len(), "-".to_owned());
            rows.push(row);
        }
        rows.extend(replicas.into_iter().map(row));
    }
    let gateways = cluster_gateways::list(session, &survey.known, false).await;
    let separator = if gateways.is_empty() { "" } else { "\n" };
    Ok(format!("{}{separator}{gateways}", table(&headings, rows)))
}

async fn list_gateways(session: &AdminSession, is_json: bool) -> Result<String, Failure> {
    let text = cluster_gateways::list(session, &session.known(None).await?, is_json).await;
    if text.is_empty() {
        output::status("no gateway has reported to the name servers");
    }
    Ok(text)
}

fn row(replica: &Replica) -> Vec<String> {
    let or_dash = |text: Option<&str>| text.unwrap_or("-").to_owned();
    let stat = |name| replica.stat(name).map(str::to_owned);
    vec![
        replica.cluster.clone(),
        replica.broker.clone(),
        or_dash(replica.member.as_deref()),
        replica.role_label().to_owned(),
        replica.address.clone(),
        or_dash(replica.version()),
        or_dash(replica.commit()),
        rate(stat("putTps")),
        rate(stat("getTransferedTps")),
        percent(stat("commitLogDiskRatio")),
    ]
}

fn json_line(replica: &Replica) -> String {
    let object = json!({
        "cluster": replica.cluster,
        "broker": replica.broker,
        "id": replica.id,
        "member": replica.member,
        "role": replica.role(),
        "hasQuorum": replica.has_quorum(),
        "address": replica.address,
        "version": replica.version(),
        "commit": replica.commit(),
        "zone": replica.zone(),
        "stats": replica.stats.as_ref().ok(),
        "figures": replica.stats.as_ref().ok(),
        "error": replica.stats.as_ref().err().map(ToString::to_string),
    });
    format!("{object}\n")
}

async fn check(session: &AdminSession, args: &ClusterCheckArgs) -> Result<String, Failure> {
    let survey = session.survey(None).await?;
    let report = session.admin.check(&survey).await;
    session.record_missed(&report.missed);
    if report.omits_secrets {
        output::status(
            "secret keys and white lists were not compared, because only an administrator may read them",
        );
    }
    let findings = &report.findings;
    let incidents = survey.incidents(findings);
    let text = match args {
        ClusterCheckArgs { prometheus: true, .. } => {
            format_metrics(findings, session.is_complete())
        }
        ClusterCheckArgs { json: true, .. } => cluster_findings::json_lines(&incidents),
        _ if !findings.is_empty() && io::stdout().is_terminal() => {
            cluster_findings::blocks(&incidents)
        }
        _ if !findings.is_empty() => cluster_findings::rows(&incidents),
        _ if session.is_complete() => "no problems found\n".to_owned(),
        _ => String::new(),
    };
    for guarantee in &report.guarantees {
        if args.guarantees {
            output::write(guarantee_line(guarantee).as_bytes())?;
        } else if !args.json && !args.prometheus {
            // Scripts expect only findings on standard output.
            output::status(&format!("{}: {}", guarantee.broker, guarantee.describe()));
        }
    }
    for standby in survey.standbys() {
        if args.guarantees {
            output::write(standby_line(&standby).as_bytes())?;
        } else if !args.json && !args.prometheus {
            output::status(&format!("{}: {}", standby.broker, standby.describe()));
        }
    }
    output::write(text.as_bytes())?;
    match findings.iter().filter(|it| it.kind.is_error()).count() {
        0 => Ok(String::new()),
        1 => Err(Failure::new("the check found 1 error")),
        errors => Err(Failure::new(format!("the check found {errors} errors"))),
    }
}

fn guarantee_line(guarantee: &Guarantee) -> String {
    let object = json!({
        "severity": "info",
        "kind": "guarantee",
        "broker": guarantee.broker,
        "mode": guarantee.mode,
        "survivesPowerLoss": guarantee.survives_power_loss,
        "survivesDiskLoss": guarantee.survives_disk_loss,
        "detail": guarantee.describe(),
    });
    format!("{object}\n")
}

fn standby_line(standby: &Standby) -> String {
    let object = json!({
        "severity": "info",
        "kind": "standby",
        "broker": standby.broker,
        "site": standby.site,
        "lagBytes": standby.lag_bytes,
        "lagMs": standby.lag_ms,
        "outOfSync": standby.out_of_sync,
        "detail": standby.describe(),
    });
    format!("{object}\n")
}

/// Formats the first value of a RocketMQ TPS statistic, which is the average over the last 10 s.
pub(super) fn rate(text: Option<String>) -> String {
    let first = text.as_deref().and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    first.map_or("-".to_owned(), |rate| grouped(rate.round() as u64))
}

/// Formats a ratio between 0 and 1 as a percentage.
pub(super) fn percent(text: Option<String>) -> String {
    let ratio = text.and_then(|text| text.parse::<f64>().ok());
    ratio.map_or("-".to_owned(), |ratio| format!("{:.0} %", ratio * 100.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_statistics_and_shows_a_dash_for_missing_values() {
        assert_eq!(rate(Some("1234.5 1.0 2.0 ".into())), grouped(1_235));
        assert_eq!((rate(None), percent(Some("0.19".into()))), ("-".into(), "19 %".into()));
    }
}
