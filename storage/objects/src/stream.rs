//! Sequential reading and writing of large objects with bounded memory.

use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use object_store::{MultipartUpload, ObjectStoreExt as _};

use crate::bucket::Bucket;

/// Size of a part. S3 requires at least 5 MiB for every part but the last.
const PART_BYTES: usize = 8 << 20;
/// The number of parts after which their size doubles. S3 accepts 10,000 parts, so an object can
/// have up to 2 TB.
const PARTS_PER_SIZE: usize = 1_000;
const DOUBLINGS_MAX: usize = 6;

/// A reader of one object.
#[derive(Debug)]
pub struct Download {
    bucket: Bucket,
    name: String,
    size: u64,
    /// Offset of the first byte after `buffer`.
    next_offset: u64,
    buffer: Bytes,
}

impl Download {
    pub(crate) fn new(bucket: Bucket, name: &str, size: u64) -> Self {
        Self {
            bucket,
            name: name.to_owned(),
            size,
            next_offset: 0,
            buffer: Bytes::new(),
        }
    }

    /// Returns the size of the whole object.
    pub fn size(&self) -> u64 {
        self.size
    }
}

impl Read for Download {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.buffer.is_empty() && self.next_offset < self.size {
            let end = self.size.min(self.next_offset + PART_BYTES as u64);
            self.buffer = self.bucket.read(&self.name, self.next_offset..end)?;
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
    parts_sent: usize,
    /// The multipart upload, which starts when the first part is full.
    multipart: Option<Box<dyn MultipartUpload>>,
}

impl Upload {
    pub(crate) fn new(bucket: Bucket, name: &str) -> Self {
        Self {
            bucket,
            name: name.to_owned(),
            buffer: Vec::new(),
            parts_sent: 0,
            multipart: None,
        }
    }

    fn part_bytes(&self) -> usize {
        PART_BYTES << (self.parts_sent / PARTS_PER_SIZE).min(DOUBLINGS_MAX)
    }

    fn send_part(&mut self) -> io::Result<()> {
        let bucket = &self.bucket;
        let name = &self.name;
        let multipart = match &mut self.multipart {
            Some(multipart) => multipart,
            none => {
                let path = bucket.object_path(name)?;
                none.insert(bucket.run_blocking(name, bucket.store().put_multipart(&path))?)
            }
        };
        self.parts_sent += 1;
        let part = std::mem::take(&mut self.buffer);
        bucket.run_blocking(name, multipart.put_part(part.into()))
    }

    /// Completes the object.
    ///
    /// # Errors
    ///
    /// The store is unavailable. The object may exist nevertheless.
    pub fn finish(mut self) -> io::Result<()> {
        if self.multipart.is_some() && !self.buffer.is_empty() {
            self.send_part()?;
        }

        let bucket = &self.bucket;
        let name = &self.name;
        if let Some(multipart) = &mut self.multipart {
            bucket.run_blocking(name, multipart.complete())?;
            self.multipart = None;
        } else {
            let content = std::mem::take(&mut self.buffer);
            bucket.run_blocking(
                name,
                bucket
                    .store()
                    .put(&bucket.object_path(name)?, content.into()),
            )?;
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
        if let Some(multipart) = &mut self.multipart {
            // The store keeps the parts if this fails, until a lifecycle rule removes them.
            let _ = self.bucket.run_blocking(&self.name, multipart.abort());
        }
    }
}
