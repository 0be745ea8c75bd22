//! Configurations in three namespaces, with history, a gray release and listeners.

use std::time::Duration;

use diwan_core_http::Method;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::{Addresses, Result, send_with_retries};
use crate::http::JsonClient;

const OTHER_CONFIGS: [(&str, &str); 4] = [
    (
        "DEFAULT_GROUP/features.json",
        "{\n  \"newCheckout\": true,\n  \"coupons\": false\n}\n",
    ),
    (
        "DEFAULT_GROUP/redis.properties",
        "redis.host=cache.internal\nredis.port=6379\n",
    ),
    (
        "LOGGING/logback.xml",
        "<configuration>\n  <root level=\"INFO\"/>\n</configuration>\n",
    ),
    (
        "PAYMENTS/gateway.toml",
        "[gateway]\ntimeout_ms = 3000\nretries = 2\n",
    ),
];

fn order_service_config(pool_size: u32) -> String {
    format!(
        "server:\n  port: 8080\nspring:\n  datasource:\n    url: jdbc:mysql://db.internal/orders\n    pool-size: {pool_size}\n"
    )
}

async fn publish_config(
    addresses: Addresses,
    name: &str,
    content: &str,
    author: &str,
    audience: Value,
) -> Result {
    let body = json!({
        "content": content,
        "type": name.rsplit('.').next(),
        "application": "order-service",
        "author": author,
        "audience": audience,
    });
    Ok(send_with_retries(
        addresses.admin,
        &format!("PUT /config/v1/items/{name}"),
        body,
    )
    .await?)
}

/// Fills the configuration service with namespaces, histories and a partial release, and starts
/// clients that poll it.
pub(super) async fn create_sample_configs(addresses: Addresses, tasks: &mut JoinSet<()>) -> Result {
    for (id, name) in [("prod", "Production"), ("test", "Testing")] {
        send_with_retries(
            addresses.admin,
            &format!("PUT /config/v1/namespaces/{id}"),
            json!({ "name": name }),
        )
        .await?;
    }

    for namespace in ["public", "prod", "test"] {
        for (name, content) in OTHER_CONFIGS {
            publish_config(
                addresses,
                &format!("{namespace}/{name}"),
                content,
                "ann",
                Value::Null,
            )
            .await?;
        }
        let name = format!("{namespace}/DEFAULT_GROUP/order-service.yaml");
        // Three versions give the configuration a history.
        for (pool_size, author) in [(10, "ann"), (20, "li"), (32, "ann")] {
            publish_config(
                addresses,
                &name,
                &order_service_config(pool_size),
                author,
                Value::Null,
            )
            .await?;
        }
    }

    // A fourth version is released to 30% of the clients.
    let name = "public/DEFAULT_GROUP/order-service.yaml";
    publish_config(
        addresses,
        name,
        &order_service_config(64),
        "li",
        json!({ "percent": 30 }),
    )
    .await?;
    tasks.spawn(poll_as_apollo_clients(addresses));
    Ok(())
}

/// Polls one configuration as eight Apollo clients. They share the port of the scheduler.
async fn poll_as_apollo_clients(addresses: Addresses) {
    let mut http = JsonClient::new(addresses.jobs);
    loop {
        for client in 1..=8 {
            let path =
                format!("/configs/public/DEFAULT_GROUP/order-service.yaml?ip=127.0.1.{client}");
            let _ = http.request_raw(Method::GET, &path, Vec::new()).await;
        }
        sleep(Duration::from_secs(3)).await;
    }
}
