//! Small files in the data directory that are replaced as a whole.
//!
//! A file has one line with the CRC-32C of the rest, followed by JSON. Only its owner can read it.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Returns the content of a file.
///
/// # Errors
///
/// The file is missing, unreadable or corrupt.
pub fn read<T: DeserializeOwned>(path: &Path) -> io::Result<T> {
    decode_checked_json(&fs::read(path)?)
        .ok_or_else(|| io::Error::new(ErrorKind::InvalidData, "the file is corrupt"))
}

/// Reads a file whose content the node can learn again. Returns `None` if it is missing or corrupt.
#[must_use]
pub fn load<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let content = read(path).inspect_err(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!(path = %path.display(), %error, "ignoring a file; the node will write it again");
        }
    });
    content.ok()
}

fn decode_checked_json<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let (checksum, json) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
    if checksum.parse() != Ok(crc32c::crc32c(json.as_bytes())) {
        return None;
    }
    serde_json::from_str(json).ok()
}

/// Replaces a file atomically and durably.
///
/// # Errors
///
/// The file cannot be written.
pub fn write(path: &Path, content: &impl Serialize) -> io::Result<()> {
    replace_atomically(path, &serde_json::to_string(content)?)
}

/// Does the same as [`write()`], on a thread for blocking work.
///
/// # Errors
///
/// The file cannot be written.
pub async fn save(path: &Path, content: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_string(content)?;
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || replace_atomically(&path, &json)).await?
}

fn replace_atomically(path: &Path, json: &str) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&temporary)?;
    write!(file, "{}\n{json}", crc32c::crc32c(json.as_bytes()))?;

    diwan_core_directories::replace_durably(&file, &temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_is_detected() {
        let file = format!("{}\n[1,2]", crc32c::crc32c(b"[1,2]")).into_bytes();
        assert_eq!(decode_checked_json(&file), Some([1, 2]));

        for bit in 0..file.len() * 8 {
            let mut corrupt = file.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_checked_json::<[u8; 2]>(&corrupt), None, "bit {bit}");
        }
    }
}
