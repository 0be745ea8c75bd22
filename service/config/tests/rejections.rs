//! Tests that invalid HTTP requests get an error response and are counted.

use std::collections::BTreeMap;

use diwan_core_auth::UserChange;
use diwan_service_config::api::CONTENT_BYTES_MAX;
use diwan_service_config::state::Command;

use crate::cluster::Cluster;

#[tokio::test(start_paused = true)]
async fn rejected_requests_get_an_error_message_and_are_counted() {
    let cluster = Cluster::new(1);
    let node = &cluster.nodes[0];

    let add_access_key = Command::Users(UserChange::AccessKey {
        application: "shop".to_owned(),
        secret: Some("secret".to_owned()),
    });
    node.configuration
        .apply_change(&crate::cluster::unrestricted_caller(), add_access_key)
        .await
        .unwrap();

    let large = "x".repeat(CONTENT_BYTES_MAX + 1);
    let configs_path = "/nacos/v1/cs/configs";
    let listener_path = "/nacos/v1/cs/configs/listener";
    // `reason` is the only rejection counter that the request may increment. It is empty for none.
    for (method, path, body, status, message, reason) in [
        (
            "POST",
            configs_path,
            format!("dataId=d&group=g&content={large}"),
            400,
            "invalid content, over 4194304",
            "too_large",
        ),
        (
            "PUT",
            "/config/v1/items/public/g/d",
            format!("{{\"content\":\"{large}\"}}"),
            400,
            "invalid content, over 4194304",
            "",
        ),
        (
            "POST",
            "/nacos/v2/cs/config",
            "dataId=..&group=g&content=x".to_owned(),
            400,
            "\"code\":20002",
            "malformed",
        ),
        (
            "POST",
            configs_path,
            "dataId=a%01b&group=g&content=x".to_owned(),
            400,
            "the data id",
            "malformed",
        ),
        (
            "POST",
            listener_path,
            "Listening-Configs=a%02b%01".to_owned(),
            400,
            "key 1 has 2 parts",
            "malformed",
        ),
        (
            "POST",
            listener_path,
            format!("Listening-Configs={}", "a%02b%02%01".repeat(10_001)),
            400,
            "more than 10000",
            "too_many_keys",
        ),
        (
            "GET",
            "/notifications/v2?appId=x&notifications=x",
            String::new(),
            400,
            "notifications",
            "malformed",
        ),
        (
            "GET",
            "/configs/shop/default/application",
            String::new(),
            401,
            "Unauthorized",
            "forbidden",
        ),
        // A missing configuration does not count as a rejection.
        (
            "GET",
            "/nacos/v1/cs/configs?dataId=d&group=g",
            String::new(),
            404,
            "not exist",
            "",
        ),
    ] {
        let counts_before: BTreeMap<_, _> = node
            .configuration
            .rejections()
            .snapshot()
            .into_iter()
            .collect();

        let response = node
            .request_text("10.0.0.1", method, path, &[], &body)
            .await;
        assert_eq!(response.0, status, "{path}: {}", response.1);
        assert!(response.1.contains(message), "{path}: {}", response.1);

        for (name, count) in node.configuration.rejections().snapshot() {
            let increment = u64::from(name == reason);
            assert_eq!(count, counts_before[name] + increment, "{path}: {name}");
        }
    }
}
