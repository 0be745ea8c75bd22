//! Applies log entries to a state machine. Decodes envelopes and maintains the log time and the
//! sessions.

use std::io::{self, Read, Write};
use std::sync::mpsc::{self, Receiver};

use bytes::Bytes;

use crate::clock::LogTime;
use crate::envelope::{Envelope, EnvelopeError, Kind};
use crate::placeholder::Placeholder;
use crate::session::{CommandStatus, Once, Sessions, read_u32, read_u64};
use crate::wall::{WallClock, WallTime, WallTimeline};
use crate::{Command, Event, ProposalError, SnapshotWriter, StateMachine};

/// Magic number of a snapshot of a log with envelopes.
const MAGIC_VERSIONED: u64 = u64::from_be_bytes(*b"DiwanLg2");
/// Magic number of a snapshot of a log whose entries carry a wall time.
const MAGIC_DATED: u64 = u64::from_be_bytes(*b"DiwanLg3");
/// Magic number of a snapshot written before logs had command versions.
const MAGIC_UNVERSIONED: u64 = u64::from_be_bytes(*b"DiwanLg1");

/// A committed entry that contains a command.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Index of the entry in the log.
    pub index: u64,
    /// Leader epoch in which the entry was proposed.
    pub epoch: u64,
    /// Content of the entry.
    pub data: &'a Bytes,
}

/// Error that stops a replica, because continuing would make it diverge from the others.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// The envelope of an entry cannot be decoded.
    #[error("cannot decode log entry {index}: {error}")]
    Envelope {
        /// Index of the entry.
        index: u64,
        /// Decoding error.
        error: EnvelopeError,
    },
    /// The log uses a command version that this binary does not support.
    #[error(
        "the log uses command version {log}, but this binary supports at most version \
         {program}; start a release that supports version {log}"
    )]
    Version {
        /// Command version of the log.
        log: u32,
        /// Highest command version that this binary supports.
        program: u32,
    },
    /// The state machine did not return exactly one response per command.
    #[error(
        "the state machine returned {answers} responses for {commands} commands up to entry {index}"
    )]
    Answers {
        /// Index of the last entry in the batch.
        index: u64,
        /// Number of commands in the batch.
        commands: usize,
        /// Number of responses returned.
        answers: usize,
    },
}

/// Result of an entry for its proposer.
pub type Ended = Result<Bytes, ProposalError>;

/// A state machine together with the log time, sessions and command version of its log.
pub struct Applier {
    machine: Box<dyn StateMachine>,
    /// State derived from envelopes. `None` for a plain log.
    envelope_state: Option<EnvelopeState>,
}

/// A state machine that is temporarily detached from its log, with the events that it has missed.
pub struct Lent {
    applier: Applier,
    missed: Receiver<Event>,
}

/// Active and supported command versions of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// Version currently in effect on all replicas.
    pub log: u32,
    /// Highest version that this binary supports.
    pub program: u32,
}

#[derive(Clone)]
struct EnvelopeState {
    version: u32,
    time: LogTime,
    /// `None` until the first entry with a wall time.
    timeline: Option<WallTimeline>,
    sessions: Sessions,
}

/// Commands that are passed to the state machine in one batch.
#[derive(Default)]
struct CommandBatch {
    /// Index, epoch, log time and data of each command.
    commands: Vec<(u64, u64, LogTime, Bytes)>,
    wall_times: Vec<Option<WallTime>>,
    /// Position in the input batch and session of each command.
    positions: Vec<(usize, Option<Once>)>,
}

impl Applier {
    /// Creates an applier. If `plain` is set, entries are raw commands rather than envelopes.
    pub fn new(machine: Box<dyn StateMachine>, plain: bool) -> Self {
        Self {
            machine,
            envelope_state: (!plain).then(|| EnvelopeState {
                version: 1,
                time: LogTime(0),
                timeline: None,
                sessions: Sessions::default(),
            }),
        }
    }

    /// Returns the command versions. A plain log always has version 1.
    pub fn versions(&self) -> Versions {
        let (log, supported_version) = match &self.envelope_state {
            Some(envelope_state) => (envelope_state.version, self.machine.version()),
            None => (1, 1),
        };
        Versions {
            log,
            program: supported_version,
        }
    }

    /// Raises the command version to `log`. A lower value has no effect.
    fn raise_version(&mut self, log: u32) -> Result<(), ApplyError> {
        let supported_version = self.machine.version();
        if log > supported_version {
            return Err(ApplyError::Version {
                log,
                program: supported_version,
            });
        }
        if let Some(envelope_state) = &mut self.envelope_state {
            envelope_state.version = envelope_state.version.max(log);
        }
        Ok(())
    }

    /// Returns the log time of the last applied entry.
    pub fn time(&self) -> LogTime {
        self.envelope_state
            .as_ref()
            .map_or(LogTime(0), |envelope_state| envelope_state.time)
    }

    /// Returns whether the state machine needs wall times, now or from a later log version on.
    pub fn uses_wall_time(&self) -> bool {
        self.machine.wall_time_version().is_some()
    }

    /// Returns whether new entries must carry a wall time.
    pub fn is_dated(&self) -> bool {
        let first_dated_version = self.machine.wall_time_version();
        first_dated_version
            .is_some_and(|first_dated_version| self.versions().log >= first_dated_version)
    }

    /// See [`WallTimeline::future_ms`].
    pub fn future_ms(&self, wall_ms: u64) -> Option<u64> {
        let envelope_state = self
            .envelope_state
            .as_ref()
            .filter(|_| self.uses_wall_time())?;
        let timeline = envelope_state.timeline.unwrap_or_default();
        timeline.future_ms(envelope_state.time, wall_ms)
    }

    /// See [`StateMachine::set_wall_clock`].
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        self.machine.set_wall_clock(clock);
    }

    /// Returns the number of open sessions.
    pub fn sessions(&self) -> usize {
        self.envelope_state
            .as_ref()
            .map_or(0, |envelope_state| envelope_state.sessions.len())
    }

    /// Applies a batch of committed entries and returns one result per entry, in order.
    ///
    /// # Errors
    ///
    /// After any error, the replica must stop.
    pub fn apply(&mut self, entries: &[Entry<'_>]) -> Result<Vec<Ended>, ApplyError> {
        let mut results = Vec::new();
        // Reserve one result per entry. They are filled in out of order.
        results.resize(entries.len(), Ok(Bytes::new()));

        let mut batch = CommandBatch::default();
        for (position, entry) in entries.iter().enumerate() {
            let Entry { index, epoch, data } = *entry;
            // A plain log has no envelopes, so each entry is a command.
            let Some(envelope_state) = &mut self.envelope_state else {
                batch.push(
                    position,
                    None,
                    None,
                    (index, epoch, LogTime(0), data.clone()),
                );
                continue;
            };
            if data.is_empty() {
                // In a copied log, an empty entry stands for an internal entry of the previous
                // provider.
                continue;
            }

            let envelope =
                Envelope::read(data).map_err(|error| ApplyError::Envelope { index, error })?;
            // The log's time never goes back, even if a new leader's clock is behind.
            envelope_state.time = envelope_state.time.max(envelope.time);
            let command = (index, epoch, envelope_state.time, envelope.data);
            let wall = envelope.wall_ms.map(|leader_ms| {
                let timeline = envelope_state.timeline.get_or_insert_default();
                timeline.advance(
                    envelope_state.time,
                    leader_ms,
                    envelope.kind == Kind::RepairClock,
                )
            });

            match envelope.kind {
                Kind::Command | Kind::RepairClock => batch.push(position, None, wall, command),
                Kind::Open => envelope_state.sessions.open(index),
                Kind::Close(session) => envelope_state.sessions.close(session),
                Kind::Version(version) => {
                    // Earlier commands must be applied with the previous version.
                    self.apply_command_batch(&mut batch, &mut results)?;
                    self.raise_version(version)?;
                }
                Kind::Once(once) => match envelope_state.sessions.begin_command(&once, index) {
                    Ok(CommandStatus::Fresh) => batch.push(position, Some(once), wall, command),
                    Ok(CommandStatus::Answered(response)) => results[position] = Ok(response),
                    // A retry whose first attempt is still in the batch. Apply that to get its
                    // response.
                    Ok(CommandStatus::Pending) => {
                        self.apply_command_batch(&mut batch, &mut results)?;
                        results[position] = self.stored_response(&once, index);
                    }
                    Err(error) => results[position] = Err(error),
                },
            }
        }

        self.apply_command_batch(&mut batch, &mut results)?;
        Ok(results)
    }

    /// Returns the stored response of a duplicate command whose first attempt was in the same
    /// batch.
    fn stored_response(&mut self, once: &Once, index: u64) -> Ended {
        let sessions = self
            .envelope_state
            .as_mut()
            .map(|envelope_state| &mut envelope_state.sessions);
        match sessions.map(|sessions| sessions.begin_command(once, index)) {
            Some(Ok(CommandStatus::Answered(response))) => Ok(response),
            Some(Err(error)) => Err(error),
            // A command in between caused the session to be evicted.
            _ => Err(ProposalError::NoSession(once.session)),
        }
    }

    /// Passes the collected commands to the state machine, and empties the batch. Each response is
    /// stored at its entry's position in `results`, and in its session if it has one.
    fn apply_command_batch(
        &mut self,
        batch: &mut CommandBatch,
        results: &mut [Ended],
    ) -> Result<(), ApplyError> {
        let CommandBatch {
            commands,
            wall_times,
            positions,
        } = std::mem::take(batch);
        let Some(index) = commands.last().map(|command| command.0) else {
            return Ok(());
        };

        let version = self.versions().log;
        let commands: Vec<Command<'_>> = commands
            .iter()
            .map(|(index, epoch, time, data)| Command {
                index: *index,
                epoch: *epoch,
                time: *time,
                version,
                data,
            })
            .collect();

        let mut responses = Vec::with_capacity(commands.len());
        self.machine
            .apply_dated(&commands, &wall_times, &mut responses);
        if responses.len() != commands.len() {
            return Err(ApplyError::Answers {
                index,
                commands: commands.len(),
                answers: responses.len(),
            });
        }

        for ((position, once), response) in positions.into_iter().zip(responses) {
            if let (Some(once), Some(envelope_state)) = (once, &mut self.envelope_state) {
                envelope_state.sessions.record_response(&once, &response);
            }
            results[position] = Ok(response);
        }
        Ok(())
    }

    /// Captures the current state and returns a function that serializes it.
    pub fn snapshot(&mut self) -> SnapshotWriter {
        let envelope_state = self.envelope_state.clone();
        let write_machine = self.machine.snapshot();

        Box::new(move |out: &mut dyn Write| {
            if let Some(envelope_state) = envelope_state {
                let format = envelope_state
                    .timeline
                    .map_or(MAGIC_VERSIONED, |_| MAGIC_DATED);
                out.write_all(&format.to_be_bytes())?;
                out.write_all(&envelope_state.version.to_be_bytes())?;
                out.write_all(&envelope_state.time.0.to_be_bytes())?;
                if let Some(timeline) = envelope_state.timeline {
                    timeline.write(out)?;
                }
                envelope_state.sessions.write(out)?;
            }
            write_machine(out)
        })
    }

    /// See [`StateMachine::oldest_needed`].
    pub fn oldest_needed(&self) -> Option<u64> {
        self.machine.oldest_needed()
    }

    /// See [`StateMachine::required_objects`].
    pub fn required_objects(&self) -> Vec<crate::RequiredObject> {
        self.machine.required_objects()
    }

    /// See [`StateMachine::required_files`].
    pub fn required_files(&self, first_entry: u64) -> Vec<String> {
        self.machine.required_files(first_entry)
    }

    /// See [`StateMachine::first_command`].
    pub fn first_command(&self, epoch: u64, wall_us: u64) -> Option<Bytes> {
        self.machine
            .first_command(epoch, self.versions().log, wall_us)
    }

    /// Replaces the state with a snapshot.
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is unreadable or belongs to another kind of log. The error kind is
    /// [`io::ErrorKind::Unsupported`] if its command version is too new. After an error, the state
    /// may be partially replaced.
    pub fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        if let Some(envelope_state) = &mut self.envelope_state {
            let format = read_u64(snapshot)?;
            let version = match format {
                MAGIC_VERSIONED | MAGIC_DATED => read_u32(snapshot)?,
                MAGIC_UNVERSIONED => 1,
                _ => {
                    let message = "the snapshot has no log time or sessions; it appears to belong to a plain log";
                    return Err(io::Error::new(io::ErrorKind::InvalidData, message));
                }
            };

            envelope_state.time = LogTime(read_u64(snapshot)?);
            envelope_state.timeline = (format == MAGIC_DATED)
                .then(|| WallTimeline::read(snapshot))
                .transpose()?;
            envelope_state.sessions = Sessions::read(snapshot)?;

            let too_new = |error| io::Error::new(io::ErrorKind::Unsupported, error);
            self.raise_version(version).map_err(too_new)?;
        }

        self.machine.restore(snapshot)
    }

    /// Detaches the state machine so that another thread can restore a snapshot. The caller must
    /// not apply entries or take a snapshot until it is returned.
    pub fn lend(&mut self) -> Lent {
        let (missed_sender, missed) = mpsc::channel();
        let placeholder = Placeholder {
            version: self.machine.version(),
            missed_events: missed_sender,
        };
        let placeholder = Self {
            machine: Box::new(placeholder),
            envelope_state: self.envelope_state.clone(),
        };
        let applier = std::mem::replace(self, placeholder);
        Lent { applier, missed }
    }

    /// Reattaches the state machine and delivers the events that it missed.
    pub fn give_back(&mut self, lent: Lent) {
        *self = lent.applier;
        lent.missed.try_iter().for_each(|event| self.event(&event));
    }

    /// Delivers an event to the state machine.
    pub fn event(&mut self, event: &Event) {
        self.machine.event(event);
    }
}

impl Lent {
    /// Replaces the state with a snapshot, like [`Applier::restore`].
    ///
    /// # Errors
    ///
    /// Fails if the snapshot is unreadable or unsupported.
    pub fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.applier.restore(snapshot)
    }
}

impl CommandBatch {
    fn push(
        &mut self,
        position: usize,
        once: Option<Once>,
        wall: Option<WallTime>,
        command: (u64, u64, LogTime, Bytes),
    ) {
        self.positions.push((position, once));
        self.wall_times.push(wall);
        self.commands.push(command);
    }
}
