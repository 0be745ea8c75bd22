//! The optional checksum of a log entry.
//!
//! JRaft writes and verifies it if `RaftOptions.enableLogEntryChecksum` is set
//! (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/entity/{LogEntry,LogId,Checksum}.java).
//! It is the XOR of the entry's type and the CRC-64s of its log ID (index and term, eight
//! big-endian bytes each), of each member's name, and of its data unless that is empty.

use crate::entry::EntryMeta;

/// Polynomial of JRaft's CRC-64/ECMA-182, which uses no reflection, an initial value of 0 and no
/// final XOR (sofastack/sofa-jraft:jraft-core/src/main/java/com/alipay/sofa/jraft/util/CRC64.java).
const POLYNOMIAL: u64 = 0x42f0_e1eb_a9ea_3693;

/// Slicing-by-8 lookup tables. `TABLES[n]` holds the CRC of a byte followed by n zero bytes.
static TABLES: [[u64; 256]; 8] = build_crc_tables();

const fn build_crc_tables() -> [[u64; 256]; 8] {
    let mut tables = [[0; 256]; 8];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = (byte as u64) << 56;
        let mut bit = 0;
        while bit < 8 {
            let carry = crc >> 63;
            crc = (crc << 1) ^ (POLYNOMIAL * carry);
            bit += 1;
        }
        tables[0][byte] = crc;
        byte += 1;
    }

    let mut table_index = 1;
    while table_index < 8 {
        let mut byte = 0;
        while byte < 256 {
            let crc = tables[table_index - 1][byte];
            tables[table_index][byte] = (crc << 8) ^ tables[0][(crc >> 56) as usize];
            byte += 1;
        }
        table_index += 1;
    }

    tables
}

/// Returns JRaft's CRC-64 of `bytes`, which is 0 for empty input.
pub fn crc64(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let crc = words.iter().fold(0, |crc: u64, word| {
        let crc = (crc ^ u64::from_be_bytes(*word)).to_be_bytes();
        let bytes_and_tables = crc.iter().zip(TABLES.iter().rev());
        bytes_and_tables.fold(0, |sum, (byte, table)| sum ^ table[usize::from(*byte)])
    });
    rest.iter().fold(crc, |crc, byte| {
        (crc << 8) ^ TABLES[0][usize::from((crc >> 56) as u8 ^ byte)]
    })
}

/// Returns the checksum of the entry at `index`. Member names are hashed exactly as they appear in
/// `meta`, as in JRaft.
pub fn entry_checksum(index: i64, meta: &EntryMeta, data: &[u8]) -> i64 {
    let mut log_id = [0; 16];
    log_id[..8].copy_from_slice(&index.to_be_bytes());
    log_id[8..].copy_from_slice(&meta.term.to_be_bytes());

    let members = [
        &meta.peers,
        &meta.old_peers,
        &meta.learners,
        &meta.old_learners,
    ];
    let members = members
        .into_iter()
        .flatten()
        .fold(0, |sum, name| sum ^ crc64(name.as_bytes()));

    i64::from(meta.kind) ^ (crc64(&log_id) ^ members ^ crc64(data)).cast_signed()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::entry::EntryType;

    /// Reference implementation that processes one byte at a time, like CRC64.java.
    fn reference_crc64(bytes: &[u8]) -> u64 {
        bytes.iter().fold(0, |crc, byte| {
            (0..8).fold(crc ^ (u64::from(*byte) << 56), |crc, _| {
                (crc << 1) ^ if crc >> 63 == 1 { POLYNOMIAL } else { 0 }
            })
        })
    }

    fn entry_meta(kind: EntryType, term: i64) -> EntryMeta {
        EntryMeta {
            term,
            kind: kind.into(),
            ..EntryMeta::default()
        }
    }

    /// The expected values come from JRaft's CRC64.java, combined as in LogEntry.java.
    #[test]
    fn checksums_match_jraft() {
        assert_eq!(crc64(b"123456789"), 0x6c40_df5f_0b49_7347);
        let long_input: Vec<u8> = (0..1000).map(|index| (index * 7) as u8).collect();
        assert_eq!(crc64(&long_input), 0x0e28_3990_c7ea_fa41);

        let data = entry_checksum(5, &entry_meta(EntryType::Data, 1), b"hello");
        assert_eq!(data, 1_190_752_416_463_884_307);
        let no_op = entry_checksum(9, &entry_meta(EntryType::NoOp, 7), b"");
        assert_eq!(no_op, -6_595_071_398_807_758_739);

        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        let configuration = EntryMeta {
            peers: names(&["127.0.0.1:8701", "127.0.0.1:8702:1", "127.0.0.1:8703::10"]),
            old_peers: names(&["127.0.0.1:8701"]),
            learners: names(&["127.0.0.1:8709"]),
            ..entry_meta(EntryType::Configuration, 3)
        };
        let configuration = entry_checksum(12, &configuration, b"");
        assert_eq!(configuration, 2_021_917_137_460_752_043);
    }

    proptest! {
        #[test]
        fn crc64_matches_the_reference_implementation(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(crc64(&bytes), reference_crc64(&bytes));
        }

        #[test]
        fn one_wrong_bit_is_noticed(
            mut data in prop::collection::vec(any::<u8>(), 1..100), at: prop::sample::Index, bit in 0_u8..8,
        ) {
            let meta = entry_meta(EntryType::Data, 1);
            let before = entry_checksum(1, &meta, &data);
            let at = at.index(data.len());
            data[at] ^= 1 << bit;
            prop_assert_ne!(entry_checksum(1, &meta, &data), before);
        }
    }
}
