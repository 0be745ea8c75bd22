//! Tests of authentication, authorization and auditing. All roles share one user store and one
//! audit log.

mod ai_registry;
mod approvals;
mod audit;
mod bypasses;
pub mod client;
mod grants;
mod locks;
mod nacos_client;
pub mod node;
mod permissions;
mod queue_permissions;
mod rights;
mod secrets;
mod sessions;
mod starter;
pub(crate) mod table;

use std::fs;
use std::io::Write as _;
use std::process::Stdio;

use diwan_testkit::{Node, decode_output, free_address, raw_http_request};
use serde_json::{Value, json};

use crate::support::{diwan, start_node};

fn run_cli(admin: &str, arguments: &[&str], input: &str) -> String {
    let mut command = diwan();
    let command = command
        .args(arguments)
        .args(["--admin", admin])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped());
    let mut running = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = running.stdin.take().unwrap();
    stdin.write_all(input.as_bytes()).unwrap();
    drop(stdin);
    let (code, out, err) = decode_output(running.wait_with_output().unwrap());
    assert_eq!(code, 0, "{arguments:?}: {out}{err}");
    out
}

/// Sends a JSON request to `port`, and returns the status and the body of the response. An empty
/// `authorization` omits that header.
fn send_json(port: &str, request: &str, authorization: &str, body: &Value) -> (u16, String) {
    let user = match authorization {
        "" => String::new(),
        user => format!("Authorization: {user}\r\n"),
    };
    let headers = format!("Host: {port}\r\nContent-Type: application/json\r\n{user}");
    raw_http_request(port, request, &headers, &body.to_string()).unwrap()
}

fn rejected_login_count(node: &Node) -> u32 {
    let (_, metrics) = node.http("GET /metrics", "");
    let count = metrics
        .lines()
        .find_map(|line| line.strip_prefix("diwan_logins_refused_total "));
    count.unwrap().parse::<u32>().unwrap()
}

/// Publishes a configuration through the Nacos port, and checks that the audit log has this change
/// and the earlier requests of `ann` and `bob`.
fn check_audit_log(node: &Node, nacos: &str) {
    // The audit log does not record the content of a configuration.
    let publish = "POST /nacos/v1/cs/configs?accessToken=secret";
    let form = format!("Host: {nacos}\r\nContent-Type: application/x-www-form-urlencoded\r\n");
    let body = "dataId=shop.yaml&group=g&content=secret%3A%207";
    assert_eq!(
        raw_http_request(nacos, publish, &form, body).unwrap().0,
        200
    );

    let changes = run_cli(&node.admin, &["audit", "--json"], "");
    let changes: Value = serde_json::from_str(&changes).unwrap();
    let changes = changes["changes"].as_array().unwrap();

    let is_recorded = |what: &str, user: Option<&str>, outcome: u64| {
        changes.iter().any(|change| {
            let is_by_user = user.is_none_or(|user| change["who"] == user);
            change["what"] == what && change["outcome"] == outcome && is_by_user
        })
    };

    for (what, user, outcome) in [
        ("/saga/v1/machines", Some("bob"), 403),
        ("/saga/v1/machines", Some("ann"), 200),
        ("/job/v1/jobs/nightly/pause", Some("ann"), 404),
        ("/nacos/v1/cs/configs?group=g&dataId=shop.yaml", None, 200),
    ] {
        assert!(
            is_recorded(what, user, outcome),
            "{what} {user:?} {outcome}: {changes:?}"
        );
    }
    assert!(!format!("{changes:?}").contains("secret"));
}

#[test]
fn stored_users_can_use_role_ports_and_appear_in_the_audit_log() {
    let root = tempfile::tempdir().unwrap();
    let id = free_address();
    let [saga, tx, seata, job, apollo] = std::array::from_fn(|_| free_address());
    let nacos = free_address();
    let text = format!(
        "[saga]\nlisten = '{saga}'\nlogin = true\n[tx]\nlisten = '{seata}'\nhttp = '{tx}'\nlogin = true\n\
         [job]\nlisten = '{job}'\nlogin = true\n[config]\nnacos = '{nacos}'\napollo = '{apollo}'\n"
    );

    let config = root.path().join("node.toml");
    fs::write(&config, text).unwrap();
    let config = config.to_string_lossy();
    let arguments = ["--no-registry", "--peers", &id, "--config", &config];
    let node = start_node(root.path(), &id, &arguments);
    node.wait_for_ready();

    for role in [
        "saga/v1/sagas",
        "tx/v1/transactions",
        "job/v1/jobs",
        "config/v1/items",
    ] {
        node.wait_for_ok(&format!("GET /{role}"), "");
    }

    for (name, role) in [("ann", "operator"), ("bob", "viewer")] {
        let add = ["user", "add", name, "--role", role];
        run_cli(&node.admin, &add, "open sesame");
    }

    // Basic credentials of `ann:open sesame`, `bob:open sesame` and `bob:wrong`.
    let [ann, bob, wrong] = [
        "YW5uOm9wZW4gc2VzYW1l",
        "Ym9iOm9wZW4gc2VzYW1l",
        "Ym9iOndyb25n",
    ];
    let send = send_json;
    let basic = |user: &str| format!("Basic {user}");

    // Reading needs a valid login, and writing needs the operator role. The job does not exist, so
    // 404 shows that the request was authorized.
    let machine =
        json!({ "Name": "m", "StartState": "E", "States": { "E": { "Type": "Succeed" } } });
    let define = "POST /saga/v1/machines";
    for (port, read) in [(&saga, "GET /saga/v1/sagas"), (&job, "GET /job/v1/jobs")] {
        assert_eq!(send(port, read, "", &Value::Null).0, 401, "{read}");
        assert_eq!(
            send(port, read, &basic(wrong), &Value::Null).0,
            401,
            "{read}"
        );
        assert_eq!(send(port, read, &basic(bob), &Value::Null).0, 200, "{read}");
    }
    assert_eq!(send(&saga, define, &basic(bob), &machine).0, 403);
    assert_eq!(send(&saga, define, &basic(ann), &machine).0, 200);
    let pause = "POST /job/v1/jobs/nightly/pause";
    assert_eq!(send(&job, pause, &basic(bob), &json!({})).0, 403);
    assert_eq!(send(&job, pause, &basic(ann), &json!({})).0, 404);

    // The login route of Seata's console returns a token.
    let globals = "GET /api/v1/console/globalSession/query";
    assert_eq!(send(&tx, globals, "", &Value::Null).0, 401);
    let log_in = |password: &str| {
        let body = json!({ "username": "ann", "password": password });
        let (code, response) = send(&tx, "POST /api/v1/auth/login", "", &body);
        let response: Value = serde_json::from_str(&response).unwrap();
        (
            code,
            response["data"].as_str().unwrap_or_default().to_owned(),
        )
    };
    assert_eq!(log_in("wrong").0, 401);
    let (_, token) = log_in("open sesame");
    assert_eq!(send(&tx, globals, &token, &Value::Null).0, 200);

    // Actions in Seata's console are audited under the user's name.
    let stop = "PUT /api/v1/console/globalSession/stopGlobalSession?xid=7";
    send(&tx, stop, &token, &Value::Null);
    assert!(run_cli(&node.admin, &["audit", "xid=7"], "").contains("ann"));

    // Concurrent failed logins are counted, and do not lock out a user who is already logged in.
    let before = rejected_login_count(&node);
    std::thread::scope(|scope| {
        // Each login waits for those of the other threads, which must fit into the read timeout.
        for _ in 0..20 {
            scope.spawn(|| (0..5).for_each(|_| assert_eq!(log_in("guessed").0, 401)));
        }
        assert_eq!(send(&tx, globals, &token, &Value::Null).0, 200);
    });
    assert_eq!(rejected_login_count(&node) - before, 100);

    check_audit_log(&node, &nacos);

    // A removed user loses access immediately.
    run_cli(&node.admin, &["user", "remove", "ann"], "");
    assert_eq!(
        send(&saga, "GET /saga/v1/sagas", &basic(ann), &Value::Null).0,
        401
    );
    assert_eq!(send(&tx, globals, &token, &Value::Null).0, 401);
}
