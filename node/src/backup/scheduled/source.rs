//! The stream of a new backup.
//!
//! The logs are not compacted while a backup reads them, so the data directory grows. They are
//! therefore read on a thread that never touches the destination, and that releases them when the
//! attempt fails or the data disk becomes full.

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use diwan_storage_backup::{Origin, SharedFile, Sharing};

use super::ScheduledBackups;
use super::worker::Progress;
use crate::backup::throttle::BackupThrottle;
use crate::backup::{BUFFERED_CHUNKS_MAX, CHUNK_BYTES};

const RECEIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum time without a chunk. The node verifies whole archives before it sends the first one.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// The free space that a backup leaves on the data disk if its destination is on that disk.
const SHARED_DISK_RESERVE_BYTES: u64 = 1 << 30;

/// The output of the thread that reads the logs.
enum Chunk {
    /// The next bytes of the backup.
    Content(Bytes),
    /// An open segment that the backup is about to refer to.
    Segment(SharedFile, File),
}

/// Makes sure that the destination has an intact copy of a segment.
type SegmentHandler<'a> = &'a mut dyn FnMut(SharedFile, File) -> io::Result<()>;

/// Starts a backup of this node, and returns its content. Reading it passes the segments to
/// `on_segment`.
pub(super) fn start_backup<'a>(
    backups: &ScheduledBackups,
    origin: Origin,
    progress: &Progress,
    is_on_data_disk: bool,
    on_segment: SegmentHandler<'a>,
) -> io::Result<ChunkReader<'a>> {
    let sources = &backups.sources;
    let mut source = backups
        .runtime
        .block_on(sources.describe_backup())
        .ok_or_else(|| io::Error::other("the node has stopped"))?;
    source.head.origin = Some(origin);
    source.files = sources.audit.files_for_backup();

    let (sender, reader) = chunk_channel(progress, on_segment);
    let reserve = DiskReserve::measure(sources.data.clone(), is_on_data_disk)?;
    let throttle = BackupThrottle::new(sources.node.clone(), backups.runtime.clone());
    let keys = backups.settings.keys.clone();

    let thread = std::thread::Builder::new().name("backup".to_owned());
    thread.spawn(move || {
        let output = SourceOutput {
            sender,
            reserve,
            throttle: RefCell::new(throttle),
        };
        let sharing = Sharing {
            key_id: keys.as_ref().map(|keys| keys.id()),
            share: &mut |shared, file| {
                output.send(shared.bytes as usize, Chunk::Segment(shared, file))
            },
        };

        let out = BufWriter::with_capacity(CHUNK_BYTES, &output);
        if let Err(error) = diwan_storage_backup::write(&source, Some(sharing), out) {
            // This fails only if the attempt has already failed for another reason.
            let _ = output.sender.chunks.send(Err(error));
        }
    })?;
    Ok(reader)
}

/// Returns the space that the node can use on the disk of `path`.
pub(super) fn free_bytes(path: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(path)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// The free space that must remain on the data disk.
pub(super) struct DiskReserve {
    data: PathBuf,
    bytes: u64,
}

impl DiskReserve {
    pub(super) fn measure(data: PathBuf, is_on_data_disk: bool) -> io::Result<Self> {
        let bytes = reserve_bytes(free_bytes(&data)?, is_on_data_disk);
        Ok(Self { data, bytes })
    }

    pub(super) fn check(&self) -> io::Result<()> {
        if free_bytes(&self.data)? >= self.bytes {
            return Ok(());
        }

        let message = format!(
            "less than {} MiB are free on the data disk; free some space, or use a faster \
             destination on another disk",
            self.bytes >> 20
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, message))
    }
}

/// A backup may cost half of the space that is free at its start. A fixed reserve would prevent all
/// backups of a node whose disk is nearly full, so it applies only to those that stay on that disk.
fn reserve_bytes(free_bytes: u64, is_on_data_disk: bool) -> u64 {
    let half = free_bytes / 2;
    if is_on_data_disk {
        half.max(SHARED_DISK_RESERVE_BYTES)
    } else {
        half
    }
}

/// Returns a bounded channel whose sender also wakes up when the attempt ends. The reader may be
/// blocked for ever by the destination.
fn chunk_channel<'a>(
    progress: &Progress,
    on_segment: SegmentHandler<'a>,
) -> (ChunkSender, ChunkReader<'a>) {
    let (chunk_sender, chunks) = mpsc::channel();
    let (permit_sender, permits) = mpsc::channel();
    for _ in 0..BUFFERED_CHUNKS_MAX {
        let _ = permit_sender.send(());
    }
    progress.wake_on_finish(permit_sender.clone());

    let sender = ChunkSender {
        chunks: chunk_sender,
        permits,
        progress: progress.clone(),
    };
    let reader = ChunkReader {
        chunks,
        permits: permit_sender,
        current: Bytes::new(),
        progress: progress.clone(),
        on_segment,
    };
    (sender, reader)
}

struct ChunkSender {
    chunks: Sender<io::Result<Chunk>>,
    /// Receives one message for each chunk that may be sent, and one at the end of the attempt.
    permits: Receiver<()>,
    progress: Progress,
}

impl ChunkSender {
    /// Waits for the reader, but only until the attempt fails.
    fn send(&self, chunk: Chunk) -> io::Result<()> {
        self.progress.check_not_failed()?;
        let has_permit = self.permits.recv().is_ok();
        self.progress.check_not_failed()?;

        if has_permit && self.chunks.send(Ok(chunk)).is_ok() {
            Ok(())
        } else {
            Err(io::ErrorKind::BrokenPipe.into())
        }
    }
}

/// The limits that apply to both the content and the segments of a backup.
struct SourceOutput {
    sender: ChunkSender,
    reserve: DiskReserve,
    throttle: RefCell<BackupThrottle>,
}

impl SourceOutput {
    fn send(&self, bytes: usize, chunk: Chunk) -> io::Result<()> {
        self.reserve.check()?;
        self.throttle.borrow_mut().sleep_if_busy(bytes);
        self.sender.send(chunk)
    }
}

impl Write for &SourceOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let chunk = &bytes[..bytes.len().min(CHUNK_BYTES)];
        self.send(chunk.len(), Chunk::Content(Bytes::copy_from_slice(chunk)))?;
        Ok(chunk.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The content of a backup that is being written. The backup stops when its attempt ends.
pub(super) struct ChunkReader<'a> {
    chunks: Receiver<io::Result<Chunk>>,
    permits: Sender<()>,
    current: Bytes,
    progress: Progress,
    on_segment: SegmentHandler<'a>,
}

impl ChunkReader<'_> {
    /// Returns the next bytes of the backup, which are empty at its end.
    fn receive_content(&mut self) -> io::Result<Bytes> {
        loop {
            let chunk = self.receive()?;
            let _ = self.permits.send(());

            match chunk {
                Chunk::Content(bytes) => return Ok(bytes),
                Chunk::Segment(shared, file) => (self.on_segment)(shared, file)?,
            }
        }
    }

    fn receive(&self) -> io::Result<Chunk> {
        let started = Instant::now();
        while started.elapsed() < SOURCE_TIMEOUT {
            // A wait for the logs must not count as a stall of the destination.
            self.progress.advance()?;
            match self.chunks.recv_timeout(RECEIVE_INTERVAL) {
                Ok(chunk) => return chunk,
                Err(RecvTimeoutError::Disconnected) => return Ok(Chunk::Content(Bytes::new())),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }

        let message = format!("no data was read for {} s", SOURCE_TIMEOUT.as_secs());
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() {
            self.current = self.receive_content()?;
        }

        let count = out.len().min(self.current.len());
        self.current.copy_to_slice(&mut out[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::scheduled::worker::Outcome;

    #[test]
    fn the_logs_are_released_when_an_attempt_with_a_blocked_reader_fails() {
        let progress = Progress::new();
        let mut ignore_segment = |_, _| Ok(());
        let (sender, _blocked_reader) = chunk_channel(&progress, &mut ignore_segment);
        for _ in 0..BUFFERED_CHUNKS_MAX {
            sender
                .send(Chunk::Content(Bytes::from_static(b"x")))
                .unwrap();
        }

        let writer =
            std::thread::spawn(move || sender.send(Chunk::Content(Bytes::from_static(b"x"))));
        progress.finish(Outcome::Failed("stalled".to_owned()));
        assert_eq!(writer.join().unwrap().unwrap_err().to_string(), "stalled");
    }

    #[test]
    fn a_backup_leaves_half_of_the_free_space_on_the_data_disk() {
        for (free_mib, is_on_data_disk, expected_mib) in [
            (8_000, false, 4_000),
            (8_000, true, 4_000),
            (600, false, 300),
            (600, true, 1_024),
        ] {
            assert_eq!(
                reserve_bytes(free_mib << 20, is_on_data_disk),
                expected_mib << 20
            );
        }

        let mut reserve = DiskReserve::measure(std::env::temp_dir(), false).unwrap();
        reserve.check().unwrap();
        reserve.bytes = u64::MAX;
        assert_eq!(
            reserve.check().unwrap_err().kind(),
            io::ErrorKind::StorageFull
        );
    }
}
