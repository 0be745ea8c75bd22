//! Validation of a rule file before it is stored.

use std::collections::HashSet;

use diwan_wire_sentinel::rules::{
    RuleError, RuleKind, RuleLists, duplicate_flow_ids, find_rule_errors, parse_json,
    unknown_fields,
};
use serde_json::Value as Json;

use crate::rule::Rules;

/// A rule file, with everything that is wrong with its rules.
#[derive(Clone, Debug)]
pub struct RuleFile {
    rules: RuleLists,
    /// One error for each invalid rule.
    pub errors: Vec<RuleError>,
    /// Unknown fields and duplicate flow IDs, which do not make a rule invalid.
    pub warnings: Vec<RuleError>,
}

impl RuleFile {
    /// Parses and validates any form of file that [`Rules::parse`] accepts. `kind` is the kind of a
    /// plain list, which is otherwise inferred from its fields.
    ///
    /// # Errors
    ///
    /// Fails if the input as a whole is not a valid rule set.
    pub fn parse(text: &str, kind: Option<RuleKind>) -> Result<Self, RuleError> {
        let rules = RuleLists::read(&parse_json(text)?, kind)?;
        let mut errors = Rules::from_lists(&rules)?.1;
        let mut warnings = Vec::new();
        for (&kind, list) in &rules.lists {
            errors.extend(find_rule_errors(kind, list));
            warnings.extend(unknown_fields(kind, list));
            warnings.extend(duplicate_flow_ids(kind, list));
        }

        let mut invalid = HashSet::new();
        errors.retain(|error| invalid.insert((error.kind, error.index)));
        Ok(Self {
            rules,
            errors,
            warnings,
        })
    }

    /// Returns the number of valid rules.
    pub fn count(&self) -> usize {
        self.rules.lists.values().map(Vec::len).sum::<usize>() - self.errors.len()
    }

    /// Returns the rules by kind that result from applying this file to the `current` ones. A plain
    /// list replaces only the rules of its kind. Any other file replaces all rules.
    pub fn apply_to(self, current: &Json) -> Json {
        if !self.rules.is_plain {
            return self.rules.into_json();
        }
        let mut merged = RuleLists::from_stored(current);
        merged.lists.extend(self.rules.lists);
        merged.into_json()
    }
}
