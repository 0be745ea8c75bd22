//! The compressed form of a root saga that only waits for signals.
//!
//! Such a saga may wait for days, and needs about 2 KiB as a [`Saga`]. Its JSON differs little from
//! that of the other sagas of its definition, so one of those serves as the dictionary for LZ4.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use lz4_flex::block::{compress_with_dict, decompress_with_dict};

use super::command::MachineId;
use super::saga::{Saga, WaitState};
use super::status::Status;

const DICTIONARY_BYTES_MAX: usize = 4_096;
const JSON_DEPTH_MAX: usize = 127;

/// The fields by which sagas are listed and counted. Reading them unpacks nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Headline<'a> {
    pub id: &'a str,
    pub business_key: Option<&'a str>,
    pub machine: MachineId,
    pub status: Status,
    pub started_ms: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct ParkedSaga {
    id: Arc<str>,
    business_key: Option<Arc<str>>,
    machine: MachineId,
    status: Status,
    started_ms: u64,
    compressed: Box<[u8]>,
    json_bytes: usize,
    dictionary: Arc<[u8]>,
    /// The saga, once a caller has needed a reference to it.
    unpacked: OnceLock<Box<Saga>>,
}

impl Saga {
    /// Returns whether this is a root saga that only waits for signals.
    pub(super) fn can_be_parked(&self) -> bool {
        let mut pending = self.pending.iter();
        !self.pending.is_empty()
            && pending.all(|pending| matches!(pending.waits, WaitState::Signal(_)))
            && self.parent.is_none()
            && self.recovery.is_none()
            && !self.is_held
    }
}

impl ParkedSaga {
    /// Compresses a saga. `dictionary` is that of its definition, and is filled if it is empty.
    pub(super) fn pack(saga: &Saga, dictionary: &mut Option<Arc<[u8]>>) -> Option<Self> {
        let json = serde_json::to_vec(saga).ok()?;
        // The parser limits the nesting, which the `Output` of a state can exceed.
        let bracket_count = json.iter().filter(|byte| b"[{".contains(byte)).count();
        if bracket_count >= JSON_DEPTH_MAX {
            serde_json::from_slice::<Saga>(&json).ok()?;
        }

        let sample = &json[..json.len().min(DICTIONARY_BYTES_MAX)];
        let dictionary = dictionary.get_or_insert_with(|| sample.into());

        Some(Self {
            id: Arc::clone(&saga.id),
            business_key: saga.business_key.clone(),
            machine: saga.machine,
            status: saga.status,
            started_ms: saga.started_ms,
            // Copying releases the compressor's whole buffer, which shrinking may not do.
            compressed: compress_with_dict(&json, dictionary).as_slice().into(),
            json_bytes: json.len(),
            dictionary: Arc::clone(dictionary),
            unpacked: OnceLock::new(),
        })
    }

    #[expect(clippy::expect_used, reason = "`pack` has produced the input")]
    pub(super) fn unpack(&self) -> Box<Saga> {
        let json = decompress_with_dict(&self.compressed, self.json_bytes, &self.dictionary)
            .expect("a parked saga decompresses");
        let mut saga: Box<Saga> = serde_json::from_slice(&json).expect("a parked saga is valid");

        // The indexes share these strings.
        saga.id = Arc::clone(&self.id);
        saga.business_key.clone_from(&self.business_key);
        saga
    }
}

/// A live saga, which may be parked.
#[derive(Clone, Copy)]
pub(crate) enum SagaRef<'a> {
    Active(&'a Saga),
    Parked(&'a ParkedSaga),
}

impl<'a> SagaRef<'a> {
    /// Returns the saga unless it is parked.
    pub fn active(self) -> Option<&'a Saga> {
        match self {
            Self::Active(saga) => Some(saga),
            Self::Parked(_) => None,
        }
    }

    /// Returns the saga, or a temporary copy if it is parked.
    pub fn read(self) -> Cow<'a, Saga> {
        match self {
            Self::Active(saga) => Cow::Borrowed(saga),
            Self::Parked(parked) => Cow::Owned(*parked.unpack()),
        }
    }

    /// Returns a reference to the saga. A parked saga keeps the copy until it changes.
    pub fn retain(self) -> &'a Saga {
        match self {
            Self::Active(saga) => saga,
            Self::Parked(parked) => parked.unpacked.get_or_init(|| parked.unpack()),
        }
    }

    pub fn is_root(self) -> bool {
        self.active().is_none_or(|saga| saga.parent.is_none())
    }

    pub fn headline(self) -> Headline<'a> {
        match self {
            Self::Active(saga) => Headline {
                id: &saga.id,
                business_key: saga.business_key.as_deref(),
                machine: saga.machine,
                status: saga.status,
                started_ms: saga.started_ms,
            },
            Self::Parked(parked) => Headline {
                id: &parked.id,
                business_key: parked.business_key.as_deref(),
                machine: parked.machine,
                status: parked.status,
                started_ms: parked.started_ms,
            },
        }
    }
}
