//! Replicated settings that clients can watch, which SOFARegistry calls "persistent data". Changes
//! go through the Raft log.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter, StateMachine};
use diwan_storage_service_host::{
    Barrier, Context, Host, Options, Output, Proposer, Service, Signals, State,
};
use diwan_wire_registry::Version;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::state::{ServiceName, Setting};

/// Maximum number of settings.
pub const SETTINGS_MAX: usize = 100_000;
/// Maximum size of a setting's value, in bytes.
pub const VALUE_BYTES_MAX: usize = 1 << 20;

/// Group of the settings that store operators' edits of Nacos instances.
pub const EDITS_GROUP: &str = "nacos.edit";
/// The log version from which a removed edit leaves no entry. Every replaced container can have an
/// edit, so their entries would otherwise fill the table.
const FORGETS_EDITS_SINCE: u32 = 2;

/// A change to a setting. It is stored as JSON to keep the log readable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    name: ServiceName,
    /// New value, or `None` to remove the setting.
    value: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    if_version: Option<i64>,
}

impl SettingChange {
    /// Creates a change that sets or removes a setting.
    ///
    /// # Errors
    ///
    /// The value exceeds the maximum size.
    pub fn new(name: ServiceName, value: Option<String>) -> Result<Self, ValueTooLarge> {
        let bytes = value.as_ref().map_or(0, String::len);
        if bytes > VALUE_BYTES_MAX {
            return Err(ValueTooLarge(bytes));
        }
        Ok(Self {
            name,
            value,
            if_version: None,
        })
    }

    /// Makes the change conditional on the setting's current version. `None` requires that the
    /// setting was never set.
    #[must_use]
    pub fn if_version(self, version: Option<Version>) -> Self {
        Self {
            if_version: Some(version.unwrap_or_default().0),
            ..self
        }
    }
}

/// Error for a setting value that exceeds the maximum size.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the setting's value is too large: {0} bytes, maximum {VALUE_BYTES_MAX}")]
pub struct ValueTooLarge(usize);

const TABLE_FULL: Bytes = Bytes::from_static(b"there are too many settings");
/// Response to a conditional change whose expected version is outdated.
pub const VERSION_CONFLICT: Bytes = Bytes::from_static(b"the setting has changed meanwhile");
/// The event for a setting that no longer has an entry.
const FORGOTTEN: Setting = Setting {
    version: Version::NO_DATUM,
    value: None,
};
const MALFORMED: Bytes = Bytes::from_static(b"not a change of this version");

/// A setting's name, version and value, as they are stored in a file.
pub(crate) type StoredSetting = (ServiceName, i64, Option<String>);

fn from_stored((name, version, value): StoredSetting) -> (ServiceName, Setting) {
    let setting = Setting {
        version: Version(version),
        value: value.map(Into::into),
    };
    (name, setting)
}

/// The state machine that holds all settings.
#[derive(Default)]
pub struct SettingsTable(BTreeMap<ServiceName, Setting>);

impl Service for SettingsTable {
    /// `None` stands for a change that this release cannot decode.
    type Command = Option<SettingChange>;
    /// Empty on success, and otherwise the reason for the rejection.
    type Response = Bytes;
    type Effect = ();
    type Event = (ServiceName, Setting);

    /// Every release writes one change per log entry.
    const BATCH_MAX: usize = 1;

    fn encode(changes: &[Option<SettingChange>]) -> Bytes {
        // Serialising strings and numbers cannot fail.
        let change = changes.first().map(serde_json::to_vec);
        change.and_then(Result::ok).unwrap_or_default().into()
    }

    fn decode(entry: &[u8]) -> Vec<Option<SettingChange>> {
        vec![serde_json::from_slice(entry).unwrap_or_default()]
    }

    fn encode_responses(responses: &[Bytes]) -> Bytes {
        responses.first().cloned().unwrap_or_default()
    }

    fn decode_responses(content: &[u8]) -> Vec<Bytes> {
        vec![Bytes::copy_from_slice(content)]
    }

    fn version() -> u32 {
        FORGETS_EDITS_SINCE
    }

    /// Sets or removes a setting. An empty response means success, and any other is the reason for
    /// the rejection.
    fn apply(
        &mut self,
        context: Context,
        change: Option<SettingChange>,
        output: &mut Output<Self>,
    ) -> Bytes {
        let Some(change) = change else {
            return MALFORMED;
        };

        let current_version = self.0.get(&change.name).map(|setting| setting.version);
        let expected = change.if_version;
        if expected.is_some_and(|version| version != current_version.unwrap_or_default().0) {
            return VERSION_CONFLICT;
        }

        // A removed edit leaves no entry, because the edits of replaced containers would fill the
        // table.
        if context.version >= FORGETS_EDITS_SINCE
            && change.value.is_none()
            && change.name.group == EDITS_GROUP
        {
            self.0.remove(&change.name);
            output.event((change.name, FORGOTTEN));
            return Bytes::new();
        }

        if current_version.is_none() && self.0.len() >= SETTINGS_MAX {
            return TABLE_FULL;
        }

        // A removed setting keeps its version, so that a later value gets a higher one.
        let version = Version::from_unix_ms(context.now.0 / 1_000)
            .max(current_version.unwrap_or_default().next());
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

    fn tick() -> Option<SettingChange> {
        None
    }

    fn outstanding(&self, _: u64, _: usize) -> Option<Vec<()>> {
        None
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let settings = state.lock().0.clone();
        Box::new(move |out: &mut dyn Write| {
            for (name, setting) in &settings {
                let line = (name, setting.version.0, setting.value.as_deref());
                serde_json::to_writer(&mut *out, &line)?;
                out.write_all(b"\n")?;
            }
            Ok(())
        })
    }

    fn restore(
        state: &State<Self>,
        snapshot: &mut dyn Read,
        events: &mut Vec<Self::Event>,
    ) -> io::Result<Self> {
        let mut settings = BTreeMap::new();
        for line in serde_json::Deserializer::from_reader(snapshot).into_iter() {
            let (name, setting) = from_stored(line?);
            settings.insert(name, setting);
            if settings.len() > SETTINGS_MAX {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidData,
                    "corrupt snapshot: too many registry settings",
                ));
            }
        }

        let old = state.lock();
        let forgotten = old.0.keys().filter(|name| !settings.contains_key(name));
        events.extend(forgotten.map(|name| (name.clone(), FORGOTTEN)));
        events.extend(settings.clone());
        Ok(Self(settings))
    }
}

type Watcher = Box<dyn Fn(&ServiceName, &Setting) + Send>;

/// Read handle to this node's replica of the settings. Cheap to clone. [`Settings::default`]
/// returns an empty set that has no log.
#[derive(Clone)]
pub struct Settings {
    state: State<SettingsTable>,
    watcher: Arc<Mutex<Option<Watcher>>>,
    /// The settings from before a restart. They apply until the replica is current.
    saved: Arc<Mutex<BTreeMap<ServiceName, Setting>>>,
    changed: Arc<Notify>,
}

impl Default for Settings {
    fn default() -> Self {
        Self::new().0
    }
}

impl Settings {
    /// Creates empty settings, and the log signals to pass to [`Settings::start`].
    pub fn new() -> (Self, Signals<SettingsTable>) {
        let (state, signals) = State::new(SettingsTable::default(), None);
        let settings = Self {
            state,
            watcher: Arc::default(),
            saved: Arc::default(),
            changed: Arc::default(),
        };
        (settings, signals)
    }

    /// Starts the service host on the current thread's runtime and returns the handle for
    /// submitting changes.
    pub fn start(
        &self,
        signals: Signals<SettingsTable>,
        propose: Arc<dyn Proposer>,
        barrier: Arc<dyn Barrier>,
    ) -> Host<SettingsTable> {
        let options = Options {
            state: self.state.clone(),
            signals,
            propose,
            barrier,
        };

        let settings = self.clone();
        let changed = move |(name, setting)| settings.notify_watcher(&name, &setting);
        diwan_storage_service_host::start(options, |_, ()| {}, changed)
    }

    fn watcher(&self) -> MutexGuard<'_, Option<Watcher>> {
        self.watcher.lock()
    }

    fn notify_watcher(&self, name: &ServiceName, setting: &Setting) {
        self.changed.notify_one();

        let watcher = self.watcher();
        // Skip an outdated event. The newer value is reported next, or was reported when watching
        // started.
        if let Some(watcher) = &*watcher
            && self.get(name).unwrap_or(FORGOTTEN) == *setting
        {
            watcher(name, setting);
        }
    }

    /// Returns a setting from this node's replica.
    pub fn get(&self, name: &ServiceName) -> Option<Setting> {
        let saved = self.saved.lock().get(name).cloned();
        let applied = self.state.lock().0.get(name).cloned();
        saved
            .into_iter()
            .chain(applied)
            .max_by_key(|setting| setting.version)
    }

    /// Adds the settings from before a restart. A later version in the replica takes precedence.
    /// This must precede [`Self::watch`].
    pub(crate) fn use_saved(&self, saved: Vec<StoredSetting>) {
        self.saved.lock().extend(saved.into_iter().map(from_stored));
    }

    /// Returns to the replica alone, and reports the settings that change as a result.
    pub(crate) fn discard_saved(&self) {
        let saved = std::mem::take(&mut *self.saved.lock());
        for (name, previous) in saved {
            let current = self.get(&name).unwrap_or(FORGOTTEN);
            if current.version < previous.version {
                self.notify_watcher(&name, &current);
            }
        }
    }

    /// Returns all settings of the replica.
    pub(crate) fn to_stored(&self) -> Vec<StoredSetting> {
        let settings = self.state.lock().0.clone();
        let stored = settings.into_iter().map(|(name, setting)| {
            (
                name,
                setting.version.0,
                setting.value.as_deref().map(str::to_owned),
            )
        });
        stored.collect()
    }

    /// Waits until a setting has changed since the last call returned.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Calls `watcher` with every current setting, and then with every change.
    pub fn watch(&self, watcher: impl Fn(&ServiceName, &Setting) + Send + 'static) {
        let mut slot = self.watcher();
        let mut settings = self.state.lock().0.clone();
        for (name, saved) in &*self.saved.lock() {
            if settings
                .get(name)
                .is_none_or(|applied| applied.version < saved.version)
            {
                settings.insert(name.clone(), saved.clone());
            }
        }

        settings
            .iter()
            .for_each(|(name, setting)| watcher(name, setting));
        *slot = Some(Box::new(watcher));
    }

    /// Returns the state machine to which the log applies its entries.
    pub fn machine(&self) -> Box<dyn StateMachine> {
        self.state.machine()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_settings_apply_until_the_replica_is_newer_or_current() {
        let name = |text: &str| ServiceName::parse(text);
        let stored = |text, version: i64| (name(text), version, Some(version.to_string()));
        let settings = Settings::default();
        let applied = [stored("older", 1), stored("newer", 3)].map(from_stored);
        settings.state.lock().0.extend(applied);
        settings.use_saved(vec![
            stored("older", 2),
            stored("newer", 2),
            stored("absent", 2),
        ]);

        let watched = Arc::new(Mutex::new(BTreeMap::new()));
        let events = watched.clone();
        settings.watch(move |name, setting| {
            events.lock().insert(name.clone(), setting.value.clone());
        });
        let check = |expected: [Option<&str>; 3]| {
            for (text, expected) in ["older", "newer", "absent"].into_iter().zip(expected) {
                let value = settings.get(&name(text)).and_then(|setting| setting.value);
                assert_eq!(value.as_deref(), expected, "{text}");
                assert_eq!(watched.lock()[&name(text)].as_deref(), expected, "{text}");
            }
        };

        check([Some("2"), Some("3"), Some("2")]);
        settings.discard_saved();
        check([Some("1"), Some("3"), None]);
    }
}
