//! Regression tests for problems that users of other registries have reported. The test names cite
//! the upstream reports.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use diwan_service_registry::state::{
    Config, ConnectionId, Publication, RegistId, Registry, StartState, Subscription,
};
use diwan_wire_registry::nodes::{Digest, Incarnation, NodeStatus, NodesMessage};
use diwan_wire_registry::{DataBox, Scope, Version};

use crate::standalone::*;

fn test_publication(id: &str) -> Publication {
    Publication {
        service: service_name("s"),
        id: RegistId::new(id),
        data: vec![DataBox {
            data: Some(id.into()),
        }],
        cell: CELL.into(),
        version: 1,
        timestamp: 0,
    }
}

/// Returns a restarted node that has recovered two instances.
fn restarted_registry(harness: &RegistryHarness, nodes: &[&str]) -> Registry {
    let start = StartState {
        node: "one".into(),
        epoch: 2,
        address: String::new(),
        nodes: nodes.iter().map(ToString::to_string).collect(),
        recovered: vec![test_publication("a"), test_publication("b")],
        version: Version::NO_DATUM,
        ref_time_unit: Default::default(),
    };
    Registry::start(Config::default(), start, harness.now)
}

/// A restarted server must not push empty lists (nacos#10209, sofa-registry#325).
#[test]
fn nacos_10209_sofa_registry_325_no_empty_push_after_a_restart() {
    let mut harness = RegistryHarness::new();
    harness.registry = restarted_registry(&harness, &[]);
    for connection in 0..3 {
        harness.registry.add_connection(ConnectionId(connection));
    }
    // The subscriber reconnects before the publishers, and one publisher never returns.
    harness.subscribe(1, Scope::Global, CELL);
    assert_eq!(harness.run(20), [(0, 1, strings(&["a", "b"]))]);
    harness.publish(2, "a", "a", 1);
    assert_eq!(harness.run(29_900), []);
    assert_eq!(harness.run(200).last().unwrap().2, strings(&["a"]));
}

#[test]
fn removing_a_member_unlists_its_recovered_port() {
    let mut harness = RegistryHarness::new();
    harness.registry = restarted_registry(&harness, &[]);
    harness.registry.add_connection(ConnectionId(1));
    harness.subscribe(1, Scope::Global, CELL);
    assert_eq!(harness.run(1_000), [(0, 1, strings(&["a", "b"]))]);

    let is_port = |id: &RegistId| *id == RegistId::new("b");
    let former = ["other".to_owned()];
    let registry = &mut harness.registry;
    registry.remove_owned_by(&service_name("s"), &former, is_port, harness.now);
    assert_eq!(harness.run(1_000).last().unwrap().2, strings(&["a"]));
}

/// With other live nodes, a restarted node pushes nothing until it has synchronised with them.
#[test]
fn nacos_10209_no_push_before_the_first_synchronisation() {
    let mut harness = RegistryHarness::new();
    harness.registry = restarted_registry(&harness, &["one", "other"]);
    harness.registry.add_connection(ConnectionId(1));
    harness.subscribe(1, Scope::Global, CELL);
    assert_eq!(harness.run(1_000), []);

    // The other node is serving and has instances in a slot that is empty on this node.
    let life = Some(Incarnation {
        node: "other".into(),
        epoch: 1,
    });
    let digest = |sums: Vec<u64>| Digest {
        origin: life.clone(),
        age_ms: 0,
        numbers: vec![7; 256],
        sums,
    };
    let message_with = |sums: Vec<u64>| NodesMessage {
        standing: Some(NodeStatus {
            life: life.clone(),
            serving_ms: Some(1_000_000),
            unix_ms: 1_800_000_000_000,
            ..NodeStatus::default()
        }),
        up_to: 7,
        digests: vec![digest(sums)],
        ..NodesMessage::default()
    };

    let mut sums = vec![0; 256];
    sums[3] = 1;
    let response = harness
        .registry
        .handle_node_message(message_with(sums), harness.now);
    assert_eq!(response.wanted[0].slots, [3]);
    assert_eq!(harness.run(1_000), []);

    // Once the digests agree, the node has synchronised and pushes.
    let response = harness
        .registry
        .handle_node_message(message_with(vec![0; 256]), harness.now);
    assert_eq!(response.wanted, []);
    assert_eq!(harness.run(100).len(), 1);
}

/// Dead instances must not stay listed for 15 minutes or more (nacos#10934, nacos#10773).
#[test]
fn nacos_10934_10773_dead_instances_are_removed_after_the_grace_period() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.publish(2, "a", "a", 1);
    harness.publish(3, "b", "b", 1);
    harness.run(1_000);
    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    assert_eq!(harness.run(3_600_000), [(1_500, 1, strings(&["b"]))]);
}

/// A reconnecting client must not take its live service offline when its old connection closes late
/// (nacos#10975).
#[test]
fn nacos_10975_late_close_of_an_old_connection_keeps_the_instance() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.publish(2, "a", "a", 1);
    harness.run(1_000);
    harness.publish(3, "a", "a", 1);
    harness.run(40_000);
    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    assert_eq!(harness.run(10_000), []);
}

/// Pushes must not pile up for slow clients (nacos#10379) until memory runs out (nacos#11637).
#[test]
fn nacos_10379_11637_pushes_to_a_slow_client_are_bounded() {
    let mut harness = RegistryHarness::new();
    for service in 0..200 {
        let subscription = Subscription {
            service: service_name(&format!("s{service}")),
            id: RegistId::new(&service.to_string()),
            scope: Scope::Global,
            cell: CELL.into(),
        };
        let subscribed = harness
            .registry
            .subscribe(ConnectionId(1), subscription, harness.now);
        subscribed.unwrap();
    }

    let mut pushes_max = harness.registry.take_outgoing_pushes(harness.now).len();
    let mut pushes = 0;

    // All services change for ten seconds, and no push is acknowledged.
    for change in 0..100 {
        for service in 0..200 {
            let changed = Publication {
                service: service_name(&format!("s{service}")),
                version: change,
                timestamp: change,
                ..test_publication("p")
            };
            harness
                .registry
                .publish(ConnectionId(2), changed, harness.now)
                .unwrap();
        }

        harness.advance_clock(100);
        harness.registry.advance(harness.now);
        pushes += harness.registry.take_outgoing_pushes(harness.now).len();
        pushes_max = pushes_max.max(pushes);
    }

    // The number of pushes is bounded by the in-flight limit, which shrinks after each timeout.
    assert!(pushes_max <= 64 + 32 + 16, "{pushes_max}");
}

/// A full snapshot must not block heartbeats (nacos#7697), so it is built in parts.
#[test]
fn nacos_7697_snapshot_is_built_one_service_at_a_time() {
    let mut harness = RegistryHarness::new();
    for service in 0..50 {
        let changed = Publication {
            service: service_name(&format!("s{service}")),
            ..test_publication("p")
        };
        let published = harness
            .registry
            .publish(ConnectionId(1), changed, harness.now);
        published.unwrap();
    }

    let parts: Vec<usize> = (0..)
        .map_while(|part| harness.registry.service_snapshot(part))
        .map(|part| part.len())
        .collect();
    assert_eq!(parts, [1; 50]);
}

/// An acknowledged subscription must eventually receive its data (sofa-registry#36).
#[test]
fn sofa_registry_36_unacknowledged_pushes_are_retried() {
    let mut harness = RegistryHarness::new();
    harness.publish(2, "a", "a", 1);
    harness.subscribe(1, Scope::Global, CELL);

    let mut times = Vec::new();
    for _ in 0..12_000 {
        harness.registry.advance(harness.now);
        let pushed = harness.registry.take_outgoing_pushes(harness.now);
        times.extend(pushed.iter().map(|_| harness.now.monotonic));
        harness.advance_clock(1);
    }

    let waits: Vec<Duration> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(waits, [Duration::from_secs(3); 3]);
}
