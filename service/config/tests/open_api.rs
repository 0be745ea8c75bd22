//! The response shapes and errors of Nacos' Open API.

use diwan_service_config::state::md5_of;
use diwan_storage_archive::{Archive, Retention};
use serde_json::{Value, json};

use crate::cluster::{Cluster, ClusterOptions};

const KEY_QUERY: &str = "dataId=limits&group=g&groupName=g";

#[tokio::test(start_paused = true)]
async fn each_route_has_the_fields_of_its_version() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    // Publish two live releases and a beta release, and register 10.0.0.2 as a listener.
    let publish =
        format!("/nacos/v1/cs/configs?{KEY_QUERY}&appName=shop&config_tags=a,b&desc=text");
    for (content, beta_ips) in [("old", ""), ("new", ""), ("beta", "10.0.0.7")] {
        let headers = [("betaIps", beta_ips)];
        let body = format!("content={content}");
        node.request_text("10.0.0.1", "POST", &publish, &headers, &body)
            .await;
    }

    let poll = format!("Listening-Configs=limits%02g%02{}%01", md5_of("new"));
    let listener = "/nacos/v1/cs/configs/listener";
    node.request_text("10.0.0.2", "POST", listener, &[], &poll)
        .await;

    let md5 = || json!(md5_of("new"));
    // Each row has a route, a JSON pointer into its response, and the value expected there.
    for (route, pointer, expected) in [
        ("v1/console/health/liveness?", "", json!("OK")),
        ("v1/console/health/readiness?", "", json!("OK")),
        ("v2/console/health/readiness?", "/data", json!("ok")),
        ("v3/admin/core/state/liveness?", "/code", json!(0)),
        ("v1/cs/health?", "", json!("UP")),
        ("actuator/health?", "", json!({ "status": "UP" })),
        ("v1/cs/configs?show=writable", "", json!(true)),
        (
            "v1/console/server/state?",
            "/startup_mode",
            json!("standalone"),
        ),
        ("v3/admin/core/state?", "/data/auth_enabled", json!("false")),
        ("v1/cs/configs?show=all", "/configTags", json!("a,b")),
        ("v1/cs/configs/catalog?", "/data/desc", json!("text")),
        ("v2/cs/config?", "/data", json!("new")),
        ("v3/client/cs/config?", "/data/contentType", json!("text")),
        ("v3/admin/cs/config?", "/data/content", json!("new")),
        ("v3/admin/cs/config?", "/data/namespaceId", json!("public")),
        ("v3/admin/cs/config/beta?", "/data/content", json!("beta")),
        (
            "v3/admin/cs/config/list?",
            "/data/pageItems/0/groupName",
            json!("g"),
        ),
        (
            "v1/cs/configs?search=blur&appName=shop",
            "/totalCount",
            json!(1),
        ),
        (
            "v1/cs/configs?search=blur&appName=bank",
            "/totalCount",
            json!(0),
        ),
        (
            "v1/cs/configs?search=accurate&config_tags=c,b",
            "/totalCount",
            json!(1),
        ),
        (
            "v1/cs/configs?search=accurate&config_tags=c",
            "/totalCount",
            json!(0),
        ),
        (
            "v2/cs/config/searchDetail?config_detail=*ew",
            "/totalCount",
            json!(1),
        ),
        (
            "v2/cs/config/searchDetail?config_detail=*ld",
            "/totalCount",
            json!(0),
        ),
        ("v1/cs/history?", "/pageItems/1/opType", json!("I")),
        ("v1/cs/history?", "/pageItems/0/srcIp", json!("10.0.0.1")),
        (
            "v1/cs/history?nid=1",
            "/createdTime",
            json!("1970-01-01T00:00:01.000+00:00"),
        ),
        ("v1/cs/history?tenant=unknown", "/pageItems", json!([])),
        (
            "v3/admin/cs/history?nid=1",
            "/data/createTime",
            json!(1_000),
        ),
        (
            "v3/admin/cs/history/previous?",
            "/data/content",
            json!("old"),
        ),
        ("v1/cs/history/configs?", "/0/dataId", json!("limits")),
        (
            "v1/cs/configs/listener?",
            "/lisentersGroupkeyStatus/10.0.0.2",
            md5(),
        ),
        (
            "v1/cs/listener?ip=10.0.0.2",
            "/lisentersGroupkeyStatus/limits+g",
            md5(),
        ),
        (
            "v3/admin/cs/config/listener?",
            "/data/listenersStatus/10.0.0.2",
            md5(),
        ),
        (
            "v3/admin/cs/listener?ip=10.0.0.3",
            "/data/listenersStatus",
            json!({}),
        ),
        (
            "v3/admin/core/namespace/list?",
            "/data/0/namespace",
            json!("public"),
        ),
    ] {
        let response = node
            .request_json("GET", &format!("/nacos/{route}&{KEY_QUERY}"))
            .await;
        assert_eq!(
            response.pointer(pointer),
            Some(&expected),
            "{route}: {response}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_get_the_error_of_nacos_and_change_nothing() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    // Each row has a request, and the HTTP status and error code of Nacos' response.
    for (request, status, code) in [
        ("POST v2/cs/config?dataId=a&group=g", 400, 10_000),
        ("POST v2/cs/config?group=g&content=x", 400, 10_000),
        (
            "POST v2/cs/config?dataId=a&group=g&content=+%0A",
            400,
            20_002,
        ),
        (
            "POST v3/admin/cs/config?dataId=a/b&groupName=g&content=x",
            400,
            20_002,
        ),
        ("GET v3/client/cs/config?dataId=a&groupName=g", 200, 20_004),
        (
            "GET v3/admin/cs/config/beta?dataId=a&groupName=g",
            404,
            20_004,
        ),
        ("GET v2/cs/history?dataId=a&group=g&nid=1", 404, 20_004),
        ("DELETE v3/admin/cs/config/batch?ids=1,x", 400, 20_002),
        ("POST v3/admin/cs/config/import", 200, 100_005),
        (
            "POST v2/console/namespace?namespaceId=a/b&namespaceName=n",
            400,
            22_000,
        ),
        (
            "POST v3/admin/core/namespace?namespaceId=a&namespaceName=%40",
            400,
            22_000,
        ),
        ("GET v3/admin/core/namespace?namespaceId=a", 404, 22_001),
        ("GET v2/core/cluster/node/list?state=lost", 400, 23_000),
        ("POST v3/admin/core/loader/reloadCurrent", 400, 10_000),
        (
            "POST v3/admin/core/loader/smartReloadCluster?loaderFactor=NaN",
            400,
            20_002,
        ),
        ("GET v3/admin/cs/capacity", 400, 10_000),
        ("POST v3/admin/cs/capacity?groupName=g", 400, 10_000),
        (
            "POST v3/admin/cs/capacity?groupName=g&quota=-1",
            400,
            20_002,
        ),
        ("GET v3/admin/cs/metrics/ip", 400, 10_000),
        ("GET v3/admin/cs/ops/derby?sql=select", 200, 30_000),
        // Without a login, no caller is known to be an administrator.
        (
            "POST v3/auth/user?username=eve&password=password",
            403,
            10_001,
        ),
        (
            "PUT v3/auth/user?username=root&newPassword=password",
            403,
            10_001,
        ),
    ] {
        let (method, route) = request.split_once(' ').unwrap();
        let path = format!("/nacos/{route}");
        let response = node.request_text("10.0.0.1", method, &path, &[], "").await;
        let body: Value = serde_json::from_str(&response.1).unwrap();
        assert_eq!(
            (response.0, &body["code"]),
            (status, &json!(code)),
            "{request}"
        );
    }

    // A syntax error names the setting that disables the check. No request has changed the state.
    let invalid = "/nacos/v1/cs/configs?dataId=a&group=g&type=json&content=%7B";
    let message = node.request_json("POST", invalid).await.to_string();
    assert!(message.contains("config.validate_format"), "{message}");
    assert_eq!(node.configuration.revision(), 0);
}

#[tokio::test(start_paused = true)]
async fn readiness_needs_a_leader() {
    let cluster = Cluster::new(2);
    cluster.set_cut_off(1, true);
    for (node, probe, status) in [
        (0, "readiness", 200),
        (1, "readiness", 500),
        (1, "liveness", 200),
    ] {
        let path = format!("/nacos/v1/console/health/{probe}");
        let response = cluster.nodes[node].request_text("10.0.0.1", "GET", &path, &[], "");
        assert_eq!(response.await.0, status, "{node} {probe}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_namespace_created_without_an_id_gets_a_random_uuid() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    let route = "/nacos/v1/console/namespaces";
    let create = format!("{route}?customNamespaceId=&namespaceName=dev");
    assert_eq!(node.request_json("POST", &create).await, true);

    let namespaces = node.request_json("GET", route).await;
    let id = namespaces["data"][1]["namespace"].as_str().unwrap();
    assert!(id.split('-').map(str::len).eq([8, 4, 4, 4, 12]), "{id}");

    for (id, exists) in [(id, true), ("other", false), ("", false)] {
        let check = format!("{route}?checkNamespaceIdExist=true&customNamespaceId={id}");
        assert_eq!(node.request_json("GET", &check).await, exists);
    }
}

#[tokio::test(start_paused = true)]
async fn names_that_nacos_2_2_stores_are_accepted() {
    let cluster = Cluster::new(1);
    let tenant = "n".repeat(128);
    let path = format!("/nacos/v1/cs/configs?dataId=%E9%85%8D%E7%BD%AE&group=g&tenant={tenant}");
    let node = &cluster.nodes[0];
    assert_eq!(
        node.request_json("POST", &format!("{path}&content=x"))
            .await,
        true
    );
    assert_eq!(node.request_json("GET", &path).await, "x");
}

#[tokio::test(start_paused = true)]
async fn a_capacity_keeps_the_limits_that_an_update_omits() {
    let cluster = Cluster::new(2);
    cluster.nodes[0].publish("value", None).await;

    for (node, change) in cluster.nodes.iter().zip(["quota=1", "maxSize=2"]) {
        let route = format!("/nacos/v1/cs/capacity?group=g&{change}");
        assert_eq!(node.request_json("POST", &route).await["data"], true);
    }

    for (scope, expected) in [
        ("groupName=g", [1, 1, 2, 1024]),
        ("groupName=other", [0, 200, 102_400, 1024]),
        ("namespaceId=public", [1, 200, 102_400, 1024]),
    ] {
        let route = format!("/nacos/v3/admin/cs/capacity?{scope}");
        let capacity = cluster.nodes[0].request_json("GET", &route).await["data"].take();
        let values =
            ["usage", "quota", "maxSize", "maxAggrSize"].map(|field| capacity[field].clone());
        assert_eq!(values, expected, "{scope}");
    }
}

#[tokio::test]
async fn the_history_includes_the_archive() {
    let directory = tempfile::tempdir().unwrap();
    let retention = Retention {
        keep_ms: 1 << 40,
        entries_max: 100,
    };
    let archive = Archive::new(directory.path().join("archive"), retention).ok();

    let options = ClusterOptions {
        archive,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::with_options(1, options);
    let node = &cluster.nodes[0];

    for number in 1..=15 {
        node.publish(&format!("value {number}"), None).await;
        let other_publish = format!("/nacos/v1/cs/configs?dataId=other&group=g&content={number}");
        node.request_json("POST", &other_publish).await;
    }

    let route = format!("/nacos/v1/cs/history?{KEY_QUERY}");
    let page = node
        .request_json("GET", &format!("{route}&pageNo=2&pageSize=14"))
        .await;
    assert_eq!(page["totalCount"], 15);

    let id = page["pageItems"][0]["id"].as_str().unwrap();
    let oldest = node.request_json("GET", &format!("{route}&nid={id}")).await;
    assert_eq!(oldest["content"], "value 1");
}
