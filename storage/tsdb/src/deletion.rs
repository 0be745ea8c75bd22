//! Deletes series at an operator's request, by writing their blocks again without them.

use std::io;
use std::sync::{Arc, mpsc};

use diwan_core_promql::Matcher;

use crate::block::Block;
use crate::block_writer::BlockWriter;
use crate::store::StoreState;
use crate::writer::WriterRequest;
use crate::{Cursor, Selection, Store, StoreError};

impl Store {
    /// Deletes all samples of the series that satisfy the matchers, and returns the number of these
    /// series. They no longer count towards the limits. A sender can create them again.
    ///
    /// # Errors
    ///
    /// A block cannot be read or written. Some samples may have been deleted, and the call can be
    /// repeated.
    pub fn delete_series(&self, matchers: &[Matcher]) -> io::Result<u64> {
        let selection = Selection::new(matchers, i64::MIN..=i64::MAX);
        let count = self.count_series(matchers);
        if count == 0 {
            return Ok(0);
        }

        // A head cannot remove a series, so the current one first becomes a block.
        let (reply, rotation) = mpsc::sync_channel(1);
        let _ = self
            .queue
            .send(WriterRequest::Forget(selection.clone(), reply));
        let stopped = |_| io::Error::other(StoreError::Stopped);
        rotation.recv().map_err(stopped)??;

        let _changes = self.shared.block_changes.lock();
        self.shared.write_full_heads()?;
        let blocks = self.shared.lock_storage().blocks.clone();
        for block in blocks {
            self.shared.delete_from_block(&block, &selection)?;
        }
        Ok(count)
    }

    /// Returns the number of stored series that satisfy the matchers.
    pub fn count_series(&self, matchers: &[Matcher]) -> u64 {
        let mut cursor = self.select(&Selection::new(matchers, i64::MIN..=i64::MAX));
        let mut count = 0;
        while cursor.key().is_some() {
            count += 1;
            cursor.advance();
        }
        count
    }
}

impl StoreState {
    fn delete_from_block(&self, block: &Arc<Block>, selection: &Selection) -> io::Result<()> {
        if Self::open_block(block).select(selection).key().is_none() {
            return Ok(());
        }

        let mut writer = BlockWriter::create(&block.path)?;
        let is_kept = |key: &str| !selection.matches(key);
        self.copy_series(std::slice::from_ref(block), &is_kept, &mut writer)?;
        writer.write_index((block.first_ms, block.last_ms))?;

        // A query opens its files under this lock, so it never gets the new file with the positions
        // of the old one.
        let mut parts = self.lock_storage();
        let installed = writer.install(&block.path);
        let replacement = Arc::new(Block::open(&block.path, block.heads.clone())?);
        for entry in &mut parts.blocks {
            if Arc::ptr_eq(entry, block) {
                *entry = replacement.clone();
            }
        }
        installed
    }
}
