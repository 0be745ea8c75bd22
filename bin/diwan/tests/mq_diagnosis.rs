//! The findings of `diwan mq group get`, and the commands that they recommend.

use diwan_wire_rocketmq::codes::{request as code, response};
use serde_json::{Value, json};

use crate::mq::{QueueNode, pull_fields};
use crate::mq_groups::{send_message, start_with_orders_topic};
use crate::support::remoting::Client;

fn join_billing(queue: &QueueNode, id: &str, tags: &str) -> Client {
    let subscriptions = json!([{"topic": "orders", "subString": tags}]);
    let heartbeat = json!({
        "clientID": id,
        "consumerDataSet": [{"groupName": "billing", "subscriptionDataSet": subscriptions}],
    });

    let mut client = queue.connect();
    let (joined, _) = client.call(code::HEART_BEAT, &[], heartbeat.to_string().as_bytes());
    assert_eq!(joined.code, response::SUCCESS);
    client
}

fn commit(client: &mut Client, queue: &str, offset: &str) {
    let fields = [
        ("consumerGroup", "billing"),
        ("topic", "orders"),
        ("queueId", queue),
        ("commitOffset", offset),
    ];
    let (committed, _) = client.call(code::UPDATE_CONSUMER_OFFSET, &fields, b"");
    assert_eq!(committed.code, response::SUCCESS);
}

/// Returns one field of each item in a list of the group `billing`.
fn column(queue: &QueueNode, list: &str, field: &str) -> Value {
    let group = queue.mq_cli(&["group", "get", "billing", "--json"]);
    let group: Value = serde_json::from_str(&group).unwrap();
    let items = group[list].as_array().unwrap().iter();
    items.map(|item| item[field].clone()).collect()
}

#[test]
fn members_that_contradict_each_other_are_reported_with_a_remedy() {
    let (_root, queue, _) = start_with_orders_topic();
    let mut first = join_billing(&queue, "a", "*");
    commit(&mut first, "0", "0");
    first.call(code::PULL_MESSAGE, &pull_fields("0", "0"), b"");
    assert_eq!(column(&queue, "findings", "kind"), json!([]));
    assert_eq!(column(&queue, "queues", "owner")[0], "a");

    let _twin = join_billing(&queue, "a", "*");
    let _other = join_billing(&queue, "b", "paid");

    assert_eq!(column(&queue, "clients", "id"), json!(["a", "a", "b"]));
    assert_eq!(
        column(&queue, "findings", "kind"),
        json!(["duplicate_client_id", "different_subscriptions"])
    );
    let text = queue.mq_cli(&["group", "get", "billing"]);
    assert!(
        text.contains("its own instanceName") && text.contains("b: paid"),
        "{text}"
    );
}

#[test]
fn subscription_is_removed_only_after_its_consumers_have_left() {
    let (_root, queue, _) = start_with_orders_topic();
    let mut consumer = join_billing(&queue, "a", "*");
    commit(&mut consumer, "0", "0");
    let unsubscribe = || {
        let request = "DELETE /mq/v1/groups/billing/topics/orders";
        queue.node.http(request, "").0
    };
    assert_eq!(unsubscribe(), 409);

    let leave = [("clientID", "a"), ("consumerGroup", "billing")];
    consumer.call(code::UNREGISTER_CLIENT, &leave, b"");
    queue.mq_cli(&["group", "unsubscribe", "billing", "orders"]);

    assert_eq!(column(&queue, "queues", "topic"), json!([]));
    assert_eq!(unsubscribe(), 404);
}

#[test]
fn reset_of_one_queue_notifies_a_consumer_that_does_not_pull() {
    let (_root, queue, mut producer) = start_with_orders_topic();
    let mut consumer = join_billing(&queue, "a", "*");
    for queue_id in ["0", "0", "1"] {
        send_message(&mut producer, &[("e", queue_id)], b"order");
        commit(&mut consumer, queue_id, "0");
    }

    queue.mq_cli(&[
        "reset", "billing", "orders", "--queue", "0", "--offset", "1",
    ]);

    let mut requests = std::iter::from_fn(|| consumer.read_command());
    let (_, body) = requests
        .find(|(request, _)| request.code == code::RESET_CONSUMER_CLIENT_OFFSET)
        .unwrap();
    let body = String::from_utf8(body).unwrap();
    assert!(
        body.matches("queueId").count() == 1 && body.ends_with(":1}}"),
        "{body}"
    );

    // The consumer commits its old offset before it acts on the notification.
    commit(&mut consumer, "0", "0");
    assert_eq!(column(&queue, "queues", "offset"), json!([1, 0]));

    // A client that reconnects for each pull is also sent to the new offset only once.
    let pull = || {
        queue
            .connect()
            .call(code::PULL_MESSAGE, &pull_fields("1", "0"), b"")
    };
    assert_eq!(pull().0.code, response::PULL_OFFSET_MOVED);
    assert_eq!(pull().0.code, response::SUCCESS);
}
