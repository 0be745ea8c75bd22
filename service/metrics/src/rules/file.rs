//! Parsing and validation of a rule file.
//!
//! Source of the format: prometheus/prometheus:model/rulefmt/rulefmt.go

use std::collections::{BTreeMap, BTreeSet};

use diwan_core_document::{Entry, Node};
use diwan_core_promql::{METRIC_NAME, Query};

use super::template::Template;
use crate::yaml::{FileError, ObjectFields, ParseResult, error_at_line, parse_yaml, scalar_text};

/// Maximum size of a rule file. It must fit in one entry of an external log store.
pub(crate) const FILE_BYTES_MAX: usize = 256 << 10;
/// Maximum size of a file's strings after its aliases and group labels have been expanded.
const EXPANDED_BYTES_MAX: usize = 4 * FILE_BYTES_MAX;
/// Maximum number of rules, in one file and in all files together.
pub(super) const RULES_MAX: usize = 5_000;
/// Maximum number of labels of a rule, and of its annotations.
const LABELS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 256;
pub(crate) const INTERVAL_MS_MIN: i64 = 100;

/// Rules that are evaluated in order, at the same times.
#[derive(Debug)]
pub(super) struct ParsedGroup {
    pub(super) name: String,
    /// `None` selects `metrics.evaluation_interval_ms`.
    pub(super) interval_ms: Option<i64>,
    pub(super) query_offset_ms: i64,
    /// Maximum number of alerts or series of each rule. Zero means no limit.
    pub(super) limit: usize,
    pub(super) rules: Vec<Rule>,
}

#[derive(Debug)]
pub(super) struct Rule {
    /// The name of the alert or of the recorded metric.
    pub(super) name: String,
    pub(super) expression: String,
    pub(super) query: Query,
    /// The labels of the rule and of its group, as they were written.
    pub(super) labels: BTreeMap<String, String>,
    /// `None` for a recording rule.
    pub(super) alerting: Option<AlertingFields>,
}

/// The fields that only an alerting rule has.
#[derive(Debug, Default)]
pub(super) struct AlertingFields {
    pub(super) for_ms: i64,
    pub(super) keep_firing_for_ms: i64,
    pub(super) labels: BTreeMap<String, Template>,
    pub(super) annotations: BTreeMap<String, Template>,
}

impl<'a> ObjectFields<'a> {
    fn get_name(&self, key: &str) -> ParseResult<Option<&'a str>> {
        self.get(key)
            .map(|entry| validate_name(scalar_text(entry)?, entry.line))
            .transpose()
    }

    /// Returns the entries of `labels` or `annotations`.
    fn get_pairs(&self, key: &str) -> ParseResult<BTreeMap<&'a str, &'a Entry>> {
        let Some(entry) = self.get(key) else {
            return Ok(BTreeMap::new());
        };

        let pairs = Self::new(&entry.node, &format!("`{key}`"))?.entries;
        if pairs.len() > LABELS_MAX {
            return Err(error_at_line(
                entry.line,
                format_args!("there are more than {LABELS_MAX} {key}"),
            ));
        }

        for pair in pairs.values() {
            scalar_text(pair)?;
            if validate_name(&pair.key, pair.line)? == METRIC_NAME && key == "labels" {
                return Err(error_at_line(
                    pair.line,
                    "a rule cannot set the label __name__",
                ));
            }
        }

        Ok(pairs)
    }
}

fn validate_name(name: &str, line: u32) -> ParseResult<&str> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX || name.contains(char::is_control) {
        return Err(error_at_line(
            line,
            format_args!("a name must have 1 to {NAME_BYTES_MAX} bytes and no control characters"),
        ));
    }
    Ok(name)
}

fn parse_templates(pairs: &BTreeMap<&str, &Entry>) -> ParseResult<BTreeMap<String, Template>> {
    let parse = |entry: &&Entry| {
        let template = Template::parse(scalar_text(entry)?).map_err(|reason| {
            error_at_line(
                entry.line,
                format_args!("template of `{}`: {reason}", entry.key),
            )
        })?;
        Ok((entry.key.clone(), template))
    };
    pairs.values().map(parse).collect()
}

/// The remaining capacity of a file.
struct FileBudget {
    rules: usize,
    bytes: usize,
}

/// Parses a recording or alerting rule, and charges it to the limits of its file.
fn parse_rule(
    node: &Node,
    group_labels: &BTreeMap<&str, &Entry>,
    budget: &mut FileBudget,
) -> ParseResult<Rule> {
    let keys = [
        "alert",
        "record",
        "expr",
        "for",
        "keep_firing_for",
        "labels",
        "annotations",
    ];
    let fields = ObjectFields::with_keys(node, "a rule", &keys)?;
    let invalid = |message: &str| error_at_line(fields.line, message);

    let (name, is_alerting) = match (fields.get_name("alert")?, fields.get_name("record")?) {
        (Some(name), None) => (name, true),
        (None, Some(name)) if name.contains(['{', '}']) => {
            return Err(invalid(
                "the name of a recorded metric cannot contain braces: use `labels`",
            ));
        }
        (None, Some(name)) => (name, false),
        _ => return Err(invalid("a rule needs exactly one of `alert` and `record`")),
    };

    let expr = fields
        .get("expr")
        .ok_or_else(|| invalid("a rule needs `expr`"))?;
    let mut labels = group_labels.clone();
    let annotations = fields.get_pairs("annotations")?;
    labels.extend(fields.get_pairs("labels")?);

    // Aliases and group labels repeat their text in each rule, so the size of the file is no bound.
    let strings = labels.values().chain(annotations.values()).chain([&expr]);
    let bytes = strings
        .map(|entry| Ok(entry.key.len() + scalar_text(entry)?.len()))
        .sum::<ParseResult<usize>>()?;
    let too_many = || invalid(&format!("the file has more than {RULES_MAX} rules"));
    budget.rules = budget.rules.checked_sub(1).ok_or_else(too_many)?;
    budget.bytes = budget
        .bytes
        .checked_sub(bytes)
        .ok_or_else(|| invalid("the expanded rules exceed 1 MiB: split the file"))?;

    let query = Query::parse(scalar_text(expr)?)
        .map_err(|reason| error_at_line(expr.line, format_args!("`expr` of {name}: {reason}")))?;
    let for_ms = fields.duration_ms("for")?;
    let keep_firing_for_ms = fields.duration_ms("keep_firing_for")?;

    let alerting = if is_alerting {
        Some(AlertingFields {
            for_ms,
            keep_firing_for_ms,
            labels: parse_templates(&labels)?,
            annotations: parse_templates(&annotations)?,
        })
    } else if for_ms > 0 || keep_firing_for_ms > 0 || !annotations.is_empty() {
        return Err(invalid(
            "a recording rule cannot have `for`, `keep_firing_for` or `annotations`",
        ));
    } else {
        None
    };

    let labels = labels
        .values()
        .map(|entry| Ok((entry.key.clone(), scalar_text(entry)?.to_owned())));
    Ok(Rule {
        name: name.to_owned(),
        expression: scalar_text(expr)?.trim().to_owned(),
        query,
        labels: labels.collect::<ParseResult<_>>()?,
        alerting,
    })
}

/// Parses a group with its rules, which inherit its labels.
fn parse_group(node: &Node, budget: &mut FileBudget) -> ParseResult<ParsedGroup> {
    let keys = [
        "name",
        "interval",
        "query_offset",
        "limit",
        "labels",
        "rules",
    ];
    let fields = ObjectFields::with_keys(node, "a group", &keys)?;
    let name = fields
        .get_name("name")?
        .ok_or_else(|| error_at_line(fields.line, "a group needs a `name`"))?;

    let interval_ms = Some(fields.duration_ms("interval")?).filter(|it| *it > 0);
    if let Some(entry) = fields
        .get("interval")
        .filter(|_| interval_ms.is_some_and(|it| it < INTERVAL_MS_MIN))
    {
        return Err(error_at_line(
            entry.line,
            format_args!("`interval` must be at least {INTERVAL_MS_MIN}ms"),
        ));
    }

    let parse_limit = |entry| {
        scalar_text(entry)?
            .parse()
            .map_err(|_| error_at_line(entry.line, "`limit` must be a non-negative integer"))
    };
    let labels = fields.get_pairs("labels")?;

    Ok(ParsedGroup {
        name: name.to_owned(),
        interval_ms,
        query_offset_ms: fields.duration_ms("query_offset")?,
        limit: fields.get("limit").map_or(Ok(0), parse_limit)?,
        rules: fields
            .get_list("rules")?
            .iter()
            .map(|it| parse_rule(it, &labels, budget))
            .collect::<ParseResult<_>>()?,
    })
}

/// Parses a rule file. Groups without rules are omitted.
pub(super) fn parse_rule_file(text: &str) -> ParseResult<Vec<ParsedGroup>> {
    if text.len() > FILE_BYTES_MAX {
        return Err(error_at_line(1, "the file exceeds 256 KiB: split it"));
    }

    let root = parse_yaml(text)?;

    let mut budget = FileBudget {
        rules: RULES_MAX,
        bytes: EXPANDED_BYTES_MAX,
    };
    let mut groups = Vec::new();
    let mut names = BTreeSet::new();
    for node in ObjectFields::with_keys(&root, "the file", &["groups"])?.get_list("groups")? {
        let group = parse_group(node, &mut budget)?;
        if !names.insert(group.name.clone()) {
            return Err(error_at_line(
                node.line,
                format_args!("the group name `{}` is repeated", group.name),
            ));
        }
        groups.extend(Some(group).filter(|it| !it.rules.is_empty()));
    }

    Ok(groups)
}

/// Validates a rule file, and returns the number of its rules.
///
/// # Errors
///
/// Returns the first error with its line.
pub fn check_rule_file(text: &str) -> Result<usize, FileError> {
    Ok(parse_rule_file(text)?
        .iter()
        .map(|group| group.rules.len())
        .sum())
}

/// Returns the names of the rules in a file. An invalid file has none.
pub fn rule_names(text: &str) -> BTreeSet<String> {
    let groups = parse_rule_file(text).unwrap_or_default().into_iter();
    let rules = groups.flat_map(|group| group.rules);
    rules.map(|rule| rule.name).collect()
}
