//! Tests of the replicated settings, from the log to their watchers.

use std::sync::Arc;

use bytes::Bytes;
use diwan_service_registry::settings::{
    SettingChange, Settings, SettingsTable, VALUE_BYTES_MAX, VERSION_CONFLICT,
};
use diwan_service_registry::state::ServiceName;
use diwan_storage_log::{Command, LogTime, StateMachine};
use diwan_storage_service_host::{Service as _, barrier_fn, proposer_fn};
use diwan_wire_registry::Version;
use parking_lot::Mutex;

fn apply_entry(machine: &mut dyn StateMachine, data: &Bytes) -> Bytes {
    machine.apply(Command {
        index: 1,
        epoch: 1,
        time: LogTime(1_800_000_000_000_000),
        version: 1,
        data,
    })
}

fn setting_name() -> ServiceName {
    ServiceName::new("switch", None, None)
}

fn setting_change(value: Option<&str>) -> SettingChange {
    SettingChange::new(setting_name(), value.map(Into::into)).unwrap()
}

fn encode_entry(change: SettingChange) -> Bytes {
    SettingsTable::encode(&[Some(change)])
}

#[tokio::test]
async fn changes_get_increasing_versions_and_survive_a_snapshot() {
    let (settings, signals) = Settings::new();
    let (sender, mut notifications) = tokio::sync::mpsc::unbounded_channel();
    settings.watch(move |_, setting| sender.send(setting.clone()).unwrap());

    // The log is a single replica that applies each entry immediately.
    let machine = Arc::new(Mutex::new(settings.machine()));
    let log = machine.clone();
    let propose = proposer_fn(move |entry, _| {
        let response = apply_entry(&mut **log.lock(), &entry);
        async { Ok(response) }
    });
    let barrier = barrier_fn(|| true);
    let host = settings.start(signals, propose, barrier);

    // Every change, also a removal, gets a higher version.
    let mut last_version = Version::default();
    for value in [Some("on"), None, Some("off")] {
        assert_eq!(host.submit(Some(setting_change(value))).await.unwrap(), "");
        let setting = notifications.recv().await.unwrap();
        assert!(setting.version > last_version);
        assert_eq!(setting.value.as_deref(), value);
        last_version = setting.version;
    }

    {
        let mut machine = machine.lock();
        // A malformed entry is rejected, and the snapshot restores the last version.
        assert_eq!(
            apply_entry(&mut **machine, &Bytes::from_static(b"{}")),
            "not a change of this version"
        );

        let mut snapshot = Vec::new();
        machine.snapshot()(&mut snapshot).unwrap();
        let restored = Settings::default();
        restored
            .machine()
            .restore(&mut snapshot.as_slice())
            .unwrap();
        assert_eq!(restored.get(&setting_name()), settings.get(&setting_name()));
        assert_eq!(restored.get(&setting_name()).unwrap().version, last_version);
        assert!(restored.machine().restore(&mut &b"[1]"[..]).is_err());

        // Watchers are notified of the settings in a restored snapshot.
        machine.restore(&mut snapshot.as_slice()).unwrap();
    }

    assert_eq!(notifications.recv().await.unwrap().version, last_version);
}

#[test]
fn conditional_change_requires_the_current_version() {
    let settings = Settings::default();
    let mut machine = settings.machine();
    let first = encode_entry(setting_change(Some("on")).if_version(None));
    assert_eq!(apply_entry(&mut *machine, &first), "");
    assert_eq!(apply_entry(&mut *machine, &first), VERSION_CONFLICT);

    let version = settings.get(&setting_name()).unwrap().version;
    let next = encode_entry(setting_change(None).if_version(Some(version)));
    assert_eq!(apply_entry(&mut *machine, &next), "");
    assert_eq!(apply_entry(&mut *machine, &next), VERSION_CONFLICT);

    // An unconditional change keeps the format from before conditions were added.
    let old = br#"{"name":{"data_id":"switch","instance_id":"DEFAULT_INSTANCE_ID","group":"DEFAULT_GROUP"},"value":"x"}"#;
    assert_eq!(encode_entry(setting_change(Some("x"))), &old[..]);
    assert_eq!(apply_entry(&mut *machine, &Bytes::from_static(old)), "");
}

#[test]
fn oversized_setting_value_is_rejected() {
    let long = "x".repeat(VALUE_BYTES_MAX + 1);
    let result = SettingChange::new(setting_name(), Some(long));
    let expected = "the setting's value is too large: 1048577 bytes, maximum 1048576";
    assert_eq!(result.unwrap_err().to_string(), expected);
}
