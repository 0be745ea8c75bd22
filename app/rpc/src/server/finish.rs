//! The end of a request: its response, and the reports to guards, traces and filters.

use std::fmt::Display;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_guard::Refused;
use diwan_hessian::Encode;
use diwan_net::Connection;
use diwan_net::bolt::Responder;
use tokio::time::Instant;

use super::{Outcome, Payload, Rejection, RequestInfo, Respond, Sent, ServerFilter};
use crate::guard::{self, Guarded, Resources, Shared};
use crate::phase_timings::PhaseTimings;
use crate::{Context, trace};

/// Sends the response to a request and notifies the filters.
pub struct Finish {
    reply: Reply,
    pub(crate) context: Option<Arc<Context>>,
    pub(super) timings: PhaseTimings,
    pub(super) watched: Option<Box<Watched>>,
    /// The call's state in the rate limits and circuit breakers.
    guarded: Option<Guarded<Shared<Rc<Resources>>>>,
    /// Queueing delay before the method may start.
    pub(super) wait: Option<Duration>,
}

/// Bolt's responder is stored inline, which saves an allocation for each request.
enum Reply {
    Bolt(Responder),
    Other(Box<dyn Respond>),
}

/// Request details for the filters' `after` hooks. Allocated only if there are filters.
pub(super) struct Watched {
    pub(super) filters: Arc<[Arc<dyn ServerFilter>]>,
    pub(super) service: String,
    pub(super) method: String,
    pub(super) remote: SocketAddr,
    pub(super) began: Instant,
}

impl Finish {
    #[inline]
    pub(super) fn of_bolt(
        responder: Responder,
        context: Arc<Context>,
        timings: PhaseTimings,
    ) -> Self {
        Self::create(Reply::Bolt(responder), context, timings)
    }

    pub(crate) fn new(reply: impl Respond + 'static, context: Arc<Context>) -> Self {
        let timings = PhaseTimings::begin(|| "sync".into());
        Self::create(Reply::Other(Box::new(reply)), context, timings)
    }

    #[inline]
    fn create(reply: Reply, context: Arc<Context>, timings: PhaseTimings) -> Self {
        Self {
            reply,
            context: Some(context),
            timings,
            watched: None,
            guarded: None,
            wait: None,
        }
    }

    #[inline]
    pub(crate) fn reply(&mut self) -> &mut dyn Respond {
        match &mut self.reply {
            Reply::Bolt(responder) => responder,
            Reply::Other(reply) => &mut **reply,
        }
    }

    #[inline]
    pub(super) fn connection(&self) -> &Connection {
        match &self.reply {
            Reply::Bolt(responder) => responder.connection(),
            Reply::Other(reply) => reply.connection(),
        }
    }

    #[inline]
    pub(super) fn remote(&self) -> SocketAddr {
        self.connection().remote()
    }

    /// Checks the request against the rate limits and circuit breakers.
    #[inline]
    pub(super) fn enter(
        &mut self,
        resources: Rc<Resources>,
        arguments: guard::Arguments,
        now: Instant,
    ) -> Result<(), Refused> {
        // Most resources have no rules.
        let context = self.context.as_ref().filter(|_| resources.have_rules());
        let caller = context.and_then(|context| context.caller());
        let began_ns = diwan_call::at_ns(now.into_std());
        let guarded = Guarded::new(Shared(resources), true, caller, began_ns);
        let mut guarded = guarded.with_arguments(arguments);
        match guarded.ask(began_ns) {
            Ok(wait) => self.wait = wait,
            Err(refused) => {
                let remote = self.remote();
                trace::refused_by_server(self.context.as_deref(), &guarded, remote);
                return Err(refused);
            }
        }
        self.guarded = Some(guarded);
        Ok(())
    }

    /// Waits while a guard rule queues the call. Returns false if the call was rejected instead.
    pub(crate) async fn until_it_may_begin(&mut self) -> bool {
        while let Some(wait) = self.wait.take() {
            tokio::time::sleep(wait).await;
            match self
                .guarded
                .as_mut()
                .map(|guarded| guarded.ask(diwan_call::now_ns()))
            {
                Some(Err(refused)) => {
                    self.reject(Rejection::Limit, &guard::message(&refused));
                    return false;
                }
                asked => self.wait = asked.and_then(Result::ok).flatten(),
            }
        }
        true
    }

    /// Removes and returns the baggage of the response.
    #[inline]
    pub(crate) fn take_baggage(&self) -> Vec<(String, String)> {
        self.context
            .as_ref()
            .map(|context| context.take_answered())
            .unwrap_or_default()
    }

    #[inline]
    pub(super) fn value(&mut self, value: Payload<'_>) {
        let entries = self.take_baggage();
        self.timings.end(|details| &mut details.method);
        // A static call lets the compiler inline Bolt's encoder.
        let sent = match &mut self.reply {
            Reply::Bolt(responder) => responder.value(value, &entries),
            Reply::Other(reply) => reply.value(value, &entries),
        };
        self.sent(sent, Outcome::Value);
    }

    pub(super) fn exception(&mut self, hessian: Option<&dyn Encode>, exception: &dyn Display) {
        trace::has_thrown(self.context.as_deref(), exception);
        // Bolt's other codecs can only report an exception as a failure of the framework.
        let is_failure = hessian.is_none() && matches!(self.reply, Reply::Bolt(_));
        let entries = self.take_baggage();
        self.timings.end(|details| &mut details.method);
        let sent = self.reply().exception(hessian, exception, &entries);
        self.sent(
            sent,
            if is_failure {
                Outcome::Failed
            } else {
                Outcome::Exception
            },
        );
    }

    /// Responds with an error of the framework, as opposed to an exception of the method.
    pub(crate) fn reject(&mut self, rejection: Rejection, message: &str) {
        self.timings.end(|details| &mut details.method);
        match self.reply().reject(rejection, message) {
            Some(bytes) => self.sent(Ok(bytes), Outcome::Failed),
            None => self.report(Outcome::Failed),
        }
    }

    #[inline]
    fn sent(&mut self, sent: Sent, outcome: Outcome) {
        match sent {
            Ok(bytes) => {
                self.timings.end(|details| &mut details.serialization);
                self.timings
                    .tell(|details| details.response_bytes = Some(bytes));
                self.report(outcome);
            }
            Err(problem) => self.reject(Rejection::Unencodable, &problem),
        }
    }

    /// Reports the outcome of a request whose response has been sent.
    pub(crate) fn report(&mut self, outcome: Outcome) {
        if let Some(mut guarded) = self.guarded.take() {
            guarded.has_failed = outcome != Outcome::Value;
            let remote = self.remote();
            let timings = std::mem::take(&mut self.timings);
            trace::ended_at_server(self.context.as_deref(), guarded, outcome, remote, timings);
        }
        let (Some(watched), Some(context)) = (self.watched.take(), &self.context) else {
            return;
        };
        let request = RequestInfo {
            service: &watched.service,
            method: &watched.method,
            remote: watched.remote,
            context,
        };
        for filter in watched.filters.iter() {
            filter.after(&request, outcome, watched.began.elapsed());
        }
    }
}
