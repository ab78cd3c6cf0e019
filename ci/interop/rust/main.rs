//! Tests the Rust client's send and consume modes against a running hotfire or RocketMQ cluster.
//!
//! `ci/interop/run rust` starts a cluster and passes its name server address to this program.
#![expect(clippy::disallowed_methods, reason = "this program runs against a real cluster")]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use hotfire_client::message::topic;
use hotfire_client::{
    Boxed, Client, ClientConfig, Compression, ConsumeFrom, ConsumeStatus, Delivery, KeyQuery,
    LitePullConsumer, Message, MessageExt, MessageListener, MessageStream, Producer,
    ProducerConfig, PushConfig, PushConsumer, Subscription, TransactionListener,
    TransactionProducer, TransactionState,
};

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Check = Result<(), Failure>;

const SECOND: Duration = Duration::from_secs(1);
/// The maximum time to wait for a message.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A client and a number that makes this run's topic and group names unique.
#[derive(Clone)]
struct Run {
    namesrv: String,
    client: Client,
    producer: Producer,
    number: u32,
}

impl Run {
    fn name(&self, what: &str) -> String {
        format!("InteropRust_{what}_{}", self.number)
    }

    fn message(&self, what: &str, body: impl Into<String>) -> Message {
        Message::new(self.name(what), body.into())
    }

    fn group(&self, what: &str) -> PushConfig {
        PushConfig { from: ConsumeFrom::First, ..PushConfig::new(self.name(what)) }
    }

    fn all(&self, what: &str) -> Vec<Subscription> {
        vec![Subscription::all(self.name(what))]
    }
}

/// The received bodies, in delivery order.
#[derive(Clone, Default)]
struct Bodies(Arc<Mutex<Vec<String>>>);

impl Bodies {
    fn all(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn add(&self, message: &MessageExt) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(text(message));
    }

    /// Waits for `count` bodies, and then briefly for unexpected ones.
    async fn wait_for(&self, count: usize) -> Vec<String> {
        let deadline = Instant::now() + TIMEOUT;
        while self.all().len() < count && Instant::now() < deadline {
            pause(SECOND / 50).await;
        }
        pause(SECOND / 5).await;
        self.all()
    }
}

impl MessageListener for Bodies {
    fn consume<'a>(&'a self, delivery: &'a Delivery) -> Boxed<'a, ConsumeStatus> {
        delivery.messages.iter().for_each(|message| self.add(message));
        Box::pin(async { ConsumeStatus::Success })
    }
}

/// Retries for longer, because a Java broker that has just started may reject sends under load.
fn retrying() -> ProducerConfig {
    ProducerConfig { retries_max: 100, send_timeout: TIMEOUT, ..ProducerConfig::default() }
}

fn text(message: &MessageExt) -> String {
    String::from_utf8_lossy(&message.message.body).into_owned()
}

fn same<T: PartialEq + std::fmt::Debug>(found: T, expected: T) -> Check {
    if found == expected {
        Ok(())
    } else {
        Err(format!("found {found:?}, expected {expected:?}").into())
    }
}

fn sorted(mut bodies: Vec<String>) -> Vec<String> {
    bodies.sort();
    bodies
}

async fn pause(time: Duration) {
    tokio::time::sleep(time).await;
}

async fn batches_and_filters(run: Run) -> Check {
    let config = ProducerConfig { batch_size_max: 1_000, ..retrying() };
    let producer = Producer::start(&run.client, &run.name("batches"), config)?;
    let message = |number: u32| {
        let tag = if number.is_multiple_of(2) { "even" } else { "odd" };
        let message = run.message("Batch", format!("{number:02}")).with_tags(tag);
        message.with_property("number", number.to_string())
    };
    let sent = producer.send_all((0..40).map(message).collect()).await?;
    if sent.len() < 3 {
        return Err(format!("{} batches are too few", sent.len()).into());
    }
    let topic = run.name("Batch");
    let wanted = [
        (Subscription::new(&topic, "odd || none"), 1, 2),
        (Subscription::sql(&topic, "number >= 10 AND TAGS = 'even'"), 10, 2),
        (Subscription::all(&topic), 0, 1),
    ];
    for (number, (subscription, first, step)) in wanted.into_iter().enumerate() {
        let expected: Vec<String> =
            (first..40).step_by(step).map(|it| format!("{it:02}")).collect();
        let (bodies, config) = (Bodies::default(), run.group(&format!("filter{number}")));
        let listener = Arc::new(bodies.clone());
        let consumer = PushConsumer::start(&run.client, config, vec![subscription], listener)?;
        same(sorted(bodies.wait_for(expected.len()).await), expected)?;
        consumer.shutdown().await;
    }
    producer.shutdown().await;
    Ok(())
}

async fn order_and_dead_letters(run: Run) -> Check {
    for number in 0..9 {
        for key in ["a", "b"] {
            run.producer.send_by_key(run.message("Order", format!("{key}{number}")), key).await?;
        }
    }
    let bodies = Bodies::default();
    let noted = bodies.clone();
    // a3 always fails, and b5 fails once.
    let listener = move |delivery: Delivery| {
        let noted = noted.clone();
        async move {
            let message = &delivery.messages[0];
            let body = text(message);
            if body == "a3" || body == "b5" && delivery.failures == 0 {
                return ConsumeStatus::Later;
            }
            noted.add(message);
            ConsumeStatus::Success
        }
    };
    let config = PushConfig {
        orderly: true,
        retries_max: Some(2),
        suspend_pause: SECOND / 10,
        ..run.group("order")
    };
    let consumer = PushConsumer::start(&run.client, config, run.all("Order"), Arc::new(listener))?;
    let came = bodies.wait_for(17).await;
    let of = |key| came.iter().filter(|body| body.starts_with(key)).cloned().collect::<Vec<_>>();
    same(of('a'), [0, 1, 2, 4, 5, 6, 7, 8].map(|number| format!("a{number}")).to_vec())?;
    same(of('b'), (0..9).map(|number| format!("b{number}")).collect())?;
    consumer.shutdown().await;
    let dead = Bodies::default();
    let topic = vec![Subscription::all(topic::dead_letter(&run.name("order")))];
    let config = run.group("undertaker");
    let consumer = PushConsumer::start(&run.client, config, topic, Arc::new(dead.clone()))?;
    same(dead.wait_for(1).await, vec!["a3".to_owned()])?;
    consumer.shutdown().await;
    Ok(())
}

async fn keys_and_traces(run: Run) -> Check {
    let trace_topic = Some(topic::TRACE.to_owned());
    let config = ClientConfig { trace_topic, ..run.namesrv.as_str().into() };
    let client = Client::connect(config)?;
    let producer = Producer::start(&client, &run.name("traced"), retrying())?;
    let key = run.name("key");
    let message = run.message("Keys", "found").with_keys(format!("{key} other"));
    let id = producer.send(message).await?.message_id;
    let bodies = Bodies::default();
    let listener = Arc::new(bodies.clone());
    let consumer = PushConsumer::start(&client, run.group("tracing"), run.all("Keys"), listener)?;
    same(bodies.wait_for(1).await, vec!["found".to_owned()])?;
    consumer.shutdown().await;
    producer.shutdown().await;
    client.shutdown().await;
    let query = |topic: String, key: &str| KeyQuery {
        topic,
        key: key.to_owned(),
        is_unique: false,
        count_max: 9,
        begin_ms: 0,
        end_ms: i64::MAX as u64,
    };
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let found = run.client.query_message(&query(run.name("Keys"), &key)).await?;
        // The query can fail until the first trace has created the topic.
        let traces = run.client.query_message(&query(topic::TRACE.to_owned(), &id)).await;
        let traces = traces.unwrap_or_default();
        let traces: String = traces.iter().map(text).collect();
        let kinds: BTreeSet<&str> =
            traces.split('\u{2}').filter_map(|record| record.split('\u{1}').next()).collect();
        let all = ["", "Pub", "SubAfter", "SubBefore"];
        if found.iter().map(text).eq(["found"]) && kinds.iter().eq(all.iter()) {
            println!("        the traced message: {id}");
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(format!("{} messages with the key, traces {kinds:?}", found.len()).into());
        }
        pause(SECOND / 5).await;
    }
}

async fn delay(run: Run) -> Check {
    let sent = Instant::now();
    // `ci/interop/run` sets delay level 2 to 2 s.
    run.producer.send(run.message("Delay", "late").with_delay_level(2)).await?;
    let bodies = Bodies::default();
    let listener = Arc::new(bodies.clone());
    let (config, topics) = (run.group("delay"), run.all("Delay"));
    let consumer = PushConsumer::start(&run.client, config, topics, listener)?;
    same(bodies.wait_for(1).await, vec!["late".to_owned()])?;
    consumer.shutdown().await;
    match sent.elapsed() {
        early if early < 2 * SECOND => {
            Err(format!("the message arrived after only {early:?}").into())
        }
        _ => Ok(()),
    }
}

/// A transaction listener that takes each outcome from the message body.
struct Local;

impl TransactionListener for Local {
    fn execute<'a>(&'a self, message: &'a Message) -> Boxed<'a, TransactionState> {
        let state = match &message.body[..] {
            b"commit" => TransactionState::Commit,
            b"roll back" => TransactionState::RollBack,
            _ => TransactionState::Unknown,
        };
        Box::pin(std::future::ready(state))
    }

    fn check<'a>(&'a self, _: &'a MessageExt) -> Boxed<'a, TransactionState> {
        Box::pin(std::future::ready(TransactionState::Commit))
    }
}

async fn transactions(run: Run) -> Check {
    let (group, config) = (run.name("transactions"), retrying());
    let producer = TransactionProducer::start(&run.client, &group, config, Arc::new(Local))?;
    for body in ["commit", "roll back", "to be asked"] {
        producer.send(run.message("Transaction", body)).await?;
    }
    let bodies = Bodies::default();
    let listener = Arc::new(bodies.clone());
    let (config, topics) = (run.group("decided"), run.all("Transaction"));
    let consumer = PushConsumer::start(&run.client, config, topics, listener)?;
    same(sorted(bodies.wait_for(2).await), vec!["commit".to_owned(), "to be asked".to_owned()])?;
    consumer.shutdown().await;
    producer.shutdown().await;
    Ok(())
}

async fn broadcast(run: Run) -> Check {
    run.producer.send(run.message("Broadcast", "first")).await?;
    for round in ["first", "second"] {
        let mut members = Vec::new();
        for name in ["one", "two"] {
            let instance_name = run.name(name);
            let config = ClientConfig { instance_name, ..run.namesrv.as_str().into() };
            let (client, bodies) = (Client::connect(config)?, Bodies::default());
            let config = PushConfig { broadcast: true, ..run.group("everybody") };
            let (topics, listener) = (run.all("Broadcast"), Arc::new(bodies.clone()));
            let consumer = PushConsumer::start(&client, config, topics, listener)?;
            members.push((client, consumer, bodies));
        }
        for (client, consumer, bodies) in members {
            same(bodies.wait_for(1).await, vec![round.to_owned()])?;
            consumer.shutdown().await;
            client.shutdown().await;
        }
        // In the second round, each consumer resumes after the first message.
        run.producer.send(run.message("Broadcast", "second")).await?;
    }
    Ok(())
}

async fn compression(run: Run) -> Check {
    let long = "and so on, ".repeat(1_000);
    for compression in [Compression::Zlib, Compression::Lz4, Compression::Zstd] {
        let config = ProducerConfig { compression: Some(compression), ..retrying() };
        let producer = Producer::start(&run.client, &run.name("compress"), config)?;
        producer.send(run.message("Long", long.as_str())).await?;
        producer.shutdown().await;
    }
    let (config, topics) = (run.group("long"), run.all("Long"));
    let consumer = LitePullConsumer::start(&run.client, config, topics)?;
    for _ in 0..3 {
        let delivery = consumer.poll(TIMEOUT).await.ok_or("received no message")?;
        same(text(&delivery.messages[0]), long.clone())?;
    }
    consumer.shutdown().await;
    Ok(())
}

async fn streams_and_commits(run: Run) -> Check {
    for number in 0..6 {
        run.producer.send_by_key(run.message("Stream", number.to_string()), "key").await?;
    }
    let config = PushConfig { orderly: true, ..run.group("stream") };
    let mut stream = MessageStream::start(&run.client, config, run.all("Stream"))?;
    for number in 0..3 {
        let received = stream.next().await.ok_or("the stream ended")?;
        same(text(&received.message), number.to_string())?;
        received.done();
    }
    stream.shutdown().await;
    let (config, topics) = (run.group("stream"), run.all("Stream"));
    let consumer = LitePullConsumer::start(&run.client, config, topics)?;
    for number in 3..6 {
        let delivery = consumer.poll(TIMEOUT).await.ok_or("received no message")?;
        same(text(&delivery.messages[0]), number.to_string())?;
    }
    consumer.shutdown().await;
    Ok(())
}

async fn requests(run: Run) -> Check {
    run.producer.send(run.message("Request", "no question")).await?;
    let replier = run.producer.clone();
    let listener = move |delivery: Delivery| {
        let replier = replier.clone();
        async move {
            let question = &delivery.messages[0];
            if text(question) != "no question"
                && let Err(error) = replier.reply(question, text(question).to_uppercase()).await
            {
                println!("        no reply: {error}");
            }
            ConsumeStatus::Success
        }
    };
    let config = run.group("request");
    let topics = run.all("Request");
    let consumer = PushConsumer::start(&run.client, config, topics, Arc::new(listener))?;
    let reply = run.producer.request(run.message("Request", "question"), 20 * SECOND).await?;
    same(text(&reply), "QUESTION".to_owned())?;
    consumer.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let namesrv = std::env::args().nth(1).ok_or("usage: interop NAMESRV")?;
    let client = Client::connect(namesrv.as_str())?;
    let number = std::process::id();
    let producer = Producer::start(&client, "InteropRust", retrying())?;
    let run = Run { namesrv, client, producer, number };
    // The checks mostly wait, so they run concurrently.
    let checks: [(&str, Boxed<'static, Check>); 9] = [
        ("batches; filters by tag and SQL", Box::pin(batches_and_filters(run.clone()))),
        ("order, failures and dead letters", Box::pin(order_and_dead_letters(run.clone()))),
        ("keys and traces", Box::pin(keys_and_traces(run.clone()))),
        ("a delayed message", Box::pin(delay(run.clone()))),
        ("transactions", Box::pin(transactions(run.clone()))),
        ("a broadcast, twice", Box::pin(broadcast(run.clone()))),
        ("compressed bodies", Box::pin(compression(run.clone()))),
        ("a stream; a pull consumer", Box::pin(streams_and_commits(run.clone()))),
        ("requests and replies", Box::pin(requests(run.clone()))),
    ];
    let started = Instant::now();
    let mut running = Vec::new();
    for (name, check) in checks {
        let check = async move { (check.await, started.elapsed().as_millis()) };
        running.push((name, tokio::spawn(check)));
    }
    let mut failed = 0;
    for (name, check) in running {
        match check.await {
            Ok((Ok(()), took)) => println!("ok      {name:<46} {took:>5} ms"),
            Ok((Err(error), _)) => {
                println!("FAILED  {name}: {error}");
                failed += 1;
            }
            Err(panic) => {
                println!("FAILED  {name}: {panic}");
                failed += 1;
            }
        }
    }
    run.producer.shutdown().await;
    run.client.shutdown().await;
    if failed == 0 { Ok(()) } else { Err(format!("{failed} checks failed").into()) }
}
