//! `hotfire cluster`: lists brokers with their throughput and disk usage.

use std::collections::BTreeMap;

use serde_json::json;

use super::Operator;
use crate::cli::{BrokerCommand, BrokerSettingsArgs, ClientsArgs, ClusterCommandArgs};
use crate::failure::Failure;
use crate::table::table;
use text::grouped;

/// Prints one row per broker.
pub(crate) async fn cluster(args: ClusterCommandArgs) -> Result<(), Failure> {
    let operator = Operator::start(&args.servers)?;
    let result = brokers(&operator, args.json).await;
    operator.end(result).await
}

async fn brokers(operator: &Operator, is_json: bool) -> Result<String, Failure> {
    let clusters = operator.admin.clusters().await;
    let clusters = clusters
        .map_err(|error| operator.tool.failed("cannot tell which brokers there are", &error))?;
    let (mut rows, mut lines) = (Vec::new(), String::new());
    for broker in clusters.broker_addr_table.values() {
        for (id, address) in &broker.broker_addrs {
            // An unreachable broker still gets a row.
            let figures = operator.admin.figures_at(address).await;
            let known = figures.as_ref().ok();
            if is_json {
                let error = figures.as_ref().err().map(ToString::to_string);
                lines += &json!({
                    "cluster": broker.cluster,
                    "broker": broker.broker_name,
                    "id": id,
                    "address": address,
                    "figures": known,
                    "error": error,
                })
                .to_string();
                lines.push('\n');
                continue;
            }
            let figure = |name: &str| known.and_then(|known| known.get(name)).cloned();
            rows.push(vec![
                broker.cluster.clone(),
                broker.broker_name.clone(),
                id.to_string(),
                address.clone(),
                figure("brokerVersionDesc").unwrap_or_else(|| "no answer".to_owned()),
                rate(figure("putTps")),
                rate(figure("getTransferedTps")),
                percent(figure("commitLogDiskRatio")),
            ]);
        }
    }
    if is_json {
        return Ok(lines);
    }
    let headings = ["CLUSTER", "BROKER", "ID", "ADDRESS", "VERSION", "IN/S", "OUT/S", "DISK"];
    Ok(table(&headings, rows))
}

/// Formats the first value of a RocketMQ TPS statistic, which is the average over the last 10 s.
pub(super) fn rate(text: Option<String>) -> String {
    let first = text.as_deref().and_then(|text| text.split(' ').next()?.parse::<f64>().ok());
    first.map_or("-".to_owned(), |rate| grouped(rate.round() as u64))
}

pub(super) fn percent(text: Option<String>) -> String {
    let ratio = text.and_then(|text| text.parse::<f64>().ok());
    ratio.map_or("-".to_owned(), |ratio| format!("{:.0} %", ratio * 100.0))
}

/// Prints the connected producers and consumers.
pub(crate) async fn clients(args: ClientsArgs) -> Result<(), Failure> {
    let operator = Operator::start(&args.servers)?;
    let result = connected(&operator, &args).await;
    operator.end(result).await
}

async fn connected(operator: &Operator, args: &ClientsArgs) -> Result<String, Failure> {
    let failed = |error| operator.tool.failed("cannot tell who is connected", &error);
    // Keyed by role, group and client ID, to merge the connections that a client has to each
    // broker.
    let mut found: BTreeMap<(&str, String, String), (String, String, i32)> = BTreeMap::new();
    let mut groups = std::collections::BTreeSet::new();
    for master in operator.masters(None).await? {
        groups.extend(operator.admin.groups_at(&master.address).await.map_err(failed)?.into_keys());
        let producers = operator.admin.producers_at(&master.address).await.map_err(failed)?;
        for (group, members) in producers.data {
            for it in members {
                let key = ("producer", group.clone(), it.client_id);
                found.insert(key, (it.remote_ip, it.language, it.version));
            }
        }
    }
    for group in groups {
        let Some(members) = operator.admin.members(&group).await.map_err(failed)? else { continue };
        for it in members.connection_set {
            let key = ("consumer", group.clone(), it.client_id);
            found.insert(key, (it.client_addr, it.language, it.version));
        }
    }
    found.retain(|(_, group, _), _| args.group.as_ref().is_none_or(|wanted| wanted == group));
    if args.json {
        let lines = found.iter().map(|((role, group, client), (address, language, version))| {
            json!({
                "role": role,
                "group": group,
                "client": client,
                "address": address,
                "language": language,
                "version": version,
            })
            .to_string()
                + "\n"
        });
        return Ok(lines.collect());
    }
    let rows = found.into_iter().map(|((role, group, client), (address, language, _))| {
        vec![role.to_owned(), group, client, address, language]
    });
    Ok(table(&["ROLE", "GROUP", "CLIENT", "ADDRESS", "LANGUAGE"], rows))
}

/// Prints or changes the configuration of running brokers.
pub(crate) async fn broker(command: BrokerCommand) -> Result<(), Failure> {
    let BrokerCommand::Config(args) = command;
    let operator = Operator::start(&args.servers)?;
    let result = settings(&operator, &args).await;
    operator.end(result).await
}

async fn settings(operator: &Operator, args: &BrokerSettingsArgs) -> Result<String, Failure> {
    let mut text = String::new();
    for master in operator.masters(args.broker.as_deref()).await? {
        let name = &master.name;
        if !args.set.is_empty() {
            let changed = operator.admin.change_settings_at(&master.address, &args.set).await;
            changed.map_err(|error| {
                operator.tool.failed(format!("the settings of {name} are as before"), &error)
            })?;
            text += &format!("changed {name}\n");
            continue;
        }
        let settings = operator.admin.settings_at(&master.address).await;
        let settings = settings.map_err(|error| {
            operator.tool.failed(format!("cannot tell how {name} is set"), &error)
        })?;
        if args.json {
            text += &(json!({ "broker": name, "settings": settings }).to_string() + "\n");
            continue;
        }
        let rows = settings.into_iter().map(|(key, value)| vec![name.clone(), key, value]);
        text += &table(&["BROKER", "SETTING", "VALUE"], rows);
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_statistics_and_shows_a_dash_for_missing_values() {
        assert_eq!(rate(Some("1234.5 1.0 2.0 ".into())), grouped(1_235));
        assert_eq!((rate(None), percent(Some("0.19".into()))), ("-".into(), "19 %".into()));
    }
}
