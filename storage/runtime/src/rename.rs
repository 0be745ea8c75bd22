//! Gives a node another name, which is its address: one that was tried on loopback first, or that moves to another machine.

use std::path::Path;
use std::sync::Arc;

use diwan_raft::{Configuration, Entry, LogId, Payload, PeerId};

use crate::directory::{DirectoryError, node_of};
use crate::error::StartError;
use crate::stopped::Stopped;

/// Names the node whose data lie at `path` as `to`, if it is alone in all of `logs`. Nothing is done where there is no node, or if that is
/// its name. After a crash it is to be called again: each log names the node by one of both names.
/// # Errors
/// It has other members, another process uses it, or it is damaged.
pub fn rename<'a>(
    path: &Path,
    to: &PeerId,
    logs: impl Iterator<Item = &'a str>,
) -> Result<(), StartError> {
    if node_of(path).is_none_or(|node| node == to.to_string()) {
        return Ok(());
    }
    let mut stopped = Stopped::open(path)?;
    let mut changes = Vec::new();
    for name in logs {
        let log = stopped.log(name)?;
        let Some(members) = log.members().filter(|members| !members.is_empty()) else {
            continue;
        };
        let others = members.members().into_iter();
        let others = others.filter(|peer| !stopped.is(peer) && peer != to);
        let others: Vec<String> = others.map(|peer| peer.to_string()).collect();
        if !others.is_empty() {
            return Err(StartError::Directory(DirectoryError::NotAlone {
                path: stopped.path().to_owned(),
                node: stopped.node().to_owned(),
                log: name.to_owned(),
                others: others.join(", "),
            }));
        }
        let names_members = Entry {
            id: LogId {
                term: log.term(),
                index: log.last().index + 1,
            },
            payload: Payload::Configuration(Arc::new(Configuration::of(vec![to.clone()]))),
        };
        changes.push((name, names_members));
    }
    for (name, entry) in changes {
        stopped.append(name, vec![entry])?;
    }
    stopped.rename(to)
}
