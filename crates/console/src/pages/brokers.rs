//! The broker list and the broker page, with replication status, statistics and configuration.

use maud::{Markup, html};

use crate::cluster::{Broker, Brokers};
use crate::context::RequestContext;
use crate::fields::link;
use crate::format::{self, NONE};
use crate::history::rate;
use crate::layout::warnings;
use crate::response::{Page, PageError, Reply};

/// Renders the broker list. Each master precedes its slaves.
pub(super) fn table(brokers: &Brokers) -> Markup {
    html! {
        @if brokers.list.is_empty() { p .quiet { "No brokers found." } } @else {
            div .scroll { table {
                thead { tr {
                    th { "Broker" } th { "Role" } th { "Address" } th { "Version" } th .number { "Produce TPS" }
                    th .number { "Consume TPS" } th .number { "Disk usage" } th .number { "Replica lag" }
                } }
                tbody { @for broker in &brokers.list { tr {
                    td { a href=(link("/broker", &[("name", &broker.name), ("id", &broker.id.to_string())])) {
                        (broker.name) } " " span .quiet { (broker.cluster) } }
                    td { (role(broker)) }
                    td { code { (broker.address) } }
                    @match &broker.stats {
                        Ok(stats) => {
                            td { (format::short(stats.get("brokerVersionDesc").map(String::as_str))) }
                            td .number { (format::rate(rate(stats, "putTps"))) }
                            td .number { (format::rate(rate(stats, "getTransferedTps"))) }
                            td .number { (disk(stats.get("commitLogDiskRatio"))) }
                        }
                        Err(_) => { td colspan="4" .bad { "unavailable" } }
                    }
                    td .number { (replication_lag(brokers, broker)) }
                } } }
            } }
        }
    }
}

fn role(broker: &Broker) -> &'static str {
    match (&broker.replication, broker.id) {
        (Some(replication), _) if replication.leads && !replication.members.is_empty() => "leader",
        (Some(replication), _) if replication.leads => "master",
        (Some(replication), _) if !replication.members.is_empty() => "follower",
        (None, 0) => "master",
        _ => "slave",
    }
}

fn disk(ratio: Option<&String>) -> String {
    let ratio = ratio.and_then(|text| text.parse::<f64>().ok());
    ratio.map_or_else(|| NONE.to_owned(), |ratio| format!("{:.0} %", ratio * 100.0))
}

/// Formats a replica's lag in bytes, as reported by its master.
fn replication_lag(brokers: &Brokers, of: &Broker) -> String {
    let masters = brokers.list.iter().filter(|broker| broker.name == of.name);
    let mut replicas = masters.filter_map(|it| it.replication.as_ref()).flat_map(|it| &it.replicas);
    match replicas.find(|replica| replica.address == of.address) {
        Some(replica) => format!("{} bytes", text::grouped(replica.behind_bytes)),
        None => NONE.to_owned(),
    }
}

pub(super) async fn show(context: &RequestContext) -> Result<Reply, PageError> {
    let name = context.fields.required("name", "broker name")?;
    let id = context.fields.get("id").unwrap_or("0");
    let brokers = context.cluster.brokers().await;
    // Query only brokers that are registered with the name servers, never an address from the
    // request.
    let found = brokers.list.iter().find(|it| it.name == name && it.id.to_string() == id);
    let broker = found.ok_or_else(|| {
        PageError::not_found(format!("broker {name} with ID {id} is not registered"))
            .hint("see the overview for the registered brokers")
    })?;
    let (client, address) = (context.cluster.client.clone(), broker.address.clone());
    let settings =
        context.cluster.request(async move { client.admin().settings_at(&address).await }).await;
    let body = html! {
        dl {
            dt { "Role" } dd { (role(broker)) ", broker ID " (broker.id) ", cluster " (broker.cluster) }
            dt { "Address" } dd { code { (broker.address) } }
        }
        @if let Some(replication) = &broker.replication {
            h2 { "Replication" }
            dl {
                dt { "Log end offset" } dd { (text::grouped(replication.end)) ", epoch " (replication.epoch) }
                @if let Some((master, is_connected)) = &replication.master {
                    dt { "Replicating from" } dd { code { (master) } @if !is_connected { " (not connected)" } }
                }
                @if let Some(error) = &replication.trouble { dt { "Error" } dd .bad { (error) } }
            }
            @if !replication.replicas.is_empty() { div .scroll { table {
                thead { tr { th { "Replica" } th .number { "Lag (bytes)" } th .number { "Lag (ms)" }
                    th .number { "Last seen (ms ago)" } th { "In sync" } } }
                tbody { @for it in &replication.replicas { tr {
                    td { "ID " (it.id) " " code { (it.address) } }
                    td .number { (text::grouped(it.behind_bytes)) }
                    td .number { (text::grouped(it.behind_ms)) }
                    td .number { (text::grouped(it.silent_ms)) }
                    td { @if it.in_sync { "yes" } @else { "no" } }
                } } }
            } } }
        }
        h2 { "Runtime statistics" }
        @match &broker.stats {
            Ok(stats) => (pairs(stats)),
            Err(cause) => (warnings([cause])),
        }
        h2 { "Configuration" }
        @match &settings {
            Ok(settings) => details { summary { (settings.len()) " settings" } (pairs(settings)) },
            Err(cause) => (warnings([cause])),
        }
    };
    Ok(Page::new(format!("Broker {name}"), body).into())
}

fn pairs(table: &std::collections::BTreeMap<String, String>) -> Markup {
    html! { div .scroll { table .pairs { tbody {
        @for (name, value) in table { tr { th { (name) } td { (value) } } }
    } } } }
}
