//! Parses Sentinel's JSON rules. Fields, defaults and validation follow
//! `alibaba/Sentinel:sentinel-core/.../slots/block/*/*Rule.java` and `*RuleUtil.java`.

use std::collections::HashMap;
use std::fmt;

use serde_json::{Map, Value as Json};

use crate::rule::*;
use crate::value::Value;

/// Maximum number of rules of one kind.
const RULES_MAX: usize = 200_000;
/// Maximum number of rules of one kind per resource. Every call is checked against all of them.
const RULES_OF_ONE_MAX: usize = 1_000;
/// Maximum length of a resource pattern, in bytes.
const PATTERN_MAX: usize = 1_000;

/// Error that describes an invalid rule or rule set.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct RuleError {
    /// Rule kind: `flow`, `degrade`, `param`, `system` or `authority`. Empty if the rule set as a
    /// whole is invalid.
    pub kind: &'static str,
    /// Zero-based index of the rule within its kind.
    pub index: usize,
    /// Name of the invalid field. Empty if the error is not about one field.
    pub field: &'static str,
    /// Description of the problem.
    pub why: String,
}

impl fmt::Display for RuleError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind.is_empty() {
            return out.write_str(&self.why);
        }
        write!(out, "{} rule {}", self.kind, self.index)?;
        if !self.field.is_empty() {
            write!(out, ", {}", self.field)?;
        }
        write!(out, ": {}", self.why)
    }
}

fn whole(why: impl ToString) -> RuleError {
    RuleError {
        kind: "",
        index: 0,
        field: "",
        why: why.to_string(),
    }
}

impl Rules {
    /// Parses `{"flow": [..], "degrade": [..], "param": [..], "system": [..], "authority": [..]}`,
    /// where each rule is in Sentinel's JSON format. A rule that Sentinel would silently ignore is
    /// an error here.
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
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let json: Json = serde_json::from_str(text).map_err(whole)?;
        Self::from_json(&json)
    }

    /// Like `parse_lenient`, but takes already parsed JSON.
    ///
    /// # Errors
    ///
    /// Fails if the input as a whole is not a valid rule set.
    pub fn from_json(json: &Json) -> Result<(Self, Vec<RuleError>), RuleError> {
        let kinds = json.as_object().ok_or_else(|| {
            whole("rules must be a JSON object: {\"flow\": [..], \"degrade\": [..]}")
        })?;
        let (mut rules, mut skipped) = (Self::default(), Vec::new());
        for (kind, list) in kinds {
            match kind.as_str() {
                "flow" => rules.flow = Some(read("flow", list, &mut skipped, flow)?),
                "degrade" => rules.degrade = Some(read("degrade", list, &mut skipped, degrade)?),
                "param" => rules.param = Some(read("param", list, &mut skipped, param)?),
                "system" => rules.system = Some(read("system", list, &mut skipped, system)?),
                "authority" => {
                    rules.authority = Some(read("authority", list, &mut skipped, authority)?);
                }
                other => return Err(whole(format!("unknown rule kind {other:?}"))),
            }
        }
        Ok((rules, skipped))
    }
}

fn read<T: PartialEq>(
    kind: &'static str,
    list: &Json,
    skipped: &mut Vec<RuleError>,
    one: fn(&Fields<'_>) -> Result<T, RuleError>,
) -> Result<Vec<T>, RuleError> {
    let list = match list {
        Json::Null => return Ok(Vec::new()),
        Json::Array(list) if list.len() <= RULES_MAX => list,
        Json::Array(_) => return Err(whole(format!("more than {RULES_MAX} {kind} rules"))),
        _ => return Err(whole(format!("{kind} rules must be a list"))),
    };
    let mut rules = Vec::with_capacity(list.len());
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for (index, rule) in list.iter().enumerate() {
        let Some(rule) = rule.as_object() else {
            skipped.push(RuleError {
                kind,
                index,
                field: "",
                why: "the rule must be a JSON object".into(),
            });
            continue;
        };
        let fields = Fields { kind, index, rule };
        match one(&fields) {
            Ok(read) => {
                let resource = rule.get("resource").and_then(Json::as_str);
                let count = counts.entry(resource.unwrap_or("")).or_default();
                *count += 1;
                if *count <= RULES_OF_ONE_MAX {
                    rules.push(read)
                } else {
                    skipped.push(fields.error(
                        "resource",
                        format!("the resource has more than {RULES_OF_ONE_MAX} rules"),
                    ))
                }
            }
            Err(why) => skipped.push(why),
        }
    }
    Ok(rules)
}

/// Accessor for the fields of a rule. As in fastjson, null means absent, and a number may be given
/// as a string.
struct Fields<'a> {
    kind: &'static str,
    index: usize,
    rule: &'a Map<String, Json>,
}

impl Fields<'_> {
    fn error(&self, field: &'static str, why: impl ToString) -> RuleError {
        RuleError {
            kind: self.kind,
            index: self.index,
            field,
            why: why.to_string(),
        }
    }

    fn get(&self, field: &str) -> Option<&Json> {
        self.rule.get(field).filter(|value| !value.is_null())
    }

    fn number(&self, field: &'static str) -> Result<Option<f64>, RuleError> {
        let Some(value) = self.get(field) else {
            return Ok(None);
        };
        let number = value
            .as_f64()
            .or_else(|| value.as_str()?.trim().parse().ok());
        match number {
            Some(number) if number.is_finite() => Ok(Some(number)),
            _ => Err(self.error(field, format!("{value} is not a number"))),
        }
    }

    /// Reads a number that must be at least `min`.
    fn limit(&self, field: &'static str, default: f64, min: f64) -> Result<f64, RuleError> {
        let number = self.number(field)?.unwrap_or(default);
        if number >= min {
            Ok(number)
        } else {
            Err(self.error(field, format!("{number} is less than {min}")))
        }
    }

    fn integer(&self, field: &'static str, default: i32, min: i32) -> Result<i32, RuleError> {
        let number = self.limit(field, f64::from(default), f64::from(min))?;
        if number.fract() == 0.0 && number <= f64::from(i32::MAX) {
            Ok(number as i32)
        } else {
            Err(self.error(field, format!("{number} is not a 32-bit integer")))
        }
    }

    fn positive(&self, field: &'static str, default: u32) -> Result<u32, RuleError> {
        let default = i32::try_from(default).unwrap_or(i32::MAX);
        Ok(self.integer(field, default, 1)?.unsigned_abs())
    }

    fn flag(&self, field: &'static str, default: bool) -> Result<bool, RuleError> {
        match self.get(field) {
            None => Ok(default),
            Some(Json::Bool(value)) => Ok(*value),
            Some(Json::String(text)) if text == "true" || text == "false" => Ok(text == "true"),
            Some(other) => Err(self.error(field, format!("expected true or false, found {other}"))),
        }
    }

    fn text(&self, field: &'static str) -> Result<Option<&str>, RuleError> {
        match self.get(field) {
            None => Ok(None),
            Some(Json::String(text)) if text.trim().is_empty() => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(other) => Err(self.error(field, format!("{other} is not a string"))),
        }
    }

    fn needed(&self, field: &'static str) -> Result<String, RuleError> {
        let text = self.text(field)?;
        text.map(str::to_owned)
            .ok_or_else(|| self.error(field, "required field is missing"))
    }

    /// Returns the resource name and whether it is a regular expression.
    fn resource(&self) -> Result<(String, bool), RuleError> {
        let resource = self.needed("resource")?;
        let is_pattern = self.flag("regex", false)?;
        if is_pattern {
            if resource.len() > PATTERN_MAX {
                return Err(self.error("resource", "the pattern is too long"));
            }
            pattern(&resource).map_err(|why| self.error("resource", why))?;
        }
        Ok((resource, is_pattern))
    }
}

/// Compiles a pattern that must match the whole name. Matching takes linear time.
pub(crate) fn pattern(text: &str) -> Result<regex_lite::Regex, regex_lite::Error> {
    regex_lite::RegexBuilder::new(&format!("^(?:{text})$"))
        .size_limit(1 << 18)
        .build()
}

fn flow(rule: &Fields<'_>) -> Result<FlowRule, RuleError> {
    let (resource, is_pattern) = rule.resource()?;
    let count = rule.limit("count", 0.0, 0.0)?;
    let grade = rule.integer("grade", 1, 0)?;
    let behaviour = rule.integer("controlBehavior", 0, 0)?;
    let counted = match (rule.integer("strategy", 0, 0)?, rule.text("refResource")?) {
        (0, _) => Counted::Own,
        (1, Some(other)) => Counted::Related(other.to_owned()),
        (2, Some(entrance)) => Counted::Entrance(entrance.to_owned()),
        (1 | 2, None) => return Err(rule.error("refResource", "required field is missing")),
        (other, _) => return Err(rule.error("strategy", format!("expected 0 to 2, found {other}"))),
    };
    let limits = match (grade, behaviour) {
        (0, _) => Limits::Threads,
        (1, 0) => Limits::Rate,
        (1, 1) => Limits::WarmUp {
            period_s: rule.positive("warmUpPeriodSec", 10)?,
        },
        (1, 2) => Limits::Pacing {
            queue_ms: rule.positive("maxQueueingTimeMs", 500)?,
        },
        (1, 3) => Limits::WarmUpPacing {
            period_s: rule.positive("warmUpPeriodSec", 10)?,
            queue_ms: rule.positive("maxQueueingTimeMs", 500)?,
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
        None => return Err(rule.error("clusterConfig", "required field is missing")),
        Some(config) => Some(ClusterPart {
            flow_id: config.get("flowId").and_then(Json::as_i64).unwrap_or(0),
            is_kept_locally: config
                .get("fallbackToLocalWhenFail")
                .and_then(Json::as_bool)
                .unwrap_or(true),
        }),
    };
    Ok(FlowRule {
        resource,
        is_pattern,
        whose: match rule.text("limitApp")? {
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

fn degrade(rule: &Fields<'_>) -> Result<DegradeRule, RuleError> {
    let (resource, is_pattern) = rule.resource()?;
    let count = rule.limit("count", 0.0, 0.0)?;
    let trip = match rule.integer("grade", 0, 0)? {
        0 => Trip::SlowRatio {
            longest_ms: crate::shape::round(count) as u64,
            ratio: match rule.limit("slowRatioThreshold", 1.0, 0.0)? {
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
        1 => Trip::ErrorRatio(count),
        2 => Trip::Errors(count),
        other => return Err(rule.error("grade", format!("expected 0 to 2, found {other}"))),
    };
    Ok(DegradeRule {
        resource,
        is_pattern,
        trip,
        open_s: rule.positive("timeWindow", 0)?,
        calls_min: rule.positive("minRequestAmount", 5)?,
        interval_ms: rule.positive("statIntervalMs", 1_000)?,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn param(rule: &Fields<'_>) -> Result<ParamRule, RuleError> {
    let (resource, is_pattern) = rule.resource()?;
    if rule.get("paramIdx").is_none() {
        return Err(rule.error("paramIdx", "required field is missing"));
    }
    let behaviour = rule.integer("controlBehavior", 0, 0)?;
    let queue_ms = rule.integer("maxQueueingTimeMs", 0, 0)?.unsigned_abs();
    let limits = match (rule.integer("grade", 1, 0)?, behaviour) {
        (0, _) => HotLimits::Threads,
        (1, 2) => HotLimits::Pacing { queue_ms },
        (1, _) => HotLimits::Rate,
        (other, _) => return Err(rule.error("grade", format!("expected 0 or 1, found {other}"))),
    };
    if is_pattern && (rule.flag("clusterMode", false)? || behaviour != 0) {
        return Err(rule.error(
            "regex",
            "a pattern requires controlBehavior 0 and no clusterMode",
        ));
    }
    let mut items = Vec::new();
    for item in rule
        .get("paramFlowItemList")
        .and_then(Json::as_array)
        .into_iter()
        .flatten()
    {
        let count = item["count"].as_i64().filter(|count| *count >= 0);
        let object = match &item["object"] {
            Json::String(text) => text.clone(),
            other => other.to_string(),
        };
        let value = Value::of_class(&object, item["classType"].as_str().unwrap_or(""));
        match (value, count) {
            (Some(value), Some(count)) => items.push((value, count)),
            _ => {
                let why = format!(
                    "invalid item {item}: expected an object that matches its classType, and a non-negative count"
                );
                return Err(rule.error("paramFlowItemList", why));
            }
        }
    }
    Ok(ParamRule {
        resource,
        is_pattern,
        index: rule.integer("paramIdx", 0, i32::MIN + 1)?,
        count: rule.limit("count", 0.0, 0.0)? as i64,
        burst: rule.integer("burstCount", 0, 0)?.into(),
        duration_s: rule.positive("durationInSec", 1)?.into(),
        limits,
        items,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn system(rule: &Fields<'_>) -> Result<SystemRule, RuleError> {
    let set = |field| Ok(rule.number(field)?.filter(|value| *value >= 0.0));
    let cpu = set("highestCpuUsage")?;
    if cpu.is_some_and(|cpu| cpu > 1.0) {
        return Err(rule.error(
            "highestCpuUsage",
            "CPU usage is a ratio and must be at most 1",
        ));
    }
    Ok(SystemRule {
        load: set("highestSystemLoad")?,
        cpu,
        rt_ms: set("avgRt")?,
        threads: set("maxThread")?,
        qps: set("qps")?,
        is_shadow: rule.flag("shadow", false)?,
    })
}

fn authority(rule: &Fields<'_>) -> Result<AuthorityRule, RuleError> {
    let (resource, is_pattern) = rule.resource()?;
    let strategy = rule.integer("strategy", 0, 0)?;
    if strategy > 1 {
        return Err(rule.error("strategy", format!("expected 0 or 1, found {strategy}")));
    }
    let callers = rule.needed("limitApp")?;
    Ok(AuthorityRule {
        resource,
        is_pattern,
        callers: callers.split(',').map(str::to_owned).collect(),
        is_white: strategy == 0,
        is_shadow: rule.flag("shadow", false)?,
    })
}
