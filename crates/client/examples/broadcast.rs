//! Broadcast consumption: every consumer receives every message. Here, two caches receive price
//! updates.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example broadcast`.

use hotfire_client::{Client, ClientConfig, ConsumeFrom, ConsumeStatus, Delivery, Message};
use tokio::sync::mpsc;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let producer = client.producer("prices").start()?;
    for price in ["pencil 2", "paper 5"] {
        producer.send(Message::new("Prices", price)).await?;
    }
    let (changes, mut changed) = mpsc::unbounded_channel();
    let mut caches = Vec::new();
    for name in ["cache-1", "cache-2"] {
        // The instance name determines where the offsets are stored:
        // `rocketmq_offsets/NAME/caches`.
        let config = ClientConfig { instance_name: name.into(), .."127.0.0.1:9876".into() };
        let client = Client::connect(config)?;
        let changes = changes.clone();
        let listener = move |delivery: Delivery| {
            for stored in &delivery.messages {
                let price = String::from_utf8_lossy(&stored.message.body).into_owned();
                let _ = changes.send((name, price));
            }
            async { ConsumeStatus::Success }
        };
        let cache = client.consumer("caches").subscribe("Prices").from(ConsumeFrom::First);
        let consumer = cache.broadcast().start(listener)?;
        caches.push((client, consumer));
    }
    // Each cache receives both messages. On the next run, each cache resumes from its saved offsets
    // and receives only the two new messages.
    for _ in 0..4 {
        let Some((name, price)) = changed.recv().await else { break };
        println!("{name}: {price}");
    }
    for (client, consumer) in caches {
        consumer.shutdown().await;
        client.shutdown().await;
    }
    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
