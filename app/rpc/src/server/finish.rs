//! The end of a request: its response, and the reports to guards, traces and filters.

use std::fmt::Display;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_app_guard::Blocked;
use diwan_core_net::Connection;
use diwan_core_net::bolt::Responder;
use diwan_wire_hessian::Encode;
use tokio::time::Instant;

use super::{Outcome, Payload, Rejection, RequestInfo, Respond, SendResult, ServerFilter};
use crate::guard::{self, GuardedCall, MethodResources, SharedResources};
use crate::phase_timings::PhaseTimings;
use crate::{Context, trace};

/// Sends the response to a request and notifies the filters.
pub struct Finish {
    reply: Reply,
    pub(crate) context: Option<Arc<Context>>,
    pub(super) timings: PhaseTimings,
    pub(super) filtered: Option<Box<FilteredRequest>>,
    /// The call's state in the rate limits and circuit breakers.
    guarded: Option<GuardedCall<SharedResources<Rc<MethodResources>>>>,
    /// Queueing delay before the method may start.
    pub(super) wait: Option<Duration>,
}

/// Bolt's responder is stored inline, which saves an allocation for each request.
enum Reply {
    Bolt(Responder),
    Other(Box<dyn Respond>),
}

/// Request details for the filters' `after` hooks. Allocated only if there are filters.
pub(super) struct FilteredRequest {
    pub(super) filters: Arc<[Arc<dyn ServerFilter>]>,
    pub(super) service: String,
    pub(super) method: String,
    pub(super) remote: SocketAddr,
    pub(super) started_at: Instant,
}

impl Finish {
    #[inline]
    pub(super) fn for_bolt(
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
            filtered: None,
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
    pub(super) fn check_guard_rules(
        &mut self,
        resources: Rc<MethodResources>,
        arguments: guard::Arguments,
        now: Instant,
    ) -> Result<(), Blocked> {
        // Most resources have no rules.
        let context = self.context.as_ref().filter(|_| resources.have_rules());
        let caller = context.and_then(|context| context.caller());
        let began_ns = diwan_core_call::instant_to_ns(now.into_std());
        let mut guarded = GuardedCall::new(SharedResources(resources), true, caller, began_ns)
            .with_arguments(arguments);

        match guarded.check_rules(began_ns) {
            Ok(wait) => self.wait = wait,
            Err(refused) => {
                let remote = self.remote();
                trace::report_blocked_request(self.context.as_deref(), &guarded, remote);
                return Err(refused);
            }
        }

        self.guarded = Some(guarded);
        Ok(())
    }

    /// Waits while a guard rule queues the call. Returns false if the call was rejected instead.
    pub(crate) async fn wait_while_queued(&mut self) -> bool {
        while let Some(wait) = self.wait.take() {
            tokio::time::sleep(wait).await;
            match self
                .guarded
                .as_mut()
                .map(|guarded| guarded.check_rules(diwan_core_call::now_ns()))
            {
                Some(Err(refused)) => {
                    self.reject(Rejection::Limit, &guard::blocked_message(&refused));
                    return false;
                }
                checked => self.wait = checked.and_then(Result::ok).flatten(),
            }
        }
        true
    }

    /// Removes and returns the baggage of the response.
    #[inline]
    pub(crate) fn take_baggage(&self) -> Vec<(String, String)> {
        self.context
            .as_ref()
            .map(|context| context.take_response_entries())
            .unwrap_or_default()
    }

    #[inline]
    pub(super) fn send_value(&mut self, value: Payload<'_>) {
        let entries = self.take_baggage();
        self.timings.end_phase(|details| &mut details.method);
        // A static call lets the compiler inline Bolt's encoder.
        let sent = match &mut self.reply {
            Reply::Bolt(responder) => responder.send_value(value, &entries),
            Reply::Other(reply) => reply.send_value(value, &entries),
        };
        self.on_response_sent(sent, Outcome::Value);
    }

    pub(super) fn send_exception(&mut self, hessian: Option<&dyn Encode>, exception: &dyn Display) {
        trace::record_exception(self.context.as_deref(), exception);
        // Bolt's other codecs can only report an exception as a failure of the framework.
        let is_failure = hessian.is_none() && matches!(self.reply, Reply::Bolt(_));

        let entries = self.take_baggage();
        self.timings.end_phase(|details| &mut details.method);
        let sent = self.reply().send_exception(hessian, exception, &entries);
        self.on_response_sent(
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
        self.timings.end_phase(|details| &mut details.method);
        match self.reply().reject(rejection, message) {
            Some(bytes) => self.on_response_sent(Ok(bytes), Outcome::Failed),
            None => self.report_outcome(Outcome::Failed),
        }
    }

    #[inline]
    fn on_response_sent(&mut self, sent: SendResult, outcome: Outcome) {
        match sent {
            Ok(bytes) => {
                self.timings.end_phase(|details| &mut details.serialization);
                self.timings
                    .update_details(|details| details.response_bytes = Some(bytes));
                self.report_outcome(outcome);
            }
            Err(reason) => self.reject(Rejection::Unencodable, &reason),
        }
    }

    /// Reports the outcome of a request whose response has been sent.
    pub(crate) fn report_outcome(&mut self, outcome: Outcome) {
        if let Some(mut guarded) = self.guarded.take() {
            guarded.has_failed = outcome != Outcome::Value;
            let remote = self.remote();
            let timings = std::mem::take(&mut self.timings);
            trace::end_server_span(self.context.as_deref(), guarded, outcome, remote, timings);
        }

        let (Some(filtered), Some(context)) = (self.filtered.take(), &self.context) else {
            return;
        };
        let request = RequestInfo {
            service: &filtered.service,
            method: &filtered.method,
            remote: filtered.remote,
            context,
        };
        for filter in filtered.filters.iter() {
            filter.after(&request, outcome, filtered.started_at.elapsed());
        }
    }
}
