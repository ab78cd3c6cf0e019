//! The arguments of `hotfire consume`.

use clap::Args;
use text::Position;

use crate::cmd::common::args::TopicSelection;

/// Arguments of `consume`.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) selection: TopicSelection,
    /// Consume as a member of this consumer group and commit offsets. Without a group, all queues
    /// are read and no offsets are committed
    #[arg(short, long)]
    pub(crate) group: Option<String>,
    /// Consume only messages with these tags, such as A or A||B
    #[arg(long, default_value = "*")]
    pub(crate) tag: String,
    /// Start at this position (with --group, only in queues without a committed offset): first,
    /// last, a time ago (15m, 1h, 2d), a date or time (2026-11-20, '2026-11-20 09:30',
    /// 2026-11-20T09:30:00Z), or Unix time in seconds or milliseconds
    #[arg(long, default_value = "last", value_name = "first|last|TIME")]
    pub(crate) from: Position,
    /// Exit after this many messages
    #[arg(long, value_name = "COUNT")]
    pub(crate) max: Option<u64>,
    /// Print each message as a JSON object, including its keys, tag, queue and offset
    #[arg(long)]
    pub(crate) json: bool,
}
