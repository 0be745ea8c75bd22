//! Spans of RPC calls, built from the same record that guards and metrics use. If tracing is off,
//! calls only propagate the incoming trace context.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use diwan_app_trace::{ERROR_MESSAGE, Ended, Kind, ResultCode, SpanContext, Tracer};
use diwan_core_call::Record;
use diwan_wire_sofarpc::names::APP;

use crate::guard::{GuardedCall, MethodResources};
use crate::phase_timings::PhaseTimings;
use crate::server::Outcome as CallResult;
use crate::{Context, ErrorKind};

/// An outgoing call that is being traced.
pub(crate) struct ClientSpan(Arc<SpanContext>);

impl ClientSpan {
    /// Starts a client span and writes its context into the request header, replacing the
    /// propagated context. Returns `None` if tracing is off.
    pub(crate) fn begin(entries: &mut Vec<(String, String)>, now_ns: u64) -> Option<Self> {
        let tracer = Tracer::global();
        if !tracer.is_on() {
            if let Some(entered) = diwan_app_trace::entered() {
                write_trace_entries(&entered, entries);
            } else if let Some(attached) =
                Context::current().and_then(|request| request.attached_trace())
            {
                write_trace_entries(&attached, entries);
            }
            return None;
        }

        let parent = diwan_app_trace::entered().or_else(current_request_span);
        let context = match parent {
            Some(parent) => parent.child(),
            None => SpanContext::root(now_ns),
        };

        write_trace_entries(&context, entries);
        Some(Self(context.shared()))
    }

    pub(crate) fn end_blocked<R: AsRef<MethodResources>>(self, guarded: &GuardedCall<R>) {
        let names = guarded.names();
        let record = guarded.blocked_record();
        self.report(
            names,
            record,
            ResultCode::RpcError,
            None,
            PhaseTimings::default(),
        );
    }

    pub(crate) fn end<R: AsRef<MethodResources>>(
        self,
        guarded: GuardedCall<R>,
        has_thrown: bool,
        failure: Option<ErrorKind>,
        remote: Option<SocketAddr>,
        timings: PhaseTimings,
    ) {
        let names = guarded.names();
        let result = match failure {
            None if has_thrown => ResultCode::Exception,
            failure => result_code(failure),
        };
        self.report(names, guarded.end(), result, remote, timings);
    }

    /// Ends the span of a oneway call.
    pub(crate) fn end_oneway(
        self,
        resources: &MethodResources,
        record: Record,
        failure: Option<ErrorKind>,
        remote: Option<SocketAddr>,
        timings: PhaseTimings,
    ) {
        self.report(
            resources.names(),
            record,
            result_code(failure),
            remote,
            timings,
        );
    }

    fn report(
        self,
        [service, method]: [Arc<str>; 2],
        record: Record,
        result: ResultCode,
        remote: Option<SocketAddr>,
        timings: PhaseTimings,
    ) {
        let ended = Ended {
            context: self.0,
            kind: Kind::Client,
            service,
            method,
            record,
            result,
            remote,
        };
        Tracer::global().ended_in_detail(ended, timings.into_details());
    }
}

fn result_code(failure: Option<ErrorKind>) -> ResultCode {
    match failure {
        None => ResultCode::Success,
        Some(ErrorKind::Timeout) => ResultCode::Timeout,
        Some(ErrorKind::NoProvider | ErrorKind::NoList) => ResultCode::NoProvider,
        Some(_) => ResultCode::RpcError,
    }
}

/// Writes `context` into the header entries, replacing any propagated trace context.
fn write_trace_entries(context: &SpanContext, entries: &mut Vec<(String, String)>) {
    entries.retain(|(key, _)| !SpanContext::is_own_entry(key));
    let application = Tracer::global().application();
    entries.extend(context.to_bolt(application));
    // A filter may already have set a different application name.
    if !application.is_empty() && !entries.iter().any(|(key, _)| key == APP) {
        entries.push((APP.to_owned(), application.to_owned()));
    }
}

/// Returns the span context of the request that this thread is handling.
pub(crate) fn current_request_span() -> Option<Arc<SpanContext>> {
    Some(Context::current()?.trace().clone())
}

/// Records a method's exception on the server span.
pub(crate) fn record_exception(context: Option<&Context>, exception: &dyn Display) {
    if let Some(context) = context.filter(|_| Tracer::global().is_on()) {
        context.trace().set(ERROR_MESSAGE, exception.to_string());
    }
}

/// Ends a server-side call and reports its span.
pub(crate) fn end_server_span<R: AsRef<MethodResources>>(
    context: Option<&Context>,
    guarded: GuardedCall<R>,
    outcome: CallResult,
    remote: SocketAddr,
    timings: PhaseTimings,
) {
    if !Tracer::global().is_on() {
        return drop(guarded);
    }

    let names = guarded.names();
    let record = guarded.end();
    let result = match outcome {
        CallResult::Value => ResultCode::Success,
        CallResult::Exception => ResultCode::Exception,
        CallResult::Failed => ResultCode::RpcError,
    };
    report_server_span(context, names, record, result, remote, timings);
}

/// Reports the span of a request that a guard rule blocked.
pub(crate) fn report_blocked_request<R: AsRef<MethodResources>>(
    context: Option<&Context>,
    guarded: &GuardedCall<R>,
    remote: SocketAddr,
) {
    if !Tracer::global().is_on() {
        return;
    }
    let names = guarded.names();
    let record = guarded.blocked_record();
    let timings = PhaseTimings::default();
    report_server_span(
        context,
        names,
        record,
        ResultCode::RpcError,
        remote,
        timings,
    );
}

fn report_server_span(
    context: Option<&Context>,
    [service, method]: [Arc<str>; 2],
    record: Record,
    result: ResultCode,
    remote: SocketAddr,
    timings: PhaseTimings,
) {
    let Some(context) = context else {
        return;
    };

    let ended = Ended {
        context: context.trace().clone(),
        kind: Kind::Server,
        service,
        method,
        record,
        result,
        remote: Some(remote),
    };
    Tracer::global().ended_in_detail(ended, timings.into_details());
}
