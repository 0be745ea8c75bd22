//! Converts digest logs into spans, for applications that do not export spans themselves.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use diwan_wire_otlp::ExportTraceServiceRequest;
use prost::Message as _;

use crate::comma_format::CommaDigest;
use crate::digest::Digest;
use crate::export::post_to_node;

/// Maximum number of bytes read at a time. Longer lines are skipped.
const CHUNK_BYTES: u64 = 4 << 20;

/// Number of leading bytes that identify a file. They include a timestamp and IDs.
const HEAD_BYTES: u64 = 512;

/// Tails the digest logs in a directory and sends new lines to a node as spans.
#[derive(Debug)]
pub struct LogTailer {
    directory: PathBuf,
    node: String,
    /// Progress by device and inode, because rotation creates a new file with the same name.
    progress: HashMap<(u64, u64), Progress>,
}

/// Read position in a file.
#[derive(Debug, Default)]
struct Progress {
    offset: u64,
    /// The file's first bytes. If they change, the file was truncated or its inode was reused.
    head: Vec<u8>,
}

/// Result of one pass over the log files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TailCounts {
    /// Number of lines that were sent to the node.
    pub sent: u64,
    /// Number of lines that could not be converted to a span.
    pub skipped: u64,
}

impl LogTailer {
    /// Creates a follower for SOFATracer's `tracelog` directory. `node` must accept OTLP over HTTP.
    pub fn new(directory: impl Into<PathBuf>, node: impl Into<String>) -> Self {
        Self {
            directory: directory.into(),
            node: node.into(),
            progress: HashMap::new(),
        }
    }

    /// Sends the lines that were written since the previous call.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be read or the node does not accept the spans. The next call
    /// retries the unsent lines.
    pub fn send_new_lines(&mut self) -> io::Result<TailCounts> {
        let mut followed = TailCounts::default();
        let mut files = list_digest_logs(&self.directory)?;
        let shadow = self.directory.join("shadow");
        if shadow.is_dir() {
            files.extend(list_digest_logs(&shadow)?);
        }
        for path in files {
            while self.send_next_chunk(&path, &mut followed)? {}
        }
        Ok(followed)
    }

    /// The former name of [`Self::send_new_lines`].
    #[doc(hidden)]
    pub fn turn(&mut self) -> io::Result<TailCounts> {
        self.send_new_lines()
    }

    /// Sends the next chunk of a file. Returns true if more data may follow.
    fn send_next_chunk(&mut self, path: &Path, followed: &mut TailCounts) -> io::Result<bool> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        // Progress is keyed by inode, so that it follows a file that is renamed.
        let Progress { offset, head } = self
            .progress
            .entry((metadata.dev(), metadata.ino()))
            .or_default();

        // Start again if the file has been truncated or has different content.
        let mut first_bytes = vec![0; metadata.len().min(HEAD_BYTES) as usize];
        file.read_exact_at(&mut first_bytes, 0)?;
        if *offset > metadata.len() || !first_bytes.starts_with(head) {
            *offset = 0;
        }
        *head = first_bytes;

        let mut bytes = vec![0; (metadata.len() - *offset).min(CHUNK_BYTES) as usize];
        file.read_exact_at(&mut bytes, *offset)?;
        // Process only complete lines. A line that fills the whole chunk is consumed anyway.
        let complete_bytes = match bytes.iter().rposition(|byte| *byte == b'\n') {
            Some(end) => end + 1,
            None if bytes.len() as u64 == CHUNK_BYTES => bytes.len(),
            None => return Ok(false),
        };

        let text = String::from_utf8_lossy(&bytes[..complete_bytes]);
        let lines = || text.lines().filter(|line| !line.trim().is_empty());
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        let parse_digest = |line: &str| {
            if line.starts_with('{') {
                Digest::read(line).ok()
            } else {
                Some(CommaDigest::read(line).ok()?.to_digest(name))
            }
        };

        let spans = lines().filter_map(|line| parse_digest(line)?.to_span());
        let resource_spans: Vec<_> = spans.collect();
        let sent = resource_spans.len() as u64;
        let line_count = lines().count() as u64;

        if sent > 0 {
            let request = ExportTraceServiceRequest { resource_spans };
            post_to_node(
                &self.node,
                "/v1/traces",
                "application/x-protobuf",
                request.encode_to_vec(),
            )?;
        }

        // Advance only after the node has accepted the spans.
        followed.sent += sent;
        followed.skipped += line_count - sent;
        *offset += complete_bytes as u64;
        Ok(true)
    }
}

/// Lists the digest logs in a directory, including rotated files with a date suffix.
fn list_digest_logs(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        if name.contains("-digest.log") && path.is_file() {
            files.push(path);
        }
    }

    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewritten_file_is_read_from_the_start() {
        let directory = tempfile::tempdir().unwrap();
        let mut follower = LogTailer::new(directory.path(), "");
        let mut lines_read = |text: &str| {
            std::fs::write(directory.path().join("rpc-client-digest.log"), text).unwrap();
            follower.send_new_lines().unwrap().skipped
        };
        assert_eq!(lines_read("a\n"), 1);
        assert_eq!(lines_read("a\nb\nc"), 1);
        assert_eq!(lines_read("d\ne\nf\n"), 3);
        assert_eq!(lines_read("d\n"), 1);
    }
}
