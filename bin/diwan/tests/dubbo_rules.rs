//! Tests of Dubbo's traffic rules in a node's configuration store, with consumers and saga steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use diwan::config::{Instance, Key, NacosClient};
use diwan::rpc::client::CallOptions;
use diwan::rpc::registry::DubboSettings;
use diwan::rpc::{ConsumerOptions, ErrorKind, Server, ServiceClient as _};
use diwan_testkit::{eventually_value_async, free_host, raw_http_request, wait_timeout};
use serde_json::{Value, json};

use crate::support::start_on_host;

/// Enough calls to reach each of three providers almost certainly.
const CALLS: usize = 60;

#[diwan::service(interface = "com.x.Shop")]
trait Shop {
    async fn who(&self) -> String;
    async fn hang(&self);
}

struct NamedProvider(&'static str);

impl Shop for NamedProvider {
    async fn who(&self) -> String {
        self.0.to_owned()
    }

    async fn hang(&self) {
        std::future::pending().await
    }
}

fn dubbo_settings(host: &str, provider: &[(&str, &str)]) -> DubboSettings {
    let provider = BTreeMap::from_iter(provider.iter().copied());
    let table = json!({ "registry": format!("nacos://{host}"), "provider": provider });
    serde_json::from_value(table).unwrap()
}

fn start_provider(host: &str, name: &'static str, attributes: &[(&str, &str)]) -> Server {
    let settings = dubbo_settings(host, attributes);
    Server::builder("127.0.0.1:0")
        .workers(1)
        .publish(ShopServer::new(NamedProvider(name)))
        .register_dubbo(&settings.connect("shop").unwrap(), settings.announcement())
        .start()
        .unwrap()
}

/// Waits until the calls of a client reach exactly these providers.
async fn wait_for_providers(client: &ShopClient, expected: &[&str]) {
    let reached = async || {
        let mut names = BTreeSet::new();
        for _ in 0..CALLS {
            names.insert(client.who().await.unwrap_or_else(|error| error.to_string()));
        }
        Vec::from_iter(names)
    };
    eventually_value_async(reached, |names| names == expected).await;
}

fn post_saga_api(host: &str, path: &str, body: &Value) -> Value {
    let (code, body) = raw_http_request(
        &format!("{host}:8792"),
        &format!("POST /saga/v1/{path}"),
        "Content-Type: application/json\r\n",
        &body.to_string(),
    )
    .unwrap();
    assert_eq!(code, 200, "{body}");
    serde_json::from_str(&body).unwrap()
}

/// Returns the providers that saga steps with this service name reach.
fn providers_reached_by_sagas(host: &str, machine: &str, service: &str) -> Vec<String> {
    let step = json!({ "Type": "ServiceTask", "ServiceType": "dubbo", "ServiceName": service,
        "ServiceMethod": "who", "Output": { "who": "$.#root" }, "Next": "Done" });
    let states = json!({ "Ask": step, "Done": { "Type": "Succeed" } });
    let definition = json!({ "Name": machine, "StartState": "Ask", "States": states });
    post_saga_api(host, "machines", &definition);

    let names = (0..10).map(|index| {
        let id = format!("{machine}-{index}");
        let start = json!({ "id": id, "machine": machine, "wait_ms": 30_000 });
        let saga = post_saga_api(host, "sagas", &start);
        assert_eq!(saga["status"], "SU", "{saga}");
        saga["variables"]["who"].as_str().unwrap().to_owned()
    });
    Vec::from_iter(BTreeSet::from_iter(names))
}

#[tokio::test]
async fn consumers_and_sagas_follow_tags_conditions_and_overrides() {
    let root = tempfile::tempdir().unwrap();
    let node = start_on_host(root.path(), &free_host(), &[]);
    node.wait_for_roles();
    let host = node.host.to_string();
    let _servers = [
        start_provider(&host, "east", &[("region", "east")]),
        start_provider(&host, "west", &[("region", "west")]),
        start_provider(&host, "gray", &[("dubbo.tag", "gray")]),
    ];

    let nacos = NacosClient::start(format!("nacos://{host}").parse().unwrap()).unwrap();
    // Publishes a Dubbo rule of the given kind for the service.
    let publish = async |kind: &str, rule: &str| {
        let key = Key::new("dubbo", format!("com.x.Shop:1.0:.{kind}"));
        nacos.publish(key, rule).await.unwrap();
    };

    let registry = dubbo_settings(&host, &[]).connect("front").unwrap();
    let options = ConsumerOptions {
        timeout: Duration::from_secs(600),
        ..ConsumerOptions::default()
    };
    let client = ShopClient::discovered(&registry, options).unwrap();
    let tagged = client.with(CallOptions {
        baggage: vec![("dubbo.tag".into(), "gray".into())],
        ..CallOptions::default()
    });

    // Tagged calls reach only the tagged provider, and untagged calls only the others.
    wait_for_providers(&tagged, &["gray"]).await;
    wait_for_providers(&client, &["east", "west"]).await;

    // A condition rule applies to consumers and sagas alike, until it is disabled.
    publish("condition-router", "conditions: ['=> region != east']").await;
    wait_for_providers(&client, &["west"]).await;
    assert_eq!(
        providers_reached_by_sagas(&host, "plain", "com.x.Shop:1.0"),
        ["west"]
    );
    let tagged_service = "com.x.Shop:1.0?dubbo.tag=gray";
    assert_eq!(
        providers_reached_by_sagas(&host, "gray", tagged_service),
        ["gray"]
    );

    publish("condition-router", "enabled: false").await;
    wait_for_providers(&client, &["east", "west"]).await;

    // An override shortens the timeout of one method from 600 s to 20 ms.
    let rule = "configs: [{side: consumer, parameters: {hang.timeout: 20}}]";
    publish("configurators", rule).await;
    let outcome = async || {
        let result = tokio::time::timeout(Duration::from_secs(1), client.hang()).await;
        result.ok()?.unwrap_err().kind()
    };
    eventually_value_async(outcome, |kind| *kind == Some(ErrorKind::Timeout)).await;

    // Java consumers leave the items for providers to the providers.
    let rule = "configs: [{side: provider, parameters: {weight: 7}}]";
    publish("configurators", rule).await;
    let mut providers = nacos.subscribe_service("providers:com.x.Shop:1.0:");
    let is_changed = |instance: &Instance| instance.metadata["weight"].as_deref() == Some("7");
    let changed = providers.wait_for(|list| {
        list.iter()
            .flat_map(|instances| instances.iter())
            .filter(|instance| is_changed(instance))
            .count()
            == 3
    });
    tokio::time::timeout(wait_timeout(), changed)
        .await
        .unwrap()
        .unwrap();
}

#[test]
fn a_provider_does_not_announce_a_token_that_it_would_not_check() {
    let result = dubbo_settings("127.0.0.1", &[("token", "true")]).connect("shop");
    assert!(result.is_err_and(|error| error.to_string().contains("dubbo.provider.token")));
}
