//! An instance of a service, stored as one copy per node on which it is registered.

use std::sync::Arc;
use std::time::Duration;

use diwan_wire_registry::nodes;
use smallvec::SmallVec;

use super::connection::ConnectionId;
use super::ids::RegistId;
use super::origin::{OriginId, StableHasher};

/// The reason why a copy of an instance is kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    /// The instance is registered over this connection.
    Connection(ConnectionId),
    /// The connection has closed. The instance is removed at this time unless it is registered
    /// again.
    Grace(Duration),
    /// The shrink guard retains the instance until the guard ends.
    Held,
    /// The instance is registered on another node, from which it was replicated.
    Node,
}

/// The client's version counter and timestamp of a registration. The highest pair is the newest.
pub(super) type Edition = (i64, i64);

/// An instance's published data in one allocation. Each item is a u32 (its length plus one, or 0
/// for null) followed by its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InstanceData(Arc<[u8]>);

impl InstanceData {
    pub(super) fn new<'a>(items: impl Iterator<Item = Option<&'a str>> + Clone) -> Self {
        let bytes = items.clone().map(|item| 4 + item.map_or(0, str::len));
        let mut encoded = Vec::with_capacity(bytes.sum());
        for item in items {
            let length = item.map_or(0, |item| item.len() + 1);
            encoded.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_le_bytes());
            encoded.extend_from_slice(item.unwrap_or_default().as_bytes());
        }
        Self(encoded.into())
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn items(&self) -> impl Iterator<Item = Option<String>> {
        let mut rest = &*self.0;
        std::iter::from_fn(move || {
            let (length, after) = rest.split_first_chunk::<4>()?;
            let length = u32::from_le_bytes(*length) as usize;
            let (text, after) = after.split_at_checked(length.saturating_sub(1))?;
            rest = after;
            Some((length > 0).then(|| String::from_utf8_lossy(text).into_owned()))
        })
    }
}

/// One node's record of an instance. Each node has its own copy, so that a late disconnect on one
/// node cannot remove an instance that has moved to another.
#[derive(Clone, Debug)]
pub(super) struct InstanceCopy {
    pub(super) origin: OriginId,
    /// Sequence number of this copy among its origin's changes.
    pub(super) number: u64,
    pub(super) data: InstanceData,
    /// Cell (zone) in which the instance runs.
    pub(super) cell: Arc<str>,
    pub(super) edition: Edition,
    pub(super) owner: Owner,
    /// Whether the instance was recovered from the journal and its client has not registered it
    /// again yet.
    pub(super) provisional: bool,
    /// Cached result of [`InstanceCopy::checksum`], set when the copy is stored.
    pub(super) sum: u64,
}

impl InstanceCopy {
    pub(super) fn has_same_content(&self, other: &Self) -> bool {
        self.data == other.data && self.cell == other.cell
    }

    /// Computes the checksum for digests over everything that clients see of the instance. `seed`
    /// is the checksum of the service's name.
    pub(super) fn checksum(&self, seed: u64, id: &RegistId) -> u64 {
        let sum = StableHasher::new(seed).with(&[u8::from(self.provisional)]);
        let sum = match id {
            RegistId::Uuid(uuid) => sum.with(uuid),
            RegistId::Text(text) => sum.with(text.as_bytes()),
        };
        let (version, timestamp) = self.edition;
        let sum = sum
            .with(&version.to_le_bytes())
            .with(&timestamp.to_le_bytes());
        sum.with(self.cell.as_bytes())
            .with(self.data.bytes())
            .finish()
    }

    pub(super) fn to_wire(&self) -> nodes::Instance {
        let items = self.data.items().map(|data| nodes::DataItem { data });
        nodes::Instance {
            items: items.collect(),
            cell: self.cell.to_string(),
            version: self.edition.0,
            timestamp: self.edition.1,
            provisional: self.provisional,
        }
    }
}

/// All copies of one instance. There is almost always exactly one.
pub(super) type Copies = SmallVec<[InstanceCopy; 1]>;

pub(super) fn copy_of_origin(copies: &Copies, origin: OriginId) -> Option<&InstanceCopy> {
    copies.iter().find(|copy| copy.origin == origin)
}

/// Returns the copy that subscribers see: the newest one that was not unregistered. All nodes
/// choose the same copy.
pub(super) fn visible_copy(copies: &Copies, withdrawn: Option<Edition>) -> Option<&InstanceCopy> {
    let current = copies
        .iter()
        .filter(|copy| withdrawn.is_none_or(|withdrawn| copy.edition > withdrawn));
    current.max_by_key(|copy| (copy.edition, copy.sum))
}
