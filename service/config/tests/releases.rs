//! Tests of the state machine's commands: publishing, rollback, gray releases and snapshots.

use diwan_service_config::state::{
    About, Audience, Client, Command, CommandResult, Configs, Key, Publish, Rejection, Release,
    md5_of,
};
use diwan_storage_log::{Command as Entry, LogTime, StateMachine};
use diwan_storage_service_host::{Service, State};

pub(crate) struct TestLog {
    pub(crate) state: State<Configs>,
    machine: Box<dyn StateMachine>,
    index: u64,
    pub(crate) version: u32,
}

impl TestLog {
    pub(crate) fn new() -> Self {
        let (state, _) = State::new(Configs::default(), None);
        let machine = state.machine();
        Self {
            state,
            machine,
            index: 0,
            version: 1,
        }
    }

    pub(crate) fn apply(&mut self, command: Command) -> CommandResult {
        self.index += 1;
        let response = self.machine.apply(Entry {
            index: self.index,
            epoch: 1,
            time: LogTime(self.index * 1_000_000),
            version: self.version,
            data: &Configs::encode(&[command]),
        });
        Configs::decode_responses(&response).remove(0)
    }

    pub(crate) fn publish(
        &mut self,
        content: &str,
        gray: Option<(&str, Audience)>,
    ) -> CommandResult {
        self.apply(Command::Publish(Publish {
            kept: Default::default(),
            key: test_key(),
            about: About {
                description: format!("about {content}"),
                ..About::default()
            },
            expected_md5: None,
            gray: gray.map(|(name, audience)| (name.to_owned(), audience)),
            content: content.into(),
        }))
    }

    fn release_seen_by(&self, ip: &str) -> Option<Release> {
        let client = Client {
            ip: ip.to_owned(),
            ..Client::default()
        };
        let state = self.state.lock();
        state
            .item(&test_key())?
            .release_for(&test_key(), &client)
            .cloned()
    }

    pub(crate) fn content_seen_by(&self, ip: &str) -> Option<String> {
        self.release_seen_by(ip)
            .map(|release| release.content.to_string())
    }
}

pub(crate) fn test_key() -> Key {
    Key::new("public", "g", "limits.yaml").unwrap()
}

#[test]
fn compare_and_set_with_an_outdated_md5_is_rejected() {
    let mut log = TestLog::new();
    log.publish("one", None).unwrap();

    let compare_and_set = |expected: &str, content: &str| {
        Command::Publish(Publish {
            key: test_key(),
            about: About::default(),
            kept: Default::default(),
            expected_md5: Some(md5_of(expected)),
            gray: None,
            content: content.into(),
        })
    };

    log.apply(compare_and_set("one", "two")).unwrap();
    let rejected = log.apply(compare_and_set("one", "three"));
    assert_eq!(rejected, Err(Rejection::Changed(md5_of("two"))));
    assert_eq!(log.content_seen_by("10.0.0.1").as_deref(), Some("two"));
}

#[test]
fn a_rollback_restores_content_and_metadata() {
    let mut log = TestLog::new();
    log.publish("good", None).unwrap();
    log.publish("bad", None).unwrap();

    let rollback = |number| Command::Rollback {
        key: test_key(),
        number,
        author: "operator".into(),
    };

    log.apply(rollback(None)).unwrap();
    let release = log.release_seen_by("10.0.0.1").unwrap();
    assert_eq!((&*release.content, release.number), ("good", 3));
    assert_eq!(release.about.description, "about good");

    let missing = log.apply(rollback(Some(9)));
    assert!(
        matches!(missing, Err(Rejection::NotFound(_))),
        "{missing:?}"
    );
}

#[test]
fn a_rollout_can_be_widened_halted_and_promoted() {
    let mut log = TestLog::new();
    log.publish("old", None).unwrap();

    let ips: Vec<String> = (0..1_000)
        .map(|n| format!("10.0.{}.{}", n / 250, n % 250))
        .collect();
    let clients_with_new_value = |log: &TestLog| {
        let matching = ips
            .iter()
            .filter(|ip| log.content_seen_by(ip).as_deref() == Some("new"));
        matching.cloned().collect::<Vec<_>>()
    };

    // The audience is chosen by a hash, so its size is only roughly 10 % of the 1,000 clients.
    log.publish("new", Some(("rollout", Audience::Percent(10))))
        .unwrap();
    let ten_percent = clients_with_new_value(&log);
    assert!(
        (60..140).contains(&ten_percent.len()),
        "{}",
        ten_percent.len()
    );

    // Widening adds clients and keeps those that already had the new value.
    let gray = || "rollout".to_owned();
    log.apply(Command::Widen {
        key: test_key(),
        gray: gray(),
        audience: Audience::Percent(50),
    })
    .unwrap();
    let fifty_percent = clients_with_new_value(&log);
    assert!(
        (400..600).contains(&fifty_percent.len())
            && ten_percent.iter().all(|ip| fifty_percent.contains(ip))
    );

    // Halting returns every client to the live value.
    log.apply(Command::Remove {
        key: test_key(),
        gray: Some(gray()),
    })
    .unwrap();
    assert_eq!(clients_with_new_value(&log).len(), 0);

    // Promoting makes the gray release live for all clients.
    log.publish("new", Some(("rollout", Audience::Percent(1))))
        .unwrap();
    log.apply(Command::Promote {
        key: test_key(),
        gray: gray(),
    })
    .unwrap();
    assert_eq!(clients_with_new_value(&log).len(), 1_000);
}

#[test]
fn an_address_takes_precedence_over_a_label_and_a_label_over_a_percentage() {
    // The names of the gray releases must not matter, so both orders are tested.
    for [address_name, label_name, percentage_name] in [["a", "b", "c"], ["c", "b", "a"]] {
        let address = Audience::Ips(["10.0.0.1".parse().unwrap()].into());
        let label = Audience::Label {
            name: "zone".into(),
            value: "east".into(),
        };
        let percentage = Audience::Percent(100);

        let mut log = TestLog::new();
        log.publish("live", None).unwrap();
        log.publish("label", Some((label_name, label))).unwrap();
        log.publish("address", Some((address_name, address)))
            .unwrap();
        log.publish("percentage", Some((percentage_name, percentage)))
            .unwrap();

        let state = log.state.lock();
        let item = state.item(&test_key()).unwrap();
        for (ip, zone, expected) in [
            ("10.0.0.1", "east", "address"),
            ("10.0.0.1", "west", "address"),
            ("10.0.0.2", "east", "label"),
            ("10.0.0.2", "west", "percentage"),
        ] {
            let client = Client {
                ip: ip.to_owned(),
                labels: [("zone".to_owned(), zone.to_owned())].into(),
                ..Client::default()
            };
            let release = item.release_for(&test_key(), &client).unwrap();
            assert_eq!(&*release.content, expected, "{ip} in {zone}");
        }
    }
}

#[test]
fn publishing_an_unchanged_value_creates_no_release() {
    let mut log = TestLog::new();
    let first = log.publish("same", None);
    assert_eq!(log.publish("same", None), first);
    assert_eq!(log.release_seen_by("10.0.0.1").unwrap().number, 1);
}

#[test]
fn a_snapshot_restores_the_whole_state() {
    let mut log = TestLog::new();
    for number in 0..15 {
        log.publish(&format!("käse {number} 🧀\0"), None).unwrap();
    }

    let ips = ["10.0.0.1".parse().unwrap()].into();
    log.publish("beta", Some(("beta", Audience::Ips(ips))))
        .unwrap();
    log.apply(Command::Rollback {
        key: test_key(),
        number: None,
        author: String::new(),
    })
    .unwrap();

    let mut bytes = Vec::new();
    Configs::snapshot(&log.state)(&mut bytes).unwrap();
    let restored = Configs::restore(&log.state, &mut &bytes[..], &mut Vec::new()).unwrap();
    assert!(restored == *log.state.lock());
    assert_eq!(restored.item(&test_key()).unwrap().earlier.len(), 10);

    for length in 0..bytes.len() {
        // A truncated snapshot can be restored only if the cut falls on a configuration boundary.
        let truncated = Configs::restore(&log.state, &mut &bytes[..length], &mut Vec::new());
        assert!(truncated.is_err() || truncated.unwrap().items().count() == 0);
    }
}

#[test]
fn identical_values_are_stored_once_in_memory_and_in_snapshots() {
    let mut log = TestLog::new();
    let long_value = "a=1\n".repeat(10_000);
    let mut snapshot_sizes = Vec::new();

    // Log version 2 adds deduplication to snapshots.
    for version in [1, 2] {
        log.version = version;
        for value in [&long_value, "short", &long_value, "short", &long_value] {
            let publish = Publish {
                key: test_key(),
                about: About::default(),
                kept: Default::default(),
                expected_md5: None,
                gray: None,
                content: value.into(),
            };
            log.apply(Command::Publish(publish)).unwrap();
        }

        let mut bytes = Vec::new();
        Configs::snapshot(&log.state)(&mut bytes).unwrap();
        let restored = Configs::restore(&log.state, &mut &bytes[..], &mut Vec::new()).unwrap();
        assert!(restored == *log.state.lock());

        // In memory, the releases share two allocations with either version, also after a restore.
        for configs in [&restored, &*log.state.lock()] {
            let item = configs.item(&test_key()).unwrap();
            let contents = item.releases().map(|release| release.content.as_ptr());
            let contents: std::collections::BTreeSet<_> = contents.collect();
            assert_eq!(contents.len(), 2);
        }
        snapshot_sizes.push(bytes.len());
    }

    // While an older binary may have to read the snapshot, each release stores its value in full.
    assert!(
        snapshot_sizes[0] > 3 * long_value.len(),
        "{snapshot_sizes:?}"
    );
    assert!(
        snapshot_sizes[1] < 2 * long_value.len(),
        "{snapshot_sizes:?}"
    );
}

#[test]
fn key_validation_follows_the_rules_of_nacos() {
    assert_eq!(
        Key::new("public", "g", "d").unwrap(),
        Key::new("", "g", "d").unwrap()
    );

    for (group, data_id) in [
        ("", "d"),
        ("g", ""),
        ("g", ".."),
        ("a/b", "d"),
        ("g", "a\u{1}b"),
        ("g", "a b"),
    ] {
        assert!(
            Key::new("", group, data_id).is_err(),
            "{group:?} {data_id:?}"
        );
    }
    assert!(Key::new("", "g", &"d".repeat(257)).is_err());
}
