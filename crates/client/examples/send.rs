//! The send modes: single, ordered by key, batched, delayed and one-way.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example send`.

use hotfire_client::{Client, Compression, Message, SendError};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    // Compress bodies of 4 KiB or more.
    let producer = client.producer("shop").compress(Compression::Zlib).start()?;

    let order = Message::new("Orders", "one pencil").with_tags("new").with_keys("order-1");
    match producer.send(order).await {
        Ok(sent) => {
            println!("{} is stored at {} {}", sent.message_id, sent.queue, sent.queue_offset)
        }
        // The message may or may not be stored. Resending it can create a duplicate.
        Err(SendError::Unknown { reason, .. }) => println!("outcome unknown: {reason}"),
        Err(error) => return Err(error.into()),
    }

    // Messages with the same key go to the same queue, which preserves their order.
    for event in ["paid", "packed", "sent"] {
        let sent = producer.send_by_key(Message::new("Orders", event), "order-1").await?;
        println!("{event}: {} {}", sent.queue, sent.queue_offset);
    }

    // `send_all` splits any number of messages into batches of up to 1 MiB.
    let many = (0..20_000).map(|number| Message::new("Orders", format!("pencil {number}")));
    let batches = producer.send_all(many.collect()).await?;
    println!("20000 messages in {} batches", batches.len());

    // Delay level 3 is 10 s.
    producer.send(Message::new("Orders", "remember the pencil").with_delay_level(3)).await?;
    let queue = producer.send_oneway(Message::new("Orders", "a one-way message")).await?;
    println!("sent to {queue} without waiting for an acknowledgement");

    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
