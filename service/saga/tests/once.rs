//! A repeated start never runs a saga twice, for as long as the engine remembers it.

use diwan_service_saga::engine::{
    Command, Config, Refused, RememberLimits, Request, RequestError, Response, Sagas,
};
use diwan_service_saga::host::Shared;
use serde_json::{Value, json};

use crate::harness::*;

const DAY: u64 = 86_400_000;

/// Returns an engine from which sagas leave as soon as they have finished.
fn engine() -> SagaHarness {
    let mut harness = SagaHarness::new(Config::default(), echo_method_name);
    harness.define(&two_step_definition(json!(null)));
    harness
}

fn start_command(id: &str, key: Option<&str>, params: Value) -> Command {
    Command::Start {
        id: id.into(),
        machine: "two".into(),
        tenant: TENANT.into(),
        business_key: key.map(Into::into),
        params: json_object(params).into(),
    }
}

fn start(
    harness: &mut SagaHarness,
    id: &str,
    key: Option<&str>,
    params: Value,
) -> Result<Response, RequestError> {
    harness.execute(Request::Command(start_command(id, key, params)))
}

fn is_repetition(harness: &mut SagaHarness, id: &str) -> bool {
    start(harness, id, Some(&format!("key-{id}")), json!({}))
        == Err(Refused::SagaExists(id.into()).into())
}

#[test]
fn id_and_business_key_are_remembered_for_a_week() {
    let mut harness = engine();
    assert!(!is_repetition(&mut harness, "s"));
    assert!(harness.sagas.is_empty());

    harness.advance_to(7 * DAY - 1);
    assert!(is_repetition(&mut harness, "s"));
    let error = start(&mut harness, "other", Some("key-s"), json!({})).unwrap_err();
    assert_eq!(
        error.to_string(),
        "business key `key-s` is in use by a finished saga, whose status is SU"
    );
    assert_eq!(harness.calls.len(), 2);

    harness.advance_to(7 * DAY);
    assert!(!is_repetition(&mut harness, "s"));
    assert_eq!(harness.calls.len(), 4);
}

#[test]
fn the_same_id_with_another_input_is_a_conflict() {
    let first = json!({"to": {"bank": "B", "account": 7}, "cents": [500], "_trace_": "1"});
    let reordered = json!({"cents": [500], "to": {"account": 7, "bank": "B"}, "_trace_": "2"});
    let others = [
        (
            None,
            json!({"to": {"bank": "B", "account": 7}, "cents": [500]}),
        ),
        (
            Some("k"),
            json!({"to": {"bank": "B", "account": 8}, "cents": [500]}),
        ),
        (
            Some("k"),
            json!({"to": {"bank": "B", "account": 7}, "cents": ["500"]}),
        ),
        (Some("k"), json!({"to": {"bank": "B", "account": 7}})),
    ];

    for is_running in [true, false] {
        let mut harness = engine();
        if is_running {
            harness.participant = Box::new(|_| None);
        }
        start(&mut harness, "s", Some("k"), first.clone()).unwrap();

        let repeated = start(&mut harness, "s", Some("k"), reordered.clone());
        assert_eq!(repeated, Err(Refused::SagaExists("s".into()).into()));
        for (key, params) in others.clone() {
            let result = start(&mut harness, "s", key, params);
            assert_eq!(result, Err(RequestError::OtherInput("s".into())));
        }
    }
}

#[test]
fn a_period_of_zero_allows_reuse() {
    let mut harness = engine();
    assert!(!is_repetition(&mut harness, "s"));
    let limits = RememberLimits::new(0, 100);
    harness.execute(Request::Remember(limits)).unwrap();

    assert!(!is_repetition(&mut harness, "s"));
    assert!(!is_repetition(&mut harness, "s"));
    assert_eq!(harness.sagas.remember_status().shortened_ms, None);
}

#[test]
fn the_maximum_number_forgets_the_oldest_and_reports_the_shorter_period() {
    let mut harness = engine();
    let limits = RememberLimits::new(DAY, 1_500);
    harness.execute(Request::Remember(limits)).unwrap();

    for number in 0..4_000 {
        harness.advance_to(number * 1_000);
        assert!(!is_repetition(&mut harness, &number.to_string()));
    }
    let status = harness.sagas.remember_status();
    assert_eq!(
        (status.count, status.shortened_ms),
        (1_500, Some(1_500_000))
    );

    // Both forms of a snapshot have the same sagas.
    let (shared, _signals) = Shared::new(Config::default(), None);
    *shared.lock() = Sagas::restore(harness.sagas.snapshot()).unwrap();
    let mut written = Vec::new();
    shared.machine().snapshot()(&mut written).unwrap();
    shared.machine().restore(&mut &written[..]).unwrap();
    assert_eq!(shared.lock().snapshot(), harness.sagas.snapshot());
    assert!(
        shared
            .machine()
            .restore(&mut &written[..written.len() - 1])
            .is_err()
    );

    std::mem::swap(&mut harness.sagas, &mut shared.lock());
    assert!((2_500..4_000).all(|number| is_repetition(&mut harness, &number.to_string())));
    assert!(!is_repetition(&mut harness, "2499"));

    harness.advance_to(2 * DAY);
    harness.apply(Command::Tick).unwrap();
    assert_eq!(harness.sagas.remember_status().shortened_ms, None);
}

#[test]
fn an_outdated_archive_record_is_not_reloaded() {
    let mut harness = engine();
    harness.start("two", json!({})).unwrap();
    let reload = |harness: &mut SagaHarness, number: usize| {
        let record = Box::new(harness.ended[number].clone());
        harness.execute(Request::Command(Command::Reload(record)))
    };

    reload(&mut harness, 0).unwrap();
    harness.compensate(json!({})).unwrap();
    let outdated = RequestError::OutdatedRecord("s".into());
    assert_eq!(reload(&mut harness, 0), Err(outdated));
    reload(&mut harness, 1).unwrap();
}

#[test]
fn a_log_with_older_members_keeps_their_rules() {
    let mut harness = engine();
    harness.sagas.in_version(2);
    assert!(!is_repetition(&mut harness, "s"));
    assert!(!is_repetition(&mut harness, "s"));

    harness.participant = Box::new(|_| None);
    assert!(!is_repetition(&mut harness, "running"));
    let snapshot = serde_json::to_string(&harness.sagas.snapshot()).unwrap();
    assert!(!snapshot.contains("remembered") && !snapshot.contains("input_hash"));

    // After the upgrade, a saga without the hash of its input is remembered too.
    harness.sagas.in_version(5);
    assert!(is_repetition(&mut harness, "running"));
    harness.participant = Box::new(echo_method_name);
    harness.deliver_outcome(harness.unanswered[0], succeeds_with(json!(1)).unwrap());
    assert!(harness.sagas.is_empty());
    assert!(is_repetition(&mut harness, "running"));
}

#[test]
fn only_a_definition_that_declares_it_gets_the_plain_parameters() {
    let marked = json!({"a": {"$class": "com.x.Order"}});
    let plain = json!({"a": {"$map": [["$class", "com.x.Order"]]}});

    for (is_declared, expected) in [(false, &marked), (true, &plain)] {
        let attributes = json!({"Extensions": {"plain_parameters": is_declared}});
        let mut harness = SagaHarness::with_definition(&two_step_definition(attributes), |_| None);
        let request = Request::StartWithPlainForm {
            start: start_command("s", None, marked.clone()),
            plain_params: json_object(plain.clone()).into(),
        };
        harness.execute(request).unwrap();
        assert_eq!(harness.saga().vars.get("a"), Some(&expected["a"]));

        let result = start(&mut harness, "t", None, json!({"@type": "com.x.Order"}));
        assert_eq!(result.is_err(), is_declared);
    }
}
