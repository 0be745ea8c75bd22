//! Comparison of written rules with the rules that an application reports.
//!
//! An application reports its rules in any order, with all defaults filled in, and without the
//! fields that it does not know.

use std::collections::HashMap;

use serde_json::Value as Json;

use super::fields::{as_flag, as_number};

/// Returns whether each reported rule is one of the written rules.
pub fn is_rule_subset(reported: &[Json], written: &[Json]) -> bool {
    each_has_match(reported, written, |reported, written| {
        common_fields_match(written, reported)
    })
}

/// Returns whether an application reports exactly the written rules.
pub fn are_same_rules(reported: &[Json], written: &[Json]) -> bool {
    is_rule_subset(reported, written) && each_has_match(written, reported, common_fields_match)
}

fn each_has_match(rules: &[Json], candidates: &[Json], is_match: fn(&Json, &Json) -> bool) -> bool {
    // The index avoids comparing every pair of a long list.
    let mut by_resource: HashMap<_, Vec<&Json>> = HashMap::new();
    for candidate in candidates {
        let resource = candidate["resource"].as_str();
        by_resource.entry(resource).or_default().push(candidate);
    }
    rules.iter().all(|rule| {
        let candidates = by_resource.get(&rule["resource"].as_str());
        candidates
            .is_some_and(|candidates| candidates.iter().any(|candidate| is_match(rule, candidate)))
    })
}

/// Compares the fields that both sides have.
fn common_fields_match(written: &Json, reported: &Json) -> bool {
    match (written, reported) {
        (Json::Object(written), Json::Object(reported)) => written.iter().all(|(name, value)| {
            value.is_null()
                || reported
                    .get(name)
                    .is_none_or(|candidate| common_fields_match(value, candidate))
        }),
        (Json::Array(written), Json::Array(reported)) => are_same_rules(reported, written),
        (_, Json::Number(number)) => as_number(written) == number.as_f64(),
        (_, Json::Bool(flag)) => as_flag(written) == Some(*flag),
        (Json::Number(_) | Json::Bool(_), Json::String(text)) => {
            text.parse::<Json>().is_ok_and(|value| value == *written)
        }
        _ => written == reported,
    }
}
