//! Calls of functions, for who has no record of them.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use diwan_call::{Record, now_ns};

use crate::guard::{Decision, Entry, Resource};
use crate::state::{Call, Rejection};

/// A call was refused by a limit or a breaker: it was not carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{resource} is refused by a {} rule, and was not carried out; come back in {:?}", .refusal.kind, .refusal.retry_after)]
pub struct Refused {
    /// What was called.
    pub resource: Arc<str>,
    /// By what, and for how long.
    pub refusal: Rejection,
}

/// A call under way. It ends when this is dropped.
pub struct Running<'a> {
    resource: &'a Resource,
    call: Call<'a>,
    entry: Entry,
    has_failed: bool,
    has_ended: bool,
}

impl Running<'_> {
    /// It has failed, for breakers.
    pub fn fail(&mut self) {
        self.has_failed = true;
    }

    /// Ends it, and says when it was for everybody else who looks at it.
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
    /// Begins a call once the rules let it, or not at all. `sleep` waits in the runtime of whoever asks.
    /// # Errors
    /// A rule refuses it.
    pub async fn enter<'a, F: Future>(
        &'a self,
        call: Call<'a>,
        sleep: impl Fn(Duration) -> F,
    ) -> Result<Running<'a>, Refused> {
        self.enter_at(call, &mut now_ns(), sleep).await
    }

    /// The same at a moment that somebody has read already. It is moved on to the last question if the call has to wait.
    /// # Errors
    /// A rule refuses it.
    pub async fn enter_at<'a, F: Future>(
        &'a self,
        call: Call<'a>,
        moment_ns: &mut u64,
        sleep: impl Fn(Duration) -> F,
    ) -> Result<Running<'a>, Refused> {
        let mut entry = Entry::default();
        loop {
            match self.ask(&call, &mut entry, *moment_ns) {
                Decision::Pass => return Ok(self.running(call, entry)),
                Decision::Wait(wait) => drop(sleep(wait).await),
                Decision::Refused(refusal) => return Err(self.refused(refusal)),
            }
            *moment_ns = now_ns();
        }
    }

    /// The same for a thread that may wait.
    /// # Errors
    /// A rule refuses it.
    pub fn enter_blocking<'a>(&'a self, call: Call<'a>) -> Result<Running<'a>, Refused> {
        self.enter_blocking_at(call, &mut now_ns())
    }

    /// The same at a moment that somebody has read already, as [`Resource::enter_at`] has it.
    /// # Errors
    /// A rule refuses it.
    pub fn enter_blocking_at<'a>(
        &'a self,
        call: Call<'a>,
        moment_ns: &mut u64,
    ) -> Result<Running<'a>, Refused> {
        let mut entry = Entry::default();
        loop {
            match self.ask(&call, &mut entry, *moment_ns) {
                Decision::Pass => return Ok(self.running(call, entry)),
                Decision::Wait(wait) => std::thread::sleep(wait),
                Decision::Refused(refusal) => return Err(self.refused(refusal)),
            }
            *moment_ns = now_ns();
        }
    }

    fn running<'a>(&'a self, call: Call<'a>, entry: Entry) -> Running<'a> {
        Running {
            resource: self,
            call,
            entry,
            has_failed: false,
            has_ended: false,
        }
    }

    /// A refusal with the resource's name.
    pub fn refused(&self, refusal: Rejection) -> Refused {
        Refused {
            resource: self.name().clone(),
            refusal,
        }
    }
}
