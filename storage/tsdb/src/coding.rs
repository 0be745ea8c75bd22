//! Variable-length integers and strings, as the log and the blocks store them.

pub(crate) fn zigzag_encode(value: i64) -> u64 {
    (value << 1 ^ value >> 63) as u64
}

pub(crate) fn zigzag_decode(value: u64) -> i64 {
    (value >> 1) as i64 ^ -((value & 1) as i64)
}

pub(crate) trait PutEncoded {
    fn put_varint(&mut self, value: u64);

    fn put_with_length(&mut self, bytes: &[u8]);

    fn put_signed(&mut self, value: i64) {
        self.put_varint(zigzag_encode(value));
    }

    fn put_text(&mut self, text: &str) {
        self.put_with_length(text.as_bytes());
    }

    /// Appends a float. Small integers need fewer bytes.
    fn put_float(&mut self, value: f64);
}

impl PutEncoded for Vec<u8> {
    fn put_varint(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.push(value as u8);
    }

    fn put_with_length(&mut self, bytes: &[u8]) {
        self.put_varint(bytes.len() as u64);
        self.extend_from_slice(bytes);
    }

    fn put_float(&mut self, value: f64) {
        let integer = value as u64;
        if integer < 1 << 53 && (integer as f64).to_bits() == value.to_bits() {
            self.put_varint(integer + 1);
        } else {
            self.push(0);
            self.extend_from_slice(&value.to_le_bytes());
        }
    }
}

/// Reads what [`PutEncoded`] has written. Each method returns `None` if the input is malformed.
pub(crate) struct Decoder<'a>(pub(crate) &'a [u8]);

impl<'a> Decoder<'a> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn read_varint(&mut self) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = *self.0.split_off_first()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    pub(crate) fn read_signed(&mut self) -> Option<i64> {
        self.read_varint().map(zigzag_decode)
    }

    pub(crate) fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.read_varint()? as usize;
        self.0.split_off(..length)
    }

    pub(crate) fn read_text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.read_bytes()?).ok()
    }

    pub(crate) fn read_float(&mut self) -> Option<f64> {
        match self.read_varint()? {
            0 => Some(f64::from_le_bytes(self.0.split_off(..8)?.try_into().ok()?)),
            integer => Some((integer - 1) as f64),
        }
    }
}
