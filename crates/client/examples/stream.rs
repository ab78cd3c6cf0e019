//! Consumes messages as a stream, processing up to ten concurrently and acknowledging each
//! individually.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example stream`.

use hotfire_client::{Client, ConsumeFrom, Message};
use tokio::task::JoinSet;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let producer = client.producer("kitchen").start()?;
    for number in 1..=20 {
        producer.send(Message::new("Dishes", format!("plate {number}"))).await?;
    }
    let dishwashers = client.consumer("dishwashers").subscribe("Dishes").from(ConsumeFrom::First);
    let mut dishes = dishwashers.concurrency(10).stream()?;
    let mut washing = JoinSet::new();
    for _ in 1..=20 {
        let Some(plate) = dishes.next().await else { break };
        washing.spawn(async move {
            println!("washed {}", String::from_utf8_lossy(&plate.message.message.body));
            // A message that is dropped without `done()` is redelivered.
            plate.done();
        });
    }
    washing.join_all().await;
    dishes.shutdown().await;
    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
