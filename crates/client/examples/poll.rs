//! A consumer that polls for messages and commits its offsets manually after archiving them.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example poll`. A second run
//! receives only the new messages.

use std::time::Duration;

use hotfire_client::{Client, ConsumeFrom, Message};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let producer = client.producer("meter").start()?;
    let readings = (0..100).map(|number| Message::new("Readings", format!("{number} kWh")));
    producer.send_all(readings.collect()).await?;

    let archive = client.consumer("archive").subscribe("Readings").from(ConsumeFrom::First);
    let consumer = archive.batch(32).commit_by_hand().start_polled()?;
    let mut page = Vec::new();
    while let Some(delivery) = consumer.poll(Duration::from_secs(3)).await {
        page.extend(delivery.messages.into_iter().map(|stored| stored.message.body));
    }
    println!("{} readings", page.len());
    // A real application would archive the readings here. Without the commit, they are redelivered.
    consumer.commit().await?;
    consumer.shutdown().await;
    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
