//! Changes with `expected_version`, and changes that name only some fields.

use std::thread;

use diwan_testkit::eventually;
use serde_json::{Value, json};

use super::Fixture;

/// An editable object.
struct Object {
    /// The request that changes it, ending where a query parameter can follow.
    write: &'static str,
    read: &'static str,
    /// The JSON pointer to the version in the response of `read`.
    version: &'static str,
    /// Returns a different body for each number.
    body: fn(u32) -> Value,
}

const OBJECTS: [Object; 5] = [
    Object {
        write: "PUT /metrics/v1/rules/team?",
        read: "GET /metrics/v1/rules/team",
        version: "/version",
        body: |number| {
            let rule = format!("{{alert: A, expr: up == {number}}}");
            json!({ "text": format!("groups: [{{name: g, rules: [{rule}]}}]") })
        },
    },
    Object {
        write: "PUT /metrics/v1/receivers/team?",
        read: "GET /metrics/v1/receivers",
        version: "/receivers/0/version",
        body: |number| {
            let url = format!("http://127.0.0.1:9/{number}");
            json!({ "kind": "webhook", "url": url, "selector": "{alertname=\"none\"}" })
        },
    },
    Object {
        write: "PUT /mq/v1/topics/orders?",
        read: "GET /mq/v1/topics/orders",
        version: "/version",
        body: |number| json!({ "queues": number }),
    },
    Object {
        write: "PUT /mq/v1/groups/billing?",
        read: "GET /mq/v1/groups/billing",
        version: "/version",
        body: |number| json!({ "retries_max": number }),
    },
    Object {
        write: "POST /saga/v1/machines?",
        read: "GET /saga/v1/machines/order",
        version: "/latest_version",
        body: |number| {
            let states = json!({ "A": { "Type": "Succeed" } });
            json!({ "Name": "order", "Version": number.to_string(), "StartState": "A", "States": states })
        },
    },
];

#[test]
fn only_one_of_several_writers_with_the_same_version_succeeds() {
    let node = &Fixture::start();
    for object in &OBJECTS {
        let write = |version: &Value| format!("{}expected_version={version}", object.write);
        let read_version = || {
            let response = node.send_ok(object.read, Value::Null);
            response.pointer(object.version).unwrap().clone()
        };
        let race = |version: &Value, first_number: u32, reason: &str| {
            let request = &write(version);
            let responses: Vec<_> = thread::scope(|scope| {
                let send = |number| scope.spawn(move || node.send(request, &(object.body)(number)));
                let writers = Vec::from_iter((first_number..first_number + 4).map(send));
                writers
                    .into_iter()
                    .map(|writer| writer.join().unwrap())
                    .collect()
            });
            let count = |wanted| {
                responses
                    .iter()
                    .filter(|(status, _)| *status == wanted)
                    .count()
            };
            assert_eq!((count(200), count(409)), (1, 3), "{request}: {responses:?}");
            node.assert_fails(request, (object.body)(30), 409, reason);
        };

        node.assert_fails(&write(&json!(7)), (object.body)(1), 409, "edit_conflict");
        race(&json!(0), 1, "already_exists");
        race(&read_version(), 11, "edit_conflict");

        // A request without a version succeeds, and changes the version too.
        let version = read_version();
        node.send_ok(object.write, (object.body)(21));
        node.assert_fails(&write(&version), (object.body)(22), 409, "edit_conflict");
    }

    let create = "POST /registry/v1/keys?expected_version=0";
    let key = json!({ "key": "shop", "secret": "0123456789abcdef" });
    node.send_ok(create, key.clone());
    node.assert_fails(create, key, 409, "already_exists");
}

#[test]
fn a_partial_change_keeps_the_other_fields() {
    let node = &Fixture::start();
    let topic = "PUT /mq/v1/topics/orders";
    node.send_ok(&format!("{topic}?expected_version=0"), json!({}));
    thread::scope(|scope| {
        for change in [
            json!({ "perm": 4 }),
            json!({ "queues": 16 }),
            json!({ "keep_hours": 5 }),
        ] {
            scope.spawn(move || node.send_ok(topic, change));
        }
    });
    let config = &node.send_ok("GET /mq/v1/topics/orders", Value::Null)["config"];
    let fields = ["perm", "write_queues", "keep_hours"].map(|field| config[field].clone());
    assert_eq!(json!(fields), json!([4, 16, 5]));

    // The change would be rejected if it lost the URL.
    let receiver = "PUT /metrics/v1/receivers/team";
    let url = "http://127.0.0.1:9/";
    let selector = "{alertname=\"none\"}";
    node.send_ok(
        receiver,
        json!({ "kind": "webhook", "url": url, "selector": selector }),
    );
    node.send_ok(
        &format!("{receiver}?partial=true"),
        json!({ "repeat_ms": 60_000 }),
    );
    eventually("the changed receiver", || {
        let stored = &node.send_ok("GET /metrics/v1/receivers", Value::Null)["receivers"][0];
        stored["repeat_ms"] == 60_000 && stored["selector"] == selector
    });
}

#[test]
fn a_publish_keeps_its_type_and_the_key_of_unchanged_content() {
    let node = &Fixture::start();
    let item = "/config/v1/items/dev/g/secret";

    for (body, expected) in [
        (
            json!({ "content": "a", "type": "yaml", "encrypted_data_key": "K" }),
            ["yaml", "K"],
        ),
        (json!({ "content": "a", "tags": "t" }), ["yaml", "K"]),
        // Invalid content without a type was always accepted.
        (json!({ "content": "a: [" }), ["yaml", ""]),
        (json!({ "content": "b", "type": "" }), ["", ""]),
    ] {
        node.send_ok(&format!("PUT {item}"), body);
        let about = &node.get(item)["live"]["about"];
        assert_eq!([&about["type"], &about["encrypted_data_key"]], expected);
    }
}

#[test]
fn a_job_that_was_created_again_is_not_the_expected_one() {
    let node = &Fixture::start();
    let job = json!({ "app": "shop", "handler": "h" });
    let put = "PUT /job/v1/jobs/daily";

    let first_id = node.send_ok(put, job.clone())["id"].clone();
    node.send_ok("DELETE /job/v1/jobs/daily", Value::Null);
    let second_id = node.send_ok(put, job.clone())["id"].clone();

    let put_if = |id| format!("{put}?expected_version=1&expected_id={id}");
    node.assert_fails(&put_if(first_id), job.clone(), 409, "edit_conflict");
    node.send_ok(&put_if(second_id), job);
}
