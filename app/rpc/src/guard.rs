//! Limits and breakers on the way of calls. Resources have the names that Sentinel's adapter gives them, so that rules written for Java fit
//! (`alibaba/Sentinel:sentinel-adapter/sentinel-sofa-rpc-adapter/.../SofaRpcUtils.java`): the interface, and the method with its signatures.

use std::future::Future;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use diwan_call::{Outcome, Record, now_ns};
use diwan_guard::{Call, Decision, Entry, Guard, Refused, Resource, Running, Value};
use diwan_hessian::{Decoder, Kind, ValueRef};
use diwan_metrics::{CallMeter, Meter, Side};
use diwan_trace::Operation;
use tower::{Layer, Service};

/// Begins the message of a refusal, in which the caller finds when to come back.
const LIMITED: &str = "DIWAN-LIMITED";

/// The resources of a method, the unique name of its service, and what counts its calls.
pub(crate) struct Resources([Resource; 2], Arc<str>, CallMeter);

impl std::fmt::Debug for Resources {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.0[1].name())
    }
}

impl Resources {
    /// Those of a method of a service, by its unique name. `peer` is the application at the other end, as far as it is known.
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

    /// The same for calls of one application, which are counted apart.
    pub(crate) fn of_caller(&self, method: &str, caller: &str) -> Self {
        let Self(resources, service, _) = self;
        let calls = CallMeter::rpc(Meter::global(), Side::Provider, service, method, caller);
        Self(resources.clone(), service.clone(), calls)
    }

    /// The unique name of the service, and the method's as limits know it.
    pub(crate) fn names(&self) -> [Arc<str>; 2] {
        [self.1.clone(), self.0[1].name().clone()]
    }

    /// What counts its calls.
    pub(crate) fn calls(&self) -> &CallMeter {
        &self.2
    }

    /// Whether it matters who calls.
    pub(crate) fn have_rules(&self) -> bool {
        self.0.iter().any(Resource::has_rules)
    }

    /// Whether it matters with which arguments.
    pub(crate) fn look_at_arguments(&self) -> bool {
        self.0.iter().any(Resource::looks_at_arguments)
    }
}

/// A call's arguments, as far as limits look at them.
pub(crate) type Arguments = Box<[Value<'static>]>;

/// So many arguments, of which `decoder` stands before the first. What is no scalar has no limit.
pub(crate) fn read_arguments(count: usize, decoder: &mut Decoder<'_>) -> Arguments {
    let values = decoder.values(count).unwrap_or_default();
    values.iter().map(|value| argument(value.root())).collect()
}

/// As Java has it.
fn argument(value: ValueRef<'_>) -> Value<'static> {
    match value.kind() {
        Kind::Bool(value) => Value::Bool(value),
        Kind::Int(value) => Value::Int(value),
        Kind::Long(value) => Value::Long(value),
        Kind::Double(value) => Value::Double(value.to_bits()),
        Kind::Str(text) => Value::Text(text.to_owned().into()),
        Kind::List => Value::List(value.items().map(argument).collect()),
        _ => Value::Null,
    }
}

/// A call between its first question and its end, which comes when this is dropped.
pub(crate) struct Guarded<R: AsRef<Resources>> {
    resources: R,
    entries: [Entry; 2],
    /// How many of the resources have let it pass.
    passed: usize,
    details: CallDetails,
    pub(crate) has_failed: bool,
    /// When the call began.
    began_ns: u64,
    /// When it was last asked whether it may.
    asked_ns: u64,
}

impl AsRef<Resources> for Resources {
    fn as_ref(&self) -> &Self {
        self
    }
}

impl<R: AsRef<Resources>> Guarded<R> {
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
            asked_ns: began_ns,
        }
    }

    pub(crate) fn with_arguments(mut self, arguments: Arguments) -> Self {
        self.details.arguments = arguments;
        self
    }

    /// Asks all that have not let it pass yet: nothing, how long to wait before it is asked again, or the refusal.
    pub(crate) fn ask(&mut self, now_ns: u64) -> Result<Option<Duration>, Refused> {
        self.asked_ns = now_ns;
        let Resources(resources, _, calls) = self.resources.as_ref();
        let call = self.details.call(&resources[1]);
        while let Some(resource) = resources.get(self.passed) {
            match resource.ask(&call, &mut self.entries[self.passed], now_ns) {
                Decision::Pass => self.passed += 1,
                Decision::Wait(wait) => return Ok(Some(wait)),
                Decision::Refused(refusal) => {
                    calls.record(&self.refusal());
                    return Err(resource.refused(refusal));
                }
            }
        }
        Ok(None)
    }
}

/// What limits are told of a call.
struct CallDetails {
    is_inbound: bool,
    /// Who calls, if a rule may look at it.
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

impl<R: AsRef<Resources>> Guarded<R> {
    /// The unique name of the service, and the method's as limits know it.
    pub(crate) fn names(&self) -> [Arc<str>; 2] {
        self.resources.as_ref().names()
    }

    /// What everybody else wants to know of it if it was refused.
    pub(crate) fn refusal(&self) -> Record {
        self.record(self.asked_ns, Outcome::Refused)
    }

    /// Ends the call, and says what everybody else wants to know of it.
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
        let Resources(resources, _, calls) = self.resources.as_ref();
        // One that only some of the resources let pass was refused, and counted as that.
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

impl<R: AsRef<Resources>> Drop for Guarded<R> {
    fn drop(&mut self) {
        if self.passed > 0 {
            self.end_at(now_ns());
        }
    }
}

/// What a caller is told.
pub(crate) fn message(refused: &Refused) -> String {
    let ms = refused.refusal.retry_after.as_millis();
    format!("{LIMITED}: retry after {ms} ms: {refused}")
}

/// When to come back, if a message says that a call was refused.
pub(crate) fn retry_after(message: &str) -> Option<Duration> {
    let rest = message
        .strip_prefix(LIMITED)?
        .strip_prefix(": retry after ")?;
    let (ms, _) = rest.split_once(' ')?;
    Some(Duration::from_millis(ms.parse().ok()?))
}

/// Runs work as a call of a resource; an error counts as a failure. It needs a runtime of tokio if a rule lets calls wait.
/// # Errors
/// Those of the work, and [`Refused`] if a rule does not let it begin.
pub async fn run<T, E: From<Refused>>(
    resource: &Resource,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    run_at(resource, &mut now_ns(), work).await.0
}

/// The same at a moment that was read already, with the record of the call for everybody else.
async fn run_at<T, E: From<Refused>>(
    resource: &Resource,
    moment_ns: &mut u64,
    work: impl Future<Output = Result<T, E>>,
) -> (Result<T, E>, Record) {
    let began_ns = *moment_ns;
    let entering = resource.enter_at(Call::default(), moment_ns, tokio::time::sleep);
    match entering.await {
        Ok(running) => ended(running, work.await),
        Err(refused) => (Err(refused.into()), refusal(began_ns, *moment_ns)),
    }
}

fn ended<T, E>(mut running: Running<'_>, result: Result<T, E>) -> (Result<T, E>, Record) {
    if result.is_err() {
        running.fail();
    }
    (result, running.end())
}

fn refusal(began_ns: u64, ended_ns: u64) -> Record {
    Record {
        began_ns,
        ended_ns,
        outcome: Outcome::Refused,
    }
}

/// The same for work that blocks.
/// # Errors
/// Those of the work, and [`Refused`] if a rule does not let it begin.
pub fn run_blocking<T, E: From<Refused>>(
    resource: &Resource,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    run_blocking_at(resource, &mut now_ns(), work).0
}

fn run_blocking_at<T, E: From<Refused>>(
    resource: &Resource,
    moment_ns: &mut u64,
    work: impl FnOnce() -> Result<T, E>,
) -> (Result<T, E>, Record) {
    let began_ns = *moment_ns;
    match resource.enter_blocking_at(Call::default(), moment_ns) {
        Ok(running) => ended(running, work()),
        Err(refused) => (Err(refused.into()), refusal(began_ns, *moment_ns)),
    }
}

/// Work that is guarded and a span as well. Both have one record of it, for which the clock is read twice; a refusal is a span that has failed.
/// # Errors
/// As [`run`].
pub async fn run_traced<T, E: From<Refused>>(
    resource: &Resource,
    operation: &Operation,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let mut moment_ns = now_ns();
    let began_ns = moment_ns;
    let work = run_at(resource, &mut moment_ns, work);
    operation.run_recorded(began_ns, work).await
}

/// The same for work that blocks.
/// # Errors
/// As [`run`].
pub fn run_traced_blocking<T, E: From<Refused>>(
    resource: &Resource,
    operation: &Operation,
    work: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    let mut moment_ns = now_ns();
    let began_ns = moment_ns;
    operation.run_recorded_blocking(began_ns, || run_blocking_at(resource, &mut moment_ns, work))
}

/// Guards a service of tower as one resource.
#[derive(Clone)]
pub struct GuardLayer(Resource);

impl GuardLayer {
    /// By the resource's name.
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

/// What [`GuardLayer`] makes.
#[derive(Clone)]
pub struct GuardedService<S> {
    resource: Resource,
    inner: S,
}

impl<S, Request> Service<Request> for GuardedService<S>
where
    S: Service<Request> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: From<Refused>,
    Request: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = std::pin::Pin<Box<dyn Future<Output = Result<S::Response, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request) -> Self::Future {
        // The one that is ready is the one that is called.
        let next = self.inner.clone();
        let mut inner = std::mem::replace(&mut self.inner, next);
        let resource = self.resource.clone();
        Box::pin(async move { run(&resource, async { inner.call(request).await }).await })
    }
}

/// Shared by all calls of a method.
#[derive(Clone, Debug)]
pub(crate) struct Shared<P>(pub(crate) P);

impl AsRef<Resources> for Shared<Arc<Resources>> {
    fn as_ref(&self) -> &Resources {
        &self.0
    }
}

impl AsRef<Resources> for Shared<std::rc::Rc<Resources>> {
    fn as_ref(&self) -> &Resources {
        &self.0
    }
}
