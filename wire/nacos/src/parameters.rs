//! Parameters of HTTP requests, which Nacos clients send in either the query string or the body.

use std::collections::HashMap;

use bytes::Bytes;

use crate::multipart;

/// Maximum number of parameters in a body.
const PARAMETERS_MAX: usize = 10_000;

/// All parameters of a request. Body parameters take precedence over query parameters.
pub struct Parameters(HashMap<String, String>);

/// Error for a form that has too many parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many form parameters: the limit is {PARAMETERS_MAX}")]
pub struct TooManyParameters;

impl Parameters {
    /// Reads the parameters of a query and of a body, which is a URL-encoded or a multipart form.
    /// A server calls [`check_count`](Self::check_count) first.
    pub fn new(query: Option<&str>, body: &[u8]) -> Self {
        let mut parameters: HashMap<_, _> =
            parse_url_encoded(query.unwrap_or_default().as_bytes()).collect();
        if let Some(parts) = multipart::parse_parts(body, PARAMETERS_MAX) {
            let fields = parts.into_iter().filter(|part| !part.is_file);
            parameters
                .extend(fields.map(|part| (part.name, into_lossy_string(part.content.to_vec()))));
        } else {
            parameters.extend(parse_url_encoded(body));
        }
        Self(parameters)
    }

    /// Checks the number of parameters in a body without decoding them.
    /// # Errors
    /// The body has too many parameters.
    pub fn check_count(body: &[u8]) -> Result<(), TooManyParameters> {
        let has_too_many = match multipart::parse_parts(body, PARAMETERS_MAX + 1) {
            Some(parts) => parts.len() > PARAMETERS_MAX,
            None => memchr::memchr_iter(b'&', body)
                .nth(PARAMETERS_MAX - 1)
                .is_some(),
        };
        if has_too_many {
            Err(TooManyParameters)
        } else {
            Ok(())
        }
    }

    /// Returns a parameter's value, or an empty string if it is absent.
    pub fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    /// Returns a parameter's value, or `None` if it is absent.
    pub fn find(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Returns the first non-empty parameter among `names`, because API versions use different
    /// names.
    pub fn first_non_empty<const COUNT: usize>(&self, names: [&str; COUNT]) -> &str {
        let mut values = names.iter().map(|name| self.get(name));
        values.find(|value| !value.is_empty()).unwrap_or_default()
    }
}

/// Returns the content of the part `file` of a multipart form.
pub fn uploaded_file(body: &[u8]) -> Option<Bytes> {
    let parts = multipart::parse_parts(body, PARAMETERS_MAX)?;
    let file = parts.into_iter().find(|part| part.name == "file");
    file.map(|part| part.content)
}

fn parse_url_encoded(form: &[u8]) -> impl Iterator<Item = (String, String)> {
    let pairs = form.split(|byte| *byte == b'&');
    pairs.filter(|pair| !pair.is_empty()).map(|pair| {
        let mut parts = pair.splitn(2, |byte| *byte == b'=');
        let mut next = || decode_form_component(parts.next().unwrap_or_default());
        (next(), next())
    })
}

fn decode_form_component(encoded: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(encoded.len());
    for (index, word) in encoded.split(|byte| *byte == b'+').enumerate() {
        if index > 0 {
            bytes.push(b' ');
        }
        bytes.extend(percent_encoding::percent_decode(word));
    }
    into_lossy_string(bytes)
}

fn into_lossy_string(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes)
        .unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned())
}
