//! `hotfire group list`: lists consumer groups with their total lag.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::json;

use crate::cmd::common::admin::AdminSession;
use crate::cmd::common::args::NameServers;
use crate::cmd::lag::{count, progress};
use crate::failure::Failure;
use crate::term::table::table;

/// Arguments of `group list`.
#[derive(Debug, Args)]
pub(crate) struct GroupListArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Include system consumer groups
    #[arg(long)]
    pub(crate) all: bool,
    /// Print one JSON object per consumer group
    #[arg(long)]
    pub(crate) json: bool,
}

/// Formats the consumer groups of all brokers.
pub(super) async fn run(session: &AdminSession, args: &GroupListArgs) -> Result<String, Failure> {
    let mut groups: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for master in session.available_masters().await? {
        let response = session.admin.groups_at(&master.address).await;
        for name in session.or_skip(&master.name, response)?.unwrap_or_default().into_keys() {
            groups.entry(name).or_default().insert(master.name.clone());
        }
    }
    groups.retain(|name, _| args.all || !message::group::treatment(name).is_hidden);
    let lags = progress(session).await?;
    let of = |name: &str| {
        let from = lags.range((name.to_owned(), String::new())..);
        let mine = from.take_while(|((group, _), _)| group == name);
        let topics = mine.clone().map(|((_, topic), _)| topic.clone()).collect::<Vec<_>>();
        (mine.map(|(_, lag)| lag.total.messages).sum::<i64>(), topics)
    };
    if args.json {
        let line = |(name, brokers): (&String, &BTreeSet<String>)| {
            let (lag, topics) = of(name);
            json!({ "group": name, "lag": lag, "topics": topics, "brokers": brokers }).to_string()
                + "\n"
        };
        return Ok(groups.iter().map(line).collect());
    }
    let rows = groups.keys().map(|name| {
        let (lag, topics) = of(name);
        let lag = if topics.is_empty() { "-".to_owned() } else { count(lag) };
        let topics = topics.into_iter().filter(|topic| !message::topic::is_retry(topic));
        let topics = topics.collect::<Vec<_>>().join(", ");
        vec![name.clone(), lag, if topics.is_empty() { "-".to_owned() } else { topics }]
    });
    Ok(table(&["GROUP", "LAG", "TOPICS"], rows))
}
