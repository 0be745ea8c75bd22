//! Client sessions for deduplication. A client numbers its commands, so that a command with an
//! unknown outcome can be retried and is applied at most once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;

use crate::ProposalError;
use crate::table::Table;

/// Maximum number of sessions per log. Beyond it, the least recently used session is evicted.
pub const SESSIONS_MAX: usize = 65_536;
/// Maximum number of stored responses per session. The client reports which responses it no longer
/// needs.
pub const RESPONSES_MAX: usize = 1_024;
/// Maximum total size of the stored responses of one session.
pub const SESSION_RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Maximum total size of the stored responses of all sessions. Beyond it, the least recently used
/// sessions are evicted.
pub const TOTAL_RESPONSE_BYTES_MAX: usize = 256 << 20;

/// ID of a session: the index of the entry that opened it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// Session and sequence number that ensure a command is applied at most once, however often it is
/// proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Once {
    /// ID of an open session.
    pub session: SessionId,
    /// Sequence number of the command within its session. Retries use the same number.
    pub sequence: u64,
    /// All commands with lower sequence numbers are settled, so their responses can be discarded.
    pub settled: u64,
}

/// Client-side allocator of the sequence numbers of a session.
#[derive(Clone, Debug)]
pub struct Sequences {
    session: SessionId,
    next: u64,
    unsettled: BTreeSet<u64>,
}

impl Sequences {
    /// Creates the allocator for a newly opened session.
    pub fn new(session: SessionId) -> Self {
        Self {
            session,
            next: 0,
            unsettled: BTreeSet::new(),
        }
    }

    /// Allocates the sequence number for a new command. Call [`Sequences::settle`] once its outcome
    /// is known.
    pub fn begin(&mut self) -> Once {
        let sequence = self.next;
        self.next += 1;
        self.unsettled.insert(sequence);
        self.again(sequence)
    }

    /// Returns the `Once` value for a retry of command `sequence`.
    pub fn again(&self, sequence: u64) -> Once {
        Once {
            session: self.session,
            sequence,
            settled: self.unsettled.first().copied().unwrap_or(self.next),
        }
    }

    /// Marks a command as settled: it has a response, or it was rejected and will not be retried.
    pub fn settle(&mut self, sequence: u64) {
        self.unsettled.remove(&sequence);
    }
}

/// State of one session. A response is `None` while its command is being applied.
#[derive(Clone, Debug, Default)]
struct SessionState {
    last_used_index: u64,
    settled: u64,
    bytes: usize,
    responses: BTreeMap<u64, Option<Bytes>>,
}

/// Deduplication status of an incoming command.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum CommandStatus {
    /// The command is new. It must be applied and its response recorded.
    Fresh,
    /// An earlier attempt is in the same batch and has no response yet.
    Pending,
    /// An earlier attempt was applied with this response.
    Answered(Bytes),
}

/// All sessions of a log. They are part of the replicated state.
#[derive(Clone, Debug)]
pub(crate) struct Sessions {
    by_id: Table<u64, Arc<SessionState>>,
    /// Session IDs by the log index of their last use.
    by_last_use: BTreeMap<u64, u64>,
    bytes: usize,
}

impl Default for Sessions {
    fn default() -> Self {
        // A fixed hash seed is safe, because session IDs are log indexes that clients cannot
        // choose.
        Self {
            by_id: Table::new(0),
            by_last_use: BTreeMap::new(),
            bytes: 0,
        }
    }
}

impl Sessions {
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(crate) fn open(&mut self, index: u64) {
        let session = SessionState {
            last_used_index: index,
            ..SessionState::default()
        };
        self.by_id.insert(index, Arc::new(session));
        self.by_last_use.insert(index, index);
        self.evict_over_limit();
    }

    pub(crate) fn close(&mut self, id: SessionId) {
        if let Some(session) = self.by_id.remove(&id.0) {
            self.by_last_use.remove(&session.last_used_index);
            self.bytes -= session.bytes;
        }
    }

    /// Registers a session command at log index `index` and returns whether it is a duplicate.
    pub(crate) fn begin_command(
        &mut self,
        once: &Once,
        index: u64,
    ) -> Result<CommandStatus, ProposalError> {
        let Once {
            session: id,
            sequence,
            settled,
        } = *once;
        let entry = self.by_id.get_mut(&id.0);
        let state = Arc::make_mut(entry.ok_or(ProposalError::NoSession(id))?);

        self.by_last_use.remove(&state.last_used_index);
        self.by_last_use.insert(index, id.0);
        state.last_used_index = index;

        // The client no longer needs the responses below `settled`, so they are discarded.
        state.settled = state.settled.max(settled);
        let unsettled_responses = state.responses.split_off(&state.settled);
        let discarded = std::mem::replace(&mut state.responses, unsettled_responses);
        let discarded: usize = discarded.values().flatten().map(Bytes::len).sum();
        state.bytes -= discarded;
        self.bytes -= discarded;

        match state.responses.get(&sequence) {
            _ if sequence < state.settled => Err(ProposalError::Settled { sequence }),
            Some(Some(response)) => Ok(CommandStatus::Answered(response.clone())),
            Some(None) => Ok(CommandStatus::Pending),
            None if state.responses.len() >= RESPONSES_MAX
                || state.bytes >= SESSION_RESPONSE_BYTES_MAX =>
            {
                Err(ProposalError::Unsettled)
            }
            None => {
                state.responses.insert(sequence, None);
                Ok(CommandStatus::Fresh)
            }
        }
    }

    /// Records the response to a session command.
    pub(crate) fn record_response(&mut self, once: &Once, response: &Bytes) {
        let Some(session) = self.by_id.get_mut(&once.session.0) else {
            // The session was evicted in the meantime.
            return;
        };

        let state = Arc::make_mut(session);
        if let Some(slot) = state.responses.get_mut(&once.sequence) {
            // Copy the response so that a small slice does not keep a large buffer alive.
            *slot = Some(Bytes::copy_from_slice(response));
            state.bytes += response.len();
            self.bytes += response.len();
        }

        self.evict_over_limit();
    }

    fn evict_over_limit(&mut self) {
        while self.by_id.len() > SESSIONS_MAX || self.bytes > TOTAL_RESPONSE_BYTES_MAX {
            let Some((_, &id)) = self.by_last_use.first_key_value() else {
                return;
            };
            self.close(SessionId(id));
        }
    }

    /// Serializes the sessions: `u32 sessions`, then per session
    /// `u64 id, u64 used, u64 settled, u32 answers`, then per response
    /// `u64 sequence, u32 length, bytes`.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut sorted: Vec<_> = self.by_id.iter().collect();
        sorted.sort_unstable_by_key(|(id, _)| **id);

        out.write_all(&length_as_u32(sorted.len()).to_be_bytes())?;
        for (id, session) in sorted {
            for number in [*id, session.last_used_index, session.settled] {
                out.write_all(&number.to_be_bytes())?;
            }
            out.write_all(&length_as_u32(session.responses.len()).to_be_bytes())?;
            for (sequence, response) in &session.responses {
                let response = response.as_deref().unwrap_or_default();
                out.write_all(&sequence.to_be_bytes())?;
                out.write_all(&length_as_u32(response.len()).to_be_bytes())?;
                out.write_all(response)?;
            }
        }

        Ok(())
    }

    /// Reads the sessions from a snapshot, and rejects one that exceeds the limits.
    pub(crate) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let invalid =
            |message: &str| io::Error::new(io::ErrorKind::InvalidData, message.to_owned());
        let mut sessions = Self::default();

        // The sessions are preceded by their count, and so are the responses of each.
        for _ in 0..read_u32(input)? {
            let id = read_u64(input)?;
            let mut session = SessionState {
                last_used_index: read_u64(input)?,
                settled: read_u64(input)?,
                ..SessionState::default()
            };

            for _ in 0..read_u32(input)? {
                let sequence = read_u64(input)?;
                let length = read_u32(input)? as usize;
                // The buffer grows as data arrives, so a corrupt length cannot cause a large
                // allocation.
                let mut response = Vec::new();
                input.take(length as u64).read_to_end(&mut response)?;
                if response.len() != length {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }

                session.bytes += length;
                session.responses.insert(sequence, Some(response.into()));
                if session.responses.len() > RESPONSES_MAX {
                    return Err(invalid(
                        "invalid snapshot: a session has too many responses",
                    ));
                }
            }

            sessions.bytes += session.bytes;
            let last_used_index = session.last_used_index;
            if sessions.by_last_use.insert(last_used_index, id).is_some()
                || sessions.by_id.insert(id, Arc::new(session)).is_some()
            {
                return Err(invalid("invalid snapshot: duplicate session"));
            }
            if sessions.by_id.len() > SESSIONS_MAX || sessions.bytes > TOTAL_RESPONSE_BYTES_MAX {
                return Err(invalid("invalid snapshot: too many sessions"));
            }
        }

        Ok(sessions)
    }
}

fn length_as_u32(length: usize) -> u32 {
    // The session limits keep all lengths far below `u32::MAX`.
    u32::try_from(length).unwrap_or(u32::MAX)
}

pub(crate) fn read_u64(input: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    input.read_exact(&mut bytes)?;
    Ok(u64::from_be_bytes(bytes))
}

pub(crate) fn read_u32(input: &mut dyn Read) -> io::Result<u32> {
    let mut bytes = [0; 4];
    input.read_exact(&mut bytes)?;
    Ok(u32::from_be_bytes(bytes))
}
