//! `hotfire store dump`: prints messages directly from the store's files, one per line.

use std::borrow::Cow;
use std::io::{self, BufWriter, Stdout, Write};
use std::path::PathBuf;

use clap::Args;
use message::record::View;
use message::{message_id, property, topic};
use serde_json::{Map, Value, json};
use store::inspect::{DumpRequest, Dumped, dump};
use text::{base64, preview, utc};

use super::directory::{failed, open, survey, warn_if_unsupported};
use crate::config::ConfigArgs;
use crate::failure::Failure;
use crate::term::colour::Colours;
use crate::term::{escape, output};

/// The maximum number of characters shown of the body, topic, tags and keys.
const BODY_MAX: usize = 48;
const TOPIC_MAX: usize = 24;
const TAGS_MAX: usize = 12;
const KEYS_MAX: usize = 20;

/// Arguments of `store dump`.
#[derive(Debug, Args)]
pub(crate) struct StoreDumpArgs {
    /// Root directory of the store (storePathRootDir)
    #[arg(value_name = "DIR")]
    pub(crate) dir: PathBuf,
    #[command(flatten)]
    pub(crate) config: ConfigArgs,
    /// Print only messages of this topic
    #[arg(short, long)]
    pub(crate) topic: Option<String>,
    /// Print only this queue of the topic, reading through its ConsumeQueue
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    pub(crate) queue: Option<u32>,
    /// Start at this queue offset
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) from: Option<u64>,
    /// Stop before this queue offset
    #[arg(long, value_name = "QUEUE_OFFSET", requires = "topic")]
    pub(crate) to: Option<u64>,
    /// Start at this CommitLog offset, which must be the start of a record
    #[arg(long, value_name = "PHYSICAL_OFFSET")]
    pub(crate) offset: Option<u64>,
    /// Stop after this many messages
    #[arg(long = "max", alias = "count", value_name = "COUNT")]
    pub(crate) count: Option<u64>,
    /// Print each message as a JSON object, including its properties and body
    #[arg(long)]
    pub(crate) json: bool,
}

/// Prints the selected messages to standard output.
///
/// # Errors
/// Fails if the store, queue or record does not exist, or if corrupt data is encountered.
pub(crate) async fn run(args: StoreDumpArgs) -> Result<(), Failure> {
    let opened = open(&args.dir, &args.config)?;
    let runtime = &opened.0;
    warn_if_unsupported(&opened).await;
    let survey = survey(&opened, &args.dir).await?;
    let request = DumpRequest {
        topic: args.topic.clone(),
        queue: args.queue,
        from: args.from,
        to: args.to,
        offset: args.offset,
    };
    let mut lines = Lines {
        out: BufWriter::new(std::io::stdout()),
        colours: Colours::of_stdout(),
        json: args.json,
        left: args.count.unwrap_or(u64::MAX),
        bad: 0,
        failed: None,
    };
    if lines.left == 0 || !lines.head() {
        return lines.end();
    }
    let ended = dump(&runtime.disk, &survey, &request, &mut |dumped| lines.write(&dumped)).await;
    let bad = lines.bad;
    lines.end()?;
    ended.map_err(|error| failed(&args.dir, &error))?;
    match bad {
        0 => Ok(()),
        bad => Err(Failure::new(format!("failed to read {bad} records or ranges"))
            .remedy(format!("hotfire store check {}", args.dir.display()))),
    }
}

/// A buffered writer for dumped messages that enforces `--max`.
struct Lines {
    out: BufWriter<Stdout>,
    colours: Colours,
    json: bool,
    left: u64,
    bad: u64,
    /// The first write error. A closed pipe is not an error.
    failed: Option<Failure>,
}

impl Lines {
    /// Writes the column headings. Returns false if the output is closed.
    fn head(&mut self) -> bool {
        let (dim, off) = (self.colours.dim, self.colours.off);
        if self.json {
            return true;
        }
        let written = writeln!(
            self.out,
            "{dim}{:>14} {:>8}  {:TOPIC_MAX$} {:>5} {:>10}  {:24}  {:TAGS_MAX$}  \
             {:KEYS_MAX$} {:>8}  body{off}",
            "log offset", "size", "topic", "queue", "offset", "stored", "tags", "keys", "length"
        );
        self.check_write(written)
    }

    /// Records any error in `result`, and returns true if writing can continue.
    fn check_write(&mut self, result: io::Result<()>) -> bool {
        output::written(result).unwrap_or_else(|failure| {
            self.failed.get_or_insert(failure);
            false
        })
    }

    /// Flushes the buffer and returns the first write error, if any.
    fn end(mut self) -> Result<(), Failure> {
        let flushed = self.out.flush();
        self.check_write(flushed);
        self.failed.map_or(Ok(()), Err)
    }

    /// Writes one line. Returns false if the output is closed or `--count` is reached.
    fn write(&mut self, dumped: &Dumped<'_>) -> bool {
        let written = match (dumped, self.json) {
            (Dumped::Record(view), true) => {
                writeln!(self.out, "{}", escape::line(&object(view).to_string()))
            }
            (Dumped::Record(view), false) => {
                let (line, Colours { dim, red, off, .. }) =
                    (escape::line(&line(view)), self.colours);
                let torn = if view.crc_holds() { "" } else { " checksum mismatch" };
                let body = escape::line(&preview(&printable_body(view), BODY_MAX));
                writeln!(self.out, "{line}  {dim}{body}{off}{red}{torn}{off}")
            }
            (Dumped::Bad { offset, why }, true) => {
                writeln!(self.out, "{}", json!({ "offset": offset, "error": why }))
            }
            (Dumped::Bad { offset, why }, false) => {
                let Colours { red, off, .. } = self.colours;
                writeln!(self.out, "{offset:>14} {red}{}{off}", escape::line(why))
            }
        };
        match dumped {
            Dumped::Record(_) => self.left -= 1,
            Dumped::Bad { .. } => self.bad += 1,
        }
        self.check_write(written) && self.left > 0
    }
}

/// Returns the body of a record, or a placeholder for a state record that may contain the secret key
/// of an account. A binary state record is converted to JSON.
fn printable_body<'a>(view: &View<'a>) -> Cow<'a, [u8]> {
    const FIELD: &[u8] = b"\"secretKey\"";
    let has_secret = || view.body.windows(FIELD.len()).any(|window| window == FIELD);
    if view.topic != topic::STATE {
        Cow::Borrowed(view.body)
    } else if has_secret() || !view.crc_holds() {
        Cow::Borrowed(b"(not shown: may contain a secret key)")
    } else {
        state::change::compact_to_json(view.body).map_or(Cow::Borrowed(view.body), Cow::Owned)
    }
}

/// Formats all columns of a message except the body.
fn line(view: &View<'_>) -> String {
    let short = |name: &str, max: usize| preview(view.property(name).unwrap_or_default(), max);
    format!(
        "{:>14} {:>8}  {:TOPIC_MAX$} {:>5} {:>10}  {:24}  {:TAGS_MAX$}  {:KEYS_MAX$} {:>8}",
        view.physical_offset.0,
        view.store_size,
        preview(view.topic.as_bytes(), TOPIC_MAX),
        view.queue_id,
        view.queue_offset.0,
        utc(view.store_timestamp),
        short(property::TAGS, TAGS_MAX),
        short(property::KEYS, KEYS_MAX),
        view.body.len(),
    )
}

/// Converts a message with all of its fields to JSON.
fn object(view: &View<'_>) -> Value {
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let properties: Map<String, Value> = property::iter(view.properties)
        .map(|(name, value)| (lossy(name), Value::String(lossy(value))))
        .collect();
    let mut object = json!({
        "offset": view.physical_offset.0,
        "size": view.store_size,
        "topic": view.topic,
        "queue": view.queue_id,
        "queueOffset": view.queue_offset.0,
        "stored": utc(view.store_timestamp),
        "storedMs": view.store_timestamp,
        "bornMs": view.born_timestamp,
        "bornHost": view.born_host.to_string(),
        "storeHost": view.store_host.to_string(),
        "messageId": message_id::encode(view.store_host, view.physical_offset),
        "offsetMessageId": message_id::encode(view.store_host, view.physical_offset),
        "uniqueMessageId": view.property(property::UNIQ_KEY).map(lossy),
        "flag": view.flag,
        "sysFlag": view.sys_flag.0,
        "reconsumeTimes": view.reconsume_times,
        "preparedTransactionOffset": view.prepared_transaction_offset.0,
        "crcHolds": view.crc_holds(),
        "checksumValid": view.crc_holds(),
        "properties": properties,
    });
    let body = &*printable_body(view);
    match std::str::from_utf8(body) {
        Ok(text) => object["body"] = text.into(),
        Err(_) => object["bodyBase64"] = base64(body).into(),
    }
    object
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use message::record::{Fields, body_crc};
    use message::{PhysicalOffset, QueueOffset, SysFlag};

    use super::*;

    fn dumped_body(topic: &str, body: &str) -> String {
        let host = SocketAddr::from(([127, 0, 0, 1], 1));
        let record = Fields {
            queue_id: 0,
            flag: 0,
            queue_offset: QueueOffset(0),
            physical_offset: PhysicalOffset(0),
            sys_flag: SysFlag(0),
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: PhysicalOffset(0),
            body_crc: body_crc(body.as_bytes()),
            body: body.as_bytes(),
            topic,
            properties: &[],
        }
        .encode();
        object(&View::parse(&record).unwrap())["body"].to_string()
    }

    #[test]
    fn binary_state_record_is_shown_as_json() {
        let body = "\x06\x01\x0b\x01T\x01g\x03\x07\x09\0\0\0\0";
        assert!(dumped_body(topic::STATE, body).contains("queueId"));
        assert!(!dumped_body("Orders", body).contains("queueId"));
    }

    #[test]
    fn only_state_records_with_a_secret_key_are_hidden() {
        let account = r#"{"secretKey":"12345678"}"#;
        assert!(!dumped_body(topic::STATE, account).contains("12345678"));
        assert!(dumped_body(topic::STATE, r#"{"offset":12345678}"#).contains("12345678"));
        assert!(dumped_body("Orders", account).contains("12345678"));
    }
}
