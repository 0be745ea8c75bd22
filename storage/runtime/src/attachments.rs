//! Attachments: files that the state of a group refers to, next to its snapshots.
//!
//! Only a group that retains its entries has attachments. It moves data from its log into them, so
//! that the log can be truncated. A member copies the attachments that it lacks before it installs a
//! snapshot, and a backup includes them. A member that has caught up therefore has all data.
//!
//! The state machine must follow these rules:
//!
//! - `StateMachine::required_files` lists the files that the state needs.
//! - A file ends with the little-endian CRC-32C of the bytes before it.
//! - A file appears under its name only when it is complete. Names that start with a dot are
//!   ignored, so they can be used for unfinished files.
//! - A name that starts with `.tiered-` is a local copy of data in object storage. If it is corrupt,
//!   the scrub reports it, and the state machine deletes it.
//! - Files of the same name are interchangeable between members. A file may be replaced only by a
//!   smaller one that lacks nothing that the state still needs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use bytes::Bytes;
use diwan_core_directories::create_durably;
use diwan_storage_raft::PeerId;

use crate::error::FetchError;
use crate::integrity::DownloadOutcome;
use crate::node::Node;
use crate::snapshot::{self, DataFile};

/// Name of the directory of attachments in a group's directory.
pub(crate) const DIRECTORY: &str = "attached";
/// Prefix of the file name that requests a list. The last name of the previous page follows it.
pub(crate) const LIST_PREFIX: &str = "diwan.attachments/";
/// Prefix of the file name that requests an attachment. Its size, a slash and its name follow it.
pub(crate) const FILE_PREFIX: &str = "diwan.attachment/";
/// Maximum number of attachments in one page of the list.
const PAGE_MAX: usize = 10_000;
/// The error code with which releases without attachments reject a request for the list.
const NO_SUCH_FILE: i32 = 1014;

/// The size of each attachment, by name.
type AttachmentSizes = BTreeMap<String, u64>;

/// Returns the path of an attachment in a group's directory.
pub(crate) fn attachment_path(group_directory: &Path, name: &str) -> PathBuf {
    group_directory.join(DIRECTORY).join(name)
}

pub(crate) fn is_valid_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !name.is_empty() && !name.starts_with('.') && name.bytes().all(is_plain)
}

/// Lists the attachments in a group's directory.
pub(crate) fn list_sizes(group_directory: &Path) -> io::Result<AttachmentSizes> {
    let mut sizes = AttachmentSizes::new();
    // One pass can miss a file that is replaced while the directory is read.
    for _ in 0..2 {
        let entries = match fs::read_dir(group_directory.join(DIRECTORY)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            entries => entries?,
        };

        for entry in entries {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            match entry.metadata() {
                Ok(metadata) if is_valid_name(&name) => drop(sizes.insert(name, metadata.len())),
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
    }

    Ok(sizes)
}

/// Lists the local copies of tiered data in a group's directory.
pub(crate) fn tiered_copies(group_directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(group_directory.join(DIRECTORY))
        .into_iter()
        .flatten()
        .flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(".tiered-"))
        .map(|entry| entry.path())
        .collect()
}

/// Encodes the page of the list that follows the name `after`. Each line is `SIZE/NAME`.
/// A `required` file that this node lacks has the size 0, so that the receiver looks elsewhere.
pub(crate) fn encode_list_page(
    group_directory: &Path,
    after: &str,
    required: Vec<String>,
) -> io::Result<Bytes> {
    let mut sizes = list_sizes(group_directory)?;
    for name in required {
        sizes.entry(name).or_insert(0);
    }

    let sizes = sizes.into_iter().filter(|(name, _)| **name > *after);
    let lines = sizes.map(|(name, size)| format!("{size}/{name}\n"));
    Ok(lines.take(PAGE_MAX).collect::<String>().into())
}

fn parse_size_and_name(line: &str) -> io::Result<(&str, u64)> {
    let parts = line.split_once('/').filter(|(_, name)| is_valid_name(name));
    let parsed = parts.and_then(|(size, name)| Some((name, size.parse().ok()?)));
    parsed.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "invalid attachment name"))
}

/// Opens the attachment `SIZE/NAME`. The size tells a file from its replacement.
pub(crate) fn open_by_size_and_name(
    group_directory: &Path,
    size_and_name: &str,
) -> io::Result<File> {
    let (name, size) = parse_size_and_name(size_and_name)?;
    let file = File::open(group_directory.join(DIRECTORY).join(name))?;
    if file.metadata()?.len() == size {
        Ok(file)
    } else {
        Err(io::Error::other(format!(
            "attachment {name} no longer has the requested size of {size} bytes"
        )))
    }
}

/// A transfer of attachments from the member that offers a snapshot.
pub(crate) struct AttachmentTransfer<'a> {
    pub(crate) group_index: usize,
    pub(crate) from: &'a PeerId,
    pub(crate) reader: i64,
    /// The directory of the group on this node.
    pub(crate) directory: PathBuf,
    /// The directory of the unfinished snapshot, which is deleted after a failure.
    pub(crate) temporary: PathBuf,
}

impl Node {
    /// Downloads the attachments that this node lacks, and adds their size to `bytes`. Complete
    /// files are kept after a failure, so the next attempt resumes.
    pub(crate) async fn download_missing_attachments(
        self: &Rc<Self>,
        transfer: AttachmentTransfer<'_>,
        bytes: &mut u64,
    ) -> Result<(), FetchError> {
        let directory = transfer.directory.clone();
        let mut local_sizes = self.run_file_io(move || list_sizes(&directory)).await??;
        // A corrupt local file counts as missing.
        local_sizes.retain(|name, _| {
            self.shared
                .damage
                .get(&attachment_path(&transfer.directory, name))
                .is_none()
        });

        let mut offered_sizes = self.download_attachment_list(&transfer).await?;
        let mut missing: Vec<String> = offered_sizes.keys().cloned().collect();
        missing.retain(|name| !local_sizes.contains_key(name));

        while let Some(name) = missing.pop() {
            let Some(&size) = offered_sizes.get(&name) else {
                continue;
            };
            match self
                .download_attachment_file(&transfer, &name, size, *bytes)
                .await
            {
                Ok(()) => *bytes += size,
                // The sender may have deleted or replaced the file since it was listed.
                Err(error @ (FetchError::Refused { .. } | FetchError::Checksum { .. })) => {
                    offered_sizes = self.download_attachment_list(&transfer).await?;
                    if offered_sizes.get(&name) != Some(&size) {
                        missing.push(name);
                        continue;
                    }

                    // The file is unchanged, so the sender's copy is unusable.
                    match self.download_from_other_members(&transfer, &name).await? {
                        DownloadOutcome::Complete => *bytes += size,
                        // Waiting would not bring the file back, and would leave all other data
                        // with fewer copies. This node reports the file once it has caught up.
                        DownloadOutcome::NoCopy => {
                            tracing::error!(name, "no member has a good copy of this file")
                        }
                        DownloadOutcome::Failed => return Err(error),
                    }
                }
                Err(error) => return Err(error),
            }
        }

        Ok(())
    }

    async fn download_attachment_list(
        self: &Rc<Self>,
        transfer: &AttachmentTransfer<'_>,
    ) -> Result<AttachmentSizes, FetchError> {
        let mut sizes = AttachmentSizes::new();
        loop {
            let count_before = sizes.len();
            let request = format!(
                "{LIST_PREFIX}{}",
                sizes.keys().next_back().map_or("", |name| name)
            );
            let page = self.request_chunk(transfer.from, transfer.reader, &request, 0, 1);
            let page = match page.await {
                Err(FetchError::Refused { code, .. }) if code == NO_SUCH_FILE => Bytes::new(),
                page => page?.0,
            };

            for line in String::from_utf8_lossy(&page).lines() {
                let (name, size) = parse_size_and_name(line)?;
                sizes.insert(name.to_owned(), size);
            }
            if sizes.len() - count_before < PAGE_MAX {
                return Ok(sizes);
            }
        }
    }

    /// Downloads one attachment to a temporary file, verifies its checksum, and moves it into
    /// place.
    pub(crate) async fn download_attachment_file(
        self: &Rc<Self>,
        transfer: &AttachmentTransfer<'_>,
        name: &str,
        size: u64,
        bytes_before: u64,
    ) -> Result<(), FetchError> {
        let partial_path = transfer.temporary.join("attachment");
        let path = partial_path.clone();
        let file = self
            .run_file_io(move || DataFile::create_at(&path))
            .await??;

        let request = format!("{FILE_PREFIX}{size}/{name}");
        let from = transfer.from;
        let download = self.download_file(
            transfer.group_index,
            from,
            transfer.reader,
            &request,
            file,
            bytes_before,
        );
        let (checksum, _) = download.await?;

        // Any bytes that are followed by their own checksum have this checksum.
        let intact_checksum = crc32c::crc32c(&0u32.to_le_bytes());
        if checksum != intact_checksum {
            tracing::error!(%from, name, "the member's copy of this file is corrupt");
            let wanted = snapshot::format_checksum(intact_checksum);
            let found = snapshot::format_checksum(checksum);
            return Err(FetchError::Checksum { wanted, found });
        }

        let directory = transfer.directory.join(DIRECTORY);
        let name = name.to_owned();
        let move_into_place = move || {
            create_durably(&directory)?;
            diwan_core_directories::rename_durably(&partial_path, &directory.join(name))
        };
        Ok(self.run_file_io(move_into_place).await??)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_cannot_name_a_file_outside_the_directory() {
        assert_eq!(
            parse_size_and_name("7/00-a.seg").ok(),
            Some(("00-a.seg", 7))
        );
        for line in ["", "7", "7/", "x/a", "7/..", "7/../a", "7/a/b", "7/.part"] {
            assert!(parse_size_and_name(line).is_err(), "{line}");
        }
    }
}
