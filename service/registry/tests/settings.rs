//! Tests of the replicated settings, from the log to their watchers.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use diwan_log::{Command, LogTime, StateMachine};
use diwan_registry::settings::{CHANGED, Change, Settings, Table, VALUE_BYTES_MAX};
use diwan_registry::state::ServiceName;
use diwan_registry_wire::Version;
use diwan_service_host::{Service as _, barrier_fn, proposer_fn};

fn apply(machine: &mut dyn StateMachine, data: &Bytes) -> Bytes {
    machine.apply(Command {
        index: 1,
        epoch: 1,
        time: LogTime(1_800_000_000_000_000),
        version: 1,
        data,
    })
}

fn name() -> ServiceName {
    ServiceName::new("switch", None, None)
}

fn change(value: Option<&str>) -> Change {
    Change::new(name(), value.map(Into::into)).unwrap()
}

fn entry(change: Change) -> Bytes {
    Table::encode(&[Some(change)])
}

#[tokio::test]
async fn each_change_is_newer_and_a_snapshot_brings_them_back() {
    let (settings, signals) = Settings::new();
    let (tell, mut told) = tokio::sync::mpsc::unbounded_channel();
    settings.watch(move |_, setting| tell.send(setting.clone()).unwrap());
    let machine = Arc::new(Mutex::new(settings.machine()));
    let log = machine.clone();
    let propose = proposer_fn(move |entry, _| {
        let answer = apply(&mut **log.lock().unwrap(), &entry);
        async { Ok(answer) }
    });
    let barrier = barrier_fn(|| true);
    let host = settings.start(signals, propose, barrier);
    let mut last = Version::default();
    for value in [Some("on"), None, Some("off")] {
        assert_eq!(host.submit(Some(change(value))).await.unwrap(), "");
        let setting = told.recv().await.unwrap();
        assert!(setting.version > last);
        assert_eq!(setting.value.as_deref(), value);
        last = setting.version;
    }
    {
        let mut machine = machine.lock().unwrap();
        assert_eq!(
            apply(&mut **machine, &Bytes::from_static(b"{}")),
            "not a change of this version"
        );
        let mut snapshot = Vec::new();
        machine.snapshot()(&mut snapshot).unwrap();
        let other = Settings::default();
        other.machine().restore(&mut snapshot.as_slice()).unwrap();
        assert_eq!(other.get(&name()), settings.get(&name()));
        assert_eq!(other.get(&name()).unwrap().version, last);
        assert!(other.machine().restore(&mut &b"[1]"[..]).is_err());
        // Watchers are notified of the settings in a restored snapshot.
        machine.restore(&mut snapshot.as_slice()).unwrap();
    }
    assert_eq!(told.recv().await.unwrap().version, last);
}

#[test]
fn a_condition_is_about_the_version() {
    let settings = Settings::default();
    let mut machine = settings.machine();
    let first = entry(change(Some("on")).if_version(None));
    assert_eq!(apply(&mut *machine, &first), "");
    assert_eq!(apply(&mut *machine, &first), CHANGED);
    let version = settings.get(&name()).unwrap().version;
    let next = entry(change(None).if_version(Some(version)));
    assert_eq!(apply(&mut *machine, &next), "");
    assert_eq!(apply(&mut *machine, &next), CHANGED);
    // An unconditional change keeps the format from before conditions were added.
    let old = br#"{"name":{"data_id":"switch","instance_id":"DEFAULT_INSTANCE_ID","group":"DEFAULT_GROUP"},"value":"x"}"#;
    assert_eq!(entry(change(Some("x"))), &old[..]);
    assert_eq!(apply(&mut *machine, &Bytes::from_static(old)), "");
}

#[test]
fn what_is_too_long_is_refused() {
    let long = "x".repeat(VALUE_BYTES_MAX + 1);
    let refused = Change::new(name(), Some(long));
    let says = "the setting's value is too large: 1048577 bytes, maximum 1048576";
    assert_eq!(refused.unwrap_err().to_string(), says);
}
