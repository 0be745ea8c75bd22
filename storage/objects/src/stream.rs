//! Sequential reading and writing of large objects with bounded memory.

use std::fmt;
use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::{ObjectMeta, ObjectStoreExt as _};

use crate::bucket::Bucket;

/// Size of a part. S3 requires at least 5 MiB for every part but the last.
pub(crate) const PART_BYTES: usize = 8 << 20;
/// The number of parts after which their size doubles. S3 accepts 10,000 parts, so an object can
/// have up to 2 TB.
const PARTS_PER_SIZE: usize = 1_000;
const DOUBLINGS_MAX: usize = 6;

/// Keeps the chunks of downloads, so that a repeated transfer need not request them again.
pub trait ChunkCache: fmt::Debug + Send + Sync {
    /// `key` identifies the object, its version and the chunk's offset.
    fn get(&self, key: &str) -> Option<Bytes>;

    /// Offers a chunk, which the cache need not keep.
    fn put(&self, key: &str, chunk: &[u8]);
}

/// A reader of one object.
#[derive(Debug)]
pub struct Download {
    bucket: Bucket,
    name: String,
    size: u64,
    /// Identifies the object and its version in a [`ChunkCache`].
    version: String,
    /// Offset of the first byte after `buffer`.
    next_offset: u64,
    buffer: Bytes,
}

impl Download {
    pub(crate) fn new(bucket: Bucket, name: &str, object: &ObjectMeta) -> Self {
        Self {
            bucket,
            name: name.to_owned(),
            size: object.size,
            version: format!("{object:?}"),
            next_offset: 0,
            buffer: Bytes::new(),
        }
    }

    /// Returns the size of the whole object.
    pub fn size(&self) -> u64 {
        self.size
    }

    fn read_next_chunk(&self) -> io::Result<Bytes> {
        let cache = self.bucket.cache();
        let key = format!("{} {}", self.version, self.next_offset);
        if let Some(chunk) = cache.and_then(|cache| cache.get(&key)) {
            return Ok(chunk);
        }

        let end = self.size.min(self.next_offset + PART_BYTES as u64);
        let chunk = self.bucket.read_part(&self.name, self.next_offset..end)?;
        if let Some(cache) = cache {
            cache.put(&key, &chunk);
        }
        Ok(chunk)
    }
}

impl Read for Download {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && self.next_offset < self.size {
            self.buffer = self.read_next_chunk()?;
            self.next_offset += self.buffer.len() as u64;
        }
        let count = out.len().min(self.buffer.len());
        self.buffer.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

/// A writer of one object. Dropping it without [`Upload::finish`] discards what was written.
#[derive(Debug)]
pub struct Upload {
    bucket: Bucket,
    name: String,
    buffer: Vec<u8>,
    sent_parts: Vec<PartId>,
    /// The ID of the multipart upload, which starts at the latest when the first part is full.
    multipart_id: Option<String>,
}

impl Upload {
    pub(crate) fn new(bucket: Bucket, name: &str) -> Self {
        Self {
            bucket,
            name: name.to_owned(),
            buffer: Vec::new(),
            sent_parts: Vec::new(),
            multipart_id: None,
        }
    }

    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.sent_parts.len() / PARTS_PER_SIZE).min(DOUBLINGS_MAX)
    }

    /// Starts the multipart upload if necessary, and returns its ID. After a crash, that ID lets
    /// [`Bucket::abort_upload`] delete the parts, which no listing of objects shows.
    ///
    /// # Errors
    ///
    /// The store is unavailable.
    pub fn start_multipart(&mut self) -> io::Result<String> {
        if let Some(id) = &self.multipart_id {
            return Ok(id.clone());
        }

        let path = self.bucket.object_path(&self.name)?;
        let bucket = &self.bucket;
        let id = bucket.write_checked(|store| {
            bucket.run_blocking(&self.name, store.create_multipart(&path))
        })?;
        Ok(self.multipart_id.insert(id).clone())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let id = self.start_multipart()?;
        let path = self.bucket.object_path(&self.name)?;
        let content = Bytes::from(std::mem::take(&mut self.buffer));

        let result = self.bucket.write_checked(|store| {
            let request = store.put_part(&path, &id, self.sent_parts.len(), content.clone().into());
            self.bucket.run_blocking(&self.name, request)
        });
        // A part that has failed returns to the buffer, so that the object cannot have a gap.
        let part = result.inspect_err(|_| self.buffer = content.into())?;
        self.sent_parts.push(part);
        Ok(())
    }

    /// Completes the object.
    ///
    /// # Errors
    ///
    /// The store is unavailable. The object may exist nevertheless.
    pub fn finish(mut self) -> io::Result<()> {
        if self.multipart_id.is_some() && !self.buffer.is_empty() {
            self.send_part()?;
        }

        let bucket = &self.bucket;
        let name = &self.name;
        let path = bucket.object_path(name)?;
        if let Some(id) = &self.multipart_id {
            let parts = std::mem::take(&mut self.sent_parts);
            bucket.run_blocking(name, bucket.store().complete_multipart(&path, id, parts))?;
            self.multipart_id = None;
        } else {
            let content = Bytes::from(std::mem::take(&mut self.buffer));
            bucket.write_checked(|store| {
                bucket.run_blocking(name, store.put(&path, content.clone().into()))
            })?;
        }

        Ok(())
    }
}

impl Write for Upload {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() == self.part_bytes() {
            self.send_part()?;
        }
        let count = bytes.len().min(self.part_bytes() - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    /// Does nothing, because only whole parts can be sent.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        if let Some(id) = &self.multipart_id {
            // The store keeps the parts if this fails, until a lifecycle rule removes them.
            let _ = self.bucket.abort_upload(&self.name, id);
        }
    }
}
