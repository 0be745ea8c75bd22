//! Scheduled backups in object storage.
//!
//! A listing does not show the parts of an unfinished upload. The draft of a large file is
//! therefore a small object with the upload's ID, from which any node can abort it after a crash.

use std::io::{self, Read, Write};

use diwan_storage_objects::{Bucket, Upload};

use super::super::name::draft_of;
use super::{Draft, Store, ignore_not_found};

const UPLOAD_ID_BYTES_MAX: u64 = 4_096;
/// A file up to this size is written with one request, so a crash leaves nothing behind. It is less
/// than the first part of an upload.
const SINGLE_REQUEST_BYTES_MAX: usize = 4 << 20;

pub(super) struct BucketStore(pub(super) Bucket);

impl Store for BucketStore {
    fn list(&self) -> io::Result<Vec<String>> {
        let objects = self.0.list("");
        objects.map(|object| Ok(object?.name)).collect()
    }

    fn list_children(&self) -> io::Result<Vec<String>> {
        self.0.list_children()
    }

    fn list_after(&self, subdirectory: &str, after: &str) -> io::Result<Vec<String>> {
        let objects = self.0.list_after(subdirectory, Some(after));
        objects.map(|object| Ok(object?.name)).collect()
    }

    fn create_draft(&self, file: &str) -> io::Result<Box<dyn Draft>> {
        Ok(Box::new(DraftObject {
            bucket: self.0.clone(),
            upload: self.0.upload(file),
            draft: draft_of(file),
            bytes: 0,
            is_multipart: false,
        }))
    }

    fn discard_draft(&self, file: &str) -> io::Result<()> {
        let draft = draft_of(file);
        let id = match self.0.download(&draft) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            download => io::read_to_string(download?.take(UPLOAD_ID_BYTES_MAX))?,
        };

        // Stores differ in their response to the abort of an upload that was completed.
        let aborted = ignore_not_found(self.0.abort_upload(file, &id));
        if aborted.is_err() && self.0.size(file).is_err() {
            return aborted;
        }
        self.0.delete(&draft)
    }

    fn open(&self, file: &str) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(self.0.download(file)?))
    }

    fn delete(&self, file: &str) -> io::Result<()> {
        self.0.delete(file)
    }
}

struct DraftObject {
    bucket: Bucket,
    upload: Upload,
    /// The name of the object with the upload's ID.
    draft: String,
    bytes: usize,
    is_multipart: bool,
}

impl DraftObject {
    fn start_multipart(&mut self) -> io::Result<()> {
        let id = self.upload.start_multipart()?;

        let mut draft = self.bucket.upload(&self.draft);
        draft.write_all(id.as_bytes())?;
        draft.finish()?;

        self.is_multipart = true;
        Ok(())
    }
}

impl Write for DraftObject {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if !self.is_multipart && self.bytes + bytes.len() > SINGLE_REQUEST_BYTES_MAX {
            self.start_multipart()?;
        }

        let count = self.upload.write(bytes)?;
        self.bytes += count;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Draft for DraftObject {
    fn is_on_data_disk(&self) -> bool {
        false
    }

    fn read_back(&mut self) -> io::Result<Option<Box<dyn Read>>> {
        Ok(None)
    }

    fn publish(self: Box<Self>) -> io::Result<()> {
        self.upload.finish()?;

        if self.is_multipart {
            // A bucket may forbid deletions. The next sweep tries again, and reports a failure.
            let _ = self.bucket.delete(&self.draft);
        }
        Ok(())
    }
}
