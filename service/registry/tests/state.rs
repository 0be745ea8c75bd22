//! Tests of push behaviour: connections, grace periods, coalescing, acknowledgements and the shrink
//! guard.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;

use diwan_service_registry::state::{
    Config, ConnectionId, Publication, PushContent, PushId, RegistId, Registry, Rejection, Setting,
    Subscription,
};
use diwan_wire_registry::{DataBox, Scope, Version};

use crate::standalone::*;

#[test]
fn subscriber_gets_the_initial_list_and_each_change_immediately() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    assert_eq!(harness.run(100), [(0, 1, strings(&[]))]);

    harness.publish(2, "p", "a", 1);
    assert_eq!(harness.run(100), [(0, 1, strings(&["a"]))]);
    harness.publish(2, "p", "b", 2);
    assert_eq!(harness.run(100), [(0, 1, strings(&["b"]))]);

    // A duplicate registration and a late one change nothing.
    harness.publish(2, "p", "b", 2);
    harness.publish(2, "p", "a", 1);
    assert_eq!(harness.run(1_000), []);

    harness.registry.unpublish(
        ConnectionId(2),
        &service_name("s"),
        &RegistId::new("p"),
        (9, 0),
        harness.now,
    );
    assert_eq!(harness.run(100), [(0, 1, strings(&[]))]);

    assert!(
        harness
            .sent
            .is_sorted_by(|previous, next| pushed_version(previous) < pushed_version(next))
    );
}

#[test]
fn rapid_changes_are_coalesced_and_the_last_one_is_pushed() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.run(100);

    let mut pushes = Vec::new();
    for change in 1..=2_000 {
        harness.publish(2, "p", &change.to_string(), change);
        pushes.extend(harness.run(1));
    }
    pushes.extend(harness.run(600));

    assert!(pushes.len() < 30, "{} pushes", pushes.len());
    assert_eq!(pushes.last().unwrap().2, ["2000"]);
    assert_eq!(pushes[0].0, 0, "the first one goes at once");
}

#[test]
fn reconnect_within_the_grace_period_causes_no_push() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.publish(2, "p", "a", 1);
    harness.run(100);

    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    assert_eq!(harness.run(1_400), []);
    harness.publish(3, "p", "a", 1);
    assert_eq!(harness.run(10_000), []);

    // The instance no longer belongs to its old connection.
    harness
        .registry
        .handle_disconnect(ConnectionId(3), harness.now);
    harness.publish(4, "p", "a", 1);
    harness
        .registry
        .handle_disconnect(ConnectionId(3), harness.now);
    assert_eq!(harness.run(10_000), []);

    harness
        .registry
        .handle_disconnect(ConnectionId(4), harness.now);
    assert_eq!(harness.run(10_000), [(1_500, 1, strings(&[]))]);
}

#[test]
fn an_instance_that_moved_is_not_removed_with_its_old_connection() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.publish(2, "p", "a", 1);
    harness.run(100);
    harness.publish(3, "p", "a", 1);
    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    assert_eq!(harness.run(10_000), []);
}

#[test]
fn shrink_guard_retains_a_mass_loss_until_it_expires_or_is_released() {
    for release in [false, true] {
        let mut harness = RegistryHarness::new();
        harness.subscribe(1, Scope::Global, CELL);
        for number in 0..20 {
            harness.publish(
                2 + number % 2,
                &format!("p{number:02}"),
                &number.to_string(),
                1,
            );
        }
        harness.run(1_000);

        // All twenty instances lose their connections, and the subscriber is not told.
        harness
            .registry
            .handle_disconnect(ConnectionId(2), harness.now);
        harness
            .registry
            .handle_disconnect(ConnectionId(3), harness.now);
        assert_eq!(harness.run(60_000), []);

        // One instance registers again.
        harness.publish(4, "p00", "0", 1);
        if release {
            assert!(
                harness
                    .registry
                    .release_guarded_instances(&service_name("s"), harness.now)
            );
            assert!(
                !harness
                    .registry
                    .release_guarded_instances(&service_name("s"), harness.now)
            );
        }

        // Without a release, the push comes when the guard's five minutes end. They began after the
        // grace period of 1.5 s, and one minute has passed.
        let pushes = harness.run(300_000);
        let push_delay_ms = if release { 0 } else { 300_000 - 60_000 + 1_500 };
        assert_eq!(pushes, [(push_delay_ms, 1, strings(&["0"]))]);
    }
}

#[test]
fn small_loss_does_not_trigger_the_shrink_guard() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    for number in 0..20 {
        let connection = if number < 9 { 2 } else { 3 };
        harness.publish(connection, &format!("p{number:02}"), &number.to_string(), 1);
    }
    harness.run(1_000);
    harness
        .registry
        .handle_disconnect(ConnectionId(2), harness.now);
    let pushes = harness.run(2_000);
    assert_eq!(
        (pushes.len(), pushes[0].0, pushes[0].2.len()),
        (1, 1_500, 11)
    );
}

#[test]
fn unacknowledged_push_is_retried_without_delaying_other_clients() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.subscribe(2, Scope::Global, CELL);

    let first = harness.registry.take_outgoing_pushes(harness.now);
    assert_eq!(first.len(), 2);
    let second = first.iter().find(|push| push.connection.0 == 2).unwrap();
    harness
        .registry
        .acknowledge_push(ConnectionId(2), second.push, true, harness.now);

    for change in 1..100 {
        harness.publish(3, "p", &change.to_string(), change);
        for push in harness.registry.take_outgoing_pushes(harness.now) {
            assert_eq!(push.connection.0, 2);
            harness
                .registry
                .acknowledge_push(push.connection, push.push, true, harness.now);
        }
        harness.advance_clock(20);
        harness.registry.advance(harness.now);
    }

    // The retry after three seconds sends only the newest list, once.
    harness.advance_clock(2_000);
    let retries = harness.run(0);
    let to_silent_client: Vec<_> = retries.iter().filter(|push| push.1 == 1).collect();
    assert_eq!(to_silent_client, [&(0, 1, strings(&["99"]))]);

    harness
        .registry
        .acknowledge_push(ConnectionId(7), PushId(1), true, harness.now);
}

#[test]
fn each_subscription_gets_the_list_for_its_cell_and_scope() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Zone, "east");
    harness.subscribe(1, Scope::Global, "west");
    harness.publish(2, "p", "a", 1);
    harness.run(100);

    let cells: Vec<_> = harness
        .sent
        .iter()
        .rev()
        .take(2)
        .map(|push| match &push.content {
            PushContent::Instances { cell, scope, .. } => {
                (cell.to_string(), *scope, pushed_addresses(push))
            }
            PushContent::Setting(_) => unreachable!(),
        })
        .collect();

    let expected = [
        ("west".to_owned(), Scope::Global, strings(&["a"])),
        ("east".to_owned(), Scope::Zone, strings(&[])),
    ];
    assert_eq!(cells, expected);
}

#[test]
fn settings_are_pushed_on_watch_and_on_change() {
    let mut harness = RegistryHarness::new();
    let result = harness.registry.watch_setting(
        ConnectionId(1),
        service_name("c"),
        RegistId::new("w"),
        harness.now,
    );
    result.unwrap();
    harness.run(10);

    let setting = Setting {
        version: Version(77),
        value: Some("v1".into()),
    };
    harness
        .registry
        .update_setting(service_name("c"), setting.clone());
    harness.run(10);

    let values: Vec<_> = harness
        .sent
        .iter()
        .map(|push| match &push.content {
            PushContent::Setting(setting) => setting.value.clone(),
            PushContent::Instances { .. } => unreachable!(),
        })
        .collect();
    assert_eq!(values, [None, setting.value]);
}

#[test]
fn registrations_beyond_the_limits_are_rejected() {
    let mut registry = Registry::new(Config {
        registrations_max: 1,
        data_bytes_max: 3,
        ..Config::default()
    });
    let now = RegistryHarness::new().now;
    let publication = |data: &str| Publication {
        service: service_name("s"),
        id: RegistId::new("p"),
        data: vec![DataBox {
            data: Some(data.into()),
        }],
        cell: CELL.into(),
        version: 1,
        timestamp: 1,
    };

    let connection = ConnectionId(1);
    assert_eq!(
        registry.publish(connection, publication("a"), now),
        Err(Rejection::NoConnection)
    );

    registry.add_connection(connection);
    let too_large = Rejection::TooLarge { bytes: 4, limit: 3 };
    assert_eq!(
        registry.publish(connection, publication("abcd"), now),
        Err(too_large)
    );

    assert_eq!(
        registry.publish(connection, publication("abc"), now),
        Ok(())
    );
    assert_eq!(
        registry.publish(connection, publication("ab"), now),
        Ok(()),
        "it is the same one"
    );

    let second = registry.watch_setting(connection, service_name("c"), RegistId::new("w"), now);
    assert_eq!(second, Err(Rejection::TooMany { limit: 1 }));
}

/// All clients share the limit on bytes in flight. A client that never acknowledges holds only one
/// push, and the other clients receive everything.
#[test]
fn clients_that_never_acknowledge_do_not_block_other_clients() {
    let mut harness = RegistryHarness::new();
    harness.registry = Registry::new(Config {
        inflight_bytes_max: 1,
        ..Config::default()
    });

    for connection in 0..10 {
        harness.registry.add_connection(ConnectionId(connection));
        for service in 0..20 {
            let subscription = Subscription {
                service: service_name(&format!("s{service}")),
                id: RegistId::new(&format!("{connection}-{service}")),
                scope: Scope::Global,
                cell: CELL.into(),
            };
            let subscribed =
                harness
                    .registry
                    .subscribe(ConnectionId(connection), subscription, harness.now);
            subscribed.unwrap();
        }
    }

    // Clients 0 to 4 never acknowledge, and clients 5 to 9 do so immediately.
    let mut push_counts = vec![0; 10];
    let mut unacknowledged_max = 0;
    for _ in 0..2_000 {
        harness.registry.advance(harness.now);
        let mut unacknowledged = 0;
        for push in harness.registry.take_outgoing_pushes(harness.now) {
            let connection = push.connection.0 as usize;
            push_counts[connection] += 1;
            unacknowledged += usize::from(connection < 5);
            if connection >= 5 {
                harness
                    .registry
                    .acknowledge_push(push.connection, push.push, true, harness.now);
            }
        }
        unacknowledged_max = unacknowledged_max.max(unacknowledged);
        harness.advance_clock(10);
    }

    assert!(
        push_counts[5..].iter().all(|pushes| *pushes == 20),
        "{push_counts:?}"
    );
    // The silent clients get further pushes only after timeouts.
    assert!(
        push_counts[..5]
            .iter()
            .all(|pushes| (2..20).contains(pushes)),
        "{push_counts:?}"
    );
    assert_eq!(unacknowledged_max, 5);
}

/// Registration versions come from the client. Even with a wrong client clock, a higher version
/// wins, nothing overflows, and subscribers get the registry's own versions.
#[test]
fn extreme_client_versions_do_not_affect_pushed_versions() {
    let mut harness = RegistryHarness::new();
    harness.subscribe(1, Scope::Global, CELL);
    harness.run(100);

    harness.publish(2, "past", "a", i64::MIN);
    harness.publish(3, "past", "b", -1);
    harness.publish(3, "past", "old", -2);
    harness.publish(4, "future", "c", i64::MAX);
    harness.publish(4, "future", "late", 7);
    harness.run(1_000);
    assert_eq!(pushed_addresses(harness.sent.last().unwrap()), ["c", "b"]);

    // Unregistering works even with a lower version from a corrected clock, because it uses the
    // instance's own connection.
    let unpublish = |harness: &mut RegistryHarness, id: &str, version| {
        let id = RegistId::new(id);
        let connection = ConnectionId(4);
        harness
            .registry
            .unpublish(connection, &service_name("s"), &id, version, harness.now);
    };

    unpublish(&mut harness, "future", (i64::MAX, i64::MAX));
    unpublish(&mut harness, "nobody", (i64::MIN, i64::MIN));
    harness.run(1_000);
    assert_eq!(pushed_addresses(harness.sent.last().unwrap()), ["b"]);

    assert!(
        harness
            .sent
            .is_sorted_by(|previous, next| pushed_version(previous) < pushed_version(next))
    );
    assert!(pushed_version(harness.sent.last().unwrap()) < Version(i64::MAX / 2));
}

/// All clients disconnect together and reconnect within a second. A client that stayed sees no
/// change. Each returning client gets one push, whose list includes the providers that are still
/// reconnecting.
#[test]
fn mass_reconnect_causes_one_push_per_client() {
    const CLIENTS: u64 = 10_000;
    const PROVIDERS: u64 = 50;
    let mut harness = RegistryHarness::new();

    let connect = |harness: &mut RegistryHarness, connection: u64, client: u64| {
        harness.registry.add_connection(ConnectionId(connection));
        if client < PROVIDERS {
            harness.publish(connection, &format!("p{client}"), &client.to_string(), 1);
        }
        harness.subscribe(connection, Scope::Global, CELL);
    };

    for client in 0..=CLIENTS {
        connect(&mut harness, client, client);
    }
    harness.run(1_000);
    harness.sent.clear();

    // The last client, which only subscribes, stays connected.
    for client in 0..CLIENTS {
        harness
            .registry
            .handle_disconnect(ConnectionId(client), harness.now);
    }

    let mut pushes = Vec::new();
    for ms in 0..1_000 {
        // The clients reconnect in a different order than they left.
        for client in (0..CLIENTS).filter(|client| client * 7 % 1_000 == ms) {
            connect(&mut harness, CLIENTS + 1 + client, client);
        }
        pushes.extend(harness.run(1));
    }
    pushes.extend(harness.run(5_000));

    let lists = pushes.iter().map(|(_, _, list)| list.len() as u64);
    assert_eq!(lists.min(), Some(PROVIDERS));
    let receivers: BTreeSet<u64> = pushes
        .iter()
        .map(|(_, connection, _)| *connection)
        .collect();
    assert_eq!(receivers, (CLIENTS + 1..=2 * CLIENTS).collect());
    assert_eq!(
        pushes.len(),
        receivers.len(),
        "one push for each that is back"
    );
}
