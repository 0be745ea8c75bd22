//! The file in which a restored data directory keeps the cluster-wide settings of its backup.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

/// Name of the file in the data directory.
pub const SETTINGS_FILE: &str = "restored-settings";
/// An empty file that reveals the loss of [`SETTINGS_FILE`], which could shorten a retention.
const MARKER_FILE: &str = "restored-settings.created";

pub(crate) fn store_settings(data: &Path, settings: &BTreeMap<String, String>) -> io::Result<()> {
    File::create(data.join(MARKER_FILE))?;
    diwan_storage_state_file::write(&data.join(SETTINGS_FILE), settings)
}

/// Returns the [settings](crate::Head::settings) of the backup from which `data` was restored. The
/// result is empty for any other directory.
///
/// # Errors
///
/// The file is lost, unreadable or corrupt.
pub fn restored_settings(data: &Path) -> io::Result<BTreeMap<String, String>> {
    let path = data.join(SETTINGS_FILE);
    if path.exists() || data.join(MARKER_FILE).exists() {
        diwan_storage_state_file::read(&path)
    } else {
        Ok(BTreeMap::new())
    }
}
