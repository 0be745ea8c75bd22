//! Restricts the node port by source address, for nodes that cannot authenticate their peers.
//!
//! Without a cluster token or mutual TLS, any host that reaches the port could join the cluster and
//! read every log. The filter is weaker than a token: it trusts every process on a member's host.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::time::{Duration, Instant};

use diwan_storage_raft::PeerId;
use tokio::task::JoinSet;

use crate::admission::Caller;
use crate::node::Node;
use crate::peers::{self, node_of};

/// Message class that requests the names of the members that a node knows, one per line.
pub(crate) const MEMBERS_CLASS: &str = "diwan.Members";
/// Message class that requests a node's name. Any host may send it.
pub const NAME_CLASS: &str = "diwan.Name";

pub(crate) const NOT_A_MEMBER: &str = "this address is not a member of the cluster: use the admin port, or set cluster.token_file on all nodes";
pub(crate) const NOT_AN_OPERATOR: &str = "without a cluster token, this port accepts membership changes only from loopback and raft.jraft addresses: use the admin port (`diwan cluster`, or `diwan raft` without --peers)";

/// Interval at which the filter checks for rejected requests, which trigger a refresh.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Host names are resolved and removed members are dropped at this interval.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that only other members know is trusted for this long.
const REPORT_LIFETIME: Duration = Duration::from_secs(30);

/// The permissions of a source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trust {
    /// May send any request.
    Operator,
    /// May send any request except JRaft's commands that change a group.
    Member,
    /// May only replicate to this node, which has not joined a cluster yet.
    FirstLeader,
    /// May send no requests.
    None,
}

#[derive(Default)]
pub(crate) struct AddressFilter {
    /// A cache of the members' addresses.
    allowed: RefCell<HashSet<IpAddr>>,
    /// The addresses of the members that have host names.
    resolved: RefCell<HashMap<PeerId, Vec<IpAddr>>>,
    /// Members that other members reported. A node that was down during a membership change would
    /// otherwise reject the new leader forever.
    reported: RefCell<HashMap<PeerId, Instant>>,
    /// The last address that replicated to this node while it was empty. The first entries can list
    /// members from before that leader joined.
    first_leader: Cell<Option<IpAddr>>,
    has_rejected: Cell<bool>,
}

impl AddressFilter {
    pub(crate) fn record_first_leader(&self, ip: IpAddr) {
        self.first_leader.set(Some(ip.to_canonical()));
    }

    pub(crate) fn record_rejection(&self) {
        self.has_rejected.set(true);
    }
}

impl Node {
    /// Returns the nodes that are members of this thread's groups, or are being added to one.
    pub(crate) fn group_members(&self) -> BTreeSet<PeerId> {
        let mut nodes = BTreeSet::new();
        self.for_each_group(|hosted| {
            let status = hosted.group.raft().status();
            nodes.extend(status.configuration.members().iter().map(node_of));
            nodes.extend(status.peers.iter().map(|follower| node_of(&follower.peer)));
        });
        nodes
    }

    /// Returns the nodes that are members of any log, or that this node is adding to one.
    pub(crate) fn member_nodes(&self) -> BTreeSet<PeerId> {
        let mut nodes = self.group_members();
        nodes.extend(self.shared.companion_members().iter().cloned());
        let external_logs = self.external_logs.borrow();
        let names = external_logs.values().flat_map(|log| log.members());
        nodes.extend(names.filter_map(|name| Some(node_of(&name.parse().ok()?))));
        nodes
    }

    pub(crate) fn trust_of_address(&self, ip: IpAddr) -> Trust {
        let Some(filter) = &self.admission.filter else {
            return Trust::Operator;
        };

        let ip = ip.to_canonical();
        if ip.is_loopback() || self.admission.admits(Caller::Unauthenticated(ip), None) {
            return Trust::Operator;
        }

        if filter.allowed.borrow().contains(&ip) {
            return Trust::Member;
        }

        let members = self.member_nodes();
        let resolved = filter.resolved.borrow();
        let reported = filter.reported.borrow();
        let has_address = |node: &PeerId| match peers::literal_address(node) {
            Some(address) => address.ip().to_canonical() == ip,
            None => resolved
                .get(node)
                .is_some_and(|addresses| addresses.contains(&ip)),
        };
        let is_joining =
            || filter.first_leader.get() == Some(ip) && !members.contains(&node_of(&self.id));

        if members.iter().chain(reported.keys()).any(has_address) {
            filter.allowed.borrow_mut().insert(ip);
            Trust::Member
        } else if members.is_empty() || is_joining() {
            Trust::FirstLeader
        } else {
            Trust::None
        }
    }
}

/// Keeps the filter's addresses current until the node stops.
pub(crate) async fn refresh_address_filter(weak_node: Weak<Node>, filter: Rc<AddressFilter>) {
    let mut refreshed_at: Option<Instant> = None;
    while let Some(node) = weak_node.upgrade() {
        let has_rejected = filter.has_rejected.take();
        let mut tasks = JoinSet::new();

        // Refresh periodically, and as soon as a connection has been rejected.
        if has_rejected || refreshed_at.is_none_or(|time| time.elapsed() >= REFRESH_INTERVAL) {
            refreshed_at = Some(Instant::now());
            let mut nodes = node.member_nodes();
            if nodes.contains(&node_of(&node.id)) {
                filter.first_leader.take();
            }

            let mut reported = filter.reported.borrow_mut();
            reported.retain(|_, time| time.elapsed() < REPORT_LIFETIME);
            nodes.extend(reported.keys().cloned());
            let mut resolved = filter.resolved.borrow_mut();
            resolved.retain(|name, _| nodes.contains(name));
            filter.allowed.borrow_mut().clear();

            for member in nodes {
                // The rejected peer may be a member that this node has not learned of yet, so ask
                // the others for their lists.
                if has_rejected && member != node_of(&node.id) {
                    let response = node.call(&member, MEMBERS_CLASS, &[], REQUEST_TIMEOUT);
                    let filter = filter.clone();
                    tasks.spawn_local(async move {
                        if let Ok(names) = response.await {
                            add_reported_members(&filter, &String::from_utf8_lossy(&names));
                        }
                    });
                }
                if peers::literal_address(&member).is_none() {
                    tasks.spawn_local(resolve_member_addresses(filter.clone(), member));
                }
            }
        }

        // The node must be able to stop while this task waits, so no strong reference is held.
        drop(node);
        tasks.join_all().await;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn add_reported_members(filter: &AddressFilter, names: &str) {
    let members = names.lines().filter_map(|name| name.parse().ok());
    let mut reported = filter.reported.borrow_mut();
    reported.extend(members.map(|member| (member, Instant::now())));
}

/// Resolves a member's host name. If that fails, the member keeps its previous addresses.
async fn resolve_member_addresses(filter: Rc<AddressFilter>, member: PeerId) {
    if let Ok(addresses) = peers::resolve_in_background(&member).await {
        let ips = addresses.iter().map(|address| address.ip().to_canonical());
        filter.resolved.borrow_mut().insert(member, ips.collect());
    }
}
