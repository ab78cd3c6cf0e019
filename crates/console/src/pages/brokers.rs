//! The broker list and the broker page, with replication status, statistics and configuration.

use maud::{Markup, html};

use crate::cluster::{Broker, Brokers};
use crate::fields::link;
use crate::history::rate;
use crate::layout::troubles;
use crate::response::{Page, Reply, Trouble};
use crate::show::{self, NONE};
use crate::visit::Visit;

/// Renders the broker list. Each master precedes its slaves.
pub(super) fn table(brokers: &Brokers) -> Markup {
    html! {
        @if brokers.list.is_empty() { p .quiet { "No broker is known." } } @else {
            div .scroll { table {
                thead { tr {
                    th { "Broker" } th { "Role" } th { "Address" } th { "Version" } th .number { "In/s" }
                    th .number { "Out/s" } th .number { "Disk" } th .number { "Behind" }
                } }
                tbody { @for broker in &brokers.list { tr {
                    td { a href=(link("/broker", &[("name", &broker.name), ("id", &broker.id.to_string())])) {
                        (broker.name) } " " span .quiet { (broker.cluster) } }
                    td { (role(broker)) }
                    td { code { (broker.address) } }
                    @match &broker.figures {
                        Ok(figures) => {
                            td { (show::short(figures.get("brokerVersionDesc").map(String::as_str))) }
                            td .number { (show::rate(rate(figures, "putTps"))) }
                            td .number { (show::rate(rate(figures, "getTransferedTps"))) }
                            td .number { (disk(figures.get("commitLogDiskRatio"))) }
                        }
                        Err(_) => { td colspan="4" .bad { "does not answer" } }
                    }
                    td .number { (behind(brokers, broker)) }
                } } }
            } }
        }
    }
}

fn role(broker: &Broker) -> &'static str {
    match (&broker.copies, broker.id) {
        (Some(copies), _) if copies.leads && !copies.members.is_empty() => "leader",
        (Some(copies), _) if copies.leads => "master",
        (Some(copies), _) if !copies.members.is_empty() => "member",
        (None, 0) => "master",
        _ => "slave",
    }
}

fn disk(ratio: Option<&String>) -> String {
    let ratio = ratio.and_then(|text| text.parse::<f64>().ok());
    ratio.map_or_else(|| NONE.to_owned(), |ratio| format!("{:.0} %", ratio * 100.0))
}

/// Formats a replica's lag in bytes, as reported by its master.
fn behind(brokers: &Brokers, of: &Broker) -> String {
    let masters = brokers.list.iter().filter(|broker| broker.name == of.name);
    let mut replicas = masters.filter_map(|it| it.copies.as_ref()).flat_map(|it| &it.replicas);
    match replicas.find(|replica| replica.address == of.address) {
        Some(replica) => format!("{} bytes", text::grouped(replica.behind_bytes)),
        None => NONE.to_owned(),
    }
}

pub(super) async fn show(visit: &Visit) -> Result<Reply, Trouble> {
    let name = visit.fields.need("name", "the broker's name")?;
    let id = visit.fields.get("id").unwrap_or("0");
    let brokers = visit.cluster.brokers().await;
    // Query only brokers that are registered with the name servers, never an address from the
    // request.
    let found = brokers.list.iter().find(|it| it.name == name && it.id.to_string() == id);
    let broker = found.ok_or_else(|| {
        Trouble::missing(format!("no broker {name} with id {id} is registered"))
            .remedy("the overview lists those that are")
    })?;
    let (client, address) = (visit.cluster.client.clone(), broker.address.clone());
    let settings =
        visit.cluster.ask(async move { client.admin().settings_at(&address).await }).await;
    let body = html! {
        dl {
            dt { "Role" } dd { (role(broker)) ", id " (broker.id) ", cluster " (broker.cluster) }
            dt { "Address" } dd { code { (broker.address) } }
        }
        @if let Some(copies) = &broker.copies {
            h2 { "Copies" }
            dl {
                dt { "Log ends at" } dd { (text::grouped(copies.end)) ", epoch " (copies.epoch) }
                @if let Some((master, is_connected)) = &copies.master {
                    dt { "Follows" } dd { code { (master) } @if !is_connected { " (not connected)" } }
                }
                @if let Some(trouble) = &copies.trouble { dt { "Trouble" } dd .bad { (trouble) } }
            }
            @if !copies.replicas.is_empty() { div .scroll { table {
                thead { tr { th { "Copy" } th .number { "Lacks bytes" } th .number { "For ms" }
                    th .number { "Heard ms ago" } th { "Waited for" } } }
                tbody { @for it in &copies.replicas { tr {
                    td { "id " (it.id) " " code { (it.address) } }
                    td .number { (text::grouped(it.behind_bytes)) }
                    td .number { (text::grouped(it.behind_ms)) }
                    td .number { (text::grouped(it.silent_ms)) }
                    td { @if it.in_sync { "yes" } @else { "no" } }
                } } }
            } } }
        }
        h2 { "Figures" }
        @match &broker.figures {
            Ok(figures) => (pairs(figures)),
            Err(cause) => (troubles([cause])),
        }
        h2 { "Settings" }
        @match &settings {
            Ok(settings) => details { summary { (settings.len()) " settings" } (pairs(settings)) },
            Err(cause) => (troubles([cause])),
        }
    };
    Ok(Page::new(format!("Broker {name}"), body).into())
}

fn pairs(table: &std::collections::BTreeMap<String, String>) -> Markup {
    html! { div .scroll { table .pairs { tbody {
        @for (name, value) in table { tr { th { (name) } td { (value) } } }
    } } } }
}
