//! Guards function calls, for callers that do not track call timestamps themselves.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_call::{Record, now_ns};

use crate::guard::{Decision, Entry, Resource};
use crate::state::{Call, Rejection};

/// Error returned when a rule blocks a call. The call was not executed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{resource} was blocked by a {} rule and not executed; retry after {:?}", .refusal.kind, .refusal.retry_after)]
pub struct Blocked {
    /// Name of the blocked resource.
    pub resource: Arc<str>,
    /// The rule that blocked the call, and the suggested retry delay.
    pub refusal: Rejection,
}

/// A call in flight. Dropping this value records the end of the call.
pub struct Running<'a> {
    resource: &'a Resource,
    call: Call<'a>,
    entry: Entry,
    has_failed: bool,
    has_ended: bool,
}

impl Running<'_> {
    /// Marks the call as failed, which counts toward opening circuit breakers.
    pub fn fail(&mut self) {
        self.has_failed = true;
    }

    /// Ends the call and returns its timestamps, so that tracing and metrics can reuse them.
    pub fn end(mut self) -> Record {
        self.end_now()
    }

    fn end_now(&mut self) -> Record {
        let record = Record::until_now(self.entry.began_ns(), self.has_failed);
        if !std::mem::replace(&mut self.has_ended, true) {
            self.resource
                .end(&self.call, &self.entry, record.ended_ns, self.has_failed);
        }
        record
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.end_now();
        }
    }
}

impl Resource {
    /// Checks the rules and starts a call, waiting first if a rule queues it. `sleep` is the sleep
    /// function of the caller's async runtime.
    ///
    /// # Errors
    ///
    /// Fails if a rule blocks the call.
    pub async fn enter<'a, F: Future>(
        &'a self,
        call: Call<'a>,
        sleep: impl Fn(Duration) -> F,
    ) -> Result<Running<'a>, Blocked> {
        self.enter_at(call, &mut now_ns(), sleep).await
    }

    /// Like `enter`, but uses the timestamp `moment_ns` instead of reading the clock. If the call
    /// has to wait, `moment_ns` is updated to the time of the last check.
    ///
    /// # Errors
    ///
    /// Fails if a rule blocks the call.
    pub async fn enter_at<'a, F: Future>(
        &'a self,
        call: Call<'a>,
        moment_ns: &mut u64,
        sleep: impl Fn(Duration) -> F,
    ) -> Result<Running<'a>, Blocked> {
        let mut entry = Entry::default();
        loop {
            match self.check(&call, &mut entry, *moment_ns) {
                Decision::Pass => return Ok(self.start_running(call, entry)),
                Decision::Wait(wait) => drop(sleep(wait).await),
                Decision::Refused(rejection) => return Err(self.blocked_error(rejection)),
            }
            *moment_ns = now_ns();
        }
    }

    /// Like `enter`, but blocks the current thread if the call has to wait.
    ///
    /// # Errors
    ///
    /// Fails if a rule blocks the call.
    pub fn enter_blocking<'a>(&'a self, call: Call<'a>) -> Result<Running<'a>, Blocked> {
        self.enter_blocking_at(call, &mut now_ns())
    }

    /// Like [`Resource::enter_at`], but blocks the current thread if the call has to wait.
    ///
    /// # Errors
    ///
    /// Fails if a rule blocks the call.
    pub fn enter_blocking_at<'a>(
        &'a self,
        call: Call<'a>,
        moment_ns: &mut u64,
    ) -> Result<Running<'a>, Blocked> {
        let mut entry = Entry::default();
        loop {
            match self.check(&call, &mut entry, *moment_ns) {
                Decision::Pass => return Ok(self.start_running(call, entry)),
                Decision::Wait(wait) => std::thread::sleep(wait),
                Decision::Refused(rejection) => return Err(self.blocked_error(rejection)),
            }
            *moment_ns = now_ns();
        }
    }

    fn start_running<'a>(&'a self, call: Call<'a>, entry: Entry) -> Running<'a> {
        Running {
            resource: self,
            call,
            entry,
            has_failed: false,
            has_ended: false,
        }
    }

    /// Converts a rejection into an error that includes this resource's name.
    pub fn blocked_error(&self, rejection: Rejection) -> Blocked {
        Blocked {
            resource: self.name().clone(),
            refusal: rejection,
        }
    }

    /// The former name of [`Self::blocked_error`].
    #[doc(hidden)]
    pub fn refused(&self, rejection: Rejection) -> Blocked {
        self.blocked_error(rejection)
    }
}
