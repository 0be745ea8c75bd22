//! Tests of the registry state machine's requests and provider lists, in virtual time.

use std::collections::BTreeMap;
use std::time::Duration;

use diwan_wire_registry::{
    BaseRegister, DataBox, EventType, ReceivedData, RegisterResponse, Request,
};
use proptest::prelude::*;

use super::client::{PushError, RegistryStateMachine};
use super::*;
use crate::registry::RegistryEvent;

const SERVICE: &str = "com.x.Shop:1.0";
const ZONE: &str = "DEFAULT_ZONE";

struct Harness {
    state: RegistryStateMachine,
    now: Now,
    sent: Vec<(Ticket, Request)>,
}

fn instances(range: std::ops::Range<u16>) -> Vec<String> {
    let mut list: Vec<String> = range.map(|port| format!("127.0.0.1:{port}?p=1")).collect();
    list.sort();
    list
}

fn success_response(version: i64) -> RegisterResponse {
    RegisterResponse {
        success: true,
        version,
        ..RegisterResponse::default()
    }
}

fn base_register(request: &Request) -> &BaseRegister {
    match request {
        Request::PublisherRegister(publisher) => &publisher.base,
        Request::SubscriberRegister(subscriber) => &subscriber.base,
        other => panic!("{other:?}"),
    }
}

impl Harness {
    fn new() -> Self {
        Self::with_config(Config::default(), BTreeMap::new())
    }

    fn with_config(config: Config, snapshot: BTreeMap<String, Vec<String>>) -> Self {
        let monotonic = Duration::from_secs(1000);
        Self {
            state: RegistryStateMachine::new(config, snapshot),
            now: Now {
                monotonic,
                unix_ms: 1_800_000_000_000,
            },
            sent: Vec::new(),
        }
    }

    fn advance_ms(&mut self, millis: u64) {
        self.now.monotonic += Duration::from_millis(millis);
        self.now.unix_ms += millis as i64;
        self.state.advance(self.now);
    }

    fn publish(&mut self, id: &str) {
        let purpose = Purpose::Publish("127.0.0.1:1?p=1".to_owned());
        self.state
            .register(RegistId(id.to_owned()), SERVICE, purpose, self.now);
    }

    fn subscribe(&mut self) {
        let id = RegistId("sub".to_owned());
        self.state
            .register(id, SERVICE, Purpose::Subscribe, self.now);
    }

    fn unregister(&mut self, id: &str) {
        self.state.unregister(&RegistId(id.to_owned()), self.now);
    }

    fn connect(&mut self) {
        self.state.on_connected(self.now);
    }

    /// Returns the ID, event type and version of each outgoing request.
    fn requests(&mut self) -> Vec<(String, EventType, i64)> {
        self.sent = self.state.take_due_requests(self.now);
        let summarize = |request: &Request| {
            let base = base_register(request);
            (
                base.regist_id.clone().unwrap(),
                base.event(),
                base.version.unwrap(),
            )
        };
        self.sent
            .iter()
            .map(|(_, request)| summarize(request))
            .collect()
    }

    /// Responds to all requests of the last batch.
    fn respond_to_all(&mut self, make_response: impl Fn(i64) -> Result<RegisterResponse, String>) {
        for (ticket, request) in std::mem::take(&mut self.sent) {
            let version = base_register(&request).version.unwrap();
            self.state
                .on_response(&ticket, make_response(version), self.now);
        }
    }

    fn push(&mut self, version: i64, list: Vec<String>) {
        let push = push_message(version, [(ZONE, list)]);
        self.state.on_push(push, self.now).unwrap();
    }

    /// Returns the list that consumers see, if it has changed.
    fn delivered_list(&mut self) -> Option<Vec<String>> {
        let mut shown = self.state.take_changed_lists();
        assert!(shown.len() <= 1);
        shown.pop().map(|shown| shown.instances)
    }

    fn events(&mut self) -> Vec<RegistryEvent> {
        self.state.take_events()
    }
}

fn push_message<const N: usize>(version: i64, zones: [(&str, Vec<String>); N]) -> ReceivedData {
    let boxes = |list: Vec<String>| list.into_iter().map(|data| DataBox { data: Some(data) });
    let zones = zones.map(|(zone, list)| (zone.to_owned(), boxes(list).collect()));
    ReceivedData {
        data_id: Some(format!("{SERVICE}@DEFAULT")),
        segment: Some("DefaultDataCenter".to_owned()),
        local_zone: Some(ZONE.to_owned()),
        version: Some(version),
        subscriber_regist_ids: Some(vec!["other".to_owned(), "sub".to_owned()]),
        data: Some(zones.into()),
        ..ReceivedData::default()
    }
}

#[test]
fn registration_fields_match_the_sofaregistry_client() {
    let mut harness = Harness::new();
    harness.publish("p");
    harness.subscribe();
    harness.connect();

    let sent = harness.requests();
    assert_eq!(sent.len(), 2);
    let (Request::PublisherRegister(publisher), Request::SubscriberRegister(subscriber)) =
        (&harness.sent[0].1, &harness.sent[1].1)
    else {
        panic!("{:?}", harness.sent)
    };

    assert_eq!(
        publisher.base.data_id.as_deref(),
        Some("com.x.Shop:1.0@DEFAULT")
    );
    assert_eq!(publisher.base.group.as_deref(), Some("SOFA"));
    assert_eq!(publisher.base.timestamp, Some(1_800_000_000_000));
    let data = publisher.data_list.as_ref().unwrap();
    assert_eq!(data[0].data.as_deref(), Some("127.0.0.1:1?p=1"));
    assert_eq!(subscriber.scope.as_deref(), Some("global"));
    assert!(!subscriber.accept_multi);
}

#[test]
fn everything_is_registered_again_on_every_connection() {
    let mut harness = Harness::new();
    harness.publish("p");
    assert_eq!(harness.requests(), [], "not connected");

    harness.connect();
    assert_eq!(
        harness.requests(),
        [("p".to_owned(), EventType::Register, 1)]
    );
    harness.respond_to_all(|version| Ok(success_response(version)));
    harness.advance_ms(10_000);
    assert_eq!(harness.requests(), []);
    assert_eq!(harness.events().len(), 1);

    harness.state.on_disconnected();
    harness.subscribe();
    assert_eq!(harness.requests(), []);
    harness.connect();
    let both = [
        ("p".to_owned(), EventType::Register, 1),
        ("sub".to_owned(), EventType::Register, 1),
    ];
    assert_eq!(harness.requests(), both);

    // Responses from a closed connection are ignored.
    let late = std::mem::take(&mut harness.sent);
    harness.state.on_disconnected();
    harness.connect();
    assert_eq!(harness.requests(), both);
    for (ticket, _) in late {
        harness
            .state
            .on_response(&ticket, Ok(success_response(1)), harness.now);
    }
    assert_eq!(harness.events(), []);
    harness.respond_to_all(|version| Ok(success_response(version)));
    assert_eq!(harness.events().len(), 2);
}

#[test]
fn failed_registration_is_retried_after_a_second() {
    let failures: [fn(i64) -> Result<RegisterResponse, String>; 3] = [
        |_| Err("no answer".to_owned()),
        |_| Ok(RegisterResponse::default()),
        |version| Ok(success_response(version + 1)),
    ];

    let mut harness = Harness::new();
    harness.publish("p");
    harness.connect();

    for failure in failures {
        assert_eq!(harness.requests().len(), 1);
        harness.respond_to_all(failure);
        assert!(matches!(
            harness.events()[..],
            [RegistryEvent::NotRegistered { .. }]
        ));
        harness.advance_ms(999);
        assert_eq!(harness.requests(), []);
        let second = harness.now.monotonic + Duration::from_millis(1);
        assert_eq!(harness.state.next_deadline(), Some(second));
        harness.advance_ms(1);
    }

    assert_eq!(harness.requests().len(), 1);
}

#[test]
fn rejected_registration_is_retried_only_after_a_reconnect() {
    let mut harness = Harness::new();
    harness.publish("p");
    harness.connect();

    harness.requests();
    harness.respond_to_all(|version| {
        Ok(RegisterResponse {
            refused: true,
            message: Some("too much".to_owned()),
            version,
            ..RegisterResponse::default()
        })
    });

    let refused = RegistryEvent::Refused {
        service: SERVICE.to_owned(),
        regist_id: "p".to_owned(),
        reason: "too much".to_owned(),
    };
    assert_eq!(harness.events(), [refused]);

    harness.advance_ms(100_000);
    assert_eq!(harness.requests(), []);
    harness.state.on_disconnected();
    harness.connect();
    assert_eq!(harness.requests().len(), 1);
}

#[test]
fn deregistration_ends_on_confirmation_or_disconnect() {
    let mut harness = Harness::new();
    for id in ["a", "b", "c"] {
        harness.publish(id);
    }
    harness.connect();
    assert_eq!(harness.requests().len(), 3);

    // Unregister while the first request is in flight. The second request has a new version, and
    // only its response takes effect.
    let early = harness.sent.clone();
    harness.unregister("a");
    harness.unregister("a");
    assert_eq!(
        harness.requests(),
        [("a".to_owned(), EventType::Unregister, 2)]
    );
    let Request::PublisherRegister(publisher) = &harness.sent[0].1 else {
        panic!()
    };
    assert_eq!(publisher.data_list, None);

    let unregister = std::mem::replace(&mut harness.sent, early);
    harness.respond_to_all(|version| Ok(success_response(version)));
    assert_eq!(harness.state.take_ended(), []);
    harness.sent = unregister;
    harness.respond_to_all(|version| Ok(success_response(version)));
    assert_eq!(
        harness.state.take_ended(),
        [(RegistId("a".to_owned()), true)]
    );

    // A disconnect ends a pending deregistration without confirmation.
    harness.unregister("b");
    harness.requests();
    harness.state.on_disconnected();
    assert_eq!(
        harness.state.take_ended(),
        [(RegistId("b".to_owned()), false)]
    );

    // So does a deregistration while disconnected, and nothing is sent after reconnecting.
    harness.unregister("c");
    assert_eq!(
        harness.state.take_ended(),
        [(RegistId("c".to_owned()), false)]
    );
    harness.connect();
    assert_eq!(harness.requests(), []);
    assert_eq!(harness.state.publisher_count(), 0);

    // An unknown ID ends immediately.
    harness.unregister("nobody");
    assert_eq!(
        harness.state.take_ended(),
        [(RegistId("nobody".to_owned()), false)]
    );
}

#[test]
fn at_most_64_registrations_are_in_flight() {
    let mut harness = Harness::new();
    for number in 0..100 {
        harness.publish(&number.to_string());
    }
    harness.connect();
    assert_eq!(harness.requests().len(), 64);
    assert_eq!(harness.state.next_deadline(), None);
    harness.respond_to_all(|version| Ok(success_response(version)));
    assert_eq!(harness.requests().len(), 36);
}

#[test]
fn only_newer_and_changed_lists_are_delivered() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    assert_eq!(harness.delivered_list(), None, "nothing is known");

    // The push arrives even before the response to the registration.
    harness.push(10, Vec::new());
    harness.advance_ms(999);
    assert_eq!(harness.delivered_list(), None, "it may be too early to say");
    harness.advance_ms(1);
    assert_eq!(harness.delivered_list(), Some(Vec::new()));

    harness.push(11, instances(1..5));
    assert_eq!(harness.delivered_list(), Some(instances(1..5)));
    harness.push(12, instances(1..5));
    assert_eq!(harness.delivered_list(), None);

    harness.push(12, instances(1..6));
    harness.push(11, instances(1..7));
    assert_eq!(harness.delivered_list(), None, "nothing newer");
    let outdated = |event: &RegistryEvent| matches!(event, RegistryEvent::PushOutdated { .. });
    assert_eq!(
        harness
            .events()
            .iter()
            .filter(|event| outdated(event))
            .count(),
        2
    );

    // The providers have unregistered.
    harness.push(13, Vec::new());
    assert_eq!(harness.delivered_list(), Some(Vec::new()));
}

#[test]
fn empty_first_list_is_delayed() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    harness.push(1, Vec::new());
    harness.advance_ms(500);
    harness.push(2, instances(0..1));
    assert_eq!(harness.delivered_list(), Some(instances(0..1)));
    harness.push(3, Vec::new());
    assert_eq!(harness.delivered_list(), Some(Vec::new()), "it has gone");
    let is_list_change = |event: &RegistryEvent| matches!(event, RegistryEvent::ListChanged { .. });
    assert!(harness.events().iter().all(is_list_change));
}

#[test]
fn lower_versions_are_accepted_after_a_reconnect() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    harness.push(1000, instances(1..3));
    harness.delivered_list();

    harness.state.on_disconnected();
    assert_eq!(harness.delivered_list(), None, "the list stays");
    harness.connect();
    harness.push(5, instances(1..4));
    assert_eq!(harness.delivered_list(), Some(instances(1..4)));

    harness.push(4, instances(1..3));
    assert_eq!(harness.delivered_list(), None);
}

/// Each case is (instances before, instances after a reconnect, whether the list applies
/// immediately).
#[test]
fn a_list_that_loses_too_much_after_a_reconnect_is_held_back() {
    for (before, after, is_applied) in [
        (1, 0, false),
        (4, 1, false),
        (10, 4, false),
        (10, 0, false),
        (3, 1, true),
        (4, 2, true),
        (10, 5, true),
        (2, 2, true),
        (2, 9, true),
        (0, 0, true),
    ] {
        // Establish the first list.
        let mut harness = Harness::new();
        harness.subscribe();
        harness.connect();
        let old = instances(0..before);
        let new = instances(0..after);
        harness.push(1, old.clone());
        harness.advance_ms(1000);
        assert_eq!(harness.delivered_list(), Some(old.clone()));

        // The first push after a reconnect is delivered only if it is applied and has changed.
        harness.state.on_disconnected();
        harness.connect();
        harness.push(2, new.clone());
        let expected = (is_applied && old != new).then(|| new.clone());
        assert_eq!(harness.delivered_list(), expected, "{before} -> {after}");
        if is_applied {
            continue;
        }

        let held = RegistryEvent::ListHeldBack {
            service: SERVICE.to_owned(),
            kept: before.into(),
            came: after.into(),
        };
        assert!(harness.events().contains(&held));

        // A list that was held back applies after 30 seconds.
        harness.advance_ms(29_999);
        assert_eq!(harness.delivered_list(), None);
        harness.advance_ms(1);
        assert_eq!(harness.delivered_list(), Some(new), "{before} -> {after}");
    }
}

#[test]
fn reregistered_instances_release_a_held_back_list() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    harness.push(1, instances(0..10));
    harness.state.on_disconnected();
    harness.delivered_list();
    harness.connect();

    // After a registry restart, the providers register again one by one, and one has a new address.
    for count in 0..5 {
        harness.push(2 + i64::from(count), instances(0..count));
        assert_eq!(harness.delivered_list(), None, "{count}");
        harness.advance_ms(100);
    }

    harness.push(10, vec!["127.0.0.1:99?p=1".to_owned()]);
    assert_eq!(
        harness.delivered_list().unwrap().len(),
        11,
        "the new one can be called at once"
    );
    harness.push(11, instances(0..6));
    assert_eq!(harness.delivered_list(), Some(instances(0..6)));

    // From now on, removals apply immediately.
    harness.push(12, instances(0..1));
    assert_eq!(harness.delivered_list(), Some(instances(0..1)));
    harness.push(13, Vec::new());
    assert_eq!(harness.delivered_list(), Some(Vec::new()));

    let events = harness.events();
    let held = events
        .iter()
        .filter(|event| matches!(event, RegistryEvent::ListHeldBack { .. }));
    assert_eq!(held.count(), 1, "reported once");
}

#[test]
fn instance_with_changed_entry_is_not_listed_twice() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    harness.push(1, instances(0..4));

    harness.state.on_disconnected();
    harness.connect();
    harness.delivered_list();

    harness.push(2, vec!["127.0.0.1:3?p=1&weight=7".to_owned()]);
    let mut both = instances(0..3);
    both.push("127.0.0.1:3?p=1&weight=7".to_owned());
    assert_eq!(harness.delivered_list(), Some(both.clone()));

    // After the connection closes, the merged list stays in effect.
    harness.state.on_disconnected();
    harness.advance_ms(100_000);
    assert_eq!(harness.delivered_list(), None);
    harness.connect();
    harness.push(1, both.clone());
    assert_eq!(harness.delivered_list(), None);
}

#[test]
fn zero_hold_time_applies_every_list_immediately() {
    let guard = GuardRule {
        hold: Duration::ZERO,
        ..GuardRule::default()
    };
    let config = Config {
        guard,
        ..Config::default()
    };

    let mut harness = Harness::with_config(config, BTreeMap::new());
    harness.subscribe();
    for version in [1, 2] {
        harness.connect();
        harness.push(version, instances(0..10));
        harness.delivered_list();
        harness.state.on_disconnected();
        harness.connect();
        harness.push(version, Vec::new());
        assert_eq!(harness.delivered_list(), Some(Vec::new()));
    }
}

#[test]
fn snapshot_is_used_if_no_list_arrives_in_time() {
    // The registry does not respond, so the snapshot applies after one second.
    let snapshot = BTreeMap::from([(SERVICE.to_owned(), instances(1..5))]);
    let mut harness = Harness::with_config(Config::default(), snapshot.clone());
    harness.subscribe();
    assert_eq!(harness.delivered_list(), None);
    harness.advance_ms(999);
    assert_eq!(harness.delivered_list(), None);
    harness.advance_ms(1);
    assert_eq!(harness.delivered_list(), Some(instances(1..5)));
    assert_eq!(
        harness.events()[0],
        RegistryEvent::SnapshotUsed {
            service: SERVICE.to_owned(),
            instances: 4
        }
    );
    assert_eq!(harness.state.next_deadline(), None);

    // An empty snapshot list is ignored.
    let empty = BTreeMap::from([(SERVICE.to_owned(), Vec::new())]);
    let mut harness = Harness::with_config(Config::default(), empty);
    harness.subscribe();
    harness.advance_ms(10_000);
    assert_eq!(harness.delivered_list(), None);

    // The registry responds in time, so its list applies and is saved.
    let mut harness = Harness::with_config(Config::default(), snapshot.clone());
    harness.subscribe();
    harness.connect();
    harness.push(1, instances(3..7));
    assert_eq!(harness.delivered_list(), Some(instances(3..7)));
    let saved = harness.state.lists().changed_snapshot().cloned();
    assert_eq!(saved.unwrap()[SERVICE], instances(3..7));
    assert_eq!(harness.state.lists().changed_snapshot(), None);

    // The registry responds in time, but it has just started and its list is empty.
    let mut harness = Harness::with_config(Config::default(), snapshot);
    harness.subscribe();
    harness.connect();
    harness.push(1, Vec::new());
    assert_eq!(harness.delivered_list(), Some(instances(1..5)));
    assert_eq!(harness.state.lists().changed_snapshot(), None);
    harness.advance_ms(30_000);
    assert_eq!(harness.delivered_list(), Some(Vec::new()));
    let saved = harness.state.lists().changed_snapshot().cloned();
    assert_eq!(saved.unwrap()[SERVICE], [""; 0]);
}

#[test]
fn data_centres_are_merged_and_the_local_zone_is_preferred() {
    let mut harness = Harness::new();
    harness.subscribe();
    harness.connect();
    harness.push(10, instances(0..2));

    let other = ReceivedData {
        segment: Some("other".to_owned()),
        ..push_message(3, [(ZONE, instances(5..6))])
    };
    harness.state.on_push(other, harness.now).unwrap();
    let mut all = instances(0..2);
    all.extend(instances(5..6));
    assert_eq!(harness.delivered_list(), Some(all));

    let in_cell = |version, local: &str, local_ports: std::ops::Range<u16>| {
        let mut harness = Harness::new();
        harness.subscribe();
        harness.connect();
        let push = ReceivedData {
            local_zone: Some(local.to_owned()),
            ..push_message(
                version,
                [("east", instances(local_ports)), ("west", instances(7..9))],
            )
        };
        harness.state.on_push(push, harness.now).unwrap();
        harness.delivered_list().unwrap()
    };
    assert_eq!(in_cell(1, "EAST", 1..3), instances(1..3));
    assert_eq!(in_cell(1, "", 1..3).len(), 4);
    assert_eq!(
        in_cell(1, "east", 0..0),
        instances(7..9),
        "rather than none"
    );
    assert_eq!(in_cell(1, "north", 1..3).len(), 4);
}

#[test]
fn invalid_push_changes_nothing() {
    let config = Config {
        instances_max: 3,
        ..Config::default()
    };
    let mut harness = Harness::with_config(config, BTreeMap::new());
    harness.subscribe();
    harness.connect();
    harness.push(1, instances(0..3));
    harness.delivered_list();

    let valid_push = || push_message(2, [(ZONE, instances(0..1))]);
    let data_id = format!("{SERVICE}@DEFAULT");
    // Pushes without data, without a version, for an unknown subscriber, and with too many
    // instances.
    for (push, expected_error) in [
        (
            ReceivedData {
                data: None,
                ..valid_push()
            },
            PushError::Missing {
                data_id: data_id.clone(),
                what: "data",
            },
        ),
        (
            ReceivedData {
                version: None,
                ..valid_push()
            },
            PushError::Missing {
                data_id: data_id.clone(),
                what: "version",
            },
        ),
        (
            ReceivedData {
                subscriber_regist_ids: Some(vec!["x".to_owned()]),
                ..valid_push()
            },
            PushError::NoSubscriber {
                data_id: data_id.clone(),
            },
        ),
        (
            push_message(2, [(ZONE, instances(0..2)), ("b", instances(2..4))]),
            PushError::TooMany {
                data_id: data_id.clone(),
                instances: 4,
                limit: 3,
            },
        ),
    ] {
        assert_eq!(
            harness.state.on_push(push, harness.now),
            Err(expected_error)
        );
        assert_eq!(harness.delivered_list(), None);
    }

    // The rejected pushes did not advance the version.
    harness.push(2, instances(0..2));
    assert_eq!(harness.delivered_list(), Some(instances(0..2)));
}

proptest! {
    /// For any sequence of events: once a connection outlasts the hold period, consumers see its
    /// newest list and all registrations are on it.
    #[test]
    fn state_converges_after_any_event_sequence(
        steps in proptest::collection::vec((0..6_u8, 0..12_u16, 1..50_i64), 1..60),
        last in 0..12_u16,
    ) {
        let mut world = Harness::new();
        world.subscribe();
        world.publish("p");
        let mut seen = Vec::new();
        for (step, count, version) in steps {
            match step {
                0 => world.connect(),
                1 => world.state.on_disconnected(),
                2 => world.push(version, instances(0..count)),
                3 => world.advance_ms(u64::from(count) * 1000),
                4 => drop(world.requests()),
                _ => world.respond_to_all(|version| Ok(success_response(version))),
            }
            if let Some(shown) = world.delivered_list() {
                seen = shown;
            }
        }
        world.state.on_disconnected();
        world.connect();
        world.push(1, instances(0..last));
        prop_assert_eq!(world.requests().len(), 2);
        world.respond_to_all(|version| Ok(success_response(version)));
        world.advance_ms(30_000);
        prop_assert_eq!(world.requests().len(), 0);
        prop_assert_eq!(world.state.next_deadline(), None);
        prop_assert_eq!(world.delivered_list().unwrap_or(seen), instances(0..last));
    }
}
