//! Keeps what a restore has downloaded in its unfinished data directory, for the next attempt.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::{fs, io};

use bytes::Bytes;
use diwan_storage_objects::ChunkCache;
use diwan_storage_runtime::is_half_copied;
use ring::digest::{SHA256, digest};

const DIRECTORY: &str = "downloads";

/// The chunks of objects that a restore has received. The restore deletes them when it succeeds.
#[derive(Debug)]
pub struct DownloadCache {
    data: PathBuf,
    /// Half of the space that was free at the first write. The restore itself may need the rest.
    reserve_bytes: OnceLock<u64>,
    is_abandoned: AtomicBool,
}

impl DownloadCache {
    /// Creates the cache of a restore into the directory `data`, without accessing it.
    pub fn new(data: &Path) -> Self {
        Self {
            data: data.to_owned(),
            reserve_bytes: OnceLock::new(),
            is_abandoned: AtomicBool::new(false),
        }
    }

    pub(crate) fn delete(data: &Path) {
        // The files only take up space.
        let _ = fs::remove_dir_all(data.join(DIRECTORY));
    }

    fn path_of(&self, key: &str) -> PathBuf {
        let name = hex::encode(digest(&SHA256, key.as_bytes()));
        self.data.join(DIRECTORY).join(name)
    }

    /// A crash can leave a partial file, so each one ends with a checksum.
    fn store(&self, key: &str, chunk: &[u8]) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.data)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if free_bytes < *self.reserve_bytes.get_or_init(|| free_bytes / 2) {
            return Err(io::ErrorKind::StorageFull.into());
        }

        fs::create_dir_all(self.data.join(DIRECTORY))?;
        let checksum = crc32c::crc32c(chunk).to_le_bytes();
        fs::write(self.path_of(key), [chunk, &checksum].concat())
    }
}

impl ChunkCache for DownloadCache {
    fn get(&self, key: &str) -> Option<Bytes> {
        let content = Bytes::from(fs::read(self.path_of(key)).ok()?);
        let (chunk, checksum) = content.split_last_chunk()?;
        let is_intact = !chunk.is_empty() && crc32c::crc32c(chunk).to_le_bytes() == *checksum;
        is_intact.then(|| content.slice_ref(chunk))
    }

    fn put(&self, key: &str, chunk: &[u8]) {
        // The restore has not accepted the directory until it has marked it.
        if self.is_abandoned.load(Relaxed) || !is_half_copied(&self.data) {
            return;
        }

        if self.store(key, chunk).is_err() {
            self.is_abandoned.store(true, Relaxed);
            Self::delete(&self.data);
        }
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_runtime::Stopped;

    use super::*;

    #[test]
    fn only_intact_chunks_of_an_unfinished_restore_are_kept_while_there_is_space() {
        let root = tempfile::tempdir().unwrap();
        let cache = DownloadCache::new(root.path());
        cache.put("a", b"chunk");
        assert_eq!(root.path().read_dir().unwrap().count(), 0);

        let _restore = Stopped::begin(root.path(), &"127.0.0.1:1".parse().unwrap()).unwrap();
        cache.put("a", b"chunk");
        cache.put("b", b"chunk");
        fs::write(cache.path_of("b"), [0; 4]).unwrap();

        let next_attempt = DownloadCache::new(root.path());
        assert_eq!(next_attempt.get("a").unwrap(), "chunk");
        assert_eq!(next_attempt.get("b"), None);

        next_attempt.reserve_bytes.set(u64::MAX).unwrap();
        next_attempt.put("c", b"chunk");
        assert!(!root.path().join(DIRECTORY).exists());
    }
}
