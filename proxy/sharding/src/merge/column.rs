/// A column definition in MySQL protocol 4.1. Source: MariaDB/server:sql/protocol.cc,
/// Protocol::send_result_set_metadata
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Column {
    /// Database name.
    pub schema: Vec<u8>,
    /// Table alias.
    pub table: Vec<u8>,
    /// Physical table name.
    pub original_table: Vec<u8>,
    /// Column alias.
    pub name: Vec<u8>,
    /// Physical column name.
    pub original_name: Vec<u8>,
    /// MariaDB's extended metadata with its length prefix, if it was negotiated.
    pub extended: Vec<u8>,
    /// Collation ID. 63 is binary, which all numeric columns use.
    pub collation: u16,
    /// Maximum length of a value, in bytes.
    pub length: u32,
    /// Column type, as a `MYSQL_TYPE_*` code.
    pub kind: u8,
    /// Column flags, such as NOT_NULL (1) and UNSIGNED (32).
    pub flags: u16,
    /// Number of digits after the decimal point.
    pub decimals: u8,
}

const UNSIGNED: u16 = 32;
const DECIMAL: u8 = 246;
/// Type codes of TINY, SHORT, INT24, LONG and LONGLONG, narrowest first.
const INTEGER_TYPES: [u8; 5] = [1, 2, 9, 3, 8];
const CATALOG: &[u8] = b"def";
/// Length of the fixed-size fields at the end of a definition, in bytes.
const FIXED_BYTES: u8 = 12;
/// Length of the fixed-size fields with their length prefix, in bytes.
const TAIL_BYTES: usize = FIXED_BYTES as usize + 1;

impl Column {
    /// Parses a packet payload, or returns `None` if it is malformed. The length of the payload
    /// shows whether it has MariaDB's extended metadata.
    pub fn read(payload: &[u8]) -> Option<Self> {
        let mut rest = payload;
        read_length_encoded(&mut rest)?;
        let mut column = Self {
            schema: read_length_encoded(&mut rest)?.to_vec(),
            table: read_length_encoded(&mut rest)?.to_vec(),
            original_table: read_length_encoded(&mut rest)?.to_vec(),
            name: read_length_encoded(&mut rest)?.to_vec(),
            original_name: read_length_encoded(&mut rest)?.to_vec(),
            ..Self::default()
        };

        if rest.len() > TAIL_BYTES {
            let with_extended = rest;
            read_length_encoded(&mut rest)?;
            column.extended = with_extended[..with_extended.len() - rest.len()].to_vec();
        }

        let fixed = rest.get(..TAIL_BYTES)?;
        column.collation = u16::from_le_bytes([fixed[1], fixed[2]]);
        column.length = u32::from_le_bytes([fixed[3], fixed[4], fixed[5], fixed[6]]);
        column.kind = fixed[7];
        column.flags = u16::from_le_bytes([fixed[8], fixed[9]]);
        column.decimals = fixed[10];
        Some(column)
    }

    /// Adds or removes the field for MariaDB's extended metadata in the definition at `out[start..]`.
    pub fn negotiate_extended(out: &mut Vec<u8>, start: usize, is_wanted: bool) {
        let mut rest = &out[start..];
        let has_names = (0..6).all(|_| read_length_encoded(&mut rest).is_some());
        if !has_names || rest.len() < TAIL_BYTES {
            return;
        }

        let field = out.len() - rest.len()..out.len() - TAIL_BYTES;
        if !is_wanted {
            out.drain(field);
        } else if field.is_empty() {
            out.insert(field.start, 0);
        }
    }

    /// Widens this column so that it also holds the values of `other`, or returns false if that is
    /// impossible. As in a UNION, integers get the wider type. Servers disagree on the type for
    /// signed and unsigned integers together.
    pub(crate) fn widen(&mut self, other: &Self) -> bool {
        if self.is_integer() && other.is_integer() && (self.flags ^ other.flags) & UNSIGNED != 0 {
            return false;
        }
        if self.kind == other.kind && self.collation == other.collation {
            return true;
        }

        let other_width = |column: &Self| match column.kind {
            DECIMAL if column.decimals == 0 => Some(INTEGER_TYPES.len()),
            kind => INTEGER_TYPES.iter().position(|integer| *integer == kind),
        };
        let (Some(own_width), Some(other_width)) = (other_width(self), other_width(other)) else {
            return false;
        };

        let length = self.length.max(other.length);
        if other_width > own_width {
            self.kind = other.kind;
        }
        if (self.flags ^ other.flags) & UNSIGNED != 0 {
            self.kind = DECIMAL;
            self.flags &= !UNSIGNED;
        }
        self.length = length;
        true
    }

    /// Encodes the definition as a packet payload.
    pub fn write(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(64);
        let texts = [
            CATALOG,
            &self.schema,
            &self.table,
            &self.original_table,
            &self.name,
            &self.original_name,
        ];
        for text in texts {
            write_length_encoded(&mut out, text);
        }

        out.extend(&self.extended);
        out.push(FIXED_BYTES);
        out.extend(self.collation.to_le_bytes());
        out.extend(self.length.to_le_bytes());
        out.push(self.kind);
        out.extend(self.flags.to_le_bytes());
        out.extend([self.decimals, 0, 0]);
        out
    }
}

/// Reads a length-encoded string. Source: MariaDB/server:sql-common/pack.c
pub(crate) fn read_length_encoded<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&first, tail) = rest.split_first()?;
    let (bytes, tail) = match first {
        0..=250 => (usize::from(first), tail),
        252..=254 => {
            let width = [2, 3, 8][usize::from(first - 252)];
            let mut number = [0; 8];
            number[..width].copy_from_slice(tail.get(..width)?);
            let bytes = usize::try_from(u64::from_le_bytes(number)).ok()?;
            (bytes, &tail[width..])
        }
        _ => return None,
    };

    let text = tail.get(..bytes)?;
    *rest = &tail[bytes..];
    Some(text)
}

pub(crate) fn write_length_encoded(out: &mut Vec<u8>, text: &[u8]) {
    let bytes = text.len() as u64;
    match bytes {
        0..=250 => out.push(bytes as u8),
        251..=0xffff => {
            out.push(252);
            out.extend((bytes as u16).to_le_bytes());
        }
        0x1_0000..=0xff_ffff => {
            out.push(253);
            out.extend(&bytes.to_le_bytes()[..3]);
        }
        _ => {
            out.push(254);
            out.extend(bytes.to_le_bytes());
        }
    }

    out.extend(text);
}
