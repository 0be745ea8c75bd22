//! Routing by tags, which a provider has from its own settings or from a rule
//! (`apache/dubbo:dubbo-cluster/.../router/tag/TagStateRouter.java`).

use diwan_core_document::Node;

use super::matching::{ParameterMatch, matches_address};
use super::{Parameters, RuleError, flag_at, items_at, text_at, texts_at};
use crate::client::{Candidates, Provider, RoutedCall};

pub(super) const TAG: &str = "dubbo.tag";
/// If true, a call with a tag never falls back to the providers without one.
pub(super) const FORCE_TAG: &str = "dubbo.force.tag";

pub(in super::super) struct TagRule {
    groups: Vec<TagGroup>,
    is_forced: bool,
}

/// The providers to which a rule gives one tag.
struct TagGroup {
    tag: String,
    addresses: Vec<String>,
    parameters: ParameterMatch,
}

impl TagRule {
    pub(super) fn parse(root: &Node) -> Result<Self, RuleError> {
        let group = |node: &Node| {
            Ok(TagGroup {
                tag: text_at(node, "name")
                    .ok_or_else(|| RuleError::at_node(node, "a tag needs a name"))?,
                addresses: texts_at(node, "addresses"),
                parameters: ParameterMatch::parse(node, "match")?,
            })
        };

        Ok(Self {
            groups: items_at(root, "tags")
                .iter()
                .map(group)
                .collect::<Result<_, _>>()?,
            is_forced: flag_at(root, "force").unwrap_or(false),
        })
    }
}

impl TagGroup {
    fn contains(&self, provider: &Provider) -> bool {
        if self.addresses.is_empty() {
            return !self.parameters.is_empty()
                && self.parameters.matches(|key| provider.attributes.get(key));
        }
        let matches =
            |pattern: &String| matches_address(pattern, &provider.host, provider.addr.port());
        self.addresses.iter().any(matches)
    }
}

fn static_tag(provider: &Provider) -> &str {
    provider.attributes.get(TAG).map_or("", String::as_str)
}

/// Keeps the providers that may serve the call's tag. A provider has a tag of its own, or belongs
/// to a group of `rule`.
///
/// A call without a tag goes to untagged providers. A tagged call falls back to them if no provider
/// has its tag, unless the call or the rule forces the tag.
pub(super) fn route_by_tag(
    rule: Option<&TagRule>,
    consumer: &Parameters,
    call: &RoutedCall<'_>,
    candidates: &mut Candidates<'_>,
) {
    // An attachment of the call takes precedence over the consumer's parameter.
    let setting = |key: &str| {
        let call_value = call.attachment(key).filter(|value| !value.is_empty());
        call_value
            .or(consumer.get(key).map(String::as_str))
            .unwrap_or_default()
    };

    let groups = rule.map_or(&[][..], |rule| &rule.groups);
    let is_untagged = |provider: &Provider| {
        static_tag(provider).is_empty() && !groups.iter().any(|group| group.contains(provider))
    };

    let tag = setting(TAG);
    if tag.is_empty() {
        return candidates.retain(|(_, provider)| is_untagged(provider));
    }
    let is_forced = setting(FORCE_TAG).eq_ignore_ascii_case("true");

    // The tag `a|b` falls back to the group `a`.
    let parent = |tag: &&'_ str| -> Option<usize> { tag.rfind('|').filter(|_| !is_forced) };
    let levels = std::iter::successors(Some(tag), |level| Some(&level[..parent(level)?]));
    // A group without addresses counts only if a candidate belongs to it.
    let is_defined = |group: &&TagGroup| {
        !group.addresses.is_empty()
            || candidates
                .iter()
                .any(|(_, provider)| group.contains(provider))
    };
    let group = levels
        .flat_map(|level| groups.iter().filter(move |group| group.tag == level))
        .find(is_defined);

    let is_tagged = |provider: &Provider| match group {
        Some(group) => group.contains(provider),
        None => static_tag(provider) == tag,
    };
    let is_forced_by_rule = group.is_some() && rule.is_some_and(|rule| rule.is_forced);
    let has_fallback = !is_forced && !is_forced_by_rule;
    if has_fallback && !candidates.iter().any(|(_, provider)| is_tagged(provider)) {
        candidates.retain(|(_, provider)| is_untagged(provider));
    } else {
        candidates.retain(|(_, provider)| is_tagged(provider));
    }
}
