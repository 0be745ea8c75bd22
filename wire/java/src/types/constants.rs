//! The constant pool of a class file, and the cursor that reads such a file.

/// The bytes that have not been read yet.
pub(super) struct ByteReader<'a>(pub(super) &'a [u8]);

impl<'a> ByteReader<'a> {
    pub(super) fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    pub(super) fn read_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(super) fn read_u8(&mut self) -> Option<u8> {
        self.read_array().map(u8::from_be_bytes)
    }

    pub(super) fn read_u16(&mut self) -> Option<u16> {
        self.read_array().map(u16::from_be_bytes)
    }

    /// Reads a four-byte length and as many bytes.
    pub(super) fn read_length_prefixed(&mut self) -> Option<ByteReader<'a>> {
        let length = u32::from_be_bytes(self.read_array()?);
        self.take(length.try_into().ok()?).map(ByteReader)
    }
}

#[derive(Clone, Copy)]
pub(super) enum Constant<'a> {
    Text(&'a str),
    Integer(i64),
    Real(f64),
    /// A class or a string literal, with the index of its text.
    Named(u16),
    /// A member with its class and its name, or a name with its text and its descriptor.
    Pair(u16, u16),
    Other,
}

pub(super) struct ConstantPool<'a>(Vec<Constant<'a>>);

impl<'a> ConstantPool<'a> {
    pub(super) fn read(reader: &mut ByteReader<'a>) -> Option<Self> {
        let count = reader.read_u16()?;

        // The indexes of the pool start at 1.
        let mut constants = vec![Constant::Other];

        while constants.len() < usize::from(count) {
            let tag = reader.read_u8()?;
            constants.push(match tag {
                1 => {
                    let length = reader.read_u16()?;
                    // Names that are not valid UTF-8 are never looked up, so they are dropped.
                    str::from_utf8(reader.take(length.into())?)
                        .map_or(Constant::Other, Constant::Text)
                }
                3 => Constant::Integer(i32::from_be_bytes(reader.read_array()?).into()),
                4 => Constant::Real(f32::from_be_bytes(reader.read_array()?).into()),
                5 => Constant::Integer(i64::from_be_bytes(reader.read_array()?)),
                6 => Constant::Real(f64::from_be_bytes(reader.read_array()?)),
                7 | 8 | 16 | 19 | 20 => Constant::Named(reader.read_u16()?),
                9..=12 | 17 | 18 => Constant::Pair(reader.read_u16()?, reader.read_u16()?),
                15 => reader.take(3).map(|_| Constant::Other)?,
                _ => return None,
            });

            // A long or a double has two indexes.
            if matches!(tag, 5 | 6) {
                constants.push(Constant::Other);
            }
        }
        Some(Self(constants))
    }

    pub(super) fn get(&self, index: u16) -> Option<Constant<'a>> {
        self.0.get(usize::from(index)).copied()
    }

    pub(super) fn text_at(&self, index: u16) -> Option<&'a str> {
        match self.get(index)? {
            Constant::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(super) fn class_at(&self, index: u16) -> Option<String> {
        let Constant::Named(name) = self.get(index)? else {
            return None;
        };
        Some(self.text_at(name)?.replace('/', "."))
    }

    /// Returns the class and the name of a field or a method.
    pub(super) fn member_at(&self, index: u16) -> Option<(String, &'a str)> {
        let Constant::Pair(class, name) = self.get(index)? else {
            return None;
        };
        let Constant::Pair(name, _) = self.get(name)? else {
            return None;
        };
        Some((self.class_at(class)?, self.text_at(name)?))
    }
}
