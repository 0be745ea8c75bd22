//! The forms of a rule file: lists by kind, a plain list, and the dashboard's export.
//!
//! Source of the last form: `alibaba/Sentinel:sentinel-dashboard/.../datasource/entity` and
//! `.../domain/Result.java`.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::fields::as_long;
use super::{RuleError, RuleKind, parse_json};

/// Fields with which the dashboard identifies a rule.
const DASHBOARD_FIELDS: [&str; 5] = ["app", "ip", "port", "gmtCreate", "gmtModified"];
/// Length of each `intervalUnit` of the dashboard's gateway rules, in seconds.
const INTERVAL_UNITS_S: [i64; 4] = [1, 60, 3_600, 86_400];

/// Rules by kind, in the form in which Sentinel's applications read them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RuleLists {
    /// The rules of each kind that the input mentions.
    pub lists: BTreeMap<RuleKind, Vec<Json>>,
    /// Whether the input was a single list, which says nothing about the other kinds.
    pub is_plain: bool,
}

impl RuleLists {
    /// Reads any form of rule file. `kind` is the kind of a plain list. Without it, the kind is
    /// inferred from the fields, and rules without a distinctive field are flow rules.
    ///
    /// # Errors
    ///
    /// Fails if the input has none of the forms. The rules themselves are not validated.
    pub fn read(json: &Json, kind: Option<RuleKind>) -> Result<Self, RuleError> {
        let convert = |list: &[Json]| Vec::from_iter(list.iter().map(without_dashboard_fields));
        if let Some(list) = plain_list(json) {
            let list = convert(list);
            let kind = kind.map_or_else(|| infer_kind(&list), Ok)?;
            return Ok(Self {
                lists: [(kind, list)].into(),
                is_plain: true,
            });
        }

        let kinds = json.as_object().ok_or_else(|| {
            RuleError::whole(
                "rules must be a JSON object, such as {\"flow\": [..], \"degrade\": [..]}, or a list",
            )
        })?;

        let mut lists = BTreeMap::new();
        for (name, list) in kinds {
            let kind: RuleKind = name.parse()?;
            let list = plain_list(list).or(list.is_null().then_some(&[]));
            let list =
                list.ok_or_else(|| RuleError::whole(format!("{name} rules must be a list")))?;
            if lists.insert(kind, convert(list)).is_some() {
                let reason = format!("{} rules are listed twice", kind.name());
                return Err(RuleError::whole(reason));
            }
        }

        Ok(Self {
            lists,
            is_plain: false,
        })
    }

    /// Reads stored rules. Earlier releases stored any JSON, so this skips the parts that
    /// [`Self::read`] would reject.
    pub fn from_stored(json: &Json) -> Self {
        let kinds = json.as_object().into_iter().flatten();
        let lists = kinds.filter_map(|(name, list)| {
            let list = plain_list(list)
                .or(list.is_null().then_some(&[]))?
                .iter()
                .map(without_dashboard_fields);
            Some((name.parse().ok()?, list.collect()))
        });
        Self {
            lists: lists.collect(),
            is_plain: false,
        }
    }

    /// Returns an object with one list for each kind.
    pub fn into_json(self) -> Json {
        let lists = self.lists.into_iter();
        lists.map(|(kind, list)| (kind.name(), list)).collect()
    }
}

/// Converts a file of cluster rules to an object with the lists `flow` and `param`. An empty plain
/// list is a list of flow rules.
///
/// # Errors
///
/// Fails if the file is not JSON, or is a list of a kind that no token server enforces.
pub fn cluster_request(text: &str) -> Result<Json, RuleError> {
    let json = parse_json(text)?;
    let Some(list) = plain_list(&json) else {
        return Ok(json);
    };

    let rules = RuleLists::read(&json, list.is_empty().then_some(RuleKind::Flow))?;
    match rules.lists.keys().next() {
        None | Some(RuleKind::Flow | RuleKind::Param) => Ok(rules.into_json()),
        Some(other) => Err(RuleError::whole(format!(
            "the list has {} rules, but only flow and param rules can be cluster rules",
            other.name()
        ))),
    }
}

/// Returns the rules of a JSON list, or of a successful response of the dashboard's API.
pub fn plain_list(json: &Json) -> Option<&[Json]> {
    let list = if json["success"] == true {
        &json["data"]
    } else {
        json
    };
    list.as_array().map(Vec::as_slice)
}

fn infer_kind(list: &[Json]) -> Result<RuleKind, RuleError> {
    if list.is_empty() {
        return Err(RuleError::whole(
            "an empty list has no kind: rules must be a JSON object, such as {\"flow\": []}",
        ));
    }

    let mut kinds = list.iter().filter_map(RuleKind::infer_from_fields);
    let first = kinds.next().unwrap_or(RuleKind::Flow);
    match kinds.find(|kind| *kind != first) {
        None => Ok(first),
        Some(other) => Err(RuleError::whole(format!(
            "the list mixes {} and {} rules: use one list for each kind",
            first.name(),
            other.name()
        ))),
    }
}

/// Converts a rule that the dashboard has exported. Any other rule is returned unchanged.
pub fn without_dashboard_fields(rule: &Json) -> Json {
    let is_exported = |field: &&str| rule.get(field).is_some();
    if !DASHBOARD_FIELDS.iter().any(is_exported) && !rule["rule"].is_object() {
        return rule.clone();
    }

    // Parameter and authority rules are nested.
    let mut fields = rule["rule"]
        .as_object()
        .or(rule.as_object())
        .cloned()
        .unwrap_or_default();
    fields.retain(|name, value| {
        !value.is_null() && name != "id" && !DASHBOARD_FIELDS.contains(&name.as_str())
    });

    let interval_s = || {
        let unit = usize::try_from(as_long(fields.get("intervalUnit")?)?).ok()?;
        as_long(fields.get("interval")?)?.checked_mul(*INTERVAL_UNITS_S.get(unit)?)
    };
    if let Some(interval_s) = interval_s() {
        fields.retain(|name, _| name != "interval" && name != "intervalUnit");
        fields.insert("intervalSec".into(), interval_s.into());
    }
    fields.into()
}
