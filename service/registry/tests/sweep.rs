//! The removal of unused services.

use diwan_service_registry::state::{ConnectionId, RegistId, Subscription};
use diwan_wire_registry::Scope;

use crate::standalone::{CELL, RegistryHarness, service_name, strings};

#[test]
fn names_that_are_no_longer_used_do_not_accumulate() {
    let mut harness = RegistryHarness::new();
    harness.publish(1, "a", "10.0.0.1:80", 1);

    let connection = ConnectionId(2);
    let id = RegistId::new("subscriber");
    for number in 0..50_000 {
        let service = service_name(&format!("temporary-{number}"));
        let subscription = Subscription {
            service: service.clone(),
            id: id.clone(),
            scope: Scope::Global,
            cell: CELL.into(),
        };
        let subscribed = harness
            .registry
            .subscribe(connection, subscription, harness.now);
        subscribed.unwrap();

        harness.run(0);
        harness.registry.unsubscribe(connection, &service, &id);
    }

    // The push history keeps 10,000 services, and a sweep is due after 10,000 new ones.
    assert!(harness.registry.service_snapshot(25_000).is_none());

    harness.subscribe(0, Scope::Global, CELL);
    assert_eq!(harness.run(0), [(0, 0, strings(&["10.0.0.1:80"]))]);
}
