//! Filter expressions over spans, for queries that are more than a conjunction of comparisons.

use diwan_otlp::{KeyValue, Span, Value};
use regex_lite::{Regex, RegexBuilder};
use serde::{Deserialize, Serialize};

use super::attributes::may_have;
use super::block::Columns;
use super::{Comparison, Condition, Range};

/// Maximum size of a compiled regular expression. Matching time per character grows with this size.
const PATTERN_BYTES_MAX: usize = 10 << 10;

/// A predicate on a span.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Filter {
    /// Matches if all filters match.
    All(Vec<Filter>),
    /// Matches if at least one filter matches.
    Any(Vec<Filter>),
    /// Matches if the filter does not match.
    Not(Box<Filter>),
    /// Matches if the span's start time is in the range.
    Start(Range),
    /// Matches if the span's duration is in the range.
    Duration(Range),
    /// Matches if an attribute with this key passes the test.
    Attribute(String, Level, Test),
    /// Matches if the built-in field passes the test.
    Field(Field, Test),
    /// Matches if an event has an attribute with this key that passes the test. The key `event`
    /// refers to the event's name.
    Event(String, Test),
}

/// Level at which an attribute is looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Level {
    /// Span attributes and resource attributes.
    Any,
    /// Span attributes only.
    Span,
    /// Resource attributes only.
    Resource,
}

/// A built-in field that every span has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Field {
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

impl Field {
    /// Returns the possible values of the field, or an empty slice for a free-form field.
    pub fn words(self) -> &'static [&'static str] {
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
pub enum Test {
    /// Accepts any value.
    Exists,
    /// Compares the value with a constant.
    Is(Comparison, String),
    /// Compares the value with a constant, and requires the value to have the given type.
    IsTyped(Comparison, String, Type),
    /// Accepts a value that contains a match of the regular expression.
    Matches(Pattern),
}

/// Type of an attribute value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Type {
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

impl Test {
    fn accepts(&self, value: &Value) -> bool {
        match self {
            Self::Exists => true,
            Self::Is(comparison, wanted) => comparison.holds(value, wanted),
            Self::IsTyped(comparison, wanted, kind) => {
                let is_of_type = matches!(
                    (kind, value),
                    (Type::String, Value::String(_))
                        | (Type::Int, Value::Int(_))
                        | (Type::Double, Value::Double(_))
                        | (Type::Bool, Value::Bool(_))
                );
                is_of_type && comparison.holds(value, wanted)
            }
            Self::Matches(pattern) => match value {
                Value::String(text) => pattern.0.is_match(text),
                other => pattern.0.is_match(&crate::trace::text(other)),
            },
        }
    }

    fn accepts_text(&self, text: &str) -> bool {
        self.accepts(&Value::String(text.to_owned()))
    }
}

/// A filter prepared for one block. Each distinct value is tested once, however many spans share
/// it.
pub(super) enum Prepared {
    All(Vec<Self>),
    Any(Vec<Self>),
    Not(Box<Self>),
    Start(Range),
    Duration(Range),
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
pub(super) struct Row<'c> {
    pub(super) place: usize,
    pub(super) start: u64,
    pub(super) duration: u64,
    pub(super) resource: u32,
    pub(super) name: u32,
    pub(super) kind: i32,
    pub(super) status: i32,
    pub(super) attributes: &'c [u32],
}

impl From<Condition> for Filter {
    fn from(of: Condition) -> Self {
        Self::Attribute(of.key, Level::Any, Test::Is(of.comparison, of.value))
    }
}

impl Filter {
    /// Returns false if a block cannot contain a match, given its error flag and its attribute
    /// Bloom filter.
    pub(super) fn may_hold(&self, has_errors: bool, attributes: &[u8]) -> bool {
        match self {
            Self::Any(all) => all.iter().any(|one| one.may_hold(has_errors, attributes)),
            Self::Field(Field::Status, Test::Is(Comparison::Equal, word)) => {
                has_errors || word != "error"
            }
            Self::Attribute(key, _, Test::Is(comparison, value)) => {
                let (key, comparison, value) = (key.clone(), *comparison, value.clone());
                may_have(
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

    pub(super) fn prepare(&self, columns: &Columns) -> Prepared {
        let each = |all: &[Self]| all.iter().map(|one| one.prepare(columns)).collect();
        match self {
            Self::All(all) => Prepared::All(each(all)),
            Self::Any(all) => Prepared::Any(each(all)),
            Self::Not(one) => Prepared::Not(Box::new(one.prepare(columns))),
            Self::Start(range) => Prepared::Start(*range),
            Self::Duration(range) => Prepared::Duration(*range),
            Self::Attribute(key, level, test) => attribute(columns, key, *level, test),
            Self::Field(Field::Service, test) => {
                let services = columns.resources.iter().map(|one| one.service());
                let services = services.map(|name| test.accepts_text(name));
                Prepared::Attribute(Vec::new(), services.collect())
            }
            Self::Field(Field::Name, test) => {
                let mut is_name = vec![false; columns.texts.len()];
                for name in &columns.name {
                    if let Some(is_name) = is_name.get_mut(*name as usize) {
                        *is_name = true;
                    }
                }
                let names = is_name.iter().zip(&columns.texts);
                let names = names.map(|(is_name, text)| *is_name && test.accepts_text(text));
                Prepared::Name(names.collect())
            }
            Self::Field(Field::Scope, test) => {
                let scopes = columns
                    .scopes
                    .iter()
                    .map(|one| test.accepts_text(&one.name));
                let scopes: Vec<bool> = scopes.collect();
                let is_so = |scope: &u32| scopes.get(*scope as usize) == Some(&true);
                Prepared::Spans(columns.scope.iter().map(is_so).collect())
            }
            Self::Field(Field::Message, test) => by_rest(columns, |span| {
                span.status
                    .iter()
                    .any(|status| test.accepts_text(&status.message))
            }),
            Self::Event(key, test) => by_rest(columns, |span| {
                span.events.iter().any(|event| {
                    key == "event" && test.accepts_text(&event.name)
                        || has(&event.attributes, key, test)
                })
            }),
            Self::Field(field, test) => {
                let words = field.words().iter().map(|word| test.accepts_text(word));
                match field {
                    Field::Kind => Prepared::Kind(words.collect()),
                    _ => Prepared::Status(words.collect()),
                }
            }
        }
    }
}

fn has(attributes: &[KeyValue], key: &str, test: &Test) -> bool {
    let mut named = attributes.iter().filter(|one| one.key == key);
    named.any(|one| one.value().is_some_and(|value| test.accepts(value)))
}

/// Evaluates a predicate on the rarely used span fields, which have no column.
fn by_rest(columns: &Columns, is_so: impl Fn(&Span) -> bool) -> Prepared {
    let mut spans = vec![false; columns.duration.len()];
    for rest in &columns.rest {
        if let Some(place) = spans.get_mut(rest.place as usize) {
            *place = rest.span.as_ref().is_some_and(&is_so);
        }
    }
    Prepared::Spans(spans)
}

fn attribute(columns: &Columns, key: &str, level: Level, test: &Test) -> Prepared {
    let is_key: Vec<bool> = columns.texts.iter().map(|text| text == key).collect();
    let pairs = columns.pairs.iter().map(|pair| {
        let value = pair.value.as_ref().and_then(|value| value.value.as_ref());
        is_key.get(pair.key as usize) == Some(&true) && value.is_some_and(|one| test.accepts(one))
    });
    let resources = columns.resources.iter();
    let resources = resources.map(|resource| has(&resource.attributes, key, test));
    Prepared::Attribute(
        pairs.take_while(|_| level != Level::Resource).collect(),
        resources.take_while(|_| level != Level::Span).collect(),
    )
}

impl Prepared {
    pub(super) fn accepts(&self, row: &Row<'_>) -> bool {
        let is_so = |known: &[bool], place: usize| known.get(place) == Some(&true);
        match self {
            Self::All(all) => all.iter().all(|one| one.accepts(row)),
            Self::Any(all) => all.iter().any(|one| one.accepts(row)),
            Self::Not(one) => !one.accepts(row),
            Self::Start(range) => range.contains(row.start),
            Self::Duration(range) => range.contains(row.duration),
            Self::Attribute(pairs, resources) => {
                let mut own = row.attributes.iter();
                own.any(|pair| is_so(pairs, *pair as usize))
                    || is_so(resources, row.resource as usize)
            }
            Self::Name(names) => is_so(names, row.name as usize),
            Self::Kind(kinds) => is_so(kinds, row.kind as usize),
            Self::Status(codes) => is_so(codes, row.status as usize),
            Self::Spans(spans) => is_so(spans, row.place),
        }
    }
}
