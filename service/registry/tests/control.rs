//! Tests of operator controls: stopping pushes, blacklists and disabled clients.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use diwan_service_registry::state::{BlackList, ConnectionId, Control, Setting};
use diwan_wire_registry::{Scope, Version};

use crate::standalone::{self, CELL};

/// A test registry whose clients have addresses and whose control settings can be changed.
struct ControlHarness {
    inner: standalone::RegistryHarness,
    settings: i64,
}

/// Returns the client address of connection N, which is 10.0.0.N.
fn client_address(connection: u64) -> SocketAddr {
    format!("10.0.0.{connection}:4000").parse().unwrap()
}

fn client_ips(connections: &[u64]) -> BTreeSet<IpAddr> {
    connections
        .iter()
        .map(|connection| client_address(*connection).ip())
        .collect()
}

impl ControlHarness {
    fn new() -> Self {
        let mut inner = standalone::RegistryHarness::new();
        for connection in 1..10 {
            inner
                .registry
                .connected_from(ConnectionId(connection), client_address(connection));
        }
        Self { inner, settings: 1 }
    }

    fn set_control(&mut self, control: Control, value: &str) {
        self.settings += 1;
        let setting = Setting {
            version: Version(self.settings),
            value: Some(value.into()),
        };
        self.inner.registry.update_setting(control.name(), setting);
    }

    fn publish(&mut self, connection: u64, id: &str, version: i64) {
        let data = format!("{id}{version}");
        self.inner.publish(connection, id, &data, version);
    }

    fn subscribe(&mut self, connection: u64) {
        self.inner.subscribe(connection, Scope::Global, CELL);
    }

    /// Advances the time while all clients acknowledge. Returns the connection and instance list of
    /// each push.
    fn run(&mut self, millis: u64) -> Vec<(u64, String)> {
        let pushes = self.inner.run(millis).into_iter();
        pushes
            .map(|(_, connection, list)| (connection, list.join(" ")))
            .collect()
    }
}

fn expected_pushes(pushes: &[(u64, &str)]) -> Vec<(u64, String)> {
    pushes
        .iter()
        .map(|(connection, data)| (*connection, (*data).to_owned()))
        .collect()
}

#[test]
fn resuming_pushes_sends_each_subscriber_the_latest_list_once() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.run(10);

    harness.set_control(Control::StopPush, "true");
    harness.run(10);
    assert_eq!(
        harness.inner.registry.stopped_pushes(),
        Some(&client_ips(&[]))
    );

    harness.subscribe(2);
    for version in 1..100 {
        harness.publish(3, "p", version);
        assert_eq!(harness.run(50), []);
    }
    harness.publish(4, "q", 1);

    // Registrations, grace periods and disconnects are processed as usual.
    harness
        .inner
        .registry
        .handle_disconnect(ConnectionId(4), harness.inner.now);
    assert_eq!(harness.run(10_000), []);

    harness.set_control(Control::StopPush, "false");
    assert_eq!(
        harness.run(5_000),
        expected_pushes(&[(1, "p99"), (2, "p99")])
    );
    assert_eq!(harness.inner.registry.stopped_pushes(), None);
}

#[test]
fn gray_open_addresses_receive_pushes_while_pushes_are_stopped() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.subscribe(2);
    harness.run(10);

    harness.set_control(Control::StopPush, "true");
    harness.publish(3, "p", 1);
    assert_eq!(harness.run(1_000), []);

    harness.set_control(Control::GrayOpen, r#"{"ips":["10.0.0.2"]}"#);
    assert_eq!(harness.run(1_000), expected_pushes(&[(2, "p1")]));
    harness.publish(3, "p", 2);
    assert_eq!(harness.run(1_000), expected_pushes(&[(2, "p2")]));

    // An invalid value changes nothing.
    harness.set_control(Control::GrayOpen, "nobody");
    harness.publish(3, "p", 3);
    assert_eq!(harness.run(1_000), expected_pushes(&[(2, "p3")]));

    harness.set_control(Control::GrayOpen, "");
    harness.publish(3, "p", 4);
    assert_eq!(harness.run(1_000), []);

    harness.set_control(Control::StopPush, "false");
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "p4"), (2, "p4")]));
}

#[test]
fn blacklisted_client_loses_its_registrations_and_cannot_publish() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.subscribe(2);
    harness.publish(2, "p", 1);
    harness.publish(3, "q", 1);
    harness.run(1_000);

    harness.set_control(
        Control::BlackList,
        r#"{"FORBIDDEN_PUB":{"IP_FULL":["10.0.0.2"]},"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["10.0.0.9"]}}"#,
    );
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "q1")]));

    // The publication is acknowledged but ignored. As in SOFARegistry, new subscriptions still
    // work.
    harness.publish(2, "p", 2);
    harness.subscribe(2);
    harness.subscribe(9);
    assert_eq!(harness.run(1_000), expected_pushes(&[(2, "q1"), (9, "q1")]));
    assert_eq!(harness.inner.registry.take_connections_to_close(), []);

    // A client that is removed from the list is disconnected, so that it registers again.
    harness.set_control(
        Control::BlackList,
        r#"{"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["10.0.0.9"]}}"#,
    );
    harness.run(10);
    assert_eq!(
        harness.inner.registry.take_connections_to_close(),
        [ConnectionId(2)]
    );
    harness.publish(2, "p", 2);
    assert_eq!(
        harness.run(1_000),
        expected_pushes(&[(1, "p2 q1"), (2, "p2 q1"), (9, "p2 q1")])
    );
}

#[test]
fn invalid_blacklists_are_rejected_with_a_specific_error() {
    for (text, expected) in [
        ("{}", None),
        (r#"{"FORBIDDEN_PUB":{}}"#, None),
        (
            r#"{"FORBIDDEN_PUB":{"IP_FULL":["10.0.0.x"]}}"#,
            Some("invalid IP address"),
        ),
        (
            r#"{"FORBIDDEN_PUB":{"IP_PREFIX":["10.0.0.1"]}}"#,
            Some("`IP_PREFIX`"),
        ),
        (r#"{"FORBIDDEN":{}}"#, Some("unknown field")),
        ("[", Some("EOF")),
    ] {
        let error = BlackList::parse(text).err().map(|error| error.to_string());
        let is_expected = match (&error, expected) {
            (None, None) => true,
            (Some(error), Some(expected)) => error.contains(expected),
            _ => false,
        };
        assert!(is_expected, "{text}: {error:?}");
    }
}

#[test]
fn disabled_clients_cannot_publish_until_they_are_enabled() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.publish(2, "p", 1);
    harness.publish(3, "q", 1);
    harness.run(1_000);

    harness.set_control(
        Control::ClientsOff,
        r#"{"clientOffAddress":["10.0.0.2","10.0.0.3"]}"#,
    );
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "")]));
    harness.publish(2, "p", 2);
    assert_eq!(harness.run(1_000), []);

    // The reduced client keeps its connection. The other is disconnected, so that it registers
    // again.
    harness.set_control(
        Control::ClientsOff,
        r#"{"clientOffAddress":[],"reduces":["10.0.0.3"]}"#,
    );
    assert_eq!(harness.run(1_000), []);
    assert_eq!(
        harness.inner.registry.take_connections_to_close(),
        [ConnectionId(2)]
    );
    harness.publish(2, "p", 2);
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "p2")]));
}

#[test]
fn one_time_client_actions_select_clients_by_address() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.publish(2, "p", 1);
    harness.run(1_000);

    harness
        .inner
        .registry
        .remove_instances_from(&client_ips(&[2]), harness.inner.now);
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "")]));
    harness.publish(2, "p", 1);
    assert_eq!(harness.run(1_000), expected_pushes(&[(1, "p1")]));

    harness
        .inner
        .registry
        .close_connections_from(&client_ips(&[2, 7]));
    assert_eq!(
        harness.inner.registry.take_connections_to_close(),
        [ConnectionId(2), ConnectionId(7)]
    );

    assert!(
        harness
            .inner
            .registry
            .clear_registrations_at(client_address(1), harness.inner.now)
    );
    assert!(
        !harness
            .inner
            .registry
            .clear_registrations_at(client_address(42), harness.inner.now)
    );
    harness.publish(2, "p", 3);
    assert_eq!(harness.run(1_000), []);
}

#[test]
fn publications_of_a_blacklisted_service_are_ignored() {
    let mut harness = ControlHarness::new();
    harness.subscribe(1);
    harness.publish(2, "a", 1);
    harness.publish(3, "b", 1);
    harness.run(1_000);

    harness.set_control(
        Control::Services,
        r#"["s#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP","other"]"#,
    );
    assert_eq!(harness.run(1_000), [(1, String::new())]);

    harness.publish(4, "c", 1);
    harness.set_control(Control::Services, "nonsense");
    assert_eq!(harness.run(1_000), []);

    harness.set_control(Control::Services, r#"["other"]"#);
    harness.run(10);
    // Only the clients whose publications were ignored are disconnected.
    assert_eq!(
        harness.inner.registry.take_connections_to_close(),
        [2, 3, 4].map(ConnectionId)
    );
    harness.publish(5, "a", 1);
    assert_eq!(harness.run(1_000), [(1, "a1".to_owned())]);
}
