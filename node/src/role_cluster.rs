//! What roles need to know of their groups, and how their nodes speak.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_archive::Archive;
use diwan_raft::PeerId;
use diwan_runtime::{NodeHandle, ProposeError};
use diwan_service_host::{Barrier, Proposer, SubmitError};
use tokio::sync::{oneshot, watch};

use super::{ServeError, io};

/// Where clients are sent to: what the configuration says, or where the port listens; for one that listens on all addresses, as in every
/// container, the node's own host, by which the other nodes find it.
pub(crate) fn advertised(
    role: &str,
    listen: SocketAddr,
    advertise: Option<&str>,
    node: &PeerId,
) -> String {
    match advertise {
        Some(advertise) => advertise.to_owned(),
        None if listen.ip().is_unspecified() => {
            let host = node.host();
            let ip: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
            if host == "localhost" || ip.is_some_and(|ip| ip.is_loopback()) {
                tracing::warn!(
                    "{role}.listen is {listen}, but its clients are sent to {host}, where only this machine finds it: set {role}.advertise"
                );
            }
            match ip {
                Some(IpAddr::V6(ip)) => format!("[{ip}]:{}", listen.port()),
                _ => format!("{host}:{}", listen.port()),
            }
        }
        None => listen.to_string(),
    }
}

/// An archive is opened once the node has its directory.
pub(crate) fn opened(archive: Option<&Archive>) -> Result<(), ServeError> {
    let opened = archive.map_or(Ok(()), Archive::open);
    opened.map_err(|error| io("an archive")(std::io::Error::other(error)))
}

/// The members of a group; nobody while this node is none of them.
pub(crate) async fn members(node: &NodeHandle, group: &'static str) -> Vec<String> {
    let members = node.ask(move |node| node.members(group)).await;
    members.unwrap_or_default()
}

/// Waits until this node is a member of a group.
pub(crate) async fn until_member(node: &NodeHandle, group: &'static str) {
    if members(node, group).await.is_empty() {
        tracing::info!(
            "waiting until this node is a member of the group `{group}`: `diwan raft add-peer --group {group}`"
        );
    }
    while members(node, group).await.is_empty() {
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// Tells the members of a group when they change, for as long as somebody listens.
pub(crate) async fn watch_members(
    node: NodeHandle,
    group: &'static str,
    tell: watch::Sender<Vec<String>>,
) {
    while !tell.is_closed() {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let now = members(&node, group).await;
        tell.send_if_modified(|known| {
            !now.is_empty() && std::mem::replace(known, now.clone()) != now
        });
    }
}

/// The way to the other nodes for what is said under a class.
pub(crate) fn caller(
    node: NodeHandle,
    class: &'static str,
    timeout: Duration,
) -> diwan_registry::api::Caller {
    Arc::new(move |to: &str, content: Bytes| {
        let (node, to) = (node.clone(), to.parse::<PeerId>());
        Box::pin(async move {
            let to = to.map_err(|error| error.to_string())?;
            let answer = node.call(to, class, content, timeout).await;
            answer.map_err(|error| error.to_string())
        })
    })
}

/// The way into a group's log.
pub(crate) fn proposer(node: NodeHandle, group: &'static str) -> Proposer {
    Arc::new(move |entry, taken| {
        let node = node.clone();
        Box::pin(async move {
            let committed = node.propose_telling(group, entry, taken).await;
            let committed = committed.map_err(|error| match error {
                ProposeError::Unknown(why) => SubmitError::Unknown(why),
                error => SubmitError::NotDone(error.to_string()),
            });
            Ok(committed?.answer)
        })
    })
}

/// What is waited for before a group's state is read.
pub(crate) fn barrier(node: NodeHandle, group: &'static str) -> Barrier {
    Arc::new(move || {
        let (tell, told) = oneshot::channel();
        node.run(move |node| {
            node.read(group, move |result| {
                let _ = tell.send(result.is_ok());
            });
        });
        Box::pin(async { told.await.unwrap_or(false) })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_are_never_sent_to_all_addresses() {
        let at = |listen: &str, advertise: Option<&str>, node: &str| {
            let (listen, node) = (listen.parse().unwrap(), node.parse().unwrap());
            advertised("tx", listen, advertise, &node)
        };
        assert_eq!(at("0.0.0.0:8091", None, "10.0.0.1:8701"), "10.0.0.1:8091");
        assert_eq!(at("[::]:8091", None, "10.0.0.1:8701"), "10.0.0.1:8091");
        assert_eq!(at("0.0.0.0:8091", None, "diwan-0:8701"), "diwan-0:8091");
        assert_eq!(at("0.0.0.0:8091", None, "127.0.0.1:8701"), "127.0.0.1:8091");
        assert_eq!(at("10.0.0.2:8091", None, "10.0.0.1:8701"), "10.0.0.2:8091");
        assert_eq!(at("0.0.0.0:8091", Some("a:1"), "10.0.0.1:8701"), "a:1");
    }
}
