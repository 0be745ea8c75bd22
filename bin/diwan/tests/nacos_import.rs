//! Tests of import and export over Nacos' HTTP API.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use diwan_testkit::{Node, free_host};
use serde_json::Value;

use crate::support::start_on_host;

/// Sends a request to the Nacos port. Returns the status code and the body.
fn nacos_request(server: &Node, request: &str, body: &[u8]) -> (String, Vec<u8>) {
    let mut stream = TcpStream::connect((&*server.host, 8848)).unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nHost: node\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let end = response.windows(4).position(|four| four == b"\r\n\r\n");
    let status = String::from_utf8_lossy(&response[9..12]).into_owned();
    (status, response.split_off(end.unwrap() + 4))
}

fn multipart_form(fields: &[(&str, &str)], file: &[u8]) -> Vec<u8> {
    let part =
        |name: &str| format!("--b0undary\r\nContent-Disposition: form-data; name={name}\r\n\r\n");
    let fields = fields
        .iter()
        .map(|(name, value)| part(&format!("{name:?}")) + value + "\r\n");
    let head = fields.collect::<String>() + &part(r#""file"; filename="a.zip""#);
    [head.as_bytes(), file, b"\r\n--b0undary--\r\n"].concat()
}

#[test]
fn an_import_takes_its_namespace_and_policy_from_the_form() {
    let root = tempfile::tempdir().unwrap();
    let config = root.path().join("diwan.toml");
    std::fs::write(&config, "[config]\nlogin = true\n").unwrap();
    let arguments = ["--config", config.to_str().unwrap()];
    let server = start_on_host(root.path(), &free_host(), &arguments);
    server.wait_for_roles();

    server.wait_for_ok("PUT /config/v1/users/ann", r#"{"password":"a long one"}"#);
    server.wait_for_ok(
        "PUT /config/v1/users/ann/grants/team/*",
        r#"{"write":true}"#,
    );
    let put = |content: &str| {
        server.wait_for_ok(
            "PUT /config/v1/items/team/g/a",
            &format!(r#"{{"content":"{content}"}}"#),
        )
    };
    put("exported");

    let login = nacos_request(
        &server,
        "POST /nacos/v1/auth/login",
        b"username=ann&password=a+long+one",
    );
    let login: Value = serde_json::from_slice(&login.1).unwrap();
    let route = format!(
        "/nacos/v1/cs/configs?accessToken={}",
        login["accessToken"].as_str().unwrap()
    );

    // Export the namespace and then change the value, so that an import conflicts with it.
    let (_, file) = nacos_request(
        &server,
        &format!("GET {route}&exportV2=true&tenant=team"),
        b"",
    );
    put("changed");

    // Returns the HTTP status of the import, the code in its body, and the value afterwards.
    let import = |query: &str, fields: &[(&str, &str)]| {
        let (status, body) = nacos_request(
            &server,
            &format!("POST {route}&import=true{query}"),
            &multipart_form(fields, &file),
        );
        let value = nacos_request(
            &server,
            &format!("GET {route}&tenant=team&group=g&dataId=a"),
            b"",
        )
        .1;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        format!(
            "{status} {} {}",
            body["code"],
            String::from_utf8(value).unwrap()
        )
    };

    let team = |policy| [("namespace", "team"), ("policy", policy)];
    assert_eq!(import("", &team("ABORT")), "200 200 changed");
    assert_eq!(import("", &team("SKIP")), "200 200 changed");
    assert_eq!(import("", &team("MERGE")), "400 null changed");
    assert_eq!(import("", &team("OVERWRITE")), "200 200 exported");

    // The grant is checked for the namespace that is written or read.
    assert_eq!(
        import("&tenant=team", &[("namespace", "other")]),
        "403 null exported"
    );
    let export = format!("GET {route}&export=true&namespace=other&namespaceId=team");
    assert_eq!(nacos_request(&server, &export, b"").0, "403");
    let items = server.wait_for_ok("GET /config/v1/items", "");
    assert!(
        !items.contains("public/") && !items.contains("other/"),
        "{items}"
    );
}

#[test]
fn the_context_path_applies_to_routes_body_limits_and_the_audit_log() {
    let root = tempfile::tempdir().unwrap();
    let config = root.path().join("diwan.toml");
    std::fs::write(&config, "[config]\ncontext_path = \"/platform/nacos\"\n").unwrap();
    let arguments = ["--config", config.to_str().unwrap()];
    let server = start_on_host(root.path(), &free_host(), &arguments);
    server.wait_for_roles();

    let content = "x".repeat(3 << 20);
    let publish = "POST /platform/nacos/v1/cs/configs/?dataId=large&group=g";
    assert_eq!(
        nacos_request(&server, publish, format!("content={content}").as_bytes()).1,
        b"true"
    );

    for route in [
        "v1/cs/configs?dataId=large&group=g",
        "v1/ns/instance/list?serviceName=s",
    ] {
        assert_eq!(
            nacos_request(&server, &format!("GET /platform/nacos/{route}"), b"").0,
            "200"
        );
    }

    assert!(server.cli_ok(&["audit"]).contains("dataId=large"));
    assert_eq!(
        nacos_request(&server, publish, b"type=json&content=[").0,
        "400"
    );
    server.wait_for_log("rejected a publish: invalid json", 1);
}
