//! The connections of this node's resource managers, by the resources that they serve.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use diwan_wire_seata::BranchType;

use super::call::{Channel, address_in_client_id};
use super::peers::{BranchCall, Candidate};

/// The most specific fact that a connection shares with a branch's client.
#[derive(Clone, Copy, Debug)]
pub(super) enum Affinity {
    Resource = 0,
    Application = 1,
    /// The application and the IP address.
    Host = 2,
    /// The application, the IP address and the port.
    Address = 3,
}

/// Connections of resource managers, by resource ID.
#[derive(Default)]
pub(super) struct ResourceChannels {
    by_resource: RefCell<BTreeMap<Rc<str>, Vec<Rc<Channel>>>>,
}

impl ResourceChannels {
    pub(super) fn register(&self, channel: &Rc<Channel>, resources: &[Rc<str>]) {
        for resource in resources {
            let mut registered = channel.resources.borrow_mut();
            if !registered.contains(resource) {
                registered.push(resource.clone());
                let mut by_resource = self.by_resource.borrow_mut();
                by_resource
                    .entry(resource.clone())
                    .or_default()
                    .push(channel.clone());
            }
        }
    }

    pub(super) fn unregister(&self, channel: &Rc<Channel>) {
        for resource in std::mem::take(&mut *channel.resources.borrow_mut()) {
            let mut by_resource = self.by_resource.borrow_mut();
            let Some(channels) = by_resource.get_mut(&resource) else {
                continue;
            };
            channels.retain(|existing| !Rc::ptr_eq(existing, channel));
            if channels.is_empty() {
                by_resource.remove(&resource);
            }
        }
    }

    /// Returns one connection for each resource.
    pub(super) fn one_channel_per_resource(&self) -> Vec<(Rc<str>, Rc<Channel>)> {
        let by_resource = self.by_resource.borrow();
        let pairs = by_resource
            .iter()
            .filter_map(|(resource, channels)| Some((resource.clone(), channels.last()?.clone())));
        pairs.collect()
    }

    /// Returns the connections that may run a branch's phase two, the newest first.
    pub(super) fn candidates(&self, call: &BranchCall) -> Vec<Candidate> {
        let by_resource = self.by_resource.borrow();
        let first_part = call.resource.split(',').next().unwrap_or_default();
        let channels = by_resource.get(first_part).into_iter().flatten().rev();
        channels
            .filter(|channel| channel.serves(&call.resource))
            .filter_map(|channel| {
                Some(Candidate {
                    connection: channel.id(),
                    affinity: affinity_to_client(channel, call.kind(), &call.client)? as u32,
                    is_silent: channel.is_silent(),
                })
            })
            .collect()
    }
}

/// Returns how closely a connection is related to the branch's client, or `None` if it must not be
/// called.
///
/// Source:
/// apache/incubator-seata:core/src/main/java/org/apache/seata/core/rpc/netty/ChannelManager.java
/// (`getChannel`).
fn affinity_to_client(
    channel: &Channel,
    branch_type: BranchType,
    client: &str,
) -> Option<Affinity> {
    let address = address_in_client_id(client, &channel.client().application);
    let remote = channel.connection.remote();

    match address {
        Some(address) if address == remote => Some(Affinity::Address),
        Some(address) if address.ip() == remote.ip() => Some(Affinity::Host),
        Some(_) => Some(Affinity::Application),
        // Any client of a database can apply its undo log, and any engine can continue a saga.
        None => {
            matches!(branch_type, BranchType::At | BranchType::Saga).then_some(Affinity::Resource)
        }
    }
}
