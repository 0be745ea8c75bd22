//! The lanes that the Spring Boot starter receives, and the figures that it reports.

use std::sync::Arc;

use diwan_core_rollout::starter::{
    CallerLanes, LaneFigures, Member, PlacedService, Process, ReportError, ReportTable,
    TrafficReport, newest_reports,
};
use diwan_core_rollout::{Candidate, Routing, Rules, Selector};
use diwan_wire_admin::lanes::{LaneState, LaneTraffic, LaneTrafficSummary};
use serde_json::{Value, from_value, json};

use crate::parse_registration;

fn derive_lanes(rules: &Rules, process: Value) -> CallerLanes {
    let routing = Routing::derive(Arc::new(rules.clone()), 1, Vec::new(), 0);
    let instances = ["a:1", "b:2 v=2", "c:3 v=2 down=1", "d:4 v=3"].map(|text| {
        let registration = parse_registration(text);
        let candidate = Candidate {
            placement: routing.place(&registration),
            is_available: !registration.labels.contains_key("down"),
            is_routed_by_callers: false,
        };
        let member = Member {
            ip: registration.host,
            port: registration.port.unwrap(),
            ..Member::default()
        };
        (member, candidate)
    });
    let service = PlacedService {
        namespace: "public".to_owned(),
        group: "DEFAULT_GROUP".to_owned(),
        name: "stock".to_owned(),
        instances: instances.to_vec(),
    };

    let process: Process = from_value(process).unwrap();
    CallerLanes::derive(&routing, &process, [&service].into_iter())
}

fn describe_members(lanes: &CallerLanes) -> Vec<String> {
    let describe = |name: &str, member: &Member| format!("{name} {}", member.ip);
    let members = lanes.lanes.iter().flat_map(|it| {
        let members = it.members.values().flatten();
        members.map(|member| describe(&it.lane.name, member))
    });
    members.collect()
}

#[test]
fn a_caller_gets_the_members_and_the_endpoints_that_it_must_avoid() {
    let mut rules = Rules::default();
    for (name, selector) in [("blue", "v=2"), ("red", "v=3")] {
        let lane = from_value(json!({ "name": name, "members": [selector] })).unwrap();
        rules.create_lane(&lane, &[], 0).unwrap();
    }

    let base = derive_lanes(&rules, json!({}));
    assert_eq!(describe_members(&base), ["blue b", "red d"]);
    assert_eq!(base.withheld["stock"], ["b:2", "c:3", "d:4"]);
    assert_eq!(base.own_lane, None);

    let member = derive_lanes(&rules, json!({ "labels": { "v": "2" } }));
    assert_eq!(member.withheld["stock"], ["d:4"]);
    assert_eq!(member.own_lane.as_deref(), Some("blue"));
    assert_ne!(member.version, base.version);

    for elsewhere in [json!({ "namespace": "test" }), json!({ "group": "g" })] {
        let lanes = derive_lanes(&rules, elsewhere);
        assert!(describe_members(&lanes).is_empty() && lanes.withheld.is_empty());
    }

    for (name, state) in [("blue", LaneState::Promoted), ("red", LaneState::Aborted)] {
        rules.finish_lane(name, state, None, 1).unwrap();
    }
    let finished = derive_lanes(&rules, json!({}));
    assert_eq!(finished.lanes, []);
    assert_eq!(finished.withheld["stock"], ["d:4"]);
}

#[test]
fn a_lane_of_one_namespace_does_not_exist_in_another() {
    for (members, is_visible) in [
        (json!(["v=2,namespace=prod"]), false),
        (json!(["v=2,namespace=prod", "v=3,namespace=test"]), true),
        (json!(["v=2,namespace=prod", "10.0.0.1"]), true),
    ] {
        let mut rules = Rules::default();
        let lane = from_value(json!({ "name": "blue", "members": members })).unwrap();
        rules.create_lane(&lane, &[], 0).unwrap();

        let lanes = derive_lanes(&rules, json!({ "namespace": "test" })).lanes;
        assert_eq!(lanes.len(), usize::from(is_visible), "{members}");
    }
}

/// Each call is a service, a lane, and the number of requests, which all took up to 2 ms.
fn report_calls(namespace: &str, host: &str, calls: &[(&str, &str, u64)]) -> TrafficReport {
    let calls = calls.iter().map(|(service, lane, requests)| {
        json!({
            "service": service, "lane": lane, "requests": requests, "fallbacks": 1,
            "latency_buckets": [0, requests],
        })
    });
    let process = json!({ "namespace": namespace, "host": host });
    from_value(json!({ "process": process, "calls": Vec::from_iter(calls) })).unwrap()
}

#[test]
fn a_lane_is_compared_with_the_base_of_its_own_services_and_namespaces() {
    let proxy = LaneTraffic {
        lane: "blue".to_owned(),
        requests: 2,
        errors: 1,
        fallbacks: 0,
        latency_buckets: vec![0, 0, 0, 2],
    };
    let reports = [
        report_calls("", "a", &[("order", "blue", 0), ("order", "base", 500)]),
        report_calls("", "b", &[("stock", "blue", 98), ("stock", "base", 7)]),
        report_calls("test", "c", &[("stock", "blue", 1_000)]),
    ];
    let is_counted = |process: &Process| process.scope() == "public/DEFAULT_GROUP";
    let figures = LaneFigures::summarize("blue", &[proxy], &reports, is_counted);

    let expected = LaneTrafficSummary {
        requests: 100,
        errors: 1,
        fallbacks: 2,
        p50_ms: Some(2),
        p99_ms: Some(10),
    };
    assert_eq!(figures.traffic, expected);
    assert_eq!(figures.base_traffic.requests, 7);
    assert_eq!(
        Vec::from_iter(figures.ignored_scopes),
        ["test/DEFAULT_GROUP"]
    );

    let idle = LaneFigures::summarize("idle", &[], &reports, is_counted);
    assert_eq!(idle.traffic, LaneTrafficSummary::default());
    assert_eq!(idle.base_traffic.requests, 507);
}

#[test]
fn an_application_counts_once_and_only_while_it_reports() {
    let report = |requests| report_calls("public", "a", &[("stock", "blue", requests)]);
    let mut tables = [ReportTable::default(), ReportTable::default()];
    for (node, requests, now_ms) in [(0, 1, 0), (1, 2, 5_000), (0, 3, 10_000)] {
        tables[node].insert(report(requests), now_ms).unwrap();
    }

    let mut reports_at = |now_ms| {
        let received = tables.iter_mut().flat_map(|it| it.current_reports(now_ms));
        newest_reports(received.collect())
    };
    assert_eq!(reports_at(11_000), [report(3)]);
    assert_eq!(reports_at(25_000), []);
}

#[test]
fn reports_take_bounded_memory() {
    let mut table = ReportTable::default();
    let mut insert = |host: usize, service: &str, count| {
        let calls = vec![(service, "blue", 1); count];
        table.insert(report_calls("", &host.to_string(), &calls), 0)
    };

    assert_eq!(insert(0, "stock", 2_001), Err(ReportError::TooLarge));
    assert_eq!(insert(0, &"s".repeat(257), 1), Err(ReportError::TooLarge));
    for host in 0..50 {
        insert(host, "stock", 1_999).unwrap();
    }
    assert_eq!(insert(50, "stock", 0), Err(ReportError::TableFull));
    assert_eq!(insert(49, "stock", 1_999), Ok(()));
}

#[test]
fn a_prefixed_label_replaces_any_but_the_namespace_and_the_service() {
    let selector: Selector = "version=v2,namespace=prod".parse().unwrap();
    for (labels, expected) in [
        ("namespace=prod version=1.0 diwan.label.version=v2", true),
        ("namespace=prod version=v2 diwan.label.version=v1", false),
        (
            "namespace=test version=v2 diwan.label.namespace=prod",
            false,
        ),
    ] {
        let registration = parse_registration(&format!("a:1 {labels}"));
        assert_eq!(selector.matches(&registration), expected, "{labels}");
    }
}
