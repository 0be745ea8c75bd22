//! Tests of the state machine's commands: publishing, rollback, gray releases and snapshots.

use diwan_config::state::{
    About, Audience, Client, Command, CommandResult, Configs, Key, Publish, Rejection, Release,
    md5_of,
};
use diwan_log::{Command as Entry, LogTime, StateMachine};
use diwan_service_host::{Service, State};

struct Log {
    state: State<Configs>,
    machine: Box<dyn StateMachine>,
    index: u64,
    version: u32,
}

impl Log {
    fn new() -> Self {
        let (state, _) = State::new(Configs::default(), None);
        let machine = state.machine();
        Self {
            state,
            machine,
            index: 0,
            version: 1,
        }
    }

    fn apply(&mut self, command: Command) -> CommandResult {
        self.index += 1;
        let answer = self.machine.apply(Entry {
            index: self.index,
            epoch: 1,
            time: LogTime(self.index * 1_000_000),
            version: self.version,
            data: &Configs::encode(&[command]),
        });
        Configs::decode_answers(&answer).remove(0)
    }

    fn publish(&mut self, content: &str, gray: Option<(&str, Audience)>) -> CommandResult {
        self.apply(Command::Publish(Publish {
            key: key(),
            about: About {
                description: format!("about {content}"),
                ..About::default()
            },
            expected_md5: None,
            gray: gray.map(|(name, audience)| (name.to_owned(), audience)),
            content: content.into(),
        }))
    }

    fn seen_by(&self, ip: &str) -> Option<Release> {
        let client = Client {
            ip: ip.to_owned(),
            ..Client::default()
        };
        let state = self.state.lock();
        state.item(&key())?.release_for(&key(), &client).cloned()
    }

    fn content(&self, ip: &str) -> Option<String> {
        self.seen_by(ip).map(|release| release.content.to_string())
    }
}

fn key() -> Key {
    Key::new("public", "g", "limits.yaml").unwrap()
}

#[test]
fn an_old_md5_overwrites_nothing() {
    let mut log = Log::new();
    log.publish("one", None).unwrap();
    let set = |expected: &str, content: &str| {
        Command::Publish(Publish {
            key: key(),
            about: About::default(),
            expected_md5: Some(md5_of(expected)),
            gray: None,
            content: content.into(),
        })
    };
    log.apply(set("one", "two")).unwrap();
    let refused = log.apply(set("one", "three"));
    assert_eq!(refused, Err(Rejection::Changed(md5_of("two"))));
    assert_eq!(log.content("10.0.0.1").as_deref(), Some("two"));
}

#[test]
fn a_rollback_brings_back_all_that_was_said() {
    let mut log = Log::new();
    log.publish("good", None).unwrap();
    log.publish("bad", None).unwrap();
    let rollback = |number| Command::Rollback {
        key: key(),
        number,
        author: "operator".into(),
    };
    log.apply(rollback(None)).unwrap();
    let release = log.seen_by("10.0.0.1").unwrap();
    assert_eq!((&*release.content, release.number), ("good", 3));
    assert_eq!(release.about.description, "about good");
    let missing = log.apply(rollback(Some(9)));
    assert!(
        matches!(missing, Err(Rejection::NotFound(_))),
        "{missing:?}"
    );
}

#[test]
fn a_halted_rollout_leaves_nobody_behind() {
    let mut log = Log::new();
    log.publish("old", None).unwrap();
    let ips: Vec<String> = (0..1_000)
        .map(|n| format!("10.0.{}.{}", n / 250, n % 250))
        .collect();
    let with_new = |log: &Log| {
        let all = ips
            .iter()
            .filter(|ip| log.content(ip).as_deref() == Some("new"));
        all.cloned().collect::<Vec<_>>()
    };
    log.publish("new", Some(("rollout", Audience::Percent(10))))
        .unwrap();
    let tenth = with_new(&log);
    assert!((60..140).contains(&tenth.len()), "{}", tenth.len());
    let gray = || "rollout".to_owned();
    log.apply(Command::Widen {
        key: key(),
        gray: gray(),
        audience: Audience::Percent(50),
    })
    .unwrap();
    let half = with_new(&log);
    assert!((400..600).contains(&half.len()) && tenth.iter().all(|ip| half.contains(ip)));
    log.apply(Command::Remove {
        key: key(),
        gray: Some(gray()),
    })
    .unwrap();
    assert_eq!(with_new(&log).len(), 0);

    log.publish("new", Some(("rollout", Audience::Percent(1))))
        .unwrap();
    log.apply(Command::Promote {
        key: key(),
        gray: gray(),
    })
    .unwrap();
    assert_eq!(with_new(&log).len(), 1_000);
}

#[test]
fn an_unchanged_value_is_no_release() {
    let mut log = Log::new();
    let first = log.publish("same", None);
    assert_eq!(log.publish("same", None), first);
    assert_eq!(log.seen_by("10.0.0.1").unwrap().number, 1);
}

#[test]
fn a_snapshot_holds_everything() {
    let mut log = Log::new();
    for number in 0..15 {
        log.publish(&format!("käse {number} 🧀\0"), None).unwrap();
    }
    let ips = ["10.0.0.1".parse().unwrap()].into();
    log.publish("beta", Some(("beta", Audience::Ips(ips))))
        .unwrap();
    log.apply(Command::Rollback {
        key: key(),
        number: None,
        author: String::new(),
    })
    .unwrap();
    let mut bytes = Vec::new();
    Configs::snapshot(&log.state)(&mut bytes).unwrap();
    let restored = Configs::restore(&log.state, &mut &bytes[..], &mut Vec::new()).unwrap();
    assert!(restored == *log.state.lock());
    assert_eq!(restored.item(&key()).unwrap().earlier.len(), 10);
    for length in 0..bytes.len() {
        // A truncated snapshot can be restored only if the cut falls on a configuration boundary.
        let cut = Configs::restore(&log.state, &mut &bytes[..length], &mut Vec::new());
        assert!(cut.is_err() || cut.unwrap().items().count() == 0);
    }
}

#[test]
fn an_equal_value_is_kept_and_written_once() {
    let mut log = Log::new();
    let long = "a=1\n".repeat(10_000);
    let mut written = Vec::new();
    for version in [1, 2] {
        log.version = version;
        for value in [&long, "short", &long, "short", &long] {
            let publish = Publish {
                key: key(),
                about: About::default(),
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
        for configs in [&restored, &*log.state.lock()] {
            let item = configs.item(&key()).unwrap();
            let contents = item.releases().map(|one| one.content.as_ptr());
            let contents: std::collections::BTreeSet<_> = contents.collect();
            assert_eq!(contents.len(), 2);
        }
        written.push(bytes.len());
    }
    // While an older binary may have to read the snapshot, each release stores its value in full.
    assert!(written[0] > 3 * long.len(), "{written:?}");
    assert!(written[1] < 2 * long.len(), "{written:?}");
}

#[test]
fn names_are_those_that_nacos_takes() {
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
