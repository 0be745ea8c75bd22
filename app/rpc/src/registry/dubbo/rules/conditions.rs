//! Condition rules, such as `method = find* => region = east`
//! (`apache/dubbo:dubbo-cluster/.../router/condition/{ConditionStateRouter,MultiDestConditionRouter}.java`).

use std::borrow::Cow;
use std::collections::BTreeMap;

use diwan_core_document::Node;

use super::matching::matches_glob;
use super::{Parameters, RuleError, flag_at, items_at, scalar_text, text_at};
use crate::client::{Candidates, Provider, RoutedCall};

const SEPARATORS: [char; 4] = ['&', '!', '=', ','];
const WEIGHT_DEFAULT: u32 = 100;

pub(in super::super) struct ConditionRule {
    routes: Vec<Route>,
    /// If false, a route that no provider matches is ignored.
    is_forced: bool,
}

struct Route {
    when: Expression,
    /// The sets of providers, each with its weight. If there is none, the call is forbidden.
    targets: Vec<(Expression, u32)>,
}

/// The patterns of each key. All keys must match.
#[derive(Default)]
struct Expression(BTreeMap<String, Patterns>);

#[derive(Default)]
struct Patterns {
    accepted: Vec<String>,
    rejected: Vec<String>,
}

impl Expression {
    fn parse(node: &Node, text: &str) -> Result<Self, RuleError> {
        let text = text.replace("consumer.", "").replace("provider.", "");
        let mut expression = Self::default();
        let mut key = None;
        let mut is_negated = None;

        let mut rest = text.trim();
        while !rest.is_empty() && text.trim() != "true" {
            let word = rest.trim_start_matches(SEPARATORS);
            let separator = &rest[..rest.len() - word.len()];
            let word = word.trim_start();
            let end =
                word.find(|letter: char| SEPARATORS.contains(&letter) || letter.is_whitespace());
            let (word, after) = word.split_at(end.unwrap_or(word.len()));
            rest = after.trim_start();

            let invalid =
                || RuleError::at_node(node, format!("unexpected `{separator}` in `{text}`"));
            match separator {
                _ if word.is_empty() => return Err(invalid()),
                "" | "&" => {
                    expression.0.entry(word.to_owned()).or_default();
                    (key, is_negated) = (Some(word), None);
                    continue;
                }
                "=" | "!=" => is_negated = Some(separator == "!="),
                "," => {}
                _ => return Err(invalid()),
            }

            let patterns = key.and_then(|key| expression.0.get_mut(key));
            match patterns.zip(is_negated).ok_or_else(invalid)? {
                (patterns, true) => patterns.rejected.push(word.to_owned()),
                (patterns, false) => patterns.accepted.push(word.to_owned()),
            }
        }

        Ok(expression)
    }

    fn matches<'v>(
        &self,
        consumer: &Parameters,
        value_of: impl Fn(&str) -> Option<Cow<'v, str>>,
    ) -> bool {
        self.0.iter().all(|(key, Patterns { accepted, rejected })| {
            let Some(value) = value_of(key) else {
                return false;
            };
            let matches = |pattern: &String| matches_pattern(pattern, &value, consumer);
            let is_accepted = if accepted.is_empty() {
                !rejected.is_empty()
            } else {
                accepted.iter().any(matches)
            };
            is_accepted && !rejected.iter().any(matches)
        })
    }
}

/// Matches a glob, a range of integers such as `1~100`, or `$key` for a parameter of the consumer.
fn matches_pattern(pattern: &str, value: &str, consumer: &Parameters) -> bool {
    if let Some((first, last)) = pattern.split_once('~') {
        let holds =
            |bound: &str, is_within: fn(&i64, &i64) -> bool| match (value.parse(), bound.parse()) {
                (Ok(value), Ok(bound)) => is_within(&value, &bound),
                (value, _) => value.is_ok() && bound.is_empty(),
            };
        return holds(first, i64::ge) && holds(last, i64::le);
    }

    match pattern.strip_prefix('$') {
        Some(key) => consumer
            .get(key)
            .is_some_and(|consumer_value| matches_glob(consumer_value, value)),
        None => matches_glob(pattern, value),
    }
}

impl Route {
    /// Parses `when => then`.
    fn parse_text(node: &Node, text: &str) -> Result<Self, RuleError> {
        let (when, then) = text.split_once("=>").unwrap_or(("", text));
        if text.trim().is_empty() {
            return Err(RuleError::at_node(node, "the condition is empty"));
        }

        let is_forbidden = ["", "false"].contains(&then.trim());
        let target = (!is_forbidden)
            .then(|| Expression::parse(node, then))
            .transpose()?;
        Ok(Self {
            when: Expression::parse(node, when)?,
            targets: target
                .map(|target| (target, WEIGHT_DEFAULT))
                .into_iter()
                .collect(),
        })
    }

    /// Parses the `from` and `to` of version 3.1.
    fn parse_object(node: &Node) -> Result<Self, RuleError> {
        let expression =
            |part: &Node| Expression::parse(part, &text_at(part, "match").unwrap_or_default());
        let target = |part: &Node| {
            let weight =
                text_at(part, "weight").map_or(Ok(WEIGHT_DEFAULT), |weight| weight.parse());
            Ok((
                expression(part)?,
                weight.map_err(|_| RuleError::at_node(part, "invalid weight"))?,
            ))
        };

        Ok(Self {
            when: node
                .get("from")
                .map(expression)
                .transpose()?
                .unwrap_or_default(),
            targets: items_at(node, "to")
                .iter()
                .map(target)
                .collect::<Result<_, _>>()?,
        })
    }
}

impl ConditionRule {
    pub(super) fn parse(root: &Node) -> Result<Self, RuleError> {
        let route = |node: &Node| match scalar_text(node) {
            Some(text) => Route::parse_text(node, &text),
            None if node.get("from").or(node.get("to")).is_some() => Route::parse_object(node),
            None => Err(RuleError::at_node(node, "expected a condition")),
        };

        Ok(Self {
            routes: items_at(root, "conditions")
                .iter()
                .map(route)
                .collect::<Result<_, _>>()?,
            is_forced: flag_at(root, "force").unwrap_or(false),
        })
    }

    pub(super) fn route(
        &self,
        consumer: &Parameters,
        call: &RoutedCall<'_>,
        candidates: &mut Candidates<'_>,
    ) {
        let applies = |route: &&Route| {
            route
                .when
                .matches(consumer, |key| call_value(key, consumer, call))
        };
        let selects = |target: &Expression, provider: &Provider| {
            target.matches(consumer, |key| provider_value(key, provider))
        };

        for route in self.routes.iter().filter(applies) {
            let is_usable = |(target, weight): &&(Expression, u32)| {
                *weight > 0
                    && candidates
                        .iter()
                        .any(|(_, provider)| selects(target, provider))
            };
            let usable: Vec<_> = route.targets.iter().filter(is_usable).collect();

            match choose_by_weight(&usable) {
                Some(target) => candidates.retain(|(_, provider)| selects(target, provider)),
                None if self.is_forced || route.targets.is_empty() => candidates.clear(),
                None => {}
            }
        }
    }
}

fn choose_by_weight<'t>(targets: &[&'t (Expression, u32)]) -> Option<&'t Expression> {
    let total = targets.iter().map(|(_, weight)| u64::from(*weight)).sum();
    let mut point = diwan_core_random::random().checked_rem(total)?;

    for (target, weight) in targets {
        match point.checked_sub((*weight).into()) {
            Some(rest) => point = rest,
            None => return Some(target),
        }
    }
    None
}

fn call_value<'c>(
    key: &str,
    consumer: &'c Parameters,
    call: &'c RoutedCall<'_>,
) -> Option<Cow<'c, str>> {
    let subscript = |name: &str| key.strip_prefix(name)?.strip_prefix('[')?.strip_suffix(']');
    if let Some(index) = subscript("arguments") {
        return call.argument(index.parse().ok()?).map(Cow::from);
    }
    if let Some(name) = subscript("attachments") {
        return call.attachment(name).map(Cow::from);
    }

    match key {
        "method" | "methods" => Some(call.method.into()),
        _ => consumer.get(key).map(Cow::from),
    }
}

fn provider_value<'p>(key: &str, provider: &'p Provider) -> Option<Cow<'p, str>> {
    match key {
        "host" => Some(Cow::from(&provider.host)),
        "port" => Some(provider.addr.port().to_string().into()),
        "address" => Some(format!("{}:{}", provider.host, provider.addr.port()).into()),
        _ => provider.attributes.get(key).map(Cow::from),
    }
}
