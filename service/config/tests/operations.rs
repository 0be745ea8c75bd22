//! Parameters that select an operation on Nacos' configuration routes.

use diwan_service_config::state::md5_of;
use serde_json::{Value, json};

use crate::cluster::Cluster;

const V1_PATH: &str = "/nacos/v1/cs/configs?dataId=limits&group=g";
const V2_PATH: &str = "/nacos/v2/cs/config?dataId=limits&group=g";
const V3_PATH: &str = "/nacos/v3/admin/cs/config?dataId=limits&groupName=g";

#[tokio::test(start_paused = true)]
async fn stopping_a_beta_keeps_the_live_value() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("live", None).await;
    let ips = [("betaIps", "10.0.0.7")];
    node.request_text("10.0.0.1", "POST", V1_PATH, &ips, "content=beta")
        .await;

    let path = format!("{V1_PATH}&beta=true");
    let beta = node.request_json("GET", &path).await["data"].take();
    assert_eq!([&beta["content"], &beta["betaIps"]], ["beta", "10.0.0.7"]);
    let details = node
        .request_json("GET", &format!("{V1_PATH}&show=all"))
        .await;
    assert_eq!(details["content"], "live");

    for _ in 0..2 {
        let stopped = json!({ "code": 200, "message": "stop beta ok", "data": true });
        assert_eq!(node.request_json("DELETE", &path).await, stopped);
        assert_eq!(node.read_value("10.0.0.7").await, "live");
    }
    assert_eq!(node.request_json("GET", &path).await["data"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn an_unsupported_operation_changes_nothing() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    node.publish("live", None).await;

    // These parameters select another operation than a plain publish or delete.
    let selectors = [
        "beta=TRUE",
        "delType=ids&ids=1",
        "clone=true",
        "import=true",
        "grayName=beta",
    ];

    // Each is rejected, in the query or in the form, unless version 1 supports it for the method.
    for route in [V1_PATH, V2_PATH, V3_PATH] {
        for method in ["POST", "DELETE"] {
            let is_supported = |selector: &str| match method {
                "POST" => ["clone=true", "import=true"].contains(&selector),
                _ => selector.starts_with("delType"),
            };
            for selector in selectors
                .into_iter()
                .filter(|candidate| route != V1_PATH || !is_supported(candidate))
            {
                let in_query = (format!("{route}&{selector}"), "content=x".to_owned());
                let in_form = (route.to_owned(), format!("content=x&{selector}"));
                for (path, body) in [in_query, in_form] {
                    let (status, message) = node
                        .request_text("10.0.0.1", method, &path, &[], &body)
                        .await;
                    assert!(
                        status == 400 && message.contains("not supported"),
                        "{method} {path}"
                    );
                }
            }
        }
    }

    // Version 2 cannot stop a beta release, and must not delete the live value instead.
    let path = format!("{V2_PATH}&beta=true");
    assert_eq!(
        node.request_text("10.0.0.1", "DELETE", &path, &[], "")
            .await
            .0,
        400
    );

    // A multipart form that names another namespace must not delete the value in this one.
    let other_tenant_form =
        "--b\r\nContent-Disposition: form-data; name=\"tenant\"\r\n\r\nother\r\n--b--";
    node.request_text("10.0.0.1", "DELETE", V1_PATH, &[], other_tenant_form)
        .await;
    assert_eq!(node.read_value("10.0.0.1").await, "live");
}

#[tokio::test(start_paused = true)]
async fn compare_and_set_creates_a_missing_value_on_nacos_routes_only() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    let compare_and_set = async |md5: &str, content: &str| {
        let body = format!("content={content}");
        node.request_text("10.0.0.1", "POST", V1_PATH, &[("casMd5", md5)], &body)
            .await
            .1
    };

    let admin = "/config/v1/items/public/g/limits";
    let body = r#"{"content":"x","expected_md5":"0"}"#;
    assert_eq!(
        node.request_text("10.0.0.1", "PUT", admin, &[], body)
            .await
            .0,
        409
    );

    let (first, second) = tokio::join!(compare_and_set("0", "a"), compare_and_set("0", "a"));
    assert!((first == "true") != (second == "true"), "{first} {second}");
    assert_eq!(compare_and_set("0", "b").await, "false");
    assert_eq!(compare_and_set(&md5_of("a"), "c").await, "true");

    node.request_text("10.0.0.1", "DELETE", V1_PATH, &[], "")
        .await;
    assert_eq!(compare_and_set(&md5_of("c"), "d").await, "true");
    assert_eq!(node.read_value("10.0.0.1").await, "d");
}
