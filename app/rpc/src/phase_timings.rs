//! Measures the phases of a call for digest logs. Measuring costs extra clock readings, so it is
//! active only when those logs are enabled.

use std::borrow::Cow;
use std::time::Duration;

use diwan_app_trace::{CallDetails, Tracer};
use diwan_core_call::now_ns;

/// A stopwatch for consecutive phases of a call.
#[derive(Default)]
pub(crate) struct PhaseTimings {
    details: Option<Box<CallDetails>>,
    /// Start time of the current phase.
    since_ns: u64,
}

type PhaseField = fn(&mut CallDetails) -> &mut Option<Duration>;

impl PhaseTimings {
    /// Starts the first phase. `invoke_type` is called only if digest logs are enabled.
    pub(crate) fn begin(invoke_type: impl FnOnce() -> Cow<'static, str>) -> Self {
        let mut timings = Self::default();
        if Tracer::global().has_logs() {
            timings.details = Some(Box::new(CallDetails::here(invoke_type())));
            timings.restart();
        }
        timings
    }

    /// Restarts the stopwatch without attributing the elapsed time to any phase.
    #[inline]
    pub(crate) fn restart(&mut self) {
        if self.details.is_some() {
            self.since_ns = now_ns();
        }
    }

    /// Adds the elapsed time to the phase `phase` and starts the next phase.
    #[inline]
    pub(crate) fn end_phase(&mut self, phase: PhaseField) {
        if let Some(details) = &mut self.details {
            let now_ns = now_ns();
            let elapsed = Duration::from_nanos(now_ns.saturating_sub(self.since_ns));
            let phase = phase(details);
            *phase = Some(phase.unwrap_or_default() + elapsed);
            self.since_ns = now_ns;
        }
    }

    /// Updates the call details, if digest logs are enabled.
    #[inline]
    pub(crate) fn update_details(&mut self, update: impl FnOnce(&mut CallDetails)) {
        if let Some(details) = &mut self.details {
            update(details);
        }
    }

    pub(crate) fn into_details(self) -> Option<Box<CallDetails>> {
        self.details
    }
}
