//! Copies logs between nodes' local disks and an external log store.
//!
//! Entries keep their indexes and terms. Raft entries other than commands become empty commands in
//! the store, and empty commands become no-op entries on disk.

use std::io::{Read, Write as _};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_external_protocol::{
    Block, COMMAND_PREFIX_BYTES, EMPTY_BLOCK_BYTES, Head, Owner, Position, Request, Snapshot,
    VALUE_BYTES_MAX,
};
use diwan_storage_log::provider::Envelope;
use diwan_storage_raft::{Configuration, Entry, LogId, Payload, PeerId, SnapshotMeta};
use diwan_storage_runtime::{StartError, Stopped, StoppedLog};

use super::{
    Copied, CopyError, LogPart, READ_BYTES, execute_write, fence_log, parse_snapshot_record,
    read_and_verify_log, read_head, resign_ownership, take_ownership,
};
use crate::client::{Client, LogOrigin};

/// Copies a log from the data directories of its members to a store and verifies the copy. The log
/// must not exist in the store. Returns `None` if the nodes do not have the log.
///
/// Nodes that are later started on their local logs continue there, and the two logs diverge.
///
/// # Errors
///
/// After an error, the destination is either untouched or must not be used.
pub async fn copy_to_engine(
    nodes: &[Stopped],
    destination: &Client,
    log: &str,
) -> Result<Option<Copied>, CopyError> {
    let Some((local_log, term)) = newest_log_copy(nodes, log)? else {
        return Ok(None);
    };

    let snapshot = local_log.snapshot()?;
    // A snapshot takes the place of block 0, so that an empty node notices that it is behind.
    let next = u64::from(snapshot.is_some());
    if !destination.open_at(log, LogOrigin { term, next }).await? {
        return Err(CopyError::Exists);
    }

    // The copying nonce marks the log as incomplete until the resignation at the end.
    let destination_head = read_head(destination, log).await?;
    let mut writer = BlockWriter {
        destination,
        log,
        term: take_ownership(destination, log, &destination_head, Owner::COPYING_NONCE).await?,
        position: Position::beginning(log),
        commands: Vec::new(),
        bytes: EMPTY_BLOCK_BYTES,
        epoch: 0,
    };

    if let Some((meta, state)) = snapshot {
        writer.write_snapshot(meta, state).await?;
    }

    let mut next_index = local_log.after() + 1;
    while next_index <= local_log.last().index {
        for entry in local_log.entries(next_index, READ_BYTES as u64)? {
            next_index = entry.id.index + 1;
            writer
                .push_command(entry.id, entry_to_command(&entry)?)
                .await?;
        }
    }
    writer.flush().await?;

    let copy_summary = digest_of_external_log(destination, log).await?;
    let copied = ensure_summaries_match(digest_of_local_log(&local_log)?, copy_summary)?;
    resign_ownership(destination, log, writer.term).await?;
    Ok(Some(copied))
}

/// Copies logs from a store to a node's data directory and verifies the copy. The node becomes the
/// only member of each log.
///
/// # Errors
///
/// After an error, the directory stays marked as incomplete and no node starts from it.
pub async fn copy_to_node(
    source: &Client,
    path: &Path,
    node: &PeerId,
    logs: &[String],
) -> Result<Vec<Copied>, CopyError> {
    let mut local_node = Stopped::begin(path, node)?;

    for log in logs {
        let head = fence_log(source, log).await?;
        copy_log_to_node(source, log, &head, &mut local_node, node).await?;
        resign_ownership(source, log, head.seen.term).await?;
    }

    local_node.synced()?;
    drop(local_node);
    // Reopen the directory to verify what a starting node would find.
    let local_node = Stopped::half_copied(path, node)?;
    let mut copied = Vec::new();
    for log in logs {
        let copy_summary = digest_of_local_log(&local_node.log(log)?)?;
        copied.push(ensure_summaries_match(
            digest_of_external_log(source, log).await?,
            copy_summary,
        )?);
    }

    local_node.finish()?;
    Ok(copied)
}

/// Copies a log from a store into the data directory of a stopped node, which becomes its only
/// member.
async fn copy_log_to_node(
    source: &Client,
    log: &str,
    head: &Head,
    local_node: &mut Stopped,
    node: &PeerId,
) -> Result<(), CopyError> {
    let members = Configuration::of(vec![node.clone()]);
    let snapshot = parse_snapshot_record(head)?;
    let after = snapshot.map_or(LogId::default(), |snapshot| LogId {
        term: snapshot.position.epoch,
        index: snapshot.position.index,
    });
    let meta = SnapshotMeta {
        last: after,
        configuration: members.clone(),
    };

    let mut snapshot_writer = match snapshot {
        Some(_) => Some(local_node.snapshot(log, meta)?),
        None => None,
    };
    local_node.begin_log(log, head.seen.term, after)?;
    let mut last_index = after.index;

    read_and_verify_log(source, log, head, |part| {
        match part {
            LogPart::State(piece) => {
                if let Some(snapshot_writer) = &mut snapshot_writer {
                    snapshot_writer.write_all(piece)?;
                }
            }
            LogPart::Block(block, _) => {
                let entries = (block.first..)
                    .zip(&block.commands)
                    .map(|(index, command)| Entry {
                        id: LogId {
                            term: block.term,
                            index,
                        },
                        // An empty command stands for an internal Raft entry.
                        payload: if command.is_empty() {
                            Payload::NoOp
                        } else {
                            Payload::Data(command.clone())
                        },
                    });
                local_node.append(log, entries.collect())?;
                last_index = block.last();
            }
        }
        Ok(())
    })
    .await?;

    // The store has no membership, so end the log with one.
    let configuration_entry = Entry {
        id: LogId {
            term: head.seen.term,
            index: last_index + 1,
        },
        payload: Payload::Configuration(Arc::new(members)),
    };
    local_node.append(log, vec![configuration_entry])?;
    // Finishing the snapshot last is safe: a log without its snapshot is rejected, and the
    // directory is still marked as incomplete.
    snapshot_writer.map_or(Ok(()), |snapshot_writer| Ok(snapshot_writer.finish()?))
}

/// Returns the most up-to-date copy of the log, which contains all committed entries, and the
/// highest term of any node.
fn newest_log_copy(nodes: &[Stopped], log: &str) -> Result<Option<(StoppedLog, u64)>, CopyError> {
    let logs: Result<Vec<StoppedLog>, StartError> =
        nodes.iter().map(|node| node.log(log)).collect();
    let logs = logs?;
    let term = logs.iter().map(StoppedLog::term).max().unwrap_or_default();

    let newest_log = logs.into_iter().max_by_key(StoppedLog::last);
    let Some((newest_log, members)) =
        newest_log.and_then(|log| log.members().cloned().map(|members| (log, members)))
    else {
        return Ok(None);
    };

    let is_present = |peer: &PeerId| nodes.iter().any(|node| node.is(peer));
    if !members.is_majority(is_present) {
        let missing = members
            .members()
            .into_iter()
            .filter(|peer| !is_present(peer));
        let missing: Vec<String> = missing.map(|peer| peer.to_string()).collect();
        return Err(CopyError::Minority {
            missing: missing.join(", "),
        });
    }

    Ok(Some((newest_log, term)))
}

/// Converts a Raft entry to a command for an external log.
fn entry_to_command(entry: &Entry) -> Result<Bytes, CopyError> {
    let Payload::Data(command) = &entry.payload else {
        return Ok(Bytes::new());
    };

    let index = entry.id.index;
    let entry_error = |reason: String| CopyError::Log(format!("entry {index}: {reason}"));
    Envelope::read(command).map_err(|error| entry_error(error.to_string()))?;

    let bytes_max = VALUE_BYTES_MAX - EMPTY_BLOCK_BYTES - COMMAND_PREFIX_BYTES;
    match command.len() {
        bytes if bytes > bytes_max => Err(entry_error(format!(
            "{bytes} bytes exceed the external log store's limit of {bytes_max}; take a snapshot \
             on the node first (diwan raft snapshot)"
        ))),
        _ => Ok(command.clone()),
    }
}

/// Writer that packs commands into blocks and appends them to a store.
struct BlockWriter<'a> {
    destination: &'a Client,
    log: &'a str,
    term: u64,
    /// Position after the last written block.
    position: Position,
    /// Commands of the next block. `bytes` and `epoch` are that block's size and term.
    commands: Vec<Bytes>,
    bytes: usize,
    epoch: u64,
}

impl BlockWriter<'_> {
    /// Stores `state` in chunks and seals it as the log's first snapshot, in place of block 0.
    async fn write_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        mut state: impl Read,
    ) -> Result<(), CopyError> {
        self.position.next = 1;
        self.position.index = meta.last.index;
        self.position.epoch = meta.last.term;

        let mut snapshot = Snapshot {
            id: 1,
            position: self.position,
            pieces: 0,
            bytes: 0,
            checksum: 0,
        };

        loop {
            let mut piece = Vec::new();
            let chunk_bytes_max = VALUE_BYTES_MAX as u64;
            (&mut state).take(chunk_bytes_max).read_to_end(&mut piece)?;
            if piece.is_empty() {
                break;
            }

            snapshot.bytes += piece.len() as u64;
            snapshot.checksum = crc32c::crc32c_append(snapshot.checksum, &piece);
            let put = Request::PutPiece {
                term: self.term,
                snapshot: snapshot.id,
                piece: snapshot.pieces,
                data: piece.into(),
            };
            execute_write(self.destination, self.log, put).await?;
            snapshot.pieces += 1;
        }

        let seal = Request::Seal {
            term: self.term,
            over: None,
            snapshot: snapshot.to_string(),
        };
        execute_write(self.destination, self.log, seal).await
    }

    async fn push_command(&mut self, id: LogId, command: Bytes) -> Result<(), CopyError> {
        let bytes = COMMAND_PREFIX_BYTES + command.len();
        if self.bytes + bytes > VALUE_BYTES_MAX || self.epoch != id.term {
            self.flush().await?;
        }
        self.epoch = id.term;
        self.bytes += bytes;
        self.commands.push(command);
        Ok(())
    }

    async fn flush(&mut self) -> Result<(), CopyError> {
        if self.commands.is_empty() {
            return Ok(());
        }

        let block = Block {
            number: self.position.next,
            term: self.epoch,
            nonce: 0,
            first: self.position.index + 1,
            chain: self.position.chain,
            commands: std::mem::take(&mut self.commands),
        };
        self.bytes = EMPTY_BLOCK_BYTES;

        let (bytes, checksum) = block.write();
        self.position = Position::after(&block, checksum);
        let append = Request::Append {
            term: self.term,
            number: block.number,
            block: bytes,
        };
        execute_write(self.destination, self.log, append).await
    }
}

/// Digest of a log that is independent of its storage: the snapshot state and the commands with
/// their indexes.
#[derive(Default)]
struct LogDigest(Copied);

impl LogDigest {
    fn add_bytes(&mut self, part: &[u8]) {
        self.0.bytes += part.len() as u64;
        self.0.digest = crc32c::crc32c_append(self.0.digest, part);
    }

    fn add_command(&mut self, index: u64, command: &[u8]) {
        if !command.is_empty() {
            self.add_bytes(&index.to_be_bytes());
            self.add_bytes(command);
            self.0.index = index;
        }
    }
}

async fn digest_of_external_log(client: &Client, log: &str) -> Result<Copied, CopyError> {
    let head = read_head(client, log).await?;
    let mut digest = LogDigest::default();
    digest.0.index = parse_snapshot_record(&head)?.map_or(0, |snapshot| snapshot.position.index);

    read_and_verify_log(client, log, &head, |part| {
        match part {
            LogPart::State(piece) => digest.add_bytes(piece),
            LogPart::Block(block, _) => {
                digest.0.blocks += 1;
                for (index, command) in (block.first..).zip(&block.commands) {
                    digest.add_command(index, command);
                }
            }
        }
        Ok(())
    })
    .await?;

    Ok(digest.0)
}

fn digest_of_local_log(log: &StoppedLog) -> Result<Copied, CopyError> {
    let mut digest = LogDigest::default();
    digest.0.index = log.after();

    if let Some((_, mut state)) = log.snapshot()? {
        let mut part = vec![0; VALUE_BYTES_MAX];
        loop {
            match state.read(&mut part)? {
                0 => break,
                bytes => digest.add_bytes(&part[..bytes]),
            }
        }
    }

    let mut next_index = log.after() + 1;
    while next_index <= log.last().index {
        for entry in log.entries(next_index, READ_BYTES as u64)? {
            next_index = entry.id.index + 1;
            digest.add_command(entry.id.index, &entry_to_command(&entry)?);
        }
    }

    Ok(digest.0)
}

/// Checks that two summaries match. Block counts are ignored, because only a store has blocks.
fn ensure_summaries_match(
    source_summary: Copied,
    copy_summary: Copied,
) -> Result<Copied, CopyError> {
    let blocks = source_summary.blocks.max(copy_summary.blocks);
    let source_summary = Copied {
        blocks,
        ..source_summary
    };
    let copy_summary = Copied {
        blocks,
        ..copy_summary
    };
    if source_summary == copy_summary {
        Ok(copy_summary)
    } else {
        Err(CopyError::Digest {
            wanted: source_summary.digest,
            found: copy_summary.digest,
        })
    }
}
