//! Sending a test message from the topic page.

use hotfire_client::{Producer, ProducerConfig, SendStatus};
use maud::{Markup, html};
use message::Message;

use crate::fields::link;
use crate::response::{Reply, Trouble};
use crate::visit::Visit;

/// The producer group that the console uses for test messages.
const GROUP: &str = "hotfire-console";

/// Renders the form for sending a test message to `topic`.
pub(super) fn form(visit: &Visit, topic: &str) -> Markup {
    visit.form(
        "/topic/send",
        html! {
            div .stack {
                input type="hidden" name="topic" value=(topic);
                label { "Body" textarea name="body" rows="4" required {} }
                div .row {
                    label { "Tag" input name="tag"; }
                    label { "Keys, with blanks between" input name="keys"; }
                }
                button { "Send" }
            }
        },
    )
}

/// Sends the test message and redirects to its detail page.
pub(super) async fn send(visit: &Visit) -> Result<Reply, Trouble> {
    let topic = visit.fields.need("topic", "the topic")?;
    // Browsers submit line breaks as CRLF.
    let body = visit.fields.verbatim("body").replace("\r\n", "\n");
    let mut message = Message::new(topic, body);
    if let Some(tag) = visit.fields.get("tag") {
        message = message.with_tags(tag);
    }
    if let Some(keys) = visit.fields.get("keys") {
        message = message.with_keys(keys);
    }
    let producer = Producer::start(&visit.cluster.client, GROUP, ProducerConfig::default());
    let producer = producer.map_err(|error| Trouble::cluster(error.to_string()))?;
    let sent = producer.send(message).await;
    producer.shutdown().await;
    let sent = sent.map_err(|error| Trouble::cluster(format!("the message: {error}")))?;
    visit.cluster.outdate();
    let place = format!("{}:{}", sent.queue.broker_name, sent.queue.queue_id);
    let mut what = format!("Sent: it is message {} of queue {place}.", sent.queue_offset.0);
    if sent.status != SendStatus::Ok {
        what += " It is stored, but not yet as safely as the broker is set to.";
    }
    Ok(visit.done(what, link("/message", &[("topic", topic), ("id", &sent.message_id)])))
}
