//! Spans of calls, made of the record that limits and metrics have of them, too. While nobody wants spans, a call passes on the context that came.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use diwan_call::Record;
use diwan_sofarpc::names::APP;
use diwan_trace::{ERROR_MESSAGE, Ended, Kind, ResultCode, SpanContext, Tracer};

use crate::guard::{Guarded, Resources};
use crate::phase_timings::PhaseTimings;
use crate::server::Outcome as CallResult;
use crate::{Context, ErrorKind};

/// An outgoing call whose span is wanted.
pub(crate) struct Traced(Arc<SpanContext>);

impl Traced {
    /// Puts the call's place in its trace into the request's header, in place of that of the request that is handled.
    pub(crate) fn begin(entries: &mut Vec<(String, String)>, now_ns: u64) -> Option<Self> {
        let tracer = Tracer::global();
        if !tracer.is_on() {
            if let Some(entered) = diwan_trace::entered() {
                write(&entered, entries);
            }
            return None;
        }
        let above = diwan_trace::entered().or_else(of_request);
        let context = match above {
            Some(above) => above.child(),
            None => SpanContext::root(now_ns),
        };
        write(&context, entries);
        Some(Self(context.shared()))
    }

    pub(crate) fn refused<R: AsRef<Resources>>(self, guarded: &Guarded<R>) {
        let (names, record) = (guarded.names(), guarded.refusal());
        self.report(
            names,
            record,
            ResultCode::RpcError,
            None,
            PhaseTimings::default(),
        );
    }

    pub(crate) fn end<R: AsRef<Resources>>(
        self,
        guarded: Guarded<R>,
        has_thrown: bool,
        failure: Option<ErrorKind>,
        remote: Option<SocketAddr>,
        timings: PhaseTimings,
    ) {
        let names = guarded.names();
        let result = match failure {
            None if has_thrown => ResultCode::Exception,
            failure => result_of(failure),
        };
        self.report(names, guarded.end(), result, remote, timings);
    }

    /// A request that nobody answers was sent, or not.
    pub(crate) fn sent(
        self,
        resources: &Resources,
        record: Record,
        failure: Option<ErrorKind>,
        remote: Option<SocketAddr>,
        timings: PhaseTimings,
    ) {
        self.report(
            resources.names(),
            record,
            result_of(failure),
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

fn result_of(failure: Option<ErrorKind>) -> ResultCode {
    match failure {
        None => ResultCode::Success,
        Some(ErrorKind::Timeout) => ResultCode::Timeout,
        Some(ErrorKind::NoProvider | ErrorKind::NoList) => ResultCode::NoProvider,
        Some(_) => ResultCode::RpcError,
    }
}

/// In place of what came with the request that is handled.
fn write(context: &SpanContext, entries: &mut Vec<(String, String)>) {
    entries.retain(|(key, _)| !SpanContext::is_own_entry(key));
    let application = Tracer::global().application();
    entries.extend(context.to_bolt(application));
    // A filter may have said another one.
    if !application.is_empty() && !entries.iter().any(|(key, _)| key == APP) {
        entries.push((APP.to_owned(), application.to_owned()));
    }
}

/// The place of the request that this thread is handling.
pub(crate) fn of_request() -> Option<Arc<SpanContext>> {
    Some(Context::current()?.trace().clone())
}

/// Says why a method has failed.
pub(crate) fn has_thrown(context: Option<&Context>, exception: &dyn Display) {
    if let Some(context) = context.filter(|_| Tracer::global().is_on()) {
        context.trace().set(ERROR_MESSAGE, exception.to_string());
    }
}

/// Ends a call at its server.
pub(crate) fn ended_at_server<R: AsRef<Resources>>(
    context: Option<&Context>,
    guarded: Guarded<R>,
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
    report(context, names, record, result, remote, timings);
}

/// A limit has refused it.
pub(crate) fn refused_by_server<R: AsRef<Resources>>(
    context: Option<&Context>,
    guarded: &Guarded<R>,
    remote: SocketAddr,
) {
    if !Tracer::global().is_on() {
        return;
    }
    let (names, record) = (guarded.names(), guarded.refusal());
    let timings = PhaseTimings::default();
    report(
        context,
        names,
        record,
        ResultCode::RpcError,
        remote,
        timings,
    );
}

fn report(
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
