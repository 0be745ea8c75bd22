//! The replication protocol between registry nodes.
//!
//! The protocol is specific to Diwan. It uses protobuf so that different versions interoperate
//! during a rolling upgrade.
//!
//! Each node streams the registrations of its own clients to every other node, in sequence order
//! and one message at a time. The [`NodesResponse`] acknowledges the highest sequence number
//! received. Periodically, a node adds [`Digest`]s of all its data. The receiver requests the slots
//! that differ, and they are sent as [`SlotCopy`]s.

use prost::Message;

/// Bolt class name of a [`NodesMessage`].
pub const NODES_CLASS: &str = "diwan.registry.Nodes";

/// An incarnation of a node: the period between two restarts.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Incarnation {
    /// Name of the node.
    #[prost(string, tag = "1")]
    pub node: String,
    /// Incarnation number, which increases with each start.
    #[prost(uint64, tag = "2")]
    pub epoch: u64,
}

/// The name of a service.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Name {
    /// Data ID of the service.
    #[prost(string, tag = "1")]
    pub data_id: String,
    /// Tenant of the service.
    #[prost(string, tag = "2")]
    pub instance_id: String,
    /// Group of the service.
    #[prost(string, tag = "3")]
    pub group: String,
}

/// One data item that an instance publishes.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct DataItem {
    /// The published data. Clients may publish null.
    #[prost(string, optional, tag = "1")]
    pub data: Option<String>,
}

/// The published state of an instance.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Instance {
    /// The published data items.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<DataItem>,
    /// Cell (zone) in which the instance runs.
    #[prost(string, tag = "2")]
    pub cell: String,
    /// Version, which the client increments on each change.
    #[prost(int64, tag = "3")]
    pub version: i64,
    /// Time of the last change, by the client's clock.
    #[prost(int64, tag = "4")]
    pub timestamp: i64,
    /// Whether the instance was published before its node restarted and its client has not
    /// reconnected yet.
    #[prost(bool, tag = "5")]
    pub provisional: bool,
}

/// A tombstone, which records that the client deregistered everything up to this version and time.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Message)]
pub struct Tombstone {
    /// Version of the deregistration, comparable to that of an [`Instance`].
    #[prost(int64, tag = "1")]
    pub version: i64,
    /// Time of the deregistration, comparable to that of an [`Instance`].
    #[prost(int64, tag = "2")]
    pub timestamp: i64,
}

/// An update or removal of an instance.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct InstanceChange {
    /// Sequence number among the changes of the origin node.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Index of the service in the message's `names`.
    #[prost(uint32, tag = "2")]
    pub name: u32,
    /// Registration ID.
    #[prost(string, tag = "3")]
    pub id: String,
    /// New state of the instance, or `None` if it was removed.
    #[prost(message, optional, tag = "4")]
    pub instance: Option<Instance>,
    /// Present if the client deregistered the instance explicitly.
    #[prost(message, optional, tag = "5")]
    pub withdrawn: Option<Tombstone>,
}

/// A full copy of the instances that one origin node has in one slot.
#[derive(Clone, PartialEq, Message)]
pub struct SlotCopy {
    /// The node at which the instances were registered.
    #[prost(message, optional, tag = "1")]
    pub origin: Option<Incarnation>,
    /// Slot number.
    #[prost(uint32, tag = "2")]
    pub slot: u32,
    /// Sequence number up to which the copy includes all changes.
    #[prost(uint64, tag = "3")]
    pub number: u64,
    /// The instances in the slot.
    #[prost(message, repeated, tag = "4")]
    pub instances: Vec<InstanceChange>,
}

/// A summary of a node's copy of one origin's data.
#[derive(Clone, PartialEq, Message)]
pub struct Digest {
    /// The node at which the instances were registered.
    #[prost(message, optional, tag = "1")]
    pub origin: Option<Incarnation>,
    /// Time since the origin was last known to be alive, in milliseconds.
    #[prost(uint64, tag = "2")]
    pub age_ms: u64,
    /// For each slot, the sequence number up to which all changes have been received.
    #[prost(uint64, repeated, tag = "3")]
    pub numbers: Vec<u64>,
    /// For each slot, a checksum of its instances.
    #[prost(fixed64, repeated, tag = "4")]
    pub sums: Vec<u64>,
}

/// A node's report of its own status.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct NodeStatus {
    /// The sender's incarnation.
    #[prost(message, optional, tag = "1")]
    pub life: Option<Incarnation>,
    /// Time since the node started to push lists to clients, in milliseconds. `None` if it has not
    /// started.
    #[prost(uint64, optional, tag = "2")]
    pub serving_ms: Option<u64>,
    /// The node's clock, in milliseconds since the Unix epoch.
    #[prost(uint64, tag = "3")]
    pub unix_ms: u64,
    /// Highest list version that the node has assigned.
    #[prost(int64, tag = "4")]
    pub version: i64,
    /// Address for the node's clients, as `ip:port`.
    #[prost(string, tag = "5")]
    pub address: String,
    /// Staleness bound in milliseconds: the node has all data that the live nodes had that long
    /// ago.
    #[prost(uint64, tag = "6")]
    pub heard_ms: u64,
    /// The incarnation's monotonic clock, in milliseconds. Earlier releases do not send it.
    #[prost(uint64, optional, tag = "7")]
    pub monotonic_ms: Option<u64>,
    /// Whether the node gives Nacos clients a `lastRefTime` in milliseconds. Earlier releases give
    /// them a version.
    #[prost(bool, tag = "8")]
    pub has_millis_ref_time: bool,
}

/// A replication message from one node to another.
#[derive(Clone, PartialEq, Message)]
pub struct NodesMessage {
    /// The sender's status.
    #[prost(message, optional, tag = "1")]
    pub standing: Option<NodeStatus>,
    /// Sequence number that precedes the changes in this message.
    #[prost(uint64, tag = "2")]
    pub after: u64,
    /// Sequence number up to which this message includes all changes.
    #[prost(uint64, tag = "3")]
    pub up_to: u64,
    /// Whether the sender has further changes pending.
    #[prost(bool, tag = "4")]
    pub more: bool,
    /// Names of the services that the changes and slots refer to.
    #[prost(message, repeated, tag = "5")]
    pub names: Vec<Name>,
    /// Changes of the sender's own instances.
    #[prost(message, repeated, tag = "6")]
    pub changes: Vec<InstanceChange>,
    /// Slots that the receiver requested.
    #[prost(message, repeated, tag = "7")]
    pub slots: Vec<SlotCopy>,
    /// Digests of all origins, as of after the changes.
    #[prost(message, repeated, tag = "8")]
    pub digests: Vec<Digest>,
}

/// A request for the slots whose digests differ.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct SlotRequest {
    /// The origin whose slots are requested.
    #[prost(message, optional, tag = "1")]
    pub origin: Option<Incarnation>,
    /// Slot numbers.
    #[prost(uint32, repeated, tag = "2")]
    pub slots: Vec<u32>,
}

/// The response to a [`NodesMessage`].
#[derive(Clone, PartialEq, Message)]
pub struct NodesResponse {
    /// The responder's status.
    #[prost(message, optional, tag = "1")]
    pub standing: Option<NodeStatus>,
    /// Sequence number up to which the responder has all of the sender's changes.
    #[prost(uint64, tag = "2")]
    pub known: u64,
    /// Slots that the responder lacks or that differ.
    #[prost(message, repeated, tag = "3")]
    pub wanted: Vec<SlotRequest>,
}
