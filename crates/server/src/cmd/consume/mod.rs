//! `hotfire consume`: prints messages to standard output.
//!
//! With `--group`, a push consumer joins the group and commits offsets to the broker. Without a
//! group, the queues are pulled directly and no offsets are committed.

mod args;
mod follow;
mod group;
mod sink;
mod source;
mod stored;

use std::io::{self, IsTerminal};
use std::sync::Arc;

use hotfire_client::ClientError;
use message::QueueOffset;
use protocol::ResponseCode;
use runtime::sync::{Either, race};
use text::Position;

use crate::cmd::common::diagnosis::unreadable;
use crate::cmd::common::queue::{self, label};
use crate::cmd::common::tool::Tool;
use crate::failure::Failure;
use crate::term::output;
use follow::Start;
use sink::Sink;
use source::Source;

pub(crate) use args::ConsumeArgs;
pub(crate) use sink::as_object;

/// Prints messages until the selected range ends, `--max` is reached, the process is interrupted,
/// or standard output is closed.
pub(crate) async fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.selection.servers.namesrv.clone())?;
    let sink = Arc::new(Sink::new(&args));
    let result = read(&tool, args, &sink).await;
    tool.client.shutdown().await;
    result.and_then(|()| sink.result())
}

async fn read(tool: &Tool, mut args: ConsumeArgs, sink: &Arc<Sink>) -> Result<(), Failure> {
    match race(prepare(tool, &mut args), sink.ended()).await {
        Either::Left(prepared) => prepared?,
        Either::Right(()) => return Ok(()),
    }
    match &args.group {
        Some(group) => group::run(tool, &args, group, sink.clone()).await,
        None => match race(read_queues(tool, &args, sink), sink.ended()).await {
            Either::Left(result) => result,
            Either::Right(()) => Ok(()),
        },
    }
}

/// Waits for the topic if the command follows new messages, and validates the filter.
async fn prepare(tool: &Tool, args: &mut ConsumeArgs) -> Result<(), Failure> {
    let topic = args.selection.topic.clone();
    if args.is_bounded() {
        tool.client.route_to_read(&topic).await.map_err(|error| failed(tool, &topic, &error))?;
    } else if tool.wait_for(&topic).await? {
        // The topic was created after this command started, so all of its messages are new.
        (args.from, args.last) = (Some(Position::First), None);
    } else if matches!((args.from, args.offset, args.last), (None, None, None))
        && args.group.is_none()
        && io::stderr().is_terminal()
    {
        output::status(
            "waiting for new messages; use --from first or --last 10 for stored messages",
        );
    }
    if args.sql.is_some() {
        let group = args.group.as_deref().unwrap_or(source::GROUP);
        let checked = tool.client.check_subscription(group, &args.subscription()).await;
        checked.map_err(|error| {
            let failure = tool.failed("failed to apply the SQL92 filter", &error);
            match error {
                ClientError::Refused { code: ResponseCode::SUBSCRIPTION_PARSE_FAILED, .. } => {
                    failure.remedy("correct the condition of --sql").usage_error()
                }
                _ => {
                    failure.or_remedy("check the condition, and that enablePropertyFilter is true")
                }
            }
        })?;
    }
    Ok(())
}

/// Prints the selected messages without joining a consumer group.
async fn read_queues(tool: &Tool, args: &ConsumeArgs, sink: &Arc<Sink>) -> Result<(), Failure> {
    let topic = &args.selection.topic;
    let failed = |error| failed(tool, topic, &error);
    let source = Source::new(&tool.client, tool.runtime.clock.clone(), args.subscription())
        .map_err(failed)?;
    let mut queues = source.queues().await.map_err(failed)?;
    if queues.is_empty() {
        return Err(unreadable(topic, format!("failed to read topic {topic}")));
    }
    if let Some(wanted) = &args.queue {
        queues = vec![queue::select(topic, queues.iter(), wanted)?];
    }
    let mut starts = Vec::new();
    if args.until_end || args.last.is_some() || args.offset.is_some() {
        // All end offsets are fixed first, so that concurrent sends cannot prolong the command.
        let mut ranges = Vec::new();
        for queue in queues {
            let mut range = source.range(&queue).await.map_err(failed)?;
            if let Some(offset) = args.offset {
                queue::check_offset(&queue, offset, range.start..=range.end)?;
                range.start = offset;
            } else if let Some(from) = args.from {
                range.start = source.resolve(&queue, from).await.map_err(failed)?.0;
            }
            ranges.push((queue, range));
        }
        if let Some(count) = args.last {
            let newest = stored::newest(&source, &ranges, count as usize).await.map_err(failed)?;
            for (queue, message) in newest {
                sink.write(&label(queue), &message);
            }
        }
        for (queue, range) in ranges {
            if args.last.is_some() {
                starts.push((queue, Start::Offset(QueueOffset(range.end))));
            } else if args.until_end {
                let name = label(&queue);
                let print = |message| sink.write(&name, &message);
                stored::scan(&source, &queue, range, print).await.map_err(failed)?;
            } else {
                starts.push((queue, Start::Offset(QueueOffset(range.start))));
            }
        }
    } else {
        let start = Start::Position(args.from.unwrap_or(Position::Last));
        starts.extend(queues.into_iter().map(|queue| (queue, start)));
    }
    if args.is_bounded() {
        let is_complete = args.queue.is_some() || sink.is_ended();
        return if is_complete { Ok(()) } else { tool.require_all_brokers(topic).await };
    }
    Err(failed(follow::run(tool, &source, starts, args.queue.is_none(), sink).await))
}

fn failed(tool: &Tool, topic: &str, error: &ClientError) -> Failure {
    tool.failed(format!("failed to read topic {topic}"), error)
}
