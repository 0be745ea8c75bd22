//! The console's files, its login, and the routes that span all roles.

use std::io::Read as _;

use serde_json::{Value, json};

use super::field_values;
use crate::access::client::{Client, Headers};
use crate::access::node::{ALL_LOGINS, JOB_TOKEN, LoginNode, PASSWORD, bearer_auth};
use crate::access::table::read_repository_file;

fn single_header(name: &'static str, value: &str) -> Headers {
    vec![(name, value.to_owned())]
}

#[tokio::test]
async fn files_are_compressed_and_revalidated_and_old_pages_redirect() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    let admin = Client::connect(&node.server.admin, None).await;

    check_static_files(&admin).await;

    // The login page uses the first supported language that the browser asks for.
    let console = node.connect("console.listen").await;
    for (languages, text) in [
        ("zh-CN,en;q=0.8", "密码"),
        ("de,en;q=0.9,zh;q=0.5", "Password"),
        ("", "Password"),
    ] {
        assert!(
            console
                .send(
                    "GET /login",
                    &single_header("accept-language", languages),
                    ""
                )
                .await
                .text()
                .contains(text),
            "{languages}"
        );
    }

    // The addresses of the third-party consoles redirect to the matching page.
    for (port, path, page) in [
        ("config.nacos", "/nacos/", "#/configs"),
        ("job.listen", "/xxl-job-admin/", "#/jobs"),
        ("observe.jaeger", "/", "#/traces"),
        ("observe.jaeger", "/search", "#/traces"),
        ("observe.jaeger", "/trace/abc123", "#/traces/abc123"),
        ("tx.http", "/", "#/transactions"),
        ("metrics.listen", "/", "#/metrics"),
        ("metrics.listen", "/graph", "#/metrics"),
    ] {
        let response = node
            .connect(port)
            .await
            .send(&format!("GET {path}"), &vec![], "")
            .await;
        let expected = format!("https://{}/{page}", node.address("console.listen"));
        assert_eq!(
            response
                .headers
                .get("location")
                .map(|location| location.to_str().unwrap()),
            Some(&*expected),
            "{port}{path}: {response:?}"
        );
    }
}

/// Checks that each file of the console is served plain, compressed and as "not modified", and
/// that no other file is served.
async fn check_static_files(admin: &Client) {
    let assets = std::fs::read_dir(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../console/build/assets"
    ));
    let assets = assets
        .into_iter()
        .flatten()
        .map(|file| format!("/assets/{}", file.unwrap().file_name().display()));
    for path in assets.chain(["/console.js", "/console.css"].map(str::to_owned)) {
        let request = format!("GET {path}");
        let expected = read_repository_file(&format!("console/build{path}"));
        let plain = admin
            .send(&request, &single_header("accept-encoding", "gzip;q=0"), "")
            .await;
        assert!(plain.text() == expected, "{path}");

        let compressed = admin
            .send(&request, &single_header("accept-encoding", "br, gzip"), "")
            .await;
        assert_eq!(compressed.headers["content-encoding"], "gzip");
        let mut text = String::new();
        flate2::read::GzDecoder::new(&*compressed.body)
            .read_to_string(&mut text)
            .unwrap();
        assert!(text == expected, "{path}");

        let validator = single_header(
            "if-none-match",
            compressed.headers["etag"].to_str().unwrap(),
        );
        assert_eq!(admin.send(&request, &validator, "").await.status, 304);
    }

    for path in ["/assets/none.js", "/assets/..%2Findex.html"] {
        assert_eq!(
            admin.send(&format!("GET {path}"), &vec![], "").await.status,
            404
        );
    }
}

#[tokio::test]
async fn the_overview_and_the_search_respect_permissions() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    node.publish("prod/g/Orders.yaml", "a");
    node.publish("secret/g/orders.yaml", "a");
    node.admin_request("PUT /config/v1/namespaces/hidden", &json!({}));
    node.admin_request(
        "PUT /job/v1/jobs/close-orders",
        &json!({ "app": "a", "handler": "h" }),
    );
    node.admin_request(
        "POST /job/v1/jobs/close-orders/trigger",
        &json!({ "wait_ms": 30_000 }),
    );
    node.admin_request(
        "POST /mq/v1/topics/orders/messages",
        &json!({ "body": "x", "key": "orders" }),
    );

    node.add_user("viewer", json!({ "role": "viewer" }), &[]);
    node.add_user(
        "limited",
        json!({ "role": "viewer", "namespaces": ["prod"] }),
        &[],
    );

    let console = node.connect("console.listen").await;
    let get = async |user: &str, path: &str| {
        console
            .send(
                &format!("GET {path}"),
                &bearer_auth(&node.log_in(user).await),
                "",
            )
            .await
            .json()
    };

    // A viewer without a namespace limit sees everything.
    let overview = get("viewer", "/overview").await;
    assert_eq!(
        field_values(&overview["failing_jobs"]["items"], "name"),
        json!(["close-orders"])
    );
    assert_eq!(
        (&overview["totals"]["configs"], &overview["warnings"]),
        (&json!(2), &json!([]))
    );
    assert_eq!(
        field_values(&overview["nodes"][0]["certificates"], "key"),
        json!(["console.certificate"])
    );

    // A limited viewer gets only the data that belongs to a namespace.
    let overview = get("limited", "/overview").await;
    assert_eq!(
        [
            &overview["failing_jobs"],
            &overview["nodes"],
            &overview["totals"]["topics"]
        ],
        [&Value::Null; 3]
    );
    assert_eq!(overview["totals"]["configs"], 1);

    let hits = get("viewer", "/search?q=orders").await["hits"].clone();
    assert_eq!(
        field_values(&hits, "kind"),
        json!(["message", "config", "config", "job", "topic"])
    );
    assert_eq!(
        field_values(&get("limited", "/search?q=orders").await["hits"], "id"),
        json!(["prod/g/Orders.yaml"])
    );
    assert_eq!(
        field_values(
            &get("limited", "/config/v1/namespaces").await["namespaces"],
            "id"
        ),
        json!(["prod"])
    );

    // A blank query is invalid, and characters of URL syntax are only search text.
    assert_eq!(
        get("viewer", "/search?q=+").await["reason"],
        "invalid_field"
    );
    assert_eq!(
        get("viewer", "/search?q=..%2F%3F%26").await["hits"],
        json!([])
    );
    assert!(
        node.server
            .cli_ok(&["search", hits[0]["id"].as_str().unwrap()])
            .contains("message")
    );

    check_settings_and_node_details(&node, &root.path().join("backup"));
}

/// Checks that the settings hide secrets, and that the node reports the time of its last backup.
fn check_settings_and_node_details(node: &LoginNode, backup: &std::path::Path) {
    let settings = node.server.get("/settings");
    assert!(!settings.to_string().contains(JOB_TOKEN));
    assert_eq!(
        field_values(
            &node.server.get("/settings?contains=job.login")["settings"],
            "value"
        ),
        json!(["true"])
    );

    let details = &node.server.get("/nodes")["nodes"][0];
    assert!(
        details["disk_bytes"].is_u64() && details["last_backup_ms"].is_null(),
        "{details}"
    );

    node.server.cli_ok(&["backup", backup.to_str().unwrap()]);
    node.server
        .wait_for_json("/nodes", |list| list["nodes"][0]["last_backup_ms"].is_u64());
}

#[tokio::test]
async fn users_can_change_passwords_and_the_last_admin_is_protected() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    node.add_user("ann", json!({ "role": "admin" }), &[]);
    node.add_user(
        "li",
        json!({ "role": "viewer", "namespaces": ["prod"] }),
        &[],
    );
    let console = node.connect("console.listen").await;
    let ann = bearer_auth(&node.log_in("ann").await);
    let li = bearer_auth(&node.log_in("li").await);

    // The only administrator can be neither demoted nor deleted.
    for request in ["PUT /config/v1/users/ann", "DELETE /config/v1/users/ann"] {
        assert_eq!(
            console
                .send(request, &ann, r#"{"role": "viewer"}"#)
                .await
                .json()["reason"],
            "last_admin"
        );
    }

    // A change through the console records the logged-in user as its author.
    console
        .send("PUT /config/v1/items/prod/g/a", &ann, r#"{"content": "x"}"#)
        .await;
    assert_eq!(
        node.server.get("/config/v1/items/prod/g/a")["live"]["about"]["author"],
        "ann"
    );

    let change = async |old: &str, new: &str| {
        console
            .send(
                "POST /password",
                &li,
                json!({ "old_password": old, "new_password": new }).to_string(),
            )
            .await
    };
    assert_eq!(
        change(PASSWORD, "short").await.json()["reason"],
        "weak_password"
    );
    assert_eq!(
        change("a guess", "long enough").await.json()["reason"],
        "wrong_password"
    );

    // A new password ends the old session. All three attempts are audited.
    assert_eq!(change(PASSWORD, "long-enough").await.status, 200);
    assert_eq!(console.send("GET /whoami", &li, "").await.status, 401);
    let login = console
        .send("POST /login", &vec![], "name=li&password=long-enough")
        .await;
    assert_eq!(login.headers["location"], "/");
    assert_eq!(
        field_values(
            &node.server.get("/audit?who=li&object=/password")["changes"],
            "outcome"
        ),
        json!([400, 400, 200])
    );
    // The admin port has no logged-in user whose password could be changed.
    assert_eq!(
        node.server.try_request("POST /password", "{}").unwrap().0,
        409
    );
}
