//! A topic with steady traffic and three consumer groups: one that keeps up, one that is offline,
//! and one that rejects some messages.

use std::net::SocketAddr;
use std::time::Duration;

use diwan::mq::{Consumer, HandlerFailure, Message, MqOptions, Producer, ReceivedMessage, StartAt};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{APPLICATION, Addresses, Result, send_with_retries};

const TOPIC: &str = "orders";
const INITIAL_ORDERS: u64 = 60;

fn order_message(number: u64) -> Message {
    let body = json!({ "order": number, "customer": format!("C{:03}", number % 97), "cents": 990 + number % 50 * 100 });
    // Only the first orders have refunds, so that the dead letters do not grow without end.
    let tag = if number < INITIAL_ORDERS && number.is_multiple_of(5) {
        "refunded"
    } else {
        "paid"
    };

    let message = Message::new(TOPIC, body.to_string())
        .tag(tag)
        .key(&format!("order-{number}"));
    let headers = diwan::trace::current()
        .into_iter()
        .flat_map(|span| span.to_http());
    headers.fold(message, |message, (name, value)| {
        message.property(name, &value)
    })
}

async fn bill_order(message: ReceivedMessage) -> std::result::Result<(), HandlerFailure> {
    match message.tag() {
        Some("refunded") => Err(HandlerFailure("refunds are not supported".to_owned())),
        _ => Ok(()),
    }
}

/// Creates sample topics and consumer groups, and starts a producer and two consumers of orders.
pub(super) async fn start_sample_messaging(
    addresses: Addresses,
    name_server: SocketAddr,
    tasks: &mut JoinSet<()>,
) -> Result {
    let options = || {
        let mut options = MqOptions::new([name_server.to_string()]);
        options.start_at = StartAt::First;
        options
    };

    send_with_retries(
        addresses.admin,
        "PUT /mq/v1/topics/orders",
        json!({ "queues": 4 }),
    )
    .await?;
    // Without retries, a message that billing rejects becomes a dead letter.
    send_with_retries(
        addresses.admin,
        "PUT /mq/v1/groups/billing",
        json!({ "retries_max": 0 }),
    )
    .await?;
    // This group has no consumer, so its lag grows.
    send_with_retries(addresses.admin, "PUT /mq/v1/groups/analytics", Value::Null).await?;
    send_with_retries(
        addresses.admin,
        "POST /mq/v1/groups/analytics/reset",
        json!({ "topic": TOPIC }),
    )
    .await?;

    // A delayed message that is due in a day.
    let reminder = json!({ "body": "rate your order", "delay_ms": 86_400_000 });
    send_with_retries(
        addresses.admin,
        "POST /mq/v1/topics/reminders/messages",
        reminder,
    )
    .await?;

    let producer = Producer::start(APPLICATION, options()).await?;
    for number in 0..INITIAL_ORDERS {
        producer.send(order_message(number)).await?;
    }

    let consumers = (
        Consumer::start("billing", options(), [(TOPIC, "*")], bill_order).await?,
        Consumer::start("shipping", options(), [(TOPIC, "paid")], async |_| Ok(())).await?,
    );

    tasks.spawn(async move {
        let _consumers = consumers;
        for number in INITIAL_ORDERS..u64::MAX {
            sleep(Duration::from_millis(500)).await;
            let publish = async {
                let sent = producer.send(order_message(number)).await;
                if let Ok(sent) = &sent {
                    diwan::trace::set("messaging.message.id", sent.id.clone());
                }
                sent
            };
            // A trace for every message would hide the more interesting ones.
            let _ = if number.is_multiple_of(10) {
                diwan::trace::traced("publish orders", publish, |sent| sent.is_err()).await
            } else {
                publish.await
            };
        }
    });
    Ok(())
}
