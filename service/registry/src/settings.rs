//! What all nodes must agree on: settings that clients watch (the original's "persistent data"). They are commands of a log.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter, StateMachine};
use diwan_registry_wire::Version;
use diwan_service_host::{
    Barrier, Context, Host, Options, Output, Proposer, Service, Signals, State,
};
use serde::{Deserialize, Serialize};

use crate::state::{ServiceName, Setting};

/// Settings there may be.
pub const SETTINGS_MAX: usize = 100_000;
/// Bytes of one value.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// A change, as it stands in the log: JSON, so that a log can be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    name: ServiceName,
    /// None to remove it.
    value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    if_version: Option<i64>,
}

impl Change {
    /// Gives a setting a value, or removes it.
    /// # Errors
    /// The value is too long.
    pub fn new(name: ServiceName, value: Option<String>) -> Result<Self, TooLong> {
        let bytes = value.as_ref().map_or(0, String::len);
        if bytes > VALUE_BYTES_MAX {
            return Err(TooLong(bytes));
        }
        Ok(Self {
            name,
            value,
            if_version: None,
        })
    }

    /// The same, to be carried out only if the setting still has this version; None if it was never set.
    #[must_use]
    pub fn if_version(self, version: Option<Version>) -> Self {
        Self {
            if_version: Some(version.unwrap_or_default().0),
            ..self
        }
    }
}

/// A value that no setting may have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value of {0} bytes, {VALUE_BYTES_MAX} are the most")]
pub struct TooLong(usize);

const FULL: Bytes = Bytes::from_static(b"there are too many settings");
/// Somebody else changed the setting first.
pub const CHANGED: Bytes = Bytes::from_static(b"the setting has changed meanwhile");
const MALFORMED: Bytes = Bytes::from_static(b"not a change of this version");

/// All settings, as the log makes them.
#[derive(Default)]
pub struct Table(BTreeMap<ServiceName, Setting>);

impl Service for Table {
    /// None is a change that this version cannot read.
    type Command = Option<Change>;
    /// Nothing, or why it was refused.
    type Response = Bytes;
    type Effect = ();
    type Event = (ServiceName, Setting);

    /// As every release writes them.
    const BATCH_MAX: usize = 1;

    fn encode(changes: &[Option<Change>]) -> Bytes {
        // Text and nothing else: it always has a form.
        let change = changes.first().map(serde_json::to_vec);
        change.and_then(Result::ok).unwrap_or_default().into()
    }

    fn decode(entry: &[u8]) -> Vec<Option<Change>> {
        vec![serde_json::from_slice(entry).unwrap_or_default()]
    }

    fn encode_answers(answers: &[Bytes]) -> Bytes {
        answers.first().cloned().unwrap_or_default()
    }

    fn decode_answers(content: &[u8]) -> Vec<Bytes> {
        vec![Bytes::copy_from_slice(content)]
    }

    fn apply(&mut self, at: Context, change: Option<Change>, output: &mut Output<Self>) -> Bytes {
        let Some(change) = change else {
            return MALFORMED;
        };
        let known = self.0.get(&change.name).map(|setting| setting.version);
        let expected = change.if_version;
        if expected.is_some_and(|version| version != known.unwrap_or_default().0) {
            return CHANGED;
        }
        if known.is_none() && self.0.len() >= SETTINGS_MAX {
            return FULL;
        }
        // A removed setting stays known: a later one must be newer.
        let version = Version::at(at.now.0 / 1_000).max(known.unwrap_or_default().next());
        let setting = Setting {
            version,
            value: change.value.map(Into::into),
        };
        output.event((change.name.clone(), setting.clone()));
        self.0.insert(change.name, setting);
        Bytes::new()
    }

    fn due(&self) -> Option<LogTime> {
        None
    }

    fn tick() -> Option<Change> {
        None
    }

    fn outstanding(&self, _: u64, _: usize) -> Option<Vec<()>> {
        None
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let all = state.lock().0.clone();
        Box::new(move |out: &mut dyn Write| {
            for (name, setting) in &all {
                let line = (name, setting.version.0, setting.value.as_deref());
                serde_json::to_writer(&mut *out, &line)?;
                out.write_all(b"\n")?;
            }
            Ok(())
        })
    }

    fn restore(
        _: &State<Self>,
        snapshot: &mut dyn Read,
        events: &mut Vec<Self::Event>,
    ) -> io::Result<Self> {
        type Line = (ServiceName, i64, Option<String>);
        let mut all = BTreeMap::new();
        for line in serde_json::Deserializer::from_reader(snapshot).into_iter::<Line>() {
            let (name, version, value) = line?;
            let setting = Setting {
                version: Version(version),
                value: value.map(Into::into),
            };
            all.insert(name, setting);
            if all.len() > SETTINGS_MAX {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "too many settings",
                ));
            }
        }
        events.extend(all.clone());
        Ok(Self(all))
    }
}

type Watcher = Box<dyn Fn(&ServiceName, &Setting) + Send>;

/// The settings as this node knows them, for whoever reads them. Cheap to clone. Those of [`Settings::default`] have no log: there are none.
#[derive(Clone)]
pub struct Settings {
    state: State<Table>,
    watcher: Arc<Mutex<Option<Watcher>>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self::new().0
    }
}

impl Settings {
    /// None yet, and what their log says, for [`Settings::start`].
    pub fn new() -> (Self, Signals<Table>) {
        let (state, signals) = State::new(Table::default(), None);
        let watcher = Arc::default();
        (Self { state, watcher }, signals)
    }

    /// Starts on this thread's runtime what changes them.
    pub fn start(
        &self,
        signals: Signals<Table>,
        propose: Arc<dyn Proposer>,
        barrier: Arc<dyn Barrier>,
    ) -> Host<Table> {
        let options = Options {
            state: self.state.clone(),
            signals,
            propose,
            barrier,
        };
        let settings = self.clone();
        let changed = move |(name, setting)| settings.changed(&name, &setting);
        diwan_service_host::start(options, |_, ()| {}, changed)
    }

    fn watcher(&self) -> MutexGuard<'_, Option<Watcher>> {
        self.watcher.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn changed(&self, name: &ServiceName, setting: &Setting) {
        let watcher = self.watcher();
        // A newer one is told next, or was when watching began.
        if let Some(watcher) = &*watcher
            && self.get(name).as_ref() == Some(setting)
        {
            watcher(name, setting);
        }
    }

    /// A setting as this node knows it.
    pub fn get(&self, name: &ServiceName) -> Option<Setting> {
        self.state.lock().0.get(name).cloned()
    }

    /// Tells everything there is, and from now on every change.
    pub fn watch(&self, watcher: impl Fn(&ServiceName, &Setting) + Send + 'static) {
        let mut known = self.watcher();
        let all = self.state.lock().0.clone();
        all.iter()
            .for_each(|(name, setting)| watcher(name, setting));
        *known = Some(Box::new(watcher));
    }

    /// The replica that the log drives.
    pub fn machine(&self) -> Box<dyn StateMachine> {
        self.state.machine()
    }
}
