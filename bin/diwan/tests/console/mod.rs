//! The routes of the admin API that the web console uses.

mod configs;
mod jobs;
mod messages;
mod pages;
mod services;
mod showcase;
mod traces;
mod traffic;
mod versions;

use diwan_testkit::{Node, free_host};
use serde_json::Value;

use crate::support::start_on_host;

/// A node with all roles whose logs have the newest version.
struct Fixture {
    node: Node,
    _root: tempfile::TempDir,
}

impl std::ops::Deref for Fixture {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.node
    }
}

impl Fixture {
    fn start() -> Self {
        let root = tempfile::tempdir().unwrap();
        let node = start_on_host(root.path(), &free_host(), &[]);
        node.wait_for_roles();
        node.wait_for_upgrade();
        Self { node, _root: root }
    }

    fn send(&self, request: &str, body: &Value) -> (u16, Value) {
        let body = match body {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let (status, response) = self.try_request(request, &body).expect(request);
        (status, serde_json::from_str(&response).expect(&response))
    }

    /// Sends a request that must succeed. A string is sent as it is, and null as no body.
    #[track_caller]
    fn send_ok(&self, request: &str, body: Value) -> Value {
        let (status, response) = self.send(request, &body);
        assert_eq!(status, 200, "{request}: {response}");
        response
    }

    /// Sends a request that must fail with `status` and `reason`, and returns the arguments.
    #[track_caller]
    fn assert_fails(&self, request: &str, body: Value, status: u16, reason: &str) -> Value {
        let (actual_status, response) = self.send(request, &body);
        assert_eq!(
            (actual_status, response["reason"].as_str()),
            (status, Some(reason)),
            "{request}: {response}"
        );
        response["args"].clone()
    }

    /// Returns one field of each entry of a list.
    #[track_caller]
    fn get_column(&self, path: &str, list: &str, field: &str) -> Value {
        field_values(
            &self.send_ok(&format!("GET {path}"), Value::Null)[list],
            field,
        )
    }
}

#[track_caller]
fn field_values(list: &Value, field: &str) -> Value {
    list.as_array()
        .unwrap()
        .iter()
        .map(|entry| entry[field].clone())
        .collect()
}
