//! Tests of edits and of `lastRefTime`, in virtual time.

use diwan_service_registry::state::edit::{DISABLED, Edit, EditTarget, Parameter};
use diwan_service_registry::state::{Config, Control, RefTimeUnit, Registry, Setting, StartState};
use diwan_wire_registry::nodes::{Incarnation, NodeStatus, NodesMessage};
use diwan_wire_registry::{Scope, Version};

use crate::standalone::{CELL, RegistryHarness, service_name, strings};

#[test]
fn sofaregistry_subscribers_see_edits_and_no_unavailable_instances() {
    let mut harness = RegistryHarness::new();
    harness.publish(1, "a", "bolt://127.0.0.1:1?weight=100&x=1", 1);
    harness.publish(1, "b", "127.0.0.2:1?nacos.unhealthy", 1);
    harness.publish(1, "c", "127.0.0.3:1", 1);
    harness.subscribe(2, Scope::Global, CELL);

    let mut edit = |parameter: &str, state| {
        let target = EditTarget {
            address: "127.0.0.1:1".into(),
            cluster: String::new(),
        };
        let edit = Edit::from([(parameter.to_owned(), state)]);
        harness
            .registry
            .set_edit(&service_name("s"), target, edit, harness.now);
        harness.run(1_000).pop().unwrap().2
    };

    assert_eq!(
        edit("weight", Parameter::Value("5".into())),
        strings(&["bolt://127.0.0.1:1?x=1&weight=5", "127.0.0.3:1"])
    );
    assert_eq!(edit(DISABLED, Parameter::Flag), strings(&["127.0.0.3:1"]));

    for (offline, listed) in [(r#"["127.0.0.3"]"#, &[][..]), ("[]", &["127.0.0.3:1"])] {
        let setting = Setting {
            version: Version(2),
            value: Some(format!(r#"{{"clientOffAddress":{offline}}}"#).into()),
        };
        harness
            .registry
            .update_setting(Control::ClientsOff.name(), setting);
        assert_eq!(harness.run(1_000).pop().unwrap().2, strings(listed));
    }
}

#[test]
fn new_node_adopts_the_ref_time_unit_of_an_earlier_release() {
    let now = RegistryHarness::new().now;
    let start = StartState {
        node: "new".into(),
        epoch: 1,
        address: "new".into(),
        nodes: vec!["old".into()],
        recovered: Vec::new(),
        version: Version::NO_DATUM,
        ref_time_unit: RefTimeUnit::Millis,
    };
    let mut registry = Registry::start(Config::default(), start, now);
    assert_eq!(registry.ref_time(&service_name("s"), now), now.unix_ms);

    // The earlier release gave this version to its clients.
    let issued = Version::from_unix_ms(now.unix_ms + 500).next();
    let status = NodeStatus {
        life: Some(Incarnation {
            node: "old".into(),
            epoch: 1,
        }),
        unix_ms: now.unix_ms,
        version: issued.0,
        ..NodeStatus::default()
    };
    let message = NodesMessage {
        standing: Some(status),
        ..NodesMessage::default()
    };

    registry.handle_node_message(message, now);
    assert!(registry.ref_time(&service_name("s"), now) > issued.0.unsigned_abs());
    assert_eq!(registry.ref_time_unit(), RefTimeUnit::Versions);
}
