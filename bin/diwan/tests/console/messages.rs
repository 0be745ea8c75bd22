//! Searching messages, lists of topics and groups, and selected dead letters.

use std::net::TcpStream;

use diwan_wire_rocketmq::OffsetId;
use diwan_wire_rocketmq::codes::request::CONSUMER_SEND_MSG_BACK;
use serde_json::Value::Null;
use serde_json::{Value, json};

use super::{Fixture, field_values};
use crate::support::remoting::Client;
use crate::support::start_on_host_at;

/// Sends six messages to two queues of `orders`, and returns their IDs.
fn send_sample_orders(node: &Fixture) -> Vec<String> {
    node.send_ok("PUT /mq/v1/topics/orders", json!({ "queues": 2 }));
    node.cli_ok(&["mq", "group", "put", "billing", "--retries-max", "3"]);
    node.send_ok(
        "POST /mq/v1/groups/billing/reset",
        json!({ "topic": "orders" }),
    );

    let send = |number: u32| {
        let tag = if number < 2 { "new" } else { "paid" };
        let message = json!({ "body": format!("订单{number}"), "tag": tag, "key": format!("k{number}"), "queue": number % 2 });
        node.send_ok("POST /mq/v1/topics/orders/messages", message)["id"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    (0..6).map(send).collect()
}

#[test]
fn messages_are_found_by_topic_key_tag_and_time() {
    let node = Fixture::start();
    send_sample_orders(&node);

    // Results are newest first. A shortened body ends at a character boundary.
    for (query, expected) in [
        ("topic=orders&limit=3", json!(["订单5", "订单4", "订单3"])),
        ("topic=orders&tag=new", json!(["订单1", "订单0"])),
        ("topic=orders&key=k2", json!(["订单2"])),
        ("key=k3", json!(["订单3"])),
        ("key=k3&tag=new", json!([])),
        ("key=k3&to_ms=1", json!([])),
        ("topic=orders&to_ms=1", json!([])),
        ("topic=orders&from_ms=18446744073709551615", json!([])),
        (
            "topic=orders&from_ms=1&to_ms=18446744073709551615&limit=1",
            json!(["订单5"]),
        ),
        ("key=k3&body_bytes_max=4", json!(["订"])),
    ] {
        assert_eq!(
            node.get_column(&format!("/mq/v1/messages?{query}"), "messages", "body"),
            expected,
            "{query}"
        );
    }

    // The topic has six messages.
    assert_eq!(
        node.get("/mq/v1/messages?topic=orders&limit=5")["more"],
        true
    );
    assert_eq!(
        node.get("/mq/v1/messages?topic=orders&limit=6")["more"],
        false
    );

    node.assert_fails("GET /mq/v1/messages", Null, 400, "invalid_field");
    node.assert_fails(
        "GET /mq/v1/messages?topic=none",
        Null,
        404,
        "object_not_found",
    );

    // A delayed message is listed separately.
    node.send_ok(
        "POST /mq/v1/topics/later/messages",
        json!({ "body": "x", "delay_ms": 600_000 }),
    );
    assert_eq!(
        node.get_column("/mq/v1/delayed", "messages", "topic"),
        json!(["later"])
    );
    assert_eq!(
        node.get_column(
            "/mq/v1/topics?system=false&sort=-messages&limit=1",
            "topics",
            "name"
        ),
        json!(["orders"])
    );
    assert_eq!(
        node.get_column("/mq/v1/topics?system=true", "topics", "name"),
        json!(["%RETRY%billing"])
    );
    node.wait_for_text(
        "GET /metrics",
        "diwan_mq_topic_messages_total{topic=\"orders\"} 6",
    );

    // `billing` has not consumed its six messages, while the new group has no subscription.
    node.send_ok("PUT /mq/v1/groups/audit", Null);
    for (query, expected) in [
        ("sort=-lag", json!(["billing", "audit"])),
        ("behind=true", json!(["billing"])),
        ("topic=orders", json!(["billing"])),
        ("topic=later", json!([])),
    ] {
        assert_eq!(
            node.get_column(&format!("/mq/v1/groups?{query}"), "groups", "name"),
            expected,
            "{query}"
        );
    }

    node.wait_for_json("/mq/v1/groups/billing", |group| {
        group["lag"] == 6 && group["lag_ms"] != 0 && group["config"]["retries_max"] == 3
    });

    node.cli_ok(&["mq", "group", "delete", "audit"]);
    node.assert_fails("DELETE /mq/v1/groups/audit", Null, 404, "object_not_found");
    node.assert_fails("PUT /mq/v1/groups/a%20b", Null, 400, "invalid_name");
}

#[test]
fn selected_dead_letters_are_resent_or_dropped() {
    let mut node = Fixture::start();
    let mut client = Client(TcpStream::connect(format!("{}:10911", node.host)).unwrap());
    // A delay level of -1 sends a message straight to the dead-letter queue.
    for id in send_sample_orders(&node) {
        let offset = id.parse::<OffsetId>().unwrap().offset.to_string();
        let fields = [
            ("group", "billing"),
            ("offset", &offset),
            ("delayLevel", "-1"),
        ];
        assert_eq!(client.call(CONSUMER_SEND_MSG_BACK, &fields, b"").0.code, 0);
    }

    node.send_ok(
        "POST /mq/v1/groups/billing/reset",
        json!({ "topic": "orders" }),
    );
    let dead_letters = |node: &Fixture| node.get("/mq/v1/groups/billing/dead")["messages"].clone();
    assert_eq!(dead_letters(&node)[0]["origin_topic"], "orders");
    let ids = field_values(&dead_letters(&node), "id");

    let remove = |action: &str, ids: Value| {
        node.send_ok(
            &format!("POST /mq/v1/groups/billing/dead/{action}"),
            json!({ "ids": ids }),
        )["messages"]
            .clone()
    };

    // Resend messages 1 and 4, and delete message 3. A removed ID or an empty list selects nothing.
    assert_eq!(remove("resend", json!([ids[1], ids[4]])), 2);
    assert_eq!(remove("resend", json!([ids[1]])), 0);
    assert_eq!(remove("drop", json!([])), 0);
    node.cli_ok(&[
        "mq",
        "dlq",
        "delete",
        "billing",
        "--id",
        ids[3].as_str().unwrap(),
    ]);

    // A malformed selection must not be treated as "all".
    node.assert_fails(
        "POST /mq/v1/groups/billing/dead/drop",
        json!({ "ids": ["x"] }),
        400,
        "invalid_field",
    );
    assert_eq!(
        node.send(
            "POST /mq/v1/groups/billing/dead/drop",
            &json!({ "id": "x" })
        )
        .0,
        400
    );

    // Messages 0, 2 and 5 remain, and the resent ones are in the retry topic.
    for _ in ["before a restart", "after it"] {
        assert_eq!(
            field_values(&dead_letters(&node), "id"),
            json!([ids[0], ids[2], ids[5]])
        );
        assert_eq!(
            field_values(&dead_letters(&node), "body"),
            json!(["订单0", "订单2", "订单5"])
        );
        // The group has no offset in its retry topic yet.
        assert_eq!(
            node.get_column("/mq/v1/groups?behind=true", "groups", "lag"),
            json!([2])
        );
        assert_eq!(
            node.get_column(
                "/mq/v1/messages?topic=%25RETRY%25billing",
                "messages",
                "body"
            ),
            json!(["订单4", "订单1"])
        );

        node.send_ok("POST /raft/mq/snapshot", Null);
        node.node.kill();
        node.node = start_on_host_at(&node.data, &node.host, &[]);
        node.wait_for_roles();
    }
}
