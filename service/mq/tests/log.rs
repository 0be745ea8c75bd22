//! A single-replica test log. Every command is encoded and decoded, and the state can be
//! round-tripped through a snapshot.

use std::sync::Arc;

use bytes::Bytes;
use diwan_service_mq::segment::Access;
use diwan_service_mq::state::{
    Broker, Command, CommandResult, DeduplicationKey, Delivery, DeliveryTime, EncodedMessages,
    Event, IndexRecord, MessageLocation, Name, NewMessage, Position, Receipt, StoredLocation,
    StoredMessage, Topic, TopicConfig, VERSION, checksum, retry_topic,
};
use diwan_storage_log::{Command as Entry, LogTime, StateMachine, WallTime};
use diwan_storage_service_host::{Service as _, Signal, Signals, State};
use diwan_wire_rocketmq::sys_flag;

use crate::segments::TestSegmentStore;

pub struct TestLog {
    pub state: State<Broker>,
    machine: Box<dyn StateMachine>,
    signals: Signals<Broker>,
    pub entries: Vec<Bytes>,
    /// The log time of each entry, in milliseconds.
    pub times: Vec<u64>,
    pub segments: TestSegmentStore,
    pub now_ms: u64,
    pub version: u32,
    pub epoch: u64,
    /// Offset of the wall clock from the log's time, in milliseconds. With `None`, entries carry no
    /// wall time.
    pub wall_offset_ms: Option<u64>,
}

impl Default for TestLog {
    fn default() -> Self {
        Self::at_version(VERSION)
    }
}

impl TestLog {
    pub fn at_version(version: u32) -> Self {
        let (state, signals) = State::new(Broker::default(), None);
        let mut log = Self {
            machine: state.machine(),
            state,
            signals,
            entries: Vec::new(),
            times: Vec::new(),
            segments: TestSegmentStore::default(),
            version,
            epoch: 1,
            wall_offset_ms: None,
            now_ms: 1_800_000_000_000,
        };

        log.apply(Command::Topic(TopicConfig::new("t", 2)));
        log
    }

    pub fn apply(&mut self, command: Command) -> CommandResult {
        self.apply_all(&[command]).remove(0)
    }

    /// Applies commands as one entry, and then deletes the entries that are no longer needed.
    pub fn apply_all(&mut self, commands: &[Command]) -> Vec<CommandResult> {
        let entry = Broker::encode(commands);
        self.entries.push(entry.clone());
        self.times.push(self.now_ms);

        let command = Entry {
            index: self.entries.len() as u64,
            epoch: self.epoch,
            time: LogTime(self.now_ms * 1_000),
            version: self.version,
            data: &entry,
        };
        let wall = self.wall_offset_ms.map(|offset_ms| WallTime {
            ms: self.now_ms + offset_ms,
            leader_ms: self.now_ms + offset_ms,
            is_repair: false,
        });

        let mut results = Vec::new();
        self.machine.apply_dated(&[command], &[wall], &mut results);

        if self.version >= 4 {
            let needed = self.state.lock().oldest_needed().unwrap();
            self.entries[..needed as usize - 1].fill(Bytes::new());
        }

        Broker::decode_responses(&results[0])
    }

    /// Advances the time by `ms` and fires the timers that become due.
    pub fn advance_time(&mut self, ms: u64) {
        let until = self.now_ms + ms;
        loop {
            let due = self.state.lock().due().map(|due| due.0.div_ceil(1_000));
            let Some(due) = due.filter(|due| *due <= until) else {
                break;
            };
            self.now_ms = self.now_ms.max(due);
            self.apply(Command::Tick);
        }
        self.now_ms = until;
    }

    pub fn snapshot(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.machine.snapshot()(&mut bytes).unwrap();
        bytes
    }

    /// Replaces the state with one restored from a snapshot, as on a member that joins late.
    pub fn restore_from_snapshot(&mut self) {
        let bytes = self.snapshot();
        let (state, signals) = State::new(Broker::default(), None);
        self.machine = state.machine();
        self.machine.restore(&mut &bytes[..]).unwrap();
        assert_eq!(bytes, self.snapshot(), "a snapshot holds everything");
        (self.state, self.signals) = (state, signals);
    }

    pub fn take_events(&mut self) -> Vec<Event> {
        let mut events = Vec::new();
        while let Ok(signal) = self.signals.try_recv() {
            if let Signal::Events(new_events) = signal {
                events.extend(new_events);
            }
        }
        events
    }

    pub fn put(&mut self, put: TestMessage) -> StoredLocation {
        match self.apply(put.command()) {
            CommandResult::Stored(stored) => stored,
            other => panic!("{other:?}"),
        }
    }

    pub fn topic(&self, name: &str) -> Arc<Topic> {
        self.state.lock().topic(name).unwrap().clone()
    }

    /// Returns a queue's records from offset `from` on, wherever they are stored.
    pub fn records(&self, topic: &str, queue: u32, mut from: u64) -> Vec<(u64, IndexRecord)> {
        let state = self.state.lock().frozen_view();
        let mut collected = Vec::new();
        loop {
            let records = self
                .segments
                .reader(&state)
                .records(topic, queue, from, 700)
                .unwrap();
            let Some((last, _)) = records.last() else {
                return collected;
            };
            from = last + 1;
            collected.extend(records);
        }
    }

    /// Returns the bodies of a queue's messages.
    pub fn bodies(&self, topic: &str, queue: u32) -> Vec<String> {
        let records = self.records(topic, queue, 0).into_iter();
        records.map(|(_, record)| self.body(record.place)).collect()
    }

    pub fn stored_message(&self, position: Position) -> StoredMessage {
        match self.state.lock().locate(position).unwrap() {
            MessageLocation::Log { index, at } => {
                StoredMessage::read(&self.entries[index as usize - 1], at).unwrap()
            }
            MessageLocation::Segment(segment, origin) => {
                let store = &self.segments.store;
                store
                    .read_message(&segment, origin, Access::Blocking)
                    .unwrap()
                    .unwrap()
                    .1
            }
        }
    }

    pub fn body(&self, position: Position) -> String {
        String::from_utf8(self.stored_message(position).body.to_vec()).unwrap()
    }

    pub fn receipt_for(&self, group: &str, delivery: &Delivery) -> Receipt {
        Receipt {
            group: group.into(),
            topic: if delivery.is_retry {
                retry_topic(group)
            } else {
                "t".into()
            },
            queue: delivery.queue,
            offset: delivery.offset,
            number: delivery.receipt,
            until_ms: None,
        }
    }
}

/// The owned form of a [`NewMessage`].
#[derive(Clone)]
pub struct TestMessage {
    pub topic: Name,
    pub queue: u32,
    pub tag: u32,
    pub id: u32,
    pub keys: Vec<u32>,
    pub due: DeliveryTime,
    pub is_half: bool,
    pub check_after_s: u32,
    pub unique: Option<DeduplicationKey>,
    pub body: String,
}

impl TestMessage {
    pub fn command(&self) -> Command {
        let mut messages = EncodedMessages::default();
        messages.push(&NewMessage {
            topic: &self.topic,
            queue: self.queue,
            tag: self.tag,
            id: self.id,
            keys: &self.keys,
            due: self.due,
            is_half: self.is_half,
            check_after_s: self.check_after_s,
            unique: self.unique,
            flag: 0,
            sys_flag: if self.is_half { sys_flag::PREPARED } else { 0 },
            born_ms: 1,
            born_host: ([127, 0, 0, 1], 9).into(),
            reconsume_times: 0,
            properties: "",
            body: self.body.as_bytes(),
        });
        Command::Store(messages)
    }
}

/// Returns a message for queue 0 of topic `t` whose unique ID is its body.
pub fn test_message(body: &str) -> TestMessage {
    TestMessage {
        topic: Name::from("t"),
        queue: 0,
        tag: checksum("tag"),
        id: checksum(body),
        keys: Vec::new(),
        due: DeliveryTime::Now,
        is_half: false,
        check_after_s: 0,
        unique: None,
        body: body.to_owned(),
    }
}
