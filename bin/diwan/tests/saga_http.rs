//! The requests that a saga sends to an HTTP participant.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use diwan::net::ServerTls;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::saga::{SagaNode, start_saga_node_with};
use crate::support::web;
use crate::tls::issue_certificates;

type Requests = Arc<Mutex<Vec<web::Request>>>;

fn run_saga(saga_node: &SagaNode, id: &str, params: &str) -> Value {
    let request = format!(r#"{{"id":"{id}","machine":"order","wait_ms":60000,"params":{params}}}"#);
    saga_node.wait_for_response("POST /saga/v1/sagas", &request, |code, saga| {
        code == 200 && saga["is_running"] == false
    })
}

fn service_task(service: &str, route: &str, input: Value) -> Value {
    json!({"Type": "ServiceTask", "ServiceName": service, "ServiceMethod": route, "Input": input})
}

#[test]
fn values_and_headers_arrive_unchanged_over_mutual_tls() {
    const RESPONSE: &str =
        r#"{"total":1234567890.12345678,"a":{"$ref":"x"},"b":{"$date":"today"},"$class":"c.D"}"#;

    let root = tempfile::tempdir().unwrap();
    issue_certificates(root.path(), "127.0.0.1", "1");
    let file = |name: &str| root.path().join(name);
    let tls = ServerTls::from_files(
        &file("127.0.0.1.pem"),
        &file("127.0.0.1.key"),
        Some(&file("ca.pem")),
    );

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let requests = Requests::default();
    let received = requests.clone();
    let address = runtime.block_on(web::start_server(Some(tls.unwrap()), move |request| {
        received.lock().push(request);
        async { Some((200, RESPONSE.to_owned())) }
    }));

    fs::write(
        file("headers"),
        "\u{feff}shop Authorization: Bearer a:b\r\nother X-Other: 1\r\n",
    )
    .unwrap();
    fs::set_permissions(file("headers"), fs::Permissions::from_mode(0o600)).unwrap();
    let settings = format!(
        "headers_file = {:?}\nparticipant_ca = {:?}\nparticipant_certificate = {:?}\nparticipant_key = {:?}\n\
         services = {{ shop = \"https://{address}/api\" }}\n",
        file("headers"),
        file("ca.pem"),
        file("client.pem"),
        file("client.key"),
    );
    let saga_node = start_saga_node_with(root.path(), &settings);

    // The first task builds its URL, body and headers from the parameters. The second one sends the
    // first one's response back, which shows whether it was preserved.
    let input = json!(["$.[account]", "$.[items]", {"amount": "$.[amount]"}]);
    let mut first = service_task("shop", "PUT /acct-{0}?item={1}", input);
    first["Extensions"] = json!({"headers": {"X-Tenant": "$.[tenant]", "X-Absent": "$.[absent]"}});
    first["Output"] = json!({"receipt": "$.#root"});
    first["Next"] = "Second".into();
    let states = json!({"First": first, "Second": service_task("shop", "/receipts", json!(["$.[receipt]"]))});
    saga_node.store_definition(&json!({"Name": "order", "StartState": "First", "States": states}));

    let saga = run_saga(
        &saga_node,
        "ä 1",
        r#"{"account":"a/b","items":[1,2],"amount":19.90,"tenant":"t1"}"#,
    );
    assert_eq!(saga["status"], "SU", "{saga}");
    assert_eq!(saga["variables"]["amount"], json!({"$decimal": "19.90"}));
    let [first, second] = std::mem::take(&mut *requests.lock()).try_into().unwrap();
    assert_eq!(first.uri(), "/api/acct-a%2Fb?item=1&item=2");
    assert_eq!(first.body(), r#"{"amount":19.90}"#);
    assert_eq!(second.body(), RESPONSE);

    let headers = first.headers();
    assert_eq!(headers["authorization"], "Bearer a:b");
    assert_eq!(headers["x-tenant"], "t1");
    assert_eq!(headers["diwan-saga-id"], "%C3%A4%201");
    assert!(!headers.contains_key("x-absent") && !headers.contains_key("x-other"));

    // A parameter cannot inject a header: the saga fails before any request is sent.
    let injected = run_saga(
        &saga_node,
        "2",
        r#"{"account":"a","tenant":"t\r\nX-Admin: 1"}"#,
    );
    assert_eq!(injected["status"], "FA", "{injected}");
    assert!(requests.lock().is_empty());
}

#[test]
fn each_operation_keeps_its_own_idempotency_key() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node_with(root.path(), "");

    // The first attempt is retried by its rule, and the second by recovery.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let requests = Requests::default();
    let received = requests.clone();
    let address = runtime.block_on(web::start_server(None, move |request| {
        let mut received = received.lock();
        received.push(request);
        let status = if received.len() <= 2 { 503 } else { 200 };
        let count = received.len();
        async move { Some((status, count.to_string())) }
    }));

    let mut pay = service_task(&format!("http://{address}"), "/pay", json!([]));
    pay["IsForUpdate"] = true.into();
    pay["Retry"] = json!([{"MaxAttempts": 1}]);
    pay["Output"] = json!({"count": "$.#root"});
    pay["Next"] = "Again".into();
    let again = json!({"Type": "Choice", "Choices": [{"Expression": "[count] < 4", "Next": "Pay"}], "Default": "Done"});
    let states = json!({"Pay": pay, "Again": again, "Done": {"Type": "Succeed"}});
    saga_node.store_definition(&json!({"Name": "order", "StartState": "Pay", "States": states}));

    run_saga(&saga_node, "1", "{}");
    saga_node.wait_for_response("GET /saga/v1/sagas/1", "", |_, saga| saga["status"] == "SU");
    run_saga(&saga_node, "2", "{}");

    let requests = requests.lock();
    let keys: Vec<_> = requests
        .iter()
        .map(|request| &request.headers()["idempotency-key"])
        .collect();
    let first_uses = keys
        .iter()
        .map(|key| keys.iter().position(|other| other == key).unwrap());
    assert_eq!(first_uses.collect::<Vec<_>>(), [0, 0, 0, 3, 4]);
}

#[test]
fn only_a_clear_response_decides_the_status_of_an_update() {
    let root = tempfile::tempdir().unwrap();
    let saga_node = start_saga_node_with(root.path(), "");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    // The participant responds with the status and body that the request contains.
    let address = runtime.block_on(web::start_server(None, |request| async move {
        serde_json::from_str::<(u16, String)>(request.body()).ok()
    }));

    // In release 0.2, the first rule did not apply to network failures.
    let mut pay = service_task(
        &format!("http://{address}"),
        "/pay",
        json!(["$.[response]"]),
    );
    pay["IsForUpdate"] = true.into();
    pay["Status"] = json!({"$Exception{java.lang.RuntimeException}": "FA", "#root != null": "SU"});
    let store = |pay: &Value| {
        saga_node.store_definition(
            &json!({"Name": "order", "StartState": "Pay", "States": {"Pay": pay}}),
        );
    };
    store(&pay);

    // The statuses are Seata's: succeeded (`SU`), failed (`FA`) and unknown (`UN`).
    for (name, response, status) in [
        ("text", json!([200, "ok"]), "SU"),
        ("bom", json!([200, "\u{feff}{}"]), "SU"),
        ("rejected", json!([422, ""]), "FA"),
        ("truncated", json!([200, "{\"ok\":tr"]), "UN"),
        ("page", json!([200, "<html>Log in</html>"]), "UN"),
        ("abandoned", json!([499, ""]), "UN"),
        ("gateway", json!([504, ""]), "UN"),
        ("closed", json!("no response"), "UN"),
    ] {
        let saga = run_saga(&saga_node, name, &json!({"response": response}).to_string());
        assert_eq!(saga["status"], status, "{saga}");
    }

    // A definition cannot set these headers.
    for (header, value) in [("idempotency-key", "1"), ("X-Key", "$Sequence.A|B")] {
        pay["Extensions"] = json!({"headers": {header: value}});
        store(&pay);
        let saga = run_saga(&saga_node, header, r#"{"response": [200, "ok"]}"#);
        assert!(
            saga.to_string().contains(&format!("header {header}: ")),
            "{saga}"
        );
    }
}
