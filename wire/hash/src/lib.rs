//! Hash functions whose values are stored, or compared with those of other nodes and programs.
//!
//! Their results must never change. They do not resist deliberate collisions.

#![warn(missing_docs)]

/// The initial state of 64-bit FNV-1a, which is also the hash of no bytes.
pub const FNV_OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
/// The multiplier of 64-bit FNV-1a.
pub const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Returns the 64-bit FNV-1a hash of `bytes`.
pub fn fnv1a(bytes: impl IntoIterator<Item = u8>) -> u64 {
    fnv1a_extend(FNV_OFFSET_BASIS, bytes)
}

/// Continues a 64-bit FNV-1a hash with more bytes.
pub fn fnv1a_extend(mut hash: u64, bytes: impl IntoIterator<Item = u8>) -> u64 {
    for byte in bytes {
        hash = (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME);
    }
    hash
}

/// Returns Java's `String.hashCode`, which is computed over UTF-16 code units.
pub fn java_string_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0, |hash: i32, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fnv1a_matches_known_vectors() {
        assert_eq!(fnv1a(*b""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(fnv1a(*b"a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(fnv1a(*b"foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn extending_a_hash_equals_hashing_the_concatenation() {
        assert_eq!(fnv1a_extend(fnv1a(*b"foo"), *b"bar"), fnv1a(*b"foobar"));
    }

    #[test]
    fn java_string_hash_matches_known_vectors() {
        assert_eq!(java_string_hash(""), 0);
        assert_eq!(java_string_hash("hello"), 99_162_322);
        assert_eq!(java_string_hash("polygenelubricants"), i32::MIN);
        // This character is a surrogate pair in UTF-16.
        assert_eq!(java_string_hash("\u{1f600}"), 1_772_899);
    }
}
