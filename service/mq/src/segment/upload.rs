//! Uploads the file of a segment to object storage.

use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::FileExt as _;

use diwan_service_role::Epoch;

use super::error::SegmentError;
use super::format::{CHECKSUM_BYTES, FOOTER_BYTES, directory_extent};
use super::ownership::{ObjectId, StoredObject, cluster_name};
use super::store::SegmentStore;
use super::tier::Tier;
use crate::state::{Segment, TieredObject};

/// Size of the reads that verify an upload.
const VERIFY_BYTES: u64 = 8 << 20;
/// Size of the reads that verify a local file.
const BUFFER_BYTES: u64 = 256 << 10;

/// The content of an object: the first `file_bytes` of a file, and then `tail`.
struct ObjectContent {
    file: File,
    file_bytes: u64,
    tail: Vec<u8>,
    /// The value of the content's last four bytes.
    checksum: u32,
}

impl ObjectContent {
    fn from_file(file: File) -> io::Result<Self> {
        let file_bytes = file.metadata()?.len();
        let mut checksum = [0; CHECKSUM_BYTES as usize];
        file.read_exact_at(&mut checksum, file_bytes.saturating_sub(CHECKSUM_BYTES))?;

        Ok(Self {
            file,
            file_bytes,
            tail: Vec::new(),
            checksum: u32::from_le_bytes(checksum),
        })
    }

    /// Inserts the name of the uploader before the file's directory, which gives the object its own
    /// checksum and name. Returns `None` if the file is corrupt, which the new checksum would hide.
    ///
    /// The name must stay outside the chunks. A chunk ends with its own checksum, so only its length
    /// affects the checksum of the file.
    fn with_uploader(mut file: File, uploader: &str) -> io::Result<Option<Self>> {
        let bytes = file.metadata()?.len();
        let mut footer = [0; FOOTER_BYTES as usize];
        file.read_exact_at(&mut footer, bytes.saturating_sub(FOOTER_BYTES))?;
        let Some((directory_start, _)) = directory_extent(bytes, &footer) else {
            return Ok(None);
        };

        let mut body_checksum = 0;
        let mut buffer = Vec::new();
        for start in (0..directory_start).step_by(BUFFER_BYTES as usize) {
            buffer.resize(BUFFER_BYTES.min(directory_start - start) as usize, 0);
            file.read_exact(&mut buffer)?;
            body_checksum = crc32c::crc32c_append(body_checksum, &buffer);
        }

        let mut old_tail = Vec::new();
        file.read_to_end(&mut old_tail)?;
        file.rewind()?;
        if !is_intact(crc32c::crc32c_append(body_checksum, &old_tail)) {
            return Ok(None);
        }

        old_tail.truncate(old_tail.len() - CHECKSUM_BYTES as usize);
        let mut tail = [uploader.as_bytes(), &old_tail].concat();
        let checksum = crc32c::crc32c_append(body_checksum, &tail);
        tail.extend(checksum.to_le_bytes());

        Ok(Some(Self {
            file,
            file_bytes: directory_start,
            tail,
            checksum,
        }))
    }

    fn object(&self) -> TieredObject {
        TieredObject {
            bytes: self.file_bytes + self.tail.len() as u64,
            checksum: self.checksum,
        }
    }
}

/// Returns whether `checksum` is that of bytes that end with their own checksum.
fn is_intact(checksum: u32) -> bool {
    checksum == crc32c::crc32c(&0_u32.to_le_bytes())
}

fn is_stored_intact(tier: &dyn Tier, name: &str, bytes: u64) -> io::Result<bool> {
    let mut checksum = 0;
    for start in (0..bytes).step_by(VERIFY_BYTES as usize) {
        let part = tier.read(name, start..bytes.min(start + VERIFY_BYTES))?;
        checksum = crc32c::crc32c_append(checksum, &part);
    }
    Ok(is_intact(checksum) && tier.size(name)? == bytes)
}

impl SegmentStore {
    /// Uploads the file of a segment as an object that `cluster` owns, reads the object back and
    /// verifies its checksum.
    ///
    /// # Errors
    ///
    /// The store is unavailable, or the file or the object is corrupt.
    pub fn upload(&self, segment: &Segment, cluster: &Epoch) -> Result<TieredObject, SegmentError> {
        match self.upload_if_intact(segment, cluster) {
            Ok(Some(object)) => Ok(object),
            Ok(None) => Err(SegmentError::Corrupt(
                segment.name(),
                "the file or the uploaded object fails its checksum",
            )),
            Err(error) => Err(SegmentError::from_io(&segment.name(), error)),
        }
    }

    fn upload_if_intact(
        &self,
        segment: &Segment,
        cluster: &Epoch,
    ) -> io::Result<Option<TieredObject>> {
        let tier = &**self.tier()?;
        let file = self.open_file(segment)?;

        // The cluster from which this one was restored or recovered may upload the same file.
        let content = if *cluster == Epoch::default() {
            Some(ObjectContent::from_file(file)?)
        } else {
            ObjectContent::with_uploader(file, &cluster_name(cluster))?
        };
        let Some(content) = content else {
            return Ok(None);
        };

        let object = content.object();
        let name = segment.object_name(object);
        let mut stored = StoredObject::new(ObjectId {
            segment: segment.name(),
            checksum: object.checksum,
        });
        let mut bytes = content
            .file
            .take(content.file_bytes)
            .chain(&content.tail[..]);

        // The record comes first, because an object without one belongs to the original cluster.
        // The store reports a missing bucket like a missing object, so the error's kind is dropped.
        stored
            .claim(tier, cluster)
            .and_then(|()| tier.write(&name, &mut bytes))
            .map_err(io::Error::other)?;
        Ok(is_stored_intact(tier, &name, object.bytes)?.then_some(object))
    }
}
