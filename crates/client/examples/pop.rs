//! Pop consumption: several workers of one group each process one message at a time. Queues are not
//! assigned to workers, so a slow worker does not block the others.
//!
//! Start `hotfire standalone`, then run `cargo run -p hotfire-client --example pop`.
#![expect(
    clippy::disallowed_methods,
    reason = "applications use their async runtime's timer directly"
)]

use std::time::Duration;

use hotfire_client::{Client, Message, PopConsumer, PopOptions};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::connect("127.0.0.1:9876")?;
    let producer = client.producer("scanner").start()?;
    let pages = (1..=20).map(|page| Message::new("Pages", format!("page {page}")));
    producer.send_all(pages.collect()).await?;

    let readers = PopConsumer::new(&client, "readers")?;
    let work = |worker: u32| {
        let readers = readers.clone();
        async move {
            // A worker that needs more than 10 s must extend the invisible time with `keep_for`.
            // Otherwise, the page is redelivered to another worker.
            let options = PopOptions {
                count_max: 1,
                lasts: 10 * SECOND,
                hold: 2 * SECOND,
                from_first: true,
                ..PopOptions::default()
            };
            while let Some(page) = readers.pop(&"Pages".into(), &options).await?.first() {
                println!("{worker}: {}", String::from_utf8_lossy(&page.message.message.body));
                tokio::time::sleep(SECOND / 10 * worker).await;
                readers.acknowledge(page).await?;
            }
            Ok::<_, hotfire_client::ClientError>(())
        }
    };
    tokio::try_join!(work(1), work(2), work(3))?;
    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
