use crate::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn history_search_and_namespace_routes_match_nacos() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];
    for value in ["a=1", "a=2", "a=3"] {
        node.publish(value, None).await;
    }

    let request = async |method: &str, path: &str| {
        let (status, body) = node.request_text("10.0.0.1", method, path, &[], "").await;
        let body: serde_json::Value = serde_json::from_str(&body).unwrap_or(body.into());
        (status, body)
    };

    // Three releases fill two pages, and the one before the newest is `a=2`.
    let (_, page) = request(
        "GET",
        "/nacos/v1/cs/history?search=accurate&dataId=limits&group=g&pageSize=2",
    )
    .await;
    assert_eq!(
        (&page["totalCount"], &page["pagesAvailable"]),
        (&3.into(), &2.into()),
        "{page}"
    );

    let id = page["pageItems"][0]["id"].as_str().unwrap();
    let (_, previous) = request(
        "GET",
        &format!("/nacos/v2/cs/history/previous?dataId=limits&group=g&id={id}"),
    )
    .await;
    assert_eq!(previous["data"]["content"], "a=2", "{previous}");

    // A search with a wildcard finds the live value.
    let (_, search_result) =
        request("GET", "/nacos/v1/cs/configs?search=blur&dataId=lim*&group=").await;
    assert_eq!(
        search_result["pageItems"][0]["content"], "a=3",
        "{search_result}"
    );

    // Creating a namespace a second time returns `false`.
    let create_path = "/nacos/v1/console/namespaces?customNamespaceId=team&namespaceName=The+team&namespaceDesc=x";
    assert_eq!(request("POST", create_path).await, (200, true.into()));
    assert_eq!(request("POST", create_path).await, (200, false.into()));

    let (_, namespaces) = request("GET", "/nacos/v2/console/namespace/list").await;
    let names: Vec<_> = namespaces["data"]
        .as_array()
        .unwrap()
        .iter()
        .map(|namespace| &namespace["namespaceShowName"])
        .collect();
    assert_eq!(names, ["public", "The team"]);
    assert_eq!(namespaces["data"][0]["configCount"], 1);

    // After the deletion, only `public` is left.
    assert_eq!(
        request("DELETE", "/nacos/v1/console/namespaces?namespaceId=team")
            .await
            .0,
        200
    );
    let (_, namespaces) = request("GET", "/nacos/v1/console/namespaces").await;
    assert_eq!(namespaces["data"].as_array().unwrap().len(), 1);
}
