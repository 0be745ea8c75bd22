//! The definition of lanes and zones, and the lists and rules that follow from them.

use std::sync::Arc;

use diwan_core_rollout::{
    Candidate, GATEWAY_DATA_ID, GatewayLanes, Routing, Rules, Selector, join_instances,
    select_consumers, select_providers,
};
use diwan_wire_admin::instances::ConnectionKind::{Consumer, Discovery};
use diwan_wire_admin::lanes::{Lane, LaneState};
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use crate::{parse_client, parse_registration};

fn parse_lane(name: &str, mut fields: Value) -> Lane {
    fields["name"] = name.into();
    from_value(fields).unwrap()
}

fn rules_with(lanes: &[Lane]) -> Rules {
    let mut rules = Rules::default();
    for lane in lanes {
        rules.create_lane(lane, &[], 0).unwrap();
    }
    rules
}

fn derive_routing(rules: &Rules, registrations: &[&str]) -> Routing {
    let registrations = registrations.iter().map(|text| parse_registration(text));
    Routing::derive(Arc::new(rules.clone()), 1, registrations.collect(), 0)
}

/// Returns the last digits of the addresses of the providers that a subscriber sees.
fn visible_providers(routing: &Routing, subscriber: &str, providers: &[&str]) -> String {
    let providers = Vec::from_iter(providers.iter().map(|text| parse_registration(text)));
    let candidates = Vec::from_iter(providers.iter().map(|provider| Candidate {
        placement: routing.place(provider),
        is_available: !provider.labels.contains_key("down"),
        is_routed_by_callers: provider.labels.contains_key("dubbo"),
    }));

    let selected = select_providers(
        &routing.viewpoint_of(&parse_client(Discovery, subscriber)),
        &candidates,
    );
    let providers = providers
        .iter()
        .zip(selected)
        .filter(|(_, is_selected)| *is_selected);
    providers
        .map(|(it, _)| it.host.chars().last().unwrap())
        .collect()
}

#[test]
fn a_subscriber_sees_its_own_lane_or_else_the_base() {
    let rules = rules_with(&[
        parse_lane("soft", json!({ "members": ["v=2"] })),
        parse_lane("hard", json!({ "members": ["v=3"], "is_strict": true })),
    ]);
    // The routing predates the providers, as it does when they start.
    let routing = derive_routing(&rules, &["10.0.1.2:80 v=2"]);
    let all = ["10.0.0.1:80", "10.0.0.2:80 v=2", "10.0.0.3:80 v=3"];
    let dubbo = ["10.0.0.1:80 dubbo=1", "10.0.0.2:80 v=2 dubbo=1"];

    for (subscriber, providers, expected) in [
        ("10.0.1.1", &all[..], "1"),
        ("10.0.1.1", &all[1..], ""),
        ("10.0.1.2", &all, "2"),
        ("10.0.1.2", &[all[0], "10.0.0.2:80 v=2 down=1", all[2]], "1"),
        ("10.0.1.3 v=3", &all, "3"),
        ("10.0.1.3 v=3", &all[..2], ""),
        ("10.0.1.2 diwan.routes-lanes=1", &all, "123"),
        ("10.0.1.1", &dubbo, "12"),
        ("10.0.1.1", &dubbo[1..], ""),
    ] {
        assert_eq!(
            visible_providers(&routing, subscriber, providers),
            expected,
            "{subscriber} {providers:?}"
        );
    }
}

#[test]
fn promotion_joins_the_base_and_an_abort_or_a_second_lane_hides_a_member() {
    let mut rules = rules_with(&[
        parse_lane("good", json!({ "members": ["v=2"] })),
        parse_lane("bad", json!({ "members": ["v=3"] })),
        parse_lane("other", json!({ "members": ["10.0.0.4"] })),
    ]);
    let providers = [
        "10.0.0.1:80",
        "10.0.0.2:80 v=2",
        "10.0.0.3:80 v=3",
        "10.0.0.4:80 v=3",
    ];
    let gateway = "10.0.1.1 diwan.routes-lanes=1";
    assert_eq!(
        visible_providers(&derive_routing(&rules, &[]), gateway, &providers),
        "123"
    );

    rules
        .finish_lane("good", LaneState::Promoted, None, 0)
        .unwrap();
    rules
        .finish_lane("bad", LaneState::Aborted, None, 0)
        .unwrap();
    assert!(
        rules
            .finish_lane("bad", LaneState::Promoted, None, 0)
            .is_err()
    );

    let routing = derive_routing(&rules, &[]);
    for subscriber in [gateway, "10.0.1.1", "10.0.1.1 v=3"] {
        assert_eq!(visible_providers(&routing, subscriber, &providers), "12");
    }
    let promoted = routing.place(&parse_registration(providers[1]));
    assert_eq!(promoted.config_lane.as_deref(), Some("good"));
}

#[test]
fn calls_stay_in_a_zone_until_its_healthy_share_is_too_small() {
    let mut rules = Rules::default();
    let affinity = json!({ "is_enabled": true, "share_percent_min": 40, "networks": { "east": ["10.1.0.0/16"] } });
    rules
        .set_zone_affinity(&from_value(affinity).unwrap())
        .unwrap();
    let routing = derive_routing(&rules, &["10.2.0.9:80 zone=west"]);

    let mut providers = [
        "10.1.0.1:80",
        "10.0.0.2:80 zone=east",
        "10.2.0.3:80 zone=west",
        "10.2.0.4:80 zone=west",
    ];
    for (subscriber, expected) in [("10.1.0.9", "12"), ("10.2.0.9", "34"), ("10.3.0.9", "1234")] {
        assert_eq!(
            visible_providers(&routing, subscriber, &providers),
            expected
        );
    }

    providers[0] = "10.1.0.1:80 down=1";
    assert_eq!(visible_providers(&routing, "10.1.0.9", &providers), "1234");
}

#[test]
fn a_lane_receives_queues_only_without_a_base_consumer() {
    let routing = derive_routing(
        &rules_with(&[parse_lane("gray", json!({ "members": ["v=2"] }))]),
        &["10.0.0.2:80 v=2"],
    );
    let members = ["10.0.0.1", "10.0.0.2"].map(|host| routing.place(&parse_client(Consumer, host)));

    assert_eq!(select_consumers(&members), [true, false]);
    assert_eq!(select_consumers(&members[1..]), [true]);
}

#[test]
fn a_lane_that_shares_queues_receives_them_next_to_a_base_consumer() {
    let rules = rules_with(&[
        parse_lane(
            "sharing",
            json!({ "members": ["v=2"], "shares_queues": true }),
        ),
        parse_lane("isolated", json!({ "members": ["v=3"] })),
    ]);
    let routing = derive_routing(&rules, &["10.0.0.2:80 v=2", "10.0.0.3:80 v=3"]);

    let hosts = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];
    let members = hosts.map(|host| routing.place(&parse_client(Consumer, host)));
    assert_eq!(select_consumers(&members), [true, true, false]);
}

#[test]
fn an_invalid_or_overlapping_lane_changes_nothing() {
    let entry = json!({ "name": "user", "values": ["alice"], "percent": 5 });
    let rules = rules_with(&[parse_lane(
        "first",
        json!({ "members": ["10.0.0.0/24", "v=2"], "entry": entry, "jobs": ["7"] }),
    )]);
    let running = ["10.0.1.1:80 v=2 team=a", "10.0.2.1:80", "10.0.2.1:81"];
    let instances = join_instances(running.map(parse_registration).to_vec());

    for (name, fields, cause) in [
        ("first", json!({ "members": ["v=9"] }), "exists"),
        ("base", json!({ "members": ["v=9"] }), "invalid name"),
        ("a'b", json!({ "members": ["v=9"] }), "invalid name"),
        ("b", json!({ "members": [] }), "invalid members"),
        ("b", json!({ "members": ["orders"] }), "invalid members"),
        (
            "b",
            json!({ "members": ["diwan.lane=b"] }),
            "invalid members",
        ),
        (
            "b",
            json!({ "members": ["v=9"], "entry": { "name": "user" } }),
            "invalid entry",
        ),
        (
            "b",
            json!({ "members": ["v=9"], "entry": { "name": "X-Diwan-Lane", "values": ["b"] } }),
            "invalid entry",
        ),
        ("b", json!({ "members": ["10.0.0.7:80"] }), "the member"),
        ("b", json!({ "members": ["v=2, zone=east"] }), "the member"),
        (
            "b",
            json!({ "members": ["team=a"] }),
            "the instance 10.0.1.1",
        ),
        ("b", json!({ "members": ["10.0.2.1"] }), "several processes"),
        ("b", json!({ "members": ["v=9"], "jobs": ["7"] }), "the job"),
        (
            "b",
            json!({ "members": ["v=9"], "entry": { "name": "User", "values": ["alice"] } }),
            "the entry rule",
        ),
        (
            "b",
            json!({ "members": ["v=9"], "entry": { "source": "address", "percent": 1 } }),
            "the entry rule",
        ),
    ] {
        let mut changed = rules.clone();
        let error = changed
            .create_lane(&parse_lane(name, fields), &instances, 0)
            .unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(changed, rules);
    }
}

fn users_in_share(percent: u8) -> Vec<u32> {
    let entry = json!({ "name": "user", "percent": percent });
    let rules = rules_with(&[parse_lane(
        "gray",
        json!({ "members": ["v=2"], "entry": entry }),
    )]);
    let document = rules.derived_configuration("DIWAN_MESH", GATEWAY_DATA_ID);
    let lanes: GatewayLanes = serde_json::from_str(&document.unwrap()).unwrap();

    assert_eq!(lanes.select_lane(|_, _| None), None);
    let enters = |user: &u32| {
        lanes
            .select_lane(|_, _| Some(user.to_string().into()))
            .is_some()
    };
    (0..10_000).filter(enters).collect()
}

#[test]
fn a_percentage_is_even_and_keeps_its_users_when_it_grows() {
    let few = users_in_share(10);
    let more = users_in_share(30);

    assert!((900..1_100).contains(&few.len()), "{}", few.len());
    assert!((2_850..3_150).contains(&more.len()), "{}", more.len());
    assert!(few.iter().all(|user| more.binary_search(user).is_ok()));
}

#[test]
fn dubbo_rules_end_with_the_base_and_force_only_strict_lanes() {
    assert_eq!(
        Rules::default().derived_configuration("dubbo", "shop.condition-router"),
        None
    );

    let rules = rules_with(&[
        parse_lane("soft", json!({ "members": ["v=2"] })),
        parse_lane("hard", json!({ "members": ["v=3"], "is_strict": true })),
    ]);
    let rule_end = |data_id| {
        let rule = rules.derived_configuration("dubbo", data_id).unwrap();
        rule.split_once("force: ").unwrap().1.to_owned()
    };
    let soft = "  - 'attachments[x-diwan-lane] = soft => diwan.lane = soft'\n";
    let hard = soft.replace("soft", "hard");

    assert_eq!(
        rule_end("shop.condition-router"),
        format!("false\nconditions:\n{soft}{hard}  - '=> diwan.lane = base'\n")
    );
    assert_eq!(
        rule_end("com.x.Shop::.condition-router"),
        format!("true\nconditions:\n{hard}")
    );
}

proptest! {
    #[test]
    fn no_text_selects_a_client_without_an_address_or_labels(text in "[0-9a-f.:/=, \\[\\]]{0,24}|.{0,24}") {
        if let Ok(selector) = text.parse::<Selector>() {
            prop_assert!(!selector.matches(&parse_client(Discovery, "")));
        }
    }
}
