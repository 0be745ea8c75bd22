//! A ring of numbers from one thread to another. They are written where they stay: to copy them there would cost more than all the rest.

use std::sync::Arc;
use std::sync::atomic::{
    AtomicU64,
    Ordering::{Acquire, Relaxed, Release},
    fence,
};

/// What a ring holds.
pub(crate) const WORDS_MAX: usize = 16_384;

struct Ring {
    words: Box<[AtomicU64; WORDS_MAX]>,
    /// How many were ever written, and read.
    written: CacheAligned,
    read: CacheAligned,
}

/// Away from what others write: processors take more than that from each other.
#[derive(Default)]
#[repr(align(128))]
struct CacheAligned(AtomicU64);

pub(crate) struct WordWriter {
    ring: Arc<Ring>,
    /// Where the next one goes.
    at: u64,
    /// Up to here nothing has to be looked at.
    until: u64,
}

pub(crate) struct WordReader(Arc<Ring>);

/// Both ends of a new ring.
pub(crate) fn ring() -> (WordWriter, WordReader) {
    let words: Box<[AtomicU64]> = (0..WORDS_MAX).map(|_| AtomicU64::default()).collect();
    let ring = Arc::new(Ring {
        words: words.try_into().unwrap_or_else(|_| unreachable!()),
        written: CacheAligned::default(),
        read: CacheAligned::default(),
    });
    let writer = WordWriter {
        ring: ring.clone(),
        at: 0,
        until: 0,
    };
    (writer, WordReader(ring))
}

impl WordWriter {
    /// Whether so many more fit. `wake` is called when it is time to read, once for each quarter of the ring.
    #[inline]
    pub(crate) fn has_room(&mut self, count: usize, wake: impl FnOnce()) -> bool {
        self.at + count as u64 <= self.until || self.look(count as u64, wake)
    }

    #[cold]
    fn look(&mut self, count: u64, wake: impl FnOnce()) -> bool {
        const QUARTER: u64 = WORDS_MAX as u64 / 4;
        let read = self.ring.read.0.load(Acquire);
        if self.at - read >= 2 * QUARTER {
            wake();
        }
        let end = read + WORDS_MAX as u64;
        self.until = end.min(self.at + QUARTER.max(count));
        self.at + count <= self.until
    }

    /// Writes one for which there is room. Nobody sees it before [`commit`](Self::commit).
    #[inline]
    pub(crate) fn put(&mut self, word: u64) {
        self.ring.words[self.at as usize % WORDS_MAX].store(word, Relaxed);
        self.at += 1;
    }

    /// Writes a text for which there is room, with zeros at its end.
    #[inline]
    pub(crate) fn put_text(&mut self, text: &[u8]) {
        let (eights, rest) = text.as_chunks::<8>();
        for eight in eights {
            self.put(u64::from_le_bytes(*eight));
        }
        if !rest.is_empty() {
            let more = |word, byte: &u8| word << 8 | u64::from(*byte);
            self.put(rest.iter().rev().fold(0, more));
        }
    }

    /// Shows what was written.
    #[inline]
    pub(crate) fn commit(&mut self) {
        self.ring.written.0.store(self.at, Release);
    }
}

impl WordReader {
    /// Takes all that is there.
    pub(crate) fn read(&mut self, into: &mut Vec<u64>) {
        let ring = &*self.0;
        let (read, written) = (ring.read.0.load(Relaxed), ring.written.0.load(Acquire));
        let word = |at| ring.words[at as usize % WORDS_MAX].load(Relaxed);
        into.clear();
        into.extend((read..written).map(word));
        ring.read.0.store(written, Release);
    }

    /// Whether nobody writes any more, and all was read.
    pub(crate) fn has_ended(&self) -> bool {
        let has_left = Arc::strong_count(&self.0) == 1;
        // What the writer did before it left.
        fence(Acquire);
        has_left && self.0.read.0.load(Relaxed) == self.0.written.0.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn all_that_has_room_arrives_in_its_order() {
        const ALL: u64 = 20 * WORDS_MAX as u64;
        let (mut writer, mut reader) = ring();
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
        let (mut words, mut next) = (Vec::new(), 0);
        while !reader.has_ended() {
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
        let ((mut writer, mut reader), woken) = (ring(), Cell::new(0));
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
