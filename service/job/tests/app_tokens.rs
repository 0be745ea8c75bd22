//! Tests for the tokens of applications.

use diwan_service_job::state::{
    Command, CommandResult, ExecutorToken, Misfire, Outcome, Rejection, RunState, Scheduler,
    TokenChange, fingerprint,
};
use diwan_storage_service_host::{Service as _, State};

use crate::harness::SchedulerHarness;

fn replace(secret: &str) -> TokenChange {
    TokenChange::Replace(secret.to_owned().into())
}

fn rotate(secret: &str) -> TokenChange {
    TokenChange::Rotate(secret.to_owned().into())
}

fn change(harness: &mut SchedulerHarness, app: &str, change: TokenChange) -> CommandResult {
    let app = app.to_owned();
    harness.apply(Command::ChangeToken { app, change })
}

#[test]
fn each_change_leaves_only_the_expected_tokens_valid() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);

    for (token_change, expected) in [
        (rotate("first"), &["shared", "first"][..]),
        (rotate("first"), &["shared", "first"]),
        (TokenChange::RetireOld, &["first"]),
        (rotate("second"), &["first", "second"]),
        (replace("third"), &["third"]),
        (TokenChange::Remove, &["shared"]),
    ] {
        assert_eq!(change(&mut harness, "bank", token_change), Ok(1));

        let tokens = harness.state.app_tokens();
        let is_valid = |text: &&str| match *text {
            "shared" => tokens.admits(None, "bank"),
            text => tokens.owner(text.as_bytes()) == Some("bank"),
        };
        let valid = ["shared", "first", "second", "third"]
            .into_iter()
            .filter(is_valid);
        assert_eq!(Vec::from_iter(valid), expected);
    }
}

#[test]
fn a_token_has_one_owner_and_a_rotation_drops_no_token() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    change(&mut harness, "bank", rotate("first")).unwrap();

    for (app, token_change) in [("shop", replace("first")), ("bank", rotate("second"))] {
        let result = change(&mut harness, app, token_change);
        assert!(matches!(result, Err(Rejection::Conflict(_))), "{result:?}");
    }
}

#[test]
fn only_the_token_of_its_application_reports_the_result_of_a_run() {
    for (bank_token, reporter, is_accepted) in [
        (None, None, true),
        (None, Some("shop"), false),
        (Some(replace("secret")), None, false),
        (Some(replace("secret")), Some("shop"), false),
        (Some(replace("secret")), Some("bank"), true),
        (Some(rotate("secret")), None, true),
    ] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        if let Some(token) = bank_token {
            change(&mut harness, "bank", token).unwrap();
        }

        let run = harness.trigger("poll");
        let outcome = Outcome::new(200, String::new());
        let result = harness.apply(match reporter.map(str::to_owned) {
            Some(app) => Command::AppResult { app, run, outcome },
            None => Command::Result { run, outcome },
        });

        let expected = if is_accepted {
            (Ok(run), RunState::Succeeded)
        } else {
            (Err(Rejection::WrongToken(run)), RunState::Decided)
        };
        assert_eq!((result, harness.runs()[0].state), expected);
    }
}

#[test]
fn a_revoked_token_loses_its_registrations() {
    for (token_change, executor_count) in [(rotate("secret"), 1), (replace("secret"), 0)] {
        let mut harness = SchedulerHarness::new(Misfire::DoNothing);
        harness.register("http://a/");

        change(&mut harness, "bank", token_change).unwrap();
        assert_eq!(harness.state.addresses("bank").count(), executor_count);
    }
}

#[test]
fn an_executor_gets_only_the_token_with_which_it_has_registered() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    harness.register("http://shared/");
    change(&mut harness, "bank", rotate("first")).unwrap();
    let registration = Command::AppRegister {
        app: "bank".into(),
        address: "http://own/".into(),
        token: fingerprint(b"first"),
    };
    harness.apply(registration).unwrap();
    let first = || ExecutorToken::Registered("first".to_owned().into());

    for (token_change, expected) in [
        (rotate("first"), [ExecutorToken::Shared, first()]),
        (TokenChange::RetireOld, [ExecutorToken::None, first()]),
        (rotate("second"), [ExecutorToken::None, first()]),
        (replace("third"), [ExecutorToken::None, ExecutorToken::None]),
    ] {
        change(&mut harness, "bank", token_change).unwrap();

        let token_for = |address| harness.state.executor_token("bank", address);
        assert_eq!(["http://shared/", "http://own"].map(token_for), expected);
        assert_eq!(token_for("http://unknown/"), ExecutorToken::None);
        let valid = expected.iter().filter(|it| **it != ExecutorToken::None);
        assert_eq!(harness.state.addresses("bank").count(), valid.count());
    }
}

#[test]
fn a_finished_run_keeps_its_application_when_its_job_is_deleted() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    change(&mut harness, "bank", replace("secret")).unwrap();
    let run = harness.trigger("poll");
    let outcome = Outcome::new(200, String::new());
    let app = "bank".to_owned();
    harness
        .apply(Command::AppResult { app, run, outcome })
        .unwrap();
    let finished = harness.runs()[0].clone();

    harness.apply(Command::Remove("poll".into())).unwrap();

    assert_eq!(harness.state.app_of(&finished), "bank");
}

#[test]
fn the_expiry_of_a_foreign_registration_does_not_end_a_run() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    change(&mut harness, "bank", replace("secret")).unwrap();
    let address = "http://a/".to_owned();
    let run = harness.trigger("poll");

    let executor = address.clone();
    harness.apply(Command::Sent { run, executor }).unwrap();
    let app = "shop".to_owned();
    harness.apply(Command::Register { app, address }).unwrap();
    harness.advance_time(100_000);

    assert_eq!(harness.state.run(run).unwrap().state, RunState::Running);
}

#[test]
fn a_snapshot_has_the_tokens_and_the_zone_but_debug_output_has_no_token() {
    let mut harness = SchedulerHarness::new(Misfire::DoNothing);
    change(&mut harness, "bank", replace("hunter2")).unwrap();
    harness
        .apply(Command::SetZone("Asia/Tokyo".into()))
        .unwrap();

    let (state, _) = State::new(harness.state, None);
    let mut bytes = Vec::new();
    Scheduler::snapshot(&state)(&mut bytes).unwrap();
    let restored = Scheduler::restore(&state, &mut &bytes[..], &mut Vec::new()).unwrap();

    assert_eq!(restored.app_tokens().owner(b"hunter2"), Some("bank"));
    assert_eq!(restored.zone(), Some("Asia/Tokyo"));
    assert!(!format!("{restored:?}").contains("hunter2"));
}
