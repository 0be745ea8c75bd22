//! Log storage in etcd.
//!
//! The keys under `PREFIX/LOG/` are `format`, `owner`, `head`, `block/NUMBER`, `snapshot` and
//! `piece/SNAPSHOT/NUMBER`. Numbers in keys are zero-padded. The create revision of `owner` is the
//! term, and its modification revision is the beat. `head` holds the number of the next block.
//!
//! Diwan does not use etcd leases and leaves compaction to the operator.

mod messages;
mod transport;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_storage_external_protocol::{Failure, Head, Reply, Request, Seen};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::address::EtcdAddress;
use crate::client::LogOrigin;
use messages::{
    Compare, Done, KeyValue, Op, RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse,
};
use transport::EtcdTransport;

/// Value of the `format` key. In a copied log it is followed by ` base=TERM`, the offset added to
/// all terms.
const FORMAT: &str = "diwan-log 1";
/// Maximum number of blocks deleted per request. etcd executes a range deletion as a single log
/// entry.
const CLEAN_BLOCKS_MAX: u64 = 1000;
const CLEAN_CHUNKS_MAX: i64 = 64;
/// Initial number of blocks per range request. It grows up to `READ_BLOCKS_MAX`.
const READ_BLOCKS_INITIAL: i64 = 4;
const READ_BLOCKS_MAX: i64 = 64;

/// Client for logs in etcd.
#[derive(Clone)]
pub(crate) struct Etcd {
    prefix: Arc<str>,
    transport: Arc<EtcdTransport>,
    /// Offset from create revisions to terms, by log name.
    term_offsets: Arc<Mutex<HashMap<String, u64>>>,
}

/// Key prefix of one log, and its offset from create revisions to terms.
struct LogKeys(String, u64);

impl LogKeys {
    fn key(&self, name: &str) -> Vec<u8> {
        format!("{}{name}", self.0).into_bytes()
    }

    fn block(&self, number: u64) -> Vec<u8> {
        format!("{}block/{number:020}", self.0).into_bytes()
    }

    fn piece(&self, snapshot: u64, piece: u32) -> Vec<u8> {
        format!("{}piece/{snapshot:020}/{piece:010}", self.0).into_bytes()
    }

    /// Converts a term to the create revision of the `owner` key.
    fn term_to_revision(&self, term: u64) -> Option<i64> {
        to_revision(term.checked_sub(self.1)?)
    }

    /// Converts the create revision of the `owner` key to a term.
    fn revision_to_term(&self, created: i64) -> Option<u64> {
        u64::try_from(created).ok()?.checked_add(self.1)
    }

    fn require_owner(&self, term: i64) -> Compare {
        Compare::created_at(self.key("owner"), term)
    }

    fn require_next_block(&self, next: u64) -> Compare {
        Compare::has_value(self.key("head"), next.to_string())
    }
}

impl Etcd {
    pub(crate) async fn connect(address: &EtcdAddress, timeout: Duration) -> Result<Self, Failure> {
        Ok(Self {
            prefix: address.prefix.as_str().into(),
            transport: Arc::new(EtcdTransport::connect(address, timeout).await?),
            term_offsets: Arc::default(),
        })
    }

    fn keys(&self, log: &str) -> LogKeys {
        let term_offsets = self.term_offsets.lock();
        let base = term_offsets.get(log).copied().unwrap_or(0);
        LogKeys(format!("{}/{log}/", self.prefix), base)
    }

    /// Creates the log at `origin` if it does not exist, and checks its format. Returns whether the
    /// log was created.
    pub(crate) async fn open(&self, log: &str, origin: LogOrigin) -> Result<bool, Failure> {
        let keys = self.keys(log);
        let format_key = keys.key("format");
        // Terms are derived from etcd's revisions. A copied log records the term at which it
        // starts, which is added to them, so that its terms keep increasing.
        let new_format = match origin.term {
            0 => FORMAT.to_owned(),
            term => format!("{FORMAT} base={term}"),
        };

        // A create revision of 0 means that the key does not exist.
        let txn = TxnRequest {
            compare: vec![Compare::created_at(format_key.clone(), 0)],
            success: vec![
                RequestOp::put(format_key.clone(), new_format.clone()),
                RequestOp::put(keys.key("head"), origin.next.to_string()),
            ],
        };
        let is_new = self.transport.txn(txn).await?.succeeded;

        let stored_format = if is_new {
            new_format
        } else {
            let entry = self.get_key(format_key).await?;
            entry.map_or(String::new(), |entry| {
                String::from_utf8_lossy(&entry.value).into_owned()
            })
        };

        let base = match stored_format.strip_prefix(FORMAT) {
            Some("") => Some(0),
            Some(base) => base
                .strip_prefix(" base=")
                .and_then(|base| base.parse().ok()),
            None => None,
        };
        let base = base.ok_or_else(|| {
            Failure::Foreign(format!(
                "etcd key {}format is {stored_format:?}, expected {FORMAT:?}; use another prefix or \
                 the Diwan release that wrote it",
                keys.0,
            ))
        })?;

        let mut term_offsets = self.term_offsets.lock();
        term_offsets.insert(log.to_owned(), base);
        Ok(is_new)
    }

    pub(crate) async fn has_log(&self, log: &str) -> Result<bool, Failure> {
        let format = self.get_key(self.keys(log).key("format")).await?;
        Ok(format.is_some())
    }

    /// Executes one request of the store protocol. Each write is a transaction that also checks the
    /// caller's term.
    pub(crate) async fn call(&self, log: &str, request: Request) -> Result<Reply, Failure> {
        let keys = self.keys(log);
        match request {
            Request::Look => self.read_head(&keys).await,
            Request::Take { seen, owner } => self.take_over(&keys, seen, owner).await,
            Request::Beat { term } => {
                let touch = RequestOp::touch(keys.key("owner"));
                self.write_as_owner(&keys, term, vec![], vec![touch]).await
            }
            Request::Resign { term } => {
                // Touch `head` so that a delayed takeover, based on an earlier state without an
                // owner, fails.
                let owner = RequestOp::delete(keys.key("owner"), vec![]);
                let head = RequestOp::touch(keys.key("head"));
                self.write_as_owner(&keys, term, vec![], vec![owner, head])
                    .await
            }

            Request::Append {
                term,
                number,
                block,
            } => {
                let Some(next) = number.checked_add(1) else {
                    return Ok(Reply::Refused);
                };
                let preconditions = vec![
                    Compare::created_at(keys.block(number), 0),
                    keys.require_next_block(number),
                ];
                let changes = vec![
                    RequestOp::put(keys.block(number), block),
                    RequestOp::put(keys.key("head"), next.to_string()),
                ];
                self.write_as_owner(&keys, term, preconditions, changes)
                    .await
            }

            Request::Read { from, bytes_max } => self.read_blocks(&keys, from, bytes_max).await,
            Request::PutPiece {
                term,
                snapshot,
                piece,
                data,
            } => {
                let put = RequestOp::put(keys.piece(snapshot, piece), data);
                self.write_as_owner(&keys, term, vec![], vec![put]).await
            }
            Request::Seal {
                term,
                over,
                snapshot,
            } => {
                let key = keys.key("snapshot");
                let preconditions = match over {
                    None => Compare::created_at(key.clone(), 0),
                    Some(over) => Compare::has_value(key.clone(), over),
                };
                let put = RequestOp::put(key, snapshot);
                self.write_as_owner(&keys, term, vec![preconditions], vec![put])
                    .await
            }

            Request::GetPiece { snapshot, piece } => {
                let entry = self.get_key(keys.piece(snapshot, piece)).await?;
                Ok(Reply::Piece(entry.map(|entry| entry.value)))
            }
            Request::Clean { term, keep, below } => {
                self.delete_obsolete_keys(&keys, term, keep, below).await
            }
        }
    }

    /// Returns a receiver that is notified when the log changes. Notifications may be spurious.
    pub(crate) fn watch_changes(&self, log: &str) -> watch::Receiver<()> {
        let keys = self.keys(log);
        // `head` and `owner` are adjacent keys, so one range covers both.
        let from = keys.key("head");
        let end = keys.key("owner\0");

        let (sender, receiver) = watch::channel(());
        let transport = self.transport.clone();
        tokio::spawn(async move {
            while !sender.is_closed() {
                if let Err(failure) = transport.watch(from.clone(), end.clone(), &sender).await {
                    tracing::debug!(%failure, "etcd watch failed; retrying");
                }
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        });

        receiver
    }

    /// Applies `changes` in a transaction if `term` is the owner's term and the preconditions in
    /// `preconditions` hold.
    async fn write_as_owner(
        &self,
        keys: &LogKeys,
        term: u64,
        mut preconditions: Vec<Compare>,
        changes: Vec<RequestOp>,
    ) -> Result<Reply, Failure> {
        // Reject revision 0, which etcd would match against a missing `owner` key.
        let Some(term) = keys.term_to_revision(term).filter(|term| *term > 0) else {
            return Ok(Reply::Refused);
        };

        preconditions.push(keys.require_owner(term));
        let txn = TxnRequest {
            compare: preconditions,
            success: changes,
        };
        Ok(if self.transport.txn(txn).await?.succeeded {
            Reply::Done
        } else {
            Reply::Refused
        })
    }

    async fn get_key(&self, key: Vec<u8>) -> Result<Option<KeyValue>, Failure> {
        let range = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        Ok(self.transport.range(range).await?.kvs.pop())
    }

    /// Reads keys in one transaction. Without `serializable`, etcd confirms the read with a quorum
    /// (`etcd-io/etcd:server/etcdserver/v3_server.go`, `Txn`).
    async fn get_ranges(&self, ranges: Vec<RequestOp>) -> Result<Vec<RangeResponse>, Failure> {
        let txn = TxnRequest {
            compare: vec![],
            success: ranges,
        };
        let response = self.transport.txn(txn).await?;
        Ok(range_responses(response))
    }

    /// Reads the log's owner, next block number and snapshot record in one transaction.
    async fn read_head(&self, keys: &LogKeys) -> Result<Reply, Failure> {
        let names = ["owner", "head", "snapshot"];
        let ranges = names.map(|name| RequestOp::range(keys.key(name)));
        let mut entries = self
            .get_ranges(ranges.into())
            .await?
            .into_iter()
            .map(|mut range| range.kvs.pop());
        let owner = entries.next().flatten();
        let head = entries.next().flatten();
        let snapshot = entries.next().flatten();

        let foreign_data = |problem: &str| Failure::Foreign(format!("{}{problem} in etcd", keys.0));
        let head = head.ok_or_else(|| foreign_data("head is missing"))?;
        let next = as_utf8(&head.value)
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| foreign_data("head is not a number"))?;
        let value_text = |entry: KeyValue| as_utf8(&entry.value).map(str::to_owned);

        // Without an owner, the revision of `head` serves as the beat.
        let (term, beat) = match &owner {
            // The term derives from the revision that created the owner key, and each rewrite of
            // that key is a beat.
            Some(owner) => (
                keys.revision_to_term(owner.create_revision),
                owner.mod_revision,
            ),
            None => (Some(0), head.mod_revision),
        };

        Ok(Reply::Head(Head {
            seen: Seen {
                term: term.ok_or_else(|| foreign_data("owner has an invalid term"))?,
                beat: u64::try_from(beat).unwrap_or(0),
                next,
            },
            owner: owner
                .map(|owner| {
                    value_text(owner).ok_or_else(|| foreign_data("owner is not valid UTF-8"))
                })
                .transpose()?,
            snapshot: snapshot
                .map(|entry| {
                    value_text(entry).ok_or_else(|| foreign_data("snapshot is not valid UTF-8"))
                })
                .transpose()?,
        }))
    }

    /// Takes over the log in two transactions.
    ///
    /// The term is the create revision of the `owner` key, and one transaction cannot both delete
    /// and create a key. Between the two, the log has no owner and the former owner's requests are
    /// already rejected. The first node to create the key wins.
    async fn take_over(&self, keys: &LogKeys, seen: Seen, owner: String) -> Result<Reply, Failure> {
        let Some(beat) = to_revision(seen.beat) else {
            return Ok(Reply::Refused);
        };

        let key = keys.key("owner");
        let mut preconditions = vec![
            Compare::created_at(key.clone(), 0),
            keys.require_next_block(seen.next),
        ];
        // Term 0 means that the log had no owner, so there is nothing to delete first.
        match seen.term {
            0 => preconditions.push(Compare::modified_at(keys.key("head"), beat)),
            term => {
                let is_unchanged = vec![
                    Compare::modified_at(key.clone(), beat),
                    keys.require_next_block(seen.next),
                ];
                // Include a write so that a full etcd rejects the transaction and keeps the old
                // owner. etcd would allow the deletion alone, but not the creation of a new owner.
                let head = RequestOp::touch(keys.key("head"));
                let release_ops = vec![RequestOp::delete(key.clone(), vec![]), head];
                let released = self
                    .write_as_owner(keys, term, is_unchanged, release_ops)
                    .await?;
                if released == Reply::Refused {
                    return Ok(Reply::Refused);
                }
            }
        }

        let txn = TxnRequest {
            compare: preconditions,
            success: vec![RequestOp::put(key.clone(), owner), RequestOp::range(key)],
        };
        let response = self.transport.txn(txn).await?;
        if !response.succeeded {
            return Ok(Reply::Refused);
        }

        let created = range_responses(response)
            .pop()
            .and_then(|mut entry| entry.kvs.pop());
        let created = created.and_then(|entry| keys.revision_to_term(entry.create_revision));
        match created {
            Some(term) => Ok(Reply::Taken { term }),
            None => Err(Failure::Unknown(
                "etcd did not return the new owner key".into(),
            )),
        }
    }

    /// Reads consecutive blocks starting at `from`, up to `bytes_max` bytes. The first block is
    /// returned even if it is larger.
    async fn read_blocks(
        &self,
        keys: &LogKeys,
        from: u64,
        bytes_max: usize,
    ) -> Result<Reply, Failure> {
        let mut blocks: Vec<Bytes> = Vec::new();
        let mut next = from;
        let mut limit = READ_BLOCKS_INITIAL;
        let mut bytes = 0;
        // Starting at 1 avoids a division by zero if all blocks are empty.
        let mut largest = 1;

        loop {
            let range = RangeRequest {
                key: keys.block(next),
                range_end: keys.block(u64::MAX),
                limit,
                ..RangeRequest::default()
            };
            let response = self.transport.range(range).await?;
            for entry in response.kvs {
                bytes += entry.value.len();
                largest = largest.max(entry.value.len());
                let fits = blocks.is_empty() || bytes <= bytes_max;
                // Stop at a gap in the block numbers, or at the size limit.
                if entry.key != keys.block(next) || !fits {
                    return Ok(Reply::Blocks(blocks));
                }
                blocks.push(entry.value);
                next += 1;
            }

            if !response.more || bytes >= bytes_max {
                return Ok(Reply::Blocks(blocks));
            }
            // etcd cannot limit a response by size. Estimate the next limit from the largest block
            // so far.
            let blocks_that_fit = i64::try_from((bytes_max - bytes) / largest).unwrap_or(i64::MAX);
            // The limit grows at most fourfold, because later blocks may be larger.
            limit = blocks_that_fit.clamp(1, READ_BLOCKS_MAX.min(4 * limit));
        }
    }

    /// Deletes a bounded number of blocks before `below`, and of chunks of snapshots before `keep`.
    /// The reply shows whether more remain.
    async fn delete_obsolete_keys(
        &self,
        keys: &LogKeys,
        term: u64,
        keep: u64,
        below: u64,
    ) -> Result<Reply, Failure> {
        let list = |key: Vec<u8>, range_end: Vec<u8>, limit: i64| {
            RequestOp::from_op(Op::Range(RangeRequest {
                key,
                range_end,
                limit,
                keys_only: true,
            }))
        };

        // List the oldest block and the first obsolete chunks, to bound the ranges to delete.
        let first_block_key = keys.block(0);
        let first_chunk_key = keys.piece(0, 0);
        let end = keys.block(below);
        let chunks_end_key = keys.piece(keep, 0);
        let listings = self.get_ranges(vec![
            list(first_block_key.clone(), end.clone(), 1),
            list(first_chunk_key.clone(), chunks_end_key, CLEAN_CHUNKS_MAX),
        ]);
        let mut listings = listings.await?.into_iter();
        let blocks = listings.next();
        let pieces = listings.next();

        let mut more = false;
        let mut changes = Vec::new();

        let oldest = blocks.and_then(|mut blocks| blocks.kvs.pop());
        let oldest =
            oldest.and_then(|entry| as_utf8(&entry.key)?.rsplit('/').next()?.parse::<u64>().ok());
        if let Some(oldest) = oldest {
            let until = below.min(oldest.saturating_add(CLEAN_BLOCKS_MAX));
            more |= until < below;
            changes.push(RequestOp::delete(first_block_key, keys.block(until)));
        }

        if let Some(pieces) = pieces
            && let Some(last) = pieces.kvs.last()
        {
            more |= pieces.more;
            // The end of a range is exclusive, so use the smallest key after the last one.
            let end = [&last.key[..], b"\0"].concat();
            changes.push(RequestOp::delete(first_chunk_key, end));
        }

        if changes.is_empty() {
            // An empty transaction does not consult the quorum. Add a read so that the ownership
            // check is linearizable.
            changes.push(RequestOp::range(keys.key("owner")));
        }

        Ok(
            match self.write_as_owner(keys, term, vec![], changes).await? {
                Reply::Done => Reply::Cleaned { more },
                other => other,
            },
        )
    }
}

fn range_responses(response: TxnResponse) -> Vec<RangeResponse> {
    let operation = response.responses.into_iter();
    operation
        .filter_map(|operation| match operation.response {
            Some(Done::Range(range)) => Some(range),
            _ => None,
        })
        .collect()
}

fn to_revision(number: u64) -> Option<i64> {
    i64::try_from(number).ok()
}

fn as_utf8(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}
