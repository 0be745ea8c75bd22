//! Lookup of rules by resource name.

use std::collections::{HashMap, HashSet};

use regex_lite::Regex;

use crate::read::pattern;
use crate::rule::{AuthorityRule, Counted, DegradeRule, FlowRule, LimitedCaller, ParamRule, Rules};
use crate::state::ResourceRules;

/// Rules indexed by resource. Pattern rules are checked after the rules for the exact name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    named: HashMap<String, ResourceRules>,
    patterns: Vec<(Regex, ResourceRules)>,
    /// Resources whose statistics are used by the rules of other resources.
    watched: HashSet<String>,
}

impl Index {
    pub(crate) fn new(rules: &Rules) -> Self {
        let mut index = Self::default();
        let mut patterns = HashMap::new();
        for rule in rules.authority.iter().flatten() {
            let own = index.of(&mut patterns, &rule.resource, rule.is_pattern);
            own.authority
                .get_or_insert_with(|| AuthorityRule::clone(rule));
        }
        for rule in rules.param.iter().flatten() {
            let own = index.of(&mut patterns, &rule.resource, rule.is_pattern);
            add::<ParamRule>(&mut own.param, rule);
        }
        for rule in rules.flow.iter().flatten() {
            if let Counted::Related(other) = &rule.counted {
                index.watched.insert(other.clone());
            }
            let own = index.of(&mut patterns, &rule.resource, rule.is_pattern);
            add::<FlowRule>(&mut own.flow, rule);
        }
        for rule in rules.degrade.iter().flatten() {
            let own = index.of(&mut patterns, &rule.resource, rule.is_pattern);
            add::<DegradeRule>(&mut own.degrade, rule);
        }
        let patterned = index.patterns.iter_mut().map(|(_, rules)| rules);
        for rules in index.named.values_mut().chain(patterned) {
            // Rules for specific callers are checked first, and cluster rules last.
            let rank = |rule: &FlowRule| (rule.cluster.is_some(), rule.whose == LimitedCaller::All);
            rules.flow.sort_by_key(rank);
        }
        index
    }

    fn of<'a>(
        &'a mut self,
        patterns: &mut HashMap<String, usize>,
        resource: &str,
        is_pattern: bool,
    ) -> &'a mut ResourceRules {
        let compiled = is_pattern.then(|| pattern(resource).ok()).flatten();
        let Some(compiled) = compiled else {
            return self.named.entry(resource.to_owned()).or_default();
        };
        let place = *patterns.entry(resource.to_owned()).or_insert_with(|| {
            self.patterns.push((compiled, ResourceRules::default()));
            self.patterns.len() - 1
        });
        &mut self.patterns[place].1
    }

    /// Returns the rules of a resource, or `None` if no rule involves it.
    pub(crate) fn rules_of(&self, resource: &str) -> Option<ResourceRules> {
        let matching = self.patterns.iter();
        let matching = matching.filter(|(pattern, _)| pattern.is_match(resource));
        let named = self.named.get(resource).into_iter();
        let mut all: Option<ResourceRules> = None;
        for rules in named.chain(matching.map(|(_, rules)| rules)) {
            let all = all.get_or_insert_default();
            all.authority = all.authority.take().or_else(|| rules.authority.clone());
            all.param.extend_from_slice(&rules.param);
            all.flow.extend_from_slice(&rules.flow);
            all.degrade.extend_from_slice(&rules.degrade);
        }
        let is_watched = || self.watched.contains(resource);
        all.or_else(|| is_watched().then(ResourceRules::default))
    }
}

/// Adds a rule unless an equal rule is already present.
fn add<T: Clone + PartialEq>(rules: &mut Vec<T>, rule: &T) {
    if !rules.contains(rule) {
        rules.push(rule.clone());
    }
}
