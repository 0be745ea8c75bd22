//! Storage traits of the log. The real implementation is in `os`, and the simulated one in
//! `diwan-sim-cluster`.

use std::io;

/// A directory that belongs to one log.
///
/// An implementation reports a full disk with [`io::ErrorKind::StorageFull`] or
/// [`io::ErrorKind::QuotaExceeded`]. Any other error from a write operation stops the log.
pub trait Directory: Send + 'static {
    /// Type of the files in the directory.
    type File: File;

    /// Returns the names of all files, in any order.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Creates a file, which must not exist yet.
    fn create(&self, name: &str) -> io::Result<Self::File>;
    /// Opens an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Self::File>;
    /// Renames a file.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all earlier creates, renames and removals durable.
    fn sync(&self) -> io::Result<()>;
}

/// A file that several threads may read while one writes.
pub trait File: Send + Sync + 'static {
    /// Returns the length of the file.
    fn size_bytes(&self) -> io::Result<u64>;
    /// Fills `buffer` with the bytes at `offset`. Fails if the file is too short.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all bytes at `offset`.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes `bytes` zeros that will not be read soon. `bytes` and `offset` are multiples of 4096.
    fn write_zeros_at(&self, bytes: u32, offset: u64) -> io::Result<()> {
        self.write_at(&vec![0; bytes as usize], offset)
    }
    /// Makes all earlier writes durable, like fdatasync.
    fn sync(&self) -> io::Result<()>;
    /// Syncs what earlier processes wrote and ensures that later reads return only durable data.
    /// After a failed sync, the page cache may otherwise keep showing data that will never reach
    /// the disk.
    fn sync_earlier_writes(&self) -> io::Result<()>;
}
