//! WebAssembly filters, with the module in `wasm.wat`. `interop/mosn/wasm_filters.py` tests modules
//! that are built with the `proxy-wasm` crate.
//!
//! The module counts the requests that it has seen twice: in its memory and in a global. It writes
//! both counts and its version letter to the response header `n`, so `33V` means three requests and
//! version `V`. The request header `do` selects an action: `trap`, `loop`, `grow`, `send` or
//! `pause`.

use diwan_wire_dubbo::RequestBody;
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::support::{DubboPeer, bind_host, dubbo_request, dubbo_response};
use crate::web::*;

const MODULE: &str = include_str!("wasm.wat");

fn temp_file(bytes: &[u8]) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    file
}

fn compile_module(text: &str) -> NamedTempFile {
    temp_file(&wat::parse_str(text).unwrap())
}

fn wasm_filters(module: &NamedTempFile) -> Value {
    json!([{ "type": "proxywasm", "config": { "vm_config": { "path": module.path(), "fuel": 100_000, "memory_mib": 1 } } }])
}

fn setup_with_host(host: &ScriptedHost, module: &NamedTempFile) -> Value {
    json!({ "clusters": [cluster_config("app", &[host.addr])], "filters": wasm_filters(module), "proxy": { "upstream_protocol": "Http2" } })
}

#[tokio::test]
async fn a_filter_changes_pauses_and_responds_to_requests() {
    let module = compile_module(MODULE);
    let web = WebProxy::with_filters(wasm_filters(&module)).await;

    // The module pauses the request until its next tick, and adds a header in both directions.
    let reply = web.get("/", &[("do", "pause")]).await;
    assert_eq!(
        (&reply.json()["n"], reply.headers["n"].to_str().unwrap()),
        (&json!("V"), "11V")
    );

    // The module holds a body until its end, and puts its version in front of it.
    let long_body = "x".repeat(300_000);
    assert_eq!(
        send_http1(web.addr, "PUT", "/", &[], &long_body)
            .await
            .json()["body"],
        format!("V{long_body}")
    );

    // It cannot hold more than 8 MiB.
    assert_eq!(
        send_http1(web.addr, "PUT", "/", &[], &"x".repeat(9 << 20))
            .await
            .status,
        413
    );

    // The module responds itself.
    let reply = web.get("/", &[("do", "send")]).await;
    assert_eq!((reply.status, reply.text()), (403, "requests".to_owned()));
    web.expect_metric(&format!("wasm_requests{{plugin={:?}", module.path()), 4)
        .await;
}

#[tokio::test]
async fn a_failing_filter_fails_only_its_own_request() {
    let module = compile_module(MODULE);
    let mut host = ScriptedHost::start(10).await;
    let web = WebProxy::start(&setup_with_host(&host, &module));

    // Before each failure, leave a normal request waiting at the host. Its state is in the same
    // instance as that of the request which then traps, runs out of fuel or exceeds the memory.
    let mut pending_requests = Vec::new();
    for (action, message) in [
        ("trap", "unreachable"),
        ("loop", "fuel"),
        ("grow", "memory limit"),
    ] {
        pending_requests.push((
            tokio::spawn(send_http1(web.addr, "GET", "/", &[], "")),
            host.next_stream().await,
        ));
        let reply = web.get("/", &[("do", action)]).await;
        assert!(
            reply.status == 500 && reply.text().contains(message),
            "{}",
            reply.text()
        );
    }

    // The instance that reached its memory limit is replaced for new requests.
    pending_requests.push((
        tokio::spawn(send_http1(web.addr, "GET", "/", &[], "")),
        host.next_stream().await,
    ));

    // All waiting requests complete. The header `n` holds the module's two request counts and its
    // version: the first instance has counted three requests, none of them a failed one, and its
    // replacement has counted one.
    for ((reply, host_stream), expected) in pending_requests
        .into_iter()
        .zip(["33V", "33V", "33V", "11V"])
    {
        host_stream.respond_with_status(200);
        assert_eq!(reply.await.unwrap().headers["n"], expected);
    }

    web.expect_metric("downstream_wasm_failed_total", 3).await;
    // Undoing a callback does not repeat the effects of earlier ones.
    web.expect_metric(&format!("wasm_requests{{plugin={:?}", module.path()), 7)
        .await;
}

#[tokio::test]
async fn a_reload_replaces_the_module_for_new_requests_only() {
    let module = compile_module(MODULE);
    let mut host = ScriptedHost::start(10).await;
    let web = WebProxy::start(&setup_with_host(&host, &module));
    let mut connection = connect_h2(web.addr).await;
    let mut send_request = || {
        connection
            .send_request(hyper::Request::get("http://a/").body(()).unwrap(), true)
            .unwrap()
            .0
    };

    // Leave one request waiting at the host, while the module has version `V`.
    let old_response = send_request();
    let held_stream = host.next_stream().await;

    // A reload with an invalid module is rejected.
    std::fs::write(&module, b"broken").unwrap();
    assert!(web.mesh.reload().is_err());
    web.expect_metric("config_reload_failed_total", 1).await;

    // Reload with version `W` of the module.
    std::fs::write(
        &module,
        wat::parse_str(MODULE.replace("\"V\"", "\"W\"")).unwrap(),
    )
    .unwrap();
    web.reload(&setup_with_host(&host, &module));

    // The worker switches to the new configuration asynchronously.
    let new_version = loop {
        let response = send_request();
        host.next_stream().await.respond_with_status(200);
        let version = with_timeout(response).await.unwrap().headers()["n"].clone();
        if !version.as_bytes().ends_with(b"V") {
            break version;
        }
    };

    // The new instance has counted only its own request. The waiting one still uses version `V`.
    held_stream.respond_with_status(200);
    assert_eq!(new_version, "11W");
    assert!(
        with_timeout(old_response).await.unwrap().headers()["n"]
            .as_bytes()
            .ends_with(b"V")
    );
}

#[tokio::test]
async fn a_filter_sees_and_changes_the_attachments_of_dubbo() {
    let module = compile_module(MODULE);
    let (listener, addr) = bind_host().await;
    let web = WebProxy::start(
        &json!({ "clusters": [cluster_config("app", &[addr])], "filters": wasm_filters(&module) }),
    );

    // The module adds the attachment `n` to the request.
    let mut consumer = DubboPeer::connect(web.addr).await;
    consumer.send(&dubbo_request(1, b"argument")).await;
    let mut provider = DubboPeer::new(with_timeout(listener.accept()).await.unwrap().0);
    let (_, id, body) = provider.receive().await.unwrap();
    assert_eq!(
        RequestBody::new(2, &body).attachment("n").unwrap().unwrap(),
        "V"
    );

    // The Hessian body is the result "ok" and a map of attachments, to which the module adds `n`.
    provider
        .send(&dubbo_response(id, b"\x94\x02okH\x01a\x91\x01b\x01cZ"))
        .await;
    assert_eq!(
        consumer.receive().await.unwrap().2,
        b"\x94\x02okH\x01a\x91\x01b\x01c\x01n\x0311VZ"
    );

    // Add the attachment `do` = `s`, which makes the module respond itself. Byte 15 is the lowest
    // byte of the body's length.
    let mut rejected = dubbo_request(2, b"");
    rejected.splice(rejected.len() - 1.., *b"\x02do\x01sZ");
    rejected[15] += 5;
    consumer.send(&rejected).await;
    assert_eq!(
        consumer.receive_failure().await,
        (2, 80, "403|requests".to_owned())
    );
}

#[test]
fn check_reports_invalid_modules() {
    let valid = wat::parse_str(MODULE).unwrap();
    let modified_module = |from: &str, to: &str| compile_module(&MODULE.replace(from, to));

    // Each case is a broken module and a part of the error that the check must report.
    for (module, message) in [
        (
            temp_file(MODULE.as_bytes()),
            "not a binary WebAssembly module",
        ),
        (temp_file(&valid[..valid.len() / 2]), "truncated"),
        // The function bodies do not type-check.
        (
            modified_module("(i32.const 1024)", "(i64.const 0)"),
            "invalid module",
        ),
        // The ABI marker is missing, or an import is unknown.
        (
            modified_module("proxy_abi_version_0_2_1", "other"),
            "not a proxy-wasm module",
        ),
        (
            modified_module("proxy_define_metric", "system"),
            "imports env.system",
        ),
        // The initial memory of 100 pages exceeds the limit of 1 MiB.
        (
            modified_module("(export \"memory\") 1", "(export \"memory\") 100"),
            "does not start",
        ),
        // `proxy_on_configure` rejects the configuration, or never returns.
        (
            modified_module("(i32.eqz (local.get $bytes))", "(i32.const 0)"),
            "proxy_on_configure: it returned false",
        ),
        (
            modified_module(
                "(i32.eqz (local.get $bytes))",
                "(loop $forever (br $forever)) (i32.const 1)",
            ),
            "used up its fuel",
        ),
    ] {
        let errors = check_setup(&json!({ "filters": wasm_filters(&module) }))
            .unwrap_err()
            .to_string();
        assert!(errors.contains(message), "{errors}");
    }

    // An import that proxy-wasm defines but the proxy does not support causes only a warning.
    let module = modified_module("proxy_define_metric", "proxy_grpc_call");
    let warnings = check_setup(&json!({ "filters": wasm_filters(&module) })).unwrap();
    assert!(
        warnings.contains("proxy_grpc_call, which is not supported"),
        "{warnings}"
    );
}
