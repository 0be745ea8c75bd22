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

use crate::support::{DubboPeer, bind_host, dubbo_request, dubbo_response, echo_host};
use crate::web::*;

fn signing_key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

fn key_set(seed: u8) -> String {
    let secret = json!({ "kty": "oct", "kid": "shared", "k": BASE64.encode("secret") });
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(signing_key(seed).public_key()) }, secret] }).to_string()
}

fn signed_token(algorithm: &str, claims: &Value, sign: impl Fn(&[u8]) -> Vec<u8>) -> String {
    let message = [&json!({ "alg": algorithm }), claims]
        .map(|part| BASE64.encode(part.to_string()))
        .join(".");
    format!(
        "Bearer {message}.{}",
        BASE64.encode(sign(message.as_bytes()))
    )
}

/// Returns a token whose valid claims are changed by `changes`.
fn ed25519_token(seed: u8, changes: Value) -> String {
    let mut claims = json!({ "iss": "shop", "aud": "api", "sub": "ann", "exp": 4_000_000_000u64 });
    claims
        .as_object_mut()
        .unwrap()
        .extend(changes.as_object().unwrap().clone());
    signed_token("EdDSA", &claims, |message| {
        signing_key(seed).sign(message).as_ref().to_vec()
    })
}

fn hmac_token(secret: &[u8]) -> String {
    signed_token(
        "HS256",
        &json!({ "iss": "shop", "aud": "api" }),
        |message| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, secret), message)
                .as_ref()
                .to_vec()
        },
    )
}

fn jwt_filters(source: &str, keys: Value) -> Value {
    let provider = json!({ "issuer": "shop", "audiences": ["api"], source: keys, "claimToHeaders": [{ "headerName": "x-user", "claimName": "sub" }] });
    let optional = json!({ "requiresAny": { "requirements": [{ "providerName": "p" }, { "allowMissing": {} }] } });
    let rules = json!([{ "match": { "prefix": "/open/" } }, { "match": { "path": "/maybe" }, "requires": optional }, { "match": { "prefix": "/" }, "requires": { "provider_name": "p" } }]);
    json!([{ "type": "jwt_authn", "config": { "providers": { "p": provider }, "rules": rules } }])
}

#[tokio::test]
async fn only_valid_tokens_are_admitted() {
    let web = WebProxy::with_filters(jwt_filters(
        "localJwks",
        json!({ "inlineString": key_set(1) }),
    ))
    .await;
    let valid_token = ed25519_token(1, json!({}));

    // The claim replaces the caller's own header, and the token is not forwarded.
    let echoed = web
        .get("/", &[("authorization", &valid_token), ("x-user", "root")])
        .await
        .json();
    assert_eq!(
        (&echoed["x-user"], &echoed["authorization"]),
        (&json!("ann"), &Value::Null)
    );

    // A token may also be in the query, without `Bearer `, or be signed with a shared secret.
    assert_eq!(
        web.get(&format!("/?access_token={}", &valid_token[7..]), &[])
            .await
            .status,
        200
    );
    assert_eq!(
        web.get("/", &[("authorization", &hmac_token(b"secret"))])
            .await
            .status,
        200
    );

    // Where no token is required, a caller still cannot set the claim's header.
    for path in ["/open/", "/maybe"] {
        assert_eq!(
            web.get(path, &[("x-user", "root")]).await.json()["x-user"],
            Value::Null
        );
    }

    // A wrong key, an invalid validity period, issuer or audience, no signature, the public key
    // used as an HMAC secret, and no JWT at all.
    let invalid_tokens = [
        (ed25519_token(2, json!({})), 401),
        (ed25519_token(1, json!({ "exp": 1000 })), 401),
        (ed25519_token(1, json!({ "exp": "never" })), 401),
        (ed25519_token(1, json!({ "nbf": 4_000_000_000u64 })), 401),
        (ed25519_token(1, json!({ "iss": "other" })), 401),
        (ed25519_token(1, json!({ "aud": "other" })), 403),
        (ed25519_token(1, json!({ "aud": null })), 403),
        (
            signed_token("none", &json!({ "iss": "shop", "aud": "api" }), |_| {
                Vec::new()
            }),
            401,
        ),
        (hmac_token(signing_key(1).public_key().as_ref()), 401),
        ("Bearer token".to_owned(), 401),
    ];

    // One invalid token rejects the request, even beside a valid one and where tokens are optional.
    for (token, status) in &invalid_tokens {
        let reply = web
            .get(
                "/maybe",
                &[("authorization", &valid_token), ("authorization", token)],
            )
            .await;
        assert_eq!(reply.status, *status, "{token}");
        assert_eq!(
            reply.headers["www-authenticate"],
            "Bearer error=\"invalid_token\""
        );
    }

    // Neither a path traversal nor gRPC or Dubbo bypasses the filter. 16 is UNAUTHENTICATED.
    assert_eq!(
        web.get("/open/../secret", &[]).await.text(),
        "Jwt is missing\n"
    );
    assert_eq!(
        with_timeout(start_grpc_call(web.addr).await.0)
            .await
            .unwrap()
            .headers()["grpc-status"],
        "16"
    );

    let mut consumer = DubboPeer::connect(web.addr).await;
    consumer.send(&dubbo_request(1, b"")).await;
    assert!(consumer.receive_failure().await.2.starts_with("401|"));

    web.expect_metric(
        "downstream_jwt_denied_total",
        invalid_tokens.len() as u64 + 3,
    )
    .await;
    // The admin API does not reveal the secret key.
    assert!(
        !web.admin_get("/api/v1/config_dump")
            .await
            .contains(&BASE64.encode("secret"))
    );
}

#[tokio::test]
async fn remote_keys_are_cached_and_follow_a_rotation() {
    let seed = Arc::new(AtomicU8::new(1));
    let downloads = Arc::new(AtomicU8::new(0));
    let current = seed.clone();
    let counter = downloads.clone();
    let issuer = start_http1_host(move |_| {
        counter.fetch_add(1, Relaxed);
        Response::new(key_set(current.load(Relaxed)))
    });
    let web = WebProxy::with_filters(jwt_filters(
        "remote_jwks",
        json!({ "http_uri": { "uri": format!("http://{}/keys", issuer.await), "timeout": "30s" } }),
    ))
    .await;

    let status = async |token: String| web.get("/", &[("authorization", &token)]).await.status;
    assert_eq!(
        [
            status(ed25519_token(1, json!({}))).await,
            status(ed25519_token(1, json!({}))).await
        ],
        [200; 2]
    );
    assert_eq!(downloads.load(Relaxed), 1);

    assert_eq!(
        status(hmac_token(b"secret")).await,
        401,
        "a published secret proves nothing"
    );

    seed.store(2, Relaxed);
    with_timeout(async { while status(ed25519_token(2, json!({}))).await != 200 {} }).await;
    assert_eq!(status(ed25519_token(1, json!({}))).await, 401);
}

#[test]
fn invalid_jwt_filter_configuration_is_rejected() {
    let valid = jwt_filters("local_jwks", json!({ "inline_string": key_set(1) }));
    for (from, to) in [
        ("provider_name", "provider_nme"),
        ("\"path\"", "\"headers\""),
        ("keys", "locks"),
        ("\"rules\"", "\"rule\""),
        (":\"p\"", ":\"q\""),
    ] {
        let filters: Value = serde_json::from_str(&valid.to_string().replace(from, to)).unwrap();
        assert!(check_setup(&json!({ "filters": filters })).is_err(), "{to}");
    }
}

#[tokio::test]
async fn responses_are_compressed_for_callers_that_accept_it() {
    let web = WebProxy::with_filters(json!([{ "type": "gzip", "config": { "content_types": ["application/json"], "content_length": 1000 } }])).await;
    let long_text = "text ".repeat(100_000);

    for (accepted, body, is_compressed) in [
        ("gzip, deflate, br", &*long_text, true),
        ("*;q=0.5", &long_text, true),
        ("gzip;q=0, *", &long_text, false),
        ("br", &long_text, false),
        ("gzip", "short", false),
    ] {
        let mut reply = send_http1(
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
    let mut host = ScriptedHost::start(1).await;
    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[host.addr])], "filters": [{ "type": "gzip" }] }),
    );

    let request = hyper::Request::get("http://a/")
        .header("accept-encoding", "gzip")
        .body(())
        .unwrap();
    let (response, _) = connect_h2(web.addr)
        .await
        .send_request(request, true)
        .unwrap();

    let mut accepted = host.next_stream().await;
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

    let mut body = with_timeout(response).await.unwrap().into_body();
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    while decoder.get_ref() != b"first" {
        decoder
            .write_all(&read_at_least(&mut body, 1).await)
            .unwrap();
        decoder.flush().unwrap();
    }
}

#[tokio::test]
async fn a_host_with_many_errors_is_ejected() {
    let filters = json!([{ "type": "fault_tolerance", "config": { "enabled": true, "timeWindow": 300, "leastWindowCount": 1, "exceptionRateMultiple": 1.3 } }]);
    let failing_host =
        start_http1_host(|_| Response::builder().status(503).body(String::new()).unwrap()).await;
    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[json_echo_host().await, failing_host])], "filters": filters }),
    );

    // Requests alternate between the hosts, so 20 successes in a row show the ejection.
    let mut successes = 0;
    with_timeout(async {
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

    // The same applies to Dubbo. Byte 3 is the status: 100 for a busy server, and 20 for OK.
    let (listener, busy_host) = bind_host().await;
    tokio::spawn(async move {
        let mut peer = DubboPeer::new(listener.accept().await.unwrap().0);
        while let Some((_, id, _)) = peer.receive().await {
            let mut frame = dubbo_response(id, b"N");
            frame[3] = 100;
            peer.send(&frame).await;
        }
    });

    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[echo_host().await, busy_host])], "filters": filters }),
    );
    let mut consumer = DubboPeer::connect(web.addr).await;
    let mut successes = 0;
    with_timeout(async {
        while successes < 20 {
            consumer.send(&dubbo_request(1, b"")).await;
            successes = if consumer.receive_status().await == 20 {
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
    // The collector passes on the first span of each batch. A batch has only one.
    let (spans, mut received) = tokio::sync::mpsc::unbounded_channel();
    let collector = start_http1_host(move |request| {
        assert_eq!(request.uri(), "/api/v2/spans");
        spans
            .send(serde_json::from_slice::<Value>(request.body()).unwrap()[0].take())
            .unwrap();
        Response::default()
    });

    let config = json!({ "service_name": "edge", "reporter": "http", "sample_rate": 1, "addresses": [format!("http://{}/api/v2/spans", collector.await)], "http": { "batch_size": 1 } });
    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[json_echo_host().await])], "tracing": { "enable": true, "driver": "Zipkin", "config": config } }),
    );

    // One request is not sampled, one joins the caller's span, and one has an invalid trace ID.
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

    let joined_span = with_timeout(received.recv()).await.unwrap();
    let new_span = with_timeout(received.recv()).await.unwrap();
    assert_eq!(
        [
            &joined_span["name"],
            &joined_span["id"],
            &joined_span["parentId"],
            &joined_span["kind"]
        ],
        ["/joined", "e457b5a2e4d86bd1", "05e3ac9a4f6e3b90", "SERVER"]
    );
    assert_eq!(
        [
            &joined_span["tags"]["result_status"],
            &joined_span["localEndpoint"]["serviceName"]
        ],
        ["200", "edge"]
    );
    // The invalid ID is replaced by a new trace.
    assert_eq!(
        (
            new_span["traceId"].as_str().unwrap().len(),
            &new_span["shared"]
        ),
        (32, &json!(false))
    );
}

#[tokio::test]
async fn invalid_json_arguments_are_rejected_before_forwarding() {
    let method = json!({ "path": "/pay", "service": "com.x.Pay", "method": "pay(long,java.lang.Object)", "parameters": ["id", "note"] });
    let web = WebProxy::with_filters(
        json!([{ "type": "transcoder", "config": { "type": "json2dubbo", "methods": [method] } }]),
    )
    .await;

    let deep = "[".repeat(100_000);
    // Each case has a request line, a body, the expected status and a part of the message.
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
        let reply = send_http1(web.addr, method, path, &[], body).await;
        assert!(
            reply.status == status && reply.json()["message"].as_str().unwrap().contains(message),
            "{body:.40}: {}",
            reply.text()
        );
    }

    web.expect_metric("downstream_transcode_failed_total", cases.len() as u64)
        .await;
    // No request has reached a host.
    web.expect_metric("upstream_connection_total", 0).await;
}
