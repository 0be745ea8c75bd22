//! Replicated state machine that holds the proxies' decision logs.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, Seen};
use diwan_storage_log::{Command, SnapshotWriter, StateMachine};
use parking_lot::{Mutex, MutexGuard};

use super::wire::{VersionMismatch, is_change, read_request, write_reply};

/// Amount added to the term of every log when the store is restored from a backup. The next owner
/// detects the restore from this jump.
pub const RESTORED_TERMS: u64 = 1 << 40;

/// Maximum size of one log, in bytes. A proxy normally uses a few megabytes at most.
const LOG_BYTES_MAX: usize = 64 << 20;
/// Maximum number of blocks, and of snapshot chunks, that one request deletes.
const DELETIONS_PER_REQUEST_MAX: usize = 64;
/// Maximum number of logs: two for each proxy worker ID, and one for the configuration.
const LOGS_MAX: usize = 2 * 1024 + 1;
/// Version of the snapshot format.
const SNAPSHOT_VERSION: u8 = 1;

/// The stored decision log of one proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NodeLog {
    seen: Seen,
    owner: Option<String>,
    snapshot: Option<String>,
    blocks: BTreeMap<u64, Bytes>,
    snapshot_chunks: BTreeMap<(u64, u32), Bytes>,
}

impl NodeLog {
    fn size_bytes(&self) -> usize {
        let blocks = self.blocks.values().map(Bytes::len).sum::<usize>();
        blocks + self.snapshot_chunks.values().map(Bytes::len).sum::<usize>()
    }

    /// Applies `change` only if the log has an owner and `term` is the current term.
    fn change_as_owner(&mut self, term: u64, change: impl FnOnce(&mut Self) -> Reply) -> Reply {
        if self.owner.is_some() && self.seen.term == term {
            change(self)
        } else {
            Reply::Refused
        }
    }

    fn serve_read(&self, request: &Request) -> Option<Reply> {
        Some(match request {
            Request::Look => Reply::Head(Head {
                seen: self.seen,
                owner: self.owner.clone(),
                snapshot: self.snapshot.clone(),
            }),
            Request::Read { from, bytes_max } => {
                let mut bytes = 0;
                let mut blocks = Vec::new();
                // Zip the blocks first, so that the counter is not advanced past the last block and
                // cannot overflow.
                for ((number, block), expected) in self.blocks.range(*from..).zip(*from..) {
                    bytes += block.len();

                    // The first block is always returned, even if it exceeds the size limit.
                    if *number != expected || !blocks.is_empty() && bytes > *bytes_max {
                        break;
                    }
                    blocks.push(block.clone());
                }

                Reply::Blocks(blocks)
            }
            Request::GetPiece { snapshot, piece } => {
                Reply::Piece(self.snapshot_chunks.get(&(*snapshot, *piece)).cloned())
            }
            _ => return None,
        })
    }

    /// Applies a request to the log. Except for `Take`, a change requires the current owner's term.
    fn apply_change(&mut self, request: Request) -> Reply {
        match request {
            Request::Take { seen, owner } => {
                // A takeover is a compare-and-set: it fails if the log has changed since the caller
                // read it.
                if seen != self.seen || owner.is_empty() {
                    return Reply::Refused;
                }

                self.seen.term += 1;
                self.seen.beat += 1;
                self.owner = Some(owner);
                Reply::Taken {
                    term: self.seen.term,
                }
            }
            Request::Beat { term } => self.change_as_owner(term, |log| {
                log.seen.beat += 1;
                Reply::Done
            }),
            Request::Resign { term } => self.change_as_owner(term, |log| {
                log.seen.beat += 1;
                log.owner = None;
                Reply::Done
            }),
            Request::Append {
                term,
                number,
                block,
            } => self.change_as_owner(term, |log| {
                if number != log.seen.next {
                    return Reply::Refused;
                }
                // Copy the block, so that it does not keep the whole request buffer alive.
                log.blocks.insert(number, Bytes::copy_from_slice(&block));
                log.seen.next += 1;
                Reply::Done
            }),
            Request::PutPiece {
                term,
                snapshot,
                piece,
                data,
            } => self.change_as_owner(term, |log| {
                let data = Bytes::copy_from_slice(&data);
                log.snapshot_chunks.insert((snapshot, piece), data);
                Reply::Done
            }),
            Request::Seal {
                term,
                over,
                snapshot,
            } => self.change_as_owner(term, |log| {
                // A compare-and-set on the current snapshot.
                if log.snapshot != over {
                    return Reply::Refused;
                }
                log.snapshot = Some(snapshot);
                Reply::Done
            }),
            Request::Clean { term, keep, below } => self.change_as_owner(term, |log| {
                // Delete the blocks before `below`, and the chunks of snapshots older than `keep`.
                // The work per request is limited, and `more` makes the owner repeat it.
                let blocks: Vec<u64> = log.blocks.range(..below).map(|entry| *entry.0).collect();
                let pieces = log.snapshot_chunks.range(..(keep, 0)).map(|entry| *entry.0);
                let pieces: Vec<(u64, u32)> = pieces.collect();

                for block in blocks.iter().take(DELETIONS_PER_REQUEST_MAX) {
                    log.blocks.remove(block);
                }
                for piece in pieces.iter().take(DELETIONS_PER_REQUEST_MAX) {
                    log.snapshot_chunks.remove(piece);
                }

                let more = blocks.len().max(pieces.len()) > DELETIONS_PER_REQUEST_MAX;
                Reply::Cleaned { more }
            }),
            read_only => self.serve_read(&read_only).unwrap_or(Reply::Refused),
        }
    }

    fn write_snapshot(&self, name: &str, out: &mut BytesMut) {
        let put_prefixed = |out: &mut BytesMut, put_prefixed: &[u8]| {
            out.put_u32(u32::try_from(put_prefixed.len()).unwrap_or(u32::MAX));
            out.put_slice(put_prefixed);
        };

        put_prefixed(out, name.as_bytes());
        for number in [self.seen.term, self.seen.beat, self.seen.next] {
            out.put_u64(number);
        }
        for field in [&self.owner, &self.snapshot] {
            // An empty string encodes `None`, because neither value can be empty.
            put_prefixed(out, field.as_deref().unwrap_or_default().as_bytes());
        }

        out.put_u32(u32::try_from(self.blocks.len()).unwrap_or(u32::MAX));
        for (number, block) in &self.blocks {
            out.put_u64(*number);
            put_prefixed(out, block);
        }

        out.put_u32(u32::try_from(self.snapshot_chunks.len()).unwrap_or(u32::MAX));
        for ((snapshot, piece), data) in &self.snapshot_chunks {
            out.put_u64(*snapshot);
            out.put_u32(*piece);
            put_prefixed(out, data);
        }
    }

    fn read_snapshot(input: &mut Bytes) -> Option<(String, Self)> {
        let take_prefixed = |input: &mut Bytes| {
            let length = input.try_get_u32().ok()? as usize;
            (length <= input.len()).then(|| input.split_to(length))
        };
        let take_string =
            |input: &mut Bytes| String::from_utf8(take_prefixed(input)?.to_vec()).ok();

        let name = take_string(input)?;
        let seen = Seen {
            term: input.try_get_u64().ok()?,
            beat: input.try_get_u64().ok()?,
            next: input.try_get_u64().ok()?,
        };
        let owner = take_string(input)?;
        let snapshot = take_string(input)?;
        let mut log = Self {
            seen,
            owner: Some(owner).filter(|owner| !owner.is_empty()),
            snapshot: Some(snapshot).filter(|snapshot| !snapshot.is_empty()),
            ..Self::default()
        };

        for _ in 0..input.try_get_u32().ok()? {
            let number = input.try_get_u64().ok()?;
            log.blocks.insert(number, take_prefixed(input)?);
        }

        for _ in 0..input.try_get_u32().ok()? {
            let key = (input.try_get_u64().ok()?, input.try_get_u32().ok()?);
            log.snapshot_chunks.insert(key, take_prefixed(input)?);
        }

        Some((name, log))
    }
}

/// Status of a proxy's decision log, as shown to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeLogStatus {
    /// Log name: `db-` followed by the proxy's worker ID.
    pub name: String,
    /// The proxy that currently owns the log.
    pub owner: Option<String>,
    /// Ownership term, which increases each time a proxy acquires the log.
    pub term: u64,
    /// Number of blocks appended so far.
    pub blocks: u64,
    /// Stored size of the log, in bytes.
    pub bytes: u64,
    /// The current snapshot record.
    pub snapshot: Option<String>,
}

/// The decision logs that a node stores for database proxies. Clones are cheap and share their
/// state.
#[derive(Clone, Debug, Default)]
pub struct NodeLogs(Arc<Mutex<BTreeMap<String, NodeLog>>>);

impl NodeLogs {
    /// Command that signals that the cluster was restored from a backup. No request starts with its
    /// first byte.
    pub const RESTORED: &[u8] = b"\xffrestored";

    fn lock_logs(&self) -> MutexGuard<'_, BTreeMap<String, NodeLog>> {
        self.0.lock()
    }

    /// Returns the state machine to which the node's replicated log is applied.
    pub fn machine(&self) -> Box<dyn StateMachine> {
        Box::new(DecisionStateMachine(self.clone()))
    }

    /// Returns whether a request must go through the replicated log. Other requests are served from
    /// the local state once it is up to date.
    pub fn is_change(request: &[u8]) -> bool {
        is_change(request)
    }

    /// Serves a read-only request from the local state.
    pub fn read(&self, request: Bytes) -> Bytes {
        let reply = read_request(request).map_err(version_mismatch_failure);
        let reply = reply.map(|(name, request)| {
            let logs = self.lock_logs();
            let empty_log = NodeLog::default();
            let reply = logs.get(&name).unwrap_or(&empty_log).serve_read(&request);
            reply.unwrap_or(Reply::Refused)
        });
        write_reply(&reply)
    }

    /// Returns the status of every log.
    pub fn status(&self) -> Vec<NodeLogStatus> {
        let status = |(name, log): (&String, &NodeLog)| NodeLogStatus {
            name: name.clone(),
            owner: log.owner.clone(),
            term: log.seen.term,
            blocks: log.seen.next,
            bytes: log.size_bytes() as u64,
            snapshot: log.snapshot.clone(),
        };
        self.lock_logs().iter().map(status).collect()
    }

    fn apply_command(&self, command: Bytes) -> Result<Reply, Failure> {
        let mut logs = self.lock_logs();
        if command == Self::RESTORED {
            logs.values_mut()
                .for_each(|log| log.seen.term += RESTORED_TERMS);
            return Ok(Reply::Done);
        }

        let (name, request) = read_request(command).map_err(version_mismatch_failure)?;
        let no_space = || Failure::NoSpace(String::new());
        if !logs.contains_key(&name) && logs.len() >= LOGS_MAX {
            return Err(no_space());
        }

        let log = logs.entry(name).or_default();
        let bytes = match &request {
            Request::Append { block, .. } => block.len(),
            Request::PutPiece { data, .. } => data.len(),
            _ => 0,
        };
        if bytes > 0 && log.size_bytes() + bytes > LOG_BYTES_MAX {
            return Err(no_space());
        }

        Ok(log.apply_change(request))
    }
}

fn version_mismatch_failure(error: VersionMismatch) -> Failure {
    Failure::Foreign(error.to_string())
}

struct DecisionStateMachine(NodeLogs);

impl StateMachine for DecisionStateMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        write_reply(&self.0.apply_command(command.data.clone()))
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        // Cloning is cheap, because the blocks are reference-counted.
        let frozen = self.0.lock_logs().clone();
        Box::new(move |out: &mut dyn Write| {
            out.write_all(&[SNAPSHOT_VERSION])?;
            for (name, log) in &frozen {
                let mut encoded_log = BytesMut::new();
                log.write_snapshot(name, &mut encoded_log);
                out.write_all(&encoded_log)?;
            }
            Ok(())
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let mut rest = Bytes::from(bytes);

        let invalid_snapshot = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "invalid snapshot of the database proxies' decision logs",
            )
        };
        if rest.try_get_u8() != Ok(SNAPSHOT_VERSION) {
            return Err(invalid_snapshot());
        }

        let mut logs = BTreeMap::new();
        while !rest.is_empty() {
            let (name, log) = NodeLog::read_snapshot(&mut rest).ok_or_else(invalid_snapshot)?;
            logs.insert(name, log);
        }

        *self.0.lock_logs() = logs;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use diwan_storage_log::LogTime;

    use super::super::wire::{read_reply, write_request};
    use super::*;

    fn send_request(logs: &NodeLogs, log: &str, request: &Request) -> Result<Reply, Failure> {
        let data = write_request(log, request);
        read_reply(if NodeLogs::is_change(&data) {
            logs.machine().apply(Command {
                index: 1,
                epoch: 1,
                time: LogTime(0),
                version: 1,
                data: &data,
            })
        } else {
            logs.read(data)
        })
    }

    #[tokio::test]
    async fn store_meets_the_external_log_contract_and_restores_snapshots() {
        let logs = NodeLogs::default();
        let engine = |log: String, request: Request| {
            let reply = send_request(&logs, &log, &request);
            async { reply }
        };
        diwan_storage_external_protocol::contract::check_conformance("db", engine).await;

        let mut snapshot = Vec::new();
        logs.machine().snapshot()(&mut snapshot).unwrap();
        let restored = NodeLogs::default();
        restored.machine().restore(&mut &snapshot[..]).unwrap();
        assert_eq!(*restored.lock_logs(), *logs.lock_logs());
        assert!(restored.machine().restore(&mut &snapshot[1..]).is_err());
        let truncated = &snapshot[..snapshot.len() - 1];
        assert!(restored.machine().restore(&mut &*truncated).is_err());
    }

    #[test]
    fn full_log_rejects_appends_until_blocks_are_deleted() {
        let logs = NodeLogs::default();
        let take = Request::Take {
            seen: Seen::default(),
            owner: "v1".into(),
        };
        assert_eq!(
            send_request(&logs, "a", &take),
            Ok(Reply::Taken { term: 1 })
        );

        let block = Bytes::from(vec![0; 1 << 20]);
        let append = |number| Request::Append {
            term: 1,
            number,
            block: block.clone(),
        };
        let first_rejected =
            (0..99).find(|number| send_request(&logs, "a", &append(*number)) != Ok(Reply::Done));
        assert_eq!(first_rejected, Some(64));
        assert!(matches!(
            send_request(&logs, "a", &append(64)),
            Err(Failure::NoSpace(_))
        ));

        let clean = Request::Clean {
            term: 1,
            keep: 0,
            below: 9,
        };
        assert_eq!(
            send_request(&logs, "a", &clean),
            Ok(Reply::Cleaned { more: false })
        );
        assert_eq!(send_request(&logs, "a", &append(64)), Ok(Reply::Done));
    }
}
