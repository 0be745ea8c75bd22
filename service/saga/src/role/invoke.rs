//! Calls of sagas' participants: SOFARPC services, found in the registry or at an address.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use diwan_generic::{CallError, MethodCall, SignatureCache};
use diwan_hessian::{Throwable, Value};
use diwan_java::Types;
use diwan_java::{from_value, from_value_as_before};
use diwan_rpc::client::CallOptions;
use diwan_rpc::registry::{RegistryClient, RegistryOptions, Servers};
use diwan_rpc::{Consumer, ConsumerOptions, ErrorKind, RpcError};
use diwan_trace::{SpanContext, Tracer, in_span};
use tokio::time::Instant;

use super::beans::Beans;
use super::concurrency::ConcurrencyLimit;
use crate::engine::{Call, Exception, Kind, Outcome};
use crate::host::{Invoker, Promise, Shared, TRACE};

/// A participant that does not answer within this is asked again, if its state's `Retry` says so, or by recovery.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Why a call was never made.
const WAITED: &str = "too many calls waited before it";

/// The services that sagas call. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Participants {
    /// The Bolt address of this node's registry, in which participants are looked up.
    registry: Option<SocketAddr>,
    /// Its client, from the first participant on: a node's own registry begins after its sagas.
    client: Arc<Mutex<Option<Arc<RegistryClient>>>>,
    services: Arc<Mutex<HashMap<String, Arc<Participant>>>>,
    beans: Beans,
    /// The services that beans were found to be.
    meant: Arc<Mutex<HashMap<String, String>>>,
    types: Arc<Types>,
    /// All members of the logs know the forms of Java's values.
    knows_java: Arc<AtomicBool>,
    /// The sagas of all logs, which say in which traces they are.
    sagas: Arc<[Shared]>,
}

/// A service with its connections.
struct Participant {
    interface: String,
    consumer: Consumer,
    limit: ConcurrencyLimit,
    found: SignatureCache,
}

impl Participants {
    pub(crate) fn new(
        registry: Option<SocketAddr>,
        beans: Beans,
        types: Types,
        sagas: Vec<Shared>,
    ) -> Self {
        Self {
            registry,
            client: Arc::default(),
            services: Arc::default(),
            beans,
            meant: Arc::default(),
            types: Arc::new(types),
            knows_java: Arc::default(),
            sagas: sagas.into(),
        }
    }

    /// All calls of a saga are in the trace in which it was started, or in one of its own if anybody wants to know.
    fn trace(&self, call: &Call) -> Option<Arc<SpanContext>> {
        let started = self.sagas.iter().find_map(|sagas| {
            let sagas = sagas.lock();
            let trace = sagas.get(&call.saga)?.vars.get(TRACE)?;
            Some(trace.as_str()?.to_owned())
        });
        let started = started.and_then(|text| {
            let w3c = |header: &str| (header == "traceparent").then_some(text.as_str());
            SpanContext::from_text(&text).or_else(|| SpanContext::from_http(w3c))
        });
        let is_wanted = Tracer::global().is_on();
        let own = || is_wanted.then(|| SpanContext::named("saga", &call.saga));
        let context = started.or_else(own)?;
        Some(Arc::new(context.after_children(call.id.number)))
    }

    fn client(&self, registry: SocketAddr) -> Result<Arc<RegistryClient>, String> {
        let mut client = self.client.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = &*client {
            return Ok(client.clone());
        }
        let started = RegistryClient::start(RegistryOptions {
            app: Some("diwan-saga".to_owned()),
            ..RegistryOptions::new(Servers::Fixed(vec![registry.to_string()]))
        });
        let started = Arc::new(started.map_err(|error| error.to_string())?);
        Ok(client.insert(started).clone())
    }

    /// The service of a name, which may be a bean's.
    async fn find(&self, name: &str) -> Result<Arc<Participant>, String> {
        let name = self.beans.configured(name).unwrap_or(name);
        if !Beans::is_bean(name) || self.registry.is_none() {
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

    /// `interface:version[:uniqueId]`, or the same behind `bolt://host:port/`.
    fn participant(&self, name: &str) -> Result<Arc<Participant>, String> {
        let services = self.services.lock();
        let mut services = services.unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = services.get(name) {
            return Ok(known.clone());
        }
        let (url, service) = match name
            .strip_prefix("bolt://")
            .and_then(|rest| rest.split_once('/'))
        {
            Some((addr, service)) => (Some(format!("bolt://{addr}")), service),
            None => (None, name),
        };
        let mut parts = service.splitn(3, ':');
        let interface = parts.next().unwrap_or_default();
        let mut options = ConsumerOptions {
            version: parts.next().unwrap_or("1.0").to_owned(),
            unique_id: parts.next().unwrap_or_default().to_owned(),
            ..ConsumerOptions::default()
        };
        options.connection.reconnect = (Duration::from_millis(10), Duration::from_secs(1));
        let consumer = match (url, self.registry) {
            (Some(url), _) => Consumer::direct(interface, &url, options),
            (None, Some(registry)) => {
                Consumer::discovered(interface, &*self.client(registry)?, options)
            }
            (None, None) => {
                return Err(format!(
                    "`{name}` has no address, and this node is no registry"
                ));
            }
        };
        let participant = Arc::new(Participant {
            interface: interface.to_owned(),
            found: SignatureCache::default(),
            consumer: consumer.map_err(|error| error.to_string())?,
            limit: ConcurrencyLimit::default(),
        });
        services.insert(name.to_owned(), participant.clone());
        Ok(participant)
    }

    /// All members of the logs know Java's values from now on.
    pub(crate) fn know_java(&self) {
        self.knows_java.store(true, Relaxed);
    }

    /// Each service, how many calls it is given at once, and for how many it had no room.
    pub(crate) fn rooms(&self) -> Vec<(String, (usize, u64))> {
        let services = self.services.lock();
        let services = services.unwrap_or_else(PoisonError::into_inner);
        let rooms = services.iter();
        rooms
            .map(|(name, it)| (name.clone(), it.limit.counts()))
            .collect()
    }
}

impl Invoker for Participants {
    fn invoke(&self, call: Call) -> Promise<Outcome> {
        let all = self.clone();
        let trace = self.trace(&call);
        let invoked = async move {
            let participant = match call.service.kind.as_ref() {
                "SpringBean" | "SofaRpc" | "sofa" | "bolt" => all.find(&call.service.name).await,
                other => Err(format!("services of the type `{other}` cannot be called")),
            };
            let knows_java = all.knows_java.load(Relaxed);
            match invoke(participant, &call, &all.types, knows_java).await {
                Ok(value) => Outcome::Value(value.into()),
                Err(exception) => Outcome::Exception(exception),
            }
        };
        match trace {
            Some(trace) => Box::pin(in_span(trace, invoked)),
            None => Box::pin(invoked),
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
    // The engine has to hear of it before it gives the call up.
    let until = Instant::now() + Duration::from_millis(call.left_ms / 10 * 9);
    let (consumer, method) = (&participant.consumer, &*call.service.method);
    let sought = MethodCall {
        interface: &participant.interface,
        method,
        arguments: &call.args,
        declared: call.service.parameter_types.as_deref(),
        types,
        fills: true,
    };
    let limit = &participant.limit;
    let attempt = |signature: Vec<String>, values: Vec<Value<'static>>| async move {
        let signature: Vec<&str> = signature.iter().map(String::as_str).collect();
        let (signature, values) = (&signature, &values);
        // In a box: most of many that wait have not come to it.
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
                others => format!(" and in {others} other ways"),
            };
            return Err(not_called(format!(
                "{error}; sought as {first}{others}: say the types in `ParameterTypes`"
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
            // What cannot have been carried out is no reason for doubt.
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
    // A participant that reached nobody itself is asked again as Seata asks again, by a `Retry` without classes
    // (`apache/incubator-seata:saga/seata-saga-engine`, `ExceptionUtils.java`). What it did before, nobody knows.
    let cause = thrown.cause.as_deref().map_or("", |cause| &cause.class);
    // Java's Hessian may lose a cause; an exception that was made of it has its name for a message.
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
