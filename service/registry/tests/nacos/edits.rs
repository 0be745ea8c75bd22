//! Operators' edits of instances.

use super::*;

#[tokio::test]
async fn an_edit_outlives_registrations_heartbeats_and_restarts() {
    let cluster = TestCluster::new(&["a"]);
    let node = cluster.start("a");
    let mut client = node.connect();
    client.subscribe("").await;
    client
        .register(json!({ "metadata": { "a": "1", "b": "1" } }))
        .await;

    // An operator changes the weight and one metadata key.
    node.send_ok(&format!("PUT {INSTANCE}&weight=2&metadata=b=2"))
        .await;
    client.wait_for_push("weight", json!([2.0])).await;

    // A new registration changes only what the operator has not edited.
    client
        .register(json!({ "weight": 7, "metadata": { "a": "3", "b": "3" } }))
        .await;
    assert_eq!(node.listed_values("weight").await, json!([2.0]));
    assert_eq!(
        node.listed_values("metadata").await,
        json!([{ "a": "3", "b": "2" }])
    );

    node.send_ok(&format!("PATCH {INSTANCE}&enabled=false"))
        .await;
    client.wait_for_push("ip", json!([])).await;

    // The instance stays disabled after a restart, a registration and a heartbeat.
    let node = cluster.start("a");
    node.send_ok(&format!("POST {INSTANCE}")).await;
    node.send_ok(&format!("PUT {BEAT}")).await;
    assert_eq!(node.listed_values("ip").await, json!([]));
    let disabled = node.send_ok(&format!("GET {INSTANCE}")).await;
    assert_eq!(
        (&disabled["enabled"], &disabled["weight"]),
        (&json!(false), &json!(2.0))
    );

    node.send_ok(&format!("PATCH {INSTANCE}&enabled=true"))
        .await;
    assert_eq!(node.listed_values("weight").await, json!([2.0]));
}

#[tokio::test]
async fn an_edit_expires_only_after_its_instance_has_gone() {
    let mut cluster = TestCluster::new(&["a"]);
    cluster.config.edit_retention = Duration::from_millis(100);
    let node = cluster.start("a");

    for port in ["80", "81"] {
        let instance = INSTANCE.replace("80", port);
        node.send_ok(&format!(
            "POST {instance}&{}",
            instances::timeout_metadata(600_000, 600_000)
        ))
        .await;
        node.send_ok(&format!("PUT {instance}&weight=3")).await;
    }

    node.send_ok(&format!("DELETE {INSTANCE}")).await;
    let service = ServiceName::new("orders", None, None).to_string();
    let setting = ServiceName::new(&service, Some("127.0.0.5#80#DEFAULT"), Some("nacos.edit"));
    // The edit leaves no entry in the table.
    let is_stored = async || node.0.registry.settings().get(&setting).is_some().into();
    wait_for_json(false.into(), is_stored).await;

    node.send_ok(&format!("POST {INSTANCE}")).await;
    wait_for_json(json!([1.0, 3.0]), async || {
        node.listed_values("weight").await
    })
    .await;
}

#[tokio::test]
async fn a_batch_changes_only_the_metadata_of_the_selected_instances() {
    let node = TestNode::standalone();
    node.send_ok(&format!("POST {INSTANCE}&weight=5&metadata=own=1"))
        .await;
    node.send_ok(&format!("POST {INSTANCE}1")).await;

    let batch = "/nacos/v2/ns/instance/metadata/batch?serviceName=orders";
    let first = url_encoded_json(&json!([{ "ip": "127.0.0.5", "port": "80" }]));
    let updated = node
        .send_ok(&format!("PUT {batch}&metadata=a=1&instances={first}"))
        .await;
    assert_eq!(
        updated["data"]["updated"],
        json!(["127.0.0.5:80:unknown:DEFAULT:ephemeral"])
    );

    node.send_ok(&format!("PUT {batch}&metadata=b=2")).await;
    assert_eq!(
        node.send(&format!("PUT {batch}&metadata=c=3&instances=%5B"))
            .await
            .0,
        400
    );

    let expected = json!([{ "own": "1", "a": "1", "b": "2" }, { "b": "2" }]);
    assert_eq!(node.listed_values("metadata").await, expected);
    assert_eq!(node.listed_values("weight").await, json!([5.0, 1.0]));

    node.send_ok(&format!("DELETE {batch}&metadata=b=2,own=1"))
        .await;
    assert_eq!(
        node.listed_values("metadata").await,
        json!([{ "own": "1", "a": "1" }, {}])
    );
}

#[tokio::test]
async fn the_weight_of_a_sofarpc_provider_is_edited_in_its_own_unit() {
    let node = TestNode::standalone();
    let instance = INSTANCE.replace("orders", "com.x.Echo:DEFAULT");
    node.send_ok(&format!("POST {instance}")).await;
    node.send_ok(&format!("PUT {instance}&weight=0.5")).await;
    let sofa = node
        .send_ok("GET /registry/v1/instances?service=com.x.Echo:1.0")
        .await;
    assert_eq!(
        sofa["instances"][0]["data"],
        json!(["127.0.0.5:80?weight=50"])
    );
}
