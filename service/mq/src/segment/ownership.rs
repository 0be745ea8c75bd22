//! The records in the bucket that state which cluster owns an object, and when it is deleted.
//!
//! ```text
//! SEGMENT/CHECKSUM.seg                       the object
//! SEGMENT/CHECKSUM.owner.GENERATION.CLUSTER  the record with the highest generation names the owner
//! SEGMENT/CHECKSUM.delete.DUE_MS.CLUSTER     CLUSTER has released the object
//! ```
//!
//! A cluster is named by its [`Epoch`], which a restore and a forced recovery change. An object
//! without an owner record belongs to the cluster that has been through neither. Unrelated clusters
//! share that name, but none of their segments.
//!
//! Records are empty and are never replaced. One listing therefore returns all of them, and the store
//! needs no conditional writes.

use std::collections::BTreeMap;
use std::io;

use diwan_service_role::Epoch;
use diwan_storage_objects::ListedObject;

use super::tier::Tier;

/// Returns the name of a cluster in the bucket. Some stores need a tilde to be escaped.
pub(super) fn cluster_name(epoch: &Epoch) -> String {
    epoch.to_suffix().replace('~', "_")
}

fn parse_record(text: &str) -> Option<(u64, Epoch)> {
    let (number, cluster) = text.split_once('.')?;
    let epoch = Epoch::from_suffix(&cluster.replace('_', "~"));
    Some((number.parse().ok()?, epoch))
}

/// The part of a name that an object shares with its records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectId {
    /// The [name](crate::state::Segment::name) of the segment.
    pub(super) segment: String,
    pub(super) checksum: u32,
}

impl ObjectId {
    /// Returns the ID and the rest of a name, or `None` if the name has another form.
    fn parse(name: &str) -> Option<(Self, &str)> {
        let (segment, file) = name.split_once('/')?;
        let (checksum, rest) = file.split_once('.')?;
        let id = Self {
            segment: segment.to_owned(),
            checksum: u32::from_str_radix(checksum, 16).ok()?,
        };
        id.segment_number().map(|_| (id, rest))
    }

    pub(super) fn segment_number(&self) -> Option<u64> {
        self.segment.split_once('-')?.0.parse().ok()
    }

    fn object_name(&self, rest: &str) -> String {
        format!("{}/{:08x}.{rest}", self.segment, self.checksum)
    }

    fn record_name(&self, kind: &str, (number, cluster): &(u64, Epoch)) -> String {
        self.object_name(&format!("{kind}.{number}.{}", cluster_name(cluster)))
    }
}

/// An object and its records, as a listing has shown them.
#[derive(Debug)]
pub(super) struct StoredObject {
    pub(super) id: ObjectId,
    /// Size of the object, or `None` if only records exist.
    pub(super) bytes: Option<u64>,
    /// The generation and the cluster of each owner record.
    owners: Vec<(u64, Epoch)>,
    /// The due time and the cluster of each deletion record.
    deletions: Vec<(u64, Epoch)>,
}

impl StoredObject {
    /// Describes an object that has no records.
    pub(super) fn new(id: ObjectId) -> Self {
        Self {
            id,
            bytes: None,
            owners: Vec::new(),
            deletions: Vec::new(),
        }
    }

    /// Returns the objects of one segment.
    pub(super) fn list_for_segment(tier: &dyn Tier, segment: &str) -> io::Result<Vec<Self>> {
        let mut objects = BTreeMap::new();
        for listed in tier.list(segment) {
            let listed = listed?;
            if let Some((id, rest)) = ObjectId::parse(&listed.name) {
                let object = objects.entry(id.clone()).or_insert_with(|| Self::new(id));
                object.add_listed_entry(rest, listed.bytes);
            }
        }
        Ok(objects.into_values().collect())
    }

    /// Returns all objects without holding them in memory. The result may be outdated, and lacks
    /// records if the store does not sort its listings. [Reload](Self::reload) it before a change.
    pub(super) fn list_all(tier: &dyn Tier) -> impl Iterator<Item = io::Result<Self>> + use<> {
        let mut listing = tier.list("").fuse();
        let mut current = None::<Self>;

        std::iter::from_fn(move || {
            for listed in listing.by_ref() {
                let ListedObject { name, bytes } = match listed {
                    Ok(listed) => listed,
                    Err(error) => return Some(Err(error)),
                };
                let Some((id, rest)) = ObjectId::parse(&name) else {
                    continue;
                };

                let complete = current.take_if(|object| object.id != id);
                current
                    .get_or_insert_with(|| Self::new(id))
                    .add_listed_entry(rest, bytes);
                if complete.is_some() {
                    return complete.map(Ok);
                }
            }
            current.take().map(Ok)
        })
    }

    /// Returns the current records of this object.
    pub(super) fn reload(self, tier: &dyn Tier) -> io::Result<Self> {
        let objects = Self::list_for_segment(tier, &self.id.segment)?;
        let current = objects.into_iter().find(|object| object.id == self.id);
        Ok(current.unwrap_or_else(|| Self::new(self.id)))
    }

    fn add_listed_entry(&mut self, rest: &str, bytes: u64) {
        match rest.split_once('.') {
            Some(("owner", record)) => self.owners.extend(parse_record(record)),
            Some(("delete", record)) => self.deletions.extend(parse_record(record)),
            None if rest == "seg" => self.bytes = Some(bytes),
            _ => {}
        }
    }

    pub(super) fn owner(&self) -> Epoch {
        let newest = self.owners.iter().max();
        newest.map(|(_, owner)| owner.clone()).unwrap_or_default()
    }

    /// Returns the time from which the owner may delete the object, if it has released it. The
    /// records of former owners have no effect.
    pub(super) fn deletion_due_ms(&self) -> Option<u64> {
        let owner = self.owner();
        let valid = self
            .deletions
            .iter()
            .filter(|(_, cluster)| *cluster == owner);
        valid.map(|(due_ms, _)| *due_ms).max()
    }

    /// Makes `cluster` the owner.
    pub(super) fn claim(&mut self, tier: &dyn Tier, cluster: &Epoch) -> io::Result<()> {
        if self.owner() == *cluster {
            return Ok(());
        }

        let newest = self.owners.iter().map(|(generation, _)| *generation).max();
        let generation = newest.map_or(0, |generation| generation.saturating_add(1));
        let record = (generation, cluster.clone());
        tier.write(&self.id.record_name("owner", &record), &mut io::empty())?;
        self.owners.push(record);
        Ok(())
    }

    /// Records that the owner may delete the object from `due_ms` on.
    pub(super) fn schedule_deletion(&self, tier: &dyn Tier, due_ms: u64) -> io::Result<()> {
        let name = self.id.record_name("delete", &(due_ms, self.owner()));
        tier.write(&name, &mut io::empty())
    }

    /// Deletes the object before its records, so that an interruption leaves at most empty records
    /// behind.
    pub(super) fn delete(&self, tier: &dyn Tier) -> io::Result<()> {
        tier.delete(&self.id.object_name("seg"))?;

        let owners = self.owners.iter().map(|record| ("owner", record));
        let deletions = self.deletions.iter().map(|record| ("delete", record));
        owners
            .chain(deletions)
            .try_for_each(|(kind, record)| tier.delete(&self.id.record_name(kind, record)))
    }
}
