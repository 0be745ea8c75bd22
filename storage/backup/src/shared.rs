//! Files that several scheduled backups share, so that an unchanged one is stored once.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;

use bytes::Bytes;
use diwan_storage_runtime::{AttachmentChecksum, attachment_directory};
use serde::{Deserialize, Serialize};

use crate::error::BackupError;
use crate::format::PART_BYTES;

/// The directory of the shared files, relative to the backups.
pub const SHARED_DIRECTORY: &str = "segments";
/// An attachment ends with the little-endian CRC-32C of its other bytes.
const CHECKSUM_BYTES: u64 = 4;

/// The directory of a scheduled backup, which also has its shared files and uploads.
pub trait FileStore {
    /// Returns the decrypted content of a file.
    ///
    /// # Errors
    ///
    /// The file does not exist, is unreadable, or needs another key.
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError>;
}

/// The source of the shared files for the reader of a backup.
#[derive(Clone, Copy)]
pub enum SharedFiles<'a> {
    /// The backup is a stream without a directory, so a reference is an error.
    Unavailable,
    /// The caller verifies the files itself.
    Verified,
    /// The files are in this directory.
    In(&'a dyn FileStore),
}

/// A backup's reference to an attachment that is stored next to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedFile {
    /// Path of the attachment, relative to the data directory.
    pub(crate) path: String,
    /// Name of the copy, relative to the directory of the backup.
    pub name: String,
    /// Size of the attachment.
    pub bytes: u64,
    pub(crate) checksum: u32,
}

/// The result of reading a shared file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SharedFileState {
    /// The file has the content that the backup refers to.
    Intact,
    /// The file has any other content.
    Corrupt,
    /// The file does not exist.
    Missing,
}

impl SharedFile {
    /// Describes an intact attachment. Its copy is named after its content and after the key, so a
    /// rewritten segment or a new key leads to a new copy.
    pub(crate) fn describe(
        log: &str,
        attachment: &str,
        file: &File,
        key_id: Option<&str>,
    ) -> io::Result<Self> {
        let bytes = file.metadata()?.len();
        let mut checksum = [0; CHECKSUM_BYTES as usize];
        file.read_exact_at(&mut checksum, bytes.saturating_sub(CHECKSUM_BYTES))?;
        let checksum = u32::from_le_bytes(checksum);

        let key_id = key_id.unwrap_or("plain");
        Ok(Self {
            path: format!("{}/{attachment}", attachment_directory(log)),
            name: format!("{SHARED_DIRECTORY}/{log}-{bytes}-{checksum:08x}-{key_id}-{attachment}"),
            bytes,
            checksum,
        })
    }

    /// Reads the copy in `store`, and passes its content to `on_chunk`.
    ///
    /// # Errors
    ///
    /// The store has failed, the copy needs another key, or `on_chunk` has failed.
    pub fn read<E: From<BackupError>>(
        &self,
        store: &dyn FileStore,
        mut on_chunk: impl FnMut(Bytes) -> Result<(), E>,
    ) -> Result<SharedFileState, E> {
        let mut input = match store.open(&self.name) {
            Ok(input) => input,
            Err(error) => return Ok(self.state_after(error)?),
        };

        let mut bytes = 0;
        let mut content_checksum = 0;
        let mut file_checksum = AttachmentChecksum::default();
        loop {
            let mut chunk = Vec::new();
            if let Err(error) = (&mut input).take(PART_BYTES as u64).read_to_end(&mut chunk) {
                return Ok(self.state_after(error.into())?);
            }
            if chunk.is_empty() {
                break;
            }

            // `AttachmentChecksum` alone would accept any other intact attachment.
            let content_bytes = self.bytes.saturating_sub(CHECKSUM_BYTES + bytes);
            let content = &chunk[..content_bytes.min(chunk.len() as u64) as usize];
            content_checksum = crc32c::crc32c_append(content_checksum, content);
            file_checksum.update(&chunk);

            bytes += chunk.len() as u64;
            on_chunk(chunk.into())?;
        }

        if bytes == self.bytes && content_checksum == self.checksum && file_checksum.is_intact() {
            Ok(SharedFileState::Intact)
        } else {
            Ok(SharedFileState::Corrupt)
        }
    }

    /// Distinguishes damage to the copy from a failure that says nothing about it.
    fn state_after(&self, error: BackupError) -> Result<SharedFileState, BackupError> {
        match error {
            BackupError::Io(error) if error.kind() == io::ErrorKind::NotFound => {
                Ok(SharedFileState::Missing)
            }
            BackupError::Undecryptable { .. } => Ok(SharedFileState::Corrupt),
            error => Err(error.in_file(&self.name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    impl FileStore for BTreeMap<String, Vec<u8>> {
        fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
            let content = self
                .get(name)
                .ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
            Ok(Box::new(content.as_slice()))
        }
    }

    fn attachment(content: &[u8]) -> Vec<u8> {
        [content, &crc32c::crc32c(content).to_le_bytes()].concat()
    }

    proptest! {
        #[test]
        fn only_the_described_content_is_intact(
            content in proptest::collection::vec(any::<u8>(), 1..200),
            position: prop::sample::Index,
        ) {
            let intact = attachment(&content);
            let file = SharedFile {
                name: "a".to_owned(),
                bytes: intact.len() as u64,
                checksum: crc32c::crc32c(&content),
                ..SharedFile::default()
            };
            let state_of = |stored: Option<Vec<u8>>| {
                let store = BTreeMap::from_iter(stored.map(|stored| ("a".to_owned(), stored)));
                file.read(&store, |_| Ok::<(), BackupError>(())).unwrap()
            };

            let mut flipped = intact.clone();
            flipped[position.index(intact.len())] ^= 1;
            let mut other_content = content.clone();
            other_content[0] ^= 1;
            let truncated = intact[..position.index(intact.len())].to_vec();

            prop_assert_eq!(state_of(Some(intact)), SharedFileState::Intact);
            prop_assert_eq!(state_of(None), SharedFileState::Missing);
            for stored in [flipped, truncated, attachment(&other_content)] {
                prop_assert_eq!(state_of(Some(stored)), SharedFileState::Corrupt);
            }
        }
    }
}
