//! The routes of the Spring Boot starter, with an application's own account.

use diwan_testkit::{eventually_value, raw_http_request};
use serde_json::{Value, json};

use super::nacos_client::NacosClient;
use super::node::{ALL_LOGINS, LoginNode, basic_auth};

fn start_node(root: &std::path::Path) -> LoginNode {
    let node = LoginNode::start(root, ALL_LOGINS, &[]);
    for (name, namespace, options) in [
        ("app", "prod", &["--register"][..]),
        ("reader", "prod", &[]),
        ("other", "test", &["--register"]),
    ] {
        node.add_user(name, json!({}), &[]);
        let grant = ["user", "grant", name, "--namespace", namespace];
        node.server.cli_ok(&[&grant, options].concat());
    }
    node
}

fn post_as(node: &LoginNode, user: &str, path: &str, body: &Value) -> (u16, Value) {
    let headers = basic_auth(user).into_iter();
    let headers = String::from_iter(headers.map(|(name, value)| format!("{name}: {value}\r\n")));
    let request = format!("POST /nacos/diwan/v1/{path}");
    let address = node.address("config.nacos");
    let (status, text) = raw_http_request(&address, &request, &headers, &body.to_string()).unwrap();
    (status, serde_json::from_str(&text).unwrap_or_default())
}

async fn register_stock(node: &LoginNode, ip: &str, version: &str) -> NacosClient {
    let client = NacosClient::connect(node, "app").await;
    let metadata = json!({ "version": version, "diwan.instance": "stock", "diwan.process": ip });
    let request = json!({
        "namespace": "prod", "groupName": "DEFAULT_GROUP", "serviceName": "stock",
        "type": "registerInstance", "instance": { "ip": ip, "port": 80, "metadata": metadata },
    });
    let response = client.call("InstanceRequest", request).await;
    assert_eq!(response["errorCode"], 0);
    client
}

fn process_in(namespace: &str) -> Value {
    json!({ "namespace": namespace, "service": "order", "host": "10.0.0.9", "port": 80 })
}

fn create_lane(node: &LoginNode) {
    let condition = r#"diwan_lane_error_ratio{lane="blue"} > 0.5"#;
    let lane = json!({ "name": "blue", "members": ["version=v2"], "abort_when": condition });
    node.server.wait_for_ok("POST /lanes", &lane.to_string());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_poll_follows_the_members_that_the_account_may_read() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());
    let _base = register_stock(&node, "10.0.0.1", "v1").await;
    create_lane(&node);

    let mut poll = json!({ "process": process_in("prod"), "wait_ms": 30_000 });
    for (user, status) in [("unknown", 403), ("other", 403), ("reader", 200)] {
        assert_eq!(post_as(&node, user, "lanes", &poll).0, status, "{user}");
    }
    let mut wait_for_change = || {
        let (_, lanes) = post_as(&node, "app", "lanes", &poll);
        poll["version"] = lanes["version"].clone();
        lanes
    };
    eventually_value(&mut wait_for_change, |it| it["lanes"][0]["name"] == "blue");

    let _member = register_stock(&node, "10.0.0.2", "v2").await;
    let lanes = wait_for_change();
    assert_eq!(lanes["lanes"][0]["members"]["stock"][0]["ip"], "10.0.0.2");
    assert_eq!(lanes["withheld"], json!({ "stock": ["10.0.0.2:80"] }));

    for (user, query, process, status) in [
        ("reader", "", "10.0.0.2", 403),
        ("other", "", "10.0.0.2", 403),
        ("app", "hold=true", "10.0.0.2", 400),
        ("app", "", "a task with the same name", 409),
        ("app", "", "10.0.0.2", 200),
    ] {
        let body = json!({ "process": { "labels": { "diwan.process": process } } });
        let path = format!("instances/stock@10.0.0.2/drain?{query}");
        assert_eq!(post_as(&node, user, &path, &body).0, status, "{user}");
    }
    assert_eq!(wait_for_change()["lanes"][0]["members"], json!({}));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_figures_of_the_members_namespace_abort_a_lane() {
    let root = tempfile::tempdir().unwrap();
    let node = start_node(root.path());
    let _base = register_stock(&node, "10.0.0.1", "v1").await;
    let _member = register_stock(&node, "10.0.0.2", "v2").await;
    create_lane(&node);

    let report = |user: &str, namespace: &str, errors: u64| {
        let calls =
            json!([{ "service": "stock", "lane": "blue", "requests": 10, "errors": errors }]);
        let body = json!({ "process": process_in(namespace), "calls": calls });
        post_as(&node, user, "traffic", &body).0
    };

    let status_after = |errors| {
        let codes = [report("other", "test", 10), report("app", "prod", errors)];
        assert_eq!(codes, [200; 2]);
        let denied = ["reader", "other"].map(|it| report(it, "prod", 9));
        assert_eq!(denied, [403; 2]);
        node.server.get("/lanes/blue")
    };
    let status = status_after(1);
    assert_eq!(status["traffic"]["errors"], 1);
    for (kind, subject) in [
        ("ignored_namespace", "test/DEFAULT_GROUP"),
        ("denied_caller", "order"),
    ] {
        let problem = json!({ "kind": kind, "subject": subject, "detail": "" });
        assert!(
            status["problems"].as_array().unwrap().contains(&problem),
            "{status}"
        );
    }

    eventually_value(|| status_after(9), |it| it["record"]["state"] == "aborted");
}
