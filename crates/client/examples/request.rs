//! Request-reply messaging: a producer sends a request and waits for the consumer's reply.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example request`.

use std::time::Duration;

use hotfire_client::{Client, ConsumeStatus, Delivery, Message};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let asker = client.producer("askers").start()?;
    let replier = client.producer("repliers").start()?;
    asker.send(Message::new("Questions", "a first message that creates the topic")).await?;

    let answer = move |delivery: Delivery| {
        let replier = replier.clone();
        async move {
            for question in &delivery.messages {
                let letters = question.message.body.len();
                // `reply` fails if the message is not a request or the requester has stopped
                // waiting.
                if let Err(error) = replier.reply(question, format!("{letters} letters")).await {
                    println!("no reply: {error}");
                }
            }
            ConsumeStatus::Success
        }
    };
    let consumer = client.consumer("counters").subscribe("Questions").start(answer)?;

    for question in ["pencil", "broker"] {
        let message = Message::new("Questions", question);
        let reply = asker.request(message, Duration::from_secs(10));
        println!("{question}: {}", String::from_utf8_lossy(&reply.await?.message.body));
    }
    consumer.shutdown().await;
    asker.shutdown().await;
    client.shutdown().await;
    Ok(())
}
