//! The parameters of a request, from its query and its form, as Spring binds them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::str::FromStr;

use bytes::Bytes;
use diwan_wire_admin::ApiError;
use futures_util::stream;
use percent_encoding::percent_decode;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

const FIELDS_MAX: usize = 1_000;
/// Prefixes of the fields that XXL-JOB's own pages send and its server ignores. Scripts that were
/// recorded in a browser send them too.
const IGNORED_FIELD_PREFIXES: [&str; 8] = [
    "_",
    "columns[",
    "cronGen_display",
    "draw",
    "order",
    "schedule_conf_",
    "search",
    "sort",
];

/// The values of each field, with those of the query first.
#[derive(Debug, Default)]
pub(crate) struct Form {
    fields: BTreeMap<String, Vec<String>>,
    count: usize,
}

impl Form {
    pub(crate) async fn read(
        query: &str,
        content_type: &str,
        body: Bytes,
    ) -> Result<Self, ApiError> {
        let mut form = Self::default();
        form.add_encoded(query.as_bytes())?;

        if let Ok(boundary) = multer::parse_boundary(content_type) {
            let invalid = |error| ApiError::invalid(format!("invalid multipart form: {error}"));
            let mut parts =
                multer::Multipart::new(stream::iter([Ok::<_, Infallible>(body)]), boundary);
            while let Some(part) = parts.next_field().await.map_err(invalid)? {
                let name = part.name().unwrap_or_default().to_owned();
                form.add_field(name.as_bytes(), part.bytes().await.map_err(invalid)?.into())?;
            }
        } else if body.starts_with(b"{") && body != "{}" {
            return Err(ApiError::invalid(
                "the body is JSON, but XXL-JOB's API takes a form",
            ));
        } else if body != "{}" {
            form.add_encoded(&body)?;
        }

        Ok(form)
    }

    /// Reads the fields `names` of a JSON object. A null counts as a missing field.
    pub(super) fn from_json(body: &[u8], names: &[&str]) -> Result<Self, ApiError> {
        diwan_wire_limits::check_json(body).map_err(ApiError::invalid)?;
        let object: Map<String, Value> = serde_json::from_slice(body)
            .map_err(|_| ApiError::invalid("the body is not a JSON object"))?;

        let mut form = Self::default();
        for (name, value) in object
            .into_iter()
            .filter(|(name, _)| names.contains(&name.as_str()))
        {
            let text = match value {
                Value::Null => continue,
                Value::String(text) => text,
                Value::Number(number) => number.to_string(),
                _ => {
                    return Err(ApiError::invalid(format!(
                        "{name}: must be a string or a number"
                    )));
                }
            };
            form.add_field(name.as_bytes(), text.into())?;
        }
        Ok(form)
    }

    fn add_encoded(&mut self, text: &[u8]) -> Result<(), ApiError> {
        let decode = |part: &[u8]| {
            let spaces = Vec::from_iter(
                part.iter()
                    .map(|byte| if *byte == b'+' { b' ' } else { *byte }),
            );
            Vec::from_iter(percent_decode(&spaces))
        };

        for pair in text
            .split(|byte| *byte == b'&')
            .filter(|pair| !pair.is_empty())
        {
            let mut parts = pair.splitn(2, |byte| *byte == b'=').map(decode);
            self.add_field(
                &parts.next().unwrap_or_default(),
                parts.next().unwrap_or_default(),
            )?;
        }

        Ok(())
    }

    fn add_field(&mut self, name: &[u8], value: Vec<u8>) -> Result<(), ApiError> {
        let name = String::from_utf8_lossy(name).into_owned();
        let value = String::from_utf8(value)
            .map_err(|_| ApiError::invalid(format!("{name:.100}: the value is not UTF-8")))?;
        self.count += 1;
        if self.count > FIELDS_MAX {
            return Err(ApiError::invalid(format!(
                "the form has more than {FIELDS_MAX} fields"
            )));
        }
        self.fields.entry(name).or_default().push(value);
        Ok(())
    }

    /// Rejects a field that is not in the space-separated list `allowed`.
    pub(super) fn allow_only(&self, allowed: &str) -> Result<(), ApiError> {
        let is_known = |name: &&String| {
            allowed.split(' ').any(|allowed| allowed == *name)
                || IGNORED_FIELD_PREFIXES
                    .iter()
                    .any(|prefix| name.starts_with(prefix))
        };
        match self.fields.keys().find(|name| !is_known(name)) {
            Some(name) => Err(ApiError::invalid(format!(
                "{name:.100}: unknown field; this route accepts: {allowed}"
            ))),
            None => Ok(()),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.first().map(String::as_str)
    }

    /// Returns a field, or an empty string.
    pub(super) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns a field that a later release has renamed, or an empty string.
    pub(super) fn text_or_renamed(&self, old: &str, new: &str) -> &str {
        self.get(old).unwrap_or_else(|| self.text(new))
    }

    /// Returns a number, or `None` if the field is missing or empty.
    pub(super) fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, ApiError> {
        let text = Some(self.text(name).trim()).filter(|text| !text.is_empty());
        text.map(|text| parse_number(name, text)).transpose()
    }

    pub(super) fn required<T: FromStr>(&self, name: &str) -> Result<T, ApiError> {
        self.number(name)?
            .ok_or_else(|| ApiError::invalid(format!("{name}: required")))
    }

    /// Returns the variant of an enum that a field names, or `None` if the field is missing.
    pub(super) fn parse_enum<T: DeserializeOwned>(
        &self,
        name: &str,
    ) -> Result<Option<T>, ApiError> {
        let parsed = self
            .get(name)
            .map(|text| serde_json::from_value(text.into()))
            .transpose();
        parsed.map_err(|error| ApiError::invalid(format!("{name}: {:.400}", error.to_string())))
    }

    /// Returns the field `id`, or the single entry of `ids[]` that releases since 3.3 send.
    pub(super) fn id(&self) -> Result<i32, ApiError> {
        match self.fields.get("ids[]").map(Vec::as_slice) {
            None => self.required("id"),
            Some([id]) => parse_number("ids[]", id.trim()),
            Some(_) => Err(ApiError::invalid("ids[]: must have exactly one entry")),
        }
    }
}

pub(super) fn parse_number<T: FromStr>(name: &str, text: &str) -> Result<T, ApiError> {
    text.parse()
        .map_err(|_| ApiError::invalid(format!("{name}: {text:.40} is not a valid number")))
}
