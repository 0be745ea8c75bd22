//! Users, roles and permissions over Nacos' Open API, and credentials as parameters.

use diwan_core_auth::{Permission, UserChange};
use diwan_service_config::api::ChangeError;
use diwan_service_config::state::Command;
use serde_json::{Value, json};

use crate::cluster::{Cluster, ClusterOptions, Node, unrestricted_caller};

/// Starts a node whose administrator is `nacos` with the password `nacos`.
async fn start_cluster_with_admin() -> Cluster {
    let options = ClusterOptions {
        has_login: true,
        ..ClusterOptions::default()
    };
    let cluster = Cluster::with_options(1, options);
    let node = &cluster.nodes[0];

    let first_admin_request = node.request_text(
        "10.0.0.1",
        "POST",
        "/nacos/v1/auth/users/admin",
        &[],
        "password=mine",
    );
    assert_eq!(first_admin_request.await.0, 403);

    for (is_allowed, status) in [(false, 400), (true, 200)] {
        let user =
            json!({ "password": "nacos", "admin": true, "allow_short_password": is_allowed });
        let path = "/config/v1/users/nacos";
        let user = user.to_string();
        assert_eq!(
            node.request_text("10.0.0.1", "PUT", path, &[], &user)
                .await
                .0,
            status
        );
    }

    cluster
}

async fn log_in(node: &Node, name: &str, password: &str) -> String {
    let path = format!("/nacos/v1/auth/login?username={name}&password={password}");
    let login = node.request_json("POST", &path).await;
    login["accessToken"].as_str().unwrap_or_default().to_owned()
}

async fn send_with_token(node: &Node, token: &str, request: &str) -> (u16, Value) {
    let (method, route) = request.split_once(' ').unwrap();
    let path = format!("/nacos/{route}");
    let headers = [("accessToken", token)];
    let (status, body) = node
        .request_text("10.0.0.1", method, &path, &headers, "")
        .await;
    (status, serde_json::from_str(&body).unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn role_permissions_apply_until_the_member_or_permission_is_removed() {
    let mut cluster = start_cluster_with_admin().await;
    let admin = log_in(&cluster.nodes[0], "nacos", "nacos").await;

    // Each step is followed by the statuses of ann's publish in `dev` and in `prod`.
    for (request, status, expected) in [
        (
            "POST v1/auth/users?username=ann&password=a",
            200,
            [403, 403],
        ),
        (
            "POST v1/auth/users?username=ann&password=b",
            400,
            [403, 403],
        ),
        (
            "POST v1/auth/permissions?role=team&resource=dev:*:*&action=rw",
            400,
            [403, 403],
        ),
        (
            "POST v1/auth/roles?role=team&username=unknown",
            400,
            [403, 403],
        ),
        (
            "POST v1/auth/roles?role=ROLE_ADMIN&username=ann",
            400,
            [403, 403],
        ),
        ("POST v1/auth/roles?role=team&username=ann", 200, [403, 403]),
        (
            "POST v1/auth/permissions?role=team&resource=dev:*:*&action=rw",
            200,
            [200, 403],
        ),
        (
            "POST v3/auth/permission?role=team&resource=prod:*:*&action=r",
            200,
            [200, 403],
        ),
        (
            "POST v3/auth/permission?role=team&resource=prod:*:x&action=w",
            400,
            [200, 403],
        ),
        (
            "POST v3/auth/permission?role=team&resource=prod:g:config/x*&action=w",
            200,
            [200, 200],
        ),
        (
            "DELETE v3/auth/permission?role=team&resource=prod:g:config/x*&action=w",
            200,
            [200, 403],
        ),
        (
            "DELETE v3/auth/role?role=team&username=ann",
            200,
            [403, 403],
        ),
        ("POST v3/auth/role?role=team&username=ann", 200, [200, 403]),
        ("DELETE v1/auth/users?username=nacos", 400, [200, 403]),
        ("DELETE v3/auth/user?username=ann", 200, [403, 403]),
        ("POST v3/auth/user?username=ann&password=a", 200, [403, 403]),
        ("POST v3/auth/role?role=team&username=ann", 200, [200, 403]),
        (
            "DELETE v1/auth/permissions?role=team&resource=dev:*:*&action=rw",
            200,
            [403, 403],
        ),
    ] {
        assert_eq!(
            send_with_token(&cluster.nodes[0], &admin, request).await.0,
            status,
            "{request}"
        );
        // The change must also survive a restart.
        cluster.restart(0);

        for (tenant, expected) in ["dev", "prod"].into_iter().zip(expected) {
            let form =
                format!("tenant={tenant}&dataId=x&group=g&content=1&username=ann&password=a");
            let publish = cluster.nodes[0].request_text(
                "10.0.0.1",
                "POST",
                "/nacos/v1/cs/configs",
                &[],
                &form,
            );
            assert_eq!(publish.await.0, expected, "{tenant} after {request}");
        }
    }

    // The listing routes show the final state: `team` may only read `prod`, and ann is the author.
    let permission = json!({ "role": "team", "resource": "prod:*:*", "action": "r" });
    for (route, pointer, expected) in [
        (
            "v1/auth/users?search=blur&username=a*",
            "/pageItems",
            json!([{ "username": "ann" }]),
        ),
        ("v3/auth/user/search?username=co", "/data", json!(["nacos"])),
        (
            "v3/auth/role/list?username=nacos",
            "/data/pageItems/0/role",
            json!("ROLE_ADMIN"),
        ),
        ("v1/auth/roles/search?role=ea", "", json!(["team"])),
        (
            "v1/auth/permissions?search=accurate&role=team",
            "/pageItems",
            json!([permission]),
        ),
        (
            "v3/auth/permission?role=team&resource=prod:*:*&action=r",
            "/data",
            json!(true),
        ),
        (
            "v1/cs/configs?show=all&tenant=dev&dataId=x&group=g",
            "/createUser",
            json!("ann"),
        ),
    ] {
        let (_, response) =
            send_with_token(&cluster.nodes[0], &admin, &format!("GET {route}")).await;
        assert_eq!(response.pointer(pointer), Some(&expected), "{route}");
    }
}

#[tokio::test(start_paused = true)]
async fn users_change_only_their_own_password() {
    let cluster = start_cluster_with_admin().await;
    let node = &cluster.nodes[0];

    let admin = log_in(node, "nacos", "nacos").await;
    send_with_token(node, &admin, "POST v1/auth/users?username=ann&password=a").await;
    let ann = log_in(node, "ann", "a").await;

    for (caller, name, status) in [
        (&ann, "nacos", 403),
        (&ann, "ann", 200),
        (&admin, "nacos", 200),
    ] {
        let request = format!("PUT v1/auth/users?username={name}&newPassword=new");
        assert_eq!(send_with_token(node, caller, &request).await.0, status);
    }

    assert_eq!(log_in(node, "ann", "a").await, "");
    // The administrator has kept the role.
    for (password, status) in [("nacos", 403), ("new", 200)] {
        let path = format!("/nacos/v3/auth/role/list?username=nacos&password={password}");
        assert_eq!(
            node.request_text("10.0.0.1", "GET", &path, &[], "").await.0,
            status
        );
    }

    assert_eq!(
        node.request_json("POST", "/nacos/v3/auth/user/admin").await["code"],
        409
    );
}

#[tokio::test(start_paused = true)]
async fn roles_need_a_log_version_that_all_nodes_support() {
    let cluster = Cluster::new(1);
    let permission = Permission {
        resource: "*:*:*".to_owned(),
        action: "r".to_owned(),
    };
    let permit = Command::Users(UserChange::Permit("team".to_owned(), permission));
    let result = cluster.nodes[0]
        .configuration
        .apply_change(&unrestricted_caller(), permit)
        .await;
    assert_eq!(result, Err(ChangeError::NotUpgraded));
}

/// This test is here because only a cluster with a login has the newest log version.
#[tokio::test(start_paused = true)]
async fn the_history_lists_a_deletion_with_the_deleted_value() {
    let mut cluster = start_cluster_with_admin().await;
    let admin = log_in(&cluster.nodes[0], "nacos", "nacos").await;

    for (method, content) in [("POST", "a"), ("POST", "b"), ("DELETE", ""), ("POST", "c")] {
        let request = format!("{method} v1/cs/configs?dataId=x&group=g&content={content}");
        assert_eq!(
            send_with_token(&cluster.nodes[0], &admin, &request).await.0,
            200
        );
    }

    cluster.restart(0);
    let node = &cluster.nodes[0];
    let history = "GET v1/cs/history?dataId=x&group=g";

    let mut records = Vec::new();
    for record in send_with_token(node, &admin, history).await.1["pageItems"]
        .as_array()
        .unwrap()
    {
        let request = format!("{history}&nid={}", record["id"].as_str().unwrap());
        let record = send_with_token(node, &admin, &request).await.1;
        records.push([record["opType"].clone(), record["content"].clone()]);
    }

    assert_eq!(records, [["I", "c"], ["D", "b"], ["U", "a"], ["I", "a"]]);
}
