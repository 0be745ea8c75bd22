//! Streams of bits, least significant bit first.

/// The number of bits that one read of eight bytes yields at any position.
const PEEKED_BITS: u32 = 57;

/// Returns the number of significant bits.
pub(crate) fn bit_length(value: u64) -> u32 {
    u64::BITS - value.leading_zeros()
}

#[derive(Clone, Debug, Default)]
pub(crate) struct BitWriter {
    pub(crate) bytes: Vec<u8>,
    /// Number of used bits in the last byte, or zero if it is full.
    used_bits: u8,
}

impl BitWriter {
    /// Appends the lowest `count` bits of `value`.
    pub(crate) fn put_bits(&mut self, value: u64, count: u32) {
        if self.bytes.capacity() - self.bytes.len() < 16 {
            // Doubling would leave a third of the head's memory unused.
            self.bytes.reserve_exact(32 + self.bytes.len() / 4);
        }

        let mut bits = (u128::from(value) & ((1 << count) - 1)) << self.used_bits;
        if self.used_bits > 0 {
            bits |= u128::from(self.bytes.pop().unwrap_or(0));
        }

        let count = count as usize + usize::from(self.used_bits);
        let end = self.bytes.len() + count.div_ceil(8);
        self.bytes.extend_from_slice(&bits.to_le_bytes());
        self.bytes.truncate(end);
        self.used_bits = (count % 8) as u8;
    }

    /// Appends a value that is expected to have about `order` bits. The code starts with
    /// [`excess_bits`] zeros and a one.
    pub(crate) fn put_code(&mut self, value: u64, order: u32) {
        let zeros = excess_bits(value, order);
        self.put_bits(0, zeros);
        self.put_bits(1, 1);
        // The highest bit of a longer value is implied.
        self.put_bits(value, order + zeros.saturating_sub(1));
    }
}

/// Returns the number of bits that `value` has beyond `order`.
pub(crate) fn excess_bits(value: u64, order: u32) -> u32 {
    bit_length(value).saturating_sub(order)
}

/// Returns the fewer than eight bytes from `start` on, followed by zeros.
#[cold]
fn pad_last_word(bytes: &[u8], start: usize) -> [u8; 8] {
    let rest = bytes.get(start..).unwrap_or_default();
    let mut word = [0; 8];
    word[..rest.len()].copy_from_slice(rest);
    word
}

/// Reads bits. Beyond the end of its input it returns zeros.
pub(crate) struct BitReader<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) position: usize,
}

impl BitReader<'_> {
    /// Returns at least the next [`PEEKED_BITS`] bits.
    #[inline]
    fn peek(&self) -> u64 {
        let start = self.position / 8;
        let word = match self.bytes.get(start..start + 8) {
            Some(word) => word.try_into().unwrap_or_default(),
            None => pad_last_word(self.bytes, start),
        };
        u64::from_le_bytes(word) >> (self.position % 8)
    }

    #[inline]
    fn take_short(&mut self, count: u32) -> u64 {
        let value = self.peek() & ((1 << count) - 1);
        self.position += count as usize;
        value
    }

    /// Reads up to 64 bits.
    #[inline]
    pub(crate) fn take_bits(&mut self, count: u32) -> u64 {
        if count <= 56 {
            return self.take_short(count);
        }
        self.take_short(32) | self.take_short(count.min(64) - 32) << 32
    }

    /// Reads a code. If it starts with `zeros_max` zeros, skips only them and returns `None`.
    // The decoder keeps its state in registers only if this is inlined.
    #[inline(always)]
    pub(crate) fn take_code(&mut self, order: u32, zeros_max: u32) -> Option<u64> {
        let word = self.peek();
        let zeros = word.trailing_zeros();
        if zeros >= zeros_max {
            self.position += zeros_max as usize;
            return None;
        }

        let prefix = zeros + 1;
        let count = order + zeros.saturating_sub(1);
        self.position += prefix as usize;
        let value = if prefix + count <= PEEKED_BITS {
            self.position += count as usize;
            word >> prefix & ((1 << count) - 1)
        } else {
            self.take_bits(count)
        };
        Some(value | u64::from(zeros > 0).wrapping_shl(count))
    }
}
