//! Tests of protected namespaces and of versions in the state machine.

use diwan_service_config::state::{About, Approvals, Command, Configs, Key, Publish, Rejection};
use diwan_storage_service_host::Service as _;

use crate::releases::{TestLog, test_key};

fn publish_command(content: &str) -> Command {
    Command::Publish(Publish {
        key: test_key(),
        about: About::default(),
        kept: Default::default(),
        expected_md5: None,
        gray: None,
        content: content.into(),
    })
}

fn propose_command(command: Command) -> Command {
    Command::Propose {
        author: "ann".to_owned(),
        reason: String::new(),
        command: command.into(),
    }
}

fn decide_command(id: u64, user: &str, is_approved: bool) -> Command {
    Command::Decide {
        id,
        key: test_key(),
        user: user.to_owned(),
        is_approved,
        comment: String::new(),
    }
}

fn protected_log() -> TestLog {
    let mut log = TestLog::new();
    log.version = Configs::version();
    log.publish("one", None).unwrap();
    let protect = Command::Protect {
        namespace: String::new(),
        is_protected: true,
    };
    log.apply(protect).unwrap();
    log
}

#[test]
fn the_protection_of_public_covers_its_other_spellings() {
    for (protected, other) in [("", "PUBLIC"), ("Public", "")] {
        let approvals = Approvals {
            protected: [protected.to_owned()].into(),
            ..Approvals::default()
        };
        assert!(approvals.protects(other) && !approvals.protects("dev"));
    }
}

#[test]
fn the_log_rejects_a_direct_change_that_a_lagging_node_has_accepted() {
    let mut log = protected_log();
    let conditional = Command::If {
        version: 1,
        command: publish_command("two").into(),
    };

    for command in [publish_command("two"), conditional] {
        let expected = Rejection::Protected("public".to_owned());
        assert_eq!(log.apply(command), Err(expected));
    }
    assert_eq!(log.content_seen_by("").as_deref(), Some("one"));
}

#[test]
fn protection_and_proposals_survive_a_snapshot() {
    let mut log = protected_log();
    let id = log
        .apply(propose_command(publish_command("\"two\"\n")))
        .unwrap();

    let mut snapshot = Vec::new();
    Configs::snapshot(&log.state)(&mut snapshot).unwrap();
    let restored = Configs::restore(&log.state, &mut &*snapshot, &mut Vec::new()).unwrap();
    assert_eq!(restored, *log.state.lock());

    *log.state.lock() = restored;
    log.apply(decide_command(id, "bob", true)).unwrap();
    assert_eq!(log.content_seen_by("").as_deref(), Some("\"two\"\n"));
}

#[test]
fn a_restore_keeps_a_current_proposal_and_revives_no_outdated_one() {
    let mut log = protected_log();
    let [outdated, approved] = ["two", "three"].map(|content| {
        log.apply(propose_command(publish_command(content)))
            .unwrap()
    });
    log.apply(decide_command(approved, "bob", true)).unwrap();
    let current = log.apply(propose_command(publish_command("four"))).unwrap();

    log.apply(Command::Restored { wall_ms: 1_000_000 }).unwrap();
    assert_eq!(
        log.apply(decide_command(outdated, "bob", true)),
        Err(Rejection::Outdated)
    );
    log.apply(decide_command(current, "bob", true)).unwrap();
    assert_eq!(log.content_seen_by("").as_deref(), Some("four"));
}

#[test]
fn a_version_detects_a_change_of_only_the_metadata() {
    let mut log = TestLog::new();
    log.version = Configs::version();
    let publish_if = |version| Command::If {
        version,
        command: publish_command("one").into(),
    };

    let created = log.apply(publish_if(0)).unwrap();
    assert_eq!(log.apply(publish_if(0)), Err(Rejection::Outdated));

    // This release has the same content, but a description.
    let described = log.publish("one", None).unwrap();
    assert_eq!(log.apply(publish_if(created)), Err(Rejection::Outdated));
    log.apply(publish_if(described)).unwrap();
}

#[test]
fn the_number_of_stored_proposals_is_bounded() {
    let mut log = protected_log();
    let mut rejected = 0;

    for _ in 0..3 {
        let mut ids = Vec::new();
        let error = loop {
            match log.apply(propose_command(publish_command(&ids.len().to_string()))) {
                Ok(id) => ids.push(id),
                Err(error) => break error,
            }
        };
        assert_eq!((error, ids.len()), (Rejection::TooManyProposals, 200));

        for id in ids {
            log.apply(decide_command(id, "ann", false)).unwrap();
            rejected += 1;
        }
        assert_eq!(
            log.state.lock().approvals().proposals.len(),
            rejected.min(500)
        );
    }
}

#[test]
fn a_batch_is_applied_whole_or_not_at_all() {
    let mut log = protected_log();
    let other_key = Key::new("dev", "g", "other").unwrap();
    let remove_other = Command::Remove {
        key: other_key.clone(),
        gray: None,
    };
    let mut create_other = publish_command("other");
    if let Command::Publish(publish) = &mut create_other {
        publish.key = other_key.clone();
    }

    let batch = Command::Batch(vec![create_other.clone(), publish_command("two")]);
    assert_eq!(
        log.apply(batch.clone()),
        Err(Rejection::Protected("public".to_owned()))
    );
    let disguised = Command::Register(vec![publish_command("two")]);
    assert_eq!(
        log.apply(disguised),
        Err(Rejection::Protected("public".to_owned()))
    );
    let failing = Command::Batch(vec![
        create_other.clone(),
        remove_other.clone(),
        remove_other,
    ]);
    assert!(matches!(log.apply(failing), Err(Rejection::NotFound(_))));
    assert_eq!(log.state.lock().item(&other_key), None);

    // A change of one configuration outdates the whole proposal.
    let outdated = log
        .apply(propose_command(Command::Batch(vec![
            publish_command("two"),
            create_other.clone(),
        ])))
        .unwrap();
    log.apply(create_other).unwrap();
    assert_eq!(
        log.apply(decide_command(outdated, "bob", true)),
        Err(Rejection::Outdated)
    );
    assert_eq!(log.content_seen_by("").as_deref(), Some("one"));
}

#[test]
fn a_repeated_proposal_is_stored_and_announced_once() {
    let mut log = protected_log();
    let ids = [(); 2].map(|()| log.apply(propose_command(publish_command("two"))).unwrap());
    assert_eq!(ids[0], ids[1]);

    // A new leader repeats what its predecessor has not recorded.
    let outstanding = log.state.lock().outstanding(2, 0).unwrap();
    assert_eq!(outstanding.len(), 1);
    log.apply(Command::Announced(outstanding[0])).unwrap();
    assert_eq!(log.state.lock().outstanding(2, 0), Some(Vec::new()));
}
