//! The file in which a restored data directory keeps the cluster-wide settings of its backup.
//!
//! The first line is the CRC-32C of the rest, because a changed digit could shorten a retention.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

/// Name of the file in the data directory.
pub const SETTINGS_FILE: &str = "restored-settings";

fn checksum_of(content: &str) -> String {
    format!("{:08x}", crc32c::crc32c(content.as_bytes()))
}

pub(crate) fn store(data: &Path, settings: &BTreeMap<String, String>) -> io::Result<()> {
    let content = serde_json::to_string_pretty(settings)? + "\n";

    let mut file = File::create(data.join(SETTINGS_FILE))?;
    write!(file, "{}\n{content}", checksum_of(&content))?;
    file.sync_all()
}

/// Returns the [settings](crate::Head::settings) of the backup from which `data` was restored. The
/// result is empty for any other directory.
///
/// # Errors
///
/// The file is unreadable or corrupt.
pub fn restored_settings(data: &Path) -> io::Result<BTreeMap<String, String>> {
    let path = data.join(SETTINGS_FILE);
    if !path.exists() {
        return Ok(BTreeMap::new());
    }

    match fs::read_to_string(path)?.split_once('\n') {
        Some((checksum, content)) if checksum == checksum_of(content) => {
            Ok(serde_json::from_str(content)?)
        }
        _ => Err(io::Error::new(
            ErrorKind::InvalidData,
            "the file is corrupt",
        )),
    }
}
