use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::Route;

/// The `payload_limit` filter, which rejects bodies above a size limit.
#[derive(Debug)]
pub(super) struct PayloadLimit {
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
}

impl Filter for PayloadLimit {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        let bytes = request.body_bytes();
        if self.bytes_max == 0 || bytes <= self.bytes_max {
            return Verdict::Continue;
        }
        let text = format!(
            "{}: the body has {bytes} bytes, the limit is {}",
            request.target(),
            self.bytes_max
        );
        Verdict::Refuse(Failure::new(Cause::Status(self.status).named(), text))
    }

    fn body_bytes_max(&self) -> Option<u64> {
        Some(self.bytes_max)
    }
}
