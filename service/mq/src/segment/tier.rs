//! The interface to the object store that holds tiered segments.

use std::io::{self, Read};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_objects::{Bucket, ListedObject};

/// Time within which a small read must succeed, including its retries.
const READ_TIMEOUT_MIN: Duration = Duration::from_secs(5);
/// The transfer rate for which a large read gets additional time.
const READ_BYTES_PER_S_MIN: u64 = 256 << 10;

/// Object storage. All methods block. An error has the kind [`io::ErrorKind::NotFound`] if the
/// object does not exist, and any other kind if the store is unavailable.
#[expect(clippy::missing_errors_doc, reason = "the trait documents its errors")]
pub trait Tier: Send + Sync {
    /// Returns the size of an object.
    fn size(&self, object: &str) -> io::Result<u64>;

    /// Reads a part of an object.
    fn read(&self, object: &str, range: Range<u64>) -> io::Result<Bytes>;

    /// Creates or replaces an object. After an error, the object may still exist.
    fn write(&self, object: &str, content: &mut dyn Read) -> io::Result<()>;

    /// Deletes an object, if it exists.
    fn delete(&self, object: &str) -> io::Result<()>;

    /// Lists the objects in `directory` and below it. The empty name lists all objects.
    fn list(&self, directory: &str) -> Box<dyn Iterator<Item = io::Result<ListedObject>>>;
}

impl Tier for Bucket {
    fn size(&self, object: &str) -> io::Result<u64> {
        Self::size(self, object)
    }

    fn read(&self, object: &str, range: Range<u64>) -> io::Result<Bytes> {
        let transfer_s = range.end.saturating_sub(range.start) / READ_BYTES_PER_S_MIN;
        let timeout = READ_TIMEOUT_MIN + Duration::from_secs(transfer_s);
        self.read_within(object, range, timeout)
    }

    fn write(&self, object: &str, content: &mut dyn Read) -> io::Result<()> {
        let mut upload = self.upload(object);
        io::copy(content, &mut upload)?;
        upload.finish()
    }

    fn delete(&self, object: &str) -> io::Result<()> {
        Self::delete(self, object)
    }

    fn list(&self, directory: &str) -> Box<dyn Iterator<Item = io::Result<ListedObject>>> {
        Box::new(Self::list(self, directory))
    }
}
