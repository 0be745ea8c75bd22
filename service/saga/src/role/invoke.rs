//! Calls to saga participants, which are SOFARPC, Dubbo or HTTP services.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use diwan_app_generic::{CallError, MethodCall, SignatureCache};
use diwan_app_rpc::client::CallOptions;
use diwan_app_rpc::{Binding, ErrorKind, HttpCall, HttpResponse, RpcError};
use diwan_app_trace::{SpanContext, Tracer, in_span, traced_at};
use diwan_wire_hessian::{Throwable, Value};
use diwan_wire_java::{Types, from_value, from_value_legacy};
use parking_lot::Mutex;
use serde_json::Value as Json;
use tokio::time::Instant;

use super::beans::{BeanError, BeanResolver};
use super::concurrency::ConcurrencyLimit;
use super::http::{HeaderError, SecretHeaders, call_headers, http_route};
use super::locate::{LocateError, LocatedService, Locator, binding_of, exception_binding};
use crate::engine::{Call, CallContext, Kind, Outcome};
use crate::failure::{Failure, Superclasses};
use crate::host::{Invoker, Promise, Shared, TRACE};

/// Timeout of one call to a participant, unless its state has one. A timed-out call is retried by
/// its state's `Retry` rules or by recovery.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Error message for a call that timed out in the queue and was never sent.
const QUEUE_TIMEOUT_MESSAGE: &str =
    "the call was not sent: it timed out waiting for the participant's concurrency limit";

/// The reason why a call cannot be prepared. The participant has not been called.
#[derive(Debug, thiserror::Error)]
enum PrepareError {
    #[error("unsupported ServiceType `{0}`")]
    UnsupportedServiceType(String),
    #[error("the saga no longer waits for the call")]
    NotAwaited,
    /// The state's timeout or headers were found invalid when its definition was loaded.
    #[error("{0}")]
    InvalidSettings(String),
    #[error(transparent)]
    Header(#[from] HeaderError),
    #[error(transparent)]
    Bean(#[from] BeanError),
    #[error(transparent)]
    Locate(#[from] LocateError),
}

/// The services that sagas call. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Participants {
    locator: Arc<Locator>,
    /// The participants by name. A name has a scheme unless it is that of a Bolt service.
    services: Arc<Mutex<HashMap<String, Arc<Participant>>>>,
    beans: BeanResolver,
    /// Cache of resolved bean names.
    resolved_beans: Arc<Mutex<HashMap<String, String>>>,
    types: Arc<Types>,
    superclasses: Arc<Superclasses>,
    secret_headers: Arc<SecretHeaders>,
    /// Whether all members of the logs support tagged Java values.
    supports_java_values: Arc<AtomicBool>,
    /// Engine state of all logs, used to look up the context of a call.
    sagas: Arc<[Shared]>,
}

/// A participant service and its connections.
struct Participant {
    service: LocatedService,
    limit: ConcurrencyLimit,
    signatures: SignatureCache,
}

impl Participants {
    pub(super) fn new(
        locator: Locator,
        beans: BeanResolver,
        types: Types,
        secret_headers: SecretHeaders,
        sagas: Vec<Shared>,
    ) -> Self {
        Self {
            locator: Arc::new(locator),
            services: Arc::default(),
            beans,
            resolved_beans: Arc::default(),
            superclasses: Arc::new(Superclasses::new(types.superclasses())),
            types: Arc::new(types),
            secret_headers: Arc::new(secret_headers),
            supports_java_values: Arc::default(),
            sagas: sagas.into(),
        }
    }

    /// Returns the trace context for a call. It continues the trace in which the saga was started,
    /// or uses one trace per saga if tracing is enabled.
    fn trace_context(&self, call: &Call) -> Option<Arc<SpanContext>> {
        let started = self.sagas.iter().find_map(|sagas| {
            let sagas = sagas.lock();
            let trace = sagas.get(&call.saga)?.vars.get(TRACE)?;
            Some(trace.as_str()?.to_owned())
        });
        let started = started.as_deref().and_then(parse_trace);
        let is_wanted = Tracer::global().is_on();
        let own_context = || is_wanted.then(|| SpanContext::named("saga", &call.saga));
        let context = started.or_else(own_context)?;
        Some(Arc::new(context.after_children(call.id.number)))
    }

    /// Returns the name of a call's service after its mapping, and its binding. The name has a scheme
    /// unless the binding is Bolt.
    fn resolve_target<'a>(
        &'a self,
        call: &'a Call,
    ) -> Result<(Cow<'a, str>, Binding), PrepareError> {
        let kind = &call.service.kind;
        let binding = binding_of(kind)
            .ok_or_else(|| PrepareError::UnsupportedServiceType(kind.to_string()))?;
        let name = &*call.service.name;
        let name = self.beans.configured_service(name).unwrap_or(name);

        Ok(match name.split_once("://") {
            Some((scheme, _)) => (name.into(), binding_of(scheme).unwrap_or(binding)),
            None if binding == Binding::Bolt => (name.into(), binding),
            None if kind.eq_ignore_ascii_case("https") => {
                (format!("https:///{name}").into(), binding)
            }
            None => (format!("{binding}:///{name}").into(), binding),
        })
    }

    /// Reads from the context of a call, unless its saga no longer waits for it.
    fn read_call_context<T>(
        &self,
        call: &Call,
        read: impl Fn(&CallContext<'_>) -> Result<T, PrepareError>,
    ) -> Result<T, CallFailure> {
        let mut logs = self.sagas.iter();
        let result = logs.find_map(|sagas| sagas.lock().call_context(call).as_ref().map(&read));
        Ok(result.unwrap_or(Err(PrepareError::NotAwaited))?)
    }

    /// Returns the participant for a service name or bean name.
    async fn find_participant(&self, name: &str) -> Result<Arc<Participant>, PrepareError> {
        if !BeanResolver::is_bean(name) || self.locator.registry.is_none() {
            return self.get_or_locate(name);
        }

        let resolved_beans = || self.resolved_beans.lock();
        let cached = resolved_beans().get(name).cloned();
        let service = match cached {
            Some(cached) => cached,
            None => {
                let service = self.beans.find_service(name).await?;
                resolved_beans().insert(name.to_owned(), service.clone());
                service
            }
        };

        self.get_or_locate(&service)
    }

    fn get_or_locate(&self, name: &str) -> Result<Arc<Participant>, PrepareError> {
        let mut services = self.services.lock();
        if let Some(cached) = services.get(name) {
            return Ok(cached.clone());
        }

        let service = self.locator.locate(name)?;
        let participant = Arc::new(Participant {
            limit: match service.http_prefix {
                Some(_) => ConcurrencyLimit::for_http(),
                None => ConcurrencyLimit::default(),
            },
            service,
            signatures: SignatureCache::default(),
        });
        services.insert(name.to_owned(), participant.clone());
        Ok(participant)
    }

    pub(super) fn superclasses(&self) -> &Superclasses {
        &self.superclasses
    }

    /// Enables tagged Java values, which all members of the logs now support.
    pub(crate) fn enable_java_values(&self) {
        self.supports_java_values.store(true, Relaxed);
    }

    /// Returns each service with its concurrency limit and the number of calls rejected as busy.
    pub(crate) fn concurrency_counts(&self) -> Vec<(String, (usize, u64))> {
        let services = self.services.lock();
        let entries = services.iter();
        entries
            .map(|(name, participant)| (name.clone(), participant.limit.counts()))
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
        let participants = self.clone();
        let trace = self.trace_context(&call);
        let is_traced = Tracer::global().is_on();
        let name = is_traced.then(|| format!("saga {}.{}", call.service.name, call.service.method));

        let invoked = async move {
            if is_traced {
                diwan_app_trace::set("saga.id", call.saga.to_string());
            }
            participants.call_outcome(&call).await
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

/// The reason why a call has no result.
enum CallFailure {
    Call(Failure, String),
    Thrown(Box<Throwable>),
}

impl From<PrepareError> for CallFailure {
    fn from(error: PrepareError) -> Self {
        not_called(error.to_string())
    }
}

fn not_called(reason: String) -> CallFailure {
    CallFailure::Call(Failure::NotCalled, reason)
}

/// Converts the error of a generic method call into the failure that the saga sees.
fn method_call_failure(error: CallError) -> CallFailure {
    match error {
        CallError::Argument(reason) => not_called(reason),
        // The participant has no method with any of the candidate signatures.
        CallError::NoMethod(error, first_signature, other_count) => {
            let others = match other_count {
                0 => String::new(),
                count => format!(" and {count} other signatures"),
            };
            not_called(format!(
                "{error}; tried {first_signature}{others}: specify the types in `ParameterTypes`, \
                 and those of fields in `saga.types_file`"
            ))
        }
        // An exception of the participant's code keeps its class, so that `Catch` rules can match
        // it.
        CallError::Call(error) => match *error {
            RpcError::Exception(thrown) => CallFailure::Thrown(thrown.into()),
            RpcError::Thrown(thrown) => CallFailure::Thrown(thrown),
            error => classify_failure(&error),
        },
    }
}

/// The time limits of a call.
#[derive(Clone, Copy)]
struct Deadline {
    /// The time by which the outcome must be known, including any wait for the concurrency limit.
    until: Instant,
    attempt_timeout: Duration,
}

impl Participants {
    async fn call_outcome(&self, call: &Call) -> Outcome {
        let (result, binding) = match self.resolve_target(call) {
            Ok((name, binding)) => (self.call_participant(call, &name).await, binding),
            Err(error) => (Err(error.into()), Binding::Bolt),
        };

        match result {
            Ok(value) => Outcome::Value(value.into()),
            Err(CallFailure::Call(failure, message)) => {
                let binding = exception_binding(binding);
                let exception = self.read_call_context(call, |context| {
                    Ok(failure.exception_for_task(context.task, binding, message.clone()))
                });
                Outcome::Exception(
                    exception.unwrap_or_else(|_| failure.exception(binding, message)),
                )
            }
            Err(CallFailure::Thrown(thrown)) => {
                let message = thrown.message.as_deref().unwrap_or("no message");
                let mut exception = self.superclasses.exception(&thrown.class, message);
                if is_caused_by_network(&thrown) {
                    exception.kind = Kind::ReadTimeout;
                }
                Outcome::Exception(exception)
            }
        }
    }

    async fn call_participant(&self, call: &Call, name: &str) -> Result<Json, CallFailure> {
        let timeout_ms =
            self.read_call_context(call, |context| match &context.task.call.error {
                Some(error) => Err(PrepareError::InvalidSettings(error.clone())),
                None => Ok(context.task.call.timeout_ms),
            })?;
        let mut deadline = Deadline {
            // Finish early enough for the outcome to reach the engine before its call timeout.
            until: Instant::now() + Duration::from_millis(call.left_ms / 10 * 9),
            attempt_timeout: timeout_ms.map_or(DEFAULT_TIMEOUT, Duration::from_millis),
        };

        let participant = self.find_participant(name).await?;
        if timeout_ms.is_none() && participant.service.is_dubbo {
            // A shorter timeout is not adopted, because it would only make more outcomes unknown.
            let published = participant
                .service
                .consumer
                .published_timeout(&call.service.method);
            deadline.attempt_timeout =
                DEFAULT_TIMEOUT.max(Box::pin(published).await.unwrap_or_default());
        }

        match &participant.service.http_prefix {
            Some(prefix) => Box::pin(self.call_route(call, &participant, prefix, deadline)).await,
            None => self.call_method(call, &participant, deadline).await,
        }
    }

    async fn call_route(
        &self,
        call: &Call,
        participant: &Participant,
        prefix: &str,
        deadline: Deadline,
    ) -> Result<Json, CallFailure> {
        let mut headers =
            self.read_call_context(call, |context| Ok(call_headers(call, context)?))?;
        headers.extend(self.secret_headers.for_service(&call.service.name));
        let arguments: Vec<Json> = call
            .args
            .iter()
            .map(|argument| Json::clone(argument))
            .collect();
        let request = HttpCall {
            route: &http_route(&call.service.method, prefix),
            arguments: &arguments,
            headers: &headers,
        };
        request.validate().map_err(not_called)?;

        let consumer = &participant.service.consumer;
        let send = |options| async move { consumer.http(request, &options).await };
        match participant.send(call, deadline, send).await {
            Ok(HttpResponse::Success(body)) => Ok(body),
            Ok(HttpResponse::Error { status, message }) => {
                Err(CallFailure::Call(Failure::Status(status), message))
            }
            Err(error) => Err(classify_failure(&error)),
        }
    }

    /// Calls a SOFARPC or Dubbo method without its Java interface, and returns its result as JSON.
    ///
    /// Such a generic call must name the method's parameter types. If the state does not declare
    /// them, [`MethodCall`] infers candidates from the arguments and tries them in turn.
    async fn call_method(
        &self,
        call: &Call,
        participant: &Participant,
        deadline: Deadline,
    ) -> Result<Json, CallFailure> {
        let method = &*call.service.method;
        let method_call = MethodCall {
            interface: &participant.service.interface,
            method,
            arguments: &call.args,
            declared_types: call.service.parameter_types.as_deref(),
            types: &self.types,
            allows_arity_mismatch: true,
        };

        // Sends the call with one candidate signature. `Participant::send` supplies the options,
        // and applies the concurrency limit and the deadline.
        let consumer = &participant.service.consumer;
        let call_with_signature = |signature: Vec<String>, values: Vec<Value<'static>>| async move {
            let signature: Vec<&str> = signature.iter().map(String::as_str).collect();
            // `send` may run more than once, so its futures capture only references.
            let signature = &signature;
            let values = &values;
            let send = |options| async move {
                consumer.generic(method, signature, values, &options).await
            };
            participant.send(call, deadline, send).await
        };

        let value = method_call
            .call(&participant.signatures, call_with_signature)
            .await
            .map_err(method_call_failure)?;

        // The result goes into the log, so it has tagged Java values only if all members read them.
        Ok(if self.supports_java_values.load(Relaxed) {
            from_value(&value)
        } else {
            from_value_legacy(&value)
        })
    }
}

impl Participant {
    /// Sends a request within the concurrency limit, and repeats it while the service is busy.
    async fn send<T, E, F>(
        &self,
        call: &Call,
        deadline: Deadline,
        send: impl Fn(CallOptions) -> F,
    ) -> Result<T, RpcError<E>>
    where
        F: Future<Output = Result<T, RpcError<E>>>,
    {
        // Box the attempt to save memory, because most queued calls have not started one.
        let attempt = || {
            let time_left = deadline.until.saturating_duration_since(Instant::now());
            Box::pin(send(CallOptions {
                timeout: Some(deadline.attempt_timeout.min(time_left)),
                ..CallOptions::default()
            }))
        };

        let result = self.limit.call(deadline.until, attempt).await;
        result.unwrap_or_else(|| {
            Err(RpcError::Failed {
                kind: ErrorKind::TooManyCalls,
                service: call.service.name.to_string(),
                method: call.service.method.to_string(),
                addr: None,
                message: QUEUE_TIMEOUT_MESSAGE.to_owned(),
            })
        })
    }
}

/// Classifies a call that has neither a result nor an exception.
fn classify_failure<E: std::fmt::Display>(error: &RpcError<E>) -> CallFailure {
    let failure = match error.kind() {
        _ if matches!(error, RpcError::Failed { message, .. } if message == QUEUE_TIMEOUT_MESSAGE) =>
        {
            return not_called(QUEUE_TIMEOUT_MESSAGE.to_owned());
        }
        Some(ErrorKind::NoProvider | ErrorKind::NoList) => Failure::NoProvider,
        Some(ErrorKind::Busy | ErrorKind::NotFound | ErrorKind::BadRequest) => Failure::NotAccepted,
        Some(ErrorKind::Timeout) => Failure::Timeout,
        _ => Failure::Broken,
    };
    CallFailure::Call(failure, error.to_string())
}

/// Returns whether a participant reports its own network failure. A `Retry` without classes then
/// applies, as in Seata (`apache/incubator-seata:saga/seata-saga-engine`, `ExceptionUtils.java`).
fn is_caused_by_network(thrown: &Throwable) -> bool {
    let cause = thrown.cause.as_deref().map_or("", |cause| &cause.class);
    // Java's Hessian may drop the cause, but a wrapping exception's message starts with the cause's
    // class name.
    let message = thrown.message.as_deref().unwrap_or_default();

    [
        "java.net.ConnectException",
        "java.net.SocketTimeoutException",
    ]
    .iter()
    .any(|class| cause == *class || message.starts_with(class))
}
