//! Snapshots that consist of several files, as in JRaft applications. A state machine reads and
//! writes them as one stream in which each file is preceded by its name and length.

use std::io::{self, Read, Write};

/// Maximum length of a file name.
const NAME_BYTES_MAX: u32 = 4096;

/// Writes a file to a snapshot stream, copying exactly `bytes` bytes from `content`.
///
/// # Errors
///
/// Fails if reading or writing fails, or if `content` is too short.
pub fn write_file(
    out: &mut dyn Write,
    name: &str,
    bytes: u64,
    content: &mut dyn Read,
) -> io::Result<()> {
    out.write_all(&file_head(name, bytes))?;
    match io::copy(&mut content.take(bytes), out)? {
        copied if copied == bytes => Ok(()),
        _ => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

/// Encodes the header that precedes a file in the stream.
pub fn file_head(name: &str, bytes: u64) -> Vec<u8> {
    let mut header = (name.len() as u32).to_be_bytes().to_vec();
    header.extend(name.bytes());
    header.extend(bytes.to_be_bytes());
    header
}

/// Reads the name and length of the next file, or returns `None` at the end of the snapshot. The
/// caller must then read the file's entire content.
///
/// # Errors
///
/// Fails if reading fails or the header is invalid.
pub fn next_file(snapshot: &mut dyn Read) -> io::Result<Option<(String, u64)>> {
    let mut length = [0; 4];

    // The first byte is read separately, to distinguish the end of the snapshot from a truncated
    // header.
    if snapshot.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    snapshot.read_exact(&mut length[1..])?;
    let length = u32::from_be_bytes(length);

    let invalid_name = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "invalid file name in the snapshot",
        )
    };
    if length > NAME_BYTES_MAX {
        return Err(invalid_name());
    }

    let mut name = vec![0; length as usize];
    snapshot.read_exact(&mut name)?;
    let mut bytes = [0; 8];
    snapshot.read_exact(&mut bytes)?;
    let name = String::from_utf8(name).map_err(|_| invalid_name())?;
    Ok(Some((name, u64::from_be_bytes(bytes))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_round_trip_and_invalid_streams_are_rejected() {
        let mut stream = Vec::new();
        write_file(&mut stream, "a", 2, &mut &b"xyz"[..]).unwrap();
        write_file(&mut stream, "b/c", 0, &mut io::empty()).unwrap();
        assert!(write_file(&mut io::sink(), "a", 4, &mut &b"xyz"[..]).is_err());
        let mut rest = &stream[..];
        assert_eq!(next_file(&mut rest).unwrap(), Some(("a".into(), 2)));
        rest = &rest[2..];
        assert_eq!(next_file(&mut rest).unwrap(), Some(("b/c".into(), 0)));
        assert_eq!(next_file(&mut rest).unwrap(), None);
        assert!(next_file(&mut &stream[..7]).is_err());
        assert!(next_file(&mut &[0xff; 20][..]).is_err());
    }
}
