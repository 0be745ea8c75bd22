//! Services that are created explicitly.

use super::*;

#[tokio::test]
async fn a_service_can_be_created_and_changed() {
    let cluster = TestCluster::new(&["a"]);
    let node = cluster.start("a");
    let [v1, v2, v3] = ["v1", "v2", "v3/admin"]
        .map(|api| format!("/nacos/{api}/ns/service?serviceName=orders&groupName=g"));

    // A service that does not exist can be neither read nor updated.
    let (status, error) = node.send(&format!("GET {v2}")).await;
    assert_eq!((status, &error["code"]), (400, &21008.into()), "{error}");
    assert_eq!(node.send(&format!("PUT {v1}")).await.0, 400);

    // It can be created only once.
    assert_eq!(
        node.send_ok(&format!(
            "POST {v1}&protectThreshold=0.8&metadata=a%3D1,b%3D2"
        ))
        .await,
        "ok"
    );
    let (status, error) = node.send(&format!("POST {v2}")).await;
    assert_eq!((status, &error["code"]), (400, &21007.into()), "{error}");

    let detail = node.send_ok(&format!("GET {v1}")).await;
    assert_eq!(detail["metadata"], json!({ "a": "1", "b": "2" }));
    assert_eq!(
        json!([
            detail["name"],
            detail["namespaceId"],
            detail["protectThreshold"]
        ]),
        json!(["orders", "public", 0.8])
    );

    // An update replaces the metadata, and invalid updates are rejected.
    assert_eq!(
        node.send_ok(&format!("PUT {v3}&metadata=%7B%22a%22:%222%22%7D"))
            .await["data"],
        "ok"
    );

    for invalid in [
        "&metadata=a",
        "&protectThreshold=x",
        "&selector=%7B%7D",
        "%20x",
    ] {
        let (status, error) = node.send(&format!("PUT {v2}{invalid}")).await;
        assert_eq!(status, 400, "{invalid}: {error}");
    }

    // The service exists without instances, even after a restart.
    let node = cluster.start("a");
    let list = node
        .send_ok("GET /nacos/v1/ns/service/list?groupName=g&pageNo=1&pageSize=9")
        .await;
    assert_eq!(list, json!({ "count": 1, "doms": ["orders"] }));
    let list = node
        .send_ok("GET /nacos/v2/ns/service/list?groupName=g")
        .await;
    assert_eq!(list["data"], json!({ "count": 1, "services": ["orders"] }));
    assert_eq!(
        node.send_ok(&format!("GET {v2}")).await["data"]["metadata"],
        json!({ "a": "2" })
    );
}

#[tokio::test]
async fn only_a_service_without_instances_can_be_deleted() {
    let node = TestNode::standalone();
    let service = "/nacos/v2/ns/service?serviceName=orders";
    node.send_ok(&format!("POST {service}")).await;
    node.send_ok(&format!("POST {INSTANCE}&enabled=false"))
        .await;
    assert!(
        node.send_ok(&format!("GET {service}")).await["data"]["clusterMap"]["DEFAULT"].is_object()
    );

    assert_eq!(
        node.send(&format!("DELETE {service}")).await.1["code"],
        21009
    );

    node.send_ok(&format!("DELETE {INSTANCE}")).await;
    node.send_ok(&format!("DELETE {service}")).await;
    assert_eq!(node.send(&format!("GET {service}")).await.0, 400);
}

#[tokio::test]
async fn at_the_protection_threshold_all_instances_are_listed_as_healthy() {
    let node = TestNode::standalone();
    let mut subscriber = node.connect();
    subscriber.subscribe("").await;
    node.send_ok(&format!("POST {INSTANCE}&healthy=false"))
        .await;
    node.send_ok(&format!(
        "POST {INSTANCE}1&{}",
        instances::timeout_metadata(600_000, 600_000)
    ))
    .await;

    subscriber
        .wait_for_push("healthy", json!([false, true]))
        .await;
    for (threshold, is_protected) in [(0.5, true), (0.4, false)] {
        let service = "/nacos/v1/ns/service?serviceName=orders";
        node.send_ok(&format!("PUT {service}&protectThreshold={threshold}"))
            .await;
        let list = subscriber
            .wait_for_push("healthy", json!([is_protected, true]))
            .await;
        assert_eq!(list["reachProtectionThreshold"], is_protected);
    }
}
