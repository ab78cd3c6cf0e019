//! `hotfire message query`: finds messages by ID or key, and shows what has happened to them.

use std::collections::BTreeSet;

use clap::Args;
use futures_util::future::join_all;
use hotfire_client::lookup::{Found, Gap, Lookup, Report, Search, Term, is_staged, original_topic};
use serde_json::{Value, json};
use text::{Position, preview, utc};

use super::common::args::NameServers;
use super::common::tool::Tool;
use super::consume::as_object;
use super::query_report;
use crate::failure::Failure;
use crate::term::output;
use crate::term::table::table;

/// The maximum number of characters of a body, tag or key shown in the table.
const SHOWN_MAX: usize = 40;
/// The number of messages that are explained concurrently.
const CONCURRENCY: usize = 8;
/// The largest timestamp that the protocol can represent, in milliseconds.
const END_OF_TIME_MS: u64 = i64::MAX.unsigned_abs();

/// Arguments of `query`.
#[derive(Debug, Args)]
#[group(id = "what", required = true, multiple = false)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Find the messages with this ID or key, in any state
    #[arg(value_name = "ID_OR_KEY", group = "what")]
    pub(crate) term: Option<String>,
    /// Search this topic [default: all readable topics]
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
    /// Find messages with this key (a single word of the KEYS property)
    #[arg(short, long, group = "what")]
    pub(crate) key: Option<String>,
    /// Find the message with this ID: the msgId returned to the producer, or the offsetMsgId
    #[arg(long, group = "what")]
    pub(crate) id: Option<String>,
    /// Match only messages stored at or after this time, in the format of `consume --from`, such as
    /// 1h or 2026-11-20
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) from: Option<Position>,
    /// Match only messages stored at or before this time
    #[arg(long, value_name = "TIME", conflicts_with = "id")]
    pub(crate) to: Option<Position>,
    /// Show at most this many of the newest matches
    #[arg(long, value_name = "COUNT", default_value_t = 32,
          value_parser = clap::value_parser!(u32).range(1..=64))]
    pub(crate) max: u32,
    /// Add the deliveries from the client traces in this topic, such as RMQ_SYS_TRACE_TOPIC
    #[arg(long, value_name = "TOPIC")]
    pub(crate) trace_topic: Option<String>,
    /// Print each message as a JSON object, including its state, its stages and each group's status
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prints the matching messages, oldest first. Fails if there are none, so that scripts can test
/// the exit code.
pub(crate) async fn run(args: QueryArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.servers.namesrv.clone())?;
    let result = query(&tool, &args).await;
    tool.client.shutdown().await;
    result
}

impl QueryArgs {
    fn search(&self) -> Search<'_> {
        let term = match (&self.id, &self.key) {
            (Some(id), _) => Term::Id(id),
            (_, Some(key)) => Term::Key(key),
            _ => Term::IdOrKey(self.term.as_deref().unwrap_or_default().trim()),
        };
        let mut search = Search::new(term, self.topic.as_deref());
        search.stored_ms = time(self.from, 0)..=time(self.to, END_OF_TIME_MS);
        search
    }

    /// Returns true if the message is a result. A script that uses `--id` or `--key` must not mistake a
    /// cancelled or uncommitted message for a published message.
    fn lists(&self, found: &Found, report: &Report) -> bool {
        self.term.is_some()
            || self.topic.as_ref() == Some(&found.record.message.topic)
            || found.is_published(report)
    }
}

async fn query(tool: &Tool, args: &QueryArgs) -> Result<(), Failure> {
    let topic = args.topic.as_deref();
    let scope = topic.unwrap_or("the topics that you can read");
    let lookup = Lookup::discover(&tool.client, topic).await;
    let mut lookup =
        lookup.map_err(|error| tool.failed(format!("failed to query {scope}"), &error))?;
    if let Some(trace_topic) = &args.trace_topic {
        lookup = lookup.with_traces(trace_topic);
    }
    let matches = lookup.search(&args.search()).await;
    let explained = explain_newest(&lookup, args, &matches.found).await;
    let listed = print(args, &explained)?;

    let mut warnings =
        BTreeSet::from_iter(matches.lacks_staged.then(|| Gap::StagedDenied.to_string()));
    for (_, report) in &explained {
        warnings.extend(report.gaps.iter().map(Gap::to_string));
        if args.trace_topic.is_some() && report.traced.is_none() {
            warnings
                .insert("failed to read the trace topic; client traces are not shown".to_owned());
        }
    }
    if explained.len() < matches.found.len() || matches.is_truncated {
        warnings.insert("more messages may match; raise --max, or set --topic or --to".to_owned());
    }
    for warning in warnings {
        output::warn(&warning);
    }
    // Other brokers cannot add to the result of a search by ID.
    let id = args.id.as_deref().or(args.term.as_deref()).unwrap_or_default();
    let has_id = |found: &Found| {
        [found.record.message_id(), found.record.offset_message_id()]
            .iter()
            .any(|own| own.eq_ignore_ascii_case(id))
    };
    if listed == 0 || !matches.found.iter().any(has_id) {
        tool.require_complete(&matches, topic).await?;
    }
    if listed > 0 {
        return Ok(());
    }
    let failure = Failure::new(format!("no matching message found in {scope}"));
    Err(if explained.is_empty() {
        failure.remedy(
            "check the ID or key (a single word of KEYS), the topic and the time range; expired \
             messages cannot be found",
        )
    } else {
        failure.because("consumers cannot receive the messages above")
    })
}

/// Explains the newest messages until `--max` of them are results. Returns them oldest first.
async fn explain_newest<'a>(
    lookup: &Lookup,
    args: &QueryArgs,
    mut remaining: &'a [Found],
) -> Vec<(&'a Found, Report)> {
    let mut wanted = args.max as usize;
    let mut explained = Vec::new();
    while wanted > 0 && !remaining.is_empty() {
        let start = remaining.len().saturating_sub(wanted.min(CONCURRENCY));
        let (older, batch) = remaining.split_at(start);
        remaining = older;
        let mut queries = Vec::new();
        for found in batch {
            queries.push(lookup.explain(found));
        }
        let reports = join_all(queries).await;
        for (found, report) in batch.iter().zip(reports).rev() {
            wanted -= usize::from(args.lists(found, &report));
            explained.push((found, report));
        }
    }
    explained.reverse();
    explained
}

/// Prints the messages and their reports, and returns the number of listed messages.
fn print(args: &QueryArgs, explained: &[(&Found, Report)]) -> Result<usize, Failure> {
    let mut listed = Vec::new();
    let mut results = String::new();
    let mut reports = String::new();
    for (found, report) in explained {
        let is_listed = args.lists(found, report);
        if is_listed {
            listed.push(*found);
        }
        if is_listed && args.json {
            results += &json_line(found, report);
        } else {
            reports += &query_report::render(found, report);
        }
    }
    if !args.json && !listed.is_empty() {
        results = as_table(&listed, args.topic.as_deref());
    }
    if args.term.is_some() {
        output::write((results + &reports).as_bytes())?;
    } else if output::write(results.as_bytes())? {
        // Scripts that use `--id` or `--key` expect only the table on standard output.
        reports.lines().for_each(output::status);
    }
    Ok(listed.len())
}

/// Converts a bound of the time range to milliseconds, or returns `otherwise` if there is no bound.
fn time(bound: Option<Position>, otherwise: u64) -> u64 {
    match bound {
        Some(Position::Time(ms)) => ms,
        Some(Position::First) => 0,
        Some(Position::Last) => END_OF_TIME_MS,
        None => otherwise,
    }
}

fn json_line(found: &Found, report: &Report) -> String {
    let message = &found.record;
    // Scripts for earlier versions expect an address in `queue`.
    let mut object = as_object(&format!("{}:{}", message.store_host, message.queue_id), message);
    object["broker"] = found.broker.name.as_str().into();
    object["queueId"] = message.queue_id.into();
    object["originalTopic"] = original_topic(message).into();
    object["warnings"] = report.gaps.iter().map(Gap::to_string).collect();
    if let (Some(object), Value::Object(fields)) = (object.as_object_mut(), json!(report)) {
        object.extend(fields);
    }
    format!("{object}\n")
}

fn as_table(found: &[&Found], topic: Option<&str>) -> String {
    let shown = |text: Option<&str>| {
        text.map_or_else(|| "-".into(), |it| preview(it.as_bytes(), SHOWN_MAX))
    };
    let rows = found.iter().map(|found| {
        let stored = &found.record;
        let message = &stored.message;
        // A delayed or half message has no position in its topic yet.
        let has_position = !is_staged(stored) || topic == Some(message.topic.as_str());
        let position = |number: u64| if has_position { number.to_string() } else { "-".to_owned() };
        vec![
            utc(stored.store_timestamp),
            format!("{}:{}", found.broker.name, position(stored.queue_id.into())),
            position(stored.queue_offset.0),
            shown(message.tags()),
            shown(message.keys()),
            stored.message_id(),
            preview(&message.body, SHOWN_MAX),
        ]
    });
    table(&["STORED", "BROKER:QUEUE", "OFFSET", "TAG", "KEYS", "ID", "BODY"], rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn converts_time_range_bounds() {
        assert_eq!(time(None, 7), 7);
        assert_eq!(time(Some(Position::Time(9)), 7), 9);
        assert_eq!(time(Some(Position::First), 7), 0);
        assert_eq!(time(Some(Position::Last), 7), END_OF_TIME_MS);
    }
}
