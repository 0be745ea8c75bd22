//! Relabelling, which changes the labels of a target or a series, or drops it.
//!
//! Source: prometheus/prometheus:model/relabel/relabel.go

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::LazyLock;

use diwan_core_promql::compile_anchored_regex;
use diwan_wire_samples::key;
use regex::Regex;

use super::keys::{self, FileReader};
use crate::yaml::{ObjectFields, ParseResult, scalar_text};

/// Maximum number of rules in a file. Each compiled expression needs memory.
const RULES_MAX: usize = 2_000;
const REPLACEMENT_BYTES_MAX: usize = 1 << 10;
/// Maximum number of labels between two rules.
const LABELS_MAX: usize = 1_024;

static MATCH_ALL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new("^(?s:(.*))$").expect("the expression is valid"));

/// Labels by name. A label with an empty value is the same as none.
pub(crate) type LabelSet = BTreeMap<String, String>;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("relabelling has made more than {LABELS_MAX} labels, or a value of more than 16 KiB")]
pub(crate) struct RelabelError;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Replace,
    Keep,
    Drop,
    KeepEqual,
    DropEqual,
    HashMod(NonZeroU64),
    LabelMap,
    LabelDrop,
    LabelKeep,
    Lowercase,
    Uppercase,
}

#[derive(Debug)]
pub(crate) struct RelabelRule {
    action: Action,
    source_labels: Vec<String>,
    separator: String,
    regex: Regex,
    target_label: String,
    replacement: String,
}

fn label_value<'a>(labels: &'a LabelSet, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

fn set_label(labels: &mut LabelSet, name: String, value: String) -> Result<(), RelabelError> {
    if name.len().max(value.len()) > key::BYTES_MAX || labels.len() > LABELS_MAX {
        return Err(RelabelError);
    }

    if value.is_empty() {
        labels.remove(&name);
    } else if !name.is_empty() {
        labels.insert(name, value);
    }
    Ok(())
}

/// Returns the last eight bytes of the text's MD5 as a number.
fn shard_hash(text: &str) -> u64 {
    u128::from_be_bytes(md5::compute(text).0) as u64
}

impl RelabelRule {
    fn join_source_values(&self, labels: &LabelSet) -> Result<String, RelabelError> {
        let mut joined = String::new();
        for (index, name) in self.source_labels.iter().enumerate() {
            joined += if index == 0 { "" } else { &self.separator };
            joined += label_value(labels, name);
            if joined.len() > key::BYTES_MAX {
                return Err(RelabelError);
            }
        }
        Ok(joined)
    }

    /// Returns the target label and the replacement with the groups of `source` inserted.
    fn expand_match(&self, source: &str) -> Option<(String, String)> {
        let captures = self.regex.captures(source)?;
        let [name, value] = [&self.target_label, &self.replacement].map(|template| {
            let mut text = String::new();
            captures.expand(template, &mut text);
            text
        });
        Some((name, value))
    }

    /// Returns false if the rule drops the labels.
    fn apply(&self, labels: &mut LabelSet) -> Result<bool, RelabelError> {
        let source = self.join_source_values(labels)?;
        let target = || self.target_label.clone();

        match self.action {
            Action::Keep => return Ok(self.regex.is_match(&source)),
            Action::Drop => return Ok(!self.regex.is_match(&source)),
            Action::KeepEqual => return Ok(label_value(labels, &self.target_label) == source),
            Action::DropEqual => return Ok(label_value(labels, &self.target_label) != source),
            Action::LabelKeep => labels.retain(|name, _| self.regex.is_match(name)),
            Action::LabelDrop => labels.retain(|name, _| !self.regex.is_match(name)),
            Action::Lowercase => set_label(labels, target(), source.to_lowercase())?,
            Action::Uppercase => set_label(labels, target(), source.to_uppercase())?,
            Action::HashMod(modulus) => set_label(
                labels,
                target(),
                (shard_hash(&source) % modulus).to_string(),
            )?,
            Action::Replace => {
                if let Some((name, value)) = self.expand_match(&source) {
                    set_label(labels, name, value)?;
                }
            }
            Action::LabelMap => {
                for (name, value) in labels.clone() {
                    if let Some((_, new_name)) = self.expand_match(&name) {
                        set_label(labels, new_name, value)?;
                    }
                }
            }
        }
        Ok(true)
    }
}

/// Applies rules in their order. Returns false if one of them drops the labels.
pub(crate) fn apply_relabelling(
    rules: &[RelabelRule],
    labels: &mut LabelSet,
) -> Result<bool, RelabelError> {
    labels.retain(|_, value| !value.is_empty());
    for rule in rules {
        if !rule.apply(labels)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn read_action(fields: &ObjectFields<'_>) -> ParseResult<Action> {
    let name = fields.get_text("action")?.unwrap_or("replace");
    Ok(match &*name.to_ascii_lowercase() {
        "replace" => Action::Replace,
        "keep" => Action::Keep,
        "drop" => Action::Drop,
        "keepequal" => Action::KeepEqual,
        "dropequal" => Action::DropEqual,
        "labelmap" => Action::LabelMap,
        "labeldrop" => Action::LabelDrop,
        "labelkeep" => Action::LabelKeep,
        "lowercase" => Action::Lowercase,
        "uppercase" => Action::Uppercase,
        "hashmod" => {
            let missing = || fields.error_at("modulus", "the action hashmod needs one");
            Action::HashMod(fields.get_number("modulus")?.ok_or_else(missing)?)
        }
        _ => return Err(fields.error_at("action", format_args!("`{name:.100}` is unknown"))),
    })
}

/// Reads a rule, and checks that it has the fields that its action needs.
fn read_rule(fields: &ObjectFields<'_>) -> ParseResult<RelabelRule> {
    // A key without a value is an empty string here, and not the default.
    let get_text = |key| {
        fields
            .entries
            .get(key)
            .map(|entry| scalar_text(entry))
            .transpose()
    };
    let regex = match get_text("regex")? {
        Some(pattern) => {
            compile_anchored_regex(pattern).map_err(|error| fields.error_at("regex", error))?
        }
        None => MATCH_ALL.clone(),
    };
    let rule = RelabelRule {
        action: read_action(fields)?,
        source_labels: fields.get_texts("source_labels")?,
        separator: get_text("separator")?.unwrap_or(";").to_owned(),
        regex,
        target_label: get_text("target_label")?.unwrap_or_default().to_owned(),
        replacement: get_text("replacement")?.unwrap_or("$1").to_owned(),
    };

    let has_sources = !rule.source_labels.is_empty();
    match rule.action {
        _ if rule.replacement.len().max(rule.target_label.len()) > REPLACEMENT_BYTES_MAX => {
            Err(fields.error_at("replacement", "it and `target_label` have at most 1 KiB"))
        }
        Action::LabelDrop | Action::LabelKeep if has_sources => Err(fields.error_at(
            "source_labels",
            "this action matches `regex` against the names of all labels",
        )),
        Action::Keep | Action::Drop | Action::LabelMap | Action::LabelDrop | Action::LabelKeep => {
            Ok(rule)
        }
        _ if rule.target_label.is_empty() => {
            Err(fields.error_at("target_label", "this action needs one"))
        }
        _ => Ok(rule),
    }
}

impl FileReader {
    pub(super) fn read_relabelling(
        &mut self,
        job: &ObjectFields<'_>,
        key: &str,
    ) -> ParseResult<Vec<RelabelRule>> {
        let nodes = job.get_list(key)?;
        self.relabel_rules += nodes.len();
        if self.relabel_rules > RULES_MAX {
            return Err(job.error_at(
                key,
                format_args!("the file has more than {RULES_MAX} relabelling rules"),
            ));
        }

        let rules = nodes
            .iter()
            .map(|node| read_rule(&self.read_object(node, &keys::RELABEL_RULE)?));
        rules.collect()
    }
}
