//! Resetting a consumer group's offsets for a topic, with a preview before the reset.

use hotfire_client::{Move, ResetTo};
use maud::{Markup, html};
use text::Position;

use crate::fields::link;
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The parameters of the reset form.
struct Wanted<'a> {
    group: &'a str,
    topic: &'a str,
    to: Option<ResetTo>,
}

fn read(visit: &Visit) -> Result<Wanted<'_>, Trouble> {
    let to = visit.fields.position("to", visit.cluster.clock.now_ms())?;
    Ok(Wanted {
        group: visit.fields.need("group", "the group")?,
        topic: visit.fields.need("topic", "the topic")?,
        to: to.map(|to| match to {
            Position::First => ResetTo::First,
            Position::Last => ResetTo::Last,
            Position::Time(ms) => ResetTo::Time(ms),
        }),
    })
}

async fn plan(visit: &Visit, wanted: &Wanted<'_>, to: ResetTo) -> Result<Vec<Move>, Trouble> {
    let admin = visit.cluster.client.admin();
    let planned = visit.cluster.ask(admin.plan_reset(wanted.group, wanted.topic, to)).await;
    let moves = planned.map_err(|cause| {
        Trouble::cluster(format!("what would move is not known: {cause}; nothing was moved"))
    })?;
    if moves.is_empty() {
        return Err(Trouble::missing(format!("there is no topic {}", wanted.topic)));
    }
    Ok(moves)
}

/// Renders the reset form. If a target position is given, also previews the new offsets.
pub(super) async fn preview(visit: &Visit) -> Result<Reply, Trouble> {
    let wanted = read(visit)?;
    let text = visit.fields.get("to").unwrap_or_default();
    let moves = match wanted.to {
        Some(to) => Some((to, plan(visit, &wanted, to).await?)),
        None => None,
    };
    let body = html! {
        p { "Where shall " strong { (wanted.group) } " go on in " strong { (wanted.topic) } "?" }
        form .search action="/group/reset" {
            input type="hidden" name="group" value=(wanted.group);
            input type="hidden" name="topic" value=(wanted.topic);
            input name="to" value=(text) list="places" required autofocus aria-label="Where to"
                placeholder="first, last, 15m, 2h, 2026-12-20 09:30";
            datalist #places { @for place in ["first", "last", "15m", "1h", "1d"] { option value=(place) {} } }
            button { "Show what would move" }
        }
        @if let Some((to, moves)) = &moves {
            (table(moves))
            (visit.form("/group/reset", html! {
                input type="hidden" name="group" value=(wanted.group);
                input type="hidden" name="topic" value=(wanted.topic);
                input type="hidden" name="to" value=(fixed(*to));
                button .danger { "Move the group" }
            }))
        }
        p { a href=(link("/group", &[("name", wanted.group)])) { "Back to the group" } }
    };
    Ok(Page::new("Move a group", body).into())
}

/// Formats the target position for the confirmation form. A relative time such as `1h` becomes an
/// absolute timestamp, so that the reset uses the same time as the preview.
fn fixed(to: ResetTo) -> String {
    match to {
        ResetTo::First => "first".to_owned(),
        ResetTo::Last => "last".to_owned(),
        ResetTo::Time(ms) => text::utc(ms),
    }
}

fn table(moves: &[Move]) -> Markup {
    let (mut skipped, mut again) = (0, 0);
    for it in moves {
        let step = it.to - it.from.unwrap_or(0);
        skipped += step.max(0);
        again -= step.min(0);
    }
    html! {
        p { "All together it skips " strong { (show::things(skipped.unsigned_abs(), "message")) }
            " and consumes " strong { (show::count(again)) } " again." }
        div .scroll { table {
            thead { tr { th { "Broker:queue" } th .number { "Committed" } th .number { "Next" } th { "Means" } } }
            tbody { @for it in moves { tr {
                td { (it.queue.broker_name) ":" (it.queue.queue_id) }
                td .number { (show::count_or_none(it.from)) }
                td .number { (show::count(it.to)) }
                td { @match it.to - it.from.unwrap_or(0) {
                    0 => { "nothing changes" }
                    step @ 1.. => { "skips " (show::count(step)) }
                    step => { "consumes " (show::count(-step)) " again" }
                } }
            } } }
        } }
    }
}

/// Resets the group's offsets and redirects to the group page.
pub(super) async fn reset(visit: &Visit) -> Result<Reply, Trouble> {
    let wanted = read(visit)?;
    let to = wanted.to.ok_or_else(|| Trouble::request("where the group shall go on is missing"))?;
    let moves = plan(visit, &wanted, to).await?;
    let admin = visit.cluster.client.admin();
    let moved = visit.cluster.ask(admin.reset(wanted.group, wanted.topic, to, &moves)).await;
    visit.cluster.outdate();
    let has_members = moved.map_err(|cause| {
        Trouble::cluster(format!("the group is perhaps moved in some queues only: {cause}"))
            .remedy("look where it is, and move it again: that does no harm")
    })?;
    let what = match has_members {
        true => "Moved: its members are told, and go on there within some 10 s.",
        false => "Moved.",
    };
    Ok(visit.done(what, link("/group", &[("name", wanted.group)])))
}
