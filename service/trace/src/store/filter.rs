//! Filter expressions over spans, for queries that are more than a conjunction of comparisons.

use diwan_wire_otlp::{KeyValue, Span, Value};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::block::BlockColumns;
use super::bloom::may_contain;
use super::{Comparison, Condition, NanosecondRange};

/// Maximum size of a compiled regular expression. Matching time per character grows with this size.
const PATTERN_BYTES_MAX: usize = 10 << 10;

/// A predicate on a span.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SpanFilter {
    /// Matches if all filters match.
    All(Vec<SpanFilter>),
    /// Matches if at least one filter matches.
    Any(Vec<SpanFilter>),
    /// Matches if the filter does not match.
    Not(Box<SpanFilter>),
    /// Matches if the span's start time is in the range.
    Start(NanosecondRange),
    /// Matches if the span's duration is in the range.
    Duration(NanosecondRange),
    /// Matches if an attribute with this key passes the test.
    Attribute(String, AttributeLevel, ValueTest),
    /// Matches if the built-in field passes the test.
    Field(SpanField, ValueTest),
    /// Matches if an event has an attribute with this key that passes the test. The key `event`
    /// refers to the event's name.
    Event(String, ValueTest),
}

/// Level at which an attribute is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AttributeLevel {
    /// Span attributes and resource attributes.
    Any,
    /// Span attributes only.
    Span,
    /// Resource attributes only.
    Resource,
}

/// A built-in field that every span has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SpanField {
    /// Service name.
    Service,
    /// Span name.
    Name,
    /// Span kind, such as `server` or `client`.
    Kind,
    /// Status code: `unset`, `ok` or `error`.
    Status,
    /// Status message.
    Message,
    /// Name of the instrumentation library.
    Scope,
}

impl SpanField {
    /// Returns the possible values of the field, or an empty slice for a free-form field.
    pub fn possible_values(self) -> &'static [&'static str] {
        match self {
            Self::Kind => &[
                "unspecified",
                "internal",
                "server",
                "client",
                "producer",
                "consumer",
            ],
            Self::Status => &["unset", "ok", "error"],
            Self::Service | Self::Name | Self::Message | Self::Scope => &[],
        }
    }
}

/// A test on the value of an attribute or field.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ValueTest {
    /// Accepts any value.
    Exists,
    /// Compares the value with a constant.
    Is(Comparison, String),
    /// Compares the value with a constant, and requires the value to have the given type.
    IsTyped(Comparison, String, ValueType),
    /// Accepts a value that contains a match of the regular expression.
    Matches(Pattern),
}

/// Type of an attribute value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ValueType {
    /// A string.
    String,
    /// An integer.
    Int,
    /// A floating-point number.
    Double,
    /// A boolean.
    Bool,
}

/// A regular expression. Matching takes time linear in the length of the input.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Pattern(Regex);

impl TryFrom<String> for Pattern {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let pattern = RegexBuilder::new(&text)
            .size_limit(PATTERN_BYTES_MAX)
            .build();
        pattern.map(Self).map_err(|error| error.to_string())
    }
}

impl From<Pattern> for String {
    fn from(pattern: Pattern) -> Self {
        pattern.0.as_str().to_owned()
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.0.as_str() == other.0.as_str()
    }
}

impl ValueTest {
    fn accepts(&self, value: &Value) -> bool {
        match self {
            Self::Exists => true,
            Self::Is(comparison, expected) => comparison.evaluate(value, expected),
            Self::IsTyped(comparison, expected, kind) => {
                let is_of_type = matches!(
                    (kind, value),
                    (ValueType::String, Value::String(_))
                        | (ValueType::Int, Value::Int(_))
                        | (ValueType::Double, Value::Double(_))
                        | (ValueType::Bool, Value::Bool(_))
                );
                is_of_type && comparison.evaluate(value, expected)
            }
            Self::Matches(pattern) => match value {
                Value::String(text) => pattern.0.is_match(text),
                other => pattern.0.is_match(&crate::trace::value_to_text(other)),
            },
        }
    }

    fn accepts_text(&self, text: &str) -> bool {
        self.accepts(&Value::String(text.to_owned()))
    }
}

/// A filter prepared for one block. Each distinct value is tested once, however many spans share
/// it.
pub(super) enum PreparedFilter {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Start(NanosecondRange),
    Duration(NanosecondRange),
    /// Test results by attribute pair index and by resource index.
    Attribute(Vec<bool>, Vec<bool>),
    /// Test results by column value.
    Name(Vec<bool>),
    Kind(Vec<bool>),
    Status(Vec<bool>),
    /// Test results by span index.
    Spans(Vec<bool>),
}

/// One span of a block, with its values given as dictionary indexes.
pub(super) struct SpanRow<'c> {
    pub(super) index: usize,
    pub(super) start: u64,
    pub(super) duration: u64,
    pub(super) resource: u32,
    pub(super) name: u32,
    pub(super) kind: i32,
    pub(super) status: i32,
    pub(super) attributes: &'c [u32],
}

impl From<Condition> for SpanFilter {
    fn from(condition: Condition) -> Self {
        Self::Attribute(
            condition.key,
            AttributeLevel::Any,
            ValueTest::Is(condition.comparison, condition.value),
        )
    }
}

impl SpanFilter {
    /// Returns false if a block cannot contain a match, given its error flag and its attribute
    /// Bloom filter.
    pub(super) fn may_match_block(&self, has_errors: bool, attributes: &[u8]) -> bool {
        match self {
            Self::Any(filters) => filters
                .iter()
                .any(|filter| filter.may_match_block(has_errors, attributes)),
            Self::Field(SpanField::Status, ValueTest::Is(Comparison::Equal, word)) => {
                has_errors || word != "error"
            }
            Self::Attribute(key, _, ValueTest::Is(comparison, value)) => {
                let key = key.clone();
                let comparison = *comparison;
                let value = value.clone();
                may_contain(
                    attributes,
                    &Condition {
                        key,
                        comparison,
                        value,
                    },
                )
            }
            _ => true,
        }
    }

    /// Evaluates the filter once for each distinct value in a block, so that a span needs only
    /// lookups.
    pub(super) fn prepare(&self, columns: &BlockColumns) -> PreparedFilter {
        let prepare_all =
            |filters: &[Self]| filters.iter().map(|one| one.prepare(columns)).collect();
        match self {
            Self::All(filters) => PreparedFilter::All(prepare_all(filters)),
            Self::Any(filters) => PreparedFilter::Any(prepare_all(filters)),
            Self::Not(one) => PreparedFilter::Not(Box::new(one.prepare(columns))),
            Self::Start(range) => PreparedFilter::Start(*range),
            Self::Duration(range) => PreparedFilter::Duration(*range),
            Self::Attribute(key, level, test) => prepare_attribute(columns, key, *level, test),
            Self::Field(SpanField::Service, test) => {
                let services = columns
                    .resources
                    .iter()
                    .map(|one| one.service())
                    .map(|name| test.accepts_text(name));
                PreparedFilter::Attribute(Vec::new(), services.collect())
            }
            Self::Field(SpanField::Name, test) => {
                // Names share their table with all other strings, which need not be tested.
                let mut is_name = vec![false; columns.texts.len()];
                for name in &columns.name {
                    if let Some(is_name) = is_name.get_mut(*name as usize) {
                        *is_name = true;
                    }
                }

                let names = is_name
                    .iter()
                    .zip(&columns.texts)
                    .map(|(is_name, text)| *is_name && test.accepts_text(text));
                PreparedFilter::Name(names.collect())
            }
            Self::Field(SpanField::Scope, test) => {
                let scopes = columns
                    .scopes
                    .iter()
                    .map(|one| test.accepts_text(&one.name));
                let scopes: Vec<bool> = scopes.collect();
                let is_accepted = |scope: &u32| scopes.get(*scope as usize) == Some(&true);
                PreparedFilter::Spans(columns.scope.iter().map(is_accepted).collect())
            }
            Self::Field(SpanField::Message, test) => prepare_uncommon_field(columns, |span| {
                span.status
                    .iter()
                    .any(|status| test.accepts_text(&status.message))
            }),
            Self::Event(key, test) => prepare_uncommon_field(columns, |span| {
                span.events.iter().any(|event| {
                    key == "event" && test.accepts_text(&event.name)
                        || has_matching_attribute(&event.attributes, key, test)
                })
            }),
            Self::Field(field, test) => {
                let words = field
                    .possible_values()
                    .iter()
                    .map(|word| test.accepts_text(word));
                match field {
                    SpanField::Kind => PreparedFilter::Kind(words.collect()),
                    _ => PreparedFilter::Status(words.collect()),
                }
            }
        }
    }
}

fn has_matching_attribute(attributes: &[KeyValue], key: &str, test: &ValueTest) -> bool {
    let mut with_key = attributes.iter().filter(|attribute| attribute.key == key);
    with_key.any(|attribute| attribute.value().is_some_and(|value| test.accepts(value)))
}

/// Evaluates a predicate on the rarely used span fields, which have no column.
fn prepare_uncommon_field(
    columns: &BlockColumns,
    predicate: impl Fn(&Span) -> bool,
) -> PreparedFilter {
    let mut spans = vec![false; columns.duration.len()];
    for rest in &columns.rest {
        if let Some(result) = spans.get_mut(rest.place as usize) {
            *result = rest.span.as_ref().is_some_and(&predicate);
        }
    }
    PreparedFilter::Spans(spans)
}

fn prepare_attribute(
    columns: &BlockColumns,
    key: &str,
    level: AttributeLevel,
    test: &ValueTest,
) -> PreparedFilter {
    let is_key: Vec<bool> = columns.texts.iter().map(|text| text == key).collect();
    let pairs = columns.pairs.iter().map(|pair| {
        let value = pair.value.as_ref().and_then(|value| value.value.as_ref());
        is_key.get(pair.key as usize) == Some(&true)
            && value.is_some_and(|value| test.accepts(value))
    });
    let resources = columns.resources.iter();
    let resources =
        resources.map(|resource| has_matching_attribute(&resource.attributes, key, test));
    PreparedFilter::Attribute(
        pairs
            .take_while(|_| level != AttributeLevel::Resource)
            .collect(),
        resources
            .take_while(|_| level != AttributeLevel::Span)
            .collect(),
    )
}

impl PreparedFilter {
    pub(super) fn accepts(&self, row: &SpanRow<'_>) -> bool {
        let is_accepted = |results: &[bool], index: usize| results.get(index) == Some(&true);

        match self {
            Self::All(filters) => filters.iter().all(|filter| filter.accepts(row)),
            Self::Any(filters) => filters.iter().any(|filter| filter.accepts(row)),
            Self::Not(filter) => !filter.accepts(row),
            Self::Start(range) => range.contains(row.start),
            Self::Duration(range) => range.contains(row.duration),
            Self::Attribute(pairs, resources) => {
                let mut span_pairs = row.attributes.iter();
                span_pairs.any(|pair| is_accepted(pairs, *pair as usize))
                    || is_accepted(resources, row.resource as usize)
            }
            Self::Name(names) => is_accepted(names, row.name as usize),
            Self::Kind(kinds) => is_accepted(kinds, row.kind as usize),
            Self::Status(codes) => is_accepted(codes, row.status as usize),
            Self::Spans(spans) => is_accepted(spans, row.index),
        }
    }
}
