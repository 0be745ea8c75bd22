//! Grants separate registering, writing and approving, and traffic rules respect a protection.

use serde_json::{Value, json};

use super::client::Headers;
use super::nacos_client::NacosClient;
use super::node::{ALL_LOGINS, LoginNode, bearer_auth};

const RULES: &str = "/quota/v1/rules/shop";

/// Starts a node whose users have a grant on `prod` with the given options.
fn start_with_users(root: &std::path::Path, users: &[(&str, &[&str])]) -> LoginNode {
    let node = LoginNode::start(root, ALL_LOGINS, &[]);
    node.publish("prod/g/own", "a");
    for (name, options) in users {
        node.add_user(name, json!({}), &[]);
        let grant = ["user", "grant", name, "--namespace", "prod"];
        node.server.cli_ok(&[&grant, *options].concat());
    }
    node
}

fn protect_prod(node: &LoginNode) {
    node.server
        .cli_ok(&["config", "namespace", "protect", "prod"]);
}

async fn log_in(node: &LoginNode, name: &str) -> Headers {
    bearer_auth(&node.log_in(name).await)
}

#[test]
fn only_a_grant_with_that_right_approves() {
    let root = tempfile::tempdir().unwrap();
    let pipeline = ["--write", "--no-approve"];
    let node = start_with_users(
        root.path(),
        &[
            ("app", &["--register"]),
            ("ci", &pipeline),
            ("ci-2", &pipeline),
            ("reviewer", &["--approve"]),
        ],
    );
    protect_prod(&node);
    let file = root.path().join("value");
    std::fs::write(&file, "new").unwrap();

    let propose = format!("config put prod/g/d {} --propose", file.display());
    for (user, is_allowed) in [("app", false), ("reviewer", false), ("ci", true)] {
        assert_eq!(node.run_as(user, &propose).0 == 0, is_allowed, "{user}");
    }

    let id = node.server.get("/config/v1/proposals")["rows"][0]["id"].clone();
    for (user, verb, is_allowed) in [
        ("app", "approve", false),
        ("app", "reject", false),
        ("ci-2", "approve", false),
        ("ci-2", "reject", false),
        ("reviewer", "approve", true),
    ] {
        let (code, output) = node.run_as(user, &format!("config proposal {verb} {id}"));
        assert_eq!(code == 0, is_allowed, "{user} {verb}: {output}");
    }
}

#[tokio::test]
async fn the_security_check_reports_an_application_that_may_approve() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[("app", &["--write"])]);
    let is_reported = || {
        node.server
            .cli(&["security", "check"])
            .1
            .contains("user app registers")
    };
    assert!(!is_reported());

    node.register_instance("prod", "shop", &log_in(&node, "app").await)
        .await;
    assert!(is_reported());

    node.server
        .cli_ok(&["user", "grant", "app", "--namespace", "prod", "--register"]);
    assert!(!is_reported());
}

#[tokio::test]
async fn an_application_publishes_only_its_own_description() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[("app", &["--register"])]);
    node.publish("prod/mapping/com.shop.Settings", "limit: 1");
    protect_prod(&node);
    let app = log_in(&node, "app").await;
    let nacos = node.connect("config.nacos").await;

    for (group, data_id, content, is_allowed) in [
        ("mapping", "com.shop.Orders", "order", true),
        ("dubbo", "com.shop.Orders:::provider:order", "%7B%7D", true),
        ("mapping", "com.shop.Settings", "order", false),
        ("dubbo", "order.tag-router", "%7B%7D", false),
        ("g", "app.yaml", "a", false),
    ] {
        let request = format!(
            "POST /nacos/v1/cs/configs?tenant=prod&group={group}&dataId={data_id}&content={content}"
        );
        let response = nacos.send(&request, &app, "").await;
        assert_eq!(
            response.text() == "true",
            is_allowed,
            "{data_id}: {response:?}"
        );
    }
}

#[tokio::test]
async fn a_denied_listener_does_not_stop_the_others() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[("app", &[])]);
    node.publish("other/g/foreign", "a");
    let app = log_in(&node, "app").await;
    let nacos = node.connect("config.nacos").await;

    let poll = "POST /nacos/v1/cs/configs/listener?Listening-Configs=foreign%02g%02%02other%01";
    assert_eq!(nacos.send(poll, &app, "").await.status, 403);

    let changed = nacos
        .send(&format!("{poll}own%02g%02%02prod%01"), &app, "")
        .await
        .text();
    assert!(
        changed.contains("own") && !changed.contains("foreign"),
        "{changed}"
    );
}

#[test]
fn rules_on_the_node_do_not_override_a_protected_source() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[]);
    let rule = |count: u32| json!({ "resource": "pay", "count": count, "clusterMode": true, "clusterConfig": { "flowId": 7 } });
    let send = |request: &str, body: &Value| node.server.http(request, &body.to_string());
    let put = format!("PUT {RULES}");

    node.admin_request(&put, &json!({ "local": { "flow": [rule(99)] } }));
    node.admin_request(&put, &json!({ "local": {} }));
    node.publish("prod/SHOP/shop-flow-rules", &json!([rule(5)]).to_string());
    node.publish("prod/SHOP/order-service-flow-rules", "[]");
    protect_prod(&node);

    for (request, body) in [
        (put.clone(), json!({ "local": { "flow": [rule(50)] } })),
        (put.clone(), json!({ "local": { "flow": [] } })),
        (put.clone(), json!({ "flow": [rule(50)] })),
        (
            format!("POST {RULES}/add?take_over=true"),
            json!({ "flow": [rule(50)] }),
        ),
        (format!("POST {RULES}/rollback"), json!({})),
    ] {
        let (status, response) = send(&request, &body);
        assert!(
            status == 409 && response.contains("prod/SHOP/shop-flow-rules"),
            "{request} {body}: {response}"
        );
    }

    node.admin_request(
        "PUT /quota/v1/rules/order",
        &json!({ "local": { "flow": [] } }),
    );
    let shadow = json!({ "resource": "pay", "count": 1, "shadow": true });
    let authority = json!({ "resource": "pay", "limitApp": "web" });
    node.admin_request(
        &put,
        &json!({ "local": { "flow": [shadow], "authority": [authority] } }),
    );
    node.admin_request(&put, &json!({ "flow": [rule(5)] }));
    assert_eq!(send(&put, &json!({ "flow": [] })).0, 409);
}

#[tokio::test]
async fn an_interface_that_its_application_serves_is_not_listed_as_unavailable() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[("app", &["--register"])]);
    node.publish("prod/mapping/com.shop.Orders", "old,order");
    let consumer = NacosClient::connect(&node, "app").await;
    let subscription = json!({ "namespace": "prod", "serviceName": "providers:com.shop.Orders::", "subscribe": true });
    consumer.call("SubscribeServiceRequest", subscription).await;

    let unavailable = "/registry/v1/catalog?unavailable=true&contains=Orders";
    assert_eq!(node.server.get(unavailable)["total"], 1);
    node.register_instance("prod", "order", &log_in(&node, "app").await)
        .await;
    node.server
        .wait_for_json(unavailable, |list| list["total"] == 0);
}

#[tokio::test]
async fn an_account_drains_only_what_it_may_register() {
    let root = tempfile::tempdir().unwrap();
    let node = start_with_users(root.path(), &[("app", &["--register"]), ("reader", &[])]);
    node.add_user("other", json!({}), &["test"]);
    let register = async |user: &str, namespace: &str| {
        let client = NacosClient::connect(&node, user).await;
        let request = json!({
            "namespace": namespace, "groupName": "g", "serviceName": "orders", "type": "registerInstance",
            "instance": { "ip": "10.0.0.1", "port": 80 },
        });
        assert_eq!(
            client.call("InstanceRequest", request).await["errorCode"],
            0
        );
        client
    };
    let _own = register("app", "prod").await;

    for (user, options, is_allowed) in [
        ("reader", "--force", false),
        ("other", "--force", false),
        ("app", "--force --hold", false),
        ("app", "--force", true),
        ("other", "--undo", false),
    ] {
        let (code, output, ..) = node.run_as(user, &format!("drain 10.0.0.1 {options}"));
        assert_eq!(code == 0, is_allowed, "{user} {options}: {output}");
    }

    // The registration came from another address, so the drain does not reach other namespaces.
    let _foreign = register("other", "test").await;
    let connections = node.server.get("/instances/10.0.0.1")["connections"].take();
    for connection in connections
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["kind"] == "registration")
    {
        assert_eq!(
            connection["is_hidden"],
            connection["labels"]["namespace"] == "prod"
        );
    }
    assert_eq!(node.run_as("app", "drain 10.0.0.1 --undo").0, 0);
}
