//! Checks that the objects to which a backup refers are in object storage.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use diwan_storage_log::RequiredObject;
use diwan_storage_objects::{Bucket, BucketOptions, Location, LocationError};
use serde::{Deserialize, Serialize};

use crate::error::BackupError;
use crate::format::{Head, Total};

const TIER_RETRY_PERIOD: Duration = Duration::from_secs(60);

/// The stored form of a [`RequiredObject`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "RequiredObject")]
struct StoredFields {
    name: String,
    bytes: u64,
    file: String,
}

/// An item of a log's list of objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ListedObject(#[serde(with = "StoredFields")] pub(crate) RequiredObject);

/// The size of each object by its name, for each log that needs objects.
pub type ObjectsByLog = BTreeMap<String, BTreeMap<String, u64>>;

/// The reason why the object store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ObjectStoreError {
    /// The URL in the backup or in the settings is invalid.
    #[error("invalid URL of the object store: {0}")]
    Url(#[from] LocationError),
    /// The store has failed or has rejected a request.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The outcome of a check that has found no defect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectCheck {
    /// The backup refers to no object.
    NoObjects,
    /// All objects are at this location.
    Present(Location),
    /// The backup refers to objects, but neither it nor the caller has named their location. Release
    /// 0.2.0 did not record it.
    UnknownLocation,
}

/// Checks that each object that a backup needs exists and has the right size. `location` overrides
/// the location that the backup names.
///
/// # Errors
///
/// An object is missing or has the wrong size, or the store cannot be reached.
pub fn check_objects(
    head: &Head,
    total: &Total,
    location: Option<&Location>,
) -> Result<ObjectCheck, BackupError> {
    if total.objects.is_empty() {
        return Ok(ObjectCheck::NoObjects);
    }

    let location = match (location, &head.object_store) {
        (Some(location), _) => location.clone(),
        (None, Some(url)) => url.parse().map_err(ObjectStoreError::Url)?,
        (None, None) => return Ok(ObjectCheck::UnknownLocation),
    };

    let mut defects = Vec::new();
    for (log, objects) in &total.objects {
        let found = find_defects(&location.join(log), objects);
        defects.extend(found.map_err(ObjectStoreError::Io)?);
    }

    if defects.is_empty() {
        Ok(ObjectCheck::Present(location))
    } else {
        Err(BackupError::Incomplete(defects))
    }
}

/// Opens the objects of a log with a client that outlasts the throttling of their store.
pub(crate) fn open_tier(directory: Location) -> io::Result<Bucket> {
    let options = BucketOptions {
        retry_period: TIER_RETRY_PERIOD,
        ..BucketOptions::default()
    };
    Bucket::open_with(directory, options)
}

/// Lists the directory, which takes one request per thousand objects instead of one for each.
fn find_defects(directory: &Location, objects: &BTreeMap<String, u64>) -> io::Result<Vec<String>> {
    let mut unseen = objects.clone();
    let mut defects = Vec::new();

    for listed in open_tier(directory.clone())?.list("") {
        let listed = listed?;
        let expected_bytes = unseen.remove(&listed.name);
        if let Some(expected_bytes) = expected_bytes.filter(|bytes| *bytes != listed.bytes) {
            let object = directory.join(&listed.name);
            defects.push(format!(
                "{object} has {} bytes instead of {expected_bytes}",
                listed.bytes
            ));
        }
    }

    let missing = unseen.keys().map(|name| directory.join(name));
    defects.extend(missing.map(|object| format!("{object} is missing")));
    Ok(defects)
}
