//! The state machine of the key-value store: applying commands, snapshots, restores and events.

use std::hash::BuildHasher as _;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use diwan::raft::log::{
    Command, Event, SnapshotWriter, StateMachine, Table, next_file, write_file,
};
use parking_lot::{Mutex, MutexGuard};

/// A shared handle to the map. The node's thread uses it for commands and reads, and another thread
/// for digests.
#[derive(Clone)]
pub struct SharedMap(Arc<Mutex<Map>>);

type Map = Table<Arc<[u8]>, Arc<[u8]>>;

impl Default for SharedMap {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(empty_map())))
    }
}

/// Creates an empty map. Clients choose the keys, so the hash seed is random to prevent collision
/// attacks.
fn empty_map() -> Map {
    Table::new(std::hash::RandomState::new().hash_one(()))
}

impl SharedMap {
    /// Locks the map.
    pub fn map(&self) -> MutexGuard<'_, Map> {
        self.0.lock()
    }

    /// Returns a frozen copy of the map, for slow readers.
    pub fn freeze(&self) -> Self {
        Self(Arc::new(Mutex::new(self.map().clone())))
    }

    /// Returns the number of entries and the SHA-256 of all entries in key order.
    pub fn digest(&self) -> (usize, String) {
        let map = self.map().clone();
        let mut entries: Vec<_> = map.iter().collect();
        // Compare bytes as signed values, as Java does.
        entries.sort_by(|(a, _), (b, _)| {
            a.iter()
                .map(|byte| *byte as i8)
                .cmp(b.iter().map(|byte| *byte as i8))
        });

        let mut sha = ring::digest::Context::new(&ring::digest::SHA256);
        for (key, value) in &entries {
            for part in [key, value] {
                sha.update(&(part.len() as u32).to_be_bytes());
                sha.update(part);
            }
        }

        let hex = sha
            .finish()
            .as_ref()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        (entries.len(), hex)
    }
}

/// A replica of the map.
pub struct KvStateMachine {
    shared: SharedMap,
}

impl KvStateMachine {
    /// Creates a replica that stores its data in `shared`.
    pub fn new(shared: SharedMap) -> Self {
        Self { shared }
    }

    fn replace_map(&self, map: Map) {
        println!("SNAPSHOT loaded entries={}", map.len());
        *self.shared.map() = map;
    }
}

/// The response to a put: status 0 and no payload.
const DONE: Bytes = Bytes::from_static(&[0]);
const MALFORMED: Bytes = Bytes::from_static(b"\x03not a command");

/// Parses a command with the layout `u8 operation, u32 key length, key, value`.
pub fn parse_command(command: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&operation, rest) = command.split_first()?;
    let (key_length, rest) = rest.split_first_chunk()?;
    let (key, value) = rest.split_at_checked(u32::from_be_bytes(*key_length) as usize)?;
    Some((operation, key, value))
}

impl StateMachine for KvStateMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        match parse_command(command.data) {
            Some((1, key, value)) => {
                let mut map = self.shared.map();
                match map.get_mut(key) {
                    Some(stored) => *stored = value.into(),
                    None => drop(map.insert(key.into(), value.into())),
                }
                DONE
            }
            _ => MALFORMED,
        }
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let frozen = self.shared.map().clone();
        Box::new(move |out: &mut dyn Write| {
            frozen
                .iter()
                .try_for_each(|(key, value)| write_entry(out, key, value))
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut map = empty_map();
        read_entries(snapshot, &mut map)?;
        self.replace_map(map);
        Ok(())
    }

    fn event(&mut self, event: &Event) {
        match event {
            Event::StartLeading { epoch } => println!("ROLE leader term={epoch}"),
            Event::StopLeading { .. } => println!("ROLE none was=leader"),
            Event::Following { leader, epoch } => {
                println!("ROLE follower leader={leader} term={epoch}")
            }
            Event::NoLeader => println!("ROLE none"),
            Event::Members { voters, learners } => {
                let learners = learners.iter().map(|learner| format!("{learner}/learner"));
                println!(
                    "PEERS {}",
                    voters
                        .iter()
                        .cloned()
                        .chain(learners)
                        .collect::<Vec<_>>()
                        .join(",")
                );
            }
            Event::Failed { why } => println!("ERROR {why}"),
            Event::Restored { .. } => {}
        }
    }
}

/// A replica whose snapshot has two files. The parity of a key's last byte selects the file.
pub struct TwoFileStateMachine(pub KvStateMachine);

impl StateMachine for TwoFileStateMachine {
    fn apply(&mut self, command: Command<'_>) -> Bytes {
        self.0.apply(command)
    }

    fn snapshot(&mut self) -> SnapshotWriter {
        let frozen = self.0.shared.map().clone();
        Box::new(move |out: &mut dyn Write| {
            for (name, remainder) in [("even", 0), ("odd", 1)] {
                let mut file = Vec::new();
                let last = |key: &[u8]| key.last().copied().unwrap_or_default();
                for (key, value) in frozen.iter().filter(|(key, _)| last(key) % 2 == remainder) {
                    write_entry(&mut file, key, value)?;
                }
                write_file(out, name, file.len() as u64, &mut &file[..])?;
            }
            Ok(())
        })
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut map = empty_map();
        while let Some((_, bytes)) = next_file(snapshot)? {
            read_entries(&mut snapshot.take(bytes), &mut map)?;
        }
        self.0.replace_map(map);
        Ok(())
    }

    fn event(&mut self, event: &Event) {
        self.0.event(event);
    }
}

fn write_entry(out: &mut dyn Write, key: &[u8], value: &[u8]) -> io::Result<()> {
    for part in [key, value] {
        out.write_all(&(part.len() as u32).to_be_bytes())?;
        out.write_all(part)?;
    }
    Ok(())
}

fn read_entries(input: &mut dyn Read, map: &mut Map) -> io::Result<()> {
    while let Some(key) = read_part(input)? {
        let value = read_part(input)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        map.insert(key, value);
    }
    Ok(())
}

fn read_part(input: &mut dyn Read) -> io::Result<Option<Arc<[u8]>>> {
    let mut length = [0; 4];
    let mut filled = 0;
    while filled < 4 {
        match input.read(&mut length[filled..])? {
            0 if filled == 0 => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            bytes => filled += bytes,
        }
    }

    let length = u64::from(u32::from_be_bytes(length));
    let mut part = Vec::new();
    if input.take(length).read_to_end(&mut part)? as u64 != length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(part.into()))
}
