//! A secret's value reaches only the clients that it lists, and is stored only encrypted.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use diwan_service_config::state::md5_of;
use serde_json::{Value, json};

use super::nacos_client::NacosClient;
use super::node::{ALL_LOGINS, LoginNode, apollo_signature, bearer_auth};
use super::run_cli;
use super::table::permission_rows;

const VALUE: &str = "correct-horse-battery";
const TEMPLATE: &str = "password: ${secret:db}\n";
const ITEM: &str = "/config/v1/items/prod/default/order.yaml";
const SECRET: &str = "PUT /config/v1/secrets/prod/db";

struct Fixture {
    node: LoginNode,
    key_file: PathBuf,
    root: tempfile::TempDir,
}

fn write_keys(file: &Path, digits: &[&str]) {
    let lines = digits.iter().map(|digit| digit.repeat(64) + "\r\n");
    let staged = file.with_extension("new");
    fs::write(
        &staged,
        format!("\u{feff}# keys\n{}", String::from_iter(lines)),
    )
    .unwrap();
    fs::set_permissions(&staged, fs::Permissions::from_mode(0o600)).unwrap();
    fs::rename(staged, file).unwrap();
}

fn content_with(value: &str) -> String {
    format!("password: {value}\n")
}

fn config_request() -> Value {
    json!({ "tenant": "prod", "group": "default", "dataId": "order.yaml" })
}

async fn listen_with(client: &NacosClient, content: &str) -> Value {
    let mut context = config_request();
    context["md5"] = md5_of(content).into();
    let request = json!({ "listen": true, "configListenContexts": [context] });
    client.call("ConfigBatchListenRequest", request).await["changedConfigs"].take()
}

impl Fixture {
    /// The user `order` and the Apollo application `prod` receive the secret, and `editor` does not.
    fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        let key_file = root.path().join("keys");
        write_keys(&key_file, &["1"]);
        let settings = format!("config.secret_key_file = {key_file:?}\n{ALL_LOGINS}");
        let node = LoginNode::start(root.path(), &settings, &[]);

        node.add_user("admin", json!({ "role": "admin" }), &[]);
        for name in ["order", "editor"] {
            node.add_user(name, json!({}), &["prod"]);
        }
        let put =
            "config secret put prod/db --users order --applications prod --configs default/order*";
        run_cli(
            &node.server.admin,
            &Vec::from_iter(put.split(' ')),
            &format!("{VALUE}\n"),
        );
        node.server
            .cli_ok(&["config", "namespace", "enable-secrets", "prod"]);
        node.publish("prod/default/order.yaml", TEMPLATE);
        Self {
            node,
            key_file,
            root,
        }
    }

    #[track_caller]
    fn assert_rejected(&self, request: &str, body: &Value, reason: &str) {
        let (status, response) = self.node.server.http(request, &body.to_string());
        assert!(
            status >= 400 && response.contains(reason),
            "{request}: {response}"
        );
    }

    async fn read_as(&self, user: &str) -> Value {
        let client = NacosClient::connect(&self.node, user).await;
        client.call("ConfigQueryRequest", config_request()).await
    }
}

fn assert_no_file_has(directory: &Path, text: &str) {
    for path in fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
    {
        if path.is_dir() {
            assert_no_file_has(&path, text);
        } else if let Ok(bytes) = fs::read(&path) {
            assert!(!String::from_utf8_lossy(&bytes).contains(text), "{path:?}");
        }
    }
}

#[tokio::test]
async fn no_route_shows_a_value_or_its_digest_to_another_account() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let order = NacosClient::connect(node, "order").await;
    let content = content_with(VALUE);
    assert_eq!(listen_with(&order, &content).await, json!([]));
    assert_eq!(
        order.call("ConfigQueryRequest", config_request()).await["content"],
        content
    );

    // An administrator may use every route, but is not listed.
    let admin = bearer_auth(&node.log_in("admin").await);
    let mut placeholder_count = 0;
    for row in permission_rows() {
        let is_config_read = |(methods, path): &(Vec<&str>, &str)| {
            methods.contains(&"GET") && (path.contains("/cs/") || path.starts_with("/config/v1/"))
        };
        let Some((_, path)) = row.route().filter(is_config_read) else {
            continue;
        };

        let path = path
            .replace("{namespace}/{group}/{data_id}", "prod/default/order.yaml")
            .replace("{namespace}", "prod")
            .replace("{number}", "1")
            .replace(['{', '}'], "");
        let separator = if path.contains('?') { '&' } else { '?' };
        let request = format!(
            "GET {path}{separator}namespaceId=prod&group=default&groupName=default&dataId=order.yaml&ip=10.0.0.1"
        );
        let response = node
            .connect(&row.port)
            .await
            .send(&request, &admin, "")
            .await
            .text();
        assert!(
            !response.contains(VALUE) && !response.contains(&md5_of(&content)),
            "{request}: {response}"
        );
        placeholder_count += usize::from(response.contains("${secret:db}"));
    }
    assert!(placeholder_count >= 4, "{placeholder_count}");
    assert_eq!(node.server.get(&format!("{ITEM}/watchers"))["current"], 1);

    // The response to a listener must not confirm a guess.
    let editor = NacosClient::connect(node, "editor").await;
    assert_eq!(
        listen_with(&editor, &content).await,
        listen_with(&editor, "wrong").await
    );
    assert_eq!(fixture.read_as("editor").await["errorCode"], 403);
    listen_with(&editor, &content).await;
    assert_eq!(node.server.get(&format!("{ITEM}/watchers"))["current"], 1);

    assert_no_file_has(fixture.root.path(), VALUE);
}

#[tokio::test]
async fn a_changed_value_reaches_the_listeners_of_nacos_and_apollo() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let mut order = NacosClient::connect(node, "order").await;
    listen_with(&order, &content_with(VALUE)).await;
    let revision = node.server.get(ITEM)["revision"].clone();

    node.admin_request(SECRET, &json!({ "value": "second" }));
    order.next_push("ConfigChangeNotifyRequest").await;
    assert_eq!(
        listen_with(&order, &content_with(VALUE)).await[0]["dataId"],
        "order.yaml"
    );
    assert_eq!(
        fixture.read_as("order").await["content"],
        content_with("second")
    );

    let key = node.admin_request("PUT /config/v1/access-keys/prod", &json!({}));
    let apollo = node.connect("config.apollo").await;
    let read = async |path: &str| {
        let headers = apollo_signature("prod", key["secret"].as_str().unwrap(), path, 0);
        apollo.send(&format!("GET {path}"), &headers, "").await
    };
    let poll = format!(
        "/notifications/v2?appId=prod&cluster=default&notifications=\
         %5B%7B%22namespaceName%22:%22order.yaml%22,%22notificationId%22:{revision}%7D%5D"
    );
    assert_eq!(read(&poll).await.status, 200);
    let raw = "/configfiles/raw/prod/default/order.yaml";
    assert_eq!(read(raw).await.text(), content_with("second"));

    node.admin_request(SECRET, &json!({ "applications": [] }));
    assert_eq!(read(raw).await.status, 403);

    // A new user with the name of a deleted one inherits nothing.
    node.admin_request("DELETE /config/v1/users/order", &json!({}));
    node.add_user("order", json!({}), &["prod"]);
    assert_eq!(fixture.read_as("order").await["errorCode"], 403);
}

#[tokio::test]
async fn a_change_that_clients_could_not_use_is_rejected() {
    let fixture = Fixture::start();
    let put_item = format!("PUT {ITEM}");
    for (request, body, reason) in [
        (
            &*put_item,
            json!({ "content": "a: ${secret:other}" }),
            "does not exist",
        ),
        (
            &put_item,
            json!({ "content": "a: ${secret:db:default}" }),
            "invalid placeholder",
        ),
        (
            "PUT /config/v1/items/prod/default/mine.yaml",
            json!({ "content": TEMPLATE }),
            "not among",
        ),
        (
            SECRET,
            json!({ "value": "a #b" }),
            "would not be read unchanged",
        ),
        (SECRET, json!({ "configs": ["other"] }), "still uses"),
        (SECRET, json!({ "users": ["unknown"] }), "does not exist"),
        ("DELETE /config/v1/secrets/prod/db", json!({}), "still uses"),
        (
            "DELETE /config/v1/namespaces/prod/secrets",
            json!({}),
            "still uses",
        ),
    ] {
        fixture.assert_rejected(request, &body, reason);
    }

    let order = NacosClient::connect(&fixture.node, "order").await;
    for (data_id, value) in [("order.yaml", "an earlier value"), ("copy.yaml", VALUE)] {
        let mut write_back = config_request();
        write_back["dataId"] = data_id.into();
        write_back["content"] = content_with(value).into();
        let response = order.call("ConfigPublishRequest", write_back).await;
        let message = response["message"].as_str().unwrap_or_default();
        assert!(message.contains("in its place"), "{response}");
    }

    fixture.node.publish("prod/default/order.yaml", "a: 1");
    fixture
        .node
        .admin_request("DELETE /config/v1/secrets/prod/db", &json!({}));
    fixture.assert_rejected(
        &format!("POST {ITEM}/rollback"),
        &json!({}),
        "does not exist",
    );
}

#[tokio::test]
async fn a_key_rotates_and_a_node_without_it_serves_an_error() {
    let mut fixture = Fixture::start();
    let wait_for_key = |node: &LoginNode, has_key: bool| {
        node.server.wait_for_json("/config/v1/secrets", |list| {
            list["rows"][0]["has_key"] == has_key
        });
    };

    write_keys(&fixture.key_file, &["2"]);
    wait_for_key(&fixture.node, false);
    let response = fixture.read_as("order").await;
    assert!(
        response["errorCode"] == 500 && response["content"].is_null(),
        "{response}"
    );

    write_keys(&fixture.key_file, &["2", "1"]);
    let output = fixture.node.server.cli_ok(&["config", "secret", "rotate"]);
    assert!(output.contains("1 secret "), "{output}");

    write_keys(&fixture.key_file, &["2"]);
    fixture.node.server.kill();
    fixture.node.server.restart();
    fixture.node.wait_for_ready();
    assert_eq!(
        fixture.read_as("order").await["content"],
        content_with(VALUE)
    );
}

#[tokio::test]
async fn a_proposal_survives_the_change_of_a_secret() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    let version = &node.server.get(ITEM)["revision"];
    let editor = bearer_auth(&node.log_in("editor").await);
    let request = format!("PUT {ITEM}?propose=true&expected_version={version}");
    let body = json!({ "content": format!("{TEMPLATE}size: 5\n") }).to_string();
    let console = node.connect("console.listen").await;
    let proposed = console.send(&request, &editor, body).await.text();
    let id = &serde_json::from_str::<Value>(&proposed).unwrap()["revision"];

    node.admin_request(SECRET, &json!({ "value": "second" }));
    let reviewer = bearer_auth(&node.log_in("admin").await);
    let approval = format!("POST /config/v1/proposals/{id}/approve");
    assert_eq!(console.send(&approval, &reviewer, "").await.status, 200);
    let content = fixture.read_as("order").await["content"].take();
    assert_eq!(content, "password: second\nsize: 5\n");
}

#[tokio::test]
async fn the_credential_of_an_mcp_server_needs_a_writer_and_reaches_only_its_gateway() {
    let fixture = Fixture::start();
    let node = &fixture.node;
    node.admin_request(
        SECRET,
        &json!({ "configs": ["default/order*", "mcp-tools/*"] }),
    );
    node.add_user("app", json!({}), &[]);
    node.admin_request(
        "PUT /config/v1/users/app/grants/prod/*",
        &json!({ "register": true }),
    );

    for (user, expected_code) in [("app", 403), ("editor", 0)] {
        let release = json!({
            "namespaceId": "prod",
            "serverSpecification": { "name": "pay", "protocol": "stdio", "version": "1" },
            "toolSpecification": { "securitySchemes": [{ "defaultCredential": "${secret:db}" }] },
        });
        let client = NacosClient::connect(node, user).await;
        let response = client.call("ReleaseMcpServerRequest", release).await;
        assert_eq!(response["errorCode"], expected_code, "{response}");
    }

    let nacos = node.connect("config.nacos").await;
    for (user, expected) in [
        ("order", VALUE),
        ("editor", "${secret:db}"),
        ("app", "may not receive"),
    ] {
        let headers = bearer_auth(&node.log_in(user).await);
        let request = "GET /nacos/v3/admin/ai/mcp?namespaceId=prod&mcpName=pay";
        let response = nacos.send(request, &headers, "").await.text();
        assert!(response.contains(expected), "{user}: {response}");
    }
}
