//! Resetting a consumer group's offsets for a topic, with a preview before the reset.

use hotfire_client::{Move, ResetTo};
use maud::{Markup, html};
use text::Position;

use crate::context::RequestContext;
use crate::fields::link;
use crate::format;
use crate::response::{Page, PageError, Reply};

/// The parameters of the reset form.
struct ResetParams<'a> {
    group: &'a str,
    topic: &'a str,
    to: Option<ResetTo>,
}

fn parse_params(context: &RequestContext) -> Result<ResetParams<'_>, PageError> {
    let to = context.fields.position("to", context.cluster.clock.now_ms())?;
    Ok(ResetParams {
        group: context.fields.required("group", "the group")?,
        topic: context.fields.required("topic", "the topic")?,
        to: to.map(|to| match to {
            Position::First => ResetTo::First,
            Position::Last => ResetTo::Last,
            Position::Time(ms) => ResetTo::Time(ms),
        }),
    })
}

async fn plan(
    context: &RequestContext,
    params: &ResetParams<'_>,
    to: ResetTo,
) -> Result<Vec<Move>, PageError> {
    let admin = context.cluster.client.admin();
    let planned = context.cluster.request(admin.plan_reset(params.group, params.topic, to)).await;
    let moves = planned.map_err(|cause| {
        PageError::bad_gateway(format!("what would move is not known: {cause}; nothing was moved"))
    })?;
    if moves.is_empty() {
        return Err(PageError::not_found(format!("there is no topic {}", params.topic)));
    }
    Ok(moves)
}

/// Renders the reset form. If a target position is given, also previews the new offsets.
pub(super) async fn preview(context: &RequestContext) -> Result<Reply, PageError> {
    let params = parse_params(context)?;
    let text = context.fields.get("to").unwrap_or_default();
    let moves = match params.to {
        Some(to) => Some((to, plan(context, &params, to).await?)),
        None => None,
    };
    let body = html! {
        p { "Where shall " strong { (params.group) } " go on in " strong { (params.topic) } "?" }
        form .search action="/group/reset" {
            input type="hidden" name="group" value=(params.group);
            input type="hidden" name="topic" value=(params.topic);
            input name="to" value=(text) list="places" required autofocus aria-label="Where to"
                placeholder="first, last, 15m, 2h, 2026-12-20 09:30";
            datalist #places { @for position in ["first", "last", "15m", "1h", "1d"] { option value=(position) {} } }
            button { "Show what would move" }
        }
        @if let Some((to, moves)) = &moves {
            (table(moves))
            (context.form("/group/reset", html! {
                input type="hidden" name="group" value=(params.group);
                input type="hidden" name="topic" value=(params.topic);
                input type="hidden" name="to" value=(absolute_position(*to));
                button .danger { "Move the group" }
            }))
        }
        p { a href=(link("/group", &[("name", params.group)])) { "Back to the group" } }
    };
    Ok(Page::new("Move a group", body).into())
}

/// Formats the target position for the confirmation form. A relative time such as `1h` becomes an
/// absolute timestamp, so that the reset uses the same time as the preview.
fn absolute_position(to: ResetTo) -> String {
    match to {
        ResetTo::First => "first".to_owned(),
        ResetTo::Last => "last".to_owned(),
        ResetTo::Time(ms) => text::utc(ms),
    }
}

fn table(moves: &[Move]) -> Markup {
    let (mut skipped, mut redelivered) = (0, 0);
    for it in moves {
        let step = it.to - it.from.unwrap_or(0);
        skipped += step.max(0);
        redelivered -= step.min(0);
    }
    html! {
        p { "All together it skips " strong { (format::quantity(skipped.unsigned_abs(), "message")) }
            " and consumes " strong { (format::count(redelivered)) } " again." }
        div .scroll { table {
            thead { tr { th { "Broker:queue" } th .number { "Committed" } th .number { "Next" } th { "Means" } } }
            tbody { @for it in moves { tr {
                td { (it.queue.broker_name) ":" (it.queue.queue_id) }
                td .number { (format::count_or_none(it.from)) }
                td .number { (format::count(it.to)) }
                td { @match it.to - it.from.unwrap_or(0) {
                    0 => { "nothing changes" }
                    step @ 1.. => { "skips " (format::count(step)) }
                    step => { "consumes " (format::count(-step)) " again" }
                } }
            } } }
        } }
    }
}

/// Resets the group's offsets and redirects to the group page.
pub(super) async fn reset(context: &RequestContext) -> Result<Reply, PageError> {
    let params = parse_params(context)?;
    let to = params
        .to
        .ok_or_else(|| PageError::bad_request("where the group shall go on is missing"))?;
    let moves = plan(context, &params, to).await?;
    let admin = context.cluster.client.admin();
    let moved = context.cluster.request(admin.reset(params.group, params.topic, to, &moves)).await;
    context.cluster.invalidate();
    let has_consumers = moved.map_err(|cause| {
        PageError::bad_gateway(format!("the group is perhaps moved in some queues only: {cause}"))
            .hint("look where it is, and move it again: that does no harm")
    })?;
    let message = match has_consumers {
        true => "Moved: its members are told, and go on there within some 10 s.",
        false => "Moved.",
    };
    Ok(context.confirm(message, link("/group", &[("name", params.group)])))
}
