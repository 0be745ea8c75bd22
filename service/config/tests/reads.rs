//! Tests of scans, and of reading missing configurations on a node without a leader.

use diwan_service_config::state::md5_of;

use crate::cluster::Cluster;

const READ_PATHS: [&str; 9] = [
    "/nacos/v1/cs/configs?dataId=limits&group=g",
    "/nacos/v2/cs/config?dataId=limits&group=g",
    "/nacos/v3/admin/cs/config?dataId=limits&groupName=g",
    "/nacos/v2/console/namespace?namespaceId=team",
    "/configs/shop/g/limits",
    "/configfiles/shop/g/limits",
    "/configfiles/json/shop/g/limits",
    "/configfiles/raw/shop/g/limits",
    "/config/v1/items/public/g/limits",
];

#[tokio::test(start_paused = true)]
async fn only_a_node_with_a_leader_reports_a_miss() {
    let cluster = Cluster::new(2);
    let leader = &cluster.nodes[0];
    let node = &cluster.nodes[1];

    let expect_status = async |status: u16| {
        for path in READ_PATHS {
            assert_eq!(
                node.request_text("10.0.0.1", "GET", path, &[], "").await.0,
                status,
                "{path}"
            );
        }
    };

    // With a leader, the node can confirm that the configuration does not exist.
    expect_status(404).await;

    // The node is cut off and misses a publish, so it must report "unavailable", not "not found".
    cluster.set_cut_off(1, true);
    leader.publish("a=1", None).await;
    let namespace = "/nacos/v1/console/namespaces?customNamespaceId=team";
    leader
        .request_text("10.0.0.1", "POST", namespace, &[], "")
        .await;
    expect_status(503).await;

    for selector in ["search=accurate", "beta=true", "show=all"] {
        let path = format!("{}&{selector}", READ_PATHS[0]);
        assert_eq!(
            node.request_text("10.0.0.1", "GET", &path, &[], "").await.0,
            503
        );
    }
    // These routes report a miss with status 200.
    for route in ["v3/client/cs/config", "v1/cs/history"] {
        let path = format!("/nacos/{route}?dataId=limits&group=g");
        assert_eq!(
            node.request_text("10.0.0.1", "GET", &path, &[], "").await.0,
            503
        );
    }

    // Reconnecting lets the node catch up.
    cluster.set_cut_off(1, false);
    // A value that the node has is served without a leader.
    cluster.set_cut_off(1, true);
    expect_status(200).await;
}

#[tokio::test(start_paused = true)]
async fn a_long_poll_reports_a_deletion_only_with_a_leader() {
    let cluster = Cluster::new(2);
    let leader = &cluster.nodes[0];
    let node = &cluster.nodes[1];
    leader.publish("a=1", None).await;
    leader
        .request_text("10.0.0.1", "DELETE", READ_PATHS[0], &[], "")
        .await;

    let body = format!("Listening-Configs=limits%02g%02{}%01", md5_of("a=1"));
    let poll = async || {
        node.request_text(
            "10.0.0.1",
            "POST",
            "/nacos/v1/cs/configs/listener",
            &[],
            &body,
        )
        .await
    };

    assert_eq!(poll().await, (200, "limits%02g%01".to_owned()));

    cluster.set_cut_off(1, true);
    leader.publish("a=1", None).await;
    assert_eq!(poll().await.0, 503);

    cluster.set_cut_off(1, false);
    assert_eq!(poll().await, (200, String::new()));
}

#[tokio::test(start_paused = true)]
async fn writes_are_applied_during_a_scan() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    let put = async |number: usize| {
        let path = format!("/nacos/v1/cs/configs?dataId={number:04}&group=g&content=x");
        node.request_text("10.0.0.1", "POST", &path, &[], "").await;
    };

    for number in 0..600 {
        put(number).await;
    }

    let caller = crate::cluster::unrestricted_caller();
    let mut scan = node.configuration.scan(&caller);
    let first = scan.next();
    put(600).await;

    let names = first.into_iter().chain(scan).map(|(key, _)| key.data_id);
    assert!(names.eq((0..=600).map(|number| format!("{number:04}"))));
}
