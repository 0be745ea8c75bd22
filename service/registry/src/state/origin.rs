//! Origins of instances. An origin is one incarnation of a node, tracked with its replication
//! progress and checksums.

use std::sync::Arc;
use std::time::Duration;

use diwan_registry_wire::nodes::Life;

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
    pub(super) heard: Duration,
    /// Time at which the origin wrote the latest message that this node received directly.
    pub(super) met: Option<Duration>,
    /// Whether the origin's lease has expired. It stays expired until it contacts this node
    /// directly.
    pub(super) expired: bool,
    /// Sequence number up to which all of the origin's changes have been received.
    pub(super) stream: u64,
    /// Sequence number up to which each slot is complete. It can exceed `stream` after a slot
    /// repair.
    numbers: Box<[u64; SLOTS]>,
    /// Sum of the checksums of the origin's instances, per slot.
    pub(super) sums: Box<[u64; SLOTS]>,
}

impl Origin {
    fn new(node: Arc<str>, epoch: u64, heard: Duration) -> Self {
        Self {
            node,
            epoch,
            heard,
            met: None,
            expired: false,
            stream: 0,
            numbers: Box::new([0; SLOTS]),
            sums: Box::new([0; SLOTS]),
        }
    }

    pub(super) fn life(&self) -> Life {
        Life {
            node: self.node.to_string(),
            epoch: self.epoch,
        }
    }

    /// Returns the sequence number up to which all of the origin's changes in a slot have been
    /// received.
    pub(super) fn known(&self, slot: u8) -> u64 {
        self.stream.max(self.numbers[usize::from(slot)])
    }

    pub(super) fn know(&mut self, slot: u8, number: u64) {
        let known = &mut self.numbers[usize::from(slot)];
        *known = number.max(*known);
        let all = self.numbers.iter().min();
        self.stream = self.stream.max(all.copied().unwrap_or(0));
    }

    /// Resets the replication progress, so that the origin sends everything again.
    pub(super) fn forget(&mut self) {
        self.stream = 0;
        self.numbers.fill(0);
    }

    pub(super) fn add(&mut self, slot: u8, sum: u64) {
        let all = &mut self.sums[usize::from(slot)];
        *all = all.wrapping_add(sum);
    }

    pub(super) fn subtract(&mut self, slot: u8, sum: u64) {
        let all = &mut self.sums[usize::from(slot)];
        *all = all.wrapping_sub(sum);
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

    pub(super) fn all(&self) -> impl Iterator<Item = (OriginId, &Origin)> {
        (0..).map(OriginId).zip(&self.0)
    }

    pub(super) fn find(&self, life: &Life) -> Option<OriginId> {
        let is = |origin: &Origin| origin.epoch == life.epoch && *origin.node == *life.node;
        self.all().find(|(_, one)| is(one)).map(|(id, _)| id)
    }

    /// Returns the ID of an origin, adding it if it is new. The index of a long-expired origin is
    /// reused.
    pub(super) fn find_or_add(
        &mut self,
        life: &Life,
        heard: Duration,
        forget_before: Duration,
    ) -> OriginId {
        if let Some(id) = self.find(life) {
            return id;
        }
        let new = Origin::new(life.node.as_str().into(), life.epoch, heard);
        let empty = |one: &Origin| one.sums.iter().all(|sum| *sum == 0);
        let forgotten = |one: &Origin| one.expired && one.heard < forget_before && empty(one);
        let free = self.all().find(|(_, one)| forgotten(one)).map(|(id, _)| id);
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
    pub(super) fn is_outlived(&self, life: &Life) -> bool {
        let mut all = self.0.iter();
        all.any(|one| *one.node == *life.node && one.epoch > life.epoch)
    }
}

/// FNV-1a hash with a final mix, so that sums of hashes distinguish sets. Nodes of all releases
/// compare these values, so the algorithm must never change.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sum(u64);

impl Sum {
    pub(super) fn new(seed: u64) -> Self {
        Self(0xcbf2_9ce4_8422_2325 ^ seed)
    }

    /// Hashes `part` followed by its length.
    #[must_use]
    pub(super) fn with(mut self, part: &[u8]) -> Self {
        for byte in part.iter().chain(&part.len().to_le_bytes()) {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        }
        self
    }

    pub(super) fn finish(self) -> u64 {
        let mut sum = self.0;
        sum = (sum ^ sum >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
        sum ^ sum >> 33
    }
}
