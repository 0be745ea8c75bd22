//! Sends plain and transactional messages to a Diwan node or a RocketMQ broker, consumes them, and
//! fails if any is missing: `cargo run -p diwan-app-mq --example exchange -- 127.0.0.1:9876`

use std::collections::BTreeSet;
use std::error::Error;
use std::time::{Duration, SystemTime};

use diwan_app_mq::{Consumer, Decision, Message, MqOptions, Producer};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// A long timeout, because a new group may wait for its queue assignment, and the broker delays its
/// first transaction check.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let servers: Vec<String> = std::env::args().skip(1).collect();
    let options = MqOptions::new(servers);
    let since_epoch = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
    let topic = format!("exchange-{}", since_epoch.as_millis());
    let message = |text: &str| Message::new(&*topic, text.to_owned()).tag("paid");

    // The transaction check. A real application would look up the outcome in its database.
    let decide = async |message: diwan_app_mq::ReceivedMessage| match &message.body[..] {
        b"committed later" => Decision::Commit,
        _ => Decision::Rollback,
    };
    let producer = Producer::with_checks("exchange-shop", options.clone(), decide).await?;
    for number in 0..10 {
        producer.send(message(&format!("order {number}"))).await?;
    }

    // Three transactional messages: one is committed, one is rolled back, and one is left undecided
    // until the broker runs the check.
    producer.begin(message("committed")).await?.commit().await?;
    let half_message = producer.begin(message("rolled back")).await?;
    half_message.rollback().await?;
    drop(producer.begin(message("committed later")).await?);

    let (arrival_sender, mut arrivals) = mpsc::unbounded_channel();
    let group = format!("{topic}-billing");
    let consumer = Consumer::start(&group, options, [(&*topic, "paid")], move |message| {
        let arrival_sender = arrival_sender.clone();
        async move {
            arrival_sender.send(String::from_utf8(message.body.to_vec())?)?;
            Ok(())
        }
    });
    let consumer = consumer.await?;

    // Wait for every message except the one that was rolled back.
    let mut missing: BTreeSet<String> = (0..10).map(|number| format!("order {number}")).collect();
    missing.extend(["committed".to_owned(), "committed later".to_owned()]);
    while !missing.is_empty() {
        let text = timeout(WAIT_TIMEOUT, arrivals.recv())
            .await
            .map_err(|_| format!("these messages did not arrive: {missing:?}"))?
            .ok_or("the consumer has stopped")?;
        if text == "rolled back" {
            return Err("received a message whose transaction was rolled back".into());
        }
        println!("{text}");
        missing.remove(&text);
    }

    consumer.stop().await;
    println!("all arrived");
    Ok(())
}
