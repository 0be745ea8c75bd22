//! The interface to the object store that holds tiered segments.

use std::io::{self, Read};
use std::ops::Range;

use bytes::Bytes;
use diwan_objects::Bucket;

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

    /// Deletes all objects whose names consist of `directory`, a slash and a file name.
    fn delete_all(&self, directory: &str) -> io::Result<()>;
}

impl Tier for Bucket {
    fn size(&self, object: &str) -> io::Result<u64> {
        Self::size(self, object)
    }

    fn read(&self, object: &str, range: Range<u64>) -> io::Result<Bytes> {
        Self::read(self, object, range)
    }

    fn write(&self, object: &str, content: &mut dyn Read) -> io::Result<()> {
        let mut upload = self.upload(object);
        io::copy(content, &mut upload)?;
        upload.finish()
    }

    fn delete_all(&self, directory: &str) -> io::Result<()> {
        let objects = self.list(directory)?;
        objects.iter().try_for_each(|object| self.delete(object))
    }
}
