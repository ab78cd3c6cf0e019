//! Sending a test message from the topic page.

use hotfire_client::{Producer, ProducerConfig, SendStatus};
use maud::{Markup, html};
use message::Message;

use crate::context::RequestContext;
use crate::fields::link;
use crate::response::{PageError, Reply};

/// The producer group that the console uses for test messages.
const GROUP: &str = "hotfire-console";

/// Renders the form for sending a test message to `topic`.
pub(super) fn form(context: &RequestContext, topic: &str) -> Markup {
    context.form(
        "/topic/send",
        html! {
            div .stack {
                input type="hidden" name="topic" value=(topic);
                label { "Body" textarea name="body" rows="4" required {} }
                div .row {
                    label { "Tag" input name="tag"; }
                    label { "Keys (space-separated)" input name="keys"; }
                }
                button { "Send" }
            }
        },
    )
}

/// Sends the test message and redirects to its detail page.
pub(super) async fn send(context: &RequestContext) -> Result<Reply, PageError> {
    let topic = context.fields.required("topic", "topic")?;
    // Browsers submit line breaks as CRLF.
    let body = context.fields.verbatim("body").replace("\r\n", "\n");
    let mut message = Message::new(topic, body);
    if let Some(tag) = context.fields.get("tag") {
        message = message.with_tags(tag);
    }
    if let Some(keys) = context.fields.get("keys") {
        message = message.with_keys(keys);
    }
    let producer = Producer::start(&context.cluster.client, GROUP, ProducerConfig::default());
    let producer = producer.map_err(|error| PageError::bad_gateway(error.to_string()))?;
    let sent = producer.send(message).await;
    producer.shutdown().await;
    let sent = sent
        .map_err(|error| PageError::bad_gateway(format!("failed to send the message: {error}")))?;
    context.cluster.invalidate();
    let queue = format!("{}:{}", sent.queue.broker_name, sent.queue.queue_id);
    let mut confirmation =
        format!("Message sent to queue {queue} at offset {}.", sent.queue_offset.0);
    if sent.status != SendStatus::Ok {
        confirmation +=
            " It was stored, but the configured flush or replication was not confirmed.";
    }
    Ok(context
        .confirm(confirmation, link("/message", &[("topic", topic), ("id", &sent.message_id)])))
}
