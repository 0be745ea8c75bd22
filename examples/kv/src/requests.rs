//! Handles client requests. A put is proposed to the log, and a get waits for a read barrier.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use diwan::net::bolt::Responder;
use diwan::raft::bolt::Status;
use diwan::raft::log::{ProposalError, ReadError};
use diwan::raft::{AppHandler, Node};

use crate::machine::{self, SharedMap};

const REQUEST: &[u8] = b"harness.KvRequest";
const RESPONSE: &[u8] = b"harness.KvResponse";

/// Returns the name of the group for shard `index`.
pub fn group_name(first: &str, index: usize) -> String {
    match index {
        0 => first.to_owned(),
        index => format!("{first}-{index}"),
    }
}

/// Returns the shard of a key, from its FNV-1a hash. The hash is written out because an example
/// uses only the public API.
fn shard_of(key: &[u8], groups: usize) -> usize {
    let hash = key.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    (hash % groups as u64) as usize
}

/// Returns the handler for client requests.
pub fn request_handler(shards: Vec<(String, SharedMap)>) -> AppHandler {
    Arc::new(move |node, mut incoming| {
        if incoming.frame.class != REQUEST {
            return incoming.responder.send_status(Status::NoProcessor);
        }

        let command = Bytes::copy_from_slice(incoming.frame.content);
        let shard = match machine::parse_command(&command) {
            Some((_, key, _)) if shards.len() > 1 => shard_of(key, shards.len()),
            _ => 0,
        };
        let (group, shared) = &shards[shard];

        let mut responder = incoming.responder;
        responder.defer();
        execute_command(node, group, shared, command, move |response| {
            send_response(&mut responder, &response)
        });
    })
}

fn send_response(responder: &mut Responder, response: &[u8]) {
    // Sending cannot fail, because the value arrived in a frame and therefore fits into one.
    let _ = responder.send(Status::Success, RESPONSE, |writer| {
        writer.content().extend_from_slice(response)
    });
}

/// Executes a client's command and calls `done` with the response, which is a status byte followed
/// by its payload.
pub fn execute_command(
    node: &Rc<Node>,
    group: &str,
    shared: &SharedMap,
    command: Bytes,
    done: impl FnOnce(Bytes) + 'static,
) {
    match machine::parse_command(&command) {
        Some((1, ..)) => node.propose(group, command, move |result| {
            done(match result {
                Ok(committed) => committed.answer,
                Err(ProposalError::NotLeader { leader }) => {
                    encode_response(1, leader.unwrap_or_default().as_bytes())
                }
                Err(other) => encode_response(3, other.to_string().as_bytes()),
            });
        }),
        Some((2, key, _)) => {
            let shared = shared.clone();
            let key = command.slice_ref(key);
            node.read(group, move |result| {
                done(match result {
                    Ok(()) => match shared.map().get(&*key) {
                        Some(value) => encode_response(0, value),
                        None => encode_response(2, b""),
                    },
                    Err(ReadError::NoLeader) => encode_response(1, b""),
                    Err(other) => encode_response(3, other.to_string().as_bytes()),
                });
            });
        }
        _ => done(encode_response(3, b"not a command")),
    }
}

fn encode_response(status: u8, rest: &[u8]) -> Bytes {
    [&[status], rest].concat().into()
}
