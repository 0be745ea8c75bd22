//! Fuzz targets of this crate, run on seeds by the test suite and by cargo-fuzz from `fuzz/`.

use std::time::Duration;

use diwan_wire_registry::nodes::{NodesMessage, NodesResponse};
use diwan_wire_registry::{DataBox, Version};
use prost::Message as _;

use crate::api::journal;
use crate::state::{
    Config, ConnectionId, Now, Publication, RegistId, Registry, ServiceName, StartState,
};

const NODES: [&str; 3] = ["n0", "n1", "n2"];

fn time_at(ms: u64) -> Now {
    Now {
        monotonic: Duration::from_millis(ms),
        unix_ms: 1_800_000_000_000 + ms,
    }
}

fn start_node(name: &str) -> Registry {
    let start = StartState {
        node: name.into(),
        epoch: 5,
        address: name.into(),
        nodes: NODES.map(Into::into).to_vec(),
        recovered: Vec::new(),
        version: Version::NO_DATUM,
        ref_time_unit: Default::default(),
    };
    Registry::start(Config::default(), start, time_at(0))
}

/// Feeds a sequence of replication messages to a registry, which must not panic.
///
/// Each record has a delay in tens of milliseconds (one byte), a flag that marks a response (one
/// byte), a length (u16, big-endian) and the content.
pub fn fuzz_nodes(data: &[u8]) {
    let mut registry = start_node(NODES[0]);
    registry.add_connection(ConnectionId(1));

    let mut rest = data;
    let mut ms = 0;
    while let [pause, response, high, low, after @ ..] = rest {
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        let (content, after) = after.split_at(length.min(after.len()));
        rest = after;
        ms += u64::from(*pause) * 10;

        if *response % 2 == 0 {
            if let Ok(message) = NodesMessage::decode(content) {
                registry.handle_node_message(message, time_at(ms));
            }
        } else if let Ok(response) = NodesResponse::decode(content) {
            for name in &NODES[1..] {
                registry.handle_node_response(name, response.clone(), time_at(ms));
            }
        }

        registry.advance(time_at(ms));
        registry.due_node_messages(time_at(ms));
        registry.take_outgoing_pushes(time_at(ms));
    }
}

/// Fuzzes the journal reader, treating `data` both as a journal and as the content of a record.
pub fn fuzz_journal(data: &[u8]) {
    journal::fuzz_journal(data);
}

/// Returns seeds for [`fuzz_nodes`]: the messages from a node that has instances, as one
/// conversation and individually.
pub fn nodes_seeds() -> Vec<Vec<u8>> {
    let mut sender = start_node(NODES[1]);
    let mut receiver = start_node(NODES[0]);
    sender.add_connection(ConnectionId(1));

    let mut seeds = vec![Vec::new()];
    // Each record is appended to the first seed, which is the conversation, and is also a seed.
    let mut record_seed = |is_response: bool, content: Vec<u8>| {
        let Ok(length) = u16::try_from(content.len()) else {
            return;
        };
        // A record has a pause in units of 10 ms, its direction, its length and its content.
        let mut record = vec![20, u8::from(is_response)];
        record.extend(length.to_be_bytes());
        record.extend(content);
        seeds[0].extend(&record);
        seeds.push(record);
    };

    for turn in 0..40 {
        let now = time_at(turn * 200);
        let publication = Publication {
            service: ServiceName::new(&format!("s{}", turn % 3), None, None),
            id: RegistId::new(&format!("i{turn}")),
            data: vec![DataBox {
                data: Some("data".into()),
            }],
            cell: "c".into(),
            version: 1,
            timestamp: 1,
        };
        // Publishing succeeds even though the node is not serving yet.
        let _ = sender.publish(ConnectionId(1), publication, now);

        // Only what the receiver gets is recorded: the sender's messages, and its responses below.
        for (to, message) in sender.due_node_messages(now) {
            if &*to == NODES[0] {
                record_seed(false, message.encode_to_vec());
                let is_response = receiver.handle_node_message(message, now);
                sender.handle_node_response(NODES[0], is_response, now);
            }
        }

        for (to, message) in receiver.due_node_messages(now) {
            if &*to == NODES[1] {
                let is_response = sender.handle_node_message(message, now);
                record_seed(true, is_response.encode_to_vec());
                receiver.handle_node_response(NODES[1], is_response, now);
            }
        }

        for registry in [&mut sender, &mut receiver] {
            registry.advance(now);
        }
    }

    seeds
}

/// Returns seeds for [`fuzz_journal`].
pub fn journal_seeds() -> Vec<Vec<u8>> {
    journal::fuzz_seeds()
}
