//! Records which release created the data directory.
//!
//! Two defaults would surprise a node that ran before they existed: Prometheus' port, and the
//! coordinator's entry in the registry. Releases before 0.2 and `diwan restore` leave no record.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

const FILE: &str = "created-by";

/// Records `version` if this start has created the directory. Returns true if there is no record.
pub(crate) fn record_and_detect_upgrade(
    data: &Path,
    is_new: bool,
    version: &str,
) -> io::Result<bool> {
    let path = data.join(FILE);
    if is_new {
        let mut file = File::create(&path)?;
        writeln!(file, "{version}")?;
        diwan_core_directories::sync_all(&file)?;
        diwan_core_directories::sync_all(&File::open(data)?)?;
    }
    Ok(!path.try_exists()?)
}
