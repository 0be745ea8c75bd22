//! Snapshots of several files, as applications on JRaft have them: a state machine writes and reads them as one stream, each file behind its
//! name and its length.

use std::io::{self, Read, Write};

/// A longer name is none.
const NAME_BYTES_MAX: u32 = 4096;

/// Writes a file into a snapshot; `content` has at least so many `bytes`.
/// # Errors
/// Writing or reading fails, or `content` ends before.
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

/// What stands before a file in the stream.
pub fn file_head(name: &str, bytes: u64) -> Vec<u8> {
    let mut head = (name.len() as u32).to_be_bytes().to_vec();
    head.extend(name.bytes());
    head.extend(bytes.to_be_bytes());
    head
}

/// The name and the length of the next file of a snapshot; its content follows and is to be read to its end. None after the last one.
/// # Errors
/// Reading fails, or there is no file.
pub fn next_file(snapshot: &mut dyn Read) -> io::Result<Option<(String, u64)>> {
    let mut length = [0; 4];
    if snapshot.read(&mut length[..1])? == 0 {
        return Ok(None);
    }
    snapshot.read_exact(&mut length[1..])?;
    let length = u32::from_be_bytes(length);
    let wrong = || io::Error::new(io::ErrorKind::InvalidData, "no name of a snapshot's file");
    if length > NAME_BYTES_MAX {
        return Err(wrong());
    }
    let mut name = vec![0; length as usize];
    snapshot.read_exact(&mut name)?;
    let mut bytes = [0; 8];
    snapshot.read_exact(&mut bytes)?;
    let name = String::from_utf8(name).map_err(|_| wrong())?;
    Ok(Some((name, u64::from_be_bytes(bytes))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_come_back_and_what_is_none_is_an_error() {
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
