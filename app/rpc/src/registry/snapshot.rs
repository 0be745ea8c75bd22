//! On-disk cache of the latest provider lists, for starting while the registry is unreachable.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Maximum size of a snapshot file.
const BYTES_MAX: u64 = 256 << 20;
/// Version of the file format.
const FORMAT: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Snapshot {
    format: u32,
    /// The raw registry entries of each service.
    services: BTreeMap<String, Vec<String>>,
}

/// Reads the provider lists. Returns an empty map if the file does not exist.
pub(super) fn read_snapshot(path: &Path) -> io::Result<BTreeMap<String, Vec<String>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        file => file?,
    };

    let mut text = Vec::new();
    file.take(BYTES_MAX + 1).read_to_end(&mut text)?;
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    if text.len() as u64 > BYTES_MAX {
        return Err(invalid(format!(
            "the snapshot is larger than {BYTES_MAX} bytes"
        )));
    }

    let snapshot: Snapshot =
        serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
    if snapshot.format != FORMAT {
        return Err(invalid(format!(
            "unsupported snapshot format {}: expected {FORMAT}",
            snapshot.format
        )));
    }
    Ok(snapshot.services)
}

/// Atomically replaces the snapshot file with the given lists.
pub(super) fn write_snapshot(
    path: &Path,
    services: BTreeMap<String, Vec<String>>,
) -> io::Result<()> {
    let snapshot = Snapshot {
        format: FORMAT,
        services,
    };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }

    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}", std::process::id()));
    let temporary = path.with_file_name(name);
    let mut file = File::create(&temporary)?;
    serde_json::to_writer_pretty(&mut file, &snapshot)?;
    file.flush()?;

    diwan_core_directories::replace_atomically(&file, &temporary, path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshot_round_trips_and_corrupt_files_are_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("below/snapshot.json");
        assert_eq!(read_snapshot(&path).unwrap(), BTreeMap::new());

        let lists: BTreeMap<_, _> =
            [("s:1.0".to_owned(), vec!["127.0.0.1:1?p=1".to_owned()])].into();
        for _ in 0..2 {
            write_snapshot(&path, lists.clone()).unwrap();
            assert_eq!(read_snapshot(&path).unwrap(), lists);
        }
        let files = fs::read_dir(path.parent().unwrap()).unwrap().count();
        assert_eq!(files, 1, "nothing else is left");

        for corrupt in ["", "{\"format\":1", "{\"format\":2,\"services\":{}}", "\0"] {
            fs::write(&path, corrupt).unwrap();
            assert_eq!(
                read_snapshot(&path).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{corrupt:?}"
            );
        }
    }
}
