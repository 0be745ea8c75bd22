use regex_lite::Regex;

use crate::request::Request;

/// The match conditions of a route. A route with a path condition never matches RPC calls.
#[derive(Debug, Default)]
pub(crate) struct Matcher {
    pub(crate) path: Option<PathMatch>,
    pub(crate) headers: Vec<HeaderMatch>,
}

#[derive(Debug)]
pub(crate) enum PathMatch {
    Prefix(String),
    Exact(String),
    Regex(Regex),
}

#[derive(Debug)]
pub(crate) struct HeaderMatch {
    pub(crate) name: String,
    pub(crate) value: Pattern,
}

#[derive(Debug)]
pub(crate) enum Pattern {
    /// The service pattern `.*`, which matches every call, even one whose service cannot be
    /// decoded.
    Any,
    Text(String),
    Regex(Regex),
}

impl Matcher {
    pub(crate) fn matches(&self, request: &dyn Request) -> bool {
        self.mismatch(request).is_none()
    }

    /// Returns the first condition that fails. The caller formats it only if needed.
    pub(crate) fn mismatch(&self, request: &dyn Request) -> Option<Mismatch<'_>> {
        if let Some(wanted) = &self.path
            && !request.path().is_some_and(|path| wanted.matches(path))
        {
            return Some(Mismatch::Path(wanted));
        }
        let mut headers = self.headers.iter();
        if let Some(header) = headers.find(|header| !header.matches(request)) {
            return Some(Mismatch::Header(header));
        }
        // A route without any condition matches nothing.
        (self.path.is_none() && self.headers.is_empty()).then_some(Mismatch::Empty)
    }
}

pub(crate) enum Mismatch<'a> {
    Path(&'a PathMatch),
    Header(&'a HeaderMatch),
    Empty,
}

impl PathMatch {
    fn matches(&self, path: &str) -> bool {
        match self {
            Self::Prefix(prefix) => path.starts_with(prefix),
            Self::Exact(exact) => path == exact,
            Self::Regex(regex) => regex.is_match(path),
        }
    }
}

impl HeaderMatch {
    fn matches(&self, request: &dyn Request) -> bool {
        match &self.value {
            Pattern::Any if request.is_call() => true,
            pattern => request
                .header(&self.name)
                .is_some_and(|value| pattern.matches(&value)),
        }
    }
}

impl Pattern {
    pub(crate) fn matches(&self, value: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Text(text) => text == value,
            Self::Regex(regex) => regex.is_match(value),
        }
    }
}
