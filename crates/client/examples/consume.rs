//! An ordered push consumer that processes the events of each order in sequence until Ctrl-C.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example consume` (twice, to
//! see a rebalance) and `cargo run -p hotfire-client --example send`.

use hotfire_client::{Client, ConsumeFrom, ConsumeStatus, Delivery};

async fn consume(delivery: Delivery) -> ConsumeStatus {
    for stored in &delivery.messages {
        let body = String::from_utf8_lossy(&stored.message.body);
        println!("{} {}: {body}", delivery.queue, stored.queue_offset);
    }
    // `ConsumeStatus::Later` would suspend this queue and redeliver the messages after one second.
    ConsumeStatus::Success
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let consumer = client
        .consumer("warehouse")
        .subscribe("Orders")
        .from(ConsumeFrom::First)
        // Allow one consumer and one listener call per queue. By default, 20 calls run
        // concurrently.
        .in_order()
        // After its fourth failure, a message moves to the dead-letter topic and its queue resumes.
        .retries(3)
        .start(consume)?;
    tokio::signal::ctrl_c().await?;
    consumer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
