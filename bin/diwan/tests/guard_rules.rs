//! Tests of rule files, of cluster rules in the configuration store, and of the delivery of rules
//! to applications. `interop/sentinel/rules.py` repeats the last part with a real Java application.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use diwan_app_guard::{Call, Decision, Entry, Guard};
use diwan_testkit::{eventually, free_address};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::guard::TokenServer;

struct Fixture {
    server: TokenServer,
    root: TempDir,
}

impl Fixture {
    fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        let server = TokenServer::start(root.path());
        Self { server, root }
    }

    /// Runs a command whose last argument is a file with `content`.
    fn run_with_file(&self, command: &str, content: impl ToString) -> (i32, String, String) {
        let file = self.root.path().join("rules.json");
        fs::write(&file, content.to_string()).unwrap();
        let words = Vec::from_iter(command.split(' ').chain(file.to_str()));
        self.server.cli(&words)
    }

    fn run_with_file_ok(&self, command: &str, content: impl ToString) {
        let (code, _, error) = self.run_with_file(command, content);
        assert_eq!(code, 0, "{error}");
    }

    fn run_json(&self, command: &str) -> Value {
        let words = Vec::from_iter(command.split(' '));
        serde_json::from_str(&self.server.cli(&words).1).unwrap_or_default()
    }

    fn send_heartbeat(&self, java: &MockJavaApplication) {
        let port = java.address.port();
        let command = format!("registry/machine?app=shop&port={port}&v=1.8.9");
        assert!(self.server.send_command(&command).is_some());
    }

    /// Sends heartbeats until the application has `expected`, and the node has recorded that.
    #[track_caller]
    fn wait_for_delivery(&self, java: &MockJavaApplication, expected: Value) {
        let revision = self.run_json("quota get shop")["revision"].clone();
        eventually(&format!("the delivery of {expected}"), || {
            self.send_heartbeat(java);
            let listed = self.run_json("quota application list --json");
            java.rules() == expected && listed[0]["rules_revision"] == revision
        });
    }
}

/// While a [`MockJavaApplication`] has rules under this key, all its commands fail.
const BROKEN: &str = "broken";

/// A command centre with the commands of Sentinel's core, which lack parameter and gateway rules.
struct MockJavaApplication {
    address: SocketAddr,
    rules: Arc<Mutex<BTreeMap<String, Value>>>,
    _runtime: tokio::runtime::Runtime,
}

impl MockJavaApplication {
    fn start() -> Self {
        let rules = Arc::new(Mutex::new(BTreeMap::<String, Value>::new()));
        let shared = rules.clone();
        let handle = async move |uri: Uri, form: String| {
            let mut rules = shared.lock();
            let parameters = diwan_wire_nacos::Parameters::new(uri.query(), form.as_bytes());
            let kind = parameters.get("type").to_owned();
            match uri.path() {
                _ if rules.contains_key(BROKEN) => {
                    (StatusCode::INTERNAL_SERVER_ERROR, BROKEN.into())
                }
                "/getRules" => {
                    let list = rules.get(&kind).map(Value::to_string);
                    (StatusCode::OK, list.unwrap_or("[]".into()))
                }
                "/setRules" => {
                    let twice = format!("data={}", parameters.get("data"));
                    let data = diwan_wire_nacos::Parameters::new(Some(&twice), &[]);
                    rules.insert(kind, serde_json::from_str(data.get("data")).unwrap());
                    rules.retain(|_, list| *list != json!([]));
                    (StatusCode::OK, "success".into())
                }
                path => (StatusCode::BAD_REQUEST, format!("Unknown command `{path}`")),
            }
        };

        let runtime = tokio::runtime::Runtime::new().unwrap();
        let listener = runtime
            .block_on(tokio::net::TcpListener::bind("127.0.0.1:0"))
            .unwrap();
        let address = listener.local_addr().unwrap();
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(handle)).into_future());
        Self {
            address,
            rules,
            _runtime: runtime,
        }
    }

    fn rules(&self) -> Value {
        json!(*self.rules.lock())
    }

    /// Replaces all rules, as a restart or the application's own data source does.
    fn load(&self, rules: Value) {
        *self.rules.lock() = serde_json::from_value(rules).unwrap();
    }
}

fn flow_rules(count: u32) -> Value {
    json!([{"resource": "pay", "count": count}])
}

fn degrade_rules(count: u32) -> Value {
    json!([{"resource": "pay", "count": count, "timeWindow": 5}])
}

fn cluster_rule(flow_id: i64, count: u32) -> Value {
    json!({"resource": "pay", "count": count, "clusterMode": true,
        "clusterConfig": {"flowId": flow_id, "thresholdType": "1"}})
}

#[test]
fn a_plain_list_replaces_only_its_own_kind() {
    let node = Fixture::start();
    node.run_with_file_ok("guard rules put shop", format!("\u{feff}{}", flow_rules(5)));
    node.run_with_file_ok("guard rules put shop", degrade_rules(1));
    node.run_with_file_ok("guard rules put shop --kind gw-flow", flow_rules(7));
    let expected =
        json!({"flow": flow_rules(5), "degrade": degrade_rules(1), "gw-flow": flow_rules(7)});
    assert_eq!(node.run_json("guard rules get shop"), expected);
    node.run_with_file_ok("guard rules put shop", json!({"flow": flow_rules(6)}));
    assert_eq!(
        node.run_json("guard rules get shop"),
        json!({"flow": flow_rules(6)})
    );
}

#[test]
fn both_commands_name_unknown_fields_and_duplicate_flow_ids() {
    let node = Fixture::start();
    let mut misspelt = cluster_rule(1, 5);
    let mut noted = cluster_rule(1, 5);
    misspelt["cuont"] = misspelt["count"].take();
    noted["note"] = "x".into();
    let twice = json!([cluster_rule(1, 5), cluster_rule(1, 6)]);
    let check = "guard rules check";
    let put = "guard rules put shop";
    let quota = "quota put --namespace shop";

    for (commands, rules, code, expected) in [
        (&[check, put, quota][..], json!([misspelt]), 1, "\"cuont\""),
        (&[check, put, quota], json!([noted]), 0, "\"note\""),
        // An application may draw the tokens of two resources from one rule.
        (&[check, put], twice.clone(), 0, "also the flowId of rule 0"),
        (&[quota], twice, 1, "also the flowId of rule 0"),
        (&[quota], degrade_rules(1), 1, "degrade rules"),
        (
            &["quota put --namespace bank"],
            json!([cluster_rule(1, 5)]),
            1,
            "flowId 1 belongs to a flow rule of namespace shop",
        ),
    ] {
        for command in commands {
            let (actual, _, error) = node.run_with_file(command, &rules);
            let is_right = actual == code && error.contains(expected);
            assert!(is_right, "{command} {rules}: {actual} {error}");
        }
    }
}

#[test]
fn the_token_server_follows_the_configuration_store() {
    let root = tempfile::tempdir().unwrap();
    let server = TokenServer::start_with_store(root.path());
    let node = Fixture { server, root };
    let wait_for_limit = |limit: Value, data_id: Value| {
        eventually(&format!("a limit of {limit}"), || {
            let status = node.run_json("quota status --json");
            let rule = &status["limits"]["shop"]["resources"]["pay"][0];
            (&rule["limit"], &rule["dataId"]) == (&limit, &data_id) && rule["perClient"] != true
        });
    };

    // Only the group `SENTINEL_GROUP` supplies rules, so flow 2 stays unknown.
    let publish = "config put SENTINEL_GROUP/shop-flow-rules";
    node.run_with_file_ok(
        "config put OTHER/shop-flow-rules",
        json!([cluster_rule(2, 1)]),
    );
    for count in [5, 0] {
        node.run_with_file_ok(publish, json!([flow_rules(1)[0], cluster_rule(1, count)]));
        wait_for_limit(json!(f64::from(count)), json!("shop-flow-rules"));
    }

    eventually("the limit of 0 to block", || {
        node.server.request_token(1) == diwan_wire_sentinel::Status::Blocked
    });
    let other = node.server.request_token(2);
    assert_eq!(other, diwan_wire_sentinel::Status::NoRule);
    let listed = node
        .server
        .send_command("cluster/server/flowRules?namespace=shop");
    assert_eq!(listed, Some((200, json!([cluster_rule(1, 0)]).to_string())));

    // A rule that is set directly overrides the stored one with the same flow ID.
    let (code, _, warning) =
        node.run_with_file("quota put --namespace shop", json!([cluster_rule(1, 9)]));
    assert!(code == 0 && warning.contains("overrides"), "{warning}");
    wait_for_limit(json!(9.0), Value::Null);
    let status = node.server.cli(&["quota", "status"]).1;
    assert!(status.contains("duplicate flow flowId 1"), "{status}");

    // Removing the override restores the stored rule, and deleting that leaves no limit.
    node.run_with_file_ok("quota put --namespace shop", "[]");
    wait_for_limit(json!(0.0), json!("shop-flow-rules"));
    let delete = ["config", "delete", "SENTINEL_GROUP/shop-flow-rules"];
    assert_eq!(node.server.cli(&delete).0, 0);
    wait_for_limit(Value::Null, Value::Null);
}

#[test]
fn a_java_application_gets_its_rules_again_and_loses_removed_ones() {
    let node = Fixture::start();
    let java = MockJavaApplication::start();
    let shadow = json!({"resource": "pay", "count": 1, "shadow": true});
    let rules =
        json!({"flow": [flow_rules(5)[0], shadow], "degrade": degrade_rules(1), "param": []});
    node.run_with_file_ok("guard rules put shop", rules);
    let both = json!({"flow": flow_rules(5), "degrade": degrade_rules(1)});
    node.wait_for_delivery(&java, both.clone());
    java.load(json!({}));
    node.wait_for_delivery(&java, both);
    node.run_with_file_ok("guard rules put shop", json!({"flow": [shadow]}));
    node.wait_for_delivery(&java, json!({}));
}

/// The node has no record of a successful push to this instance, as after a change of the leader.
#[test]
fn rules_that_another_leader_pushed_are_removed() {
    let node = Fixture::start();
    let java = MockJavaApplication::start();
    // Earlier versions of the log do not date a change by the wall clock.
    node.server.wait_for_upgrade();
    java.load(json!({ BROKEN: [] }));
    node.send_heartbeat(&java);

    let rules = json!({"flow": flow_rules(5), "degrade": degrade_rules(1)});
    node.run_with_file_ok("guard rules put shop", rules);
    eventually("the push to fail", || {
        node.run_json("quota application list --json")[0]["rules_error"].is_string()
    });

    node.run_with_file_ok("guard rules put shop", "{}");
    java.load(json!({"flow": flow_rules(5), "degrade": degrade_rules(2)}));
    node.wait_for_delivery(&java, json!({"degrade": degrade_rules(2)}));
}

#[test]
fn rules_that_were_moved_to_another_source_are_kept() {
    let node = Fixture::start();
    let java = MockJavaApplication::start();
    node.run_with_file_ok("guard rules put shop", json!({"flow": flow_rules(5)}));
    node.run_with_file_ok("guard rules put shop", "{}");
    let changed_ms = node.run_json("quota get shop")["changed_ms"]
        .as_u64()
        .unwrap();
    eventually("the clock to advance", || {
        diwan_core_clock::unix_ms() > changed_ms
    });
    java.load(json!({"flow": flow_rules(5)}));
    node.wait_for_delivery(&java, json!({"flow": flow_rules(5)}));
    node.run_with_file_ok("guard rules put shop", degrade_rules(1));
    node.wait_for_delivery(
        &java,
        json!({"flow": flow_rules(5), "degrade": degrade_rules(1)}),
    );
}

#[test]
fn a_rejected_kind_is_reported_and_does_not_block_the_others() {
    let node = Fixture::start();
    let java = MockJavaApplication::start();
    let param = json!([{"resource": "pay", "count": 1, "paramIdx": 0}]);
    let system = json!([{"qps": 9}]);
    node.run_with_file_ok(
        "guard rules put shop",
        json!({"param": param, "system": system}),
    );

    node.send_heartbeat(&java);
    eventually("the rejection to be listed", || {
        let listed = node.server.cli(&["quota", "application", "list"]).1;
        listed.contains("param rules: the application does not support")
    });
    assert_eq!(java.rules(), json!({"system": system}));
}

#[test]
fn a_rust_application_loses_a_removed_kind() {
    let node = Fixture::start();
    node.run_with_file_ok("quota put --namespace shop", "[]");
    let guard = Guard::default();
    guard.connect(&node.server.commands, "shop").unwrap();
    let pay = guard.resource("pay");
    let passes = || {
        let now_ns = diwan_app_guard::now_ns();
        pay.check(&Call::default(), &mut Entry::default(), now_ns) == Decision::Pass
    };

    for removal in [&["guard", "rules", "rollback", "shop"][..], &[]] {
        let rules = json!({"flow": flow_rules(0), "gw-flow": flow_rules(1)});
        node.run_with_file_ok("guard rules put shop", rules);
        eventually("the rule to arrive", || !passes());
        match removal {
            [] => {
                node.run_with_file_ok("guard rules put shop", json!({"degrade": degrade_rules(1)}))
            }
            rollback => assert_eq!(node.server.cli(rollback).0, 0),
        }
        eventually("the rule to be removed", passes);
    }
}

#[test]
fn an_import_changes_nothing_unless_all_sources_agree() {
    let node = Fixture::start();
    let first = MockJavaApplication::start();
    let second = MockJavaApplication::start();
    let shadow = json!({"resource": "pay", "count": 1, "shadow": true});
    let stored = json!({"flow": [flow_rules(9)[0], shadow], "degrade": degrade_rules(1)});
    node.run_with_file_ok("guard rules put shop", &stored);
    first.load(json!({"flow": flow_rules(5)}));
    second.load(json!({"flow": flow_rules(6)}));

    let import = |options: &str| {
        let command = format!("guard rules import shop{options}");
        node.server.cli(&Vec::from_iter(command.split(' ')))
    };
    let from_first = format!(" --from {}", first.address);
    let closed_address = free_address();

    // None of these imports may change the stored rules: no source, an unreachable source, sources
    // that disagree, a missing `--overwrite`, and a dry run.
    for (options, code, expected) in [
        (String::new(), 1, "no instance"),
        (
            format!("{from_first} --overwrite --from {closed_address}"),
            1,
            &*closed_address,
        ),
        (
            format!("{from_first} --overwrite --from {}", second.address),
            1,
            "have different flow rules",
        ),
        (from_first.clone(), 1, "--overwrite"),
        (
            format!("{from_first} --overwrite --dry-run"),
            0,
            "flow rules: 1, different",
        ),
    ] {
        let (actual_code, out, error) = import(&options);
        let is_right = actual_code == code && format!("{out}{error}").contains(expected);
        assert!(is_right, "{options}: {actual_code} {out} {error}");
        assert_eq!(node.run_json("guard rules get shop"), stored);
    }

    // An import replaces the flow rules, but keeps the shadow rule and the other kinds.
    assert_eq!(import(&format!("{from_first} --overwrite")).0, 0);
    let expected = json!({"flow": [flow_rules(5)[0], shadow], "degrade": degrade_rules(1)});
    assert_eq!(node.run_json("guard rules get shop"), expected);
}

#[test]
fn adding_a_rule_never_removes_another() {
    let node = Fixture::start();
    node.server.wait_for_upgrade();
    let add = "guard rules add shop";
    let take_over = "guard rules add shop --take-over";
    let rule = |resource: &str| json!({"resource": resource, "count": 5});
    let assert_rejected = |command: &str, reason: &str| {
        let (code, _, error) = node.run_with_file(command, json!([rule("new")]));
        assert!(code == 1 && error.contains(reason), "{command}: {error}");
        assert_eq!(node.run_json("guard rules get shop"), Value::Null);
    };
    assert_rejected(add, "own flow rules are unknown");

    let java = MockJavaApplication::start();
    let other = MockJavaApplication::start();
    java.load(json!({"flow": [rule("own")]}));
    node.send_heartbeat(&java);
    assert_rejected(add, "from another source");
    node.send_heartbeat(&other);
    assert_rejected(take_over, "different flow rules");
    other.load(json!({BROKEN: []}));
    assert_rejected(take_over, "cannot read the flow rules");

    other.load(java.rules());
    node.run_with_file_ok(take_over, json!([rule("new")]));
    for _ in 0..2 {
        node.run_with_file_ok(
            add,
            json!({"flow": [rule("next")], "degrade": degrade_rules(1)}),
        );
    }
    let expected =
        json!({"flow": [rule("own"), rule("new"), rule("next")], "degrade": degrade_rules(1)});
    node.wait_for_delivery(&java, expected);
}

#[test]
fn replacing_an_applications_own_rules_names_them() {
    let node = Fixture::start();
    let java = MockJavaApplication::start();
    java.load(json!({"flow": [{"resource": "refund", "count": 2}]}));
    node.send_heartbeat(&java);

    let (code, _, warning) = node.run_with_file("guard rules put shop", flow_rules(5));
    assert!(code == 0 && warning.contains("refund"), "{warning}");
    node.wait_for_delivery(&java, json!({"flow": flow_rules(5)}));
}
