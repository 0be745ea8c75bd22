//! The path templates of `google.api.http`, matched as by Envoy's transcoder.

use std::cmp::Ordering;
use std::ops::Range;

use crate::route::path::decode_where;

/// The characters that stay escaped in a variable with several segments (RFC 6570, 1.5).
const RESERVED: &[u8] = b"!#$&'()*+,/:;=?@[]";

/// A template such as `/v1/{name=shelves/*}/books/{id}:archive`.
#[derive(Debug, Default)]
pub(crate) struct Template {
    segments: Vec<Segment>,
    /// The custom verb, or the empty string.
    pub(super) verb: String,
    /// The fields that the path sets, each with its segments.
    variables: Vec<(String, Range<usize>)>,
}

/// The variants are in their order of precedence.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Segment {
    Literal(String),
    AnyOne,
    AnyNumber,
}

impl Template {
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (path, verb) = split_verb(text)
            .filter(|(_, verb)| !verb.contains('}'))
            .unwrap_or((text, ""));
        let mut template = Self {
            verb: verb.to_owned(),
            ..Self::default()
        };

        let mut rest = path.trim_end_matches('/');
        while !rest.is_empty() {
            rest = rest.strip_prefix('/')?;
            if let Some(variable) = rest.strip_prefix('{') {
                let (variable, after) = variable.split_once('}')?;
                let (field, shape) = variable.split_once('=').unwrap_or((variable, "*"));
                let first = template.segments.len();
                for segment in shape.split('/') {
                    template.push_segment(segment)?;
                }
                template
                    .variables
                    .push((field.to_owned(), first..template.segments.len()));
                rest = after;
            } else {
                let (segment, after) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
                template.push_segment(segment)?;
                rest = after;
            }
        }
        Some(template)
    }

    fn push_segment(&mut self, text: &str) -> Option<()> {
        let segment = match text {
            "*" => Segment::AnyOne,
            "**" if !self.segments.contains(&Segment::AnyNumber) => Segment::AnyNumber,
            _ if text.contains(['{', '}', '*']) => return None,
            _ => Segment::Literal(text.to_owned()),
        };
        self.segments.push(segment);
        Some(())
    }

    /// Returns each field with its value, if the segments of an encoded path match.
    pub(super) fn capture_variables(&self, parts: &[&str]) -> Option<Vec<(&str, String)>> {
        let wildcard = self
            .segments
            .iter()
            .position(|segment| *segment == Segment::AnyNumber);
        let has_right_length = match wildcard {
            Some(index) => {
                parts.len() + usize::from(index + 1 == self.segments.len()) >= self.segments.len()
            }
            None => parts.len() == self.segments.len(),
        };

        // The segments after `**` are aligned with the end of the path.
        let position = |index: usize| match wildcard {
            Some(wildcard) if index > wildcard => index + parts.len() - self.segments.len(),
            _ => index,
        };

        let segment_matches = |(index, segment): (usize, &Segment)| match segment {
            Segment::Literal(text) => {
                decode_where(parts[position(index)], |byte| !byte.is_ascii()) == *text
            }
            Segment::AnyOne | Segment::AnyNumber => true,
        };
        if !has_right_length || !self.segments.iter().enumerate().all(segment_matches) {
            return None;
        }

        let values = self.variables.iter().map(|(field, range)| {
            let is_single = self.segments[range.clone()] == [Segment::AnyOne];
            let encoded = parts[position(range.start)..position(range.end)].join("/");
            (
                field.as_str(),
                decode_where(&encoded, |byte| is_single || !RESERVED.contains(&byte)),
            )
        });
        Some(values.collect())
    }

    /// Orders the more specific template first. After `**`, that is the one with more segments.
    pub(super) fn cmp_precedence(&self, other: &Self) -> Ordering {
        let mut pairs = self.segments.iter().zip(&other.segments);
        if let Some((segment, other_segment)) =
            pairs.find(|(segment, other_segment)| segment != other_segment)
        {
            return segment.cmp(other_segment);
        }

        let common_prefix = &self.segments[..self.segments.len().min(other.segments.len())];
        let by_length = self.segments.len().cmp(&other.segments.len());
        if common_prefix.contains(&Segment::AnyNumber) {
            by_length.reverse()
        } else {
            by_length
        }
    }

    /// Returns one path that matches.
    pub(super) fn example_path(&self) -> String {
        let segments = self.segments.iter().map(|segment| match segment {
            Segment::Literal(text) => text,
            Segment::AnyOne | Segment::AnyNumber => "1",
        });
        let separator = if self.verb.is_empty() { "" } else { ":" };
        format!(
            "/{}{separator}{}",
            Vec::from_iter(segments).join("/"),
            self.verb
        )
    }
}

/// Splits a path at the last colon of its last segment.
pub(super) fn split_verb(path: &str) -> Option<(&str, &str)> {
    path.rsplit_once(':')
        .filter(|(_, verb)| !verb.is_empty() && !verb.contains('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn a_template_matches_its_example_and_never_panics(
            text in r"(/(a|\*|\*\*|\{x\}|\{y=a/\*\*\}|\{)){1,4}",
            length in 0..7_usize,
        ) {
            if let Some(template) = Template::parse(&text) {
                let example = template.example_path();
                assert!(template.capture_variables(&Vec::from_iter(example.split('/').skip(1))).is_some());
                template.capture_variables(&vec!["a"; length]);
            }
        }
    }
}
