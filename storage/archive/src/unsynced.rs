//! An archive's file without syncs, for a node whose data is temporary.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use redb::{BackendError, Builder, Database, DatabaseError, StorageBackend};

#[derive(Debug)]
struct UnsyncedFile(File);

/// Like [`Builder::create`], but the database never syncs its file.
pub(crate) fn create_unsynced(builder: &Builder, path: &Path) -> Result<Database, DatabaseError> {
    let file = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)?;
    builder.create_with_backend(UnsyncedFile(file))
}

impl StorageBackend for UnsyncedFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write_all_at(data, offset)?)
    }
}
