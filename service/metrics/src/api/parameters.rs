//! The parameters of a request to Prometheus' API, from its query string and its form.

use std::ops::RangeInclusive;

use axum::http::{HeaderMap, Uri, header};
use diwan_core_promql::{Matcher, Query, parse_duration_ms};

use super::ErrorResponse;

/// Maximum number of `match[]` parameters. Each one is a request to every node.
const SELECTORS_MAX: usize = 100;

#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters(pub(crate) Vec<(String, String)>);

impl Parameters {
    /// Reads the parameters. Those in the form take precedence.
    pub(crate) fn new(uri: &Uri, headers: &HeaderMap, body: &[u8]) -> Self {
        let content_type = headers
            .get(header::CONTENT_TYPE)
            .map(|value| value.as_bytes().to_ascii_lowercase());
        let is_form = content_type
            .is_some_and(|value| value.starts_with(b"application/x-www-form-urlencoded"));

        let parts = [
            if is_form { body } else { &[] },
            uri.query().unwrap_or_default().as_bytes(),
        ];
        Self(
            parts
                .into_iter()
                .flat_map(|part| form_urlencoded::parse(part).into_owned())
                .collect(),
        )
    }

    pub(crate) fn get_all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0
            .iter()
            .filter(move |(key, _)| key == name)
            .map(|(_, value)| &**value)
    }

    /// Returns a parameter, unless it is absent or empty.
    pub(crate) fn get<'a>(&'a self, name: &'a str) -> Option<&'a str> {
        self.get_all(name).next().filter(|value| !value.is_empty())
    }

    fn parse_optional<T>(
        &self,
        name: &str,
        type_name: &str,
        parse: impl Fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ErrorResponse> {
        let invalid = |text: &str| {
            ErrorResponse::invalid_parameter(
                name,
                format!(
                    "cannot parse {:?} to a valid {type_name}",
                    format!("{text:.100}")
                ),
            )
        };

        self.get(name)
            .map(|text| parse(text).ok_or_else(|| invalid(text)))
            .transpose()
    }

    /// Reads seconds since the Unix epoch, or a time in RFC 3339.
    pub(crate) fn time_ms(&self, name: &str) -> Result<Option<i64>, ErrorResponse> {
        self.parse_optional(name, "timestamp", |text| match text.parse::<f64>() {
            Ok(seconds) => seconds.is_finite().then(|| (seconds * 1e3).round() as i64),
            Err(_) => text.parse().ok().map(jiff::Timestamp::as_millisecond),
        })
    }

    pub(crate) fn duration_ms(&self, name: &str) -> Result<Option<i64>, ErrorResponse> {
        self.parse_optional(name, "duration", parse_duration_ms)
    }

    /// Reads `start` and `end`, which default to all times.
    pub(crate) fn range_ms(&self) -> Result<RangeInclusive<i64>, ErrorResponse> {
        Ok(self.time_ms("start")?.unwrap_or(i64::MIN)..=self.time_ms("end")?.unwrap_or(i64::MAX))
    }

    /// Reads `limit`. Zero means no limit.
    pub(crate) fn limit(&self) -> Result<usize, ErrorResponse> {
        let limit =
            self.parse_optional("limit", "non-negative integer", |text| text.parse().ok())?;
        Ok(limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX))
    }

    pub(crate) fn parse_query(&self) -> Result<Query, ErrorResponse> {
        Query::parse(self.get("query").unwrap_or_default())
            .map_err(|error| ErrorResponse::invalid_parameter("query", error))
    }

    /// Reads the `match[]` parameters.
    pub(crate) fn selectors(&self) -> Result<Vec<Vec<Matcher>>, ErrorResponse> {
        let invalid =
            |reason: &dyn std::fmt::Display| ErrorResponse::invalid_parameter("match[]", reason);
        if self.get_all("match[]").count() > SELECTORS_MAX {
            return Err(invalid(&format_args!(
                "there are more than {SELECTORS_MAX}"
            )));
        }

        let parse = |text| match Query::parse(text).map_err(|error| invalid(&error))? {
            query if query.is_selector() => {
                Ok(query.selectors().map_err(|error| invalid(&error))?.concat())
            }
            _ => Err(invalid(&"expected a series selector")),
        };
        self.get_all("match[]").map(parse).collect()
    }
}
