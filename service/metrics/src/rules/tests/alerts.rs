//! The life of alerts, from evaluations through the state machine to the queue, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_promql::{GapSensitivity, Labels, Query};
use diwan_storage_log::LogTime;
use diwan_storage_service_host::{Context, Output, Service as _, State};
use diwan_wire_admin::alerts::ReceiverSettings;

use crate::rules::RuleError;
use crate::rules::alerting::{
    EvaluationScope, GRACE_MS, PAIRS_BYTES_MAX, TrackedAlerts, instantiate_alerts,
};
use crate::rules::file::AlertingFields;
use crate::rules::state::{Alert, Command, Outcome, QUEUE_MAX, Rejection, RulesLedger, Transition};
use crate::rules::template::{Template, TemplateEnvironment, VectorElement};

const GRACE_S: i64 = GRACE_MS / 1_000;

fn instantiate_for_series(
    rule: &AlertingFields,
    series: &[[(&str, &str); 2]],
    value: f64,
) -> Result<BTreeMap<u64, Alert>, RuleError> {
    let elements = Vec::from_iter(series.iter().map(|labels| VectorElement {
        labels: Labels::from_iter(*labels),
        value,
    }));

    instantiate_alerts(
        "A",
        rule,
        &elements,
        &TemplateEnvironment {
            time_ms: 0,
            external_labels: &[("region".into(), "east".into())].into(),
            external_url: "http://console/",
            query: &|_| Ok(Vec::new()),
        },
    )
}

/// A leader with one rule and one receiver. Its log has version 1, whose queue shows each change.
#[derive(Default)]
struct Scenario {
    rule: AlertingFields,
    ledger: RulesLedger,
    tracked: TrackedAlerts,
    sensitivity: GapSensitivity,
    loss_ms: Option<i64>,
    takeover: Option<Duration>,
    unconfirmed: BTreeSet<u64>,
    started_ms: i64,
    writes: usize,
}

impl Scenario {
    fn new(for_s: i64, keep_firing_for_s: i64) -> Self {
        let annotations = [(
            "summary".to_owned(),
            Template::parse("{{ $value }}").unwrap(),
        )]
        .into();
        let rule = AlertingFields {
            for_ms: for_s * 1_000,
            keep_firing_for_ms: keep_firing_for_s * 1_000,
            annotations,
            ..AlertingFields::default()
        };

        let mut scenario = Self {
            rule,
            ..Self::default()
        };
        scenario.add_receiver("first");
        scenario
    }

    fn add_receiver(&mut self, name: &str) {
        self.apply(Command::Receiver {
            name: name.to_owned(),
            settings: Some(ReceiverSettings::default()),
        })
        .unwrap();
    }

    fn apply(&mut self, command: Command) -> Outcome {
        let context = Context {
            index: 1,
            now: LogTime(0),
            wall: None,
            epoch: 1,
            version: 1,
        };
        let command = RulesLedger::decode(&RulesLedger::encode(&[command])).remove(0);
        self.ledger.apply(context, command, &mut Output::default())
    }

    fn empty_transition(&self) -> Transition {
        Transition {
            epoch: 1,
            revision: self.ledger.revision,
            ..Transition::default()
        }
    }

    /// Evaluates the rule, and returns the state of its alert.
    fn evaluate_at(&mut self, second: i64, is_true: bool, missing: &[&str]) -> &'static str {
        let series = [[("__name__", "x"), ("job", "web")]];
        let alerts =
            instantiate_for_series(&self.rule, &series[..usize::from(is_true)], second as f64)
                .unwrap();
        let time_ms = second * 1_000;
        let missing = BTreeSet::from_iter(missing.iter().map(ToString::to_string));

        let logged = self.ledger.alerts.get("").cloned().unwrap_or_default();
        let scope = EvaluationScope {
            time_ms,
            missing_nodes: &missing,
            sensitivity: self.sensitivity,
            unconfirmed: &self.unconfirmed,
            loss_ms: self.loss_ms,
            takeover: self.takeover,
            started_ms: self.started_ms,
        };
        self.tracked = self.tracked.advance(&self.rule, &logged, alerts, &scope);
        let (changed, ended) = self.tracked.differences_from_log(&logged);

        if !changed.is_empty() || !ended.is_empty() {
            self.writes += 1;
            let transition = Transition {
                time_ms,
                changed,
                ended,
                ..self.empty_transition()
            };
            // A write whose response was lost is applied twice.
            self.apply(Command::Alerts(transition.clone())).unwrap();
            self.apply(Command::Alerts(transition)).unwrap();
        }

        self.ledger
            .alerts
            .values()
            .flatten()
            .next()
            .map_or("inactive", |(_, alert)| alert.state())
    }

    /// Replaces the leader with one that has only a snapshot of the log.
    fn fail_over(&mut self) {
        let (state, _) = State::new(self.ledger.clone(), None);
        let mut snapshot = Vec::new();
        RulesLedger::snapshot(&state)(&mut snapshot).unwrap();
        self.ledger = RulesLedger::restore(&state, &mut &snapshot[..], &mut Vec::new()).unwrap();
        self.tracked = TrackedAlerts::default();
    }

    /// Returns the second at which each queued alert fired, and that at which it was resolved.
    fn queued_seconds(&self) -> Vec<(i64, Option<i64>)> {
        let queued = self.ledger.queued_from(0);
        queued
            .map(|notification| {
                (
                    notification.alert.fired_ms.unwrap() / 1_000,
                    notification.resolved_ms.map(|ms| ms / 1_000),
                )
            })
            .collect()
    }
}

#[test]
fn alert_fires_after_its_for_duration_and_only_state_changes_are_logged() {
    let mut scenario = Scenario::new(30, 0);
    let steps = [
        (0, false, "inactive"),
        (10, true, "pending"),
        (20, false, "inactive"),
        (30, true, "pending"),
        (59, true, "pending"),
        (60, true, "firing"),
        (70, true, "firing"),
        (80, true, "firing"),
        (90, false, "inactive"),
        (100, false, "inactive"),
    ];

    for (second, is_true, state) in steps {
        assert_eq!(
            scenario.evaluate_at(second, is_true, &[]),
            state,
            "{second}"
        );
    }

    assert_eq!(
        (scenario.writes, scenario.queued_seconds()),
        (5, vec![(60, None), (60, Some(90))])
    );
}

#[test]
fn keep_firing_for_holds_an_alert_across_short_gaps() {
    let mut scenario = Scenario::new(0, 30);
    for (second, is_true) in [(0, true), (10, false), (30, true), (40, false), (69, false)] {
        assert_eq!(
            scenario.evaluate_at(second, is_true, &[]),
            "firing",
            "{second}"
        );
    }
    assert_eq!(scenario.evaluate_at(70, false, &[]), "inactive");
    assert_eq!(scenario.queued_seconds(), [(0, None), (0, Some(70))]);
}

#[test]
fn a_new_leader_continues_the_alerts_and_waits_for_samples() {
    let mut scenario = Scenario::new(30, 0);
    scenario.evaluate_at(0, true, &[]);

    scenario.fail_over();
    assert_eq!(scenario.evaluate_at(30, true, &[]), "firing");

    scenario.fail_over();
    assert_eq!(
        [
            scenario.evaluate_at(1_000, false, &[]),
            scenario.evaluate_at(1_100, true, &[])
        ],
        ["firing"; 2]
    );

    scenario.fail_over();
    assert_eq!(scenario.evaluate_at(2_000, false, &[]), "firing");
    assert_eq!(
        scenario.evaluate_at(2_000 + GRACE_S, false, &[]),
        "inactive"
    );
    assert_eq!(
        scenario.queued_seconds(),
        [(30, None), (30, Some(2_000 + GRACE_S))]
    );
}

#[test]
fn after_a_restart_a_pending_alert_waits_for_new_samples() {
    for (for_s, wait_s) in [(50, 50), (900, GRACE_S)] {
        let mut scenario = Scenario::new(for_s, 0);
        scenario.evaluate_at(0, true, &[]);
        scenario.fail_over();
        scenario.started_ms = 1_000_000;

        let states = [1, wait_s - 1, wait_s].map(|s| scenario.evaluate_at(1_000 + s, true, &[]));
        assert_eq!(states, ["pending", "pending", "firing"], "{for_s}");
    }
}

#[test]
fn alert_is_not_resolved_while_a_node_that_it_may_need_is_missing() {
    let mut scenario = Scenario::new(0, 0);
    scenario.evaluate_at(0, true, &[]);
    assert_eq!(
        [
            scenario.evaluate_at(10, false, &["b"]),
            scenario.evaluate_at(9_000, false, &["b"]),
            scenario.evaluate_at(9_010, false, &[])
        ],
        ["firing"; 3]
    );

    assert_eq!(
        scenario.evaluate_at(9_000 + GRACE_S, false, &[]),
        "inactive"
    );

    // This alert has fired without the samples of the node, so it can also end without them.
    scenario.evaluate_at(10_000, true, &["b"]);
    assert_eq!(scenario.evaluate_at(10_010, false, &["b"]), "inactive");

    let mut pending = Scenario::new(30, 0);
    pending.evaluate_at(0, true, &[]);
    assert_eq!(pending.evaluate_at(60, false, &["b"]), "pending");
}

#[test]
fn an_alert_that_a_missing_node_may_have_caused_stays_pending() {
    // The node is missing from the start until second 1,000.
    for (expression, first_firing_second) in [
        ("errors > 0", 0),
        ("sum(rate(errors[5m])) / sum(rate(calls[5m])) > 0.1", 300),
        ("sum(increase(orders[1h])) < 100", 1_000 + GRACE_S),
    ] {
        let mut scenario = Scenario::new(0, 0);
        scenario.sensitivity = Query::parse(expression).unwrap().gap_sensitivity(&|_| None);

        for second in (0..=first_firing_second).step_by(10) {
            let missing: &[&str] = if second <= 1_000 { &["b"] } else { &[] };
            let is_firing = scenario.evaluate_at(second, true, missing) == "firing";
            assert_eq!(
                is_firing,
                second == first_firing_second,
                "{expression} at {second}"
            );
            assert_eq!(scenario.tracked.withheld.is_empty(), is_firing);
        }
    }
}

#[test]
fn a_rule_on_scraped_series_fires_once_the_other_nodes_have_taken_over() {
    let scenario = |expression: &str| {
        let mut scenario = Scenario::new(0, 0);
        scenario.sensitivity = Query::parse(expression).unwrap().gap_sensitivity(&|_| None);
        scenario.takeover = Some(Duration::from_secs(30));
        scenario
    };

    // Each further missing node restarts the wait.
    let mut instant = scenario("sum(up) < 2");
    let steps = [(0, "b"), (20, "c"), (49, "c"), (50, "c")];
    let states = steps.map(|(second, node)| instant.evaluate_at(second, true, &[node]));
    assert_eq!(states, ["pending", "pending", "pending", "firing"]);

    let mut range = scenario("sum(rate(orders[1m])) < 2");
    let states = [0, 89, 90].map(|second| range.evaluate_at(second, true, &["b"]));
    assert_eq!(states, ["pending", "pending", "firing"]);
}

#[test]
fn an_alert_does_not_end_because_its_samples_have_left_with_a_removed_node() {
    let mut scenario = Scenario::new(0, 0);
    scenario.evaluate_at(0, true, &[]);
    scenario.loss_ms = Some(5_000);

    let states = [10, 4 + GRACE_S].map(|second| scenario.evaluate_at(second, false, &[]));
    assert_eq!(states, ["firing", "firing"]);
    assert_ne!(scenario.evaluate_at(5 + GRACE_S, false, &[]), "firing");
}

#[test]
fn a_test_for_absence_waits_until_a_lost_disk_is_outside_its_range() {
    let mut scenario = Scenario::new(0, 0);
    let query = Query::parse("absent_over_time(backup[1d])").unwrap();
    scenario.sensitivity = query.gap_sensitivity(&|_| None);
    scenario.loss_ms = Some(0);

    let states = [600, 86_399, 86_400].map(|second| scenario.evaluate_at(second, true, &[]));
    assert_eq!(states, ["pending", "pending", "firing"]);
}

#[test]
fn time_in_which_a_pending_alert_is_only_held_does_not_count_towards_for() {
    let mut scenario = Scenario::new(40, 0);
    scenario.evaluate_at(0, true, &[]);
    scenario.fail_over();
    scenario.evaluate_at(10, false, &["b"]);

    let states = [60, 89, 90].map(|second| scenario.evaluate_at(second, true, &["b"]));
    assert_eq!(states, ["pending", "pending", "firing"]);
}

#[test]
fn an_alert_that_rests_on_a_sample_from_before_the_gap_stays_pending() {
    let mut scenario = Scenario::new(10, 0);
    scenario.evaluate_at(0, true, &["b"]);
    scenario.unconfirmed = scenario.tracked.alerts.keys().copied().collect();
    assert_eq!(scenario.evaluate_at(10, true, &["b"]), "pending");

    scenario.unconfirmed.clear();
    assert_eq!(scenario.evaluate_at(20, true, &["b"]), "firing");
}

#[test]
fn an_evaluation_of_a_deposed_leader_or_of_old_rules_is_rejected() {
    let mut scenario = Scenario::new(0, 0);

    for transition in [
        Transition {
            epoch: 0,
            ..scenario.empty_transition()
        },
        Transition {
            revision: 0,
            ..scenario.empty_transition()
        },
    ] {
        assert_eq!(
            scenario.apply(Command::Alerts(transition)),
            Err(Rejection::Outdated)
        );
    }
}

#[test]
fn queue_is_bounded_and_trimmed_to_the_slowest_receiver() {
    let mut scenario = Scenario::new(0, 0);
    scenario.add_receiver("second");
    for _ in 0..QUEUE_MAX + 5 {
        scenario.apply(Command::Notify(Arc::default())).unwrap();
    }

    assert_eq!(
        (
            scenario.ledger.queued_from(0).len(),
            scenario.ledger.receivers["first"].position
        ),
        (QUEUE_MAX, 5)
    );

    for (receiver, position, remaining) in [
        ("first", u64::MAX, QUEUE_MAX),
        ("second", 105, QUEUE_MAX - 100),
    ] {
        scenario
            .apply(Command::Delivered {
                receiver: receiver.to_owned(),
                position,
                repeated_ms: None,
            })
            .unwrap();
        assert_eq!(scenario.ledger.queued_from(0).len(), remaining);
    }

    scenario
        .apply(Command::Receiver {
            name: "second".to_owned(),
            settings: None,
        })
        .unwrap();
    assert_eq!(scenario.ledger.queued_from(0).len(), 0);
}

#[test]
fn the_number_and_size_of_alerts_are_limited() {
    let mut scenario = Scenario::new(0, 0);
    let changed = (0..10_001).map(|id| (id, Arc::default())).collect();

    let error = scenario
        .apply(Command::Alerts(Transition {
            changed,
            ..scenario.empty_transition()
        }))
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        "the cluster would have more than 10000 active alerts"
    );

    let long_text = "é".repeat(PAIRS_BYTES_MAX);
    assert!(matches!(
        instantiate_for_series(&scenario.rule, &[[("a", &long_text), ("b", "1")]], 1.0),
        Err(RuleError::LabelsTooLarge)
    ));

    let duplicate_series = [
        [("__name__", "x"), ("a", "1")],
        [("__name__", "y"), ("a", "1")],
    ];
    assert!(matches!(
        instantiate_for_series(&scenario.rule, &duplicate_series, 1.0),
        Err(RuleError::Duplicate)
    ));

    scenario.rule.annotations.insert(
        "description".to_owned(),
        Template::parse(&long_text).unwrap(),
    );

    let (_, alert) = instantiate_for_series(&scenario.rule, &duplicate_series[..1], 1.0)
        .unwrap()
        .pop_first()
        .unwrap();
    assert_eq!(
        (
            alert.annotations["description"].len(),
            &*alert.annotations["summary"]
        ),
        (4_076, "1")
    );
}
