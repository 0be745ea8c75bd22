//! Rate limits and circuit breakers for RPC calls and other work.
//!
//! Each call uses two resources: the interface, and the method with its parameter types. They are
//! named as in Sentinel's SOFARPC adapter, so rules written for Java apply unchanged
//! (`alibaba/Sentinel:sentinel-adapter/sentinel-sofa-rpc-adapter/.../SofaRpcUtils.java`).

use std::future::Future;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use diwan_app_guard::{Blocked, Call, Decision, Entry, Guard, Resource, Running, Value};
use diwan_app_trace::Operation;
use diwan_core_call::{Outcome, Record, now_ns};
use diwan_core_metrics::{CallMeter, Meter, Side};
use diwan_wire_hessian::{Decoder, Kind, ValueRef};
use tower::{Layer, Service};

/// Prefix of the error message for a blocked call. Clients parse the retry delay that follows it.
const BLOCKED_PREFIX: &str = "DIWAN-LIMITED";

/// A method's two guard resources, the unique name of its service, and its call metrics.
pub(crate) struct MethodResources([Resource; 2], Arc<str>, CallMeter);

impl std::fmt::Debug for MethodResources {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.0[1].name())
    }
}

impl MethodResources {
    /// Creates the resources of a method. `service` is the unique service name, and `peer` is the
    /// remote application, if known.
    pub(crate) fn new<'a>(
        side: Side,
        service: &str,
        method: &str,
        signatures: impl Iterator<Item = &'a str>,
        peer: &str,
    ) -> Self {
        let calls = CallMeter::rpc(Meter::global(), side, service, method, peer);

        let interface = service.split(':').next().unwrap_or(service);
        let signatures: Vec<&str> = signatures.collect();
        let method = format!("{interface}#{method}({})", signatures.join(","));
        let guard = Guard::global();
        Self(
            [guard.resource(interface), guard.resource(&method)],
            service.into(),
            calls,
        )
    }

    /// Returns a copy with separate call metrics for the application `caller`.
    pub(crate) fn for_caller(&self, method: &str, caller: &str) -> Self {
        let Self(resources, service, _) = self;
        let calls = CallMeter::rpc(Meter::global(), Side::Provider, service, method, caller);
        Self(resources.clone(), service.clone(), calls)
    }

    /// Returns the unique service name and the method's resource name.
    pub(crate) fn names(&self) -> [Arc<str>; 2] {
        [self.1.clone(), self.0[1].name().clone()]
    }

    pub(crate) fn call_meter(&self) -> &CallMeter {
        &self.2
    }

    /// Returns true if either resource has rules, in which case the caller's identity is needed.
    pub(crate) fn have_rules(&self) -> bool {
        self.0.iter().any(Resource::has_rules)
    }

    /// Returns true if either resource needs the call's arguments.
    pub(crate) fn need_arguments(&self) -> bool {
        self.0.iter().any(Resource::needs_arguments)
    }
}

/// A call's arguments in the form that hot parameter rules evaluate.
pub(crate) type Arguments = Box<[Value<'static>]>;

/// Decodes the next `count` arguments. Values other than scalars and lists become null and are not
/// limited.
pub(crate) fn read_arguments(count: usize, decoder: &mut Decoder<'_>) -> Arguments {
    let values = decoder.values(count).unwrap_or_default();
    values
        .iter()
        .map(|value| to_guard_value(value.root()))
        .collect()
}

/// Converts a Hessian value to the corresponding Java argument value.
fn to_guard_value(value: ValueRef<'_>) -> Value<'static> {
    match value.kind() {
        Kind::Bool(value) => Value::Bool(value),
        Kind::Int(value) => Value::Int(value),
        Kind::Long(value) => Value::Long(value),
        Kind::Double(value) => Value::Double(value.to_bits()),
        Kind::Str(text) => Value::Text(text.to_owned().into()),
        Kind::List => Value::List(value.items().map(to_guard_value).collect()),
        _ => Value::Null,
    }
}

/// A guarded call, from its first rule check until it ends. Dropping this value ends the call.
pub(crate) struct GuardedCall<R: AsRef<MethodResources>> {
    resources: R,
    entries: [Entry; 2],
    /// Number of resources that the call has passed so far.
    passed: usize,
    details: CallDetails,
    pub(crate) has_failed: bool,
    /// Start time of the call.
    began_ns: u64,
    /// Time of the latest rule check.
    checked_ns: u64,
}

impl AsRef<MethodResources> for MethodResources {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<R: AsRef<MethodResources>> GuardedCall<R> {
    pub(crate) fn new(resources: R, is_inbound: bool, caller: Option<&str>, began_ns: u64) -> Self {
        Self {
            resources,
            entries: Default::default(),
            passed: 0,
            details: CallDetails {
                is_inbound,
                caller: caller.map(Into::into),
                arguments: Arguments::default(),
            },
            has_failed: false,
            began_ns,
            checked_ns: began_ns,
        }
    }

    pub(crate) fn with_arguments(mut self, arguments: Arguments) -> Self {
        self.details.arguments = arguments;
        self
    }

    /// Checks the resources that the call has not passed yet. Returns `None` if it passes, or the
    /// delay before the next check if it is queued.
    pub(crate) fn check_rules(&mut self, now_ns: u64) -> Result<Option<Duration>, Blocked> {
        self.checked_ns = now_ns;
        let MethodResources(resources, _, calls) = self.resources.as_ref();
        let call = self.details.call(&resources[1]);

        while let Some(resource) = resources.get(self.passed) {
            match resource.check(&call, &mut self.entries[self.passed], now_ns) {
                Decision::Pass => self.passed += 1,
                Decision::Wait(wait) => return Ok(Some(wait)),
                Decision::Refused(rejection) => {
                    calls.record(&self.blocked_record());
                    return Err(resource.blocked_error(rejection));
                }
            }
        }
        Ok(None)
    }
}

/// The properties of a call that guard rules evaluate.
struct CallDetails {
    is_inbound: bool,
    /// Name of the calling application, if a rule may need it.
    caller: Option<Box<str>>,
    arguments: Arguments,
}

impl CallDetails {
    fn call<'a>(&'a self, method: &'a Resource) -> Call<'a> {
        Call {
            is_inbound: self.is_inbound,
            caller: self.caller.as_deref().unwrap_or(""),
            entrance: if self.is_inbound { method.name() } else { "" },
            arguments: &self.arguments,
            ..Call::default()
        }
    }
}

impl<R: AsRef<MethodResources>> GuardedCall<R> {
    /// Returns the unique service name and the method's resource name.
    pub(crate) fn names(&self) -> [Arc<str>; 2] {
        self.resources.as_ref().names()
    }

    /// Returns the record of a blocked call, for metrics and tracing.
    pub(crate) fn blocked_record(&self) -> Record {
        self.record(self.checked_ns, Outcome::Refused)
    }

    /// Ends the call and returns its record, for metrics and tracing.
    pub(crate) fn end(mut self) -> Record {
        self.end_at(now_ns())
    }

    fn record(&self, ended_ns: u64, outcome: Outcome) -> Record {
        Record {
            began_ns: self.began_ns,
            ended_ns,
            outcome,
        }
    }

    fn end_at(&mut self, now_ns: u64) -> Record {
        let outcome = if self.has_failed {
            Outcome::Failed
        } else {
            Outcome::Done
        };
        let record = self.record(now_ns, outcome);

        let MethodResources(resources, _, calls) = self.resources.as_ref();
        // A call that passed only some resources was blocked, and has already been counted as such.
        if self.passed == resources.len() {
            calls.record(&record);
        }

        let call = self.details.call(&resources[1]);
        for (resource, entry) in resources.iter().zip(&self.entries).take(self.passed) {
            resource.end(&call, entry, now_ns, self.has_failed);
        }
        self.passed = 0;
        record
    }
}

impl<R: AsRef<MethodResources>> Drop for GuardedCall<R> {
    fn drop(&mut self) {
        if self.passed > 0 {
            self.end_at(now_ns());
        }
    }
}

/// Formats the error message for a blocked call.
pub(crate) fn blocked_message(refused: &Blocked) -> String {
    let ms = refused.refusal.retry_after.as_millis();
    format!("{BLOCKED_PREFIX}: retry after {ms} ms: {refused}")
}

/// Parses the retry delay from the error message of a blocked call.
pub(crate) fn retry_after(message: &str) -> Option<Duration> {
    let rest = message
        .strip_prefix(BLOCKED_PREFIX)?
        .strip_prefix(": retry after ")?;
    let (ms, _) = rest.split_once(' ')?;
    Some(Duration::from_millis(ms.parse().ok()?))
}

/// Runs `work` as a call of `resource`. An error from `work` counts as a failed call. Requires a
/// Tokio runtime if a rule queues calls.
///
/// # Errors
///
/// Returns the error of `work`, or [`Blocked`] if a rule blocks the call.
pub async fn run<T, E: From<Blocked>>(
    resource: &Resource,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    run_at(resource, &mut now_ns(), work).await.0
}

/// Like `run`, but starts at the timestamp `moment_ns` and also returns the call's record.
async fn run_at<T, E: From<Blocked>>(
    resource: &Resource,
    moment_ns: &mut u64,
    work: impl Future<Output = Result<T, E>>,
) -> (Result<T, E>, Record) {
    let began_ns = *moment_ns;
    let entering = resource.enter_at(Call::default(), moment_ns, tokio::time::sleep);
    match entering.await {
        Ok(running) => finish_call(running, work.await),
        Err(refused) => (
            Err(refused.into()),
            blocked_call_record(began_ns, *moment_ns),
        ),
    }
}

fn finish_call<T, E>(mut running: Running<'_>, result: Result<T, E>) -> (Result<T, E>, Record) {
    if result.is_err() {
        running.fail();
    }
    (result, running.end())
}

fn blocked_call_record(began_ns: u64, ended_ns: u64) -> Record {
    Record {
        began_ns,
        ended_ns,
        outcome: Outcome::Refused,
    }
}

/// Runs the blocking function `work` as a call of `resource`.
///
/// # Errors
///
/// Returns the error of `work`, or [`Blocked`] if a rule blocks the call.
pub fn run_blocking<T, E: From<Blocked>>(
    resource: &Resource,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    run_blocking_at(resource, &mut now_ns(), work).0
}

fn run_blocking_at<T, E: From<Blocked>>(
    resource: &Resource,
    moment_ns: &mut u64,
    work: impl FnOnce() -> Result<T, E>,
) -> (Result<T, E>, Record) {
    let began_ns = *moment_ns;
    match resource.enter_blocking_at(Call::default(), moment_ns) {
        Ok(running) => finish_call(running, work()),
        Err(refused) => (
            Err(refused.into()),
            blocked_call_record(began_ns, *moment_ns),
        ),
    }
}

/// Runs `work` as a call of `resource` and records it as a span. The guard and the span share two
/// clock readings. A blocked call is recorded as a failed span.
///
/// # Errors
///
/// See [`run`].
pub async fn run_traced<T, E: From<Blocked>>(
    resource: &Resource,
    operation: &Operation,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut moment_ns = now_ns();
    let began_ns = moment_ns;
    let work = run_at(resource, &mut moment_ns, work);
    operation.run_recorded(began_ns, work).await
}

/// Runs the blocking function `work` as a call of `resource` and records it as a span.
///
/// # Errors
///
/// See [`run`].
pub fn run_traced_blocking<T, E: From<Blocked>>(
    resource: &Resource,
    operation: &Operation,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let mut moment_ns = now_ns();
    let began_ns = moment_ns;
    operation.run_recorded_blocking(began_ns, || run_blocking_at(resource, &mut moment_ns, work))
}

/// A Tower layer that guards a service as a single resource.
#[derive(Clone)]
pub struct GuardLayer(Resource);

impl GuardLayer {
    /// Creates a layer for the named resource of the global guard.
    pub fn new(resource: &str) -> Self {
        Self(Guard::global().resource(resource))
    }
}

impl<S> Layer<S> for GuardLayer {
    type Service = GuardedService<S>;

    fn layer(&self, inner: S) -> GuardedService<S> {
        GuardedService {
            resource: self.0.clone(),
            inner,
        }
    }
}

/// The service that [`GuardLayer`] produces.
#[derive(Clone)]
pub struct GuardedService<S> {
    resource: Resource,
    inner: S,
}

impl<S, Request> Service<Request> for GuardedService<S>
where
    S: Service<Request> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: From<Blocked>,
    Request: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = std::pin::Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // Call the instance that was polled ready, and leave the clone in its place.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let resource = self.resource.clone();
        Box::pin(async move { run(&resource, async { inner.call(request).await }).await })
    }
}

/// Resources that all calls of a method share.
#[derive(Clone, Debug)]
pub(crate) struct SharedResources<P>(pub(crate) P);

impl AsRef<MethodResources> for SharedResources<Arc<MethodResources>> {
    fn as_ref(&self) -> &MethodResources {
        &self.0
    }
}

impl AsRef<MethodResources> for SharedResources<std::rc::Rc<MethodResources>> {
    fn as_ref(&self) -> &MethodResources {
        &self.0
    }
}
