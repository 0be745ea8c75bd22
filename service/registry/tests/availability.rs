//! The selection of the services that get their own metrics.

use diwan_service_registry::state::{
    ConnectionId, MonitoredServices, Publication, RegistId, Subscription,
};
use diwan_wire_registry::{DataBox, Scope};

use crate::standalone::{CELL, RegistryHarness, service_name};

fn monitored_services(harness: &RegistryHarness, limit: usize) -> MonitoredServices {
    harness.registry.monitored_services(limit, |_| true)
}

fn count_available(harness: &RegistryHarness) -> usize {
    harness
        .registry
        .available_instance_count(&service_name("s"))
}

#[test]
fn only_a_service_that_had_an_instance_is_published() {
    let mut harness = RegistryHarness::new();
    let awaited = [(service_name("s"), 1)];
    harness.subscribe(0, Scope::Global, CELL);
    assert_eq!(monitored_services(&harness, 10).published, []);
    assert_eq!(monitored_services(&harness, 10).awaited, awaited);

    harness.publish(1, "a", "10.0.0.1:80", 1);
    assert_eq!(monitored_services(&harness, 10).awaited, []);
    assert_eq!(count_available(&harness), 1);

    harness
        .registry
        .handle_disconnect(ConnectionId(1), harness.now);
    harness.run(5_000);
    assert_eq!(
        monitored_services(&harness, 10).published,
        [service_name("s")]
    );
    assert_eq!(monitored_services(&harness, 10).awaited, awaited);
    assert_eq!(count_available(&harness), 0);
}

#[test]
fn unhealthy_disabled_and_retained_instances_are_not_available() {
    let mut harness = RegistryHarness::new();
    harness.publish(1, "unhealthy", "10.0.0.1:80?nacos.unhealthy", 1);
    harness.publish(1, "disabled", "10.0.0.1:81?nacos.disabled", 1);
    for port in 0..20 {
        harness.publish(2, &port.to_string(), &format!("10.0.0.2:{port}"), 1);
    }
    assert_eq!(count_available(&harness), 20);

    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    harness.run(5_000);
    assert_eq!(harness.registry.counts(harness.now).held, 20);
    assert_eq!(count_available(&harness), 0);
}

#[test]
fn a_lost_service_is_kept_when_there_are_too_many() {
    let mut harness = RegistryHarness::new();
    for name in ["healthy", "never published"] {
        let subscription = Subscription {
            service: service_name(name),
            id: RegistId::new(name),
            scope: Scope::Global,
            cell: CELL.into(),
        };
        let subscribed = harness
            .registry
            .subscribe(ConnectionId(0), subscription, harness.now);
        subscribed.unwrap();
    }
    let publication = Publication {
        service: service_name("healthy"),
        id: RegistId::new("a"),
        data: vec![DataBox {
            data: Some("10.0.0.1:80".into()),
        }],
        cell: CELL.into(),
        version: 1,
        timestamp: 0,
    };
    let published = harness
        .registry
        .publish(ConnectionId(1), publication, harness.now);
    published.unwrap();

    harness.subscribe(0, Scope::Global, CELL);
    harness.publish(1, "a", "10.0.0.1:81?nacos.unhealthy", 1);

    let expected = MonitoredServices {
        published: vec![service_name("s")],
        awaited: vec![(service_name("s"), 1)],
        omitted: 2,
    };
    assert_eq!(monitored_services(&harness, 1), expected);
}
