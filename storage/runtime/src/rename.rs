//! Renaming of a node, whose name is its address. This is needed when a node moves from loopback or
//! to another host.

use std::path::Path;
use std::sync::Arc;

use diwan_storage_raft::{Configuration, Entry, LogId, Payload, PeerId};

use crate::directory::{DirectoryError, node_of};
use crate::error::StartError;
use crate::stopped::Stopped;

/// Renames the node whose data directory is `path` to `to`. The node must be the only member of all
/// `logs`.
///
/// Does nothing if the directory has no node or already has that name. After a crash, call it
/// again: each log then contains either the old or the new name.
///
/// # Errors
///
/// Fails if a log has other members, or if the directory is in use or corrupt.
pub fn rename<'a>(
    path: &Path,
    to: &PeerId,
    logs: impl Iterator<Item = &'a str>,
) -> Result<(), StartError> {
    if node_of(path).is_none_or(|node| node == to.to_string()) {
        return Ok(());
    }

    // Check every log before changing any.
    let mut stopped = Stopped::open(path)?;
    let mut changes = Vec::new();
    for name in logs {
        let log = stopped.log(name)?;
        let Some(members) = log.members().filter(|members| !members.is_empty()) else {
            continue;
        };

        let others = members
            .members()
            .into_iter()
            .filter(|peer| !stopped.is(peer) && peer != to);
        let others: Vec<String> = others.map(|peer| peer.to_string()).collect();
        if !others.is_empty() {
            return Err(StartError::Directory(DirectoryError::NotAlone {
                path: stopped.path().to_owned(),
                node: stopped.node().to_owned(),
                log: name.to_owned(),
                others: others.join(", "),
            }));
        }

        // A new configuration entry replaces the old name as the log's only member.
        let configuration_entry = Entry {
            id: LogId {
                term: log.term(),
                index: log.last().index + 1,
            },
            payload: Payload::Configuration(Arc::new(Configuration::of(vec![to.clone()]))),
        };
        changes.push((name, configuration_entry));
    }

    for (name, entry) in changes {
        stopped.append(name, vec![entry])?;
    }
    stopped.rename(to)
}
