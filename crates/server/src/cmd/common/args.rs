//! Arguments and value parsers that several subcommands share.

use clap::Args;
use text::{Position, duration};

/// The name servers that a client command connects to.
#[derive(Debug, Args)]
pub(crate) struct NameServers {
    /// Connect to these name servers, separated by semicolons [default: $NAMESRV_ADDR, then
    /// the current context, then 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
}

/// A topic, and the name servers of its cluster.
#[derive(Debug, Args)]
pub(crate) struct TopicSelection {
    #[command(flatten)]
    pub(crate) servers: NameServers,
    /// Use this topic. Brokers may create it automatically on the first send
    #[arg(short, long)]
    pub(crate) topic: String,
}

/// Parses the size of a replica group, which must be 3 or 5.
pub(crate) fn group_size(text: &str) -> Result<u16, String> {
    match text {
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 3 or 5, so that a quorum survives one or two failures".to_owned()),
    }
}

/// Parses an absolute time in any format that [`Position`] accepts, and returns Unix time in
/// milliseconds.
pub(crate) fn point_in_time(text: &str) -> Result<u64, String> {
    const EXPECTED: &str = "expected a point in time, such as 2027-01-01T09:00:00+08:00";
    if duration(text).is_ok() {
        // `Position` would interpret a duration as a time in the past.
        return Err(format!("{EXPECTED}; to send with a delay of {text}: --delay {text}"));
    }
    match text.parse::<Position>()? {
        Position::Time(ms) => Ok(ms),
        Position::First | Position::Last => Err(EXPECTED.to_owned()),
    }
}
