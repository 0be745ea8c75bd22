//! The catalog of services, and edits of instances.

use diwan_testkit::raw_http_request;
use serde_json::Value::Null;
use serde_json::json;

use super::{Fixture, field_values};

fn register_instance(node: &Fixture, parameters: &str) {
    let request = format!("POST /nacos/v1/ns/instance?port=80&{parameters}");
    let response = raw_http_request(
        &format!("{}:8848", node.host),
        &request,
        "Host: localhost\r\n",
        "",
    );
    assert_eq!(response.unwrap().0, 200, "{parameters}");
}

#[test]
fn services_are_listed_and_instances_are_edited() {
    let node = Fixture::start();
    register_instance(
        &node,
        "serviceName=Orders&ip=127.0.1.1&clusterName=east&metadata=zone%3Da",
    );
    register_instance(&node, "serviceName=Orders&ip=127.0.1.2");
    register_instance(
        &node,
        "serviceName=stock&ip=127.0.1.3&namespaceId=prod&groupName=g&enabled=false",
    );

    for (query, expected) in [
        ("contains=orders&ignore_case=true", json!(["Orders"])),
        ("namespace=prod&group=g", json!(["stock"])),
        ("unavailable=true", json!(["stock"])),
        ("sort=-instances&limit=1", json!(["Orders"])),
    ] {
        assert_eq!(
            node.get_column(&format!("/registry/v1/catalog?{query}"), "services", "name"),
            expected,
            "{query}"
        );
    }
    assert_eq!(
        node.get("/registry/v1/catalog?limit=0")["namespaces"],
        json!(["prod", "public"])
    );

    // Edits through the API and the CLI add up, and the metadata is merged with the instance's own.
    let edit = "PUT /registry/v1/endpoints?service=Orders&ip=127.0.1.1&port=80";
    let path = "/registry/v1/endpoints?service=Orders&contains=east";
    node.send_ok(
        edit,
        json!({ "enabled": false, "metadata": { "canary": "yes" } }),
    );
    node.cli_ok(&[
        "registry",
        "edit",
        "Orders",
        "127.0.1.1:80",
        "--weight",
        "0.5",
    ]);

    let edited = node.wait_for_json(path, |list| list["endpoints"][0]["weight"] == 0.5);
    assert_eq!(
        field_values(&edited["endpoints"], "enabled"),
        json!([false])
    );
    assert_eq!(
        edited["endpoints"][0]["metadata"],
        json!({ "canary": "yes", "zone": "a" })
    );
    assert_eq!(
        node.get_column(
            "/registry/v1/catalog?contains=Orders",
            "services",
            "healthy"
        ),
        json!([1])
    );

    // Nacos clients no longer receive the disabled instance.
    let nacos_instances = raw_http_request(
        &format!("{}:8848", node.host),
        "GET /nacos/v1/ns/instance/list?serviceName=Orders",
        "Host: localhost\r\n",
        "",
    )
    .unwrap()
    .1;
    assert!(
        nacos_instances.contains("127.0.1.2") && !nacos_instances.contains("127.0.1.1"),
        "{nacos_instances}"
    );

    // A reset removes all edits.
    node.send_ok(edit, json!({ "reset": true }));
    node.wait_for_json(path, |list| {
        list["endpoints"][0]["edited"] == false && list["endpoints"][0]["enabled"] == true
    });

    node.assert_fails(edit, json!({ "weight": -1 }), 400, "invalid_field");
    node.assert_fails(
        &edit.replace("=80", "=81"),
        json!({}),
        404,
        "object_not_found",
    );
    node.assert_fails(
        "GET /registry/v1/endpoints?service=none",
        Null,
        404,
        "object_not_found",
    );
    assert_eq!(
        node.assert_fails(
            "POST /registry/v1/call?service=Orders&method=m",
            Null,
            400,
            "invalid_field"
        )["field"],
        "service"
    );
}
