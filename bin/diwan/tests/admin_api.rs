//! The admin API matches its OpenAPI document, pages its lists and reports errors with a code.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use diwan_testkit::{Node, free_host, raw_http_request};
use serde_json::{Value, json};

use crate::support::{diwan, start_on_host_with};

const NAMES: [&str; 3] = ["item-a", "item-b", "item-c"];

/// Starts a node that has one object of each kind for each of [`NAMES`].
fn start_populated_node(root: &std::path::Path, keep_ended_ms: u64) -> Node {
    let mut program = diwan();
    program.env("DIWAN__SAGA__KEEP_ENDED_MS", keep_ended_ms.to_string());
    let node = start_on_host_with(program, &root.join("data"), &free_host(), &[]);
    node.wait_for_roles();

    let send = |request: String, body: Value| node.wait_for_ok(&request, &body.to_string());
    for (index, name) in (1..).zip(NAMES) {
        send(
            format!("PUT /config/v1/items/public/g/{name}"),
            json!({ "content": "x" }),
        );
        send(
            format!("PUT /config/v1/users/{name}"),
            json!({ "password": "12345678" }),
        );
        send(
            format!("PUT /job/v1/jobs/{name}"),
            json!({ "app": "a", "handler": "h" }),
        );
        send(format!("POST /job/v1/jobs/{name}/trigger"), json!({}));
        send(format!("PUT /mq/v1/topics/{name}"), json!({}));
        send(
            format!("PUT /quota/v1/rules/{name}"),
            json!({ "local": {} }),
        );
        let secret = "0123456789abcdef".repeat(2);
        send(
            "POST /registry/v1/keys".into(),
            json!({ "key": name, "secret": secret }),
        );

        let states = json!({ "Done": { "Type": "Succeed" } });
        let machine = json!({ "Name": name, "StartState": "Done", "States": states });
        send("POST /saga/v1/machines".into(), machine);
        let saga = json!({ "id": name, "machine": name, "wait_ms": 10_000 });
        send("POST /saga/v1/sagas".into(), saga);

        let span = json!([{
            "traceId": format!("{index:032x}"), "id": format!("{index:016x}"), "name": "pay",
            "timestamp": diwan_core_clock::unix_ms() * 1_000, "duration": 5,
            "localEndpoint": { "serviceName": "item-shop" },
        }]);
        let zipkin = format!("{}:9411", node.host);
        let json = "Content-Type: application/json\r\n";
        let sent = raw_http_request(&zipkin, "POST /api/v2/spans", json, &span.to_string());
        assert_eq!(sent.unwrap().0, 202);
    }

    node
}

/// Returns the entries of a list and its total. `key` is empty for a bare array or map.
fn fetch_list(node: &Node, path: &str, key: &str) -> (Vec<Value>, Option<u64>) {
    let mut stream = TcpStream::connect(&node.admin).unwrap();
    write!(
        stream,
        "GET {path} HTTP/1.0\r\nHost: {}\r\n\r\n",
        node.admin
    )
    .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    let (head, body) = response.split_once("\r\n\r\n").unwrap();

    let header = head
        .lines()
        .find_map(|line| line.strip_prefix("x-total-count: "));
    let header = header.map(|total| total.parse().unwrap());
    match serde_json::from_str(body).unwrap() {
        Value::Array(entries) => (entries, header),
        Value::Object(map) if key.is_empty() => {
            (map.keys().map(|key| json!(key)).collect(), header)
        }
        body => (
            body[key].as_array().expect(&response).clone(),
            body["total"].as_u64(),
        ),
    }
}

/// Returns the field that identifies an entry. Other fields may change between two requests.
fn entry_id(entry: &Value) -> &Value {
    let mut fields = ["name", "id", "trace"].iter();
    fields.find_map(|key| entry.get(key)).unwrap_or(entry)
}

#[test]
fn lists_are_filtered_paged_and_counted() {
    let root = tempfile::tempdir().unwrap();
    let node = start_populated_node(root.path(), 600_000);
    node.wait_for_json("/observe/v1/traces?service=item-shop", |traces| {
        traces.get(2).is_some()
    });

    for (path, key) in [
        ("/config/v1/items?contains=item-", "items"),
        ("/config/v1/users?contains=item-", "users"),
        ("/job/v1/jobs?contains=item-", "jobs"),
        ("/job/v1/runs?contains=item-", "runs"),
        ("/mq/v1/topics?contains=item-", "topics"),
        ("/observe/v1/traces?service=item-shop", ""),
        ("/quota/v1/rules?contains=item-", ""),
        ("/registry/v1/keys?contains=item-", "keys"),
        ("/saga/v1/machines?contains=item-", "machines"),
        ("/saga/v1/sagas?contains=item-", "sagas"),
    ] {
        check_paging(&node, path, key);
    }
}

#[test]
fn archived_sagas_are_filtered_paged_and_counted() {
    let root = tempfile::tempdir().unwrap();
    let node = start_populated_node(root.path(), 1);
    let path = "/saga/v1/sagas?ended=true&contains=item-";
    node.wait_for_json(path, |sagas| sagas["total"] == 3);
    check_paging(&node, path, "sagas");
}

/// Checks a list that has three matches.
fn check_paging(node: &Node, path: &str, key: &str) {
    let fetch_with = |parameters: &str| fetch_list(node, &format!("{path}{parameters}"), key);
    let (all, total) = fetch_with("");
    assert_eq!((all.len(), total), (3, Some(3)), "{path}");

    for (offset, entry) in all.iter().enumerate() {
        let (page, total) = fetch_with(&format!("&offset={offset}&limit=1&count=true"));
        assert_eq!((page.len(), total), (1, Some(3)), "{path} at {offset}");
        assert_eq!(entry_id(&page[0]), entry_id(entry), "{path} at {offset}");
    }

    assert_eq!(fetch_with("&offset=3"), (Vec::new(), Some(3)), "{path}");
    if path.ends_with('-') {
        let (matches, total) = fetch_with("b");
        assert_eq!((matches.len(), total), (1, Some(1)), "{path}");
    }
}

/// Checks the subset of JSON Schema that the document uses. Undeclared keys are an error.
fn conforms_to_schema(document: &Value, schema: &Value, value: &Value) -> bool {
    let check = |schema, value| conforms_to_schema(document, schema, value);
    if let Some(reference) = schema["$ref"].as_str() {
        return check(document.pointer(&reference[1..]).unwrap(), value);
    }
    if let Some(alternatives) = schema["anyOf"].as_array().or(schema["oneOf"].as_array()) {
        return alternatives.iter().any(|schema| check(schema, value));
    }

    let allows = |kind: &str| match &schema["type"] {
        Value::Array(kinds) => kinds.contains(&json!(kind)),
        other => other.is_null() || other == kind,
    };

    match value {
        Value::Null => allows("null"),
        Value::Bool(_) => allows("boolean"),
        Value::String(_) => allows("string"),
        Value::Number(number) => allows("number") || allows("integer") && !number.is_f64(),
        Value::Array(items) => {
            allows("array") && items.iter().all(|item| check(&schema["items"], item))
        }
        Value::Object(fields) => {
            let mut required = schema["required"].as_array().into_iter().flatten();
            allows("object")
                && required.all(|key| fields.contains_key(key.as_str().unwrap()))
                && fields
                    .iter()
                    .all(|(key, value)| match schema.get("properties") {
                        Some(declared) => declared.get(key).is_some_and(|item| check(item, value)),
                        None => check(&schema["additionalProperties"], value),
                    })
        }
    }
}

#[test]
fn responses_conform_to_the_served_document() {
    let root = tempfile::tempdir().unwrap();
    let node = start_populated_node(root.path(), 600_000);
    let document = node.get("/openapi.json");

    let mut successes = 0;
    for (pattern, methods) in document["paths"].as_object().unwrap() {
        let content = &methods["get"]["responses"]["200"]["content"];
        let Some(schema) = content["application/json"].get("schema") else {
            continue;
        };
        let segments = pattern.split('/').map(|segment| match segment {
            "{namespace}" if pattern.starts_with("/config") => "public",
            "{group}" if pattern.starts_with("/config") => "g",
            "{group}" if pattern.starts_with("/raft") => "config",
            "{id}" if pattern.starts_with("/observe") => "1",
            "{operation}" => "drawing",
            _ if segment.starts_with('{') => NAMES[0],
            _ => segment,
        });

        let path = segments.collect::<Vec<_>>().join("/");
        let (status, body) = node.try_request(&format!("GET {path}"), "").unwrap();
        if status != 200 && !pattern.contains("/v1/") {
            continue;
        }

        let body: Value = serde_json::from_str(&body).expect(&path);
        let error = &document["components"]["schemas"]["ApiError"];
        let schema = if status == 200 { schema } else { error };
        assert!(
            conforms_to_schema(&document, schema, &body),
            "{path}: {status} {body:#}"
        );
        successes += usize::from(status == 200);
    }

    assert!(successes >= 35, "only {successes} routes were checked");
}

#[test]
fn errors_have_a_code() {
    let root = tempfile::tempdir().unwrap();
    let node = start_populated_node(root.path(), 600_000);

    for (request, body, status, code) in [
        ("GET /config/v1/items/public/g/none", "", 404, "not_found"),
        ("GET /config/v1/items?offset=-1", "", 400, "invalid_request"),
        ("GET /job/v1/runs/first", "", 400, "invalid_request"),
        ("GET /registry/v1/instances", "", 400, "invalid_request"),
        (
            "GET /registry/v1/diff?one=a&other=b",
            "",
            502,
            "upstream_failed",
        ),
        ("PUT /mq/v1/topics/t", "{", 400, "invalid_request"),
        (
            "PUT /quota/v1/rules/n",
            "[{}, {}, {}]",
            400,
            "invalid_request",
        ),
        ("POST /saga/v1/machines", "{}", 409, "conflict"),
        ("POST /saga/v1/sagas", "{}", 422, "invalid_request"),
        ("POST /tx/v1/transactions/1/shrug", "", 404, "not_found"),
    ] {
        let (actual_status, error) = node.try_request(request, body).unwrap();
        let error: Value = serde_json::from_str(&error).expect(request);
        assert_eq!(
            (actual_status, &error["code"]),
            (status, &json!(code)),
            "{request}"
        );
        assert!(error["error"].is_string(), "{request}");
    }
}
