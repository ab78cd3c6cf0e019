//! The arguments that all benchmarks share.

use std::time::Duration;

use clap::Args;
use text::duration;

/// Arguments shared by all benchmarks.
#[derive(Debug, Args)]
pub(crate) struct BenchArgs {
    /// Connect to these name servers, separated by semicolons [default: $NAMESRV_ADDR, then
    /// the current context, then 127.0.0.1:9876]
    #[arg(short, long, value_name = "HOST:PORT[;…]")]
    pub(crate) namesrv: Option<String>,
    /// Use this topic
    #[arg(short, long, default_value = "hotfire-bench")]
    pub(crate) topic: String,
    /// Open this many concurrent connections
    #[arg(long, default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: u32,
    /// Stop after this long [default: 10s when sending, unless --count is given; the end of the
    /// topic when consuming]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) duration: Option<Duration>,
    /// Stop after this many messages
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) count: Option<u64>,
    /// Print the result as a JSON object
    #[arg(long)]
    pub(crate) json: bool,
}
