//! Tests of Nacos naming requests against a running registry.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request as HttpRequest;
use bytes::Bytes;
use diwan_auth::Principal;
use diwan_log::{Command, LogTime};
use diwan_nacos::Request;
use diwan_registry::api::{self, Http, Options};
use diwan_registry::settings::Settings;
use diwan_registry::state::Config;
use diwan_service_host::{barrier_fn, proposer_fn};
use serde_json::{Value, json};
use tokio::time::Instant;
use tower::ServiceExt as _;

/// A timeout that is generous even on a slow host.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a registry without a grace period. Also returns its settings, which can be passed to a
/// later start.
fn start(settings: Option<Settings>) -> (Http, Settings) {
    let (new, signals) = Settings::new();
    let machine = Mutex::new(new.machine());
    let propose = proposer_fn(move |data: Bytes, _| {
        let answer = machine.lock().unwrap().apply(Command {
            index: 1,
            epoch: 1,
            time: LogTime(1_800_000_000_000_000),
            version: 1,
            data: &data,
        });
        async { Ok(answer) }
    });
    let barrier = barrier_fn(|| true);
    let host = new.start(signals, propose, barrier);
    let settings = settings.unwrap_or(new);
    let registry = api::start(Options {
        listen: "127.0.0.1:0".parse().unwrap(),
        advertise: "127.0.0.1:9600".to_owned(),
        config: Config {
            grace: Duration::ZERO,
            ..Config::default()
        },
        server: Default::default(),
        settings: settings.clone(),
        nodes: None,
        directory: None,
        access_keys: None,
    });
    let http = Http {
        registry: registry.unwrap(),
        settings: host,
        nodes: None,
    };
    (http, settings)
}

async fn ask(http: &Http, method: &str, path: &str) -> (u16, Value) {
    let request = HttpRequest::builder().method(method).uri(path);
    let request = request.extension(Principal::unrestricted());
    let request = request.body(Body::empty()).unwrap();
    let answer = http.clone().nacos().oneshot(request).await.unwrap();
    let status = answer.status().as_u16();
    let body = axum::body::to_bytes(answer.into_body(), usize::MAX).await;
    let text = String::from_utf8(body.unwrap().to_vec()).unwrap();
    let json = serde_json::from_str(&text).unwrap_or(text.into());
    (status, json)
}

async fn register(http: &Http, connection: u64, service: &str) {
    let instance = json!({ "ip": "10.0.0.1", "port": 80 });
    let request =
        json!({ "type": "registerInstance", "serviceName": service, "instance": instance });
    let request = Request::Instance(serde_json::from_value(request).unwrap());
    let peer = "10.0.0.1:1".parse().unwrap();
    let answer = http.answer_nacos(
        connection,
        peer,
        Arc::new(|_| true),
        Principal::unrestricted(),
        request,
    );
    answer.await.unwrap();
}

#[tokio::test]
async fn an_instance_stays_for_four_seconds_whatever_the_registrys_grace_is() {
    let (http, _) = start(None);
    register(&http, 1, "orders").await;
    let ended = Instant::now();
    http.nacos_ended(1);
    let list = "/nacos/v1/ns/instance/list?serviceName=orders";
    while ask(&http, "GET", list).await.1["hosts"] != json!([]) {
        assert!(ended.elapsed() < WAIT_TIMEOUT);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(ended.elapsed() >= Duration::from_secs(4));
}

#[tokio::test]
async fn a_service_can_be_made_changed_and_removed_by_hand() {
    let (http, settings) = start(None);
    let [first, second] = ["/nacos/v1/ns/service", "/nacos/v2/ns/service"];
    let of = |path: &str, more: &str| format!("{path}?serviceName=orders&groupName=g{more}");
    let (status, why) = ask(&http, "GET", &of(second, "")).await;
    assert_eq!((status, &why["code"]), (400, &21008.into()), "{why}");
    assert_eq!(ask(&http, "PUT", &of(first, "")).await.0, 400);

    let made = of(first, "&protectThreshold=0.8&metadata=a%3D1,b%3D2");
    assert_eq!(ask(&http, "POST", &made).await, (200, "ok".into()));
    let (status, why) = ask(&http, "POST", &of(second, "")).await;
    assert_eq!((status, &why["code"]), (400, &21007.into()), "{why}");
    let (_, shown) = ask(&http, "GET", &of(first, "")).await;
    assert_eq!(shown["metadata"], json!({ "a": "1", "b": "2" }));
    assert_eq!(
        (
            &shown["name"],
            &shown["namespaceId"],
            &shown["protectThreshold"]
        ),
        (&"orders".into(), &"public".into(), &json!(0.8))
    );
    let changed = of(second, "&metadata=%7B%22a%22:%222%22%7D");
    assert_eq!(ask(&http, "PUT", &changed).await.1["data"], "ok");
    for bad in [
        "&metadata=a",
        "&protectThreshold=x",
        "&selector=%7B%7D",
        "%20x",
    ] {
        let (status, why) = ask(&http, "PUT", &of(second, bad)).await;
        assert_eq!(status, 400, "{bad}: {why}");
    }

    // The service exists without instances, even after a restart.
    let (http, _) = start(Some(settings));
    let (_, list) = ask(
        &http,
        "GET",
        &format!("{first}/list?groupName=g&pageNo=1&pageSize=9"),
    )
    .await;
    assert_eq!(list, json!({ "count": 1, "doms": ["orders"] }));
    let (_, list) = ask(&http, "GET", &format!("{second}/list?groupName=g")).await;
    assert_eq!(list["data"], json!({ "count": 1, "services": ["orders"] }));
    let (_, shown) = ask(&http, "GET", &of(second, "")).await;
    assert_eq!(shown["data"]["metadata"], json!({ "a": "2" }));
}

#[tokio::test]
async fn a_service_with_instances_is_not_removed() {
    let (http, _) = start(None);
    register(&http, 1, "orders").await;
    let path = "/nacos/v2/ns/service?serviceName=orders";
    let (_, shown) = ask(&http, "GET", path).await;
    assert!(
        shown["data"]["clusterMap"]["DEFAULT"].is_object(),
        "{shown}"
    );
    let (status, why) = ask(&http, "DELETE", path).await;
    assert_eq!((status, &why["code"]), (400, &21009.into()), "{why}");

    let made = "/nacos/v1/ns/service?serviceName=empty";
    assert_eq!(ask(&http, "POST", made).await.0, 200);
    assert_eq!(ask(&http, "DELETE", made).await, (200, "ok".into()));
    assert_eq!(ask(&http, "GET", made).await.0, 400);
}

#[tokio::test]
async fn a_heartbeat_does_not_overwrite_an_instance() {
    let (http, _) = start(None);
    let instance = "serviceName=orders&ip=10.0.0.1&port=80&clusterName=east";
    let v3 = format!("/nacos/v3/client/ns/instance?{instance}");
    let heartbeat = format!("{v3}&heartBeat=true");
    let light = format!("/nacos/v1/ns/instance/beat?{instance}");
    assert_eq!(ask(&http, "POST", &heartbeat).await.1["code"], 21003);
    assert_eq!(ask(&http, "PUT", &light).await.1["code"], 20404);
    ask(&http, "POST", &format!("{v3}&weight=5")).await;
    assert_eq!(ask(&http, "POST", &heartbeat).await.1["code"], 0);
    assert_eq!(ask(&http, "PUT", &light).await.1["code"], 10200);
    assert_eq!(ask(&http, "GET", &v3).await.1["weight"], 5.0);

    let beat = "%7B%22ip%22:%2210.0.0.1%22,%22port%22:80,%22cluster%22:%22east%22%7D";
    let full = format!("/nacos/v1/ns/instance/beat?serviceName=orders&beat={beat}");
    assert_eq!(ask(&http, "PUT", &full).await.1["code"], 10200);
    let list = ask(
        &http,
        "GET",
        "/nacos/v1/ns/instance/list?serviceName=orders",
    )
    .await;
    assert_eq!(list.1["hosts"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn the_class_and_the_type_of_a_request_select_its_operation() {
    let (http, settings) = start(None);
    let send = async |kind: &str| {
        let instance = json!({ "ip": "10.0.0.1", "port": 80 });
        let request = json!({ "type": kind, "serviceName": "orders", "instance": instance });
        let request = Request::PersistentInstance(serde_json::from_value(request).unwrap());
        let peer = "10.0.0.1:1".parse().unwrap();
        http.answer_nacos(
            1,
            peer,
            Arc::new(|_| true),
            Principal::unrestricted(),
            request,
        )
        .await
    };
    let error = send("removeInstance").await.unwrap_err();
    assert_eq!(error.message, "Unsupported request type removeInstance");
    send("registerInstance").await.unwrap();
    // Only a persistent instance survives a restart of the registry.
    let (http, _) = start(Some(settings));
    let started = Instant::now();
    let find = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
    while ask(&http, "GET", find).await.0 != 200 {
        assert!(started.elapsed() < WAIT_TIMEOUT);
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
