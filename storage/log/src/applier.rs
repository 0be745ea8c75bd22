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
const SNAPSHOT: u64 = u64::from_be_bytes(*b"DiwanLg2");
/// Magic number of a snapshot of a log whose entries carry a wall time.
const DATED: u64 = u64::from_be_bytes(*b"DiwanLg3");
/// Magic number of a snapshot written before logs had command versions.
const UNVERSIONED: u64 = u64::from_be_bytes(*b"DiwanLg1");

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
    stamped: Option<Stamped>,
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
struct Stamped {
    version: u32,
    time: LogTime,
    /// `None` until the first entry with a wall time.
    timeline: Option<WallTimeline>,
    sessions: Sessions,
}

/// Commands that are passed to the state machine in one batch.
#[derive(Default)]
struct Run {
    /// Index, epoch, log time and data of each command.
    commands: Vec<(u64, u64, LogTime, Bytes)>,
    wall_times: Vec<Option<WallTime>>,
    /// Position in the input batch and session of each command.
    places: Vec<(usize, Option<Once>)>,
}

impl Applier {
    /// Creates an applier. If `plain` is set, entries are raw commands rather than envelopes.
    pub fn new(machine: Box<dyn StateMachine>, plain: bool) -> Self {
        Self {
            machine,
            stamped: (!plain).then(|| Stamped {
                version: 1,
                time: LogTime(0),
                timeline: None,
                sessions: Sessions::default(),
            }),
        }
    }

    /// Returns the command versions. A plain log always has version 1.
    pub fn versions(&self) -> Versions {
        let (log, program) = match &self.stamped {
            Some(stamped) => (stamped.version, self.machine.version()),
            None => (1, 1),
        };
        Versions { log, program }
    }

    /// Raises the command version to `log`. A lower value has no effect.
    fn raise(&mut self, log: u32) -> Result<(), ApplyError> {
        let program = self.machine.version();
        if log > program {
            return Err(ApplyError::Version { log, program });
        }
        if let Some(stamped) = &mut self.stamped {
            stamped.version = stamped.version.max(log);
        }
        Ok(())
    }

    /// Returns the log time of the last applied entry.
    pub fn time(&self) -> LogTime {
        self.stamped
            .as_ref()
            .map_or(LogTime(0), |stamped| stamped.time)
    }

    /// Returns whether the state machine needs wall times, now or from a later log version on.
    pub fn uses_wall_time(&self) -> bool {
        self.machine.wall_time_version().is_some()
    }

    /// Returns whether new entries must carry a wall time.
    pub fn is_dated(&self) -> bool {
        let since = self.machine.wall_time_version();
        since.is_some_and(|since| self.versions().log >= since)
    }

    /// See [`WallTimeline::future_ms`].
    pub fn future_ms(&self, wall_ms: u64) -> Option<u64> {
        let stamped = self.stamped.as_ref().filter(|_| self.uses_wall_time())?;
        let timeline = stamped.timeline.unwrap_or_default();
        timeline.future_ms(stamped.time, wall_ms)
    }

    /// See [`StateMachine::set_wall_clock`].
    pub fn set_wall_clock(&mut self, clock: WallClock) {
        self.machine.set_wall_clock(clock);
    }

    /// Returns the number of open sessions.
    pub fn sessions(&self) -> usize {
        self.stamped
            .as_ref()
            .map_or(0, |stamped| stamped.sessions.len())
    }

    /// Applies a batch of committed entries and returns one result per entry, in order.
    ///
    /// # Errors
    ///
    /// After any error, the replica must stop.
    pub fn apply(&mut self, entries: &[Entry<'_>]) -> Result<Vec<Ended>, ApplyError> {
        let mut ended = Vec::new();
        // Reserve one result per entry. They are filled in out of order.
        ended.resize(entries.len(), Ok(Bytes::new()));
        let mut run = Run::default();
        for (place, entry) in entries.iter().enumerate() {
            let Entry { index, epoch, data } = *entry;
            let Some(stamped) = &mut self.stamped else {
                run.push(place, None, None, (index, epoch, LogTime(0), data.clone()));
                continue;
            };
            if data.is_empty() {
                // In a copied log, an empty entry stands for an internal entry of the previous
                // provider.
                continue;
            }
            let envelope =
                Envelope::read(data).map_err(|error| ApplyError::Envelope { index, error })?;
            stamped.time = stamped.time.max(envelope.time);
            let command = (index, epoch, stamped.time, envelope.data);
            let wall = envelope.wall_ms.map(|leader_ms| {
                let timeline = stamped.timeline.get_or_insert_default();
                timeline.advance(stamped.time, leader_ms, envelope.kind == Kind::RepairClock)
            });
            match envelope.kind {
                Kind::Command | Kind::RepairClock => run.push(place, None, wall, command),
                Kind::Open => stamped.sessions.open(index),
                Kind::Close(session) => stamped.sessions.close(session),
                Kind::Version(version) => {
                    // Earlier commands must be applied with the previous version.
                    self.carry_out(&mut run, &mut ended)?;
                    self.raise(version)?;
                }
                Kind::Once(once) => match stamped.sessions.begin(&once, index) {
                    Ok(CommandStatus::Fresh) => run.push(place, Some(once), wall, command),
                    Ok(CommandStatus::Answered(answer)) => ended[place] = Ok(answer),
                    Ok(CommandStatus::Pending) => {
                        self.carry_out(&mut run, &mut ended)?;
                        ended[place] = self.answered(&once, index);
                    }
                    Err(error) => ended[place] = Err(error),
                },
            }
        }
        self.carry_out(&mut run, &mut ended)?;
        Ok(ended)
    }

    /// Returns the stored response of a duplicate command whose first attempt was in the same
    /// batch.
    fn answered(&mut self, once: &Once, index: u64) -> Ended {
        let sessions = self.stamped.as_mut().map(|stamped| &mut stamped.sessions);
        match sessions.map(|sessions| sessions.begin(once, index)) {
            Some(Ok(CommandStatus::Answered(answer))) => Ok(answer),
            Some(Err(error)) => Err(error),
            // A command in between caused the session to be evicted.
            _ => Err(ProposalError::NoSession(once.session)),
        }
    }

    fn carry_out(&mut self, run: &mut Run, ended: &mut [Ended]) -> Result<(), ApplyError> {
        let Run {
            commands,
            wall_times,
            places,
        } = std::mem::take(run);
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
        let mut answers = Vec::with_capacity(commands.len());
        self.machine
            .apply_dated(&commands, &wall_times, &mut answers);
        if answers.len() != commands.len() {
            return Err(ApplyError::Answers {
                index,
                commands: commands.len(),
                answers: answers.len(),
            });
        }
        for ((place, once), answer) in places.into_iter().zip(answers) {
            if let (Some(once), Some(stamped)) = (once, &mut self.stamped) {
                stamped.sessions.end(&once, &answer);
            }
            ended[place] = Ok(answer);
        }
        Ok(())
    }

    /// Captures the current state and returns a function that serializes it.
    pub fn snapshot(&mut self) -> SnapshotWriter {
        let stamped = self.stamped.clone();
        let machine = self.machine.snapshot();
        Box::new(move |out: &mut dyn Write| {
            if let Some(stamped) = stamped {
                let format = stamped.timeline.map_or(SNAPSHOT, |_| DATED);
                out.write_all(&format.to_be_bytes())?;
                out.write_all(&stamped.version.to_be_bytes())?;
                out.write_all(&stamped.time.0.to_be_bytes())?;
                if let Some(timeline) = stamped.timeline {
                    timeline.write(out)?;
                }
                stamped.sessions.write(out)?;
            }
            machine(out)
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
        if let Some(stamped) = &mut self.stamped {
            let format = read_u64(snapshot)?;
            let version = match format {
                SNAPSHOT | DATED => read_u32(snapshot)?,
                UNVERSIONED => 1,
                _ => {
                    let what = "the snapshot has no log time or sessions; it appears to belong to a plain log";
                    return Err(io::Error::new(io::ErrorKind::InvalidData, what));
                }
            };
            stamped.time = LogTime(read_u64(snapshot)?);
            stamped.timeline = (format == DATED)
                .then(|| WallTimeline::read(snapshot))
                .transpose()?;
            stamped.sessions = Sessions::read(snapshot)?;
            let too_new = |error| io::Error::new(io::ErrorKind::Unsupported, error);
            self.raise(version).map_err(too_new)?;
        }
        self.machine.restore(snapshot)
    }

    /// Detaches the state machine so that another thread can restore a snapshot. The caller must
    /// not apply entries or take a snapshot until it is returned.
    pub fn lend(&mut self) -> Lent {
        let (tell, missed) = mpsc::channel();
        let stand_in = Placeholder {
            version: self.machine.version(),
            missed: tell,
        };
        let stand_in = Self {
            machine: Box::new(stand_in),
            stamped: self.stamped.clone(),
        };
        let applier = std::mem::replace(self, stand_in);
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

impl Run {
    fn push(
        &mut self,
        place: usize,
        once: Option<Once>,
        wall: Option<WallTime>,
        command: (u64, u64, LogTime, Bytes),
    ) {
        self.places.push((place, once));
        self.wall_times.push(wall);
        self.commands.push(command);
    }
}
