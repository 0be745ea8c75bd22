//! MCP servers, agents and fuzzy watches, as an application with the least rights uses them.
//! `interop/check-nacos3` compares the responses with those of Nacos.

use serde_json::{Value, json};

use super::nacos_client::NacosClient;
use super::node::{ALL_LOGINS, LoginNode, bearer_auth};

/// Starts a node with the protected namespace `prod`, in which `app` may only register.
fn start_protected(root: &std::path::Path) -> LoginNode {
    let node = LoginNode::start(root, ALL_LOGINS, &[]);
    node.add_user("app", json!({}), &[]);
    node.add_user("admin", json!({ "role": "admin" }), &[]);
    node.admin_request(
        "PUT /config/v1/users/app/grants/prod/*",
        &json!({ "register": true }),
    );
    node.publish("prod/g/first", "a");
    node.admin_request("PUT /config/v1/namespaces/prod/protection", &json!({}));
    node
}

fn mcp_release(version: &str) -> Value {
    json!({
        "namespaceId": "prod",
        "serverSpecification": { "name": "weather", "protocol": "mcp-sse", "versionDetail": { "version": version } },
        "toolSpecification": { "tools": [{ "name": "forecast", "inputSchema": { "default": null } }] },
    })
}

#[tokio::test]
async fn replicas_that_start_together_create_one_server_in_a_protected_namespace() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let first = NacosClient::connect(&node, "app").await;
    let second = NacosClient::connect(&node, "app").await;

    let responses = tokio::join!(
        first.call("ReleaseMcpServerRequest", mcp_release("1")),
        second.call("ReleaseMcpServerRequest", mcp_release("1")),
    );
    let mut codes =
        [responses.0, responses.1].map(|response| response["errorCode"].as_u64().unwrap());
    codes.sort_unstable();
    assert_eq!(codes, [0, 409]);

    // A deregistration names no version, and must find the older one.
    let endpoint = |operation: &str, version: &str| json!({ "namespaceId": "prod", "mcpName": "weather", "address": "10.0.0.1", "port": 80, "type": operation, "version": version });
    first
        .call(
            "McpServerEndpointRequest",
            endpoint("registerEndpoint", "1"),
        )
        .await;
    second
        .call("ReleaseMcpServerRequest", mcp_release("2"))
        .await;
    let first_version = || {
        node.server
            .get("/config/v1/ai-services/prod/mcp/weather?version=1")
    };
    assert_eq!(first_version()["endpoints"], json!(["10.0.0.1:80"]));
    assert_eq!(first_version()["versions"], json!(["1", "2"]));
    first
        .call(
            "McpServerEndpointRequest",
            endpoint("deregisterEndpoint", ""),
        )
        .await;
    assert_eq!(first_version()["endpoints"], json!([]));
    assert_eq!(node.server.get("/config/v1/ai-services")["total"], 1);
}

#[tokio::test]
async fn an_existing_version_changes_only_with_an_approval() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let app = NacosClient::connect(&node, "app").await;
    app.call("ReleaseMcpServerRequest", mcp_release("1")).await;
    let card = json!({ "name": "Agent 1", "version": "1", "protocolVersion": "0.3", "preferredTransport": "JSONRPC", "url": "http://a" });
    app.call(
        "ReleaseAgentCardRequest",
        json!({ "namespaceId": "prod", "agentCard": card }),
    )
    .await;
    let before = node.server.get("/config/v1/items?namespace=prod");
    assert_eq!(before["total"], 6);

    let nacos = node.connect("config.nacos").await;
    let server = json!({ "name": "weather", "protocol": "stdio", "version": "1" });
    let body = format!("serverSpecification={server}&agentCard={card}");
    for user in ["app", "admin"] {
        let headers = bearer_auth(&node.log_in(user).await);
        for request in ["PUT mcp", "DELETE mcp", "PUT a2a", "DELETE a2a"] {
            let request = request.replace(' ', " /nacos/v3/admin/ai/")
                + "?namespaceId=prod&mcpName=weather&agentName=Agent%201";
            let response = nacos.send(&request, &headers, body.clone()).await;
            assert_eq!(response.status, 403, "{user}: {request}: {response:?}");
        }
    }
    assert_eq!(node.server.get("/config/v1/items?namespace=prod"), before);
}

#[tokio::test]
async fn a_version_that_returns_after_its_approved_deletion_has_only_its_new_address() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let app = NacosClient::connect(&node, "app").await;
    let release_at = async |port: &str| {
        let mut release = mcp_release("1");
        release["endpointSpecification"] =
            json!({ "type": "DIRECT", "data": { "address": "10.0.0.1", "port": port } });
        app.call("ReleaseMcpServerRequest", release).await
    };
    let path = "/config/v1/ai-services/prod/mcp/weather";

    release_at("80").await;
    let admin = bearer_auth(&node.log_in("admin").await);
    let console = node.connect("console.listen").await;
    let proposed = console
        .send(&format!("DELETE {path}?propose=true"), &admin, "")
        .await;
    let id = &serde_json::from_str::<Value>(&proposed.text()).unwrap()["revision"];
    node.add_user("reviewer", json!({}), &["prod"]);
    let reviewer = bearer_auth(&node.log_in("reviewer").await);
    let approval = format!("POST /config/v1/proposals/{id}/approve");
    assert_eq!(console.send(&approval, &reviewer, "").await.status, 200);

    release_at("81").await;
    assert_eq!(node.server.get(path)["endpoints"], json!(["10.0.0.1:81"]));
}

#[tokio::test]
async fn a_fuzzy_watch_reports_only_readable_names() {
    let root = tempfile::tempdir().unwrap();
    let node = LoginNode::start(root.path(), ALL_LOGINS, &[]);
    node.add_user("app", json!({}), &[]);
    node.grant("app", "prod/own", false);
    for name in ["prod/own/a", "prod/other/a", "dev/own/a"] {
        node.publish(name, "text");
    }

    let mut app = NacosClient::connect(&node, "app").await;
    let watch = json!({ "groupKeyPattern": "prod>>*>>a*", "watchType": "WATCH", "initializing": true, "receivedGroupKeys": ["a0+own+prod"] });
    app.call("ConfigFuzzyWatchRequest", watch).await;
    let removal = app.next_push("ChangeNotifyRequest").await;
    assert_eq!(
        [&removal["groupKey"], &removal["changeType"]],
        ["a0+own+prod", "DELETE_CONFIG"]
    );
    let contexts = app.next_push("SyncRequest").await["contexts"].take();
    assert_eq!(
        contexts,
        json!([{ "groupKey": "a+own+prod", "changedType": "ADD_CONFIG" }])
    );

    for name in ["prod/other/a2", "prod/own/b", "prod/own/a2"] {
        node.publish(name, "text");
    }
    assert_eq!(
        app.next_push("ChangeNotifyRequest").await["groupKey"],
        "a2+own+prod"
    );
}
