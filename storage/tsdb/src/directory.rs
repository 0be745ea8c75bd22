//! The files of a store. Heads are numbered. `N.wal` is the log of head N, and `A-B.block` contains
//! the heads from A to B.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use crate::block::Block;

pub(crate) fn wal_path(directory: &Path, head: u64) -> PathBuf {
    directory.join(format!("{head:08}.wal"))
}

pub(crate) fn block_path(directory: &Path, heads: &RangeInclusive<u64>) -> PathBuf {
    directory.join(format!("{:08}-{:08}.block", heads.start(), heads.end()))
}

pub(crate) fn newer_format_error(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} has the format of a newer release",
        path.display()
    ))
}

/// The files that remain after the leftovers of a crash have been deleted.
#[derive(Default)]
pub(crate) struct StoreFiles {
    /// The blocks, oldest first.
    pub(crate) blocks: Vec<Arc<Block>>,
    /// The numbers of the heads that have a log, in ascending order.
    pub(crate) logs: Vec<u64>,
    /// The highest number of any head.
    pub(crate) last_head: u64,
    /// Number of blocks that were renamed because their footer is corrupt.
    pub(crate) corrupt: u64,
}

/// Lists the blocks and logs, and removes what an interrupted write or merge has left behind.
pub(crate) fn recover_files(directory: &Path) -> io::Result<StoreFiles> {
    diwan_core_directories::create_durably(directory)?;
    diwan_storage_spool::record_losses(directory);

    let mut listing = StoreFiles::default();
    let mut blocks = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        // A name has the number of a head or a range of them, as in `7.wal` or `3-6.block`.
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let (numbers, kind) = name.split_once('.').unwrap_or_default();
        let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
        let (Ok(first), Ok(last)) = (first.parse(), last.parse()) else {
            continue;
        };

        listing.last_head = listing.last_head.max(last);
        match kind {
            "tmp" => fs::remove_file(&path)?,
            "wal" => listing.logs.push(last),
            "block" => match Block::open(&path, first..=last) {
                Err(error) if diwan_storage_spool::is_corruption(&error) => {
                    diwan_storage_spool::quarantine_file(&path)?;
                    listing.corrupt += 1;
                }
                block => blocks.push(block?),
            },
            _ => {}
        }
    }

    // A merged block sorts before the blocks that it replaces.
    blocks.sort_by_key(|block| (*block.heads.start(), !*block.heads.end()));
    for block in blocks {
        match listing.blocks.last() {
            Some(merged) if merged.heads.contains(block.heads.end()) => {
                diwan_storage_spool::remove_tracked(&block.path)?
            }
            _ => listing.blocks.push(Arc::new(block)),
        }
    }

    // A log is obsolete once its head is in a block.
    let is_in_block = |head: &mut u64| {
        listing
            .blocks
            .iter()
            .any(|block| block.heads.contains(head))
    };
    for head in listing.logs.extract_if(.., is_in_block) {
        diwan_storage_spool::remove_tracked(&wal_path(directory, head))?;
    }

    listing.logs.sort_unstable();
    Ok(listing)
}
