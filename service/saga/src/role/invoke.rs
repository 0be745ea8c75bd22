//! Calls to saga participants, which are SOFARPC, Dubbo or HTTP services.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use diwan_generic::{CallError, MethodCall, SignatureCache};
use diwan_hessian::{Throwable, Value};
use diwan_java::Types;
use diwan_java::{from_value, from_value_as_before};
use diwan_rpc::client::CallOptions;
use diwan_rpc::{Binding, ErrorKind, RpcError};
use diwan_trace::{SpanContext, Tracer, in_span, traced_at};
use tokio::time::Instant;

use super::beans::Beans;
use super::concurrency::ConcurrencyLimit;
use super::locate::{Located, Locator, binding_of};
use crate::engine::{Call, Exception, Kind, Outcome};
use crate::host::{Invoker, Promise, Shared, TRACE};

/// Timeout of one call to a participant. A timed-out call is retried by its state's `Retry` rules
/// or by recovery.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Error message for a call that timed out in the queue and was never sent.
const WAITED: &str =
    "the call was not sent: it timed out waiting for the participant's concurrency limit";

/// The services that sagas call. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Participants {
    locator: Arc<Locator>,
    /// The participants by name. A name has a scheme unless it is that of a Bolt service.
    services: Arc<Mutex<HashMap<String, Arc<Participant>>>>,
    beans: Beans,
    /// Cache of resolved bean names.
    meant: Arc<Mutex<HashMap<String, String>>>,
    types: Arc<Types>,
    /// Whether all members of the logs support tagged Java values.
    knows_java: Arc<AtomicBool>,
    /// Engine state of all logs, used to look up a saga's trace context.
    sagas: Arc<[Shared]>,
}

/// A participant service and its connections.
struct Participant {
    service: Located,
    limit: ConcurrencyLimit,
    found: SignatureCache,
}

impl Participants {
    pub(super) fn new(locator: Locator, beans: Beans, types: Types, sagas: Vec<Shared>) -> Self {
        Self {
            locator: Arc::new(locator),
            services: Arc::default(),
            beans,
            meant: Arc::default(),
            types: Arc::new(types),
            knows_java: Arc::default(),
            sagas: sagas.into(),
        }
    }

    /// Returns the trace context for a call. It continues the trace in which the saga was started,
    /// or uses one trace per saga if tracing is enabled.
    fn trace(&self, call: &Call) -> Option<Arc<SpanContext>> {
        let started = self.sagas.iter().find_map(|sagas| {
            let sagas = sagas.lock();
            let trace = sagas.get(&call.saga)?.vars.get(TRACE)?;
            Some(trace.as_str()?.to_owned())
        });
        let started = started.as_deref().and_then(parse_trace);
        let is_wanted = Tracer::global().is_on();
        let own = || is_wanted.then(|| SpanContext::named("saga", &call.saga));
        let context = started.or_else(own)?;
        Some(Arc::new(context.after_children(call.id.number)))
    }

    /// Returns the participant for a service name or bean name.
    async fn find(&self, name: &str, binding: Binding) -> Result<Arc<Participant>, String> {
        let name = self.beans.configured(name).unwrap_or(name);
        if binding != Binding::Bolt && !name.contains("://") {
            return self.participant(&format!("{binding}:///{name}"));
        }
        if !Beans::is_bean(name) || self.locator.registry.is_none() {
            return self.participant(name);
        }
        let meant = || self.meant.lock().unwrap_or_else(PoisonError::into_inner);
        let known = meant().get(name).cloned();
        let service = match known {
            Some(known) => known,
            None => {
                let found = self.beans.find(name).await?;
                meant().insert(name.to_owned(), found.clone());
                found
            }
        };
        self.participant(&service)
    }

    fn participant(&self, name: &str) -> Result<Arc<Participant>, String> {
        let services = self.services.lock();
        let mut services = services.unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = services.get(name) {
            return Ok(known.clone());
        }
        let participant = Arc::new(Participant {
            service: self.locator.locate(name)?,
            found: SignatureCache::default(),
            limit: ConcurrencyLimit::default(),
        });
        services.insert(name.to_owned(), participant.clone());
        Ok(participant)
    }

    /// Enables tagged Java values, which all members of the logs now support.
    pub(crate) fn know_java(&self) {
        self.knows_java.store(true, Relaxed);
    }

    /// Returns each service with its concurrency limit and the number of calls rejected as busy.
    pub(crate) fn rooms(&self) -> Vec<(String, (usize, u64))> {
        let services = self.services.lock();
        let services = services.unwrap_or_else(PoisonError::into_inner);
        let rooms = services.iter();
        rooms
            .map(|(name, it)| (name.clone(), it.limit.counts()))
            .collect()
    }
}

/// Parses the trace context that a saga has stored when it started.
pub(crate) fn parse_trace(text: &str) -> Option<SpanContext> {
    let w3c = |header: &str| (header == "traceparent").then_some(text);
    SpanContext::from_text(text).or_else(|| SpanContext::from_http(w3c))
}

impl Invoker for Participants {
    fn invoke(&self, call: Call) -> Promise<Outcome> {
        let all = self.clone();
        let trace = self.trace(&call);
        let is_traced = Tracer::global().is_on();
        let name = is_traced.then(|| format!("saga {}.{}", call.service.name, call.service.method));
        let invoked = async move {
            if is_traced {
                diwan_trace::set("saga.id", call.saga.to_string());
            }
            let participant = match binding_of(&call.service.kind) {
                Some(binding) => all.find(&call.service.name, binding).await,
                None => Err(format!("unsupported ServiceType `{}`", call.service.kind)),
            };
            let knows_java = all.knows_java.load(Relaxed);
            match invoke(participant, &call, &all.types, knows_java).await {
                Ok(value) => Outcome::Value(value.into()),
                Err(exception) => Outcome::Exception(exception),
            }
        };
        let has_failed = |outcome: &Outcome| matches!(outcome, Outcome::Exception(_));
        match (trace, name) {
            (Some(trace), Some(name)) => {
                Box::pin(traced_at(trace.child(), name, invoked, has_failed))
            }
            (Some(trace), None) => Box::pin(in_span(trace, invoked)),
            (None, _) => Box::pin(invoked),
        }
    }
}

async fn invoke(
    participant: Result<Arc<Participant>, String>,
    call: &Call,
    types: &Types,
    knows_java: bool,
) -> Result<serde_json::Value, Exception> {
    let not_called = |why: String| {
        exception(
            "com.alipay.sofa.rpc.core.exception.SofaRouteException",
            why,
            Kind::Connect,
        )
    };
    let participant = participant.map_err(not_called)?;
    // Finish early enough for the outcome to reach the engine before its call timeout.
    let until = Instant::now() + Duration::from_millis(call.left_ms / 10 * 9);
    let service = &participant.service;
    let mut sought = MethodCall {
        interface: &service.interface,
        method: &call.service.method,
        arguments: &call.args,
        declared: call.service.parameter_types.as_deref(),
        types,
        fills: true,
    };
    let (route, any_types);
    if let Some(prefix) = &service.http_prefix {
        let (verb, path) = sought
            .method
            .split_once(" /")
            .unwrap_or(("POST", sought.method.trim_start_matches('/')));
        route = format!("{verb} {prefix}/{path}");
        // JSON has no signatures to search for.
        any_types = vec!["java.lang.Object".to_owned(); call.args.len()];
        (sought.method, sought.declared) = (&route, Some(&any_types[..]));
    }
    let (consumer, method) = (&service.consumer, sought.method);
    let limit = &participant.limit;
    let attempt = |signature: Vec<String>, values: Vec<Value<'static>>| async move {
        let signature: Vec<&str> = signature.iter().map(String::as_str).collect();
        let (signature, values) = (&signature, &values);
        // Box the attempt to save memory, because most queued calls have not started one.
        let attempt = || {
            Box::pin(async move {
                let options = CallOptions {
                    timeout: Some(TIMEOUT.min(until.saturating_duration_since(Instant::now()))),
                    ..CallOptions::default()
                };
                consumer.generic(method, signature, values, &options).await
            })
        };
        let answer = limit.call(until, attempt).await;
        match answer {
            Some(answer) => answer,
            None => Err(RpcError::Failed {
                kind: ErrorKind::TooManyCalls,
                service: call.service.name.to_string(),
                method: method.to_owned(),
                addr: None,
                message: WAITED.to_owned(),
            }),
        }
    };
    let answer = match sought.call(&participant.found, attempt).await {
        Ok(value) => Ok(value),
        Err(CallError::Argument(why)) => return Err(not_called(why)),
        Err(CallError::NoMethod(error, first, others)) => {
            let others = match others {
                0 => String::new(),
                others => format!(" and {others} other signatures"),
            };
            return Err(not_called(format!(
                "{error}; tried {first}{others}: specify the types in `ParameterTypes`"
            )));
        }
        Err(CallError::Call(error)) => match *error {
            RpcError::Failed { message, .. } if message == WAITED => {
                return Err(not_called(message));
            }
            error => Err(error),
        },
    };
    match answer {
        Ok(value) if knows_java => Ok(from_value(&value)),
        Ok(value) => Ok(from_value_as_before(&value)),
        Err(RpcError::Exception(thrown)) => Err(business(&thrown)),
        Err(RpcError::Thrown(thrown)) => Err(business(&thrown)),
        Err(error) => {
            // These errors guarantee that the call was not executed.
            let kind = match error.kind() {
                Some(
                    ErrorKind::NoProvider
                    | ErrorKind::NoList
                    | ErrorKind::Busy
                    | ErrorKind::NotFound
                    | ErrorKind::BadRequest,
                ) => Kind::Connect,
                _ => Kind::ReadTimeout,
            };
            let class = "com.alipay.sofa.rpc.core.exception.SofaRpcException";
            Err(exception(class, error.to_string(), kind))
        }
    }
}

fn business(thrown: &Throwable) -> Exception {
    let message = thrown.message.as_deref().unwrap_or("no message");
    // Treat a participant's own network failure as a network failure, so that a `Retry` without
    // classes applies, as in Seata (`apache/incubator-seata:saga/seata-saga-engine`,
    // `ExceptionUtils.java`). Its outcome is unknown.
    let cause = thrown.cause.as_deref().map_or("", |cause| &cause.class);
    // Java's Hessian may drop the cause, but a wrapping exception's message starts with the cause's
    // class name.
    let is_of_network = [
        "java.net.ConnectException",
        "java.net.SocketTimeoutException",
    ]
    .iter()
    .any(|class| cause == *class || message.starts_with(class));
    let kind = if is_of_network {
        Kind::ReadTimeout
    } else {
        Kind::Business
    };
    exception(&thrown.class, message.to_owned(), kind)
}

fn exception(class: &str, message: String, kind: Kind) -> Exception {
    Exception {
        class: Arc::from(class),
        ancestors: Vec::new(),
        message,
        kind,
        code: None,
    }
}
