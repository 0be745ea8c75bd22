//! Tests of the operator views of the registry state.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::time::Duration;

use diwan_service_registry::state::{
    Config, ConnectionId, Now, Publication, RegistId, Registry, ServiceName, Subscription,
};
use diwan_wire_registry::{DataBox, Scope};

fn service_name() -> ServiceName {
    ServiceName::new("com.x.S:1.0@DEFAULT", None, Some("SOFA"))
}

fn publish_instance(registry: &mut Registry, connection: u64, id: &str, now: Now) {
    let publication = Publication {
        service: service_name(),
        id: RegistId::new(id),
        data: vec![DataBox {
            data: Some(id.into()),
        }],
        cell: "cell".into(),
        version: 1,
        timestamp: 7,
    };
    registry
        .publish(ConnectionId(connection), publication, now)
        .unwrap();
}

#[test]
fn view_reports_counts_and_subscriber_states() {
    let mut registry = Registry::new(Config::default());
    let time_at = |ms: u64| Now {
        monotonic: Duration::from_millis(ms),
        unix_ms: 1_800_000_000_000 + ms,
    };

    let address = |connection: u64| format!("10.0.0.{connection}:40").parse().unwrap();
    for connection in [1, 2] {
        registry.connected_from(ConnectionId(connection), address(connection));
    }

    // Connection 1 subscribes, and connection 2 publishes twenty instances.
    let subscription = Subscription {
        service: service_name(),
        id: RegistId::new("sub"),
        scope: Scope::Global,
        cell: "cell".into(),
    };
    registry
        .subscribe(ConnectionId(1), subscription, time_at(0))
        .unwrap();

    for id in 0..20 {
        publish_instance(&mut registry, 2, &format!("p{id:02}"), time_at(0));
    }
    assert_eq!(registry.take_outgoing_pushes(time_at(0)).len(), 1);
    assert_eq!(registry.subscribers(&service_name())[0].state, "waiting");

    // The push is not acknowledged, so it is sent again and the client is counted as slow.
    let counts = registry.counts(time_at(4_000));
    assert_eq!(
        (counts.pushes, counts.retries, counts.slow_clients),
        (1, 0, 0)
    );

    registry.advance(time_at(4_000));
    let pushes = registry.take_outgoing_pushes(time_at(4_000));
    let counts = registry.counts(time_at(5_001));
    assert_eq!(
        (counts.pushes, counts.retries, counts.slow_clients),
        (2, 1, 1)
    );

    // The acknowledgement clears that, and appears in the history with its delay.
    registry.acknowledge_push(ConnectionId(1), pushes[0].push, true, time_at(5_002));
    assert_eq!(registry.counts(time_at(9_000)).slow_clients, 0);
    assert_eq!(
        registry.subscribers(&service_name())[0].state,
        "acknowledged"
    );

    let history = registry.push_history(&service_name());
    let last = history.last().unwrap();
    assert_eq!((last.receivers, last.acknowledged), (1, 1));
    assert_eq!(last.acknowledged_ms, Some(1_002));

    // Most instances vanish.
    registry.handle_disconnect(ConnectionId(2), time_at(20_000));
    assert_eq!(registry.instances(&service_name())[0].state, "grace");
    registry.advance(time_at(22_000));
    let guarded = registry.guarded_services(time_at(22_000));
    assert_eq!(
        (guarded.len(), guarded[0].held, guarded[0].instances),
        (1, 20, 20)
    );
    assert_eq!(guarded[0].guard_ms, Some(300_000));
    assert_eq!(registry.instances(&service_name())[3].state, "held");
    assert_eq!(registry.counts(time_at(22_000)).held, 20);
    assert_eq!(registry.slot_instances(guarded[0].slot).len(), 20);
    assert_ne!(registry.slot_sums()[usize::from(guarded[0].slot)], 0);

    // Releasing the guard removes the instances.
    assert!(registry.release_guarded_instances(&service_name(), time_at(22_000)));
    assert_eq!(registry.guarded_services(time_at(22_000)), []);
    assert_eq!(registry.slot_sums(), vec![0; 256]);

    // Users may abbreviate service names.
    for text in [
        "com.x.S:1.0",
        "com.x.S:1.0@DEFAULT",
        &service_name().to_string(),
    ] {
        assert_eq!(
            registry.resolve_abbreviated_name(text),
            [service_name()],
            "{text}"
        );
    }
    assert_eq!(registry.resolve_abbreviated_name("com.x.S"), []);

    // The listings now show only the subscriber.
    let (services, more) = registry.services("x.S", 0, time_at(22_000));
    assert_eq!((services.len(), more), (0, true));
    assert_eq!(registry.addresses(), [address(1)]);
    assert_eq!(
        registry.registration_counts()[&service_name().to_string()],
        [0, 1, 0]
    );
    let client = registry.clients_at(&BTreeSet::from([address(1)]));
    assert_eq!(
        client[0].subscribers,
        [(service_name().to_string(), "sub".to_owned())]
    );
}

#[test]
fn short_name_resolves_to_the_service_rather_than_its_settings() {
    let mut registry = Registry::new(Config::default());
    let now = Now {
        monotonic: Duration::ZERO,
        unix_ms: 1_800_000_000_000,
    };
    let settings = ServiceName {
        group: "SOFA.CONFIG".to_owned(),
        ..service_name()
    };

    for (connection, service, expected) in [
        (1, settings.clone(), settings),
        (2, service_name(), service_name()),
    ] {
        registry.connected_from(ConnectionId(connection), "10.0.0.1:40".parse().unwrap());
        let publication = Publication {
            service,
            id: RegistId::new("a"),
            data: vec![DataBox {
                data: Some("a".into()),
            }],
            cell: "cell".into(),
            version: 1,
            timestamp: 7,
        };

        registry
            .publish(ConnectionId(connection), publication, now)
            .unwrap();
        assert_eq!(registry.resolve_abbreviated_name("com.x.S:1.0"), [expected]);
    }
}
