use super::{Extension, Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::Route;

/// The `payload_limit` filter, which rejects bodies above a size limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PayloadLimit {
    bytes_max: u64,
    status: u16,
}

impl PayloadLimit {
    pub(super) fn read(section: &Section<'_>) -> Self {
        // MOSN's key has a trailing space (`mosn/mosn:pkg/config/v2/filter.go`). Also accept it
        // without the space.
        let bytes_max = section.number("max_entity_size ");
        Self {
            bytes_max: bytes_max.or(section.number("max_entity_size")).unwrap_or(0),
            status: section.number("http_status").unwrap_or(413),
        }
    }

    /// Fails if a body of at least `bytes` is too large.
    pub(crate) fn check_size(self, bytes: u64) -> Result<(), Failure> {
        if self.bytes_max == 0 || bytes <= self.bytes_max {
            return Ok(());
        }
        let text = format!(
            "the body has {bytes} bytes, the limit is {}",
            self.bytes_max
        );
        Err(Failure::new(Cause::Status(self.status).normalized(), text))
    }
}

impl Filter for PayloadLimit {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        match self.check_size(request.body_bytes()) {
            Err(failure) => Verdict::Reject(failure.with_context(request.target())),
            Ok(()) if request.body_bytes() == 0 => Verdict::Extend(Extension::BodyLimit(*self)),
            Ok(()) => Verdict::Continue,
        }
    }
}
