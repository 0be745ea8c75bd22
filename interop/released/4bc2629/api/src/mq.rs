//! Messages: `diwan::mq`.

use std::collections::BTreeSet;
use std::time::Duration;

use diwan::boot::Result;
use diwan::mq::{Consumer, Decision, Message, MqOptions, Producer, ReceivedMessage, StartAt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::expect;

pub async fn check(name_server: &str) -> Result<()> {
    let options = MqOptions {
        start_at: StartAt::First,
        ..MqOptions::new([name_server])
    };
    let decide = async |message: ReceivedMessage| match &message.body[..] {
        b"rolled back" => Decision::Rollback,
        _ => Decision::Commit,
    };
    let producer = Producer::with_checks("shop", options.clone(), decide).await?;
    let message = |body: &'static str| {
        let message = Message::new("orders", body).tag("paid");
        message.key("order-17").property("region", "north")
    };
    let receipt = producer.send(message("plain")).await?;
    expect("a durable send", receipt.is_durable, true)?;
    producer
        .send(Message::new("orders", "filtered").tag("draft"))
        .await?;
    producer
        .begin(message("rolled back"))
        .await?
        .rollback()
        .await?;
    producer.begin(message("committed")).await?.commit().await?;
    drop(producer.begin(message("checked back")).await?);
    let delay = Duration::from_millis(100);
    producer.send(message("delayed").after(delay)).await?;
    producer
        .send(message("ordered").group("customer-1"))
        .await?;

    let (sender, mut received) = mpsc::unbounded_channel();
    let consumer = Consumer::start("billing", options, [("orders", "paid")], move |message| {
        let sender = sender.clone();
        async move { Ok(sender.send(message)?) }
    })
    .await?;
    let expected = ["plain", "committed", "checked back", "delayed", "ordered"];
    let mut bodies = BTreeSet::new();
    while bodies.len() < expected.len() {
        let message = timeout(Duration::from_secs(60), received.recv()).await?;
        let message = message.ok_or("the consumer has stopped")?;
        expect("the topic", &*message.topic, "orders")?;
        expect("the tag", message.tag(), Some("paid"))?;
        expect("the keys", message.keys().collect(), vec!["order-17"])?;
        expect("a property", message.property("region"), Some("north"))?;
        if &message.body[..] == b"plain" {
            expect("the message ID", &message.id, &receipt.id)?;
        }
        bodies.insert(String::from_utf8(message.body.to_vec())?);
    }
    consumer.stop().await;
    expect("the bodies", bodies, expected.map(str::to_owned).into())
}
