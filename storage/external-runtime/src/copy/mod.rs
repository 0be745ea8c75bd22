//! Copies a log between external log stores, or between nodes' local disks and a store.

mod local;

use std::io;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_external_protocol::{
    Block, Failure, Head, Owner, Position, RecordError, Reply, Request, Snapshot,
};
use diwan_storage_runtime::StartError;

use crate::client::{Client, LogOrigin};

/// Maximum number of bytes read per request.
const READ_BYTES: usize = 8 << 20;

pub use local::{copy_to_engine, copy_to_node};

/// Summary of a copied log, computed by reading the copy back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copied {
    /// Number of blocks after the snapshot.
    pub blocks: u64,
    /// Total size of the snapshot and the blocks.
    pub bytes: u64,
    /// The index of the last command.
    pub index: u64,
    /// CRC-32C of the snapshot and the blocks. For copies to or from a local disk, it covers the
    /// commands and their indexes instead of the blocks.
    pub digest: u32,
}

/// Error from copying a log.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// A request to a store failed.
    #[error("{0}")]
    Engine(#[from] Failure),
    /// A running node still owns the log.
    #[error("node {owner} owns the log and is still running; stop all nodes first")]
    Owned {
        /// Name of the owning node.
        owner: String,
    },
    /// The log already exists at the destination.
    #[error("the log already exists at the destination; delete it or use another prefix or schema")]
    Exists,
    /// The log is missing or corrupt, or it changed during the copy.
    #[error("{0}")]
    Log(String),
    /// Too few members' data directories were given. Acknowledged writes may exist only on the
    /// missing ones.
    #[error(
        "the data directories of a majority of the log's members are required, but those of \
         {missing} are missing; copy them to this host, or reduce the group to one member \
         while the nodes are running (diwan raft remove-peer)"
    )]
    Minority {
        /// Comma-separated list of the missing members.
        missing: String,
    },
    /// A node's data directory could not be opened or written.
    #[error(transparent)]
    Node(#[from] StartError),
    /// A file operation failed.
    #[error(transparent)]
    Disk(#[from] io::Error),
    /// The copy differs from the source when read back.
    #[error(
        "the copy has digest {found:08x}, but the source has {wanted:08x}; delete the copy and try again"
    )]
    Digest {
        /// Digest of the source.
        wanted: u32,
        /// Digest of the copy.
        found: u32,
    },
}

/// Copies a log between two stores and verifies the copy. Terms, block numbers and checksums are
/// preserved.
///
/// All nodes must be stopped. A node that is later started on the source continues there, and the
/// two logs diverge.
///
/// # Errors
///
/// After an error, the destination is either untouched or must not be used.
pub async fn copy(source: &Client, destination: &Client, log: &str) -> Result<Copied, CopyError> {
    let head = fence_log(source, log).await?;
    let snapshot = parse_snapshot_record(&head)?;
    let first_block = snapshot.map_or(0, |snapshot| snapshot.position.next);
    let origin = LogOrigin {
        term: head.seen.term,
        next: first_block,
    };

    if !destination.open_at(log, origin).await? {
        return Err(CopyError::Exists);
    }
    let destination_head = read_head(destination, log).await?;

    // The copying nonce marks the log as incomplete until the resignation at the end.
    let term = take_ownership(destination, log, &destination_head, Owner::COPYING_NONCE).await?;

    if let Some(snapshot) = snapshot {
        copy_snapshot(source, destination, log, term, &snapshot).await?;
    }

    let mut number = first_block;
    while number < head.seen.next {
        for block in read_blocks(source, log, number).await? {
            let append = Request::Append {
                term,
                number,
                block,
            };
            execute_write(destination, log, append).await?;
            number += 1;
        }
    }

    // Read both logs back to verify the copy.
    let source_summary = compute_digest(source, log).await?;
    let copy_summary = compute_digest(destination, log).await?;
    if source_summary.digest != copy_summary.digest {
        return Err(CopyError::Digest {
            wanted: source_summary.digest,
            found: copy_summary.digest,
        });
    }

    resign_ownership(destination, log, term).await?;
    resign_ownership(source, log, head.seen.term).await?;
    Ok(copy_summary)
}

/// Copies the chunks of a snapshot and seals it. `term` is the caller's term in `destination`.
async fn copy_snapshot(
    source: &Client,
    destination: &Client,
    log: &str,
    term: u64,
    snapshot: &Snapshot,
) -> Result<(), CopyError> {
    for piece in 0..snapshot.pieces {
        let data = read_snapshot_chunk(source, log, snapshot, piece).await?;
        let put = Request::PutPiece {
            term,
            snapshot: snapshot.id,
            piece,
            data,
        };
        execute_write(destination, log, put).await?;
    }

    let seal = Request::Seal {
        term,
        over: None,
        snapshot: snapshot.to_string(),
    };
    execute_write(destination, log, seal).await
}

fn parse_snapshot_record(head: &Head) -> Result<Option<Snapshot>, CopyError> {
    let snapshot = head.snapshot.as_deref().map(str::parse).transpose();
    snapshot.map_err(|error: RecordError| CopyError::Log(error.to_string()))
}

async fn resign_ownership(client: &Client, log: &str, term: u64) -> Result<(), CopyError> {
    execute_write(client, log, Request::Resign { term }).await
}

async fn read_head(client: &Client, log: &str) -> Result<Head, CopyError> {
    match client.call(log, Request::Look).await? {
        Reply::Head(head) => Ok(head),
        other => Err(unexpected_reply_error(&other)),
    }
}

/// Takes ownership of the log so that no running node can append to it. Waits for the lease of a
/// crashed owner to expire first.
async fn fence_log(client: &Client, log: &str) -> Result<Head, CopyError> {
    if !client.has(log).await? {
        return Err(CopyError::Log(
            "the log does not exist in the source store".to_owned(),
        ));
    }

    client.open(log).await?;
    let head = read_head(client, log).await?;

    let owner: Option<Result<Owner, _>> = head.owner.as_deref().map(str::parse);
    let owner = owner.transpose();
    if let Some(owner) = owner.map_err(|error| CopyError::Log(error.to_string()))? {
        tokio::time::sleep(owner.lease).await;

        // An owner that is still running changes the head at least once per lease.
        if read_head(client, log).await?.seen != head.seen {
            return Err(CopyError::Owned { owner: owner.name });
        }
    }

    take_ownership(client, log, &head, Owner::COPYING_NONCE + 1).await?;
    read_head(client, log).await
}

async fn take_ownership(
    client: &Client,
    log: &str,
    head: &Head,
    nonce: u64,
) -> Result<u64, CopyError> {
    let owner = Owner {
        nonce,
        lease: Duration::from_secs(60),
        name: "diwan log copy".to_owned(),
    };
    let take = Request::Take {
        seen: head.seen,
        owner: owner.to_string(),
    };
    match client.call(log, take).await? {
        Reply::Taken { term } => Ok(term),
        other => Err(unexpected_reply_error(&other)),
    }
}

async fn execute_write(client: &Client, log: &str, request: Request) -> Result<(), CopyError> {
    match client.call(log, request).await? {
        Reply::Done => Ok(()),
        other => Err(unexpected_reply_error(&other)),
    }
}

async fn read_snapshot_chunk(
    client: &Client,
    log: &str,
    snapshot: &Snapshot,
    piece: u32,
) -> Result<Bytes, CopyError> {
    let snapshot = snapshot.id;
    match client
        .call(log, Request::GetPiece { snapshot, piece })
        .await?
    {
        Reply::Piece(Some(data)) => Ok(data),
        _ => Err(CopyError::Log(format!(
            "chunk {piece} of the snapshot is missing"
        ))),
    }
}

async fn read_blocks(client: &Client, log: &str, from: u64) -> Result<Vec<Bytes>, CopyError> {
    let bytes_max = READ_BYTES;
    match client.call(log, Request::Read { from, bytes_max }).await? {
        Reply::Blocks(blocks) if !blocks.is_empty() => Ok(blocks),
        _ => Err(CopyError::Log(format!("block {from} is missing"))),
    }
}

fn unexpected_reply_error(reply: &Reply) -> CopyError {
    CopyError::Log(format!(
        "the log changed during the copy ({reply:?}); check that all nodes are stopped"
    ))
}

/// An item produced while reading a whole log.
enum LogPart<'a> {
    /// A snapshot chunk.
    State(&'a Bytes),
    /// A decoded block and its stored bytes.
    Block(&'a Block, &'a Bytes),
}

/// Reads the whole log and checks that every block is valid and continues the previous one.
async fn read_and_verify_log(
    client: &Client,
    log: &str,
    head: &Head,
    mut on_part: impl FnMut(LogPart<'_>) -> Result<(), CopyError>,
) -> Result<Position, CopyError> {
    let mut position = Position::beginning(log);

    if let Some(snapshot) = parse_snapshot_record(head)? {
        let mut checksum = 0;
        for piece in 0..snapshot.pieces {
            let data = read_snapshot_chunk(client, log, &snapshot, piece).await?;
            checksum = crc32c::crc32c_append(checksum, &data);
            on_part(LogPart::State(&data))?;
        }

        if checksum != snapshot.checksum {
            return Err(CopyError::Log(
                "the snapshot is corrupt: checksum mismatch".to_owned(),
            ));
        }
        position = snapshot.position;
    }

    while position.next < head.seen.next {
        for bytes in read_blocks(client, log, position.next).await? {
            let number = position.next;
            let block_error = |reason| CopyError::Log(format!("block {number}: {reason}"));
            let (block, checksum) =
                Block::read(&bytes).map_err(|error| block_error(error.to_string()))?;
            position
                .check(&block)
                .map_err(|error| block_error(error.to_string()))?;

            position = Position::after(&block, checksum);
            on_part(LogPart::Block(&block, &bytes))?;
        }
    }

    Ok(position)
}

async fn compute_digest(client: &Client, log: &str) -> Result<Copied, CopyError> {
    let mut copied = Copied::default();
    let head = read_head(client, log).await?;

    let end = read_and_verify_log(client, log, &head, |part| {
        let data = match part {
            LogPart::State(data) => data,
            LogPart::Block(_, data) => {
                copied.blocks += 1;
                data
            }
        };

        copied.bytes += data.len() as u64;
        copied.digest = crc32c::crc32c_append(copied.digest, data);
        Ok(())
    })
    .await?;

    copied.index = end.index;
    Ok(copied)
}
