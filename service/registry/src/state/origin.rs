//! Origins of instances. An origin is one incarnation of a node, tracked with its replication
//! progress and checksums.

use std::sync::Arc;
use std::time::Duration;

use diwan_wire_hash::{FNV_OFFSET_BASIS, fnv1a_extend};
use diwan_wire_registry::nodes::Incarnation;

/// Number of slots into which services are hashed by name. Nodes compare and repair their state
/// slot by slot.
pub(super) const SLOTS: usize = 256;

/// Index of an origin in [`Origins`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OriginId(u32);

/// The current incarnation of this node.
pub(super) const OWN: OriginId = OriginId(0);

#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) node: Arc<str>,
    pub(super) epoch: u64,
    /// Last known time at which any node had contact with the origin. Its instances are removed
    /// when this is older than the lease.
    pub(super) last_contact: Duration,
    /// Time at which the origin wrote the latest message that this node received directly.
    pub(super) last_direct_contact: Option<Duration>,
    /// Whether the origin's lease has expired. It stays expired until it contacts this node
    /// directly.
    pub(super) expired: bool,
    /// Sequence number up to which all of the origin's changes have been received.
    pub(super) stream_number: u64,
    /// Sequence number up to which each slot is complete. It can exceed `stream_number` after a
    /// slot repair.
    numbers: Box<[u64; SLOTS]>,
    /// Sum of the checksums of the origin's instances, per slot.
    pub(super) sums: Box<[u64; SLOTS]>,
}

impl Origin {
    fn new(node: Arc<str>, epoch: u64, last_contact: Duration) -> Self {
        Self {
            node,
            epoch,
            last_contact,
            last_direct_contact: None,
            expired: false,
            stream_number: 0,
            numbers: Box::new([0; SLOTS]),
            sums: Box::new([0; SLOTS]),
        }
    }

    pub(super) fn incarnation(&self) -> Incarnation {
        Incarnation {
            node: self.node.to_string(),
            epoch: self.epoch,
        }
    }

    /// Returns the sequence number up to which all of the origin's changes in a slot have been
    /// received.
    pub(super) fn complete_up_to(&self, slot: u8) -> u64 {
        self.stream_number.max(self.numbers[usize::from(slot)])
    }

    pub(super) fn mark_slot_complete(&mut self, slot: u8, number: u64) {
        let slot_number = &mut self.numbers[usize::from(slot)];
        *slot_number = number.max(*slot_number);
        let lowest = self.numbers.iter().min();
        self.stream_number = self.stream_number.max(lowest.copied().unwrap_or(0));
    }

    /// Resets the replication progress, so that the origin sends everything again.
    pub(super) fn reset_progress(&mut self) {
        self.stream_number = 0;
        self.numbers.fill(0);
    }

    pub(super) fn add_checksum(&mut self, slot: u8, sum: u64) {
        let slot_sum = &mut self.sums[usize::from(slot)];
        *slot_sum = slot_sum.wrapping_add(sum);
    }

    pub(super) fn subtract_checksum(&mut self, slot: u8, sum: u64) {
        let slot_sum = &mut self.sums[usize::from(slot)];
        *slot_sum = slot_sum.wrapping_sub(sum);
    }
}

/// All known origins. The first one is this node.
#[derive(Debug)]
pub(super) struct Origins(Vec<Origin>);

impl Origins {
    pub(super) fn new(node: &str, epoch: u64) -> Self {
        Self(vec![Origin::new(node.into(), epoch, Duration::ZERO)])
    }

    pub(super) fn get(&self, id: OriginId) -> &Origin {
        &self.0[id.0 as usize]
    }

    pub(super) fn get_mut(&mut self, id: OriginId) -> &mut Origin {
        &mut self.0[id.0 as usize]
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (OriginId, &Origin)> {
        (0..).map(OriginId).zip(&self.0)
    }

    pub(super) fn find(&self, incarnation: &Incarnation) -> Option<OriginId> {
        let is_match = |origin: &Origin| {
            origin.epoch == incarnation.epoch && *origin.node == *incarnation.node
        };
        self.iter()
            .find(|(_, candidate)| is_match(candidate))
            .map(|(id, _)| id)
    }

    /// Returns the ID of an origin, adding it if it is new. The index of a long-expired origin is
    /// reused.
    pub(super) fn find_or_add(
        &mut self,
        incarnation: &Incarnation,
        last_contact: Duration,
        forget_before: Duration,
    ) -> OriginId {
        if let Some(id) = self.find(incarnation) {
            return id;
        }

        let new = Origin::new(
            incarnation.node.as_str().into(),
            incarnation.epoch,
            last_contact,
        );
        let empty = |candidate: &Origin| candidate.sums.iter().all(|sum| *sum == 0);
        let forgotten = |candidate: &Origin| {
            candidate.expired && candidate.last_contact < forget_before && empty(candidate)
        };
        let free = self
            .iter()
            .find(|(_, candidate)| forgotten(candidate))
            .map(|(id, _)| id);

        match free {
            Some(id) => {
                *self.get_mut(id) = new;
                id
            }
            None => {
                self.0.push(new);
                OriginId(u32::try_from(self.0.len() - 1).unwrap_or(u32::MAX))
            }
        }
    }

    /// Returns whether a later incarnation of the same node is known.
    pub(super) fn is_superseded(&self, incarnation: &Incarnation) -> bool {
        let mut origins = self.0.iter();
        origins.any(|candidate| {
            *candidate.node == *incarnation.node && candidate.epoch > incarnation.epoch
        })
    }
}

/// FNV-1a hash with a final mix, so that sums of hashes distinguish sets. Nodes of all releases
/// compare these values, so the algorithm must never change.
#[derive(Clone, Copy, Debug)]
pub(super) struct StableHasher(u64);

impl StableHasher {
    pub(super) fn new(seed: u64) -> Self {
        Self(FNV_OFFSET_BASIS ^ seed)
    }

    /// Hashes `part` followed by its length.
    #[must_use]
    pub(super) fn with(self, part: &[u8]) -> Self {
        let bytes = part.iter().copied().chain(part.len().to_le_bytes());
        Self(fnv1a_extend(self.0, bytes))
    }

    pub(super) fn finish(self) -> u64 {
        let mut sum = self.0;
        sum = (sum ^ sum >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        sum ^ sum >> 33
    }
}
