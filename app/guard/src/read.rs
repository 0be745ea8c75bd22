//! Parses Sentinel's JSON rules. Fields, defaults and validation follow
//! `alibaba/Sentinel:sentinel-core/.../slots/block/*/*Rule.java` and `*RuleUtil.java`.

use std::collections::HashMap;

use diwan_wire_sentinel::rules::{
    ClusterConfig, Fields, ParamItem, RuleError, RuleKind, RuleLists, parse_json, unknown_fields,
};
use serde_json::Value as Json;

use crate::rule::*;
use crate::value::Value;

/// Maximum number of rules of one kind.
const RULES_MAX: usize = 200_000;
/// Maximum number of rules of one kind per resource. Every call is checked against all of them.
const RULES_PER_RESOURCE_MAX: usize = 1_000;
/// Maximum length of a resource pattern, in bytes.
const PATTERN_BYTES_MAX: usize = 1_000;

impl Rules {
    /// Parses `{"flow": [..], "degrade": [..], "param": [..], "system": [..], "authority": [..]}`,
    /// a plain list of one kind, or an export of Sentinel's dashboard. Each rule is in Sentinel's
    /// JSON format.
    ///
    /// A rule that Sentinel would silently ignore is an error here. An unknown field is logged as a
    /// warning. Gateway rules are skipped, because only Sentinel's gateway adapters enforce them.
    ///
    /// # Errors
    ///
    /// Returns the first error found.
    pub fn parse(text: &str) -> Result<Self, RuleError> {
        let (rules, skipped) = Self::parse_lenient(text)?;
        skipped.into_iter().next().map_or(Ok(rules), Err)
    }

    /// Like `parse`, but skips invalid rules as Sentinel does. Returns the valid rules and an error
    /// for each skipped rule.
    ///
    /// # Errors
    ///
    /// Fails if the input as a whole is not a valid rule set.
    pub fn parse_lenient(text: &str) -> Result<(Self, Vec<RuleError>), RuleError> {
        Self::from_json(&parse_json(text)?)
    }

    /// Like `parse_lenient`, but takes already parsed JSON.
    ///
    /// # Errors
    ///
    /// Fails if the input as a whole is not a valid rule set.
    pub fn from_json(json: &Json) -> Result<(Self, Vec<RuleError>), RuleError> {
        let lists = RuleLists::read(json, None)?;
        for (&kind, list) in &lists.lists {
            let warnings = unknown_fields(kind, list);
            if let Some(first) = warnings.first() {
                tracing::warn!(rules = warnings.len(), %first, "rules have unknown fields");
            }
        }
        Self::from_lists(&lists)
    }

    pub(crate) fn from_lists(lists: &RuleLists) -> Result<(Self, Vec<RuleError>), RuleError> {
        let mut rules = Self::default();
        let mut errors = Vec::new();
        for (&kind, list) in &lists.lists {
            if list.len() > RULES_MAX {
                let reason = format!("more than {RULES_MAX} {} rules", kind.name());
                return Err(RuleError::whole(reason));
            }

            let skipped = &mut errors;
            match kind {
                RuleKind::Flow => {
                    rules.flow = Some(parse_rule_list(kind, list, skipped, parse_flow_rule))
                }
                RuleKind::Degrade => {
                    rules.degrade = Some(parse_rule_list(kind, list, skipped, parse_degrade_rule))
                }
                RuleKind::Param => {
                    rules.param = Some(parse_rule_list(kind, list, skipped, parse_param_rule))
                }
                RuleKind::System => {
                    rules.system = Some(parse_rule_list(kind, list, skipped, parse_system_rule))
                }
                RuleKind::Authority => {
                    rules.authority =
                        Some(parse_rule_list(kind, list, skipped, parse_authority_rule))
                }
                RuleKind::ApiGroup | RuleKind::Gateway => {}
            }
        }
        Ok((rules, errors))
    }
}

fn parse_rule_list<T>(
    kind: RuleKind,
    list: &[Json],
    skipped: &mut Vec<RuleError>,
    parse_rule: fn(&Fields<'_>) -> Result<T, RuleError>,
) -> Vec<T> {
    let mut rules = Vec::with_capacity(list.len());
    let mut counts: HashMap<&str, usize> = HashMap::new();

    for (index, json) in list.iter().enumerate() {
        let rule = Fields::new(kind, index, json).and_then(|fields| {
            let rule = parse_rule(&fields)?;
            let resource = json["resource"].as_str().unwrap_or("");
            let count = counts.entry(resource).or_default();
            *count += 1;
            if *count > RULES_PER_RESOURCE_MAX {
                let reason = format!("the resource has more than {RULES_PER_RESOURCE_MAX} rules");
                return Err(fields.error("resource", reason));
            }
            Ok(rule)
        });

        match rule {
            Ok(rule) => rules.push(rule),
            Err(error) => skipped.push(error),
        }
    }
    rules
}

/// Returns the resource name and whether it is a regular expression.
fn parse_resource(rule: &Fields<'_>) -> Result<(String, bool), RuleError> {
    let resource = rule.required_text("resource")?;
    let is_pattern = rule.flag("regex", false)?;
    if is_pattern {
        if resource.len() > PATTERN_BYTES_MAX {
            return Err(rule.error("resource", "the pattern is too long"));
        }
        compile_pattern(&resource).map_err(|reason| rule.error("resource", reason))?;
    }
    Ok((resource, is_pattern))
}

/// Compiles a pattern that must match the whole name. Matching takes linear time.
pub(crate) fn compile_pattern(text: &str) -> Result<regex_lite::Regex, regex_lite::Error> {
    regex_lite::RegexBuilder::new(&format!("^(?:{text})$"))
        .size_limit(1 << 18)
        .build()
}

/// Parses a flow rule in Sentinel's JSON format, in which the enums are numbers.
fn parse_flow_rule(rule: &Fields<'_>) -> Result<FlowRule, RuleError> {
    let (resource, is_pattern) = parse_resource(rule)?;
    let count = rule.number_at_least("count", 0.0, 0.0)?;
    let grade = rule.integer("grade", 1, 0)?;
    let behaviour = rule.integer("controlBehavior", 0, 0)?;

    let counted = match (rule.integer("strategy", 0, 0)?, rule.text("refResource")?) {
        (0, _) => CountedCalls::Own,
        (1, Some(other)) => CountedCalls::Related(other.to_owned()),
        (2, Some(entrance)) => CountedCalls::Entrance(entrance.to_owned()),
        (1 | 2, None) => return Err(rule.missing("refResource")),
        (other, _) => return Err(rule.error("strategy", format!("expected 0 to 2, found {other}"))),
    };

    // The grade selects what is limited: concurrency (0) or the call rate (1). The control behavior
    // applies only to a rate.
    let limits = match (grade, behaviour) {
        (0, _) => FlowControl::Threads,
        (1, 0) => FlowControl::Rate,
        (1, 1) => FlowControl::WarmUp {
            period_s: rule.positive_integer("warmUpPeriodSec", 10)?,
        },
        (1, 2) => FlowControl::Pacing {
            queue_ms: rule.positive_integer("maxQueueingTimeMs", 500)?,
        },
        (1, 3) => FlowControl::WarmUpPacing {
            period_s: rule.positive_integer("warmUpPeriodSec", 10)?,
            queue_ms: rule.positive_integer("maxQueueingTimeMs", 500)?,
        },
        (1, other) => {
            return Err(rule.error("controlBehavior", format!("expected 0 to 3, found {other}")));
        }
        (other, _) => return Err(rule.error("grade", format!("expected 0 or 1, found {other}"))),
    };

    let is_cluster = rule.flag("clusterMode", false)?;
    if is_pattern && (is_cluster || behaviour != 0) {
        return Err(rule.error(
            "regex",
            "a pattern requires controlBehavior 0 and no clusterMode",
        ));
    }

    let cluster = match rule.get("clusterConfig").and_then(Json::as_object) {
        _ if !is_cluster => None,
        None => return Err(rule.missing("clusterConfig")),
        // Without valid settings the rule gets no tokens, and only its local fallback applies.
        Some(_) => Some(ClusterSettings {
            flow_id: ClusterConfig::read(rule).map_or(0, |config| config.flow_id),
            falls_back_to_local: ClusterConfig::falls_back(rule),
        }),
    };

    Ok(FlowRule {
        resource,
        is_pattern,
        limited_caller: match rule.text("limitApp")? {
            None | Some("default") => LimitedCaller::All,
            Some("other") => LimitedCaller::Others,
            Some(caller) => LimitedCaller::Caller(caller.to_owned()),
        },
        count,
        counted,
        limits,
        cluster,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn parse_degrade_rule(rule: &Fields<'_>) -> Result<DegradeRule, RuleError> {
    let (resource, is_pattern) = parse_resource(rule)?;
    let count = rule.number_at_least("count", 0.0, 0.0)?;

    let trip = match rule.integer("grade", 0, 0)? {
        0 => TripCondition::SlowRatio {
            longest_ms: crate::shape::round_like_java(count) as u64,
            ratio: match rule.number_at_least("slowRatioThreshold", 1.0, 0.0)? {
                ratio if ratio <= 1.0 => ratio,
                ratio => {
                    return Err(
                        rule.error("slowRatioThreshold", format!("{ratio} is greater than 1"))
                    );
                }
            },
        },
        1 if count > 1.0 => {
            return Err(rule.error(
                "count",
                format!("an error ratio must be at most 1, found {count}"),
            ));
        }
        1 => TripCondition::ErrorRatio(count),
        2 => TripCondition::Errors(count),
        other => return Err(rule.error("grade", format!("expected 0 to 2, found {other}"))),
    };

    Ok(DegradeRule {
        resource,
        is_pattern,
        trip,
        open_s: rule.positive_integer("timeWindow", 0)?,
        calls_min: rule.positive_integer("minRequestAmount", 5)?,
        interval_ms: rule.positive_integer("statIntervalMs", 1_000)?,
        is_shadow: rule.flag("shadow", false)?,
    })
}

/// Parses a hot parameter rule in Sentinel's JSON format, in which the enums are numbers.
fn parse_param_rule(rule: &Fields<'_>) -> Result<ParamRule, RuleError> {
    let (resource, is_pattern) = parse_resource(rule)?;
    if rule.get("paramIdx").is_none() {
        return Err(rule.missing("paramIdx"));
    }

    let behaviour = rule.integer("controlBehavior", 0, 0)?;
    let queue_ms = rule.integer("maxQueueingTimeMs", 0, 0)?.unsigned_abs();
    // The grade selects what is limited: concurrency (0) or the call rate (1).
    let limits = match (rule.integer("grade", 1, 0)?, behaviour) {
        (0, _) => HotParamControl::Threads,
        (1, 2) => HotParamControl::Pacing { queue_ms },
        (1, _) => HotParamControl::Rate,
        (other, _) => return Err(rule.error("grade", format!("expected 0 or 1, found {other}"))),
    };

    if is_pattern && (rule.flag("clusterMode", false)? || behaviour != 0) {
        return Err(rule.error(
            "regex",
            "a pattern requires controlBehavior 0 and no clusterMode",
        ));
    }

    // Limits for specific values. An item that cannot be parsed as its class is ignored.
    let mut items = Vec::new();
    for item in ParamItem::read_all(rule) {
        let item = item?;
        let value = Value::parse_as_class(&item.object, &item.class);
        items.extend(value.map(|value| (value, item.count as i64)));
    }

    Ok(ParamRule {
        resource,
        is_pattern,
        index: rule.integer("paramIdx", 0, i32::MIN + 1)?,
        count: rule.number_at_least("count", 0.0, 0.0)? as i64,
        burst: rule.integer("burstCount", 0, 0)?.into(),
        duration_s: rule.positive_integer("durationInSec", 1)?.into(),
        limits,
        items,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn parse_system_rule(rule: &Fields<'_>) -> Result<SystemRule, RuleError> {
    let optional_limit = |field| Ok(rule.number(field)?.filter(|value| *value >= 0.0));
    let cpu = optional_limit("highestCpuUsage")?;
    if cpu.is_some_and(|cpu| cpu > 1.0) {
        return Err(rule.error(
            "highestCpuUsage",
            "CPU usage is a ratio and must be at most 1",
        ));
    }

    Ok(SystemRule {
        load: optional_limit("highestSystemLoad")?,
        cpu,
        rt_ms: optional_limit("avgRt")?,
        threads: optional_limit("maxThread")?,
        qps: optional_limit("qps")?,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn parse_authority_rule(rule: &Fields<'_>) -> Result<AuthorityRule, RuleError> {
    let (resource, is_pattern) = parse_resource(rule)?;
    let strategy = rule.integer("strategy", 0, 0)?;
    if strategy > 1 {
        return Err(rule.error("strategy", format!("expected 0 or 1, found {strategy}")));
    }

    let callers = rule.required_text("limitApp")?;
    Ok(AuthorityRule {
        resource,
        is_pattern,
        callers: callers.split(',').map(str::to_owned).collect(),
        is_allow_list: strategy == 0,
        is_shadow: rule.flag("shadow", false)?,
    })
}
