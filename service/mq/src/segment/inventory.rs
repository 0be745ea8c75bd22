//! Releases, deletes, checks and adopts the objects of one log, according to their
//! [records](super::ownership).

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_service_role::Epoch;

use super::ownership::StoredObject;
use super::store::SegmentStore;
use super::tier::Tier;
use crate::state::{Broker, Segment};

/// Maximum number of missing objects that one review logs by name.
const LOGGED_OBJECTS_MAX: usize = 10;

/// The result of a [review](Inventory::review).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReviewFindings {
    /// Number of needed objects that another cluster owns.
    pub inherited: u64,
    /// Number of inherited objects whose deletion their owner has scheduled.
    pub endangered: u64,
    /// Number of needed objects that are missing or have the wrong size.
    pub missing: u64,
    /// Size of the objects that wait for the end of their grace period.
    pub released_bytes: u64,
}

/// The objects that an [adoption](Inventory::adopt) takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdoptionScope {
    /// Only the objects that the state refers to.
    Needed,
    /// All objects. Those that the state does not need are deleted from `due_ms` on.
    All { due_ms: u64 },
}

/// The progress of an [adoption](Inventory::adopt).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Adoption {
    pub adopted: u64,
    /// Whether the time limit has ended the adoption early.
    pub has_more: bool,
}

/// The objects of one log, from the point of view of one cluster. All methods block, and fail if the
/// store is unavailable.
pub struct ObjectInventory {
    tier: Arc<dyn Tier>,
    cluster: Epoch,
}

impl SegmentStore {
    /// Returns the inventory of the cluster in the given epoch.
    ///
    /// # Errors
    ///
    /// No object store is configured.
    pub fn inventory(&self, cluster: Epoch) -> io::Result<ObjectInventory> {
        let tier = self.tier()?.clone();
        Ok(ObjectInventory { tier, cluster })
    }
}

/// Returns the segment of `state` of which `object` is a copy.
fn segment_of_object<'a>(state: &'a Broker, object: &StoredObject) -> Option<&'a Segment> {
    let segment = state.segment_containing(object.id.segment_number()?)?;
    (segment.name() == object.id.segment).then_some(segment)
}

/// Returns whether `state` reads messages from `object`. Interrupted uploads and other clusters
/// create further copies of a segment.
fn is_needed(state: &Broker, object: &StoredObject) -> bool {
    let needed = segment_of_object(state, object).and_then(|segment| segment.object);
    needed.is_some_and(|needed| needed.checksum == object.id.checksum)
}

#[expect(clippy::missing_errors_doc, reason = "the type documents its errors")]
impl ObjectInventory {
    /// A forced recovery passes the objects of the earlier epochs to the new one.
    fn owns(&self, object: &StoredObject) -> bool {
        let owner = object.owner();
        owner == self.cluster || self.cluster.supersedes(&owner)
    }

    /// Schedules the deletion of this cluster's objects of a segment that holds no retained message.
    pub fn release_segment(&self, segment: &Segment, due_ms: u64) -> io::Result<()> {
        let tier = &*self.tier;
        for mut object in StoredObject::list_for_segment(tier, &segment.name())? {
            if self.owns(&object) {
                object.claim(tier, &self.cluster)?;
                object.schedule_deletion(tier, due_ms)?;
            }
        }
        Ok(())
    }

    /// Deletes the objects whose grace period has ended, and checks those that `state` needs. The
    /// state must be current.
    pub fn review(&self, state: &Broker, now_ms: u64) -> io::Result<ReviewFindings> {
        let mut findings = ReviewFindings::default();
        let mut present = BTreeSet::new();

        for object in StoredObject::list_all(&*self.tier) {
            let object = object?;
            let Some(segment) = segment_of_object(state, &object) else {
                findings.released_bytes += self.delete_if_due(object, now_ms)?;
                continue;
            };
            if !is_needed(state, &object) || object.bytes != segment.object.map(|it| it.bytes) {
                continue;
            }

            present.insert(segment.last);
            if self.owns(&object) {
                self.claim_after_recovery(object)?;
            } else {
                findings.inherited += 1;
                findings.endangered += u64::from(object.deletion_due_ms().is_some());
            }
        }

        let absent = state.segments().filter(|it| !present.contains(&it.last));
        let missing = absent.filter_map(|segment| Some(segment.object_name(segment.object?)));
        for (count, object) in missing.enumerate() {
            if count < LOGGED_OBJECTS_MAX {
                tracing::error!(
                    object,
                    "an object in mq.tier is missing or has the wrong size, so its messages cannot be read"
                );
            }
            findings.missing += 1;
        }
        Ok(findings)
    }

    /// Returns the size of the object if it is released and still in its grace period, or else 0.
    fn delete_if_due(&self, object: StoredObject, now_ms: u64) -> io::Result<u64> {
        let due_ms = |object: &StoredObject| object.deletion_due_ms().filter(|_| self.owns(object));
        match due_ms(&object) {
            None => return Ok(0),
            Some(due_ms) if due_ms > now_ms => return Ok(object.bytes.unwrap_or(0)),
            Some(_) => {}
        }

        let object = object.reload(&*self.tier)?;
        if due_ms(&object).is_some_and(|due_ms| due_ms <= now_ms) {
            object.delete(&*self.tier)?;
        }
        Ok(0)
    }

    /// Records the new owner, because the members that a recovery has left out may still run.
    fn claim_after_recovery(&self, object: StoredObject) -> io::Result<()> {
        if object.owner() == self.cluster {
            return Ok(());
        }

        let mut object = object.reload(&*self.tier)?;
        if self.owns(&object) {
            object.claim(&*self.tier, &self.cluster)?;
        }
        Ok(())
    }

    /// Makes this cluster the owner of other clusters' objects, which cancels their scheduled
    /// deletions. It stops at the first adoption that ends after `time_max`.
    pub fn adopt(
        &self,
        state: &Broker,
        scope: AdoptionScope,
        time_max: Duration,
    ) -> io::Result<Adoption> {
        let tier = &*self.tier;
        let mut progress = Adoption::default();
        let mut time_spent = Duration::ZERO;

        for object in StoredObject::list_all(tier) {
            let object = object?;
            // `due_ms` is set for an object that is adopted only in order to delete it.
            let due_ms = match scope {
                AdoptionScope::Needed if !is_needed(state, &object) => continue,
                AdoptionScope::All { due_ms } if segment_of_object(state, &object).is_none() => {
                    Some(due_ms)
                }
                _ => None,
            };
            // An object is settled if this cluster owns it and any required deletion is scheduled.
            let is_settled = |object: &StoredObject| {
                object.owner() == self.cluster
                    && (due_ms.is_none() || object.deletion_due_ms().is_some())
            };
            if is_settled(&object) {
                continue;
            }

            let started = Instant::now();
            // The listing may be outdated, so check the object's current state again.
            let mut object = object.reload(tier)?;
            if is_settled(&object) {
                continue;
            }
            object.claim(tier, &self.cluster)?;
            if let Some(due_ms) = due_ms {
                object.schedule_deletion(tier, due_ms)?;
            }

            progress.adopted += 1;
            time_spent += started.elapsed();
            if time_spent >= time_max {
                progress.has_more = true;
                break;
            }
        }
        Ok(progress)
    }
}
