//! A cluster's directory of scheduled backups, in a file system or in a bucket. All methods block.

mod bucket;
mod directory;

use std::io::{self, Read, Write};
use std::path::Path;

use diwan_storage_backup::{BackupError, FileStore, Keys, read_decrypted, write_encrypted};
use diwan_storage_objects::{Bucket, BucketOptions};

use crate::settings::backup::Destination;
use bucket::BucketStore;
use directory::DirectoryStore;

/// File names are relative to the store's directory, and may include a subdirectory.
pub(super) trait Store: Send + Sync {
    /// Returns the names of all files, including those that the node has not written.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Returns the names of the files and the subdirectories in the directory itself.
    fn list_children(&self) -> io::Result<Vec<String>>;

    /// Returns the files in a subdirectory. It may omit those whose names sort before `after`.
    fn list_after(&self, subdirectory: &str, after: &str) -> io::Result<Vec<String>>;

    /// Starts a file, which may be listed as a [draft](super::name::draft_of) until it is
    /// published.
    fn create_draft(&self, file: &str) -> io::Result<Box<dyn Draft>>;

    /// Deletes what remains of a draft, if anything does. A published file is not affected.
    fn discard_draft(&self, file: &str) -> io::Result<()>;

    fn open(&self, file: &str) -> io::Result<Box<dyn Read + Send>>;

    /// Deletes a file. It is not an error if it does not exist.
    fn delete(&self, file: &str) -> io::Result<()>;
}

/// A file that is being written.
pub(super) trait Draft: Write {
    fn is_on_data_disk(&self) -> bool;

    /// Returns the stored content, or `None` if it can be read only after [`Draft::publish`].
    fn read_back(&mut self) -> io::Result<Option<Box<dyn Read>>>;

    /// Makes the file durable, and gives it its final name in one step.
    fn publish(self: Box<Self>) -> io::Result<()>;
}

/// Opens a directory. `data` is the data directory of the node that writes to it, if any does.
pub(super) fn open_store(
    directory: Destination,
    data: Option<&Path>,
    options: BucketOptions,
) -> io::Result<Box<dyn Store>> {
    Ok(match directory {
        Destination::Directory(directory) => Box::new(DirectoryStore {
            directory,
            data: data.map(Path::to_owned),
        }),
        Destination::Bucket(location) => {
            Box::new(BucketStore(Bucket::open_with(location, options)?))
        }
    })
}

/// A store whose files are encrypted if there are keys.
#[derive(Clone, Copy)]
pub(super) struct EncryptedStore<'a> {
    pub(super) store: &'a dyn Store,
    pub(super) keys: Option<&'a dyn Keys>,
}

impl EncryptedStore<'_> {
    /// Creates or replaces a file with the output of `write`. A failure leaves no draft.
    pub(super) fn write_file(
        self,
        file: &str,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        self.write_file_if(file, |_| Ok(()), write)
    }

    /// Like [`Self::write_file`], but fails if `check` rejects the empty draft.
    pub(super) fn write_file_if(
        self,
        file: &str,
        check: impl FnOnce(&dyn Draft) -> io::Result<()>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<()> {
        let written = self.store.create_draft(file).and_then(|mut draft| {
            check(&*draft)?;
            write_encrypted(self.keys, &mut draft, write)?;
            draft.publish()
        });

        if written.is_err() {
            // The next sweep deletes the draft if this fails too.
            let _ = self.store.discard_draft(file);
        }
        written
    }
}

impl FileStore for EncryptedStore<'_> {
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, BackupError> {
        read_decrypted(self.keys, self.store.open(name)?)
    }
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
