//! Reads the cluster, and plans the changes that a definition needs.

use std::collections::BTreeSet;

use hotfire_client::Master;
use hotfire_client::health::Survey;
use hotfire_client::plan::{Current, Kind, Plan, Planner};

use super::changes::{Changes, Options};
use super::definition::{Definition, Listed};
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::planning;
use crate::cmd::common::tool::credentials;
use crate::failure::Failure;

/// A plan, and the number of resources that it deletes.
pub(super) struct Prepared {
    pub(super) plan: Plan,
    pub(super) deletions: usize,
}

/// Returns the plan for a definition. Changes nothing.
pub(super) async fn prepare(
    session: &AdminSession,
    definition: &Definition,
    options: &Options<'_>,
) -> Result<Prepared, Failure> {
    let masters = session.masters(options.broker).await?;
    check_cluster_name(session, definition, &masters)?;
    let current = read(session, definition, &masters, options).await?;
    let caller = credentials()?.map(|credentials| credentials.access_key);
    let mut planner = Planner::new(&current);
    if let Some(broker) = options.broker {
        planner.limit_to(&[broker]);
    }
    let changes = Changes {
        current: &current,
        definition,
        masters: &masters,
        options,
        caller: caller.as_deref(),
    };
    let deletions = changes.plan(&mut planner)?;
    let plan = planner.finish(&session.admin).await;
    plan.verify_missing_quotas(&session.admin).await.map_err(|error| {
        session.tool.failed("failed to compare the quotas, so nothing was changed", &error)
    })?;
    Ok(Prepared { plan, deletions })
}

fn check_cluster_name(
    session: &AdminSession,
    definition: &Definition,
    masters: &[Master],
) -> Result<(), Failure> {
    for cluster in &definition.clusters {
        if let Some(other) = masters.iter().find(|master| master.cluster != *cluster) {
            let namesrv = &session.tool.namesrv;
            return Err(Failure::new(format!("the file describes the cluster {cluster}"))
                .because(format!("{} at {namesrv} belongs to {}", other.name, other.cluster))
                .remedy("select the cluster with --context or -n, or change `cluster` in the file")
                .usage_error());
        }
    }
    Ok(())
}

/// Returns the value of `cluster-id`: the log id of each broker name that is new enough to report one.
pub(super) fn cluster_ids<'a>(
    session: &AdminSession,
    survey: &'a Survey,
) -> Result<Vec<&'a str>, Failure> {
    let mut ids = Vec::new();
    for leader in survey.replicas.iter().filter(|replica| replica.is_leader()) {
        if let Err(error) = &leader.stats {
            return Err(session
                .tool
                .failed(format!("failed to read the id of {}", leader.broker), error));
        }
        ids.extend(leader.log_id());
    }
    Ok(ids)
}

/// Fails if the plan has a loss, unless each file's `cluster-id` matches a broker of this cluster.
pub(super) async fn check_cluster_id(
    session: &AdminSession,
    definition: &Definition,
    plan: &Plan,
) -> Result<(), Failure> {
    if definition.cluster_ids.is_empty() || !plan.has_losses() {
        return Ok(());
    }
    let survey = session.survey(None).await?;
    let ids = cluster_ids(session, &survey)?;
    for Listed { origin, wanted } in &definition.cluster_ids {
        if !wanted.iter().any(|id| ids.contains(&id.as_str())) {
            let namesrv = &session.tool.namesrv;
            let found = match ids.first() {
                Some(id) => format!("the cluster at {namesrv} has the id {id}"),
                None => format!("no broker at {namesrv} reports an id"),
            };
            return Err(Failure::new("the plan has losses, so nothing was changed")
                .because(format!("the cluster-id in {origin} does not match: {found}"))
                .remedy(
                    "select the cluster with --context or -n; if the file is meant for this cluster, \
                     replace or remove its cluster-id",
                )
                .usage_error());
        }
    }
    Ok(())
}

/// Reads the kinds of resource that the definition manages. Fails unless every broker responds.
async fn read(
    session: &AdminSession,
    definition: &Definition,
    masters: &[Master],
    options: &Options<'_>,
) -> Result<Current, Failure> {
    let mut kinds = Vec::new();
    if definition.groups.is_present() || definition.modes.is_present() {
        kinds.extend([Kind::Topic, Kind::Group, Kind::Mode]);
    } else if definition.topics.is_present() {
        kinds.push(Kind::Topic);
    }
    if definition.quotas.is_present() {
        kinds.push(Kind::Quota);
    }
    // The routes are read first, so that a concurrently created topic does not appear as deleted.
    let routed_topics = if options.prunes && kinds.contains(&Kind::Topic) {
        planning::routed_topics(session).await?
    } else {
        BTreeSet::new()
    };
    let mut current = planning::read(session, masters, &kinds).await?;
    current.routed_topics = routed_topics;
    if definition.accounts.is_present() {
        let survey = session.survey_for_account_changes(options.broker).await?;
        current.read_accounts(&session.admin, &survey).await;
    }
    match current.missed.first() {
        Some(missed) => Err(session.failed_on("failed to read the accounts", missed)),
        None => Ok(current),
    }
}
