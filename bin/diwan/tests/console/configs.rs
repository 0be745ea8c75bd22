//! Namespaces, list filters, syntax checks, history, gray releases and transfers.

use diwan_testkit::raw_http_request;
use serde_json::Value::Null;
use serde_json::{Value, json};

use super::{Fixture, field_values};
use crate::access::client::Client;

fn publish_config(node: &Fixture, name: &str, body: Value) {
    node.send_ok(&format!("PUT /config/v1/items/{name}"), body);
}

fn live_content(node: &Fixture, name: &str) -> Value {
    node.get(&format!("/config/v1/items/{name}"))["live"]["content"].clone()
}

#[test]
fn namespaces_are_created_renamed_counted_and_deleted() {
    let node = Fixture::start();
    let put = "PUT /config/v1/namespaces/prod";
    let delete = "DELETE /config/v1/namespaces/prod";
    node.send_ok(put, json!({ "name": "Production", "create": true }));
    node.assert_fails(put, json!({ "create": true }), 409, "already_exists");
    node.cli_ok(&["config", "namespace", "put", "prod", "--name", "生产"]);

    // Publishing into a namespace creates it implicitly.
    publish_config(&node, "prod/g/a", json!({ "content": "1" }));
    publish_config(&node, "implicit/g/a", json!({ "content": "1" }));
    node.assert_fails(
        "PUT /config/v1/namespaces/implicit",
        json!({ "create": true }),
        409,
        "already_exists",
    );

    let list = node.get("/config/v1/namespaces");
    assert_eq!(
        field_values(&list["namespaces"], "name"),
        json!(["public", "implicit", "生产"])
    );
    assert_eq!(
        field_values(&list["namespaces"], "configs"),
        json!([0, 1, 1])
    );
    assert_eq!(node.get("/config/v1/items?namespace=public")["total"], 0);

    // Only an empty namespace can be deleted.
    assert_eq!(
        node.assert_fails(delete, Null, 409, "namespace_not_empty")["count"],
        "1"
    );

    node.send_ok("DELETE /config/v1/items/prod/g/a", Null);
    node.cli_ok(&["config", "namespace", "delete", "prod"]);
    node.assert_fails(delete, Null, 404, "object_not_found");
    // `public` is reserved, and an ID cannot contain a space.
    for id in ["public", "a%20b"] {
        node.assert_fails(
            &format!("PUT /config/v1/namespaces/{id}"),
            Null,
            400,
            "invalid_name",
        );
    }
}

#[test]
fn items_are_filtered_sorted_and_checked() {
    let node = Fixture::start();
    publish_config(
        &node,
        "prod/g/Db.yaml",
        json!({ "content": "Pool: 1", "type": "yaml", "author": "z" }),
    );
    publish_config(
        &node,
        "prod/h/app.json",
        json!({ "content": "{}", "type": "json", "application": "shop", "author": "a" }),
    );
    publish_config(
        &node,
        "test/g/db.yaml",
        json!({ "content": "a: 1", "type": "yaml", "author": "m", "audience": { "percent": 5 } }),
    );

    for (query, expected) in [
        ("contains=db", json!(["db.yaml"])),
        (
            "contains=db&ignore_case=true",
            json!(["Db.yaml", "db.yaml"]),
        ),
        ("namespace=prod&group=h", json!(["app.json"])),
        ("content=pool", json!([])),
        ("content=pool&ignore_case=true", json!(["Db.yaml"])),
        ("format=yaml&gray=true", json!(["db.yaml"])),
        ("application=shop", json!(["app.json"])),
        ("sort=author", json!(["app.json", "db.yaml", "Db.yaml"])),
        ("sort=-name&offset=1&limit=1", json!(["app.json"])),
    ] {
        assert_eq!(
            node.get_column(&format!("/config/v1/items?{query}"), "items", "data_id"),
            expected,
            "{query}"
        );
    }
    node.assert_fails("GET /config/v1/items?sort=size", Null, 400, "invalid_field");

    // The check route reports the line of a syntax error without storing anything.
    let invalid = json!({ "type": "json", "content": "{\n  \"a\": [1,\n}" });
    assert_eq!(
        node.send_ok("POST /config/v1/check", invalid.clone())["error"]["line"],
        3
    );
    assert_eq!(
        node.send_ok(
            "POST /config/v1/check",
            json!({ "type": "json", "content": "{}" })
        )["error"],
        Null
    );
    assert_eq!(node.send("POST /config/v1/check", &json!({})).0, 400);

    // Publishing fails for the same content, and for an MD5 that is not the current one.
    assert_eq!(
        node.assert_fails(
            "PUT /config/v1/items/prod/h/app.json",
            invalid,
            400,
            "syntax_error"
        )["line"],
        "3"
    );
    node.assert_fails(
        "PUT /config/v1/items/prod/h/app.json",
        json!({ "content": "x", "expected_md5": "" }),
        409,
        "edit_conflict",
    );

    // Checks are not audited. The three writes to `app.json` are, including the two that failed.
    assert_eq!(node.get("/audit?object=/config/v1/check")["total"], 0);
    assert_eq!(node.get("/audit?object=app.json")["total"], 3);
    assert_eq!(
        node.get("/audit?object=app.json&who=no-such-user")["total"],
        0
    );
    assert_eq!(node.get("/audit?object=app.json&to_ms=1")["total"], 0);
}

#[test]
fn any_release_can_be_read_and_restored() {
    let node = Fixture::start();
    for number in 1..=14 {
        publish_config(
            &node,
            "public/g/a",
            json!({ "content": format!("v{number}"), "author": format!("user{number}") }),
        );
    }

    // Releases are listed newest first, so offset 12 leaves the two oldest.
    let item = "/config/v1/items/public/g/a";
    let list = node.wait_for_json(&format!("{item}/releases?offset=12"), |list| {
        list["total"] == 14
    });
    assert_eq!(field_values(&list["releases"], "number"), json!([2, 1]));
    let archived = node.get(&format!("{item}/releases/2"));
    assert_eq!(
        (&archived["content"], &archived["about"]["author"]),
        (&json!("v2"), &json!("user2"))
    );

    node.assert_fails(
        &format!("GET {item}/releases/99"),
        Null,
        404,
        "object_not_found",
    );
    node.assert_fails(
        &format!("GET {item}/releases/last"),
        Null,
        400,
        "invalid_field",
    );

    // A rollback is conditional on the MD5 that the user saw.
    let rollback = format!("POST {item}/rollback");
    let md5 = node.get(item)["live"]["md5"].clone();
    node.send_ok(&rollback, json!({ "number": 13, "expected_md5": md5 }));
    assert_eq!(live_content(&node, "public/g/a"), "v13");
    // A second click must not undo the first.
    node.assert_fails(
        &rollback,
        json!({ "expected_md5": md5 }),
        409,
        "edit_conflict",
    );
    node.cli_ok(&["config", "rollback", "g/a", "--to", "1"]);
    assert_eq!(live_content(&node, "public/g/a"), "v1");
}

#[test]
fn a_gray_release_reports_its_clients() {
    let node = Fixture::start();
    let poll = |ip: &str| {
        raw_http_request(
            &format!("{}:8080", node.host),
            &format!("GET /configs/shop/default/app?ip={ip}"),
            "Host: localhost\r\n",
            "",
        )
        .unwrap()
    };

    // Three Apollo clients fetch the first release.
    publish_config(&node, "shop/default/app", json!({ "content": "a=1" }));
    for ip in ["127.0.1.1", "127.0.1.2", "127.0.1.3"] {
        assert_eq!(poll(ip).0, 200);
    }

    // A gray release targets two of them, but only one has fetched it so far.
    publish_config(
        &node,
        "shop/default/app",
        json!({ "content": "a=2", "audience": { "ips": ["127.0.1.1", "127.0.1.2"] } }),
    );
    poll("127.0.1.1");

    // The query asks which clients the audience `{"percent":100}` would select.
    let list =
        node.get("/config/v1/items/shop/default/app/watchers?audience=%7B%22percent%22:100%7D");
    assert_eq!(
        list["grays"],
        json!({ "rollout": { "clients": 2, "current": 1 } })
    );
    assert_eq!(
        (&list["current"], &list["selected"]),
        (&json!(2), &json!(3))
    );

    // The client that fetched the gray release has release 2.
    assert_eq!(
        node.get_column(
            "/config/v1/listeners?ip=127.0.1.1&contains=shop/",
            "items",
            "release"
        ),
        json!([2])
    );
    assert!(
        node.cli_ok(&["config", "watched", "127.0.1.3"])
            .contains("shop/default/app")
    );
    assert_eq!(node.send("GET /config/v1/listeners", &Null).0, 400);
}

#[test]
fn a_clone_follows_its_policy() {
    let node = Fixture::start();
    for (name, text) in [
        ("prod/g/new", "1"),
        ("prod/g/same", "2"),
        ("prod/g/other", "3"),
        ("test/g/same", "2"),
        ("test/g/other", "old"),
    ] {
        publish_config(&node, name, json!({ "content": text }));
    }

    let item = |id: &str| json!({ "namespace": "prod", "group": "g", "data_id": id });
    let request = |query: &str| format!("POST /config/v1/namespaces/test/clone?{query}");
    let clone = |query: &str| {
        node.send_ok(
            &request(query),
            json!({ "items": [item("new"), item("same"), item("other")] }),
        )
    };

    // One conflict aborts the whole clone.
    let aborted = clone("policy=abort");
    assert_eq!(
        field_values(&aborted["entries"], "status"),
        json!(["new", "same", "conflict"])
    );
    assert_eq!(
        (&aborted["aborted"], &aborted["written"]),
        (&json!(true), &json!(0))
    );

    // A dry run writes nothing, and `skip` writes only the new item.
    assert_eq!(clone("policy=overwrite&dry_run=true")["written"], 0);
    assert_eq!(
        field_values(&clone("policy=skip")["entries"], "written"),
        json!([true, false, false])
    );
    assert_eq!(live_content(&node, "test/g/other"), "old");

    // The CLI also aborts by default.
    assert_eq!(
        node.cli(&["config", "clone", "prod/g/other", "--to", "test"])
            .0,
        1
    );
    node.cli_ok(&[
        "config",
        "clone",
        "prod/g/other",
        "--to",
        "test",
        "--existing",
        "overwrite",
    ]);
    assert_eq!(live_content(&node, "test/g/other"), "3");

    // A duplicate or malformed target name is invalid, and prevents all writes.
    let renamed =
        |id: &str| json!({ "namespace": "prod", "group": "g", "data_id": "new", "to_data_id": id });
    let invalid = node.send_ok(
        &request(""),
        json!({ "items": [renamed("copy"), renamed("copy"), renamed("a b")] }),
    );
    assert_eq!(
        field_values(&invalid["entries"], "status"),
        json!(["new", "invalid", "invalid"])
    );
    assert_eq!(invalid["written"], 0);

    node.assert_fails(
        &request(""),
        json!({ "items": [item("none")] }),
        404,
        "object_not_found",
    );
    node.assert_fails(&request(""), json!({ "items": [] }), 400, "invalid_field");
}

#[tokio::test]
async fn an_export_can_be_imported() {
    let node = Fixture::start();
    for (name, text) in [
        ("prod/g/a", "1"),
        ("prod/g/b", "2"),
        ("prod/g/c", "3"),
        ("test/g/b", "old"),
    ] {
        publish_config(&node, name, json!({ "content": text }));
    }

    // Export two of the three items. In `test`, `a` is new and `b` has other content.
    let client = Client::connect(&node.admin, None).await;
    let file = client
        .send(
            "GET /config/v1/namespaces/prod/export?items=g/a,g/b",
            &vec![],
            "",
        )
        .await
        .body;
    let import = async |query: &str| {
        let request = format!("POST /config/v1/namespaces/test/import?{query}");
        client.send(&request, &vec![], file.clone()).await.json()
    };

    let preview = import("dry_run=true&policy=overwrite").await;
    assert_eq!(
        field_values(&preview["entries"], "status"),
        json!(["new", "conflict"])
    );
    assert_eq!(live_content(&node, "test/g/b"), "old");

    assert_eq!(import("policy=overwrite").await["written"], 2);
    assert_eq!(live_content(&node, "test/g/b"), "2");
    node.assert_fails(
        "POST /config/v1/namespaces/test/import",
        json!("not a zip file"),
        400,
        "invalid_field",
    );
}
