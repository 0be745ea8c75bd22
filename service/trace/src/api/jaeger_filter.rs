//! Parser for `query.filter` of Jaeger's API v3, an expression over spans. It supports the same
//! operators as Jaeger's own storage backends and rejects what they reject.
//!
//! Sources: jaegertracing/jaeger-idl:query/expression/v1/{expression,fields,validate}.go;
//! jaegertracing/jaeger:internal/proto/expression/v1/convert.go,
//! internal/storage/v2/elasticsearch/tracestore/core/filter.go

use std::fmt::Display;

use serde::Deserialize;

use super::times::{parse_duration_ns, parse_timestamp_ns};
use crate::store::{
    AttributeLevel, Comparison, Condition, NanosecondRange, SpanField, SpanFilter, SpanQuery,
    ValueTest, ValueType,
};

/// Maximum nesting depth of calls (as in `validate.go`). The number of comparisons is also limited,
/// because each is evaluated for every span.
const DEPTH_MAX: usize = 20;
const COMPARISONS_MAX: usize = 200;

/// Error in the parameter `query.filter`.
#[derive(Debug, thiserror::Error)]
pub(super) enum FilterError {
    #[error("malformed parameter query.filter: {0}")]
    Malformed(serde_json::Error),
    /// Jaeger rejects the filter with any storage.
    #[error("invalid query filter: {0}")]
    Invalid(String),
    #[error("this storage backend cannot serve this query filter: {0}")]
    Unsupported(String),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Call {
    op: String,
    #[serde(default)]
    args: Vec<Expression>,
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Expression {
    Attr(Attribute),
    Field(FieldName),
    Scalar(Scalar),
    Call(Call),
    List(List),
    /// Reference to events or links, which is not supported.
    Nested(serde::de::IgnoredAny),
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Attribute {
    key: String,
    #[serde(default)]
    level: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FieldName {
    name: String,
    #[serde(default)]
    level: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Scalar {
    #[serde(default)]
    value: String,
    #[serde(default, rename = "type")]
    kind: Option<ValueType>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    values: Vec<String>,
    #[serde(default, rename = "type")]
    kind: Option<ValueType>,
}

fn invalid_filter(reason: impl Display) -> FilterError {
    FilterError::Invalid(reason.to_string())
}

fn unsupported_filter(reason: impl Display) -> FilterError {
    FilterError::Unsupported(reason.to_string())
}

/// Parses `filter` and adds its conditions to `query`, which must not have conditions of its own
/// yet.
pub(super) fn parse_filter(filter: &str, query: &mut SpanQuery) -> Result<(), FilterError> {
    let filter: Call = serde_json::from_str(filter).map_err(FilterError::Malformed)?;
    let mut comparisons_left = COMPARISONS_MAX;
    let predicate = parse_predicate(filter, 1, &mut comparisons_left)?;
    add_filter(predicate, query);
    Ok(())
}

/// Adds `filter` to `query`. Uses the dedicated query fields where possible, because the store's
/// index covers them.
fn add_filter(filter: SpanFilter, query: &mut SpanQuery) {
    let narrow = |range: &mut NanosecondRange, bounds: NanosecondRange| {
        (range.min, range.max) = (range.min.max(bounds.min), range.max.min(bounds.max));
    };

    match filter {
        SpanFilter::All(parts) => parts.into_iter().for_each(|part| add_filter(part, query)),
        SpanFilter::Start(range) => narrow(&mut query.start, range),
        SpanFilter::Duration(range) => narrow(&mut query.duration, range),
        SpanFilter::Attribute(key, AttributeLevel::Any, ValueTest::Is(comparison, value)) => {
            query.conditions.push(Condition {
                key,
                comparison,
                value,
            });
        }
        SpanFilter::Field(SpanField::Service, ValueTest::Is(Comparison::Equal, name))
            if query.service.is_none() =>
        {
            query.service = Some(name);
        }
        SpanFilter::Field(SpanField::Name, ValueTest::Is(Comparison::Equal, name))
            if query.operation.is_none() =>
        {
            query.operation = Some(name);
        }
        SpanFilter::Field(SpanField::Status, ValueTest::Is(Comparison::Equal, status))
            if status == "error" && query.is_error.is_none() =>
        {
            query.is_error = Some(true);
        }
        other => query.filters.push(other),
    }
}

/// Converts a call at `depth`, and subtracts its comparisons from `comparisons_left`.
fn parse_predicate(
    call: Call,
    depth: usize,
    comparisons_left: &mut usize,
) -> Result<SpanFilter, FilterError> {
    if depth > DEPTH_MAX {
        return Err(invalid_filter(format_args!(
            "it nests calls more than {DEPTH_MAX} deep"
        )));
    }

    match call.op.as_str() {
        "and" | "or" | "not" => parse_logical_call(call, depth, comparisons_left),
        _ => parse_comparison_call(call, comparisons_left),
    }
}

/// Converts `and`, `or` or `not`, whose arguments are predicates.
fn parse_logical_call(
    Call { op, args }: Call,
    depth: usize,
    comparisons_left: &mut usize,
) -> Result<SpanFilter, FilterError> {
    let count = args.len();
    match op.as_str() {
        "not" if count != 1 => return Err(wrong_argument_count(&op, 1, count)),
        "and" | "or" if count < 2 => {
            let reason = format_args!("operator {op:?} takes at least two arguments, got {count}");
            return Err(invalid_filter(reason));
        }
        _ => {}
    }

    let mut operands = Vec::new();
    for arg in args {
        match arg {
            Expression::Call(inner) => {
                operands.push(parse_predicate(inner, depth + 1, comparisons_left)?)
            }
            _ => {
                let reason = format_args!("operator {op:?} takes predicates as arguments");
                return Err(invalid_filter(reason));
            }
        }
    }

    Ok(match op.as_str() {
        "and" => SpanFilter::All(operands),
        "or" => SpanFilter::Any(operands),
        _ => SpanFilter::Not(Box::new(SpanFilter::All(operands))),
    })
}

/// Converts an operator that tests one property of a span. Each element of a list counts as a
/// comparison.
fn parse_comparison_call(
    Call { op, args }: Call,
    comparisons_left: &mut usize,
) -> Result<SpanFilter, FilterError> {
    let mut reserve = |count: usize| {
        *comparisons_left = comparisons_left.checked_sub(count).ok_or_else(|| {
            unsupported_filter(format_args!(
                "it supports at most {COMPARISONS_MAX} comparisons"
            ))
        })?;
        Ok::<(), FilterError>(())
    };
    reserve(1)?;

    let count = args.len();
    let mut args = args.into_iter();
    match (op.as_str(), args.next(), args.next(), args.next()) {
        ("exists", Some(operand), None, None) => parse_reference(operand, &op)?.exists_filter(),
        ("regex", Some(operand), Some(Expression::Scalar(pattern)), None) => {
            let parsed = pattern.value.try_into();
            let pattern = parsed.map_err(|reason: String| {
                invalid_filter(format_args!(
                    "operator \"regex\" takes a pattern in RE2 syntax: {reason}"
                ))
            })?;
            parse_reference(operand, &op)?.text_filter(ValueTest::Matches(pattern))
        }
        ("in" | "not_in", Some(operand), Some(Expression::List(list)), None) => {
            if list.values.is_empty() {
                let reason = format_args!("operator {op:?} takes a list with at least one element");
                return Err(invalid_filter(reason));
            }

            reserve(list.values.len())?;
            let operand = parse_reference(operand, &op)?;
            let equals_value = |value| operand.ordering_filter(Comparison::Equal, value, list.kind);
            let operands = list.values.into_iter().map(equals_value);
            let is_in = SpanFilter::Any(operands.collect::<Result<_, _>>()?);
            match op.as_str() {
                "in" => Ok(is_in),
                _ => operand.differs_filter(is_in),
            }
        }
        (op, first, second, None) if let Some(comparison) = parse_comparison(op) => {
            match (first, second) {
                (Some(Expression::Scalar(value)), Some(operand)) => parse_reference(operand, op)?
                    .comparison_filter(swap_operands(comparison), value),
                (Some(operand), Some(Expression::Scalar(value))) => {
                    parse_reference(operand, op)?.comparison_filter(comparison, value)
                }
                (Some(_), Some(_)) => Err(unsupported_filter(
                    "it compares a reference against a constant only",
                )),
                _ => Err(wrong_argument_count(op, 2, count)),
            }
        }
        // The remaining arms explain why the call has none of the forms above.
        ("exists", ..) => Err(wrong_argument_count(&op, 1, count)),
        ("regex" | "in" | "not_in", Some(_), Some(_), None) => {
            let expected_kind = if op == "regex" {
                "constant string"
            } else {
                "list"
            };
            let reason =
                format_args!("operator {op:?} takes a {expected_kind} as its second argument");
            Err(invalid_filter(reason))
        }
        ("regex" | "in" | "not_in", ..) => Err(wrong_argument_count(&op, 2, count)),
        ("some", ..) => Err(unsupported_filter(
            "it does not support the operator \"some\"",
        )),
        _ if parse_comparison(&op).is_some() => Err(wrong_argument_count(&op, 2, count)),
        _ => Err(invalid_filter(format_args!(
            "unknown filter operator {op:?}"
        ))),
    }
}

fn wrong_argument_count(op: &str, expected: usize, count: usize) -> FilterError {
    invalid_filter(format_args!(
        "operator {op:?} takes {expected} argument(s), got {count}"
    ))
}

fn parse_comparison(op: &str) -> Option<Comparison> {
    Some(match op {
        "eq" => Comparison::Equal,
        "ne" => Comparison::Unequal,
        "lt" => Comparison::Less,
        "lte" => Comparison::LessOrEqual,
        "gt" => Comparison::Greater,
        "gte" => Comparison::GreaterOrEqual,
        _ => return None,
    })
}

/// Returns the comparison with its operands swapped, for a constant on the left.
fn swap_operands(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        symmetric => symmetric,
    }
}

/// Property of a span that a comparison refers to.
enum SpanProperty {
    Attribute(String, AttributeLevel),
    Field(SpanField),
    Duration,
    Start,
}

/// Converts the attribute or field that the operator `op` is applied to.
fn parse_reference(operand: Expression, op: &str) -> Result<SpanProperty, FilterError> {
    match operand {
        Expression::Attr(Attribute { key, level }) => {
            let level = match level.as_str() {
                "" => AttributeLevel::Any,
                "span" => AttributeLevel::Span,
                "resource" => AttributeLevel::Resource,
                "scope" | "event" | "link" => {
                    return Err(unsupported_filter(format_args!(
                        "it does not index the {level:?} level"
                    )));
                }
                _ => {
                    return Err(invalid_filter(format_args!(
                        "unknown filter level {level:?}"
                    )));
                }
            };

            if key.is_empty() {
                Err(invalid_filter("attribute reference has no key"))
            } else {
                Ok(SpanProperty::Attribute(key, level))
            }
        }
        Expression::Field(FieldName { name, level }) => Ok(match (level.as_str(), name.as_str()) {
            ("resource", "service") => SpanProperty::Field(SpanField::Service),
            ("span", "name") => SpanProperty::Field(SpanField::Name),
            ("span", "kind") => SpanProperty::Field(SpanField::Kind),
            ("span", "status") => SpanProperty::Field(SpanField::Status),
            ("span", "duration") => SpanProperty::Duration,
            ("span", "startTime") => SpanProperty::Start,
            _ => {
                return Err(unsupported_filter(format_args!(
                    "it does not support the built-in field {name:?} of the {level:?} level"
                )));
            }
        }),
        _ => Err(invalid_filter(format_args!(
            "operator {op:?} takes a reference"
        ))),
    }
}

impl SpanProperty {
    /// Returns a filter for spans that have this property. Built-in fields always exist.
    fn exists_filter(&self) -> Result<SpanFilter, FilterError> {
        Ok(match self {
            Self::Attribute(key, level) => {
                SpanFilter::Attribute(key.clone(), *level, ValueTest::Exists)
            }
            _ => SpanFilter::All(Vec::new()),
        })
    }

    fn text_filter(&self, test: ValueTest) -> Result<SpanFilter, FilterError> {
        match self {
            Self::Attribute(key, level) => Ok(SpanFilter::Attribute(key.clone(), *level, test)),
            Self::Field(field) => Ok(SpanFilter::Field(*field, test)),
            Self::Duration | Self::Start => Err(invalid_filter(
                "a regular expression cannot be applied to a duration or a timestamp",
            )),
        }
    }

    /// Negates `equal`. A span that lacks the property does not match.
    fn differs_filter(&self, equal: SpanFilter) -> Result<SpanFilter, FilterError> {
        Ok(SpanFilter::All(vec![
            self.exists_filter()?,
            SpanFilter::Not(Box::new(equal)),
        ]))
    }

    fn comparison_filter(
        &self,
        comparison: Comparison,
        value: Scalar,
    ) -> Result<SpanFilter, FilterError> {
        match comparison {
            Comparison::Unequal => self.differs_filter(self.ordering_filter(
                Comparison::Equal,
                value.value,
                value.kind,
            )?),
            comparison => self.ordering_filter(comparison, value.value, value.kind),
        }
    }

    fn ordering_filter(
        &self,
        comparison: Comparison,
        value: String,
        kind: Option<ValueType>,
    ) -> Result<SpanFilter, FilterError> {
        let cannot_compare = |reason: String| {
            invalid_filter(format_args!("cannot compare against {value:?}: {reason}"))
        };

        match (self, kind) {
            (Self::Duration, _) => {
                let ns =
                    parse_duration_ns(&value).map_err(|error| cannot_compare(error.to_string()))?;
                Ok(SpanFilter::Duration(comparison_range(comparison, ns)))
            }
            (Self::Start, _) => {
                let ns = parse_timestamp_ns(&value)
                    .map_err(|error| cannot_compare(error.to_string()))?;
                Ok(SpanFilter::Start(comparison_range(comparison, ns)))
            }
            (Self::Field(field @ (SpanField::Kind | SpanField::Status)), _) => match comparison {
                Comparison::Equal if field.possible_values().contains(&value.as_str()) => {
                    self.text_filter(ValueTest::Is(comparison, value))
                }
                Comparison::Equal => Err(cannot_compare(format!(
                    "expected one of {:?}",
                    field.possible_values()
                ))),
                _ => Err(invalid_filter(
                    "span kinds and statuses can be compared only for equality",
                )),
            },
            (Self::Attribute(..), Some(kind)) => {
                self.text_filter(ValueTest::IsTyped(comparison, value, kind))
            }
            _ => self.text_filter(ValueTest::Is(comparison, value)),
        }
    }
}

fn comparison_range(comparison: Comparison, ns: u64) -> NanosecondRange {
    let (min, max) = match comparison {
        Comparison::Less => (0, ns.saturating_sub(1)),
        Comparison::LessOrEqual => (0, ns),
        Comparison::Greater => (ns.saturating_add(1), u64::MAX),
        Comparison::GreaterOrEqual => (ns, u64::MAX),
        Comparison::Equal | Comparison::Unequal => (ns, ns),
    };
    NanosecondRange { min, max }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use diwan_wire_otlp::{KeyValue, Resource, ResourceSpans, Span, Value, kind};

    use super::*;
    use crate::store::{Retention, SpanStore};

    fn parse_to_query(filter: &str) -> Result<SpanQuery, String> {
        let mut query = SpanQuery::default();
        super::parse_filter(filter, &mut query)
            .map(|()| query)
            .map_err(|error| error.to_string())
    }

    fn comparison_json(op: &str, operand: &str, value: &str) -> String {
        format!(r#"{{"op":"{op}","args":[{{{operand}}},{{{value}}}]}}"#)
    }

    #[test]
    fn conjunction_is_mapped_to_indexed_query_fields() {
        let filter = r#"{"op":"and","args":[
            {"call":{"op":"eq","args":[{"field":{"name":"service","level":"resource"}},{"scalar":{"value":"shop"}}]}},
            {"call":{"op":"and","args":[
                {"call":{"op":"gt","args":[{"field":{"name":"duration","level":"span"}},{"scalar":{"value":"2s"}}]}},
                {"call":{"op":"lt","args":[{"scalar":{"value":"500"}},{"attr":{"key":"amount"}}]}}]}},
            {"call":{"op":"eq","args":[{"field":{"name":"status","level":"span"}},{"scalar":{"value":"error"}}]}}]}"#;

        let expected = SpanQuery {
            service: Some("shop".into()),
            duration: NanosecondRange {
                min: 2_000_000_001,
                max: u64::MAX,
            },
            conditions: vec!["amount > 500".parse().unwrap()],
            is_error: Some(true),
            ..SpanQuery::default()
        };

        assert_eq!(parse_to_query(filter), Ok(expected));
    }

    #[test]
    fn invalid_and_unsupported_filters_are_rejected_with_a_reason() {
        let duration = r#""field":{"name":"duration","level":"span"}"#;
        let kind = r#""field":{"name":"kind","level":"span"}"#;
        let amount = r#""attr":{"key":"amount"}"#;
        let exists = r#"{"op":"exists","args":[{"attr":{"key":"a"}}]}"#;
        let nested = |inner: String, _| format!(r#"{{"op":"not","args":[{{"call":{inner}}}]}}"#);
        let many = format!(
            r#""list":{{"type":"int","values":[{}"1"]}}"#,
            r#""1","#.repeat(200)
        );

        for (filter, reason) in [
            (
                r#"{"op":"eq","#.to_owned(),
                "malformed parameter query.filter",
            ),
            (
                r#"{"op":"eq","arguments":[]}"#.into(),
                "malformed parameter query.filter",
            ),
            ("[".repeat(100_000), "malformed parameter query.filter"),
            ((0..20).fold(exists.into(), nested), "more than 20 deep"),
            (
                comparison_json("in", amount, &many),
                "at most 200 comparisons",
            ),
            (
                r#"{"op":"like"}"#.into(),
                "unknown filter operator \"like\"",
            ),
            (r#"{"op":"and"}"#.into(), "at least two arguments"),
            (r#"{"op":"or","args":[]}"#.into(), "at least two arguments"),
            (r#"{"op":"not"}"#.into(), "takes 1 argument(s), got 0"),
            (r#"{"op":"eq"}"#.into(), "takes 2 argument(s), got 0"),
            (
                r#"{"op":"some"}"#.into(),
                "does not support the operator \"some\"",
            ),
            (
                comparison_json("gt", duration, r#""scalar":{"value":"long"}"#),
                "cannot compare",
            ),
            (
                comparison_json("regex", duration, r#""scalar":{"value":"2"}"#),
                "cannot be applied to a duration",
            ),
            (
                comparison_json("regex", amount, r#""scalar":{"value":"("}"#),
                "RE2 syntax",
            ),
            (
                comparison_json("regex", amount, r#""scalar":{"value":"(a{99}){99}"}"#),
                "RE2 syntax",
            ),
            (
                comparison_json("regex", amount, r#""list":{}"#),
                "takes a constant string",
            ),
            (
                comparison_json("gt", kind, r#""scalar":{"value":"server"}"#),
                "only for equality",
            ),
            (
                comparison_json("eq", kind, r#""scalar":{"value":"waiter"}"#),
                "expected one of",
            ),
            (
                comparison_json("in", amount, r#""list":{}"#),
                "at least one element",
            ),
            (
                comparison_json("in", amount, r#""scalar":{}"#),
                "takes a list",
            ),
            (
                comparison_json("eq", amount, amount),
                "against a constant only",
            ),
            (
                comparison_json(
                    "eq",
                    r#""attr":{"key":"a","level":"event"}"#,
                    r#""scalar":{}"#,
                ),
                "does not index the \"event\"",
            ),
            (
                comparison_json(
                    "eq",
                    r#""field":{"name":"traceID","level":"link"}"#,
                    r#""scalar":{}"#,
                ),
                "built-in field \"traceID\"",
            ),
        ] {
            let error = parse_to_query(&filter).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }

    /// Returns a store with traces 1 to 4 of one span each. Traces 3 and 4 belong to a second
    /// service.
    async fn store_with_sample_spans(directory: &std::path::Path) -> SpanStore {
        let retention = Retention {
            keep: Duration::from_secs(60),
            bytes_max: 1 << 30,
        };
        let store = SpanStore::open(directory.to_owned(), retention).unwrap();

        let span = |number: u8, attributes: Vec<KeyValue>| Span {
            trace_id: vec![number; 16].into(),
            span_id: vec![number; 8].into(),
            name: format!("call {number}"),
            kind: i32::from(number % 2) + kind::SERVER,
            start_time_unix_nano: 1_000_000_000,
            end_time_unix_nano: 1_000_000_000 * u64::from(1 + number),
            attributes,
            ..Span::default()
        };
        let amount = |amount| KeyValue::new("amount", Value::Int(amount));
        let spans_of = |service, spans| {
            ResourceSpans::new(
                Resource::new(vec![
                    KeyValue::text("service.name", service),
                    KeyValue::text("zone", "a"),
                ]),
                spans,
            )
        };

        let first = vec![
            span(1, vec![amount(5)]),
            span(2, vec![KeyValue::text("amount", "5")]),
        ];
        let second = vec![
            span(3, vec![KeyValue::text("zone", "b")]),
            span(4, vec![amount(70)]),
        ];

        store
            .add(vec![spans_of("shop", first), spans_of("bank", second)])
            .await
            .unwrap();
        store
    }

    #[tokio::test]
    async fn each_operator_matches_the_same_spans_as_jaeger() {
        let directory = tempfile::tempdir().unwrap();
        let store = store_with_sample_spans(directory.path()).await;

        let amount = r#""attr":{"key":"amount"}"#;
        let zone = r#""attr":{"key":"zone"}"#;
        let own_zone = r#""attr":{"key":"zone","level":"span"}"#;
        let name = r#""field":{"name":"name","level":"span"}"#;
        let kind = r#""field":{"name":"kind","level":"span"}"#;
        let service = r#""field":{"name":"service","level":"resource"}"#;
        let duration = r#""field":{"name":"duration","level":"span"}"#;

        let scalar = |value: &str| format!(r#""scalar":{{"value":"{value}"}}"#);
        let list =
            |kind: &str, values: &str| format!(r#""list":{{"type":"{kind}","values":[{values}]}}"#);
        let combine = |op: &str, calls: &[String]| {
            let calls: Vec<String> = calls
                .iter()
                .map(|call| format!(r#"{{"call":{call}}}"#))
                .collect();
            format!(r#"{{"op":"{op}","args":[{}]}}"#, calls.join(","))
        };
        let exists = |operand: &str| format!(r#"{{"op":"exists","args":[{{{operand}}}]}}"#);
        let five = comparison_json("eq", amount, &scalar("5"));

        for (filter, expected) in [
            (five.clone(), &[1, 2][..]),
            (combine("not", std::slice::from_ref(&five)), &[3, 4]),
            // `ne` matches only spans that have the attribute, with a different value.
            (comparison_json("ne", amount, &scalar("5")), &[4]),
            (
                combine(
                    "or",
                    &[five.clone(), comparison_json("eq", own_zone, &scalar("b"))],
                ),
                &[1, 2, 3],
            ),
            (
                combine(
                    "and",
                    &[
                        combine("or", &[five.clone(), exists(own_zone)]),
                        comparison_json("eq", service, &scalar("bank")),
                    ],
                ),
                &[3],
            ),
            (
                comparison_json("in", amount, &list("int", r#""5","70""#)),
                &[1, 4],
            ),
            (
                comparison_json("in", amount, &list("string", r#""5","70""#)),
                &[2],
            ),
            (
                comparison_json("not_in", amount, &list("int", r#""70""#)),
                &[1, 2],
            ),
            (
                comparison_json("in", service, &list("string", r#""bank","post""#)),
                &[3, 4],
            ),
            (comparison_json("regex", name, &scalar("l [13]")), &[1, 3]),
            (comparison_json("regex", amount, &scalar("^7")), &[4]),
            (exists(amount), &[1, 2, 4]),
            (exists(zone), &[1, 2, 3, 4]),
            (exists(own_zone), &[3]),
            (comparison_json("eq", kind, &scalar("client")), &[1, 3]),
            (comparison_json("ne", kind, &scalar("client")), &[2, 4]),
            (comparison_json("ne", duration, &scalar("3s")), &[1, 2, 4]),
            (comparison_json("gt", name, &scalar("call 2")), &[3, 4]),
        ] {
            let query = parse_to_query(&filter).unwrap();

            // Serialize the query, as when it is sent to another node.
            let query = serde_json::from_slice(&serde_json::to_vec(&query).unwrap()).unwrap();
            let mut found: Vec<u8> = store
                .find_traces(&query)
                .iter()
                .map(|(id, _)| id[0])
                .collect();
            found.sort_unstable();
            assert_eq!(found, expected, "{filter}");
        }
    }
}
