//! `hotfire produce`: each line of the standard input becomes a message, or a file becomes one.

use std::collections::VecDeque;
use std::io::{self, IsTerminal};

use hotfire_client::{Producer, ProducerConfig, SendError, SendStatus};
use message::{Message, MessageQueue, property};
use protocol::ResponseCode;
use runtime::sync::{Either, race};
use runtime_tokio::stop_requested;

use crate::cli::{OrderedBy, ProduceArgs};
use crate::failure::Failure;
use crate::lines::{Line, read_lines};
use crate::output;
use crate::tool::Tool;

/// Lines sent in one request, when so many are waiting.
const BATCH_LINES_MAX: usize = 64;
/// Bytes sent in one request.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The longest body that fits into a frame of the protocol. What a broker takes is its own matter.
const BODY_SIZE_MAX: usize = (16 << 20) - (64 << 10);

/// Sends every line until the end of the input.
pub(crate) async fn run(args: ProduceArgs) -> Result<(), Failure> {
    let tool = Tool::start(args.cluster.servers.namesrv.clone())?;
    let config = ProducerConfig {
        body_size_max: BODY_SIZE_MAX,
        // A blank line is a line.
        empty_bodies: true,
        ..ProducerConfig::default()
    };
    let producer = Producer::start(&tool.client, &args.group, config)
        .map_err(|error| Failure::from_error("cannot produce", &error))?;
    let sending = async {
        let target = Target::choose(&tool, &producer, &args).await?;
        let mut sender = Sender { tool: &tool, producer: &producer, args: &args, target, sent: 0 };
        match &args.body_file {
            Some(path) => {
                let body = std::fs::read(path).map_err(|error| {
                    Failure::from_error(format!("cannot read {}", path.display()), &error)
                })?;
                sender.send_all(vec![(1, body)]).await?;
            }
            None => sender.send_lines().await?,
        }
        let (sent, topic) = (sender.sent, &args.cluster.topic);
        output::tell(&format!(
            "sent {sent} {} to {topic}",
            if sent == 1 { "message" } else { "messages" }
        ));
        Ok(())
    };
    let result = match race(sending, stop_requested()).await {
        Either::Left(result) => result,
        Either::Right(_) => Err(Failure::new("interrupted; what was not confirmed may be sent")),
    };
    producer.shutdown().await;
    tool.client.shutdown().await;
    result
}

/// Which queue the next messages go to.
enum Target {
    /// Every request to the next one in turn.
    Any,
    /// This one and no other.
    Only(MessageQueue),
    /// The one that took the first message, for as long as its broker answers.
    Same(Option<MessageQueue>),
}

impl Target {
    async fn choose(tool: &Tool, producer: &Producer, args: &ProduceArgs) -> Result<Self, Failure> {
        let topic = &args.cluster.topic;
        let queues = async {
            let queues = producer.queues(topic).await;
            queues.map_err(|error| tool.failed(format!("cannot send to {topic}"), &error))
        };
        if let Some(wanted) = &args.queue {
            let queues = queues.await?;
            let name = |queue: &MessageQueue| format!("{}:{}", queue.broker_name, queue.queue_id);
            let is_wanted = |queue: &&MessageQueue| {
                name(queue) == *wanted || queue.queue_id.to_string() == *wanted
            };
            let Some(queue) = queues.iter().find(is_wanted) else {
                let route = tool.client.route_to_read(topic).await.unwrap_or_default();
                let real = queues.iter().filter(|queue| !route.is_write_name(&queue.broker_name));
                let names: Vec<String> = real.map(name).collect();
                return Err(Failure::new(format!("{topic} has no queue {wanted}"))
                    .remedy(format!("its queues are {}", names.join(", ")))
                    .could_not());
            };
            return Ok(Self::Only(queue.clone()));
        }
        match (args.ordered_by, args.keys.join(" ")) {
            (OrderedBy::Input, _) => Ok(Self::Same(None)),
            (OrderedBy::Nothing, _) => Ok(Self::Any),
            (OrderedBy::Key, keys) if keys.is_empty() => {
                Err(Failure::new("--ordered-by key: there is no key")
                    .remedy("give one with --key")
                    .could_not())
            }
            (OrderedBy::Key, keys) => {
                let queues = queues.await?;
                // RocketMQ's selector by hash chooses the same one.
                let hash = message::java_hash(&keys).unsigned_abs() as usize;
                Ok(Self::Only(queues[hash % queues.len()].clone()))
            }
        }
    }
}

struct Sender<'a> {
    tool: &'a Tool,
    producer: &'a Producer,
    args: &'a ProduceArgs,
    target: Target,
    sent: u64,
}

impl Sender<'_> {
    async fn send_lines(&mut self) -> Result<(), Failure> {
        if io::stdin().is_terminal() {
            output::tell(&format!(
                "each line is a message to {}; end with Ctrl-D",
                self.args.cluster.topic
            ));
        }
        let mut lines = read_lines();
        let mut read = Vec::new();
        while lines.recv_many(&mut read, BATCH_LINES_MAX).await > 0 {
            let (mut waiting, mut unreadable) = (Vec::new(), None);
            for line in read.drain(..) {
                match line {
                    Ok(line) => waiting.push(line),
                    Err(error) => unreadable = Some(error),
                }
            }
            self.send_all(waiting).await?;
            if let Some(error) = unreadable {
                let what =
                    format!("the input cannot be read further ({} lines were sent)", self.sent);
                return Err(Failure::from_error(what, &error));
            }
        }
        Ok(())
    }

    /// Sends the lines in their order, as many in one request as fit.
    async fn send_all(&mut self, mut waiting: Vec<Line>) -> Result<(), Failure> {
        let mut batches = VecDeque::new();
        // A RocketMQ broker minds no delay in a batch.
        let is_delayed = self.args.delay.is_some() || self.args.at.is_some();
        while !waiting.is_empty() {
            let len = if is_delayed { 1 } else { batch_len(&waiting) };
            batches.push_back(waiting.drain(..len).collect::<Vec<Line>>());
        }
        while let Some(mut batch) = batches.pop_front() {
            let error = match self.send(&batch).await {
                Ok(()) => {
                    self.sent += batch.len() as u64;
                    continue;
                }
                Err(error) => error,
            };
            // The broker's limit is for a request: what it refuses together may pass alone.
            if let SendError::Rejected { code: ResponseCode::MESSAGE_ILLEGAL, .. } = error
                && batch.len() > 1
            {
                let rest = batch.split_off(batch.len() / 2);
                batches.push_front(rest);
                batches.push_front(batch);
                continue;
            }
            let (topic, sent) = (&self.args.cluster.topic, self.sent);
            let what = match self.args.body_file {
                Some(_) => format!("the file was not sent to {topic}"),
                None if sent == 0 => format!("line {} was not sent to {topic}", batch[0].0),
                None => format!(
                    "line {} was not sent to {topic}; the {sent} before it were",
                    batch[0].0
                ),
            };
            return Err(self.tool.not_sent(what, &error));
        }
        Ok(())
    }

    async fn send(&mut self, batch: &[Line]) -> Result<(), SendError> {
        let messages = || batch.iter().map(|(_, body)| message(self.args, body.clone())).collect();
        let to = match &self.target {
            Target::Any | Target::Same(None) => None,
            Target::Only(queue) | Target::Same(Some(queue)) => Some(queue),
        };
        let result = match to {
            None => send_anywhere(self.producer, messages()).await?,
            Some(queue) => match send_to(self.producer, queue, messages()).await {
                // Its broker may be gone: the others take over, as for every producer.
                Err(error)
                    if matches!(self.target, Target::Same(_)) && is_of_the_broker(&error) =>
                {
                    let result = send_anywhere(self.producer, messages()).await?;
                    if result.queue != *queue {
                        tracing::warn!(
                            line = batch[0].0, from = %queue, to = %result.queue, %error,
                            "the queue is changed; lines before and after may be read out of order"
                        );
                    }
                    result
                }
                sent => sent?,
            },
        };
        if result.status != SendStatus::Ok {
            tracing::warn!(status = ?result.status, "stored, but not as safely as configured");
        }
        if let Target::Same(queue) = &mut self.target {
            *queue = Some(result.queue);
        }
        Ok(())
    }
}

async fn send_anywhere(
    producer: &Producer,
    mut messages: Vec<Message>,
) -> Result<hotfire_client::SendResult, SendError> {
    match messages.len() {
        1 => producer.send(messages.remove(0)).await,
        _ => producer.send_batch(messages).await,
    }
}

async fn send_to(
    producer: &Producer,
    queue: &MessageQueue,
    mut messages: Vec<Message>,
) -> Result<hotfire_client::SendResult, SendError> {
    match messages.len() {
        1 => producer.send_to(queue, messages.remove(0)).await,
        _ => producer.send_batch_to(queue, messages).await,
    }
}

/// Whether another broker, or the same one a little later, may take the message.
fn is_of_the_broker(error: &SendError) -> bool {
    match error {
        SendError::Rejected { code, .. } => *code != ResponseCode::MESSAGE_ILLEGAL,
        SendError::Unknown { .. } => true,
        SendError::Message { .. } | SendError::Route(_) => false,
    }
}

/// How many of the waiting lines go into the next request.
fn batch_len(waiting: &[Line]) -> usize {
    let mut bytes = 0;
    let fits = waiting.iter().take_while(|(_, line)| {
        bytes += line.len();
        bytes <= BATCH_BYTES_MAX
    });
    fits.count().max(1)
}

fn message(args: &ProduceArgs, body: Vec<u8>) -> Message {
    let mut message = Message::new(args.cluster.topic.clone(), body);
    if let Some(tag) = &args.tag {
        message = message.with_tags(tag);
    }
    if !args.keys.is_empty() {
        message = message.with_keys(args.keys.join(" "));
    }
    let properties = &mut message.properties;
    if let Some(delay) = args.delay {
        properties.set(property::TIMER_DELAY_MS, delay.as_millis().to_string());
    }
    if let Some(at_ms) = args.at {
        properties.set(property::TIMER_DELIVER_MS, at_ms.to_string());
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_at_its_bytes_but_takes_one_line_always() {
        let lines = |lens: &[usize]| -> Vec<Line> {
            lens.iter().map(|len| (1, vec![b'x'; *len])).collect()
        };
        assert_eq!(batch_len(&lines(&[10, 10, 10])), 3);
        assert_eq!(batch_len(&lines(&[BATCH_BYTES_MAX, 1])), 1);
        assert_eq!(batch_len(&lines(&[BATCH_BYTES_MAX + 1, 1])), 1);
    }
}
