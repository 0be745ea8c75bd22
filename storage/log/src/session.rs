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
pub const ANSWERS_MAX: usize = 1_024;
/// Maximum total size of the stored responses of one session.
pub const ANSWER_BYTES_MAX: usize = 1 << 20;
/// Maximum total size of the stored responses of all sessions. Beyond it, the least recently used
/// sessions are evicted.
pub const ALL_ANSWER_BYTES_MAX: usize = 256 << 20;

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
    open: BTreeSet<u64>,
}

impl Sequences {
    /// Creates the allocator for a newly opened session.
    pub fn new(session: SessionId) -> Self {
        Self {
            session,
            next: 0,
            open: BTreeSet::new(),
        }
    }

    /// Allocates the sequence number for a new command. Call [`Sequences::settle`] once its outcome
    /// is known.
    pub fn begin(&mut self) -> Once {
        let sequence = self.next;
        self.next += 1;
        self.open.insert(sequence);
        self.again(sequence)
    }

    /// Returns the `Once` value for a retry of command `sequence`.
    pub fn again(&self, sequence: u64) -> Once {
        Once {
            session: self.session,
            sequence,
            settled: self.open.first().copied().unwrap_or(self.next),
        }
    }

    /// Marks a command as settled: it has a response, or it was rejected and will not be retried.
    pub fn settle(&mut self, sequence: u64) {
        self.open.remove(&sequence);
    }
}

/// State of one session. A response is `None` while its command is being applied.
#[derive(Clone, Debug, Default)]
struct Session {
    used: u64,
    settled: u64,
    bytes: usize,
    answers: BTreeMap<u64, Option<Bytes>>,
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
    all: Table<u64, Arc<Session>>,
    /// Session IDs by the log index of their last use.
    order: BTreeMap<u64, u64>,
    bytes: usize,
}

impl Default for Sessions {
    fn default() -> Self {
        // A fixed hash seed is safe, because session IDs are log indexes that clients cannot
        // choose.
        Self {
            all: Table::new(0),
            order: BTreeMap::new(),
            bytes: 0,
        }
    }
}

impl Sessions {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn open(&mut self, index: u64) {
        let session = Session {
            used: index,
            ..Session::default()
        };
        self.all.insert(index, Arc::new(session));
        self.order.insert(index, index);
        self.make_room();
    }

    pub(crate) fn close(&mut self, id: SessionId) {
        if let Some(session) = self.all.remove(&id.0) {
            self.order.remove(&session.used);
            self.bytes -= session.bytes;
        }
    }

    /// Registers a session command at log index `index` and returns whether it is a duplicate.
    pub(crate) fn begin(
        &mut self,
        once: &Once,
        index: u64,
    ) -> Result<CommandStatus, ProposalError> {
        let Once {
            session: id,
            sequence,
            settled,
        } = *once;
        let known = self.all.get_mut(&id.0);
        let its = Arc::make_mut(known.ok_or(ProposalError::NoSession(id))?);
        self.order.remove(&its.used);
        self.order.insert(index, id.0);
        its.used = index;
        its.settled = its.settled.max(settled);
        let kept = its.answers.split_off(&its.settled);
        let gone = std::mem::replace(&mut its.answers, kept);
        let gone: usize = gone.values().flatten().map(Bytes::len).sum();
        its.bytes -= gone;
        self.bytes -= gone;
        match its.answers.get(&sequence) {
            _ if sequence < its.settled => Err(ProposalError::Settled { sequence }),
            Some(Some(answer)) => Ok(CommandStatus::Answered(answer.clone())),
            Some(None) => Ok(CommandStatus::Pending),
            None if its.answers.len() >= ANSWERS_MAX || its.bytes >= ANSWER_BYTES_MAX => {
                Err(ProposalError::Unsettled)
            }
            None => {
                its.answers.insert(sequence, None);
                Ok(CommandStatus::Fresh)
            }
        }
    }

    /// Records the response to a session command.
    pub(crate) fn end(&mut self, once: &Once, answer: &Bytes) {
        let Some(session) = self.all.get_mut(&once.session.0) else {
            // The session was evicted in the meantime.
            return;
        };
        let its = Arc::make_mut(session);
        if let Some(place) = its.answers.get_mut(&once.sequence) {
            // Copy the response so that a small slice does not keep a large buffer alive.
            *place = Some(Bytes::copy_from_slice(answer));
            its.bytes += answer.len();
            self.bytes += answer.len();
        }
        self.make_room();
    }

    fn make_room(&mut self) {
        while self.all.len() > SESSIONS_MAX || self.bytes > ALL_ANSWER_BYTES_MAX {
            let Some((_, &id)) = self.order.first_key_value() else {
                return;
            };
            self.close(SessionId(id));
        }
    }

    /// Serializes the sessions: `u32 sessions`, then per session
    /// `u64 id, u64 used, u64 settled, u32 answers`, then per response
    /// `u64 sequence, u32 length, bytes`.
    pub(crate) fn write(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut all: Vec<_> = self.all.iter().collect();
        all.sort_unstable_by_key(|(id, _)| **id);
        out.write_all(&length(all.len()).to_be_bytes())?;
        for (id, session) in all {
            for number in [*id, session.used, session.settled] {
                out.write_all(&number.to_be_bytes())?;
            }
            out.write_all(&length(session.answers.len()).to_be_bytes())?;
            for (sequence, answer) in &session.answers {
                let answer = answer.as_deref().unwrap_or_default();
                out.write_all(&sequence.to_be_bytes())?;
                out.write_all(&length(answer.len()).to_be_bytes())?;
                out.write_all(answer)?;
            }
        }
        Ok(())
    }

    pub(crate) fn read(input: &mut dyn Read) -> io::Result<Self> {
        let wrong = |what: &str| io::Error::new(io::ErrorKind::InvalidData, what.to_owned());
        let mut sessions = Self::default();
        for _ in 0..read_u32(input)? {
            let id = read_u64(input)?;
            let mut session = Session {
                used: read_u64(input)?,
                settled: read_u64(input)?,
                ..Session::default()
            };
            for _ in 0..read_u32(input)? {
                let sequence = read_u64(input)?;
                let length = read_u32(input)? as usize;
                let mut answer = Vec::new();
                input.take(length as u64).read_to_end(&mut answer)?;
                if answer.len() != length {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                session.bytes += length;
                session.answers.insert(sequence, Some(answer.into()));
                if session.answers.len() > ANSWERS_MAX {
                    return Err(wrong("invalid snapshot: a session has too many responses"));
                }
            }
            sessions.bytes += session.bytes;
            let used = session.used;
            if sessions.order.insert(used, id).is_some()
                || sessions.all.insert(id, Arc::new(session)).is_some()
            {
                return Err(wrong("invalid snapshot: duplicate session"));
            }
            if sessions.all.len() > SESSIONS_MAX || sessions.bytes > ALL_ANSWER_BYTES_MAX {
                return Err(wrong("invalid snapshot: too many sessions"));
            }
        }
        Ok(sessions)
    }
}

fn length(length: usize) -> u32 {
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
