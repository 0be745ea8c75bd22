//! The filters `jwt_authn`, `gzip`, `fault_tolerance` and `transcoder`, and the Zipkin driver.
//! `interop/check-mesh` tests the transcoder against Java and gRPC servers.

use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use hyper::Response;
use ring::hmac;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::support::{Peer, answer, echo_host, host, request};
use crate::web::*;

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn key_set(seed: u8) -> String {
    let secret = json!({ "kty": "oct", "kid": "shared", "k": BASE64.encode("secret") });
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(key(seed).public_key()) }, secret] }).to_string()
}

fn signed(algorithm: &str, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = [&json!({ "alg": algorithm }), claims]
        .map(|part| BASE64.encode(part.to_string()))
        .join(".");
    format!(
        "Bearer {message}.{}",
        BASE64.encode(sign(message.as_bytes()))
    )
}

/// Returns a token whose valid claims are changed by `changes`.
fn token(seed: u8, changes: Value) -> String {
    let mut claims = json!({ "iss": "shop", "aud": "api", "sub": "ann", "exp": 4_000_000_000u64 });
    claims
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    signed("EdDSA", &claims, |message| {
        key(seed).sign(message).as_ref().to_vec()
    })
}

fn mac(secret: &[u8]) -> String {
    signed(
        "HS256",
        &json!({ "iss": "shop", "aud": "api" }),
        |message| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message)
                .as_ref()
                .to_vec()
        },
    )
}

fn jwt(source: &str, keys: Value) -> Value {
    let provider = json!({ "issuer": "shop", "audiences": ["api"], source: keys, "claimToHeaders": [{ "headerName": "x-user", "claimName": "sub" }] });
    let optional = json!({ "requiresAny": { "requirements": [{ "providerName": "p" }, { "allowMissing": {} }] } });
    let rules = json!([{ "match": { "prefix": "/open/" } }, { "match": { "path": "/maybe" }, "requires": optional }, { "match": { "prefix": "/" }, "requires": { "provider_name": "p" } }]);
    json!([{ "type": "jwt_authn", "config": { "providers": { "p": provider }, "rules": rules } }])
}

#[tokio::test]
async fn only_valid_tokens_are_admitted() {
    let web = Web::with_filters(jwt("localJwks", json!({ "inlineString": key_set(1) }))).await;
    let valid = token(1, json!({}));
    let seen = web
        .get("/", &[("authorization", &valid), ("x-user", "root")])
        .await
        .json();
    assert_eq!(
        (&seen["x-user"], &seen["authorization"]),
        (&json!("ann"), &Value::Null)
    );
    assert_eq!(
        web.get(&format!("/?access_token={}", &valid[7..]), &[])
            .await
            .status,
        200
    );
    assert_eq!(
        web.get("/", &[("authorization", &mac(b"secret"))])
            .await
            .status,
        200
    );
    for path in ["/open/", "/maybe"] {
        assert_eq!(
            web.get(path, &[("x-user", "root")]).await.json()["x-user"],
            Value::Null
        );
    }
    let forged = [
        (token(2, json!({})), 401),
        (token(1, json!({ "exp": 1000 })), 401),
        (token(1, json!({ "exp": "never" })), 401),
        (token(1, json!({ "nbf": 4_000_000_000u64 })), 401),
        (token(1, json!({ "iss": "other" })), 401),
        (token(1, json!({ "aud": "other" })), 403),
        (token(1, json!({ "aud": null })), 403),
        (
            signed("none", &json!({ "iss": "shop", "aud": "api" }), |_| {
                Vec::new()
            }),
            401,
        ),
        (mac(key(1).public_key().as_ref()), 401),
        ("Bearer token".to_owned(), 401),
    ];
    for (token, status) in &forged {
        let reply = web
            .get(
                "/maybe",
                &[("authorization", &valid), ("authorization", token)],
            )
            .await;
        assert_eq!(reply.status, *status, "{token}");
        assert_eq!(
            reply.headers["www-authenticate"],
            "Bearer error=\"invalid_token\""
        );
    }
    assert_eq!(
        web.get("/open/../secret", &[]).await.text(),
        "Jwt is missing\n"
    );
    assert_eq!(
        soon(call(web.addr).await.0).await.unwrap().headers()["grpc-status"],
        "16"
    );
    let mut consumer = Peer::connect(web.addr).await;
    consumer.send(&request(1, b"")).await;
    assert!(consumer.failure().await.2.starts_with("401|"));
    web.expect_metric("downstream_jwt_denied_total", forged.len() as u64 + 3)
        .await;
    assert!(
        !web.admin("/api/v1/config_dump")
            .await
            .contains(&BASE64.encode("secret"))
    );
}

#[tokio::test]
async fn remote_keys_are_cached_and_follow_a_rotation() {
    let (seed, downloads) = (Arc::new(AtomicU8::new(1)), Arc::new(AtomicU8::new(0)));
    let (current, counter) = (seed.clone(), downloads.clone());
    let issuer = serve(move |_| {
        counter.fetch_add(1, Relaxed);
        Response::new(key_set(current.load(Relaxed)))
    });
    let web = Web::with_filters(jwt(
        "remote_jwks",
        json!({ "http_uri": { "uri": format!("http://{}/keys", issuer.await), "timeout": "30s" } }),
    ))
    .await;
    let status = async |token: String| web.get("/", &[("authorization", &token)]).await.status;
    assert_eq!(
        [
            status(token(1, json!({}))).await,
            status(token(1, json!({}))).await
        ],
        [200; 2]
    );
    assert_eq!(downloads.load(Relaxed), 1);
    assert_eq!(
        status(mac(b"secret")).await,
        401,
        "a published secret proves nothing"
    );
    seed.store(2, Relaxed);
    soon(async { while status(token(2, json!({}))).await != 200 {} }).await;
    assert_eq!(status(token(1, json!({}))).await, 401);
}

#[test]
fn a_jwt_filter_that_cannot_work_prevents_the_start() {
    let valid = jwt("local_jwks", json!({ "inline_string": key_set(1) }));
    for (from, to) in [
        ("provider_name", "provider_nme"),
        ("\"path\"", "\"headers\""),
        ("keys", "locks"),
        ("\"rules\"", "\"rule\""),
        (":\"p\"", ":\"q\""),
    ] {
        let filters: Value = serde_json::from_str(&valid.to_string().replace(from, to)).unwrap();
        assert!(check(&json!({ "filters": filters })).is_err(), "{to}");
    }
}

#[tokio::test]
async fn responses_are_compressed_for_callers_that_accept_it() {
    let web = Web::with_filters(json!([{ "type": "gzip", "config": { "content_types": ["application/json"], "content_length": 1000 } }])).await;
    let long = "text ".repeat(100_000);
    for (accepted, body, is_compressed) in [
        ("gzip, deflate, br", &*long, true),
        ("*;q=0.5", &long, true),
        ("gzip;q=0, *", &long, false),
        ("br", &long, false),
        ("gzip", "short", false),
    ] {
        let mut reply = send(
            web.addr,
            "POST",
            "/",
            &[("accept-encoding", accepted)],
            body,
        )
        .await;
        assert_eq!(
            reply.headers.contains_key("content-encoding"),
            is_compressed,
            "{accepted}"
        );
        if is_compressed {
            assert!(reply.body.len() < 5000 && reply.headers["vary"] == "accept-encoding");
            let mut plain = Vec::new();
            flate2::read::GzDecoder::new(&reply.body[..])
                .read_to_end(&mut plain)
                .unwrap();
            reply.body = plain.into();
        }
        assert_eq!(reply.json()["body"], body);
    }
}

#[tokio::test]
async fn a_compressed_stream_is_not_delayed() {
    let mut main = Scripted::start(1).await;
    let web = Web::start(
        &json!({ "clusters": [cluster("app", &[main.addr])], "filters": [{ "type": "gzip" }] }),
    );
    let request = hyper::Request::get("http://a/")
        .header("accept-encoding", "gzip")
        .body(())
        .unwrap();
    let (response, _) = connect_h2(web.addr)
        .await
        .send_request(request, true)
        .unwrap();
    let mut accepted = main.next().await;
    let mut events = accepted
        .respond
        .send_response(
            Response::builder()
                .header("content-type", "text/html")
                .body(())
                .unwrap(),
            false,
        )
        .unwrap();
    events.send_data("first".into(), false).unwrap();
    let (mut body, mut decoder) = (
        soon(response).await.unwrap().into_body(),
        flate2::write::GzDecoder::new(Vec::new()),
    );
    while decoder.get_ref() != b"first" {
        decoder.write_all(&take(&mut body, 1).await).unwrap();
        decoder.flush().unwrap();
    }
}

#[tokio::test]
async fn a_host_with_many_errors_is_ejected() {
    let filters = json!([{ "type": "fault_tolerance", "config": { "enabled": true, "timeWindow": 300, "leastWindowCount": 1, "exceptionRateMultiple": 1.3 } }]);
    let failing = serve(|_| Response::builder().status(503).body(String::new()).unwrap()).await;
    let web = Web::start(
        &json!({ "clusters": [cluster("app", &[app().await, failing])], "filters": filters }),
    );
    let mut successes = 0;
    soon(async {
        while successes < 20 {
            successes = if web.get("/", &[]).await.status == 200 {
                successes + 1
            } else {
                0
            };
        }
    })
    .await;
    web.expect_metric("upstream_request_failure_eject", 1).await;

    let (listener, busy) = host().await;
    tokio::spawn(async move {
        let mut peer = Peer::new(listener.accept().await.unwrap().0);
        while let Some((_, id, _)) = peer.receive().await {
            let mut frame = answer(id, b"N");
            frame[3] = 100;
            peer.send(&frame).await;
        }
    });
    let web = Web::start(
        &json!({ "clusters": [cluster("app", &[echo_host().await, busy])], "filters": filters }),
    );
    let (mut consumer, mut successes) = (Peer::connect(web.addr).await, 0);
    soon(async {
        while successes < 20 {
            consumer.send(&request(1, b"")).await;
            successes = if consumer.failure_or_answer().await == 20 {
                successes + 1
            } else {
                0
            };
        }
    })
    .await;
}

#[tokio::test]
async fn sampled_requests_are_reported_to_zipkin() {
    let (spans, mut received) = tokio::sync::mpsc::unbounded_channel();
    let collector = serve(move |request| {
        assert_eq!(request.uri(), "/api/v2/spans");
        spans
            .send(serde_json::from_slice::<Value>(request.body()).unwrap()[0].take())
            .unwrap();
        Response::default()
    });
    let config = json!({ "service_name": "edge", "reporter": "http", "sample_rate": 1, "addresses": [format!("http://{}/api/v2/spans", collector.await)], "http": { "batch_size": 1 } });
    let web = Web::start(
        &json!({ "clusters": [cluster("app", &[app().await])], "tracing": { "enable": true, "driver": "Zipkin", "config": config } }),
    );
    web.get("/skipped", &[("x-b3-sampled", "0")]).await;
    web.get(
        "/joined?q",
        &[(
            "b3",
            "80f198ee56343ba864fe8b2a57d3eff7-e457b5a2e4d86bd1-1-05e3ac9a4f6e3b90",
        )],
    )
    .await;
    web.get("/new", &[("x-b3-traceid", "nonsense")]).await;
    let (joined, new) = (
        soon(received.recv()).await.unwrap(),
        soon(received.recv()).await.unwrap(),
    );
    assert_eq!(
        [
            &joined["name"],
            &joined["id"],
            &joined["parentId"],
            &joined["kind"]
        ],
        ["/joined", "e457b5a2e4d86bd1", "05e3ac9a4f6e3b90", "SERVER"]
    );
    assert_eq!(
        [
            &joined["tags"]["result_status"],
            &joined["localEndpoint"]["serviceName"]
        ],
        ["200", "edge"]
    );
    assert_eq!(
        (new["traceId"].as_str().unwrap().len(), &new["shared"]),
        (32, &json!(false))
    );
}

#[tokio::test]
async fn json_that_does_not_fit_the_method_reaches_no_host() {
    let method = json!({ "path": "/pay", "service": "com.x.Pay", "method": "pay(long,java.lang.Object)", "parameters": ["id", "note"] });
    let web = Web::with_filters(
        json!([{ "type": "transcoder", "config": { "type": "json2dubbo", "methods": [method] } }]),
    )
    .await;
    let deep = "[".repeat(100_000);
    let cases = [
        ("POST /pay", "[1", 400, "invalid JSON"),
        ("POST /pay", &deep, 400, "invalid JSON"),
        ("POST /pay", "[1]", 400, "takes 2 arguments"),
        ("POST /pay", r#"["x", 1]"#, 400, "argument 1"),
        ("POST /pay", "[[1], 1]", 400, "expected a long"),
        ("POST /pay", r#"{"note": 1}"#, 400, "argument 1"),
        (
            "POST /pay",
            r#"{"id": 1, "other": 1}"#,
            400,
            "unknown parameter",
        ),
        (
            "POST /pay",
            r#"[1, {"a": [{"@type": "com.evil.Gadget"}]}]"#,
            400,
            "not in the types file",
        ),
        ("GET /pay", "", 405, "POST"),
        ("POST /other", "", 404, "no method"),
    ];
    for (line, body, status, message) in cases {
        let (method, path) = line.split_once(' ').unwrap();
        let reply = send(web.addr, method, path, &[], body).await;
        assert!(
            reply.status == status && reply.json()["message"].as_str().unwrap().contains(message),
            "{body:.40}: {}",
            reply.text()
        );
    }
    web.expect_metric("downstream_transcode_failed_total", cases.len() as u64)
        .await;
    web.expect_metric("upstream_connection_total", 0).await;
}
