//! How long each part of a call takes, where somebody writes digest logs: it costs readings of the clock.

use std::borrow::Cow;
use std::time::Duration;

use diwan_call::now_ns;
use diwan_trace::{CallDetails, Tracer};

/// Parts are measured one behind the other.
#[derive(Default)]
pub(crate) struct PhaseTimings {
    details: Option<Box<CallDetails>>,
    /// When the current part began.
    since_ns: u64,
}

type Part = fn(&mut CallDetails) -> &mut Option<Duration>;

impl PhaseTimings {
    /// Begins the first part. `invoke_type` is asked only if somebody wants to know.
    pub(crate) fn begin(invoke_type: impl FnOnce() -> Cow<'static, str>) -> Self {
        let mut timings = Self::default();
        if Tracer::global().has_logs() {
            timings.details = Some(Box::new(CallDetails::here(invoke_type())));
            timings.restart();
        }
        timings
    }

    /// What has passed since the last part belongs to none.
    #[inline]
    pub(crate) fn restart(&mut self) {
        if self.details.is_some() {
            self.since_ns = now_ns();
        }
    }

    /// Ends a part, which may have several pieces, and begins the next one.
    #[inline]
    pub(crate) fn end(&mut self, part: Part) {
        if let Some(details) = &mut self.details {
            let now_ns = now_ns();
            let took = Duration::from_nanos(now_ns.saturating_sub(self.since_ns));
            let part = part(details);
            *part = Some(part.unwrap_or_default() + took);
            self.since_ns = now_ns;
        }
    }

    /// Says more, if somebody wants to know.
    #[inline]
    pub(crate) fn tell(&mut self, tell: impl FnOnce(&mut CallDetails)) {
        if let Some(details) = &mut self.details {
            tell(details);
        }
    }

    pub(crate) fn into_details(self) -> Option<Box<CallDetails>> {
        self.details
    }
}
