//! Tests that replicas reach the same state regardless of batching and snapshot restores, that each
//! session command is applied once, and that log time never jumps.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_log::provider::{
    Applier, ApplyError, Entry, Envelope, EnvelopeError, Kind, LeaderClock,
};
use diwan_storage_log::{
    Command, LogTime, Once, ProposalError, Sequences, SessionId, SnapshotWriter, StateMachine,
};
use parking_lot::Mutex;
use proptest::prelude::*;

/// State machine that records every command with its time and responds with the number of commands
/// so far.
#[derive(Clone, Default)]
struct RecordingMachine(Arc<Mutex<Vec<(u64, Bytes)>>>);

impl RecordingMachine {
    fn commands(&self) -> Vec<(u64, Bytes)> {
        self.0.lock().clone()
    }
}

impl StateMachine for RecordingMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        let mut commands = self.0.lock();
        commands.push((command.time.0, command.data.clone()));
        commands.len().to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let commands = self.commands();
        Box::new(move |out: &mut dyn Write| {
            commands.iter().try_for_each(|(time, data)| {
                out.write_all(&time.to_be_bytes())?;
                out.write_all(&[data.len() as u8])?;
                out.write_all(data)
            })
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;

        let mut commands = Vec::new();
        let mut rest = bytes.as_slice();
        while let Some((head, after)) = rest.split_first_chunk::<9>() {
            let (data, after) = after.split_at(head[8].into());
            let time = u64::from_be_bytes(head[..8].try_into().unwrap());
            commands.push((time, Bytes::copy_from_slice(data)));
            rest = after;
        }

        *self.0.lock() = commands;
        Ok(())
    }
}

struct Replica {
    recorder: RecordingMachine,
    applier: Applier,
}

impl Replica {
    fn new() -> Self {
        let recorder = RecordingMachine::default();
        let applier = Applier::new(Box::new(recorder.clone()), false);
        Self { recorder, applier }
    }

    fn apply(
        &mut self,
        log: &[Bytes],
        first_offset: usize,
    ) -> Result<Vec<Result<Bytes, ProposalError>>, ApplyError> {
        let entries = log.iter().zip(first_offset as u64 + 1..);
        let entries: Vec<_> = entries
            .map(|(data, index)| Entry {
                index,
                epoch: 1,
                data,
            })
            .collect();
        self.applier.apply(&entries)
    }

    fn snapshot(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.applier.snapshot()(&mut bytes).unwrap();
        bytes
    }

    fn from_snapshot(snapshot: &[u8]) -> Self {
        let mut replica = Self::new();
        replica.applier.restore(&mut &snapshot[..]).unwrap();
        replica
    }
}

/// Generates logs with several sessions whose clients retry repeatedly, and with leaders whose
/// clocks disagree.
fn any_log() -> impl Strategy<Value = Vec<Bytes>> {
    let step = (0..10u8, 0..4usize, 0..5_000u64, -1_000_000i64..1_000_000);
    prop::collection::vec(step, 1..200).prop_map(|steps| {
        let mut log = Vec::new();
        // Each client has its sequence numbers, and a list of those that are not settled yet.
        let mut sessions: Vec<(Sequences, Vec<u64>)> = Vec::new();
        let mut clock = LeaderClock::begin(LogTime(0), 0);
        let mut monotonic = 0;
        let mut offset = 0;

        for (action, client, wait, skew) in steps {
            monotonic += wait;
            let stamp = |clock: &mut LeaderClock, offset: i64| {
                clock
                    .stamp(monotonic, (2_000_000 + monotonic as i64 + offset) as u64)
                    .time
            };
            let mut append =
                |stamp, kind, data: &str| log.push(Envelope::write(stamp, kind, data.as_bytes()));
            let session_count = sessions.len();

            match (action, sessions.get_mut(client)) {
                (0, _) => {
                    // A new leader takes over, possibly with a stale log time.
                    clock =
                        LeaderClock::begin(LogTime(1_000_000 + skew as u64 % 1_000_000), monotonic);
                    offset = skew;
                }
                // Rarely, a client closes its session.
                (1, Some((sequences, _))) if skew > 900_000 => {
                    let session = sequences.again(0).session;
                    append(stamp(&mut clock, offset), Kind::Close(session), "");
                }
                // A client sends a new command.
                (1..=3, Some((sequences, unsettled))) => {
                    let once = sequences.begin();
                    unsettled.push(once.sequence);
                    append(
                        stamp(&mut clock, offset),
                        Kind::Once(once),
                        &format!("{client}/{}", once.sequence),
                    );
                }
                // It retries an unsettled command.
                (4..=6, Some((sequences, unsettled))) if !unsettled.is_empty() => {
                    let sequence = unsettled[wait as usize % unsettled.len()];
                    let once = sequences.again(sequence);
                    append(
                        stamp(&mut clock, offset),
                        Kind::Once(once),
                        &format!("{client}/{sequence}"),
                    );
                }
                // It settles its oldest command.
                (7, Some((sequences, unsettled))) if !unsettled.is_empty() => {
                    sequences.settle(unsettled.remove(0));
                }
                // A new client opens a session, whose ID is the entry's index.
                (8, _) if session_count < 4 => {
                    append(stamp(&mut clock, offset), Kind::Open, "");
                    let session = SessionId(log.len() as u64);
                    sessions.push((Sequences::new(session), Vec::new()));
                }
                _ => append(stamp(&mut clock, offset), Kind::Command, "plain"),
            }
        }

        log
    })
}

proptest! {
    #[test]
    fn state_is_independent_of_batching_and_snapshot_restores(
        log in any_log(), cuts in prop::collection::vec((1..20usize, any::<bool>()), 1..60)
    ) {
        // The reference applies one entry at a time.
        let mut reference = Replica::new();
        let mut responses = Vec::new();
        for (position, entry) in log.iter().enumerate() {
            responses.extend(reference.apply(std::slice::from_ref(entry), position).unwrap());
        }

        // The other replica applies batches, and sometimes restarts from its own snapshot.
        let mut batched = Replica::new();
        let mut start = 0;
        for (length, restart) in cuts.iter().cycle().copied() {
            let end = log.len().min(start + length);
            prop_assert_eq!(&batched.apply(&log[start..end], start).unwrap()[..], &responses[start..end]);
            start = end;
            if restart {
                batched = Replica::from_snapshot(&batched.snapshot());
            }
            if start == log.len() {
                break;
            }
        }
        prop_assert_eq!(reference.snapshot(), batched.snapshot());
        prop_assert_eq!(reference.recorder.commands(), batched.recorder.commands());

        // Each session command was applied once.
        let applied = reference.recorder.commands();
        let mut session_commands: Vec<_> = applied.iter().filter(|(_, data)| data != "plain").collect();
        let count = session_commands.len();
        session_commands.sort_unstable_by_key(|(_, data)| data.clone());
        session_commands.dedup_by_key(|(_, data)| data.clone());
        prop_assert_eq!(session_commands.len(), count, "a command was applied twice");

        // All of its attempts got the same response, which is its position, or an error.
        for (entry, response) in log.iter().zip(&responses) {
            let envelope = Envelope::read(entry).unwrap();
            if let (Kind::Once(_), Ok(response)) = (envelope.kind, response) {
                let position: usize = std::str::from_utf8(response).unwrap().parse().unwrap();
                prop_assert_eq!(&applied[position - 1].1, &envelope.data);
            }
        }
        prop_assert!(applied.is_sorted_by_key(|(time, _)| *time), "time went back");
    }
}

fn once_kind(session: u64, sequence: u64, settled: u64) -> Kind {
    Kind::Once(Once {
        session: SessionId(session),
        sequence,
        settled,
    })
}

fn envelope_of(kind: Kind) -> Bytes {
    Envelope::write(LogTime(7), kind, b"x")
}

#[test]
fn settled_or_sessionless_commands_are_rejected_and_not_applied() {
    let mut replica = Replica::new();
    let log = [
        envelope_of(Kind::Open),
        envelope_of(once_kind(1, 0, 0)),
        envelope_of(once_kind(1, 1, 1)),
        envelope_of(once_kind(1, 0, 0)),
        envelope_of(once_kind(9, 0, 0)),
        envelope_of(Kind::Close(SessionId(1))),
        envelope_of(once_kind(1, 2, 1)),
    ];

    let results = replica.apply(&log, 0).unwrap();
    assert_eq!(results[1], Ok("1".into()));
    assert_eq!(results[2], Ok("2".into()));
    assert_eq!(results[3], Err(ProposalError::Settled { sequence: 0 }));
    assert_eq!(results[4], Err(ProposalError::NoSession(SessionId(9))));
    assert_eq!(results[6], Err(ProposalError::NoSession(SessionId(1))));
    assert_eq!(replica.recorder.commands().len(), 2);
    assert_eq!(replica.applier.sessions(), 0);
}

#[test]
fn session_with_too_many_unsettled_responses_waits_for_settlement() {
    let mut replica = Replica::new();
    let mut log = vec![envelope_of(Kind::Open)];
    log.extend((0..=1024).map(|sequence| envelope_of(once_kind(1, sequence, 0))));
    log.push(envelope_of(once_kind(1, 1024, 1)));
    let results = replica.apply(&log, 0).unwrap();
    assert_eq!(results[1024], Ok("1024".into()));
    assert_eq!(results[1025], Err(ProposalError::Unsettled));
    assert_eq!(results[1026], Ok("1025".into()));
}

#[test]
fn least_recently_used_session_is_evicted() {
    let mut replica = Replica::new();
    let mut log: Vec<_> = (0..65_536).map(|_| envelope_of(Kind::Open)).collect();
    log.extend([
        envelope_of(once_kind(1, 0, 0)),
        envelope_of(Kind::Open),
        envelope_of(once_kind(2, 0, 0)),
        envelope_of(once_kind(1, 1, 0)),
    ]);

    let results = replica.apply(&log, 0).unwrap();
    assert_eq!(replica.applier.sessions(), 65_536);
    assert_eq!(results[65_538], Err(ProposalError::NoSession(SessionId(2))));
    assert_eq!(results[65_539], Ok("2".into()));

    let restored = Replica::from_snapshot(&replica.snapshot());
    assert_eq!(restored.applier.sessions(), 65_536);
}

#[test]
fn unsupported_envelope_version_stops_the_replica() {
    let mut replica = Replica::new();
    let error = replica
        .apply(&[Bytes::from_static(b"\x03\0")], 4)
        .unwrap_err();
    let expected = ApplyError::Envelope {
        index: 5,
        error: EnvelopeError::Version(3),
    };
    assert_eq!(error, expected);
}

/// State machine that supports commands up to a given version and responds with each command's
/// version.
struct VersionedMachine(u32);

impl StateMachine for VersionedMachine {
    fn version(&self) -> u32 {
        self.0
    }

    fn apply(&mut self, command: Command<'_>) -> Bytes {
        command.version.to_string().into()
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        Box::new(|_| Ok(()))
    }

    fn restore(&mut self, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn log_version_only_rises_and_stops_an_older_binary() {
    let applier_for = |version| Applier::new(Box::new(VersionedMachine(version)), false);

    let apply = |applier: &mut Applier, kinds: &[Kind]| -> Result<Vec<Bytes>, ApplyError> {
        let log: Vec<Bytes> = kinds.iter().copied().map(envelope_of).collect();
        let entries = (1..).zip(&log).map(|(index, data)| Entry {
            index,
            epoch: 1,
            data,
        });
        let results = applier.apply(&entries.collect::<Vec<_>>())?;
        Ok(results.into_iter().map(Result::unwrap).collect())
    };

    // The machine responds to a command with the log's version. The attempt to lower it is ignored.
    let raised = [
        Kind::Command,
        Kind::Version(3),
        Kind::Command,
        Kind::Version(2),
        Kind::Command,
    ];
    let mut newest = applier_for(4);
    let responses = apply(&mut newest, &raised).unwrap();
    assert_eq!(responses, ["1", "", "3", "", "3"]);

    // A snapshot carries the version.
    let mut snapshot = Vec::new();
    newest.snapshot()(&mut snapshot).unwrap();
    let mut other = applier_for(3);
    other.restore(&mut &snapshot[..]).unwrap();
    assert_eq!(apply(&mut other, &[Kind::Command]).unwrap(), ["3"]);

    // A binary that supports only version 2 rejects both the log and the snapshot.
    let mut old = applier_for(2);
    let too_new = ApplyError::Version { log: 3, program: 2 };
    assert_eq!(apply(&mut old, &raised).unwrap_err(), too_new);
    let error = applier_for(2).restore(&mut &snapshot[..]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::Unsupported);
    assert_eq!(error.to_string(), too_new.to_string());

    // A snapshot with the older header, which has no version, means version 1.
    let unversioned = [b"DiwanLg1", &snapshot[12..]].concat();
    other = applier_for(3);
    other.restore(&mut &unversioned[..]).unwrap();
    assert_eq!(apply(&mut other, &[Kind::Command]).unwrap(), ["1"]);
}

#[test]
fn truncated_or_foreign_snapshots_are_rejected() {
    let mut replica = Replica::new();
    replica
        .apply(
            &[envelope_of(Kind::Open), envelope_of(once_kind(1, 0, 0))],
            0,
        )
        .unwrap();
    let snapshot = replica.snapshot();

    for length in 0..snapshot.len() - 10 {
        let mut other = Replica::new();
        assert!(other.applier.restore(&mut &snapshot[..length]).is_err());
    }

    let mut plain = Applier::new(Box::new(RecordingMachine::default()), true);
    let mut bytes = Vec::new();
    plain.snapshot()(&mut bytes).unwrap();
    let error = replica.applier.restore(&mut &[1u8; 40][..]).unwrap_err();
    assert!(error.to_string().contains("plain"), "{error}");
}

#[test]
fn plain_log_passes_commands_through_unchanged() {
    let recorder = RecordingMachine::default();
    let mut applier = Applier::new(Box::new(recorder.clone()), true);
    let data = Bytes::from_static(b"\x09raw");
    let entry = Entry {
        index: 1,
        epoch: 1,
        data: &data,
    };
    assert_eq!(applier.apply(&[entry]).unwrap(), [Ok("1".into())]);
    assert_eq!(recorder.commands(), [(0, data)]);
}
