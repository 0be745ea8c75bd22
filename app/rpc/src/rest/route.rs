//! Routes such as `GET /orders/{id}?verbose={verbose}`. A name in braces is a parameter of the
//! method, or its index. The parameter that the route does not name is the request body.

use std::borrow::Cow;

use diwan_java::to_plain_json;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde_json::Value as Json;

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

#[derive(Debug, PartialEq, Eq)]
enum Part<'a> {
    Literal(&'a str),
    /// The index of a parameter.
    Parameter(usize),
}

#[derive(Debug)]
pub(super) struct Route<'a> {
    pub(super) verb: &'a str,
    segments: Vec<Part<'a>>,
    query: Vec<(&'a str, Part<'a>)>,
    /// The index of the parameter that is the body.
    pub(super) body: Option<usize>,
}

impl<'a> Route<'a> {
    /// Parses the route of a method with `count` parameters. `names` may be empty.
    pub(super) fn parse(
        text: &'a str,
        names: &[(&str, bool)],
        count: usize,
    ) -> Result<Self, String> {
        let (verb, uri) = text
            .split_once(" /")
            .ok_or_else(|| format!("{text:?} is not a route such as \"GET /a/{{0}}\""))?;
        let (path, query) = uri.split_once('?').unwrap_or((uri, ""));
        let mut unused: Vec<usize> = (0..count).collect();
        let mut part = |part: &'a str| {
            let Some(name) = part
                .strip_prefix('{')
                .and_then(|rest| rest.strip_suffix('}'))
            else {
                return Ok(Part::Literal(part));
            };
            let index = names
                .iter()
                .position(|(known, _)| *known == name)
                .or_else(|| name.parse().ok());
            let index = index.filter(|index| *index < count);
            let index =
                index.ok_or_else(|| format!("the route {text:?} has no argument for {part}"))?;
            unused.retain(|other| *other != index);
            Ok::<_, String>(Part::Parameter(index))
        };
        let segments = path.split('/').map(&mut part).collect::<Result<_, _>>()?;
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query = pairs
            .map(|(key, value)| Ok((key, part(value)?)))
            .collect::<Result<_, String>>()?;
        if unused.len() > 1 {
            return Err(format!(
                "the route {text:?} leaves {} arguments for the body",
                unused.len()
            ));
        }
        Ok(Self {
            verb,
            segments,
            query,
            body: unused.pop(),
        })
    }

    /// Returns a key that sorts a route before those that have a parameter where it has a literal.
    pub(super) fn precedence(&self) -> Vec<bool> {
        self.segments
            .iter()
            .map(|part| matches!(part, Part::Parameter(_)))
            .collect()
    }

    /// Returns the parameters in a path and query by their index, if the path matches.
    pub(super) fn extract<'u>(
        &self,
        path: &'u str,
        query: &'u str,
    ) -> Option<Vec<(usize, Cow<'u, str>)>> {
        let mut segments = path.strip_prefix('/')?.split('/');
        let mut found = Vec::new();
        for part in &self.segments {
            let segment = percent_decode_str(segments.next()?).decode_utf8_lossy();
            match part {
                Part::Literal(literal) if *literal == segment => {}
                Part::Parameter(index) if !segment.is_empty() => found.push((*index, segment)),
                _ => return None,
            }
        }
        // JAX-RS ignores a trailing slash.
        if !matches!((segments.next(), segments.next()), (None | Some(""), None)) {
            return None;
        }
        for (key, part) in &self.query {
            let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
            if let (Part::Parameter(index), Some((_, value))) =
                (part, pairs.find(|(name, _)| name == key))
            {
                let spaced = value.replace('+', " ");
                found.push((
                    *index,
                    percent_decode_str(&spaced)
                        .decode_utf8_lossy()
                        .into_owned()
                        .into(),
                ));
            }
        }
        Some(found)
    }

    /// Returns the path and query for `arguments`. A null query parameter is left out.
    pub(super) fn expand(&self, arguments: &[Json]) -> Result<String, String> {
        let text = |part: &Part<'_>| match part {
            Part::Literal(literal) => Some((*literal).to_owned()),
            Part::Parameter(index) => {
                let json = to_plain_json(arguments.get(*index).filter(|json| !json.is_null())?);
                let text = serde_json::from_str::<String>(&json).unwrap_or(json);
                Some(utf8_percent_encode(&text, ESCAPED).to_string())
            }
        };
        let mut uri = String::new();
        for part in &self.segments {
            // These values would address another resource.
            let is_valid = |text: &String| {
                matches!(part, Part::Literal(_)) || !["", ".", ".."].contains(&text.as_str())
            };
            uri += "/";
            uri += &text(part)
                .filter(is_valid)
                .ok_or("a path parameter is null, empty or only dots")?;
        }
        let pairs = self
            .query
            .iter()
            .filter_map(|(key, part)| Some(format!("{key}={}", text(part)?)));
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
        for (route, count, problem) in [
            ("/a", 0, "is not a route"),
            ("GET /a/{1}", 1, "has no argument for {1}"),
            ("POST /a", 2, "leaves 2 arguments"),
        ] {
            assert!(
                Route::parse(route, &[], count)
                    .unwrap_err()
                    .contains(problem),
                "{route}"
            );
        }
        let route = Route::parse("PUT /a/{id}?n={1}", &[("id", true)], 3).unwrap();
        assert_eq!(route.body, Some(2));
        assert_eq!(
            route.expand(&[json!("x/y"), json!(null)]).unwrap(),
            "/a/x%2Fy"
        );
        assert!(route.expand(&[json!(".."), json!(1)]).is_err());
        assert_eq!(route.extract("/a/1/2", ""), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(50), ..ProptestConfig::default() })]

        #[test]
        fn parameters_survive_a_round_trip(id in "[^.].*", name: String, other: String) {
            let route = Route::parse("GET /a/{0}?name={1}", &[], 2).unwrap();
            let uri = route.expand(&[json!(id), json!(name)]).unwrap();
            let (path, query) = uri.split_once('?').unwrap();
            prop_assert_eq!(route.extract(path, query), Some(vec![(0, id.into()), (1, name.into())]));
            let _ = (route.extract(&other, &other), Route::parse(&other, &[], 1));
        }
    }
}
