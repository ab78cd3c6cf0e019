//! Writes consumed messages to standard output, up to an optional limit.

use std::collections::BTreeMap;
use std::io::IsTerminal;

use message::MessageExt;
use runtime::sync::{Mutex, Stop, race};
use runtime_tokio::stop_requested;
use serde_json::json;
use text::base64;

use super::args::ConsumeArgs;
use crate::failure::Failure;
use crate::term::{escape, output};

/// A destination that prints one message per line.
pub(crate) struct Sink {
    json: bool,
    /// True if each body is preceded by the message's properties.
    with_properties: bool,
    /// True if control characters in bodies are escaped. Piped bodies are written unchanged.
    is_terminal: bool,
    /// The number of messages that may still be written. The lock is held during each write so that
    /// lines do not interleave.
    left: Mutex<u64>,
    full: Stop,
    /// The write error that closed the sink. A closed pipe is not an error.
    failed: Mutex<Option<Failure>>,
}

impl Sink {
    /// Creates a sink with the limit and output format of the arguments.
    pub(crate) fn new(args: &ConsumeArgs) -> Self {
        let max = args.max;
        let sink = Self {
            json: args.json,
            with_properties: args.properties,
            is_terminal: std::io::stdout().is_terminal(),
            left: Mutex::new(max.unwrap_or(u64::MAX)),
            full: Stop::new(),
            failed: Mutex::default(),
        };
        if max == Some(0) {
            sink.full.stop();
        }
        sink
    }

    /// Writes a message. Returns false if the sink is closed and the message was not written.
    pub(crate) fn write(&self, queue: &str, message: &MessageExt) -> bool {
        let mut left = self.left.lock();
        if *left == 0 {
            return false;
        }
        let body = &message.message.body;
        let mut line = match (self.json, self.is_terminal) {
            (true, _) => escape::line(&as_json(queue, message)).into_bytes(),
            (false, true) => escape::lines(&String::from_utf8_lossy(body)).into_bytes(),
            (false, false) => body.to_vec(),
        };
        if self.with_properties && !self.json {
            let properties = message.message.properties.iter();
            let pairs: Vec<String> =
                properties.map(|(name, value)| format!("{name}={value}")).collect();
            line = [escape::line(&pairs.join(", ")).as_bytes(), b"\t", &line].concat();
        }
        line.push(b'\n');
        let written = output::write_raw(&line);
        if !matches!(written, Ok(true)) {
            *self.failed.lock() = written.err();
            *left = 0;
            self.full.stop();
            return false;
        }
        *left -= 1;
        if *left == 0 {
            self.full.stop();
        }
        true
    }

    /// Waits until the sink is closed or the process is interrupted.
    pub(crate) async fn ended(&self) {
        let stopped = async {
            // If signal handlers cannot be installed, wait only for the sink to close.
            if stop_requested().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        race(self.full.stopped(), stopped).await;
        self.full.stop();
    }

    /// Returns the write error, if the output is incomplete.
    pub(crate) fn result(&self) -> Result<(), Failure> {
        let failed = self.failed.lock().take();
        failed.map_or(Ok(()), Err)
    }

    /// Returns true if the sink is closed.
    pub(crate) fn is_ended(&self) -> bool {
        self.full.is_stopped()
    }
}

/// Formats a message as one line of JSON.
pub(crate) fn as_json(queue: &str, stored: &MessageExt) -> String {
    as_object(queue, stored).to_string()
}

/// Converts a message to a JSON object. A body that is not UTF-8 is encoded in `bodyBase64`.
/// `compressed` marks a body that the client could not decompress.
pub(crate) fn as_object(queue: &str, stored: &MessageExt) -> serde_json::Value {
    let message = &stored.message;
    let mut object = json!({
        "topic": message.topic,
        "queue": queue,
        "offset": stored.queue_offset.0,
        "messageId": stored.message_id(),
        "uniqueMessageId": message.unique_key(),
        "offsetMessageId": stored.offset_message_id(),
        "tag": message.tags(),
        "keys": message.keys(),
        "flag": message.flag,
        "storedMs": stored.store_timestamp,
        "retries": stored.reconsume_times,
        "properties": message.properties.iter().collect::<BTreeMap<_, _>>(),
    });
    if stored.sys_flag.is_compressed() {
        object["compressed"] = true.into();
    }
    match std::str::from_utf8(&message.body) {
        Ok(text) => object["body"] = text.into(),
        Err(_) => object["bodyBase64"] = base64(&message.body).into(),
    }
    object
}
