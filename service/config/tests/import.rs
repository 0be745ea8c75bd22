//! The import of configurations with their history, and of accounts.

use diwan_core_auth::UserStore as _;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Node};

/// The bcrypt hash of `nacos`.
const HASH: &str = "$2a$10$EuWPZHzz32dJN7jexM34MOeYirDdFAZm2kuWj7VEOJhhZkDrxfvUu";

/// Sends an import as a dry run and then for real, and checks that both have the same report.
async fn send_import(node: &Node, route: &str, body: Value) -> Value {
    let revision = node.configuration.revision();
    let predicted = node
        .request_admin(&format!("POST import/{route}&dry_run=true"), body.clone())
        .await;
    assert_eq!(node.configuration.revision(), revision);

    let response = node
        .request_admin(&format!("POST import/{route}"), body)
        .await;
    assert_eq!(response, predicted);
    assert_eq!(response.0, 200, "{}", response.1);
    response.1
}

fn outcome_statuses(outcomes: &Value) -> Vec<&str> {
    let outcomes = outcomes.as_array().unwrap().iter();
    outcomes
        .map(|outcome| outcome["status"].as_str().unwrap())
        .collect()
}

fn item_with_history(live: &str) -> Value {
    json!({
        "namespace": "prod", "group": "g", "data_id": "a",
        "earlier": [
            { "content": "1", "at_ms": 10, "deleted_at_ms": 20 },
            { "content": "2", "at_ms": 30, "about": { "author": "ann" } },
        ],
        "live": { "content": live, "at_ms": u64::MAX, "about": { "type": "json" } },
        "grays": [{ "name": "beta", "audience": { "ips": ["10.0.0.7"] }, "release": { "content": "4" } }],
    })
}

#[tokio::test(start_paused = true)]
async fn an_item_is_imported_with_its_history_and_survives_a_snapshot() {
    let mut cluster = Cluster::with_version(1, 5);
    let body = json!({
        "namespaces": [{ "id": "prod", "name": "生产" }, { "id": "a/b" }],
        "items": [
            item_with_history("{"),
            { "group": "g", "data_id": "gone", "earlier": [{ "content": "1", "at_ms": 5 }] },
            { "group": "g", "data_id": "a b", "live": { "content": "1" } },
        ],
    });

    let report = send_import(&cluster.nodes[0], "items?overwrite=false", body.clone()).await;
    assert_eq!(outcome_statuses(&report["namespaces"]), ["new", "invalid"]);
    assert_eq!(
        outcome_statuses(&report["items"]),
        ["new", "new", "invalid"]
    );
    assert!(
        report["items"][0]["warning"]
            .to_string()
            .contains("invalid json")
    );

    cluster.restart(0);
    let node = &cluster.nodes[0];
    let (_, item) = node.request_admin("GET items/prod/g/a", json!({})).await;
    assert_eq!(
        [
            &item["live"]["content"],
            &item["grays"]["beta"]["release"]["content"]
        ],
        ["{", "4"]
    );
    assert!(item["live"]["at_ms"].as_u64() < Some(60_000));
    assert_eq!(
        [&item["earlier"][0]["at_ms"], &item["earlier"][1]["at_ms"]],
        [30, 10]
    );

    let page = node
        .request_json("GET", "/nacos/v1/cs/history?tenant=prod&group=g&dataId=a")
        .await;
    let operations = [0, 1, 2, 3].map(|index| &page["pageItems"][index]["opType"]);
    assert_eq!(operations, ["U", "I", "D", "I"]);
    assert_eq!(
        node.request_admin("GET items/public/g/gone", json!({}))
            .await
            .1["live"],
        Value::Null
    );

    // A second import changes nothing and omits nothing.
    let revision = node.configuration.revision();
    let report = send_import(node, "items?overwrite=false", body).await;
    assert_eq!(outcome_statuses(&report["items"])[0], "same");
    assert_eq!(report["items"][0]["omissions"], json!([]));
    assert_eq!(node.configuration.revision(), revision);
}

#[tokio::test(start_paused = true)]
async fn an_existing_item_is_replaced_only_on_request_and_keeps_its_history() {
    let cluster = Cluster::with_version(1, 5);
    let node = &cluster.nodes[0];
    node.request_admin(
        "PUT items/prod/g/a",
        json!({ "content": "mine", "tags": "t" }),
    )
    .await;

    for (overwrite, expected) in [(false, "mine"), (true, "3")] {
        let body = json!({ "items": [item_with_history("3")] });
        let report = send_import(node, &format!("items?overwrite={overwrite}"), body).await;
        assert_eq!(outcome_statuses(&report["items"]), ["conflict"]);
        assert!(
            report["items"][0]["omissions"]
                .to_string()
                .contains("its history")
        );

        let (_, item) = node.request_admin("GET items/prod/g/a", json!({})).await;
        assert_eq!(
            [&item["live"]["content"], &item["live"]["about"]["tags"]],
            [expected, "t"]
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_with_an_older_node_imports_only_plain_values() {
    let cluster = Cluster::with_version(1, 4);
    let node = &cluster.nodes[0];

    for (route, body) in [
        ("items", json!({ "items": [item_with_history("3")] })),
        (
            "accounts",
            json!({ "users": [{ "name": "ann", "password_hash": HASH }] }),
        ),
    ] {
        let (_, error) = node
            .request_admin(&format!("POST import/{route}"), body)
            .await;
        assert!(error.to_string().contains("once all nodes"), "{error}");
    }
    assert_eq!(node.configuration.revision(), 0);

    let item = json!({ "group": "g", "data_id": "a", "live": { "content": "1" } });
    let report = send_import(node, "items?overwrite=false", json!({ "items": [item] })).await;
    assert_eq!(report["items"][0]["written"], true);
}

#[tokio::test(start_paused = true)]
async fn an_import_neither_changes_nor_widens_existing_users() {
    let cluster = Cluster::with_version(1, 6);
    let node = &cluster.nodes[0];
    let user =
        |name: &str, admin: bool| json!({ "name": name, "password_hash": HASH, "admin": admin });
    let role = |name: &str, members: &[&str], resource: &str| json!({ "name": name, "members": members, "permissions": [{ "resource": resource, "action": "rw" }] });

    let first = json!({
        "users": [user("ann", false), user("root", true)],
        "roles": [role("dev", &["ann"], "dev:*:*"), role("test", &["ann"], "test:*:*")],
    });
    send_import(node, "accounts?overwrite=true", first).await;
    let before = node.configuration.user_store().users();
    assert!(before.get("root").unwrap().is_admin);

    let second = json!({
        "users": [user("ann", true), user("bob", false), { "name": "eve", "password_hash": "plain" }],
        "roles": [
            role("dev", &["ann", "bob"], "prod:*:*"),
            role("test", &["bob"], "test:*:*"),
            role("prod", &["ann"], "prod:*:*"),
            role("odd", &["bob"], "(a|b):*:*"),
        ],
    });
    let report = send_import(node, "accounts?overwrite=true", second).await;
    assert_eq!(
        outcome_statuses(&report["users"]),
        ["conflict", "new", "invalid"]
    );
    let omission_counts = [0, 1, 2, 3].map(|index| {
        report["roles"][index]["omissions"]
            .as_array()
            .unwrap()
            .len()
    });
    assert_eq!(omission_counts, [1, 0, 2, 1]);

    let after = node.configuration.user_store().users();
    assert_eq!(after.get("ann"), before.get("ann"));
    assert_eq!(after.named_roles()["dev"], before.named_roles()["dev"]);
    assert!(after.named_roles()["test"].members.contains("bob"));
    assert!(after.named_roles()["odd"].permissions.is_empty());
    assert!(!after.named_roles().contains_key("prod") && after.get("eve").is_none());
}
