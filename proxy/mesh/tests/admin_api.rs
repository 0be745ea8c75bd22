use diwan_testkit::{eventually_value_async, free_port};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::support::*;

async fn admin_request(port: u16, request: &str, body: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nhost: a\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + body).as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    (head[9..12].parse().unwrap(), body.to_owned())
}

#[tokio::test]
async fn admin_api_toggles_plugins_and_logging_as_in_mosn() {
    let port = free_port();
    let admin = free_port();
    // The plugin prints its handshake line and then sleeps.
    let plugin = r#"{"type": "plugin", "config": {"command": "sh",
        "args": ["-c", "echo '1|1|tcp|127.0.0.1:1|grpc'; exec sleep 60"]}}"#;
    let text = dubbo_configuration(port, &[], "", "")
        .replacen(
            r#""filter_chains""#,
            &format!(r#""stream_filters": [{plugin}], "filter_chains""#),
            1,
        )
        .replacen(
            r#"{"servers""#,
            &format!(
                r#"{{"admin": {{"address": {{"socket_address": {{"address": "127.0.0.1", "port_value": {admin}}}}}}}, "servers""#
            ),
            1,
        );

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("mosn.json");
    std::fs::write(&file, text).unwrap();
    let (mesh, diagnostics) = diwan_proxy_mesh::Mesh::start(file.to_str().unwrap()).unwrap();
    assert_eq!(diagnostics, []);

    // A plugin is initially enabled, but its process has not started.
    let plugin_status =
        async |name| admin_request(admin, &format!("GET /api/v1/plugin?status={name}"), "").await;
    let expected_line = |enable, on| (200, format!("name:sh,enable:{enable},on:{on}\n"));
    assert_eq!(plugin_status("all").await, expected_line(true, false));
    assert_eq!(plugin_status("nobody").await.0, 400);

    // Enabling the plugin starts its process, and disabling it stops it.
    let enabled = admin_request(admin, "GET /api/v1/plugin?enable=sh", "").await;
    assert_eq!(enabled, (200, "enable sh success\n".to_owned()));
    eventually_value_async(
        async || plugin_status("sh").await,
        |status| *status == expected_line(true, true),
    )
    .await;

    let disabled = admin_request(admin, "GET /api/v1/plugin?disable=sh", "").await;
    assert_eq!(disabled, (200, "disable sh success\n".to_owned()));
    assert_eq!(plugin_status("sh").await, expected_line(false, false));

    // Change the logging. An unknown level or log name is rejected.
    let level = mesh.log_level();
    for (page, body, code, expected_body) in [
        (
            "update_loglevel",
            r#"{"log_path":"stdout","log_level":"DEBUG"}"#,
            200,
            "update logger success\n",
        ),
        (
            "update_loglevel",
            r#"{"log_path":"stdout","log_level":"LOUD"}"#,
            400,
            r#"{ "error": "update logger failed" }"#,
        ),
        ("disable_log", "stdout", 200, "disable logger success\n"),
        (
            "disable_log",
            "other",
            400,
            r#"{ "error": "disable logger failed" }"#,
        ),
    ] {
        let response = admin_request(admin, &format!("POST /api/v1/{page}"), body).await;
        assert_eq!(response, (code, expected_body.to_owned()), "{page} {body}");
    }

    // Only the valid requests have taken effect.
    assert_eq!(
        (level.borrow().level, level.borrow().is_off),
        ("DEBUG", true)
    );
    let levels = admin_request(admin, "GET /api/v1/get_loglevel", "").await.1;
    assert_eq!(levels, r#"{"":"DEBUG","stdout":"DEBUG"}"#);
}
