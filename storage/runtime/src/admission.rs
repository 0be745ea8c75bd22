//! Access control for the node port.
//!
//! A node with a cluster token accepts Raft requests and JRaft CLI requests only on connections
//! that have proved the token. For an individual group, it also accepts them from the addresses in
//! that group's `jraft` list.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::str::FromStr;
use std::time::{Duration, Instant};

use diwan_core_timer::LogRateLimiter;
use diwan_storage_raft::ErrorCode;
use diwan_storage_replica::hello::ClusterToken;
use diwan_wire_jraft::Message;

use crate::address_filter::AddressFilter;
use crate::node::{Node, increment};

/// JRaft's `EACCES`, returned on connections that have not proved the token.
pub(crate) const UNAUTHENTICATED_CODE: ErrorCode = ErrorCode::Other(1016);
pub(crate) const UNPROVED_TEXT: &str =
    "this connection has not authenticated with the cluster token";

/// Address of a JRaft node or client that has no token: `ip` or `ip:port`.
///
/// Outbound connections are matched by IP address and port. Inbound connections come from arbitrary
/// ports, so they are matched by IP address only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JraftAddress {
    ip: IpAddr,
    port: Option<u16>,
}

/// Error from parsing a JRaft address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid address `{0}`: expected ip or ip:port, such as 10.0.0.5 or 10.0.0.5:8081")]
pub struct JraftAddressError(String);

impl FromStr for JraftAddress {
    type Err = JraftAddressError;

    fn from_str(text: &str) -> Result<Self, JraftAddressError> {
        let (ip, port) = match (text.parse::<IpAddr>(), text.parse::<SocketAddr>()) {
            (Ok(ip), _) => (ip, None),
            (_, Ok(addr)) => (addr.ip(), Some(addr.port())),
            _ => return Err(JraftAddressError(text.chars().take(80).collect())),
        };
        Ok(Self {
            ip: ip.to_canonical(),
            port,
        })
    }
}

impl JraftAddress {
    fn may_connect(&self, from: IpAddr) -> bool {
        self.ip == from.to_canonical()
    }

    /// Returns whether this entry matches the listening address `addr`.
    pub(crate) fn listens_at(&self, addr: SocketAddr) -> bool {
        self.may_connect(addr.ip()) && self.port.is_none_or(|port| port == addr.port())
    }
}

/// Authentication status of a request's sender.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    /// The sender has proved the token, or this node has no token.
    Member,
    /// An unauthenticated sender at this address.
    Unauthenticated(IpAddr),
}

/// Access rules of the node port, and counters of rejections.
pub(crate) struct Admission {
    pub(crate) token: Option<ClusterToken>,
    /// Restricts the port by source address if there is no token.
    pub(crate) filter: Option<Rc<AddressFilter>>,
    /// Requests that the filter rejected.
    pub(crate) address_rejected: Cell<u64>,
    /// Allowed JRaft addresses of each group by group index, followed by those of the companion.
    jraft: Vec<Vec<JraftAddress>>,
    /// Number of requests rejected on unauthenticated connections.
    pub(crate) unauthenticated_rejected: Cell<u64>,
    /// Number of inbound handshakes that this node rejected.
    pub(crate) handshakes_rejected: Cell<u64>,
    /// Number of outbound handshakes that failed.
    pub(crate) handshakes_failed: Cell<u64>,
    /// The nodes whose last complete handshake has rejected this node's token.
    token_rejected_by: RefCell<BTreeSet<String>>,
    /// Keeps unauthenticated peers from flooding the log.
    log_limit: LogRateLimiter,
}

impl Admission {
    pub(crate) fn new(token: Option<ClusterToken>, jraft: Vec<Vec<JraftAddress>>) -> Self {
        Self {
            token,
            filter: None,
            address_rejected: Cell::default(),
            jraft,
            unauthenticated_rejected: Cell::default(),
            handshakes_rejected: Cell::default(),
            handshakes_failed: Cell::default(),
            token_rejected_by: RefCell::default(),
            log_limit: LogRateLimiter::new(1, Duration::from_secs(1)),
        }
    }

    /// Enables the address filter, unless there is a token.
    pub(crate) fn with_filter(mut self, is_enabled: bool) -> Self {
        self.filter = (is_enabled && self.token.is_none()).then(Rc::default);
        self
    }

    /// Records a request that the filter rejected. Only the first of a connection is logged.
    pub(crate) fn reject_address(&self, from: SocketAddr, reason: &str, is_first: bool) {
        increment(&self.address_rejected);
        if let Some(filter) = &self.filter {
            filter.record_rejection();
        }
        if is_first && let Some(unlogged) = self.log_limit.allow_line(Instant::now()) {
            tracing::warn!(%from, unlogged, "rejected a request on the node port: {reason}");
        }
    }

    /// Returns whether `caller` may send requests for the group at index `group_index`, or for any
    /// group if `group_index` is `None`.
    pub(crate) fn admits(&self, caller: Caller, group_index: Option<usize>) -> bool {
        let Caller::Unauthenticated(ip) = caller else {
            return true;
        };
        let is_listed =
            |list: &Vec<JraftAddress>| list.iter().any(|address| address.may_connect(ip));
        match group_index {
            Some(group_index) => self.jraft.get(group_index).is_some_and(is_listed),
            None => self.jraft.iter().any(is_listed),
        }
    }

    /// Records a request rejected for lack of a token. Only the `is_first` one of a connection is
    /// logged.
    pub(crate) fn record_unauthenticated_request(&self, from: SocketAddr, is_first: bool) {
        increment(&self.unauthenticated_rejected);
        if is_first && let Some(unlogged) = self.log_limit.allow_line(Instant::now()) {
            tracing::warn!(%from, unlogged, "rejected a request on the node port: {UNPROVED_TEXT}");
        }
    }

    /// Records a rejected inbound handshake.
    pub(crate) fn record_rejected_handshake(
        &self,
        from: SocketAddr,
        reason: &dyn std::fmt::Display,
    ) {
        increment(&self.handshakes_rejected);
        if let Some(unlogged) = self.log_limit.allow_line(Instant::now()) {
            tracing::warn!(%from, unlogged, "rejected the handshake of another node: {reason}");
        }
    }
}

impl Node {
    /// Returns the nodes that have rejected this node's cluster token, and not accepted it since.
    pub fn token_rejected_by(&self) -> BTreeSet<String> {
        self.admission.token_rejected_by.borrow().clone()
    }

    pub(crate) fn record_token_verdict(&self, peer: String, is_accepted: bool) {
        let mut rejected_by = self.admission.token_rejected_by.borrow_mut();
        if is_accepted {
            rejected_by.remove(&peer);
        } else {
            rejected_by.insert(peer);
        }
    }
}

/// Returns the name of the group in a Raft or CLI request.
pub(crate) fn request_group_name(message: &Message) -> Option<&str> {
    Some(match message {
        Message::RequestVoteRequest(request) => &request.group_id,
        Message::AppendEntriesRequest(request) => &request.group_id,
        Message::InstallSnapshotRequest(request) => &request.group_id,
        Message::TimeoutNowRequest(request) => &request.group_id,
        Message::ReadIndexRequest(request) => &request.group_id,
        Message::AddPeerRequest(request) => &request.group_id,
        Message::RemovePeerRequest(request) => &request.group_id,
        Message::ChangePeersRequest(request) => &request.group_id,
        Message::AddLearnersRequest(request) => &request.group_id,
        Message::RemoveLearnersRequest(request) => &request.group_id,
        Message::ResetLearnersRequest(request) => &request.group_id,
        Message::ResetPeerRequest(request) => &request.group_id,
        Message::TransferLeaderRequest(request) => &request.group_id,
        Message::SnapshotRequest(request) => &request.group_id,
        Message::GetLeaderRequest(request) => &request.group_id,
        Message::GetPeersRequest(request) => &request.group_id,
        _ => return None,
    })
}

/// Returns the index of the group that a request refers to, if this thread hosts it.
pub(crate) fn request_group_index(node: &Node, message: &Message) -> Option<usize> {
    if let Message::GetFileRequest(request) = message {
        let readers = node.snapshot_readers.borrow();
        return readers.get(&request.reader_id).map(|reader| reader.group);
    }
    let group = request_group_name(message)?;
    // Operators use the group name without the cluster suffix.
    node.group_index_of_wire_name(group)
        .or_else(|| node.group_index_of(group))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]
    use super::*;

    #[test]
    fn inbound_matches_by_ip_and_outbound_by_ip_and_port() {
        let address = |text: &str| text.parse::<JraftAddress>().unwrap();
        let ip = |text: &str| text.parse::<IpAddr>().unwrap();
        let socket = |text: &str| text.parse::<SocketAddr>().unwrap();

        assert!(address("10.0.0.5").may_connect(ip("::ffff:10.0.0.5")));
        assert!(address("10.0.0.5:8081").may_connect(ip("10.0.0.5")));
        assert!(!address("10.0.0.5").may_connect(ip("10.0.0.6")));

        assert!(address("10.0.0.5").listens_at(socket("10.0.0.5:1")));
        assert!(address("[::1]:8081").listens_at(socket("[::1]:8081")));
        assert!(!address("10.0.0.5:8081").listens_at(socket("10.0.0.5:8082")));

        for invalid in ["", "host", "host:1", "10.0.0.5:", "10.0.0.0/8"] {
            assert!(invalid.parse::<JraftAddress>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn jraft_address_list_applies_only_to_its_own_group() {
        let admission = Admission::new(None, vec![vec![], vec!["10.0.0.5".parse().unwrap()]]);
        let listed = Caller::Unauthenticated("10.0.0.5".parse().unwrap());
        let unlisted = Caller::Unauthenticated("10.0.0.6".parse().unwrap());

        for (caller, group_index, admitted) in [
            (listed, Some(0), false),
            (listed, Some(1), true),
            (listed, None, true),
            (unlisted, Some(1), false),
            (unlisted, None, false),
            (Caller::Member, Some(0), true),
        ] {
            assert_eq!(
                admission.admits(caller, group_index),
                admitted,
                "{caller:?} {group_index:?}"
            );
        }
    }
}
