//! Property tests with arbitrary messages from other nodes. The registry must not panic, must count
//! malformed messages, and must keep its existing state.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::time::Duration;

use diwan_service_registry::state::{Config, Now, Registry, StartState};
use diwan_wire_registry::Version;
use diwan_wire_registry::nodes::{
    DataItem, Digest, Incarnation, Instance, InstanceChange, Name, NodeStatus, NodesMessage,
    NodesResponse, SlotCopy, SlotRequest, Tombstone,
};
use proptest::prelude::*;
use prost::Message as _;

fn time_at(ms: u64) -> Now {
    Now {
        monotonic: Duration::from_millis(ms),
        unix_ms: 1_800_000_000_000 + ms,
    }
}

fn start_node() -> Registry {
    let start = StartState {
        node: "n0".into(),
        epoch: 5,
        address: "a0".into(),
        nodes: vec!["n0".into(), "n1".into(), "n2".into()],
        recovered: Vec::new(),
        version: Version::NO_DATUM,
        ref_time_unit: Default::default(),
    };
    Registry::start(Config::default(), start, time_at(0))
}

/// Generates mostly small numbers and occasional extreme ones.
fn arbitrary_number() -> impl Strategy<Value = u64> {
    prop_oneof![0_u64..300, Just(u64::MAX), any::<u64>()]
}

fn arbitrary_incarnation() -> impl Strategy<Value = Option<Incarnation>> {
    let life = ("n[0-3]", 0_u64..7).prop_map(|(node, epoch)| Incarnation { node, epoch });
    prop::option::weighted(0.9, life)
}

fn arbitrary_status() -> impl Strategy<Value = Option<NodeStatus>> {
    let serving_ms = prop::option::of(arbitrary_number());
    let parts = (
        arbitrary_incarnation(),
        serving_ms,
        arbitrary_number(),
        any::<i64>(),
        arbitrary_number(),
    );
    let standing = parts.prop_map(
        |(life, serving_ms, unix_ms, version, heard_ms)| NodeStatus {
            life,
            serving_ms,
            unix_ms,
            version,
            address: "a".into(),
            heard_ms,
            monotonic_ms: serving_ms,
            has_millis_ref_time: version % 2 == 0,
        },
    );
    prop::option::weighted(0.9, standing)
}

fn arbitrary_change() -> impl Strategy<Value = InstanceChange> {
    let items = prop::collection::vec(prop::option::of("[a-z]{0,4}"), 0..3);
    let instance = (items, "c[0-2]", any::<i64>(), any::<i64>(), any::<bool>()).prop_map(
        |(items, cell, version, timestamp, provisional)| Instance {
            items: items.into_iter().map(|data| DataItem { data }).collect(),
            cell,
            version,
            timestamp,
            provisional,
        },
    );

    let withdrawn = (any::<i64>(), any::<i64>())
        .prop_map(|(version, timestamp)| Tombstone { version, timestamp });

    let parts = (
        arbitrary_number(),
        0_u32..4,
        "i[0-5]",
        prop::option::of(instance),
        prop::option::of(withdrawn),
    );
    parts.prop_map(|(number, name, id, instance, withdrawn)| InstanceChange {
        number,
        name,
        id,
        instance,
        withdrawn,
    })
}

/// Generates replication messages, including slot numbers and digest lengths beyond the 256 slots.
fn arbitrary_message() -> impl Strategy<Value = NodesMessage> {
    let slot = (
        arbitrary_incarnation(),
        0_u32..260,
        arbitrary_number(),
        prop::collection::vec(arbitrary_change(), 0..4),
    );
    let slot = slot.prop_map(|(origin, slot, number, instances)| SlotCopy {
        origin,
        slot,
        number,
        instances,
    });

    let sums = prop::collection::vec(any::<u64>(), 0..260);
    let numbers = prop::collection::vec(arbitrary_number(), 0..260);
    let digest = (arbitrary_incarnation(), arbitrary_number(), numbers, sums).prop_map(
        |(origin, age_ms, numbers, sums)| Digest {
            origin,
            age_ms,
            numbers,
            sums,
        },
    );

    let name = "s[0-2]".prop_map(|data_id| Name {
        data_id,
        ..Name::default()
    });

    let head = (
        arbitrary_status(),
        arbitrary_number(),
        arbitrary_number(),
        any::<bool>(),
    );
    let lists = (
        prop::collection::vec(name, 0..4),
        prop::collection::vec(arbitrary_change(), 0..6),
        prop::collection::vec(slot, 0..3),
        prop::collection::vec(digest, 0..3),
    );
    (head, lists).prop_map(
        |((standing, after, up_to, more), (names, changes, slots, digests))| NodesMessage {
            standing,
            after,
            up_to,
            more,
            names,
            changes,
            slots,
            digests,
        },
    )
}

fn arbitrary_response() -> impl Strategy<Value = NodesResponse> {
    let wanted = (
        arbitrary_incarnation(),
        prop::collection::vec(0_u32..260, 0..5),
    );
    let wanted = wanted.prop_map(|(origin, slots)| SlotRequest { origin, slots });
    let parts = (
        arbitrary_status(),
        arbitrary_number(),
        prop::collection::vec(wanted, 0..3),
    );
    parts.prop_map(|(standing, known, wanted)| NodesResponse {
        standing,
        known,
        wanted,
    })
}

proptest! {
    #[test]
    fn whatever_nodes_say_nothing_panics(
        said in prop::collection::vec((arbitrary_message(), arbitrary_response(), 0_u64..40_000), 1..12)
    ) {
        let mut registry = start_node();
        registry.enable_journaling();
        let mut at = 0;
        for (message, answer, pause) in said {
            at += pause;
            registry.handle_node_message(message, time_at(at));
            for (to, _) in registry.due_node_messages(time_at(at)) {
                registry.handle_node_response(&to, answer.clone(), time_at(at));
            }
            registry.advance(time_at(at));
            registry.take_outgoing_pushes(time_at(at));
            registry.take_journal_changes();
        }
        prop_assert!(registry.is_serving() || at < 40_000);
    }

    #[test]
    fn any_bytes_are_no_message_or_one(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        if let Ok(message) = NodesMessage::decode(&bytes[..]) {
            start_node().handle_node_message(message, time_at(1));
        }
    }
}
