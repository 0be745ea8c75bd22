//! Lanes, drains and zones in the lists of SOFARegistry's subscribers.

use std::sync::Arc;

use diwan_core_rollout::Routing;
use diwan_service_registry::state::ConnectionId;
use diwan_service_role::ConnectionQuery;
use diwan_wire_registry::Scope;
use serde_json::{Value, json};

use crate::standalone::{CELL, RegistryHarness, pushed_version, service_name, strings};

const BASE: &str = "10.0.0.1:80?zone=east";
const GRAY: &str = "10.0.0.2:80?v=2";

fn set_rules(harness: &mut RegistryHarness, rules: Value) {
    let rules = Arc::new(serde_json::from_value(rules).unwrap());
    let registrations = harness.registry.registrations(&ConnectionQuery::default());
    let routing = Routing::derive(rules, 1, registrations, 0);
    harness.registry.set_routing(Arc::new(routing), harness.now);
}

fn gray_lane() -> Value {
    json!({ "lanes": [{ "lane": { "name": "gray", "members": ["v=2"] } }] })
}

/// Returns each connection that receives a push, with its list.
fn take_pushes(harness: &mut RegistryHarness) -> Vec<(u64, Vec<String>)> {
    let pushes = harness.run(1_000).into_iter();
    pushes
        .map(|(_, connection, list)| (connection, list))
        .collect()
}

#[test]
fn a_member_that_starts_is_never_pushed_to_the_base() {
    let mut harness = RegistryHarness::new();
    set_rules(&mut harness, gray_lane());
    harness.publish(1, "base", BASE, 1);
    harness.subscribe(2, Scope::Global, CELL);
    harness.subscribe(3, Scope::Global, CELL);
    take_pushes(&mut harness);
    let first_version = pushed_version(harness.sent.last().unwrap());

    // The second subscriber becomes a member through its own registration.
    harness.publish(2, "gray", GRAY, 1);
    let lane_list = strings(&["10.0.0.2:80?v=2&diwan.lane=gray"]);
    assert_eq!(
        take_pushes(&mut harness),
        [(2, lane_list), (3, strings(&[BASE]))]
    );
    assert!(pushed_version(harness.sent.last().unwrap()) > first_version);
}

#[test]
fn dubbo_providers_are_labelled_for_the_derived_rule() {
    let mut harness = RegistryHarness::new();
    set_rules(&mut harness, gray_lane());
    harness.publish(1, "a", "10.0.0.1:80?dubbo.metadata.revision=1", 1);
    harness.publish(2, "b", "10.0.0.2:80?dubbo.metadata.revision=2&v=2", 1);
    harness.subscribe(3, Scope::Global, CELL);

    let expected = [
        "10.0.0.1:80?dubbo.metadata.revision=1&diwan.lane=base",
        "10.0.0.2:80?dubbo.metadata.revision=2&v=2&diwan.lane=gray&weight=0",
    ];
    assert_eq!(
        take_pushes(&mut harness).pop(),
        Some((3, strings(&expected)))
    );

    // A consumer does not notice a key that is removed.
    set_rules(&mut harness, json!({}));
    let expected = [
        "10.0.0.1:80?dubbo.metadata.revision=1&diwan.lane=base&weight=100",
        "10.0.0.2:80?dubbo.metadata.revision=2&v=2&diwan.lane=base&weight=100",
    ];
    assert_eq!(
        take_pushes(&mut harness).pop(),
        Some((3, strings(&expected)))
    );
}

#[test]
fn an_instance_that_no_caller_gets_is_not_available() {
    let mut harness = RegistryHarness::new();
    set_rules(&mut harness, gray_lane());
    harness.publish(1, "gray", GRAY, 1);
    let count = |harness: &RegistryHarness| {
        harness
            .registry
            .available_instance_count(&service_name("s"))
    };
    assert_eq!(count(&harness), 1);

    harness.subscribe(3, Scope::Global, CELL);
    assert_eq!(count(&harness), 0);
    harness.publish(2, "base", BASE, 1);
    assert_eq!(count(&harness), 2);

    set_rules(&mut harness, json!({ "drains": [{ "host": "10.0.0.1" }] }));
    assert_eq!(count(&harness), 1);
}

#[test]
fn a_subscribers_cell_is_its_zone() {
    let mut harness = RegistryHarness::new();
    harness.publish(1, "east", BASE, 1);
    harness.publish(2, "other", GRAY, 1);
    harness.subscribe(3, Scope::Global, "east");
    take_pushes(&mut harness);

    set_rules(
        &mut harness,
        json!({ "zone_affinity": { "is_enabled": true, "share_percent_min": 50 } }),
    );
    assert_eq!(take_pushes(&mut harness).pop(), Some((3, strings(&[BASE]))));

    set_rules(&mut harness, json!({}));
    assert_eq!(
        take_pushes(&mut harness).pop(),
        Some((3, strings(&[BASE, GRAY])))
    );
}

#[test]
fn a_drained_instance_counts_the_subscribers_that_have_not_acknowledged() {
    let mut harness = RegistryHarness::new();
    harness.publish(1, "a", BASE, 1);
    harness.publish(2, "b", GRAY, 1);
    harness.subscribe(3, Scope::Global, CELL);
    take_pushes(&mut harness);

    let query = ConnectionQuery {
        hosts: Some(["10.0.0.1", "10.0.0.2"].map(String::from).into()),
        ..ConnectionQuery::default()
    };
    let report = |harness: &RegistryHarness| {
        let registrations = harness.registry.registrations(&query).into_iter();
        Vec::from_iter(registrations.map(|it| (it.pending, it.is_last)))
    };
    set_rules(&mut harness, json!({ "drains": [{ "host": "10.0.0.1" }] }));
    assert_eq!(report(&harness), [(1, false), (0, true)]);

    let push = harness
        .registry
        .take_outgoing_pushes(harness.now)
        .remove(0)
        .push;
    assert_eq!(report(&harness)[0], (1, false));
    harness
        .registry
        .acknowledge_push(ConnectionId(3), push, true, harness.now);
    assert_eq!(report(&harness)[0], (0, false));
}

#[test]
fn a_zone_whose_instances_have_no_weight_spills_over() {
    let idle = "10.0.0.1:80?zone=east&nacos.weight=0.0";
    let mut harness = RegistryHarness::new();
    set_rules(
        &mut harness,
        json!({ "zone_affinity": { "is_enabled": true } }),
    );
    harness.publish(1, "east", idle, 1);
    harness.publish(2, "other", GRAY, 1);
    harness.subscribe(3, Scope::Global, "east");

    assert_eq!(
        take_pushes(&mut harness).pop(),
        Some((3, strings(&[idle, GRAY])))
    );
}
