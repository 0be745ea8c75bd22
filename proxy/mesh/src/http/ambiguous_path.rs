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
pub(super) fn safe_spelling(
    request: &HttpRequest<'_>,
    router: Option<&Router>,
) -> Result<Option<String>, Failure> {
    let raw = request.parts.raw_path();
    if raw.len() > PATH_BYTES_MAX {
        return Err(Failure::new(Cause::Status(414), "the path is too long"));
    }

    let decision = |reading: &str| {
        let route = router.and_then(|router| router.find(&request.with_path(reading)));
        let filters = request
            .listener()
            .filters
            .iter()
            .chain(route.iter().flat_map(|route| &route.filters));
        let rules: Vec<_> = filters
            .map(|(_, filter)| filter.rules_for(reading))
            .collect();
        (route.map(Arc::as_ptr), rules)
    };
    let expected = decision(&path::normalize(raw));
    let is_safe = |spelling: &str| {
        !path::has_traversal(spelling)
            && decision(&path::normalize(spelling)) == expected
            && path::server_readings(spelling)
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
        Err(rejection_of(request))
    }
}

pub(super) fn rejection_of(request: &HttpRequest<'_>) -> Failure {
    let problem =
        "the path is ambiguous, because servers differ in how they read `;`, `\\`, `%2F` and `..`";
    Failure::new(Cause::Codec, problem).within(request.target())
}
