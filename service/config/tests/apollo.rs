//! The order of keys and the matching of names on Apollo's port.

use serde_json::json;

use crate::cluster::{Cluster, Node};

async fn publish_item(node: &Node, name: &str, content: &str) {
    let path = format!("/config/v1/items/{name}");
    let body = json!({ "content": content }).to_string();
    assert_eq!(
        node.request_text("10.0.0.1", "PUT", &path, &[], &body)
            .await
            .0,
        200
    );
}

#[tokio::test(start_paused = true)]
async fn keys_keep_the_order_of_the_file() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    publish_item(node, "public/default/chain", "z=shared\nb=shared").await;
    publish_item(node, "shop/default/chain", "y=own\nz=own\na=own").await;

    let expected = r#"{"z":"own","b":"shared","y":"own","a":"own"}"#;
    let response = node
        .request_json("GET", "/configs/shop/default/chain")
        .await;
    assert_eq!(response["configurations"].to_string(), expected);
    let map = node
        .request_json("GET", "/configfiles/json/shop/default/chain")
        .await;
    assert_eq!(map.to_string(), expected);
    let file = node
        .request_json("GET", "/configfiles/shop/default/chain")
        .await;
    assert_eq!(file, "z=own\nb=shared\ny=own\na=own\n");
}

#[tokio::test(start_paused = true)]
async fn letter_case_and_the_properties_suffix_are_ignored() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    publish_item(node, "shop/default/application.properties", "from=suffixed").await;
    publish_item(node, "public/default/FX.apollo", "from=shared").await;
    publish_item(node, "shop/East/db", "from=lower").await;
    publish_item(node, "shop/East/DB", "from=upper").await;

    for (name, expected) in [
        ("shop/default/application", "suffixed"),
        ("SHOP/default/Application.PROPERTIES", "suffixed"),
        ("shop/default/fx.APOLLO", "shared"),
        ("shop/east/Db.properties", "upper"),
        ("shop/East/db", "lower"),
    ] {
        let response = node.request_json("GET", &format!("/configs/{name}")).await;
        assert_eq!(response["configurations"]["from"], expected, "{name}");
    }

    // Another spelling of the application's ID does not avoid its access key.
    node.request_json("PUT", "/config/v1/access-keys/shop")
        .await;
    let other_case = node.request_text("10.0.0.1", "GET", "/configs/SHOP/East/db", &[], "");
    assert_eq!(other_case.await.0, 401);
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_is_notified_under_the_name_that_the_client_uses() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    publish_item(node, "shop/default/db", "a=1").await;
    for (polled, stored) in [("DB", "db"), ("new", "new.properties")] {
        let notifications =
            format!("%5B%7B%22namespaceName%22:%22{polled}%22,%22notificationId%22:1%7D%5D");
        let path =
            format!("/notifications/v2?appId=shop&cluster=default&notifications={notifications}");
        let name = format!("shop/default/{stored}");
        let (response, ()) = tokio::join!(
            node.request_json("GET", &path),
            publish_item(node, &name, "a=2")
        );
        assert_eq!(response[0]["namespaceName"], polled, "{response}");
    }
}
