//! `hotfire group show`: shows a consumer group's settings, offsets, consumers and problems.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use hotfire_client::{Admin, ClientError, OnMismatch, effective_retry_limit, retry_policy};
use protocol::body::{ConsumeStats, OffsetWrapper, SubscriptionGroupConfig};
use serde_json::{Value, json};

use super::diagnosis::Diagnoses;
use super::settings;
use crate::cmd::clients::release;
use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::common::diagnosis::group_not_found;
use crate::cmd::common::system_names::is_user_topic;
use crate::cmd::common::{pop_lag, pop_modes, retries};
use crate::cmd::lag::{broadcast_note, count, is_broadcast, time};
use crate::failure::Failure;
use crate::term::table::table;

/// Arguments of `group show`.
#[derive(Debug, Args)]
pub(crate) struct GroupShowArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Consumer group name
    #[arg(value_name = "GROUP")]
    pub(crate) group: String,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}

/// A group's settings on one broker.
struct BrokerSettings {
    config: SubscriptionGroupConfig,
    /// The topics that the group consumes in POP mode, or `None` if they are unknown.
    pop_topics: Option<Vec<String>>,
    /// The limit that consumers last sent, or else the group's limit. Unknown without a diagnosis.
    effective_max_retries: Option<i32>,
    /// Unknown without a diagnosis, because RocketMQ and older versions ignore the setting.
    on_mismatch: Option<OnMismatch>,
}

/// Formats the state of the group on all brokers.
pub(super) async fn run(session: &AdminSession, args: &GroupShowArgs) -> Result<String, Failure> {
    let name = &args.group;
    let failed =
        |error| session.tool.failed(format!("failed to query consumer group {name}"), &error);
    let admin = session.reachable_admin().await?;
    let mut stats = admin.progress(name, None).await.map_err(failed)?;
    let members = admin.members(name).await.map_err(failed)?;
    let broadcasting = members.as_ref().is_some_and(is_broadcast);
    if broadcasting {
        stats.offset_table.clear();
    }
    let members = members.map(|members| members.connection_set).unwrap_or_default();
    let diagnoses = Diagnoses::fetch(&admin, name).await;
    let settings = fetch_settings(&admin, name, &diagnoses).await.map_err(failed)?;
    if settings.is_empty() && stats.offset_table.is_empty() && members.is_empty() {
        return Err(group_not_found(name));
    }
    let pop = pop_lag::fetch(session, Some(name)).await?;
    let awaiting = retries::fetch(session, Some(name)).await?;
    if args.json {
        let queues: Vec<_> = stats
            .offset_table
            .iter()
            .map(|(queue, offsets)| {
                json!({
                    "topic": queue.topic,
                    "broker": queue.broker_name,
                    "queue": queue.queue_id,
                    "committed": offsets.consumer_offset,
                    "end": offsets.broker_offset,
                    "consumedToMs": offsets.last_timestamp,
                })
            })
            .collect();
        let members: Vec<_> = members
            .iter()
            .map(|member| {
                json!({
                    "client": member.client_id,
                    "address": member.client_addr,
                    "language": member.language,
                    "release": release(member.version),
                })
            })
            .collect();
        let settings: BTreeMap<&String, Value> = (settings.iter())
            .map(|(broker, found)| {
                let mut object = settings::as_json(&found.config);
                object["popTopics"] = json!(found.pop_topics);
                object["effectiveMaxRetries"] = json!(found.effective_max_retries);
                object["onMismatch"] = json!(found.on_mismatch.map(OnMismatch::name));
                (broker, object)
            })
            .collect();
        let object = json!({
            "group": name,
            "lag": (!broadcasting).then(|| stats.total_diff()),
            "awaitingRetry": awaiting.of_group(name),
            "broadcasting": broadcasting,
            "diagnosis": diagnoses.as_json(),
            "pop": pop.is_complete.then(|| Vec::from_iter(pop.lags.values())),
            "queues": queues,
            "members": members,
            "settings": settings,
        });
        return Ok(format!("{object}\n"));
    }
    let mut text = settings_table(&settings) + "\n";
    if broadcasting {
        text += &broadcast_note(name);
    } else {
        text += &table(
            &["TOPIC", "BROKER:QUEUE", "LAG", "COMMITTED", "END", "LAST CONSUMED"],
            rows(&stats),
        );
        text += &retries::table_of(&awaiting, name);
    }
    text += &pop_lag::tables(&pop, true);
    text += "\n";
    let members = members.into_iter().map(|it| {
        vec![it.client_id, it.client_addr, it.language, release(it.version).unwrap_or("-".into())]
    });
    text += &table(&["CONSUMER", "ADDRESS", "LANGUAGE", "VERSION"], members);
    text += &diagnoses.filters_table();
    text += &diagnoses.findings_text();
    Ok(text)
}

/// Returns the group's settings, keyed by the names of the brokers that have the group.
async fn fetch_settings(
    admin: &Admin,
    group: &str,
    diagnoses: &Diagnoses,
) -> Result<BTreeMap<String, BrokerSettings>, ClientError> {
    let masters = admin.all_masters().await?;
    let mut all = BTreeMap::new();
    for master in &masters {
        let Some(config) = admin.group_at(&master.address, group).await? else { continue };
        let topics = admin.topics_at(&master.address).await?.into_keys();
        let topics = topics.filter(|topic| is_user_topic(topic, &masters)).collect();
        let groups = BTreeSet::from([group.to_owned()]);
        let found = pop_modes::find(admin, master, &groups, &topics).await;
        let pop_topics = match found {
            // An account without administrator permissions can still see the other settings.
            Err(error) if error.is_denied() => None,
            Err(error) => return Err(error),
            Ok(found) if found.pairs.is_empty() && !found.is_complete => None,
            Ok(found) => Some(found.pairs.into_iter().map(|(_, topic)| topic).collect()),
        };
        let diagnosis = diagnoses.known.get(&master.name);
        let effective_max_retries =
            diagnosis.map(|known| effective_retry_limit(&config, known.client_retry_limit));
        let on_mismatch = diagnosis.map(|_| OnMismatch::of(&config));
        let found = BrokerSettings { config, pop_topics, effective_max_retries, on_mismatch };
        all.insert(master.name.clone(), found);
    }
    Ok(all)
}

fn settings_table(settings: &BTreeMap<String, BrokerSettings>) -> String {
    let word = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
    let rows = settings.iter().map(|(broker, found)| {
        let BrokerSettings { config, pop_topics, on_mismatch, .. } = found;
        vec![
            broker.clone(),
            word(config.consume_enable),
            word(config.consume_broadcast_enable),
            word(config.consume_message_orderly),
            config.retry_max_times.to_string(),
            retry_policy::format(&config.retry_policy()),
            match pop_topics {
                None => "unknown".to_owned(),
                Some(topics) if topics.is_empty() => "-".to_owned(),
                Some(topics) => topics.join(", "),
            },
            on_mismatch.map_or("unknown", OnMismatch::name).to_owned(),
        ]
    });
    let headings = [
        "BROKER",
        "ENABLED",
        "ALLOWS BROADCAST",
        "ORDERED",
        "MAX RETRIES",
        "RETRY POLICY",
        "POP TOPICS",
        "ON MISMATCH",
    ];
    let mut text = table(&headings, rows);
    for (broker, BrokerSettings { config, effective_max_retries, .. }) in settings {
        let limit = match *effective_max_retries {
            None => "unknown".to_owned(),
            Some(limit) if limit == effective_retry_limit(config, None) => {
                format!("{limit}, unless a consumer sends another limit")
            }
            Some(limit) => {
                format!("{limit}, because a consumer's maxReconsumeTimes takes precedence")
            }
        };
        text += &format!("effective retry limit on {broker}: {limit}\n");
        let factor = config.priority_factor();
        if factor != SubscriptionGroupConfig::default().priority_factor() {
            text += &format!("priority factor on {broker}: {factor}%\n");
        }
    }
    text
}

fn rows(stats: &ConsumeStats) -> Vec<Vec<String>> {
    let row = |(queue, offsets): (&message::MessageQueue, &OffsetWrapper)| {
        vec![
            queue.topic.clone(),
            format!("{}:{}", queue.broker_name, queue.queue_id),
            count(offsets.broker_offset - offsets.consumer_offset),
            count(offsets.consumer_offset),
            count(offsets.broker_offset),
            time(offsets.last_timestamp),
        ]
    };
    stats.offset_table.iter().map(row).collect()
}
