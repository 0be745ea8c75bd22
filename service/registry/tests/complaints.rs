//! Regression tests for problems that users of other registries have reported. The test names cite
//! the upstream reports.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use diwan_registry::state::{
    Config, ConnectionId, Publication, RegistId, Registry, Start, Subscription,
};
use diwan_registry_wire::nodes::{Digest, Life, NodesMessage, Standing};
use diwan_registry_wire::{DataBox, Scope, Version};

use crate::one::*;

fn publication(id: &str) -> Publication {
    Publication {
        service: name("s"),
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
fn started_again(world: &World, nodes: &[&str]) -> Registry {
    let start = Start {
        node: "one".into(),
        epoch: 2,
        address: String::new(),
        nodes: nodes.iter().map(ToString::to_string).collect(),
        recovered: vec![publication("a"), publication("b")],
        version: Version::NO_DATUM,
        ref_time_unit: Default::default(),
    };
    Registry::start(Config::default(), start, world.now)
}

/// A restarted server must not push empty lists (nacos#10209, sofa-registry#325).
#[test]
fn nacos_10209_sofa_registry_325_no_empty_push_after_a_restart() {
    let mut world = World::new();
    world.registry = started_again(&world, &[]);
    for connection in 0..3 {
        world.registry.connected(ConnectionId(connection));
    }
    // The subscriber reconnects before the publishers, and one publisher never returns.
    world.subscribe(1, Scope::Global, CELL);
    assert_eq!(world.run(20), [(0, 1, texts(&["a", "b"]))]);
    world.publish(2, "a", "a", 1);
    assert_eq!(world.run(29_900), []);
    assert_eq!(world.run(200).last().unwrap().2, texts(&["a"]));
}

#[test]
fn the_recovered_port_of_a_former_member_is_unlisted_with_that_member() {
    let mut world = World::new();
    world.registry = started_again(&world, &[]);
    world.registry.connected(ConnectionId(1));
    world.subscribe(1, Scope::Global, CELL);
    assert_eq!(world.run(1_000), [(0, 1, texts(&["a", "b"]))]);

    let is_port = |id: &RegistId| *id == RegistId::new("b");
    let former = ["other".to_owned()];
    let registry = &mut world.registry;
    registry.remove_owned_by(&name("s"), &former, is_port, world.now);
    assert_eq!(world.run(1_000).last().unwrap().2, texts(&["a"]));
}

/// With other live nodes, a restarted node pushes nothing until it has synchronised with them.
#[test]
fn nacos_10209_no_push_before_the_first_synchronisation() {
    let mut world = World::new();
    world.registry = started_again(&world, &["one", "other"]);
    world.registry.connected(ConnectionId(1));
    world.subscribe(1, Scope::Global, CELL);
    assert_eq!(world.run(1_000), []);
    // The other node is serving and has instances in a slot that is empty on this node.
    let life = Some(Life {
        node: "other".into(),
        epoch: 1,
    });
    let digest = |sums: Vec<u64>| Digest {
        origin: life.clone(),
        age_ms: 0,
        numbers: vec![7; 256],
        sums,
    };
    let says = |sums: Vec<u64>| NodesMessage {
        standing: Some(Standing {
            life: life.clone(),
            serving_ms: Some(1_000_000),
            unix_ms: 1_800_000_000_000,
            ..Standing::default()
        }),
        up_to: 7,
        digests: vec![digest(sums)],
        ..NodesMessage::default()
    };
    let mut sums = vec![0; 256];
    sums[3] = 1;
    let answer = world.registry.received(says(sums), world.now);
    assert_eq!(answer.wanted[0].slots, [3]);
    assert_eq!(world.run(1_000), []);
    let answer = world.registry.received(says(vec![0; 256]), world.now);
    assert_eq!(answer.wanted, []);
    assert_eq!(world.run(100).len(), 1);
}

/// Dead instances must not stay listed for 15 minutes or more (nacos#10934, nacos#10773).
#[test]
fn nacos_10934_10773_the_dead_go_within_the_grace() {
    let mut world = World::new();
    world.subscribe(1, Scope::Global, CELL);
    world.publish(2, "a", "a", 1);
    world.publish(3, "b", "b", 1);
    world.run(1_000);
    world.registry.disconnected(ConnectionId(2), world.now);
    assert_eq!(world.run(3_600_000), [(1_500, 1, texts(&["b"]))]);
}

/// A reconnecting client must not take its live service offline when its old connection closes late
/// (nacos#10975).
#[test]
fn nacos_10975_the_late_end_of_an_old_connection_takes_nothing_away() {
    let mut world = World::new();
    world.subscribe(1, Scope::Global, CELL);
    world.publish(2, "a", "a", 1);
    world.run(1_000);
    world.publish(3, "a", "a", 1);
    world.run(40_000);
    world.registry.disconnected(ConnectionId(2), world.now);
    assert_eq!(world.run(10_000), []);
}

/// Pushes must not pile up for slow clients (nacos#10379) until memory runs out (nacos#11637).
#[test]
fn nacos_10379_11637_who_does_not_keep_up_costs_no_memory() {
    let mut world = World::new();
    for service in 0..200 {
        let subscription = Subscription {
            service: name(&format!("s{service}")),
            id: RegistId::new(&service.to_string()),
            scope: Scope::Global,
            cell: CELL.into(),
        };
        let subscribed = world
            .registry
            .subscribe(ConnectionId(1), subscription, world.now);
        subscribed.unwrap();
    }
    let mut first = world.registry.outgoing(world.now).len();
    let mut pushes = 0;
    // All services change for ten seconds, and no push is acknowledged.
    for change in 0..100 {
        for service in 0..200 {
            let changed = Publication {
                service: name(&format!("s{service}")),
                version: change,
                timestamp: change,
                ..publication("p")
            };
            world
                .registry
                .publish(ConnectionId(2), changed, world.now)
                .unwrap();
        }
        world.pass(100);
        world.registry.advance(world.now);
        pushes += world.registry.outgoing(world.now).len();
        first = first.max(pushes);
    }
    // The number of pushes is bounded by the in-flight limit, which shrinks after each timeout.
    assert!(first <= 64 + 32 + 16, "{first}");
}

/// A full snapshot must not block heartbeats (nacos#7697), so it is built in parts.
#[test]
fn nacos_7697_a_picture_is_made_service_by_service() {
    let mut world = World::new();
    for service in 0..50 {
        let changed = Publication {
            service: name(&format!("s{service}")),
            ..publication("p")
        };
        let published = world.registry.publish(ConnectionId(1), changed, world.now);
        published.unwrap();
    }
    let parts: Vec<usize> = (0..)
        .map_while(|part| world.registry.picture(part))
        .map(|part| part.len())
        .collect();
    assert_eq!(parts, [1; 50]);
}

/// An acknowledged subscription must eventually receive its data (sofa-registry#36).
#[test]
fn sofa_registry_36_what_is_not_acknowledged_is_sent_again() {
    let mut world = World::new();
    world.publish(2, "a", "a", 1);
    world.subscribe(1, Scope::Global, CELL);
    let mut times = Vec::new();
    for _ in 0..12_000 {
        world.registry.advance(world.now);
        let pushed = world.registry.outgoing(world.now);
        times.extend(pushed.iter().map(|_| world.now.monotonic));
        world.pass(1);
    }
    let waits: Vec<Duration> = times.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert_eq!(waits, [Duration::from_secs(3); 3]);
}
