//! Limits that a decoder enforces on untrusted input.

/// Resource limits of a [`Decoder`](crate::Decoder).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum nesting depth of lists, maps and objects.
    ///
    /// Decoding a `Value` and skipping do not recurse. A recursive derived struct uses about its
    /// own size in stack per level, and several times that in unoptimised builds.
    pub depth_max: u32,
    /// Maximum total number of list items, map entries and object fields.
    ///
    /// Data that is decoded again through a back reference counts again, and its strings and byte
    /// arrays count one element per eight bytes. This prevents reference bombs.
    pub elements_max: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            depth_max: 512,
            elements_max: 8_000_000,
        }
    }
}
