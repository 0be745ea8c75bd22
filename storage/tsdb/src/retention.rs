//! Deletes the oldest blocks by age and by total size.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::FUTURE_MS_MAX;
use crate::block::Block;
use crate::store::StoreState;
use crate::writer::HEAD_AGE_MS_MAX;

/// Returns, for each block, the time during which the store has run since the block's last sample.
/// `head_age_ms` is the time since the newest block was ended.
///
/// The end of a block follows that of the previous one by at most the age of its heads. A longer
/// distance is downtime or a jump of the clock, and does not count.
fn running_ages_ms(blocks: &[Arc<Block>], head_age_ms: i64) -> Vec<i64> {
    let mut ages_ms = vec![head_age_ms; blocks.len()];
    for (index, pair) in blocks.windows(2).enumerate().rev() {
        let heads = (pair[1].heads.end() - pair[0].heads.end()) as i64;
        let distance_ms = pair[1].last_ms.saturating_sub(pair[0].last_ms);
        let distance_ms_max = heads.saturating_mul(HEAD_AGE_MS_MAX + FUTURE_MS_MAX);
        ages_ms[index] = ages_ms[index + 1].saturating_add(distance_ms.clamp(0, distance_ms_max));
    }
    ages_ms
}

impl StoreState {
    /// A block expires only if it is old both by the clock and by the running time of the store.
    /// A clock that is days ahead therefore deletes nothing.
    pub(crate) fn delete_expired_blocks(&self, now_ms: i64) -> io::Result<()> {
        let head = self.lock_storage().head.clone();
        let started_ms = head.read().started_ms.unwrap_or(now_ms);
        let head_age_ms = (now_ms - started_ms).clamp(0, HEAD_AGE_MS_MAX);

        let mut parts = self.lock_storage();
        let mut ages_ms = running_ages_ms(&parts.blocks, head_age_ms).into_iter();
        let mut bytes = self.wal_bytes.load(Relaxed)
            + parts.blocks.iter().map(|block| block.bytes).sum::<u64>();

        let keep_ms = self.options.keep_ms;
        let is_expired = |block: &mut Arc<Block>| {
            let is_old = ages_ms.next() >= Some(keep_ms) && block.last_ms < now_ms - keep_ms;
            let is_expired = is_old || bytes > self.options.bytes_max;
            bytes -= if is_expired { block.bytes } else { 0 };
            is_expired
        };
        let expired = Vec::from_iter(parts.blocks.extract_if(.., is_expired));
        drop(parts);

        let expired_count = expired.len() as u64;
        self.counters
            .blocks_expired
            .fetch_add(expired_count, Relaxed);
        expired
            .iter()
            .try_for_each(|block| diwan_storage_spool::remove_tracked(&block.path))
    }
}
