//! A protected namespace changes only when a second user approves.

use serde_json::json;

use super::node::{ALL_LOGINS, LoginNode, bearer_auth};
use super::permissions::nacos_frame;
use super::table::permission_rows;
use crate::alerts::MockEndpoint;
use crate::support::write_files;

const ITEM: &str = "/config/v1/items/prod/g/d";

/// Starts a node whose protected namespace `prod` has a live, an earlier and a gray release.
fn start_protected(root: &std::path::Path) -> LoginNode {
    let node = LoginNode::start(root, ALL_LOGINS, &[]);
    node.add_user("admin", json!({ "role": "admin" }), &[]);
    for name in ["ann", "bob"] {
        node.add_user(name, json!({}), &["prod"]);
    }

    node.publish("dev/g/d", "from dev\n");
    node.publish("prod/g/d", "first\n");
    node.publish("prod/g/d", "second\n");
    let gray = json!({ "content": "gray\n", "audience": { "percent": 5 } });
    node.admin_request(&format!("PUT {ITEM}"), &gray);
    node.server
        .cli_ok(&["config", "namespace", "protect", "prod"]);
    node
}

#[tokio::test]
async fn no_route_or_protocol_changes_a_protected_namespace() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let token = node.log_in("admin").await;
    let admin = bearer_auth(&token);
    let before = node.server.get(ITEM);

    let source = json!({ "namespace": "dev", "group": "g", "data_id": "d" });
    for (request, body) in [
        (format!("PUT {ITEM}"), json!({ "content": "c" })),
        (
            format!("PUT {ITEM}-new?expected_version=0"),
            json!({ "content": "c" }),
        ),
        (format!("DELETE {ITEM}"), json!({})),
        (
            "PUT /config/v1/items/PROD/g/d".to_owned(),
            json!({ "content": "c" }),
        ),
        (format!("POST {ITEM}/rollback"), json!({})),
        (
            format!("POST {ITEM}/rollout"),
            json!({ "audience": { "percent": 99 } }),
        ),
        (format!("POST {ITEM}/promote"), json!({})),
        (format!("POST {ITEM}/halt"), json!({})),
        (
            "POST /config/v1/namespaces/prod/clone?policy=overwrite".to_owned(),
            json!({ "items": [source] }),
        ),
    ] {
        // Even the loopback port, which has every right, is rejected.
        let (status, response) = node.server.http(&request, &body.to_string());
        assert!(
            status == 409 && response.contains("approval_required"),
            "{request}: {response}"
        );
    }

    // Every route of Nacos that changes configurations gets a valid request for this one.
    let nacos = node.connect("config.nacos").await;
    let all_rows = permission_rows();
    let rows = all_rows.iter().filter(|row| row.permission == "write");
    let routes = rows.filter_map(|row| row.route());
    let mut rejections = 0;
    for (methods, path) in routes.filter(|(_, path)| path.contains("/cs/")) {
        let separator = if path.contains('?') { '&' } else { '?' };
        for method in methods {
            let request = format!(
                "{method} {path}{separator}namespaceId=prod&tenant=prod&group=g&groupName=g\
                 &dataId=d&content=c"
            );
            let response = nacos.send(&request, &admin, "").await;
            rejections += usize::from(response.text().contains("is protected"));
        }
    }
    assert!(rejections >= 6, "{rejections}");

    let grpc = node.connect("config.nacos + 1000").await;
    let headers = vec![("content-type", "application/grpc".to_owned())];
    let setup = Some(nacos_frame("ConnectionSetupRequest", None));
    let open = "POST /BiRequestStream/requestBiStream";
    let mut stream = grpc.open(open, &headers, setup).await;
    super::client::next_chunk(&mut stream).await;
    for class in ["ConfigPublishRequest", "ConfigRemoveRequest"] {
        let frame = nacos_frame(class, Some(&token));
        let response = grpc.send("POST /Request/request", &headers, frame).await;
        assert!(response.text().contains("is protected"), "{response:?}");
    }

    assert_eq!(node.server.get(ITEM), before);
    assert_eq!(
        node.server.get("/config/v1/items?namespace=prod")["total"],
        1
    );
}

#[test]
fn a_second_user_reviews_and_approves_a_proposal() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let live = || node.server.get(ITEM)["live"].clone();
    let file = root.path().join("value");
    std::fs::write(&file, "third\n").unwrap();

    let run = |user, command: &str, is_allowed, expected: &str| {
        let (code, output) = node.run_as(user, &format!("config {command}"));
        assert!(
            (code == 0) == is_allowed && output.contains(expected),
            "{command}: {output}"
        );
        output
    };
    let propose = |command: &str| {
        run("ann", &format!("{command} --propose"), true, "Proposed");
        node.server.get("/config/v1/proposals")["rows"][0]["id"].to_string()
    };

    let put = format!("put prod/g/d {}", file.display());
    run("ann", &put, false, "--propose");
    run(
        "admin",
        "clone dev/g/d --to prod --existing overwrite --dry-run",
        false,
        "--propose",
    );
    let publish = propose(&put);
    let promote = propose("rollout prod/g/d --all");
    std::fs::write(&file, "fourth\n").unwrap();
    let competing = propose(&put);
    assert_eq!(live()["content"], "second\n");

    let review = run("bob", &format!("proposal show {publish}"), true, "third");
    assert!(review.contains("second"), "{review}");
    let review = run(
        "bob",
        &format!("proposal show {promote}"),
        true,
        "gray release rollout",
    );
    assert!(review.contains("live release"), "{review}");

    // Neither the author nor the loopback port, which has no user, can approve.
    let approve = format!("proposal approve {publish}");
    run("ann", &approve, false, "another user");
    let request = format!("POST /config/v1/proposals/{publish}/approve");
    assert_eq!(node.server.http(&request, "").0, 409);

    run("bob", &approve, true, "Approved");
    assert_eq!(
        (&live()["content"], &live()["about"]["author"]),
        (&json!("third\n"), &json!("ann"))
    );
    run("bob", &approve, false, "already been decided");

    // The other proposal would now replace a value that its author has not seen.
    run(
        "bob",
        &format!("proposal approve {promote}"),
        false,
        "changed in the meantime",
    );
    run("bob", "proposal list", true, "outdated");
    run("ann", &format!("proposal show {competing}"), true, "fourth");
    run(
        "ann",
        &format!("proposal reject {competing}"),
        true,
        "Rejected",
    );
    run(
        "ann",
        &format!("proposal reject {promote}"),
        true,
        "Rejected",
    );
    assert_eq!(live()["content"], "third\n");

    node.server
        .cli_ok(&["config", "namespace", "unprotect", "prod"]);
    run("ann", "delete prod/g/d", true, "Deleted");
}

#[test]
fn a_directory_is_proposed_once_and_its_unchanged_files_need_no_approval() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let directory = root.path().join("files");
    write_files(
        &directory,
        &[
            ("config/prod/g/d", "second\n"),
            ("config/prod/g/new", "new\n"),
        ],
    );
    let apply = format!("apply {}", directory.display());
    let open_proposals = || node.server.get("/config/v1/proposals?open=true")["rows"].clone();

    let (code, output) = node.run_as("ann", &apply);
    assert!(code == 2 && output.contains("add --propose"), "{output}");

    write_files(&directory, &[("mq.json", r#"{"topics": [{"name": "t"}]}"#)]);
    for _ in 0..2 {
        let (code, output) = node.run_as("admin", &format!("{apply} --propose"));
        assert!(
            code == 0 && output.contains("Left out 1 change"),
            "{output}"
        );
        assert_eq!(open_proposals().as_array().unwrap().len(), 1);
    }
    assert_eq!(node.server.http("GET /mq/v1/topics/t", "").0, 404);

    let approve = format!("config proposal approve {}", open_proposals()[0]["id"]);
    assert_eq!(node.run_as("bob", &approve).0, 0);
    let (code, output) = node.run_as("admin", &apply);
    assert!(code == 0 && output.contains("Made 1 change."), "{output}");

    let files = directory.join("config/prod");
    let import = format!(
        "config import {} --namespace prod --existing overwrite",
        files.display()
    );
    let (code, output) = node.run_as("ann", &import);
    assert!(code == 0 && output.contains("Imported 0"), "{output}");

    write_files(&files, &[("g/new", "edited\n")]);
    assert_eq!(node.run_as("ann", &import).0, 1);
    let (code, output) = node.run_as("ann", &format!("{import} --propose"));
    assert!(
        code == 0 && output.contains("Proposed to import 1 configuration"),
        "{output}"
    );
    assert_eq!(open_proposals()[0]["name"], "prod/g/new");
    assert_eq!(
        node.server.get("/config/v1/items/prod/g/new")["live"]["content"],
        "new\n"
    );
}

#[test]
fn a_release_is_one_proposal_that_is_discussed_announced_and_approved_whole() {
    let root = tempfile::tempdir().unwrap();
    let node = start_protected(root.path());
    let hook = MockEndpoint::start();
    let receiver = json!({ "kind": "webhook", "url": format!("{}/hook", hook.url) });
    node.admin_request("PUT /metrics/v1/receivers/reviewers", &receiver);
    node.add_user("partial", json!({}), &[]);
    node.grant("partial", "prod/*", false);
    node.grant("partial", "prod/g", true);

    let directory = root.path().join("files");
    write_files(
        &directory,
        &[
            ("config/prod/g/d", "third\n"),
            ("config/prod/h/new", "new\n"),
        ],
    );
    for _ in 0..2 {
        let apply = format!(
            "apply {} --propose --reason Release-2.4",
            directory.display()
        );
        assert_eq!(node.run_as("ann", &apply).0, 0);
    }
    let list = node.server.get("/config/v1/proposals");
    assert_eq!(list["total"], 1);
    let id = &list["rows"][0]["id"];
    hook.wait_for_message("/hook", &format!("proposals/{id} Release-2.4"));

    for (user, command, is_allowed) in [
        ("partial", format!("approve {id}"), false),
        ("bob", format!("comment {id} Tested?"), true),
        ("ann", format!("comment {id} Yes."), true),
        ("bob", format!("approve {id} --comment Thanks"), true),
        ("ann", format!("comment {id} Late"), false),
    ] {
        let (code, output) = node.run_as(user, &format!("config proposal {command}"));
        assert_eq!(code == 0, is_allowed, "{user} {command}: {output}");
    }

    let (_, shown) = node.run_as("bob", &format!("config proposal show {id}"));
    assert!(
        shown.contains("Reason: Release-2.4\n\nbob: Tested?\n\nann: Yes.\n\nbob: Thanks"),
        "{shown}"
    );
    hook.wait_for_message("/hook", "bob approved a change of prod/g/d and 1 more");
    assert_eq!(
        node.server.get("/config/v1/items/prod/h/new")["live"]["content"],
        "new\n"
    );
}
