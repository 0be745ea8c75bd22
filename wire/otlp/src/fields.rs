//! Zero-copy iteration over the fields of a protobuf message.

/// A field's value, by protobuf wire type.
pub enum Field<'b> {
    /// An integer or a boolean.
    Varint(u64),
    /// A fixed-width 64-bit value.
    Fixed64(u64),
    /// A string, bytes or a nested message.
    Bytes(&'b [u8]),
    /// A fixed-width 32-bit value.
    Fixed32(u32),
}

/// Iterator over the fields of a message. It stops after the first malformed field.
pub struct Fields<'b>(pub &'b [u8]);

impl<'b> Fields<'b> {
    #[inline]
    fn read_varint(&mut self) -> Option<u64> {
        let mut value = 0;
        let mut shift = 0;
        loop {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            value |= u64::from(byte & 0x7f) << shift;
            match (byte >> 7, shift) {
                (0, 63) if *byte > 1 => return None,
                (0, _) => return Some(value),
                (_, 63..) => return None,
                _ => shift += 7,
            }
        }
    }

    #[inline]
    fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*bytes)
    }

    #[inline]
    fn read_field(&mut self) -> Option<(u64, Field<'b>)> {
        let key = self.read_varint()?;
        let field = match key & 7 {
            0 => Field::Varint(self.read_varint()?),
            1 => Field::Fixed64(u64::from_le_bytes(self.read_array()?)),
            2 => {
                let length = usize::try_from(self.read_varint()?).ok()?;
                let (bytes, rest) = self.0.split_at_checked(length)?;
                self.0 = rest;
                Field::Bytes(bytes)
            }
            5 => Field::Fixed32(u32::from_le_bytes(self.read_array()?)),
            _ => return None,
        };

        (key >> 3 > 0).then_some((key >> 3, field))
    }
}

impl<'b> Iterator for Fields<'b> {
    /// The field's number and value, or `None` if it is malformed.
    type Item = Option<(u64, Field<'b>)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let field = self.read_field();
        if field.is_none() {
            self.0 = &[];
        }
        Some(field)
    }
}
