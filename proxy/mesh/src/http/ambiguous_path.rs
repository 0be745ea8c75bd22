//! Ensures that a host cannot read another path in a request than the rules have judged.

use std::sync::Arc;

use super::exchange::HttpRequest;
use crate::failure::{Cause, Failure};
use crate::request::Request as _;
use crate::route::{Router, path};

/// Maximum length of a path that is not plain. The rules run once for each of up to 64 readings.
const PATH_BYTES_MAX: usize = 16 << 10;

/// Returns the path to forward instead of the caller's, or `None` if all servers' readings of that
/// one select the same route and rules.
pub(super) fn unambiguous_path(
    request: &HttpRequest<'_>,
    router: Option<&Router>,
) -> Result<Option<String>, Failure> {
    let raw = request.parts.raw_path();
    if raw.len() > PATH_BYTES_MAX {
        return Err(Failure::new(Cause::Status(414), "the path is too long"));
    }

    let decision = |reading: &str| {
        let route = router.and_then(|router| router.find_route(&request.with_path(reading)));
        let filters = request
            .listener()
            .filters
            .iter()
            .chain(route.iter().flat_map(|route| &route.filters));
        let rules: Vec<_> = filters
            .map(|(_, filter)| filter.matching_rules(reading))
            .collect();
        (route.map(Arc::as_ptr), rules)
    };

    let expected = decision(&path::normalize_path(raw));
    let is_safe = |spelling: &str| {
        !path::has_traversal(spelling)
            && decision(&path::normalize_path(spelling)) == expected
            && path::server_interpretations(spelling)
                .iter()
                .all(|reading| decision(reading) == expected)
    };
    if is_safe(raw) {
        return Ok(None);
    }

    let canonical = path::canonical_spelling(raw);
    if is_safe(&canonical) {
        Ok(Some(canonical))
    } else {
        Err(ambiguous_path_failure(request))
    }
}

pub(super) fn ambiguous_path_failure(request: &HttpRequest<'_>) -> Failure {
    let message =
        "the path is ambiguous, because servers differ in how they read `;`, `\\`, `%2F` and `..`";
    Failure::new(Cause::Codec, message).with_context(request.target())
}
