//! Verifies whole files against their checksums.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use rustix::io::Errno;

const CHUNK_BYTES: usize = 256 << 10;

/// Verifies the content of an attachment, which ends with the CRC-32C of its other bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct AttachmentChecksum(u32);

impl AttachmentChecksum {
    /// Adds the next bytes of the file.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0 = crc32c::crc32c_append(self.0, bytes);
    }

    /// Returns whether the bytes so far form an intact file.
    pub fn is_intact(self) -> bool {
        // Any bytes that are followed by their own checksum have this checksum.
        self.0 == crc32c::crc32c(&0_u32.to_le_bytes())
    }
}

/// Reads `input` to its end, and passes each chunk to `visit`.
pub(super) fn read_chunks(input: &mut dyn Read, mut visit: impl FnMut(&[u8])) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => visit(&buffer[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
}

/// Verifies an attachment and returns its size. `on_read` receives the size of each read.
pub(crate) fn verify_attachment(path: &Path, mut on_read: impl FnMut(u64)) -> io::Result<u64> {
    let mut file = File::open(path)?;
    let mut checksum = AttachmentChecksum::default();
    read_chunks(&mut file, |chunk| {
        checksum.update(chunk);
        on_read(chunk.len() as u64);
    })?;

    if !checksum.is_intact() {
        return Err(io::Error::new(
            ErrorKind::InvalidData,
            "its checksum does not match",
        ));
    }
    Ok(file.metadata()?.len())
}

/// Describes the damage that a failed read shows. Returns `None` if the file may be intact, for
/// example because the process has run out of file descriptors.
pub(super) fn describe_damage(error: &io::Error) -> Option<String> {
    let is_disk_error = matches!(Errno::from_io_error(error), Some(Errno::IO | Errno::BADMSG));
    match error.kind() {
        ErrorKind::NotFound => Some("it is missing".to_owned()),
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => {
            Some(format!("it is corrupt ({error})"))
        }
        _ => is_disk_error.then(|| format!("it is unreadable ({error})")),
    }
}

/// Runs a long read on its own thread, because the file I/O thread also serves the log's reads.
pub(super) async fn run_in_background<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}
