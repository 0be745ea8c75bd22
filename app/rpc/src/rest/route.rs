//! Routes such as `GET /orders/{id}?verbose={verbose}`. A name in braces is a parameter of the
//! method, or its index. The parameter that the route does not name is the request body.

use diwan_wire_java::to_plain_json;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value as Json;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Error from parsing a route, or from filling it with arguments.
#[derive(Debug, thiserror::Error)]
pub(super) enum RouteError {
    #[error("{route:?} is not a route such as \"GET /a/{{0}}\"")]
    Malformed { route: String },
    #[error("the route {route:?} has {error}")]
    Template { route: String, error: TemplateError },
    #[error("the route {route:?} has a parameter in a query key")]
    ParameterInQueryKey { route: String },
    #[error("the route {route:?} leaves {count} arguments for the body")]
    SeveralBodies { route: String, count: usize },
    #[error("a path parameter is null, empty or only dots")]
    InvalidPathParameter,
}

/// Error from parsing a path segment or a query value.
#[derive(Debug, thiserror::Error)]
pub(super) enum TemplateError {
    #[error("a `{{` without a `}}`")]
    UnclosedBrace,
    #[error("no argument for {{{name}}}")]
    UnknownParameter { name: String },
}

#[derive(Debug, PartialEq, Eq)]
enum TemplatePart<'a> {
    Literal(&'a str),
    /// The index of a parameter.
    Parameter(usize),
}

/// A path segment or the value of a query parameter, such as `acct-{0}`.
#[derive(Debug)]
struct Template<'a>(Vec<TemplatePart<'a>>);

/// The form of a list in a query.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ListStyle {
    /// `ids=[1,2]`, which keeps the types of the elements.
    Json,
    /// `ids=1&ids=2`, which Spring and JAX-RS expect.
    Repeated,
}

#[derive(Debug)]
pub(super) struct Route<'a> {
    pub(super) verb: &'a str,
    segments: Vec<Template<'a>>,
    query: Vec<(&'a str, Template<'a>)>,
    /// The index of the parameter that is the body.
    pub(super) body: Option<usize>,
}

impl<'a> Template<'a> {
    /// Parses a template. `index_of` returns the parameter that a name refers to.
    fn parse(
        text: &'a str,
        index_of: &dyn Fn(&str) -> Option<usize>,
    ) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((literal, after)) = rest.split_once('{') {
            let (name, after) = after.split_once('}').ok_or(TemplateError::UnclosedBrace)?;
            let index = index_of(name).ok_or_else(|| TemplateError::UnknownParameter {
                name: name.to_owned(),
            })?;
            parts.extend([
                TemplatePart::Literal(literal),
                TemplatePart::Parameter(index),
            ]);
            rest = after;
        }
        parts.push(TemplatePart::Literal(rest));

        parts.retain(|part| *part != TemplatePart::Literal(""));
        Ok(Self(parts))
    }

    fn parameters(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|part| match part {
            TemplatePart::Parameter(index) => Some(*index),
            TemplatePart::Literal(_) => None,
        })
    }

    /// Returns the parameters in `text` by their index, if it matches.
    fn extract_parameters(&self, mut text: &str) -> Option<Vec<(usize, String)>> {
        let mut parameters = Vec::new();
        for (number, part) in self.0.iter().enumerate() {
            match part {
                TemplatePart::Literal(literal) => text = text.strip_prefix(literal)?,
                TemplatePart::Parameter(index) => {
                    let end = match &self.0[number + 1..] {
                        [TemplatePart::Literal(last)] => text.strip_suffix(last)?.len(),
                        [TemplatePart::Literal(next), ..] => text.find(next)?,
                        _ => text.len(),
                    };
                    parameters.push((*index, text[..end].to_owned()));
                    text = &text[end..];
                }
            }
        }

        text.is_empty().then_some(parameters)
    }

    /// Fills in the parameters. Returns `None` if one of them is null.
    fn expand(&self, arguments: &[Json]) -> Option<String> {
        let parts = self.0.iter().map(|part| match part {
            TemplatePart::Literal(literal) => Some((*literal).to_owned()),
            TemplatePart::Parameter(index) => escape_argument(arguments.get(*index)?),
        });
        parts.collect()
    }

    /// Returns the values of a query parameter.
    fn query_values(&self, arguments: &[Json], lists: ListStyle) -> Vec<String> {
        if let ([TemplatePart::Parameter(index)], ListStyle::Repeated) = (&self.0[..], lists)
            && let Some(Json::Array(items)) = arguments.get(*index)
        {
            return items.iter().filter_map(escape_argument).collect();
        }
        self.expand(arguments).into_iter().collect()
    }
}

/// Formats an argument for a URI. Returns `None` for null.
fn escape_argument(argument: &Json) -> Option<String> {
    let json = to_plain_json(Some(argument).filter(|json| !json.is_null())?);
    let text = serde_json::from_str::<String>(&json).unwrap_or(json);
    Some(utf8_percent_encode(&text, ESCAPED).to_string())
}

impl<'a> Route<'a> {
    /// Parses the route of a method with `count` parameters. `names` may be empty.
    pub(super) fn parse(
        text: &'a str,
        names: &[(&str, bool)],
        count: usize,
    ) -> Result<Self, RouteError> {
        let (verb, uri) = text.split_once(" /").ok_or_else(|| RouteError::Malformed {
            route: text.to_owned(),
        })?;
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));

        // A placeholder names a parameter, or gives its position.
        let index_of = |name: &str| {
            let named = names.iter().position(|(declared, _)| *declared == name);
            let index = named.or_else(|| name.parse().ok());
            index.filter(|index| *index < count)
        };
        let template = |part| {
            Template::parse(part, &index_of).map_err(|error| RouteError::Template {
                route: text.to_owned(),
                error,
            })
        };
        let segments: Vec<_> = path.split('/').map(template).collect::<Result<_, _>>()?;
        let query: Vec<_> = query
            .split('&')
            .filter(|pair| !pair.is_empty())
            .map(|pair| pair.split_once('=').unwrap_or((pair, "")))
            .map(|(key, value)| Ok((key, template(value)?)))
            .collect::<Result<_, RouteError>>()?;
        if query.iter().any(|(key, _)| key.contains('{')) {
            return Err(RouteError::ParameterInQueryKey {
                route: text.to_owned(),
            });
        }

        // The one argument that the URL does not use becomes the body.
        let templates = segments.iter().chain(query.iter().map(|(_, value)| value));
        let used: Vec<usize> = templates.flat_map(Template::parameters).collect();
        let mut unused: Vec<usize> = (0..count).filter(|index| !used.contains(index)).collect();
        if unused.len() > 1 {
            return Err(RouteError::SeveralBodies {
                route: text.to_owned(),
                count: unused.len(),
            });
        }

        Ok(Self {
            verb,
            segments,
            query,
            body: unused.pop(),
        })
    }

    /// Returns a key that sorts a route before those that have a parameter where it has a literal.
    pub(super) fn precedence(&self) -> Vec<(bool, bool)> {
        let rank = |segment: &Template<'_>| {
            let has_parameter = segment.parameters().next().is_some();
            (
                has_parameter,
                matches!(segment.0[..], [TemplatePart::Parameter(_)]),
            )
        };
        self.segments.iter().map(rank).collect()
    }

    /// Returns the parameters in a path and query by their index, if the path matches. A query
    /// parameter can occur several times.
    pub(super) fn extract_parameters(
        &self,
        path: &str,
        query: &str,
    ) -> Option<Vec<(usize, String)>> {
        let mut segments = path.strip_prefix('/')?.split('/');
        let mut parameters = Vec::new();
        for template in &self.segments {
            let segment = percent_decode_str(segments.next()?).decode_utf8_lossy();
            parameters.extend(template.extract_parameters(&segment)?);
        }

        // JAX-RS ignores a trailing slash.
        let is_complete = matches!((segments.next(), segments.next()), (None | Some(""), None));
        if !is_complete || parameters.iter().any(|(_, text)| text.is_empty()) {
            return None;
        }

        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let spaced = value.replace('+', " ");
            let value = percent_decode_str(&spaced).decode_utf8_lossy();
            let templates = self.query.iter().filter(|(key, _)| *key == name);
            parameters.extend(
                templates
                    .filter_map(|(_, query_template)| query_template.extract_parameters(&value))
                    .flatten(),
            );
        }
        Some(parameters)
    }

    /// Returns the path and query for `arguments`. A null query parameter is left out.
    pub(super) fn expand(
        &self,
        arguments: &[Json],
        lists: ListStyle,
    ) -> Result<String, RouteError> {
        let mut uri = String::new();
        for segment in &self.segments {
            // These values would address another resource.
            let is_valid = |text: &String| {
                segment.parameters().next().is_none() || !["", ".", ".."].contains(&text.as_str())
            };
            let text = segment.expand(arguments).filter(is_valid);
            uri += "/";
            uri += &text.ok_or(RouteError::InvalidPathParameter)?;
        }

        let pairs = self.query.iter().flat_map(|(key, template)| {
            let values = template.query_values(arguments, lists).into_iter();
            values.map(move |value| format!("{key}={value}"))
        });
        let query = pairs.collect::<Vec<_>>().join("&");
        Ok(if query.is_empty() {
            uri
        } else {
            format!("{uri}?{query}")
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_routes_and_arguments_are_reported() {
        for (route, count, reason) in [
            ("/a", 0, "is not a route"),
            ("GET /a/{1}", 1, "has no argument for {1}"),
            ("POST /a", 2, "leaves 2 arguments"),
            ("POST /a-{0", 1, "has a `{` without a `}`"),
        ] {
            assert!(
                Route::parse(route, &[], count)
                    .unwrap_err()
                    .to_string()
                    .contains(reason),
                "{route}"
            );
        }

        let route = Route::parse("PUT /a/{id}?n={1}", &[("id", true)], 3).unwrap();
        assert_eq!(route.body, Some(2));
        assert_eq!(
            route
                .expand(&[json!("x/y"), json!(null)], ListStyle::Json)
                .unwrap(),
            "/a/x%2Fy"
        );

        assert!(
            route
                .expand(&[json!(".."), json!(1)], ListStyle::Json)
                .is_err()
        );
        assert_eq!(route.extract_parameters("/a/1/2", ""), None);
    }

    #[test]
    fn a_parameter_may_be_part_of_a_segment_and_a_list_repeats_its_key() {
        let route = Route::parse("POST /acct-{0}.{1}?id={2}&dry", &[], 3).unwrap();
        let arguments = [json!("a/b"), json!({"$decimal": "1.50"}), json!([1, "x y"])];

        let uri = route.expand(&arguments, ListStyle::Repeated).unwrap();
        assert_eq!(uri, "/acct-a%2Fb.1.50?id=1&id=x%20y&dry=");
        assert_eq!(route.body, None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn parameters_survive_a_round_trip(id in "[^.].*", name: String, other: String) {
            let route = Route::parse("GET /a/n-{0}.json?name={1}", &[], 2).unwrap();
            let uri = route.expand(&[json!(id), json!(name)], ListStyle::Json).unwrap();
            let (path, query) = uri.split_once('?').unwrap();
            prop_assert_eq!(route.extract_parameters(path, query), Some(vec![(0, id), (1, name)]));
            let _ = (route.extract_parameters(&other, &other), Route::parse(&other, &[], 1));
        }
    }
}
