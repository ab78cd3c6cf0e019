//! Previews, postpones and confirms the changes of retention in topic and configuration requests.
//! [`protocol::retention`] describes the header fields.

use std::time::Duration;

use protocol::RemotingCommand;
use protocol::body::TopicConfig;
use protocol::retention::{
    APPLIES_AT, CONFIRMED, CONSUMED_MESSAGES, MESSAGES, PREVIEW, PREVIOUS, SETTING,
};
use state::{Change, HoldEnd};

use crate::base::Refusal;
use crate::base::config::settings;
use crate::commit::{Exemption, StateLog};
use crate::log::Replica;
use crate::log::retention::rules::{RECORD_VERSION, UNEVALUATED};
use crate::services::holds::change::{Consent, Proposal, undo_value};
use crate::services::holds::plan::lock_with_plan;

/// A retention that a request sets.
#[derive(Clone, Copy)]
pub(crate) enum Target<'a> {
    /// A topic and its own retention, if it has its own.
    Topic(&'a str, Option<Duration>),
    /// `fileReservedTime` in ms.
    Default(u64),
}

impl<'a> Target<'a> {
    fn proposal(self, replica: &Replica) -> Proposal<'a> {
        match self {
            Self::Topic(topic, retention) => Proposal::for_topic(replica, topic, retention),
            Self::Default(retention_ms) => Proposal::for_default(replica, retention_ms),
        }
    }
}

/// Returns the consent in a request. An invalid value confirms nothing.
pub(crate) fn consent(request: &RemotingCommand) -> Consent {
    match request.ext_fields.get(CONFIRMED) {
        None => Consent::Implied,
        Some("true") => Consent::Confirmed,
        Some(_) => Consent::Unconfirmed,
    }
}

/// Commits the holds that `targets` need, runs `commit`, and then removes the obsolete holds. A
/// failure between these steps only keeps messages for longer.
pub(crate) async fn with_holds<T>(
    log: &StateLog,
    request: &RemotingCommand,
    targets: &[Target<'_>],
    commit: impl Future<Output = Result<T, Refusal>>,
) -> Result<T, Refusal> {
    let consent = consent(request);
    if !targets.iter().any(|target| target.proposal(log).affects_holds(consent)) {
        return commit.await;
    }
    let (changes, _changing) =
        lock_with_plan(log, move || plan_holds(log, targets, consent)).await?;
    let is_added = |change: &Change| matches!(change, Change::SetHold { hold: Some(_), .. });
    let (added, removed): (Vec<_>, Vec<_>) = changes.into_iter().partition(is_added);
    if !added.is_empty() {
        log.check_version(RECORD_VERSION).map_err(|Refusal { remark, .. }| {
            Refusal::system(format!(
                "failed to postpone a retention that deletes unconsumed or tiered messages: \
                 {remark}, or confirm the deletion with --yes"
            ))
        })?;
        log.submit(added).await?.accept_unreplicated(Exemption::LaterReceipt);
    }
    let committed = commit.await?;
    if !removed.is_empty() {
        log.submit(removed).await?.accept_unreplicated(Exemption::HoldRemoval);
    }
    Ok(committed)
}

async fn plan_holds(log: &StateLog, targets: &[Target<'_>], consent: Consent) -> Vec<Change> {
    let mut changes = Vec::new();
    for target in targets {
        changes.extend(target.proposal(log).hold_changes(log, consent).await);
    }
    changes
}

/// Adds the preview for `topic`, or for `fileReservedTime`, if `request` contains a proposed value.
pub(crate) async fn add_preview(
    replica: &Replica,
    topic: Option<&str>,
    request: &RemotingCommand,
    response: &mut RemotingCommand,
) -> Result<(), Refusal> {
    let Some(value) = request.ext_fields.get(PREVIEW) else { return Ok(()) };
    let target = match topic {
        Some(topic) => TopicConfig::parse_retention(value).map(|own| Target::Topic(topic, own)),
        None => settings::change(&replica.config(), SETTING, value)
            .map(|config| Target::Default(config.store.retention.reserved_ms)),
    };
    let proposal = target.map_err(Refusal::system)?.proposal(replica);
    let impact = proposal.impact(replica).await;
    let fields = &mut response.ext_fields;
    for (field, count) in [
        (MESSAGES, impact.map(|impact| impact.protected)),
        (CONSUMED_MESSAGES, impact.map(|impact| impact.expired - impact.protected)),
    ] {
        fields.insert(field, count.map_or("unknown".to_owned(), |count| count.to_string()));
    }
    if let Some(hold) = replica.state().retention.holds.get(proposal.key())
        && hold.end != UNEVALUATED
        && let HoldEnd::Time(end_ms) = hold.end
    {
        fields.insert(APPLIES_AT, end_ms.to_string());
        fields.insert(PREVIOUS, undo_value(replica, proposal.key(), hold));
    }
    Ok(())
}
