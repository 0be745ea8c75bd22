//! Between a log and a state machine: opens envelopes, keeps time and sessions.

use std::io::{self, Read, Write};
use std::sync::mpsc::{self, Receiver};

use bytes::Bytes;

use crate::clock::LogTime;
use crate::envelope::{Envelope, EnvelopeError, Kind};
use crate::placeholder::Placeholder;
use crate::session::{CommandStatus, Once, Sessions, read_u32, read_u64};
use crate::wall::{WallClock, WallTime, WallTimeline};
use crate::{Command, Event, ProposalError, SnapshotWriter, StateMachine};

/// The first bytes of a snapshot of a log that is not plain.
const SNAPSHOT: u64 = u64::from_be_bytes(*b"DiwanLg2");
/// The first bytes of a snapshot of a log that has entries with a wall time.
const DATED: u64 = u64::from_be_bytes(*b"DiwanLg3");
/// Those of one from before logs had versions.
const UNVERSIONED: u64 = u64::from_be_bytes(*b"DiwanLg1");

/// A committed entry with a command in it.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// Its place in the log.
    pub index: u64,
    /// The leadership in which it was proposed.
    pub epoch: u64,
    /// What stands there.
    pub data: &'a Bytes,
}

/// Why the replica must stop: going on would make it another one than the others are.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ApplyError {
    /// An entry cannot be read.
    #[error("entry {index} cannot be read: {error}")]
    Envelope {
        /// The entry.
        index: u64,
        /// What is wrong with it.
        error: EnvelopeError,
    },
    /// The log's commands are of a version that is too new.
    #[error(
        "the log's commands are of version {log}, this program carries out version {program} at most: start one that knows version {log}"
    )]
    Version {
        /// The log's version.
        log: u32,
        /// The program's.
        program: u32,
    },
    /// The state machine did not answer each command.
    #[error("the state machine gave {answers} answers to {commands} commands up to entry {index}")]
    Answers {
        /// The last entry.
        index: u64,
        /// How many commands it was given.
        commands: usize,
        /// How many answers it gave.
        answers: usize,
    },
}

/// How an entry ended for the one who proposed it.
pub type Ended = Result<Bytes, ProposalError>;

/// A state machine on its log.
pub struct Applier {
    machine: Box<dyn StateMachine>,
    /// None: the log is plain.
    stamped: Option<Stamped>,
}

/// A state machine that is away from its log, and what happened there meanwhile.
pub struct Lent {
    applier: Applier,
    missed: Receiver<Event>,
}

/// The versions of a log's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    /// What they mean now, on all replicas.
    pub log: u32,
    /// The newest that this program carries out.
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

/// Commands that go to the state machine together.
#[derive(Default)]
struct Run {
    /// Index, epoch, time, command.
    commands: Vec<(u64, u64, LogTime, Bytes)>,
    wall_times: Vec<Option<WallTime>>,
    /// The places of their entries in the batch, and their sessions.
    places: Vec<(usize, Option<Once>)>,
}

impl Applier {
    /// A state machine on a log whose entries are envelopes, or are commands as they are if it is `plain`.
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

    /// The versions of the commands; a plain log's are always of the first.
    pub fn versions(&self) -> Versions {
        let (log, program) = match &self.stamped {
            Some(stamped) => (stamped.version, self.machine.version()),
            None => (1, 1),
        };
        Versions { log, program }
    }

    /// From here on commands are of version `log`, if it is a newer one.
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

    /// The time of the state.
    pub fn time(&self) -> LogTime {
        self.stamped
            .as_ref()
            .map_or(LogTime(0), |stamped| stamped.time)
    }

    /// Whether the state machine needs wall times, now or from a later log version on.
    pub fn uses_wall_time(&self) -> bool {
        self.machine.wall_time_version().is_some()
    }

    /// Whether new entries must carry a wall time.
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

    /// Open sessions.
    pub fn sessions(&self) -> usize {
        self.stamped
            .as_ref()
            .map_or(0, |stamped| stamped.sessions.len())
    }

    /// Applies entries that were committed together; one outcome for each, in order.
    /// # Errors
    /// The replica must stop.
    pub fn apply(&mut self, entries: &[Entry<'_>]) -> Result<Vec<Ended>, ApplyError> {
        let mut ended = Vec::new();
        // A place for each; all are filled in the end.
        ended.resize(entries.len(), Ok(Bytes::new()));
        let mut run = Run::default();
        for (place, entry) in entries.iter().enumerate() {
            let Entry { index, epoch, data } = *entry;
            let Some(stamped) = &mut self.stamped else {
                run.push(place, None, None, (index, epoch, LogTime(0), data.clone()));
                continue;
            };
            if data.is_empty() {
                // Of a log that moved here: an entry that its provider kept for itself.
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
                    // What stands before it is of the version before.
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

    /// The answer of a command that was carried out in the same batch.
    fn answered(&mut self, once: &Once, index: u64) -> Ended {
        let sessions = self.stamped.as_mut().map(|stamped| &mut stamped.sessions);
        match sessions.map(|sessions| sessions.begin(once, index)) {
            Some(Ok(CommandStatus::Answered(answer))) => Ok(answer),
            Some(Err(error)) => Err(error),
            // Its session was given up by what came between.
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

    /// Freezes the state as it is.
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

    /// See [`StateMachine::first_command`].
    pub fn first_command(&self, epoch: u64, wall_us: u64) -> Option<Bytes> {
        self.machine
            .first_command(epoch, self.versions().log, wall_us)
    }

    /// Replaces the state by what a snapshot holds.
    /// # Errors
    /// The snapshot is not one of this kind of log, or cannot be read; it is [`io::ErrorKind::Unsupported`] if its commands are
    /// of a version that is too new. The state may be half replaced.
    pub fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        if let Some(stamped) = &mut self.stamped {
            let format = read_u64(snapshot)?;
            let version = match format {
                SNAPSHOT | DATED => read_u32(snapshot)?,
                UNVERSIONED => 1,
                _ => {
                    let what = "this snapshot has no time and no sessions: it is of a plain log";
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

    /// Lets the state machine go, to restore a snapshot on another thread. Nothing may be applied until it is back, and no
    /// snapshot be taken.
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

    /// The state machine is back, and told what happened.
    pub fn give_back(&mut self, lent: Lent) {
        *self = lent.applier;
        lent.missed.try_iter().for_each(|event| self.event(&event));
    }

    /// Tells the state machine what happened.
    pub fn event(&mut self, event: &Event) {
        self.machine.event(event);
    }
}

impl Lent {
    /// See [`Applier::restore`].
    /// # Errors
    /// Those of that.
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
