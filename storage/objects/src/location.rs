//! The syntax of `s3://` URLs.

use std::fmt;
use std::str::FromStr;

use diwan_core_http::client::Origin;

/// A bucket and a path in it: `s3://BUCKET/PATH`, optionally followed by
/// `?endpoint=URL&region=NAME&addressing=virtual`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub(crate) bucket: String,
    /// The key of an object, or the prefix of several. It has no slash at either end.
    pub(crate) path: String,
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    /// Whether the bucket is part of the host name instead of the path.
    pub(crate) is_virtual_hosted: Option<bool>,
}

/// The reason why a URL is not a valid [`Location`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LocationError {
    #[error("the URL must have the form s3://BUCKET/PATH")]
    Scheme,
    #[error(
        "the bucket name may contain only letters, digits, dots, hyphens and underscores; pass \
         credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    Bucket,
    #[error("the path has an empty part, a part that is `.` or `..`, or a control character")]
    Path,
    #[error("the endpoint must be a URL that starts with http:// or https://")]
    Endpoint,
    #[error("addressing must be `path` or `virtual`")]
    Addressing,
    #[error("unknown option {0:?}: the options are endpoint, region and addressing")]
    Option(String),
}

impl Location {
    /// Returns whether `text` is meant as a location, even if it is not a valid one.
    pub fn is_url(text: &str) -> bool {
        text.get(..5)
            .is_some_and(|scheme| scheme.eq_ignore_ascii_case("s3://"))
    }

    /// Returns whether the URL names only a bucket.
    pub fn is_root(&self) -> bool {
        self.path.is_empty()
    }

    /// Returns the location above this one, and the last part of the path. The root has neither.
    pub fn split_last(&self) -> Option<(Self, &str)> {
        let (path, name) = self.path.rsplit_once('/').unwrap_or(("", &self.path));
        let parent = Self {
            path: path.to_owned(),
            ..self.clone()
        };
        (!name.is_empty()).then_some((parent, name))
    }

    /// Returns the location of `name` below this one.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        let path = format!("{}/{name}", self.path);
        Self {
            path: path.trim_matches('/').to_owned(),
            ..self.clone()
        }
    }
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Self, LocationError> {
        let text = text.trim();
        if !Self::is_url(text) {
            return Err(LocationError::Scheme);
        }

        let (rest, options) = text[5..].split_once('?').unwrap_or((&text[5..], ""));
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        if bucket.is_empty() || !bucket.bytes().all(is_plain) {
            return Err(LocationError::Bucket);
        }

        let path = object_store::path::Path::parse(path).map_err(|_| LocationError::Path)?;
        let mut location = Self {
            bucket: bucket.to_owned(),
            path: path.into(),
            endpoint: None,
            region: None,
            is_virtual_hosted: None,
        };

        for (name, value) in form_urlencoded::parse(options.as_bytes()) {
            match (&*name, &*value) {
                ("endpoint", url) if url.contains("://") && Origin::parse(url).is_ok() => {
                    location.endpoint = Some(url.trim_end_matches('/').to_owned());
                }
                ("endpoint", _) => return Err(LocationError::Endpoint),
                ("region", region) => location.region = Some(region.to_owned()),
                ("addressing", "path") => location.is_virtual_hosted = Some(false),
                ("addressing", "virtual") => location.is_virtual_hosted = Some(true),
                ("addressing", _) => return Err(LocationError::Addressing),
                _ => return Err(LocationError::Option(name.into_owned())),
            }
        }

        Ok(location)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}/{}", self.bucket, self.path)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn urls_are_parsed_or_rejected_with_the_cause() {
        let parse = |text: &str| {
            text.parse::<Location>()
                .map(|location| location.join("x").to_string())
        };
        for (text, expected) in [
            ("s3://b", Ok("s3://b/x")),
            (" S3://b/p/q/ ", Ok("s3://b/p/q/x")),
            ("s3://b/p?endpoint=http://h:1/&region=r", Ok("s3://b/p/x")),
            ("/backups", Err(LocationError::Scheme)),
            ("s3:///p", Err(LocationError::Bucket)),
            ("s3://key:secret@b/p", Err(LocationError::Bucket)),
            ("s3://b/p/../q", Err(LocationError::Path)),
            ("s3://b?endpoint=h:1", Err(LocationError::Endpoint)),
            ("s3://b?addressing=dns", Err(LocationError::Addressing)),
            ("s3://b?key=1", Err(LocationError::Option("key".into()))),
        ] {
            assert_eq!(parse(text), expected.map(str::to_owned), "{text}");
        }
    }

    proptest! {
        #[test]
        fn a_displayed_location_names_the_same_path(text in "s3://[a-c./?=&%é]{0,12}") {
            if let Ok(location) = text.parse::<Location>() {
                let again: Location = location.to_string().parse().unwrap();
                prop_assert_eq!((again.bucket, again.path), (location.bucket, location.path));
            }
        }
    }
}
