//! A single-producer, single-consumer ring of 64-bit words. Words are written in place, because
//! copying them in would dominate the cost.

use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
    fence,
};

/// Capacity of a ring, in words.
pub(crate) const WORDS_MAX: usize = 16_384;

struct Ring {
    words: Box<[AtomicU64; WORDS_MAX]>,
    /// Total number of words committed. `read` is the total number consumed.
    written: CacheAligned,
    read: CacheAligned,
}

/// A counter on its own pair of cache lines, to avoid false sharing.
#[derive(Default)]
#[repr(align(128))]
struct CacheAligned(AtomicU64);

pub(crate) struct WordWriter {
    ring: Arc<Ring>,
    /// Next write position.
    position: u64,
    /// Position up to which the writer may write without checking the reader.
    limit: u64,
}

pub(crate) struct WordReader(Arc<Ring>);

/// Creates a ring and returns its writer and reader.
pub(crate) fn word_ring() -> (WordWriter, WordReader) {
    let words: Box<[AtomicU64]> = (0..WORDS_MAX).map(|_| AtomicU64::default()).collect();
    let ring = Arc::new(Ring {
        words: words.try_into().unwrap_or_else(|_| unreachable!()),
        written: CacheAligned::default(),
        read: CacheAligned::default(),
    });

    let writer = WordWriter {
        ring: ring.clone(),
        position: 0,
        limit: 0,
    };
    (writer, WordReader(ring))
}

impl WordWriter {
    /// Returns true if `count` more words fit. If the ring is at least half full, calls `wake`,
    /// once per quarter of the ring.
    #[inline]
    pub(crate) fn has_room(&mut self, count: usize, wake: impl FnOnce()) -> bool {
        self.position + count as u64 <= self.limit || self.refresh_limit(count as u64, wake)
    }

    #[cold]
    fn refresh_limit(&mut self, count: u64, wake: impl FnOnce()) -> bool {
        const QUARTER: u64 = WORDS_MAX as u64 / 4;
        let read = self.ring.read.0.load(Acquire);
        if self.position - read >= 2 * QUARTER {
            wake();
        }
        let end = read + WORDS_MAX as u64;
        self.limit = end.min(self.position + QUARTER.max(count));
        self.position + count <= self.limit
    }

    /// Writes a word without checking the free space. It is invisible until
    /// [`commit`](Self::commit).
    #[inline]
    pub(crate) fn put(&mut self, word: u64) {
        self.ring.words[self.position as usize % WORDS_MAX].store(word, Relaxed);
        self.position += 1;
    }

    /// Writes bytes, zero-padded to whole words, without checking the free space.
    #[inline]
    pub(crate) fn put_text(&mut self, text: &[u8]) {
        let (eights, rest) = text.as_chunks::<8>();
        for eight in eights {
            self.put(u64::from_le_bytes(*eight));
        }
        if !rest.is_empty() {
            let append_byte = |word, byte: &u8| word << 8 | u64::from(*byte);
            self.put(rest.iter().rev().fold(0, append_byte));
        }
    }

    /// Makes the written words visible to the reader.
    #[inline]
    pub(crate) fn commit(&mut self) {
        self.ring.written.0.store(self.position, Release);
    }
}

impl WordReader {
    /// Moves all committed words into `into`, replacing its contents.
    pub(crate) fn read(&mut self, into: &mut Vec<u64>) {
        let ring = &*self.0;
        let read = ring.read.0.load(Relaxed);
        let written = ring.written.0.load(Acquire);
        let word = |position| ring.words[position as usize % WORDS_MAX].load(Relaxed);
        into.clear();
        into.extend((read..written).map(word));
        ring.read.0.store(written, Release);
    }

    /// Returns true if the writer has been dropped and all words have been read.
    pub(crate) fn is_finished(&self) -> bool {
        let is_writer_dropped = Arc::strong_count(&self.0) == 1;
        // Synchronize with the writer's last writes before it was dropped.
        fence(Acquire);
        is_writer_dropped && self.0.read.0.load(Relaxed) == self.0.written.0.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn all_committed_words_arrive_in_order() {
        const ALL: u64 = 20 * WORDS_MAX as u64;
        let (mut writer, mut reader) = word_ring();

        let write = move || {
            let mut next = 0;
            while next < ALL {
                let count = 1 + next % 7;
                if writer.has_room(count as usize, || ()) {
                    (next..next + count).for_each(|word| writer.put(word));
                    writer.commit();
                    next += count;
                } else {
                    std::thread::yield_now();
                }
            }
            next
        };

        let writing = std::thread::spawn(write);
        let mut words = Vec::new();
        let mut next = 0;
        while !reader.is_finished() {
            reader.read(&mut words);
            for word in &words {
                assert_eq!(*word, next);
                next += 1;
            }
        }

        assert_eq!(writing.join().unwrap(), next);
    }

    #[test]
    fn a_reader_is_woken_before_the_ring_is_full() {
        let (mut writer, mut reader) = word_ring();
        let woken = Cell::new(0);
        let wake = || woken.set(woken.get() + 1);

        let write = |writer: &mut WordWriter| {
            let mut written = 0;
            while writer.has_room(1, wake) {
                writer.put(7);
                written += 1;
            }
            writer.commit();
            written
        };

        assert_eq!(write(&mut writer), WORDS_MAX);
        assert!(woken.take() >= 2);
        reader.read(&mut Vec::new());
        assert_eq!(write(&mut writer), WORDS_MAX);
        assert!(!writer.has_room(WORDS_MAX + 1, || ()));
    }
}
