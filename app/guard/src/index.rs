//! Lookup of rules by resource name.

use std::collections::{HashMap, HashSet};

use regex_lite::Regex;

use crate::read::compile_pattern;
use crate::rule::{
    AuthorityRule, CountedCalls, DegradeRule, FlowRule, LimitedCaller, ParamRule, Rules,
};
use crate::state::ResourceRules;

/// Rules indexed by resource. Pattern rules are checked after the rules for the exact name.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleIndex {
    named: HashMap<String, ResourceRules>,
    patterns: Vec<(Regex, ResourceRules)>,
    /// Resources whose statistics are used by the rules of other resources.
    watched: HashSet<String>,
}

impl RuleIndex {
    /// Groups the rules by resource name or pattern, without duplicates.
    pub(crate) fn new(rules: &Rules) -> Self {
        let mut index = Self::default();
        let mut patterns = HashMap::new();

        // Only the first authority rule of a resource applies.
        for rule in rules.authority.iter().flatten() {
            let resource_rules = index.rules_entry(&mut patterns, &rule.resource, rule.is_pattern);
            resource_rules
                .authority
                .get_or_insert_with(|| AuthorityRule::clone(rule));
        }

        for rule in rules.param.iter().flatten() {
            let resource_rules = index.rules_entry(&mut patterns, &rule.resource, rule.is_pattern);
            push_if_absent::<ParamRule>(&mut resource_rules.param, rule);
        }

        for rule in rules.flow.iter().flatten() {
            if let CountedCalls::Related(related) = &rule.counted {
                index.watched.insert(related.clone());
            }
            let resource_rules = index.rules_entry(&mut patterns, &rule.resource, rule.is_pattern);
            push_if_absent::<FlowRule>(&mut resource_rules.flow, rule);
        }

        for rule in rules.degrade.iter().flatten() {
            let resource_rules = index.rules_entry(&mut patterns, &rule.resource, rule.is_pattern);
            push_if_absent::<DegradeRule>(&mut resource_rules.degrade, rule);
        }

        let patterned = index.patterns.iter_mut().map(|(_, rules)| rules);
        for rules in index.named.values_mut().chain(patterned) {
            // Rules for specific callers are checked first, and cluster rules last.
            let rank = |rule: &FlowRule| {
                (
                    rule.cluster.is_some(),
                    rule.limited_caller == LimitedCaller::All,
                )
            };
            rules.flow.sort_by_key(rank);
        }

        index
    }

    fn rules_entry<'a>(
        &'a mut self,
        patterns: &mut HashMap<String, usize>,
        resource: &str,
        is_pattern: bool,
    ) -> &'a mut ResourceRules {
        let compiled = is_pattern.then(|| compile_pattern(resource).ok()).flatten();
        let Some(compiled) = compiled else {
            return self.named.entry(resource.to_owned()).or_default();
        };

        let position = *patterns.entry(resource.to_owned()).or_insert_with(|| {
            self.patterns.push((compiled, ResourceRules::default()));
            self.patterns.len() - 1
        });
        &mut self.patterns[position].1
    }

    /// Returns the rules of a resource, or `None` if no rule involves it.
    pub(crate) fn rules_of(&self, resource: &str) -> Option<ResourceRules> {
        let matching = self
            .patterns
            .iter()
            .filter(|(pattern, _)| pattern.is_match(resource));
        let named = self.named.get(resource).into_iter();

        let mut merged: Option<ResourceRules> = None;
        for rules in named.chain(matching.map(|(_, rules)| rules)) {
            let merged = merged.get_or_insert_default();
            merged.authority = merged.authority.take().or_else(|| rules.authority.clone());
            merged.param.extend_from_slice(&rules.param);
            merged.flow.extend_from_slice(&rules.flow);
            merged.degrade.extend_from_slice(&rules.degrade);
        }

        let is_watched = || self.watched.contains(resource);
        merged.or_else(|| is_watched().then(ResourceRules::default))
    }
}

/// Adds a rule unless an equal rule is already present.
fn push_if_absent<T: Clone + PartialEq>(rules: &mut Vec<T>, rule: &T) {
    if !rules.contains(rule) {
        rules.push(rule.clone());
    }
}
