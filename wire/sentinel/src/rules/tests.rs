use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value as Json, json};

use super::RuleKind::*;
use super::*;

fn read_rule_file(text: &str) -> Result<Json, String> {
    let lists = parse_json(text).and_then(|json| RuleLists::read(&json, None));
    lists
        .map(RuleLists::into_json)
        .map_err(|error| error.to_string())
}

fn error_messages(errors: Vec<RuleError>) -> Vec<String> {
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn the_kind_of_a_plain_list_is_inferred() {
    for (rule, kind) in [
        (json!({"resource": "r", "count": 1}), Flow),
        (json!({"resource": "r", "limitApp": "a", "cuont": 1}), Flow),
        (json!({"resource": "r", "limitApp": "default"}), Flow),
        (json!({"resource": "r", "qps": 1}), Flow),
        (json!({"resource": "r", "timeWindow": 1}), Degrade),
        (json!({"resource": "r", "paramIdx": 0}), Param),
        (json!({"qps": 1}), System),
        (json!({"resource": "r", "limitApp": "a,b"}), Authority),
        (json!({"resource": "r", "intervalSec": 9}), Gateway),
        (json!({"apiName": "a"}), ApiGroup),
    ] {
        let list = json!([rule]);
        assert_eq!(
            read_rule_file(&list.to_string()),
            Ok(json!({ kind.name(): list }))
        );
    }
}

#[test]
fn file_in_an_unknown_format_is_rejected() {
    for (text, expected) in [
        ("[]", "an empty list has no kind"),
        ("7", "rules must be a JSON object"),
        (r#"{"fow": []}"#, "unknown rule kind \"fow\""),
        (r#"{"flow": {}}"#, "flow rules must be a list"),
        (r#"{"param": [], "param-flow": []}"#, "listed twice"),
        (r#"{"success": false, "data": []}"#, "\"success\""),
        (r#"[{"qps": 1}, {"paramIdx": 0}]"#, "mixes system and param"),
        ("/* one\ntwo */ [1 2]", "line 2, column 11"),
        ("[] /* open", "invalid JSON"),
    ] {
        let error = read_rule_file(text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_byte_order_mark_comments_and_trailing_commas_are_accepted() {
    let text = "\u{feff}// 限流\n[{\"resource\": \"a//b,]\\\"/*\", /* é */ \"count\": 1,}, // x\n]";
    let expected = json!({"flow": [{"resource": "a//b,]\"/*", "count": 1}]});
    assert_eq!(read_rule_file(text), Ok(expected));
}

/// The inputs have the fields of the dashboard's entity classes.
#[test]
fn the_export_of_the_dashboard_is_converted() {
    for (fields, kind, expected) in [
        (
            json!({"resource": "r", "count": 5.0, "refResource": null, "warmUpPeriodSec": null}),
            Flow,
            json!({"resource": "r", "count": 5.0}),
        ),
        (
            json!({"rule": {"id": null, "resource": "r", "paramIdx": 0, "count": 2}, "count": 2}),
            Param,
            json!({"resource": "r", "paramIdx": 0, "count": 2}),
        ),
        (
            json!({"rule": {"resource": "r", "limitApp": "a", "strategy": 1}}),
            Authority,
            json!({"resource": "r", "limitApp": "a", "strategy": 1}),
        ),
        (
            json!({"resource": "r", "count": 1, "interval": 2, "intervalUnit": 2}),
            Gateway,
            json!({"resource": "r", "count": 1, "intervalSec": 7200}),
        ),
    ] {
        let mut entity = json!({"id": 3, "app": "shop", "ip": "127.0.0.1", "port": 8720,
            "gmtCreate": 1_700_000_000_000_u64, "gmtModified": null});
        for (name, value) in fields.as_object().unwrap() {
            entity[name] = value.clone();
        }

        // The rules may be given as the dashboard's whole response, as its data, or under their
        // kind.
        let response = json!({"success": true, "code": 0, "msg": "success", "data": [entity]});
        let expected = json!({ kind.name(): [expected] });
        assert_eq!(read_rule_file(&response.to_string()), Ok(expected.clone()));
        assert_eq!(
            read_rule_file(&response["data"].to_string()),
            Ok(expected.clone())
        );
        let by_kind = json!({ kind.name(): response });
        assert_eq!(read_rule_file(&by_kind.to_string()), Ok(expected));
    }
}

#[test]
fn unknown_fields_and_duplicate_flow_ids_are_named() {
    let rules = [
        json!({"resource": "a", "cuont": 1, "clusterMode": true, "clusterConfig": {"flowId": 7}}),
        json!({"resource": "b", "count": 1, "clusterConfig": {"flowId": 7}}),
        json!({"x": 1, "clusterMode": "true", "clusterConfig": {"flowId": "7", "flowID": 8}}),
    ];

    assert_eq!(
        error_messages(unknown_fields(Flow, &rules)),
        [
            r#"flow rule 0: the unknown field "cuont" has no effect"#,
            r#"flow rule 2: the unknown fields "x", "clusterConfig.flowID" have no effect"#
        ]
    );
    assert_eq!(
        error_messages(duplicate_flow_ids(Flow, &rules)),
        ["flow rule 2, clusterConfig.flowId: 7 is also the flowId of rule 0"]
    );
}

#[test]
fn validation_errors_name_the_invalid_field() {
    let cluster = |config| json!({"count": 1, "clusterMode": true, "clusterConfig": config});
    let route = |item| json!({"resource": "r", "count": 1, "paramItem": item});
    let item = json!({"object": "x", "classType": "int", "count": 1});

    for (kind, rule, field) in [
        (Flow, json!({"resource": "r", "threshold": 1}), "count"),
        (Flow, cluster(json!({})), "clusterConfig.flowId"),
        (
            Flow,
            cluster(json!({"flowId": 1.5})),
            "clusterConfig.flowId",
        ),
        (
            Flow,
            cluster(json!({"flowId": 1, "thresholdType": "global"})),
            "clusterConfig.thresholdType",
        ),
        (
            Flow,
            cluster(json!({"flowId": 1, "sampleCount": 7})),
            "clusterConfig.sampleCount",
        ),
        (
            Param,
            json!({"count": 1, "paramFlowItemList": [item]}),
            "paramFlowItemList",
        ),
        (
            Gateway,
            json!({"resource": "r", "count": 1, "intervalSec": 0}),
            "intervalSec",
        ),
        (
            Gateway,
            route(json!({"parseStrategy": 2})),
            "paramItem.fieldName",
        ),
        (ApiGroup, json!({"apiName": "a"}), "predicateItems"),
        (
            ApiGroup,
            json!({"apiName": "a", "predicateItems": [{}]}),
            "predicateItems.pattern",
        ),
    ] {
        let errors = find_rule_errors(kind, std::slice::from_ref(&rule));
        let fields = Vec::from_iter(errors.iter().map(|error| error.field));
        assert_eq!(fields, [field], "{rule}");
    }

    assert_eq!(
        find_rule_errors(Gateway, &[route(json!({"parseStrategy": 0}))]),
        []
    );
}

#[test]
fn numbers_and_flags_of_a_cluster_rule_may_be_strings() {
    let rule = json!({"clusterConfig": {"flowId": "9007199254740993", "thresholdType": "1",
        "fallbackToLocalWhenFail": "false", "windowIntervalMs": 2000.0, "sampleCount": "4"}});
    let expected = ClusterConfig {
        flow_id: (1 << 53) + 1,
        is_per_client: false,
        falls_back: false,
        window_ms: 2_000,
        samples: 4,
    };
    let fields = Fields::new(Flow, 0, &rule).unwrap();
    assert_eq!(ClusterConfig::read(&fields), Ok(expected));
}

#[test]
fn reported_rules_match_the_rules_from_which_they_were_loaded() {
    let written = [
        json!({"resource": "a", "count": "5", "note": "x"}),
        json!({"resource": "b", "count": 1}),
    ];
    let reported = |resource, count| json!({"resource": resource, "count": count, "grade": 1});
    let all_reported = [reported("b", 1.0), reported("a", 5.0)];
    assert!(are_same_rules(&all_reported, &written));
    assert!(
        is_rule_subset(&all_reported[..1], &written)
            && !are_same_rules(&all_reported[..1], &written)
    );
    assert!(!is_rule_subset(&[reported("a", 1.0)], &written));
    assert!(!is_rule_subset(&[reported("c", 1.0)], &written));
}

fn any_json() -> impl Strategy<Value = Json> {
    let text = r#"[a"\\/*,\]}é\n ]{0,6}"#;
    let name = "flow|rule|app|count|clusterMode|clusterConfig|flowId|interval|intervalUnit|\
                paramItem|paramFlowItemList|predicateItems|success|data|limitApp";
    let leaf = prop_oneof![
        any::<bool>().prop_map(Json::from),
        prop_oneof![0..5_i64, any::<i64>()].prop_map(Json::from),
        text.prop_map(Json::from),
    ];

    leaf.prop_recursive(4, 40, 5, move |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
            prop::collection::vec((name, inner), 0..5).prop_map(Json::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn comments_and_trailing_commas_do_not_change_a_value(json in any_json()) {
        // Pretty JSON has line breaks only between tokens.
        let mut text = String::from("/* \" */");
        for line in format!("{json:#}").lines() {
            let is_first = text.trim_end().ends_with("// first");
            if line.trim_start().starts_with([']', '}']) && !is_first {
                text.push(',');
            }
            let comment = if line.ends_with(['[', '{']) { "first" } else { "\"]" };
            text += &format!("{line} // {comment}\n");
        }
        prop_assert_eq!(parse_json(&text), Ok(json));
    }

    #[test]
    fn converted_rules_are_stored_unchanged(json in any_json(), cut in 0..200_usize) {
        let text = json.to_string();
        crate::fuzz::fuzz_rule_files(text.as_bytes());
        crate::fuzz::fuzz_rule_files(&text.as_bytes()[..cut.min(text.len())]);
        let stored = json!({"flow": [{"app": "shop", "resource": "r", "count": json}]});
        let once = RuleLists::from_stored(&stored).into_json();
        prop_assert_eq!(RuleLists::read(&once, None).map(RuleLists::into_json), Ok(once));
    }
}
