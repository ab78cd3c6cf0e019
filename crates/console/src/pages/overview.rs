//! The overview page: alerts, throughput and lag charts, brokers, and the groups with the highest
//! lag.

use maud::{Markup, html};

use super::brokers;
use crate::chart::chart;
use crate::cluster::{Brokers, Group, Groups};
use crate::fields::link;
use crate::layout::troubles;
use crate::response::{Page, Reply, Trouble};
use crate::show;
use crate::visit::Visit;

/// The maximum number of consumer groups on the overview page.
const GROUPS_SHOWN: usize = 8;

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    let (brokers, groups) = tokio::join!(visit.cluster.brokers(), visit.cluster.groups());
    let (stored, given) = (visit.history.stored(), visit.history.given());
    let body = html! {
        (concerns(&brokers, &groups))
        div .charts {
            (chart("Messages a second", &[("stored", &stored), ("consumed", &given)]))
            (chart("Messages that groups have not consumed", &[("all groups", &visit.history.behind())]))
        }
        h2 { "Brokers" }
        (brokers::table(&brokers))
        h2 { "Groups furthest behind" }
        (behind(&groups))
    };
    Ok(Page::new("Overview", body).live().into())
}

/// Renders alerts for the problems that need an operator's attention.
fn concerns(brokers: &Brokers, groups: &Groups) -> Markup {
    let mut found: Vec<String> = brokers.trouble.clone().into_iter().collect();
    if brokers.trouble.is_none() && brokers.list.is_empty() {
        found.push("no broker is registered; start one: hotfire broker".to_owned());
    }
    for broker in &brokers.list {
        let name = format!("{} ({})", broker.name, broker.address);
        let figures = match &broker.figures {
            Ok(figures) => figures,
            Err(cause) => {
                found.push(format!("{name}: {cause}"));
                continue;
            }
        };
        let says = |figure: &str| figures.get(figure).filter(|text| !text.is_empty());
        if let Some(cause) = says("storePoisoned") {
            found.push(format!("{name} takes no messages any more: {cause}"));
        }
        if let Some(cause) = says("diskFull") {
            found.push(format!("{name} refuses messages, its disk is full: {cause}"));
        }
        if let Some(count) = says("delayedSetAside").filter(|count| *count != "0") {
            found.push(format!("{name} could not deliver {count} delayed messages; see its log"));
        }
        if let Some(cause) = broker.copies.as_ref().and_then(|copies| copies.trouble.as_ref()) {
            found.push(format!("{name} does not follow its master: {cause}"));
        }
    }
    let is_new = |trouble: &&String| !found.iter().any(|known| known.contains(trouble.as_str()));
    let further: Vec<String> = groups.troubles.iter().filter(is_new).cloned().collect();
    html! { (troubles(found.iter().chain(&further))) }
}

fn behind(groups: &Groups) -> Markup {
    let mut behind: Vec<(i64, &Group)> = groups
        .list
        .iter()
        .filter(|group| !group.is_system)
        .filter_map(|group| Some((group.lag().filter(|lag| *lag > 0)?, group)))
        .collect();
    behind.sort_by(|(one, _), (other, _)| other.cmp(one));
    html! {
        @if behind.is_empty() {
            p .quiet { @if groups.troubles.is_empty() { "No group is behind." } @else { "Unknown." } }
        } @else {
            div .scroll { table {
                thead { tr { th { "Group" } th .number { "Behind" } th { "Topics" } } }
                tbody { @for (lag, group) in behind.iter().take(GROUPS_SHOWN) { tr {
                    td { a href=(link("/group", &[("name", &group.name)])) { (group.name) } }
                    td .number { (show::count(*lag)) }
                    td { (super::groups::topics_of(group)) }
                } } }
            } }
            p { a href="/groups" { "All groups" } }
        }
    }
}
