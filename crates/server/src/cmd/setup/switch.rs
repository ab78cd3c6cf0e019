//! `hotfire cluster switch`: moves the cluster to its other site, or takes over after a site is lost.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use hotfire_client::sites::{GroupPlan, SiteError, SiteSwitch, SwitchedGroup};
use serde_json::{Value, json};
use text::grouped;

use super::directory::ClusterDirectory;
use super::layout::{LAYOUT, Layout};
use super::unlisted::REMEDY;
use super::{admission, probe, sites};
use crate::cmd::common::contexts;
use crate::cmd::common::tool::Tool;
use crate::cmd::replicas::name;
use crate::cmd::tier::warn_of_longer_backup;
use crate::failure::Failure;
use crate::term::prompt::confirm;
use crate::term::table::table;
use crate::term::{escape, output};

/// The time for which a takeover waits for the bucket, which may be lost too.
const BUCKET_WAIT: Duration = Duration::from_secs(1);

/// The time for which a completed switch waits for the new standby.
const STANDBY_WAIT: Duration = Duration::from_secs(10);
const STANDBY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The remedy for a group that cannot move.
const OTHERS: &str = "or select the other broker names with --broker";

/// Arguments of `cluster switch`.
#[derive(Debug, Args)]
pub(crate) struct SwitchArgs {
    /// Directory that `hotfire cluster init` wrote
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Name of the site that should become active
    #[arg(value_name = "SITE", value_parser = sites::name)]
    site: String,
    /// Take over from a lost site. The messages that it has not replicated are lost
    #[arg(long)]
    accept_loss: bool,
    /// Move only this broker name, for example because another has no working standby. Can be repeated
    /// [default: all broker names]
    #[arg(long, value_name = "NAME")]
    broker: Vec<String>,
    /// Skip the confirmation prompt of --accept-loss
    #[arg(long)]
    yes: bool,
    /// Wait this long for the switch to complete
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = text::duration)]
    timeout: Duration,
    /// Show the changes, and the loss of a takeover, without making them
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object per broker name
    #[arg(long)]
    json: bool,
}

/// Makes a site the active site of all broker names.
pub(crate) async fn run(args: &SwitchArgs) -> Result<(), Failure> {
    let cluster = ClusterDirectory::open(&args.directory)?;
    cluster.layout.check()?;
    admission::require_site(&cluster.layout, &args.site)?;
    if let Some(name) = args.broker.iter().find(|name| cluster.layout.group(name).next().is_none())
    {
        return Err(Failure::new(format!("{LAYOUT} has no broker {name}")).usage_error());
    }
    contexts::select_with_tls(cluster.prepare_context()?)?;
    let tool = Tool::start(Some(cluster.layout.namesrv()))?;
    let result = switch(&tool, &cluster, args).await;
    tool.client.shutdown().await;
    output::write(result?.as_bytes()).map(drop)
}

async fn switch(
    tool: &Tool,
    cluster: &ClusterDirectory,
    args: &SwitchArgs,
) -> Result<String, Failure> {
    let layout = &cluster.layout;
    let mut switch = SiteSwitch::new(&tool.client);
    for server in layout.servers() {
        if let Some(member) = &server.member
            && (args.broker.is_empty() || args.broker.contains(&member.broker))
        {
            let is_target = layout.sites.of(&server.host) == Some(&args.site);
            let address = probe::client_address(cluster, &server)?;
            switch.add_member(&member.broker, u64::from(member.number) + 1, address, is_target);
        }
    }
    let planning =
        async { if args.accept_loss { switch.plan_takeover().await } else { switch.plan().await } };
    let (plans, listed) = tokio::join!(planning, require_all_groups(tool, layout));
    if args.broker.is_empty() {
        listed?;
    }
    let plans = plans.map_err(|error| args.failure(tool, "nothing was changed", error))?;
    args.warn_of_risks(tool, layout, &plans).await;
    if args.dry_run {
        output::status("dry run: nothing was changed");
        return Ok(args.report(&plans, None));
    }
    let other = layout.sites.other(&args.site).unwrap_or_default();
    let is_takeover = plans.iter().any(|plan| plan.survivor.is_some());
    if is_takeover {
        plan_table(&plans).lines().for_each(output::status);
        let what = format!(
            "make {} the active site, and lose the messages that {other} stored after the last \
             record, even if they were acknowledged. Turn {other} off first: behind a partition, it \
             keeps acknowledging messages, which are set aside when it returns",
            args.site
        );
        confirm(&what, args.yes)?;
    }
    let progress = |broker: &str, step: &str| output::status(&format!("{broker}: {step}"));
    let switched = switch.run(&plans, args.timeout, &progress).await;
    let switched =
        switched.map_err(|error| args.failure(tool, "the switch is incomplete", error))?;
    if is_takeover {
        output::warn(&format!(
            "{other} keeps acknowledging messages until it is turned off or reaches {}. When it \
             returns, it becomes the standby, and `hotfire cluster check` reports the messages that \
             only it had",
            args.site
        ));
    } else if !args.accept_loss && !await_standby(tool, &switched).await {
        output::warn(&format!("the standby {other} is not in sync; see `hotfire cluster check`"));
    }
    Ok(args.report(&plans, Some(&switched)))
}

/// Waits until the former voters replicate from the new leaders, so that a check or another switch can
/// follow immediately. Returns false after [`STANDBY_WAIT`].
async fn await_standby(tool: &Tool, switched: &[SwitchedGroup]) -> bool {
    output::status("the switch is complete; waiting for the standby");
    let clock = &tool.runtime.clock;
    let waiting = async {
        loop {
            let survey = tool.client.admin().survey().await;
            let mut standbys = survey.map(|survey| survey.standbys()).unwrap_or_default();
            standbys.retain(|standby| !standby.is_lagging());
            let is_in_sync = |group: &SwitchedGroup| {
                standbys.iter().any(|standby| standby.broker == group.broker)
            };
            if switched.iter().all(is_in_sync) {
                return;
            }
            clock.sleep(STANDBY_POLL_INTERVAL).await;
        }
    };
    clock.timeout(STANDBY_WAIT, waiting).await.is_ok()
}

/// Fails if the name servers know a broker name that an outdated directory lacks. Without a name server,
/// the listed groups can still move.
async fn require_all_groups(tool: &Tool, layout: &Layout) -> Result<(), Failure> {
    let Ok(known) = tool.client.admin().known_brokers().await else { return Ok(()) };
    match known.brokers.keys().find(|name| layout.group(name).next().is_none()) {
        None => Ok(()),
        Some(name) => {
            Err(Failure::new(format!("{LAYOUT} lacks the broker {name}; nothing was changed"))
                .remedy(format!("{REMEDY}, or select the listed broker names with --broker")))
        }
    }
}

impl SwitchArgs {
    async fn warn_of_risks(&self, tool: &Tool, layout: &Layout, plans: &[GroupPlan]) {
        let site = self.site.as_str();
        let mut backups = Vec::new();
        for GroupPlan { broker, unreachable, survivor, .. } in plans {
            let hosts =
                layout.group(broker).filter(|(_, host)| layout.sites.of(host) == Some(site));
            if hosts.count() < 3 {
                output::warn(&format!("{broker} has too few hosts at {site} to survive a failure"));
            }
            if !unreachable.is_empty() {
                output::warn(&format!(
                    "{broker}: no response from {}, whose log may be longer",
                    names(unreachable).join(" and ")
                ));
            }
            let Some(survivor) = survivor else { continue };
            if let Some(defect) = &survivor.defect {
                output::warn(&format!("{broker}: no replica at {site} is whole: {defect}"));
            }
            if !survivor.newer.is_empty() {
                output::warn(&format!(
                    "{broker}: the log of {} is newer, but not whole; to continue with that log, \
                     first stop {}",
                    names(&survivor.newer).join(" and "),
                    name(survivor.number)
                ));
            }
            let comparison = warn_of_longer_backup(tool, &survivor.address);
            backups.push(tool.runtime.clock.timeout(BUCKET_WAIT, comparison));
        }
        if join_all(backups).await.iter().any(Result::is_err) {
            output::warn("the bucket did not respond in time, so its backup may have a longer log");
        }
    }

    fn failure(&self, tool: &Tool, what: &str, error: SiteError) -> Failure {
        let directory = escape::shell_word(&self.directory.to_string_lossy());
        let command = format!("hotfire cluster switch {directory} {}", self.site);
        let remedy = match &error {
            SiteError::Denied(denial) => return tool.failed(what, denial),
            SiteError::NoLeader { .. } => format!(
                "see `hotfire cluster check`; if the active site is lost, turn it off and run \
                 `{command} --accept-loss`"
            ),
            SiteError::ActiveSiteRuns { .. } => {
                format!("run `{command}` to lose nothing, or turn the active site off first")
            }
            SiteError::NoMembers { .. } => {
                format!("complete the `hotfire cluster add-group` command of that group, {OTHERS}")
            }
            SiteError::NoLog { .. } => format!("start its nodes at {}, {OTHERS}", self.site),
            SiteError::WrongMembers { .. } => REMEDY.to_owned(),
            _ => "see `hotfire replica status`, and repeat this command".to_owned(),
        };
        Failure::new(what).because(error.to_string()).remedy(remedy)
    }

    /// Formats the plans, or the result if the groups have `switched`.
    fn report(&self, plans: &[GroupPlan], switched: Option<&[SwitchedGroup]>) -> String {
        if self.json {
            let object = |(index, plan)| self.object(plan, switched.map(|groups| &groups[index]));
            return plans.iter().enumerate().map(|entry| format!("{}\n", object(entry))).collect();
        }
        let Some(groups) = switched else { return plan_table(plans) };
        let leaders =
            groups.iter().map(|group| format!("{} leads {}", name(group.leader), group.broker));
        format!("{} is the active site: {}\n", self.site, Vec::from_iter(leaders).join(", "))
    }

    fn object(&self, plan: &GroupPlan, switched: Option<&SwitchedGroup>) -> Value {
        let survivor = plan.survivor.as_ref();
        json!({
            "broker": plan.broker,
            "site": self.site,
            "dryRun": self.dry_run,
            "leader": switched.map(|group| group.leader).or(plan.leader).map(name),
            "promoted": names(&plan.promoted),
            "demoted": names(&plan.demoted),
            "unreachable": names(&plan.unreachable),
            "survivor": survivor.map(|survivor| name(survivor.number)),
            "logEnd": survivor.map(|survivor| survivor.end),
            "lastRecordMs": survivor.and_then(|survivor| survivor.last_record_ms),
        })
    }
}

fn names(numbers: &[u64]) -> Vec<String> {
    numbers.iter().copied().map(name).collect()
}

/// Formats the changes of each group, and the end of the log with which a takeover continues.
fn plan_table(plans: &[GroupPlan]) -> String {
    let is_takeover = plans.iter().any(|plan| plan.survivor.is_some());
    let headings = ["BROKER", "PROMOTE", "DEMOTE", "CONTINUE WITH", "LOG END", "LAST RECORD"];
    let headings = &headings[..if is_takeover { headings.len() } else { 3 }];
    let list = |numbers: &[u64]| {
        if numbers.is_empty() { "-".to_owned() } else { names(numbers).join(" ") }
    };
    let row = |plan: &GroupPlan| {
        let mut row = vec![plan.broker.clone(), list(&plan.promoted), list(&plan.demoted)];
        if let Some(survivor) = &plan.survivor {
            let time = survivor.last_record_ms.map_or_else(|| "unknown".to_owned(), text::utc);
            row.extend([name(survivor.number), grouped(survivor.end), time]);
        }
        row.resize(headings.len(), "-".to_owned());
        row
    };
    table(headings, plans.iter().map(row))
}
