//! The list of files in a snapshot, which a follower downloads first
//! (sofastack/sofa-jraft:jraft-core/src/main/resources/local_storage.proto, LocalSnapshotPbMeta).

use bytes::Bytes;
use prost::Message as _;

use crate::entry::SnapshotMeta;
use crate::field_limit::{self, FIELDS_MAX};

/// File name under which the list is requested. In JRaft's snapshot directory, this file has an
/// additional header.
pub const SNAPSHOT_META_FILE: &str = "__raft_snapshot_meta";

/// Maximum number of files in a snapshot.
const FILES_MAX: usize = 100_000;

/// Field numbers of nested messages.
const NESTED_MESSAGE_FIELDS: [u32; 2] = [1, 2];

/// Metadata of one snapshot file.
#[derive(Clone, PartialEq, prost::Message)]
pub struct LocalFileMeta {
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub user_meta: Option<Bytes>,
    #[prost(int32, optional, tag = "2")]
    pub source: Option<i32>,
    #[prost(string, optional, tag = "3")]
    pub checksum: Option<String>,
}

/// One file of a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct FileEntry {
    #[prost(string, required, tag = "1")]
    pub name: String,
    #[prost(message, optional, tag = "2")]
    pub meta: Option<LocalFileMeta>,
}

/// All files of a snapshot.
#[derive(Clone, PartialEq, prost::Message)]
pub struct SnapshotFiles {
    /// The snapshot's last entry and membership.
    #[prost(message, optional, tag = "1")]
    pub meta: Option<SnapshotMeta>,
    /// The files, without the list itself.
    #[prost(message, repeated, tag = "2")]
    pub files: Vec<FileEntry>,
}

/// Error from decoding or validating a list of snapshot files.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    /// The list is not a valid protobuf message.
    #[error("malformed list of snapshot files: {0}")]
    Damaged(String),
    /// The list lacks the snapshot's metadata.
    #[error("the list of snapshot files has no snapshot metadata")]
    NoMeta,
    /// A file name is a duplicate or would escape the snapshot's directory.
    #[error("invalid or duplicate snapshot file name `{0}`")]
    Name(String),
    /// Too many files.
    #[error("the snapshot has {0} files, which exceeds the maximum of {FILES_MAX}")]
    TooMany(usize),
}

impl SnapshotFiles {
    /// Decodes and validates a list received from another member.
    ///
    /// # Errors
    ///
    /// Returns an error if the list is malformed or contains an unsafe file name.
    pub fn read(content: Bytes) -> Result<Self, MetaError> {
        if !field_limit::is_within_field_limit(&content, &NESTED_MESSAGE_FIELDS) {
            return Err(MetaError::Damaged(format!("more than {FIELDS_MAX} fields")));
        }

        let files = Self::decode(content).map_err(|error| MetaError::Damaged(error.to_string()))?;
        if files.meta.is_none() {
            return Err(MetaError::NoMeta);
        }
        if files.files.len() > FILES_MAX {
            return Err(MetaError::TooMany(files.files.len()));
        }

        let mut names = std::collections::BTreeSet::new();
        for file in &files.files {
            let name = &file.name;
            let is_safe_path = !name.is_empty()
                && name.len() <= 4096
                && !name.contains(['\0', '\\'])
                && name.split('/').all(|part| !matches!(part, "" | "." | ".."));
            if !is_safe_path || name == SNAPSHOT_META_FILE || !names.insert(name) {
                return Err(MetaError::Name(name.chars().take(120).collect()));
            }
        }

        Ok(files)
    }

    /// Encodes the list for another member to download.
    pub fn write(&self) -> Bytes {
        self.encode_to_vec().into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_cannot_escape_the_snapshot_directory() {
        let list = |names: &[&str]| SnapshotFiles {
            meta: Some(SnapshotMeta::default()),
            files: names
                .iter()
                .map(|name| FileEntry {
                    name: (*name).into(),
                    meta: None,
                })
                .collect(),
        };

        assert!(SnapshotFiles::read(list(&["data", "rocks/000001.sst"]).write()).is_ok());

        for invalid_name in [
            "",
            "/etc/passwd",
            "../x",
            "a/../../x",
            "a//b",
            "./a",
            "a\0",
            SNAPSHOT_META_FILE,
        ] {
            assert_eq!(
                SnapshotFiles::read(list(&[invalid_name]).write()),
                Err(MetaError::Name(invalid_name.into())),
                "{invalid_name}"
            );
        }

        assert!(SnapshotFiles::read(list(&["data", "data"]).write()).is_err());
        assert_eq!(SnapshotFiles::read(Bytes::new()), Err(MetaError::NoMeta));
        assert!(matches!(
            SnapshotFiles::read(Bytes::from_static(b"\x0a\xff")),
            Err(MetaError::Damaged(_))
        ));
    }
}
