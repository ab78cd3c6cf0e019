//! `hotfire broker config`: shows or changes the configuration of running brokers.

use std::collections::BTreeMap;

use clap::Args;
use hotfire_client::{Admin, ClientError, Master};
use protocol::settings::{CHANGED_AT_RUNTIME, UNSET};
use serde_json::json;
use server_config::durations;

use super::config_preview;
use super::config_view::SettingsView;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::retention::NewRetention;
use crate::failure::Failure;
use crate::term::output;

/// Arguments of `broker config`.
#[derive(Debug, Args)]
pub(crate) struct BrokerSettingsArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Show or change this broker only
    #[arg(long, value_name = "NAME")]
    pub(crate) broker: Option<String>,
    /// Show or change only this replica of the broker: a member name such as n1, or an address. A
    /// replicated setting still changes on every member of a replica group
    #[arg(long, value_name = "MEMBER", requires = "broker")]
    replica: Option<String>,
    /// Settings to change. The changes apply immediately and persist across restarts
    #[arg(value_name = "KEY=VALUE", value_parser = setting)]
    pub(crate) set: Vec<(String, String)>,
    /// End the runtime change of this setting, so that the configuration file applies again. Can be
    /// repeated
    #[arg(long, value_name = "KEY", conflicts_with = "set", value_parser = removable)]
    unset: Vec<String>,
    #[command(flatten)]
    view: SettingsView,
    /// Show the values before and after, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Apply a shorter retention immediately, even if it deletes unconsumed or tiered messages.
    /// Otherwise a terminal prompts, and in a script such a retention applies after 24 hours
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print one JSON object per broker
    #[arg(long)]
    pub(crate) json: bool,
}

/// Parses a `KEY=VALUE` argument.
fn setting(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.trim().is_empty());
    let (name, value) = pair.ok_or("expected KEY=VALUE")?;
    let name = name.trim();
    let value = value.trim();
    // Brokers store and replicate plain numbers, which older versions and RocketMQ also accept.
    let number = durations::to_number(name, value);
    if let Some(unit) = durations::unit(name)
        && number.is_none()
        && value.parse::<i64>().is_err()
    {
        return Err(format!("expected whole {unit}, as a number or as a time such as 2h"));
    }
    // An unknown or ignored key may have other values on a RocketMQ broker.
    let key = server_config::known::find(server_config::Role::Broker, name);
    if let Some(key) = key.filter(|key| !key.effect.is_ignored() && value != UNSET) {
        key.parse(value)?;
    }
    Ok((name.to_owned(), number.map_or_else(|| value.to_owned(), |number| number.to_string())))
}

/// Parses the key of `--unset`.
fn removable(name: &str) -> Result<String, String> {
    if [protocol::retention::SETTING, "namesrvAddr"].contains(&name) {
        return Err(format!("this setting cannot be unset; pass {name}=VALUE instead"));
    }
    let key = server_config::known::find(server_config::Role::Broker, name);
    key.map(|key| key.name.to_owned()).ok_or_else(|| "expected the name of a setting".to_owned())
}

/// Fails if a running replica would store [`UNSET`] as an ordinary value.
async fn require_unset(session: &AdminSession, broker: Option<&str>) -> Result<(), Failure> {
    let survey = session.survey(broker).await?;
    for replica in &survey.replicas {
        if replica.stats.is_err() {
            continue;
        }
        let settings = session.admin.settings_at(&replica.address).await;
        let settings = settings.map_err(|error| change_failed(session, &replica.broker, &error))?;
        if !settings.contains_key(CHANGED_AT_RUNTIME) {
            return Err(Failure::new("nothing was changed")
                .because(format!("{} does not report its runtime changes", replica.address))
                .remedy("try again, or pass KEY=VALUE if the broker runs an older version"));
        }
    }
    Ok(())
}

/// Prints or changes the configuration of running brokers.
pub(crate) async fn run(mut args: BrokerSettingsArgs) -> Result<(), Failure> {
    args.set.extend(args.unset.iter().map(|name| (name.clone(), UNSET.to_owned())));
    let session = AdminSession::start(&args.servers)?;
    let result = settings(&session, &args).await;
    session.finish(result).await
}

async fn settings(session: &AdminSession, args: &BrokerSettingsArgs) -> Result<String, Failure> {
    let broker = args.broker.as_deref();
    if !args.unset.is_empty() {
        require_unset(session, broker).await?;
    }
    let targets = match &args.replica {
        Some(replica) => vec![find_replica(session, broker, replica).await?],
        None if !args.set.is_empty() && !args.dry_run => return change_all(session, args).await,
        None if broker.is_none() => session.available_masters().await?,
        None => session.masters(broker).await?,
    };
    if args.dry_run && !args.set.is_empty() {
        return config_preview::render(session, &targets, &args.set, args.json).await;
    }
    let mut text = String::new();
    for master in targets {
        let name = &master.name;
        if !args.set.is_empty() {
            let admin = confirm_retention(session, args, std::slice::from_ref(&master)).await?;
            let changed = admin.change_settings_at(&master.address, &args.set).await;
            changed.map_err(|error| change_failed(session, name, &error))?;
            return Ok(changed_line(&admin, args, &master).await);
        }
        let settings = session.admin.settings_at(&master.address).await;
        let Some(settings) = session.or_skip(name, settings)? else { continue };
        text += &args.view.render(name, settings, args.json)?;
    }
    Ok(text)
}

/// Changes the settings on every replica of the selected brokers.
async fn change_all(session: &AdminSession, args: &BrokerSettingsArgs) -> Result<String, Failure> {
    let survey = session.survey(args.broker.as_deref()).await?;
    let admin = confirm_retention(session, args, &survey.known.masters()).await?;
    let outcome = admin.change_settings(&survey, &args.set).await;
    if let ([], [first, others @ ..]) = (&outcome.reached[..], &outcome.missed[..]) {
        session.record_missed(others);
        return Err(change_failed(session, &first.broker, &first.error));
    }
    session.record_missed(&outcome.missed);
    let mut text = String::new();
    for (master, ()) in &outcome.reached {
        text += &changed_line(&admin, args, master).await;
    }
    Ok(text)
}

fn new_retention(args: &BrokerSettingsArgs) -> Option<NewRetention<'_>> {
    let (_, hours) = args.set.iter().rfind(|(name, _)| name == protocol::retention::SETTING)?;
    Some(NewRetention::Default(hours))
}

/// Returns a client whose requests state whether the operator has confirmed a new retention.
async fn confirm_retention(
    session: &AdminSession,
    args: &BrokerSettingsArgs,
    masters: &[Master],
) -> Result<Admin, Failure> {
    let Some(retention) = new_retention(args) else { return Ok(session.admin.clone()) };
    for master in masters {
        retention.warn_about_history(&session.admin, master).await;
    }
    let is_confirmed = retention.confirm(&session.admin, masters, args.yes).await?;
    Ok(session.admin.with_retention_confirmed(is_confirmed))
}

async fn find_replica(
    session: &AdminSession,
    broker: Option<&str>,
    wanted: &str,
) -> Result<Master, Failure> {
    let mut replicas = session.survey(broker).await?.replicas.into_iter();
    match replicas.find(|it| it.id.is_some() && (it.label() == wanted || it.address == wanted)) {
        Some(it) => Ok(Master { cluster: it.cluster, name: it.broker, address: it.address }),
        None => Err(Failure::new(format!("replica {wanted} is not registered"))
            .remedy("list the replicas with `hotfire cluster`")),
    }
}

fn change_failed(session: &AdminSession, name: &str, error: &ClientError) -> Failure {
    session.tool.failed(format!("failed to change the settings of {name}"), error)
}

async fn changed_line(admin: &Admin, args: &BrokerSettingsArgs, master: &Master) -> String {
    let name = &master.name;
    let changed: BTreeMap<_, _> = args.set.iter().cloned().collect();
    let mut object = json!({ "broker": name, "changed": changed });
    if let Some(retention) = new_retention(args)
        && let Some(time_ms) = retention.report_pending(admin, master).await
    {
        object["retentionAppliesAtMs"] = json!(time_ms);
    }
    output::result_line(args.json, &object, &format!("changed {name}"))
}
