//! Serves the requests that change accounts and settings.
//!
//! | Broker | Action |
//! |---|---|
//! | Leader or master | Validates the change against its own files, and appends the result to the log |
//! | Follower in a group | Forwards the request, and waits until it has applied the change itself |
//! | Slave | Changes its own files, and later proposes a change of an account that its master lacks |
//!
//! Settings that describe one machine always change only on the broker that receives the request.

use std::collections::BTreeMap;
use std::time::Duration;

use protocol::{RemotingCommand, RequestCode, ResponseCode};
use remoting::Connection;
use runtime::sync::{Either, race};
use state::{Change, Latest, Override};

use crate::base::config::settings;
use crate::base::{HandlerResult, Refusal, success};
use crate::commit::Exemption;
use crate::handlers::authorize::Grant;
use crate::handlers::context::{ActiveRole, Context, Leader};
use crate::handlers::retention::{self, Target};
use crate::services::cluster::forward::{self, Upstream, own_address};
use crate::services::overrides::edits::VIA_FILE;
use crate::services::overrides::proposals::ProposedEdit;
use crate::services::overrides::update;
use crate::services::security::accounts::{self, Edit};
use crate::services::security::lengths;

/// Precedes the follower's address in the remark of a forwarded request. A follower cannot add a
/// header field, because the request's signature covers all fields.
const FORWARDED_BY: &str = "forwarded by ";
/// The response field with the log offset of the change. Older leaders replicate nothing and omit it.
const OFFSET_FIELD: &str = "stateRecordOffset";
/// The maximum time that a follower waits to apply a change that the leader has committed.
const LOCAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// Handles UPDATE_BROKER_CONFIG (25). Changes nothing if any setting is invalid.
pub(crate) async fn change_settings(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
) -> HandlerResult {
    let (own, changes) = (&cx.reconciler.settings, update::parse(request)?);
    let reserved_ms = update::validate(&cx.config(), &changes)?.store.retention.reserved_ms;
    let (local, shared): (Vec<_>, Vec<_>) = changes.iter().partition(|it| settings::is_local(it.0));
    let route = if shared.is_empty() { Route::Local } else { route(cx, request)? };
    let leader = match route {
        Route::Commit(leader) => leader,
        Route::Local => {
            return update::apply(own, &changes).await.map(|()| success(request).into());
        }
        Route::Forward(upstream) => {
            let (response, is_replicated) =
                forward_to_leader(cx, upstream, connection, request).await?;
            if response.response_code() == ResponseCode::SUCCESS {
                let mut changes = changes;
                changes.retain(|it| !is_replicated || settings::was_local(it.0));
                update::apply(own, &changes).await?;
            }
            return Ok(response.into());
        }
    };
    let setting =
        |(name, value): (&str, &str)| Override::Setting { name: name.into(), value: value.into() };
    let values = shared.into_iter().map(setting).collect();
    let sets_retention = changes.iter().any(|(name, _)| *name == protocol::retention::SETTING);
    let target = sets_retention.then_some(Target::Default(reserved_ms));
    let committing = Box::pin(commit(cx, leader, request, vec![(values, receiver(cx, request))]));
    let committed =
        retention::with_holds(&leader.log, request, target.as_slice(), committing).await?;
    if forwarded_by(request).is_none() {
        update::apply(own, &local).await?;
    }
    committed
}

/// Handles the requests that change an account or the white list.
pub(crate) async fn change_accounts(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
) -> HandlerResult {
    let (edit, access) = (Edit::parse(request)?, cx.access()?);
    lengths::check(&edit)?;
    if let Some(grant) = grant.filter(|_| edit.affects_administrator(&access.acl())) {
        grant.check_administrator(cx, connection, request)?;
    }
    execute_edits(cx, connection, request, grant, vec![edit]).await
}

/// Executes the authorized `edits` of a request.
pub(super) async fn execute_edits(
    cx: &Context,
    connection: &Connection,
    request: &RemotingCommand,
    grant: Option<&Grant<'_>>,
    mut edits: Vec<Edit>,
) -> HandlerResult {
    let access = cx.access()?;
    let route = route(cx, request)?;
    if let Route::Forward(upstream) = route {
        let (response, is_replicated) =
            forward_to_leader(cx, upstream, connection, request).await?;
        // An account that only this follower's files contain can be changed only here.
        let is_local = match response.response_code() {
            ResponseCode::SUCCESS => !is_replicated,
            code => code == ResponseCode::USER_NOT_EXIST && edits.len() == 1,
        };
        if !is_local {
            return Ok(response.into());
        }
    }
    if edits.is_empty() {
        return Ok(success(request).into());
    }
    // An edit builds on the result of the previous edit, even if that outcome was unknown.
    let _editing = cx.shared.account_edits.lock().await;
    if let Route::Commit(leader) = route {
        leader.log.catch_up().await.map_err(|_| {
            Refusal::unavailable(
                "the leader has not committed its earlier changes; nothing changed",
            )
        })?;
    }
    cx.reconciler.reconcile().await;
    let repeated = take_repeated(cx, request, &mut edits).await?;
    if let Route::Commit(leader) = route {
        let via = receiver(cx, request);
        let prepared = accounts::prepare(access, &edits).await?;
        let new = prepared.into_iter().map(|value| (vec![value], via.clone()));
        // A repetition is committed too, because only a new record replaces an edit of a follower's files.
        let repeated = repeated.into_iter().map(|latest| (vec![latest.value], latest.via));
        return commit(cx, leader, request, new.chain(repeated).collect()).await?;
    }
    if edits.is_empty() {
        let offset = repeated.iter().map(|latest| latest.stamp.offset).max();
        return Ok(success_at(request, offset.unwrap_or(0)).into());
    }
    if let Some(requester) = grant.and_then(Grant::requester)
        && matches!(route, Route::Local)
    {
        let values = accounts::prepare(access, &edits).await?;
        cx.reconciler.submit_later(access, &values, &requester).await;
    }
    accounts::edit_locally(access, &edits).await?;
    cx.reconciler.reconcile().await;
    Ok(success(request).into())
}

/// Commits the account changes that followers have proposed, unless later changes supersede them.
///
/// # Errors
/// Returns an error if a change may not be committed. The follower then repeats its proposal.
pub(crate) async fn commit_proposals(cx: &Context) -> Result<(), Refusal> {
    let Some(leader) = cx.as_leader() else { return Ok(()) };
    let edits = cx.reconciler.proposals.take(cx, cx.access()?).await;
    if edits.is_empty() {
        return Ok(());
    }
    // The end of the role waits for this function. It must not cancel a write of the files.
    let Either::Left(_editing) = race(cx.shared.account_edits.lock(), cx.draining.stopped()).await
    else {
        return Ok(());
    };
    // The comparison must include this leader's own edits, and every request with an unknown outcome.
    cx.reconciler.reconcile().await;
    match race(commit_current(leader, edits), cx.draining.stopped()).await {
        Either::Left(result) => result,
        Either::Right(()) => Ok(()),
    }
}

/// Commits the `edits` that replace the latest change of their objects.
async fn commit_current(leader: &Leader, edits: Vec<ProposedEdit>) -> Result<(), Refusal> {
    leader.log.catch_up().await?;
    let mut changes = BTreeMap::new();
    for ProposedEdit { value, replaces, .. } in edits {
        let key = value.key();
        let change = Change::Override { values: vec![value], via: VIA_FILE.to_owned() };
        let is_current = leader.state().overrides.0.get(&key).map(|it| it.stamp) == replaces;
        if is_current && leader.check_version(change.version()).is_ok() {
            tracing::info!(key, "replicating an account change that only a follower had");
            changes.insert(key, change);
        }
    }
    if !changes.is_empty() {
        let committed = leader.log.submit(changes.into_values().collect()).await?;
        committed.accept_unreplicated(Exemption::NoClientWaits);
    }
    Ok(())
}

/// The way in which this broker performs a cluster-wide change.
#[derive(Clone, Copy)]
enum Route<'a> {
    Commit(&'a Leader),
    Forward(&'a Upstream),
    Local,
}

fn route<'a>(cx: &'a Context, request: &RemotingCommand) -> Result<Route<'a>, Refusal> {
    match &cx.active {
        ActiveRole::Leader(leader) => cx.check_quorum().map(|()| Route::Commit(leader)),
        ActiveRole::Follower(None) => Ok(Route::Local),
        ActiveRole::Follower(Some(it)) if forwarded_by(request).is_none() => Ok(Route::Forward(it)),
        ActiveRole::Follower(_) => Err(Refusal::unavailable("the broker is no longer the leader")),
    }
}

fn forwarded_by(request: &RemotingCommand) -> Option<&str> {
    request.remark.as_deref()?.strip_prefix(FORWARDED_BY)
}

/// Returns the address of the replica to which the administrator sent the request.
fn receiver(cx: &Context, request: &RemotingCommand) -> String {
    forwarded_by(request).map_or_else(|| own_address(cx), str::to_owned)
}

fn success_at(request: &RemotingCommand, offset: u64) -> RemotingCommand {
    let mut response = success(request);
    response.ext_fields.insert(OFFSET_FIELD, offset.to_string());
    response
}

/// Removes the edits that repeat a change which another replica has received, and returns those
/// changes. Admin tools send a creation or deletion to every replica, and it must succeed at each.
async fn take_repeated(
    cx: &Context,
    request: &RemotingCommand,
    edits: &mut Vec<Edit>,
) -> Result<Vec<Latest>, Refusal> {
    let receiver = receiver(cx, request);
    let mut repeated = Vec::new();
    for result in accounts::unrepeatable_results(edits) {
        let latest = cx.state().overrides.0.get(&result.key()).cloned();
        let is_repeated = |latest: &Latest| {
            latest.via != VIA_FILE && latest.via != receiver && latest.value == result
        };
        repeated.extend(latest.filter(is_repeated));
    }
    if !repeated.is_empty() {
        let written = cx.access()?.files().await?.joined();
        repeated.retain(|latest| accounts::is_written(&written, &latest.value));
        accounts::remove_edits_of(edits, repeated.iter().map(|latest| &latest.value));
    }
    Ok(repeated)
}

/// Appends `records` to the log, and writes them to this broker's files. Each record has values that
/// change together, and the replica that received the request. The outer error means that the change
/// may not be committed. The inner result is the response to a committed change.
async fn commit(
    cx: &Context,
    leader: &Leader,
    request: &RemotingCommand,
    records: Vec<(Vec<Override>, String)>,
) -> Result<HandlerResult, Refusal> {
    let keys = Vec::from_iter(records.iter().flat_map(|(values, _)| values).map(Override::key));
    let changes =
        records.into_iter().map(|(values, via)| Change::Override { values, via }).collect();
    let committed = leader.log.submit(changes).await?;
    let failures = cx.reconciler.reconcile().await.failures;
    if let Some(cause) = keys.iter().find_map(|key| failures.get(key)) {
        let remark =
            format!("the change is committed, but this broker failed to apply it: {cause}");
        return Ok(Err(Refusal::system(remark)));
    }
    let latest = &cx.state().overrides.0;
    let offset = keys.iter().filter_map(|key| Some(latest.get(key)?.stamp.offset)).max();

    let response = success_at(request, offset.unwrap_or(0));
    Ok(committed.confirm(leader).map(|()| response.into()))
}

/// Forwards a request to the leader. Returns the response, and true if the leader has replicated
/// the change. In that case, it first waits for the change to take effect on this follower.
async fn forward_to_leader(
    cx: &Context,
    upstream: &Upstream,
    connection: &Connection,
    request: &RemotingCommand,
) -> Result<(RemotingCommand, bool), Refusal> {
    // The flag is cleared because the leader's response is needed even for a oneway request.
    let remark = Some(format!("{FORWARDED_BY}{}", own_address(cx)));
    let forwarded = RemotingCommand { remark, flag: 0, ..request.clone() };
    let reply = forward::forward_request(upstream, connection.client_addr(), forwarded).await;
    let response = reply.ok_or_else(|| Refusal::unavailable("the leader did not respond"))?.command;
    let offset = response.ext_fields.get(OFFSET_FIELD).and_then(|text| text.parse::<u64>().ok());
    if let Some(offset) = offset {
        // The change is committed, so a lagging follower still reports success.
        let applied = cx.machine.applied.wait(offset.saturating_add(1));
        let is_applied = cx.clock.timeout(LOCAL_WAIT_MAX, applied).await.is_ok();
        // An older leader responds to a repeated account request with an old offset.
        if is_applied && request.request_code() == RequestCode::UPDATE_BROKER_CONFIG {
            cx.reconciler.mark_caught_up().await;
        }
        cx.reconciler.reconcile().await;
    }
    Ok((response, offset.is_some()))
}
