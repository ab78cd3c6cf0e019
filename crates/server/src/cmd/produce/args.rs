//! The arguments of `hotfire produce`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use message::property;
use text::duration;

use crate::cmd::common::args::{TopicSelection, point_in_time};

/// Arguments of `produce`.
#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    pub(crate) selection: TopicSelection,
    /// Send each argument as a message, instead of each line of standard input
    #[arg(value_name = "BODY", conflicts_with = "body_file")]
    pub(crate) bodies: Vec<String>,
    /// Choose the input format: text sends each line as a body, and json reads the output of
    /// `consume --json` with its tags, keys and properties
    #[arg(long, value_enum, default_value = "text", value_name = "FORMAT",
          conflicts_with_all = ["key_separator", "keep_empty"])]
    pub(crate) input: InputFormat,
    /// Send blank lines of standard input instead of skipping them
    #[arg(long)]
    pub(crate) keep_empty: bool,
    /// Set this tag on every message
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Add this key to every message. Can be repeated
    #[arg(long = "key", visible_alias = "keys", value_name = "KEY")]
    pub(crate) keys: Vec<String>,
    /// Split each line at the first occurrence of this string into a key and a body. Use '\t' for a
    /// tab
    #[arg(long, value_name = "SEPARATOR", conflicts_with = "body_file", value_parser = separator)]
    pub(crate) key_separator: Option<String>,
    /// Set this property on every message. Can be repeated
    #[arg(short, long = "property", value_name = "NAME=VALUE", value_parser = user_property)]
    pub(crate) properties: Vec<(String, String)>,
    /// Send as this producer group
    #[arg(long, default_value = "hotfire-produce")]
    pub(crate) group: String,
    /// Send this file as a single message instead of reading standard input
    #[arg(long, value_name = "FILE")]
    pub(crate) body_file: Option<PathBuf>,
    /// Choose the ordering guarantee: input keeps all lines in order, key keeps messages with the
    /// same key in order (also across runs), and nothing spreads lines over all queues
    #[arg(long, value_enum, default_value = "input", value_name = "WHAT")]
    pub(crate) ordered_by: OrderedBy,
    /// Send to this queue: a queue ID, or BROKER:ID if several brokers host the topic
    #[arg(long, value_name = "QUEUE", conflicts_with = "ordered_by")]
    pub(crate) queue: Option<String>,
    /// Delay the delivery of every message by this long, such as 90s, 1h30m or 30d
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) delay: Option<Duration>,
    /// Deliver every message at this time: 2027-01-01, '2027-01-01 09:00',
    /// 2027-01-01T09:00:00+08:00, or Unix time in milliseconds
    #[arg(long, value_name = "TIME", conflicts_with = "delay", value_parser = point_in_time)]
    pub(crate) at: Option<u64>,
    /// Delay every message by this level of the broker's messageDelayLevel, as RocketMQ 4 requires.
    /// By default, level 1 is 1s and the highest level, 18, is 2h. Higher levels are treated as the
    /// highest
    #[arg(long, value_name = "LEVEL", conflicts_with_all = ["delay", "at"],
          value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) delay_level: Option<u16>,
    /// Set the priority of every message, from 0. POP and gRPC consumers of a priority topic
    /// receive larger numbers first
    #[arg(long, value_name = "NUMBER",
          conflicts_with_all = ["delay", "at", "delay_level", "queue"])]
    pub(crate) priority: Option<u32>,
    /// Print the ID of each stored message, for use with `hotfire message query --id`
    #[arg(long)]
    pub(crate) print_id: bool,
    /// Print one JSON object per stored message, with its ID, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}

/// The format of the input of `produce`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum InputFormat {
    Text,
    Json,
}

/// The ordering guarantee of `produce`. Order is preserved only within a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum OrderedBy {
    // All lines go to a single queue.
    Input,
    // The hash of the key selects the queue.
    Key,
    // Lines go to all queues, round-robin.
    Nothing,
}

impl ProduceArgs {
    /// Returns true if the arguments or the input can provide keys.
    pub(super) fn has_keys(&self) -> bool {
        !self.keys.concat().is_empty()
            || self.key_separator.is_some()
            || self.input == InputFormat::Json
    }

    /// Returns true if the messages have a delay or a delivery time.
    pub(super) fn is_delayed(&self) -> bool {
        self.delay.is_some() || self.at.is_some() || self.delay_level.is_some()
    }
}

fn separator(text: &str) -> Result<String, String> {
    match text {
        "" => Err("the separator must not be empty".to_owned()),
        "\\t" => Ok("\t".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

/// Parses `NAME=VALUE`. Rejects the properties that have their own option or that change how a
/// broker stores the message.
fn user_property(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').map(|(name, value)| (name.trim(), value));
    let (name, value) = pair
        .filter(|(name, value)| !name.is_empty() && !value.is_empty())
        .ok_or("expected NAME=VALUE with a name and a value, such as region=eu")?;
    let remedy = match name {
        property::TAGS => "use --tag",
        property::KEYS => "use --key",
        property::DELAY => "use --delay-level",
        property::TIMER_DELAY_MS | property::TIMER_DELAY_SEC => "use --delay",
        property::TIMER_DELIVER_MS | property::START_DELIVER_TIME => "use --at",
        property::UNIQ_KEY => "the producer assigns each message a unique ID",
        property::TRAN_MSG => "this command cannot send transactional messages",
        _ => return Ok((name.to_owned(), value.to_owned())),
    };
    Err(format!("{name} is a system property; {remedy}"))
}
