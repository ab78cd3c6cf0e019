//! Sends a transactional message for each order, so that the message is delivered only if the order
//! is written to a database.
//!
//! Start `hotfire standalone`, then run `cargo run --example transaction`. Every third order fails.
//! For every fifth order the outcome is initially unknown, so the broker sends a transaction check
//! after 6 s.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hotfire_client::{
    Client, ClientConfig, ProducerConfig, TransactionListener, TransactionProducer,
    TransactionState,
};
use message::{Message, MessageExt};
use runtime::Boxed;
use runtime::sync::Mutex;
use runtime_tokio::TokioRuntime;

/// A stand-in for a database that stores each order's state by the unique key of its message.
#[derive(Default)]
struct Orders(Mutex<BTreeMap<String, TransactionState>>);

impl TransactionListener for Orders {
    fn execute<'a>(&'a self, message: &'a Message) -> Boxed<'a, TransactionState> {
        Box::pin(async move {
            let number: u32 = String::from_utf8_lossy(&message.body).parse().unwrap_or(0);
            let state = match number {
                number if number.is_multiple_of(3) => TransactionState::RollBack,
                _ => TransactionState::Commit,
            };
            let key = message.unique_key().unwrap_or_default().to_owned();
            self.0.lock().insert(key, state);
            if number.is_multiple_of(5) { TransactionState::Unknown } else { state }
        })
    }

    fn check<'a>(&'a self, message: &'a MessageExt) -> Boxed<'a, TransactionState> {
        Box::pin(async move {
            let key = message.message.unique_key().unwrap_or_default();
            let orders = self.0.lock();
            // An order that is missing from the database will never be written, so roll it back.
            let state = orders.get(key).copied().unwrap_or(TransactionState::RollBack);
            println!("transaction check for order {}: {state:?}", text(&message.message));
            state
        })
    }
}

fn text(message: &Message) -> String {
    String::from_utf8_lossy(&message.body).into_owned()
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let runtime = TokioRuntime::open(Path::new("."))?;
    let client = Client::start(&runtime, ClientConfig::new(vec!["127.0.0.1:9876".into()]));
    let orders = Arc::new(Orders::default());
    let producer =
        TransactionProducer::start(&client, "orders", ProducerConfig::default(), orders)?;
    for number in 1..=15 {
        let sent = producer.send(Message::new("Orders", number.to_string())).await?;
        println!("order {number}: {:?}", sent.state);
    }
    runtime.clock.sleep(Duration::from_secs(10)).await;
    producer.shutdown().await;
    client.shutdown().await;
    Ok(())
}
