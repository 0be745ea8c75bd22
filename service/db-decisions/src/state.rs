//! Replicated state machine that holds the proxies' decision logs.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use diwan_external_protocol::{Failure, Head, Reply, Request, Seen};
use diwan_log::{Command, SnapshotWriter, StateMachine};

use super::wire::{OtherVersion, is_change, read_request, write_reply};

/// Amount added to the term of every log when the store is restored from a backup. The next owner
/// detects the restore from this jump.
pub const RESTORED_TERMS: u64 = 1 << 40;

/// Maximum size of one log, in bytes. A proxy normally uses a few megabytes at most.
const LOG_BYTES_MAX: usize = 64 << 20;
/// Maximum number of blocks, and of snapshot chunks, that one request deletes.
const CLEAN_MAX: usize = 64;
/// Maximum number of logs: two for each proxy worker ID, and one for the configuration.
const LOGS_MAX: usize = 2 * 1024 + 1;
/// Version of the snapshot format.
const VERSION: u8 = 1;

/// The stored decision log of one proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct NodeLog {
    seen: Seen,
    owner: Option<String>,
    snapshot: Option<String>,
    blocks: BTreeMap<u64, Bytes>,
    pieces: BTreeMap<(u64, u32), Bytes>,
}

impl NodeLog {
    fn bytes(&self) -> usize {
        let blocks = self.blocks.values().map(Bytes::len).sum::<usize>();
        blocks + self.pieces.values().map(Bytes::len).sum::<usize>()
    }

    /// Applies `change` only if the log has an owner and `term` is the current term.
    fn owned(&mut self, term: u64, change: impl FnOnce(&mut Self) -> Reply) -> Reply {
        if self.owner.is_some() && self.seen.term == term {
            change(self)
        } else {
            Reply::Refused
        }
    }

    fn read(&self, request: &Request) -> Option<Reply> {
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
                    if *number != expected || !blocks.is_empty() && bytes > *bytes_max {
                        break;
                    }
                    blocks.push(block.clone());
                }
                Reply::Blocks(blocks)
            }
            Request::GetPiece { snapshot, piece } => {
                Reply::Piece(self.pieces.get(&(*snapshot, *piece)).cloned())
            }
            _ => return None,
        })
    }

    fn change(&mut self, request: Request) -> Reply {
        match request {
            Request::Take { seen, owner } => {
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
            Request::Beat { term } => self.owned(term, |log| {
                log.seen.beat += 1;
                Reply::Done
            }),
            Request::Resign { term } => self.owned(term, |log| {
                log.seen.beat += 1;
                log.owner = None;
                Reply::Done
            }),
            Request::Append {
                term,
                number,
                block,
            } => self.owned(term, |log| {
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
            } => self.owned(term, |log| {
                let data = Bytes::copy_from_slice(&data);
                log.pieces.insert((snapshot, piece), data);
                Reply::Done
            }),
            Request::Seal {
                term,
                over,
                snapshot,
            } => self.owned(term, |log| {
                if log.snapshot != over {
                    return Reply::Refused;
                }
                log.snapshot = Some(snapshot);
                Reply::Done
            }),
            Request::Clean { term, keep, below } => self.owned(term, |log| {
                let blocks: Vec<u64> = log.blocks.range(..below).map(|it| *it.0).collect();
                let pieces = log.pieces.range(..(keep, 0)).map(|it| *it.0);
                let pieces: Vec<(u64, u32)> = pieces.collect();
                for block in blocks.iter().take(CLEAN_MAX) {
                    log.blocks.remove(block);
                }
                for piece in pieces.iter().take(CLEAN_MAX) {
                    log.pieces.remove(piece);
                }
                let more = blocks.len().max(pieces.len()) > CLEAN_MAX;
                Reply::Cleaned { more }
            }),
            other => self.read(&other).unwrap_or(Reply::Refused),
        }
    }

    fn write(&self, name: &str, out: &mut BytesMut) {
        let text = |out: &mut BytesMut, text: &[u8]| {
            out.put_u32(u32::try_from(text.len()).unwrap_or(u32::MAX));
            out.put_slice(text);
        };
        text(out, name.as_bytes());
        for number in [self.seen.term, self.seen.beat, self.seen.next] {
            out.put_u64(number);
        }
        for one in [&self.owner, &self.snapshot] {
            // An empty string encodes `None`, because neither value can be empty.
            text(out, one.as_deref().unwrap_or_default().as_bytes());
        }
        out.put_u32(u32::try_from(self.blocks.len()).unwrap_or(u32::MAX));
        for (number, block) in &self.blocks {
            out.put_u64(*number);
            text(out, block);
        }
        out.put_u32(u32::try_from(self.pieces.len()).unwrap_or(u32::MAX));
        for ((snapshot, piece), data) in &self.pieces {
            out.put_u64(*snapshot);
            out.put_u32(*piece);
            text(out, data);
        }
    }

    fn restore(from: &mut Bytes) -> Option<(String, Self)> {
        let text = |from: &mut Bytes| {
            let length = from.try_get_u32().ok()? as usize;
            (length <= from.len()).then(|| from.split_to(length))
        };
        let string = |from: &mut Bytes| String::from_utf8(text(from)?.to_vec()).ok();
        let name = string(from)?;
        let seen = Seen {
            term: from.try_get_u64().ok()?,
            beat: from.try_get_u64().ok()?,
            next: from.try_get_u64().ok()?,
        };
        let owner = string(from)?;
        let snapshot = string(from)?;
        let mut log = Self {
            seen,
            owner: Some(owner).filter(|owner| !owner.is_empty()),
            snapshot: Some(snapshot).filter(|snapshot| !snapshot.is_empty()),
            ..Self::default()
        };
        for _ in 0..from.try_get_u32().ok()? {
            let number = from.try_get_u64().ok()?;
            log.blocks.insert(number, text(from)?);
        }
        for _ in 0..from.try_get_u32().ok()? {
            let key = (from.try_get_u64().ok()?, from.try_get_u32().ok()?);
            log.pieces.insert(key, text(from)?);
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

    fn all(&self) -> MutexGuard<'_, BTreeMap<String, NodeLog>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state machine to which the node's replicated log is applied.
    pub fn machine(&self) -> Box<dyn StateMachine> {
        Box::new(Replica(self.clone()))
    }

    /// Returns whether a request must go through the replicated log. Other requests are served from
    /// the local state once it is up to date.
    pub fn is_change(request: &[u8]) -> bool {
        is_change(request)
    }

    /// Serves a read-only request from the local state.
    pub fn read(&self, request: Bytes) -> Bytes {
        let reply = read_request(request).map_err(foreign);
        let reply = reply.map(|(name, request)| {
            let all = self.all();
            let none = NodeLog::default();
            let reply = all.get(&name).unwrap_or(&none).read(&request);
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
            bytes: log.bytes() as u64,
            snapshot: log.snapshot.clone(),
        };
        self.all().iter().map(status).collect()
    }

    fn change(&self, command: Bytes) -> Result<Reply, Failure> {
        let mut all = self.all();
        if command == Self::RESTORED {
            all.values_mut()
                .for_each(|log| log.seen.term += RESTORED_TERMS);
            return Ok(Reply::Done);
        }
        let (name, request) = read_request(command).map_err(foreign)?;
        let full = || Failure::NoSpace(String::new());
        if !all.contains_key(&name) && all.len() >= LOGS_MAX {
            return Err(full());
        }
        let log = all.entry(name).or_default();
        let bytes = match &request {
            Request::Append { block, .. } => block.len(),
            Request::PutPiece { data, .. } => data.len(),
            _ => 0,
        };
        if bytes > 0 && log.bytes() + bytes > LOG_BYTES_MAX {
            return Err(full());
        }
        Ok(log.change(request))
    }
}

fn foreign(error: OtherVersion) -> Failure {
    Failure::Foreign(error.to_string())
}

struct Replica(NodeLogs);

impl StateMachine for Replica {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        write_reply(&self.0.change(command.data.clone()))
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        // Cloning is cheap, because the blocks are reference-counted.
        let frozen = self.0.all().clone();
        Box::new(move |out: &mut dyn Write| {
            out.write_all(&[VERSION])?;
            for (name, log) in &frozen {
                let mut one = BytesMut::new();
                log.write(name, &mut one);
                out.write_all(&one)?;
            }
            Ok(())
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let mut rest = Bytes::from(bytes);
        let wrong = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "invalid snapshot of the database proxies' decision logs",
            )
        };
        if rest.try_get_u8() != Ok(VERSION) {
            return Err(wrong());
        }
        let mut all = BTreeMap::new();
        while !rest.is_empty() {
            let (name, log) = NodeLog::restore(&mut rest).ok_or_else(wrong)?;
            all.insert(name, log);
        }
        *self.0.all() = all;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use diwan_log::LogTime;

    use super::super::wire::{read_reply, write_request};
    use super::*;

    fn ask(logs: &NodeLogs, log: &str, request: &Request) -> Result<Reply, Failure> {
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
    async fn it_is_an_engine() {
        let logs = NodeLogs::default();
        let engine = |log: String, request: Request| {
            let reply = ask(&logs, &log, &request);
            async { reply }
        };
        diwan_external_protocol::contract::check("db", engine).await;

        let mut snapshot = Vec::new();
        logs.machine().snapshot()(&mut snapshot).unwrap();
        let other = NodeLogs::default();
        other.machine().restore(&mut &snapshot[..]).unwrap();
        assert_eq!(*other.all(), *logs.all());
        assert!(other.machine().restore(&mut &snapshot[1..]).is_err());
        let cut = &snapshot[..snapshot.len() - 1];
        assert!(other.machine().restore(&mut &*cut).is_err());
    }

    #[test]
    fn a_log_is_bounded() {
        let logs = NodeLogs::default();
        let take = Request::Take {
            seen: Seen::default(),
            owner: "v1".into(),
        };
        assert_eq!(ask(&logs, "a", &take), Ok(Reply::Taken { term: 1 }));
        let block = Bytes::from(vec![0; 1 << 20]);
        let append = |number| Request::Append {
            term: 1,
            number,
            block: block.clone(),
        };
        let full = (0..99).find(|number| ask(&logs, "a", &append(*number)) != Ok(Reply::Done));
        assert_eq!(full, Some(64));
        assert!(matches!(
            ask(&logs, "a", &append(64)),
            Err(Failure::NoSpace(_))
        ));
        let clean = Request::Clean {
            term: 1,
            keep: 0,
            below: 9,
        };
        assert_eq!(ask(&logs, "a", &clean), Ok(Reply::Cleaned { more: false }));
        assert_eq!(ask(&logs, "a", &append(64)), Ok(Reply::Done));
    }
}
