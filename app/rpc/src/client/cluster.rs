//! The path of an outgoing call: filters, provider selection, sending, fault tolerance and retries.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_bolt::{Head, Kind};
use diwan_call::Record;
use diwan_hessian::{Decode, Decoder, Dialect, Encode, Encoder, Throwable, Value};
use diwan_metrics::Side;
use diwan_net::bolt::{CallError, OwnedFrame, Peer, PeerState};
use diwan_sofarpc::names::{REQUEST_BAGGAGE, codec as code};
use diwan_sofarpc::{RequestHead, write_request};
use tokio::sync::watch;

use super::block_on::on_worker;
use super::consumer::{CallOptions, Cluster, ConsumerOptions, TIMEOUT_DEFAULT, TIMEOUT_UNSET};
use super::endpoint::Endpoint;
use super::response::{Failure, MethodReply, read, read_typed};
use super::select::Selection;
use super::{CallInfo, ClientMethod, Provider};
use crate::codec::Codecs;
use crate::guard::{Arguments, Guarded, Resources, Shared, read_arguments};
use crate::phase_timings::PhaseTimings;
use crate::trace::Traced;
use crate::{Context, ErrorKind, RpcError, SetupError};

/// Shared state of a consumer.
pub(super) struct Inner {
    pub(super) service: String,
    options: ConsumerOptions,
    selection: Selection,
}

/// A type-erased outgoing call.
struct Outgoing<'a> {
    info: CallInfo<'a>,
    options: &'a CallOptions,
    codec: u8,
    /// Key for consistent hashing.
    key: String,
    /// The guard resources that limit this call.
    resources: Arc<Resources>,
    arguments: Arguments,
    /// Encodes the request as a frame with the given head.
    write: &'a Write<'a>,
}

type Write<'a> = dyn Fn(&mut Vec<u8>, Head, &RequestHead<'_>) -> Result<(), String> + Sync + 'a;
type Read<'a, T, E> = dyn Fn(&OwnedFrame) -> Result<MethodReply<T, E>, Failure> + Sync + 'a;
type Entries = Vec<(String, String)>;

impl Inner {
    pub(super) fn new(
        service: String,
        providers: watch::Receiver<Arc<[Provider]>>,
        first_list_timeout: Option<Duration>,
        options: ConsumerOptions,
    ) -> Result<Self, SetupError> {
        let selection = Selection::new(providers, first_list_timeout, &options)?;
        Ok(Self {
            service,
            options,
            selection,
        })
    }

    pub(super) async fn call_typed<A: Sync, T, E>(
        &self,
        method: &ClientMethod<A, T, E>,
        arguments: &A,
        options: &CallOptions,
    ) -> Result<T, RpcError<E>> {
        let failed = |failure: Failure| failure.into_error(&self.service, method.name);
        let write: &Write<'_> =
            &|out, frame, head| write_typed(method, arguments, out, frame, head);
        let outgoing = self.outgoing(method, arguments, options, false, write);
        let outgoing = outgoing.map_err(failed)?;
        let read = |frame: &OwnedFrame| read_typed(frame, self.options.hessian, &method.codecs);
        self.call(&outgoing, &read)
            .await
            .map_err(failed)?
            .into_result()
    }

    pub(super) fn oneway_typed<A: Sync, T, E>(
        &self,
        method: &ClientMethod<A, T, E>,
        arguments: &A,
        options: &CallOptions,
    ) -> Result<(), RpcError> {
        let failed = |failure: Failure| failure.into_error(&self.service, method.name);
        let write: &Write<'_> =
            &|out, frame, head| write_typed(method, arguments, out, frame, head);
        let outgoing = self.outgoing(method, arguments, options, true, write);
        self.oneway(&outgoing.map_err(failed)?).map_err(failed)
    }

    /// Prepares a call of a typed method.
    fn outgoing<'a, A, T, E>(
        &'a self,
        method: &'a ClientMethod<A, T, E>,
        arguments: &A,
        options: &'a CallOptions,
        oneway: bool,
        write: &'a Write<'a>,
    ) -> Result<Outgoing<'a>, Failure> {
        let signatures = method.signatures.iter().map(|signature| &**signature);
        let resources = method
            .resources
            .get_or_init(|| self.resources(method.name, signatures))
            .clone();
        let looked_at = match &method.codecs.hessian {
            Some(hessian) => looked_at(&resources, method.signatures.len(), &|encoder| {
                (hessian.encode_arguments)(arguments, encoder);
            }),
            None => Arguments::default(),
        };
        Ok(Outgoing {
            info: CallInfo {
                service: &self.service,
                method: method.name,
                oneway,
            },
            options,
            codec: self.codec(&method.codecs)?,
            key: self.key(&method.codecs, arguments),
            resources,
            arguments: looked_at,
            write,
        })
    }

    pub(super) async fn call_generic(
        &self,
        method: &str,
        signatures: &[&str],
        arguments: &[Value<'_>],
        options: &CallOptions,
    ) -> Result<Value<'static>, RpcError<Throwable>> {
        let encode = |encoder: &mut Encoder<'_>| {
            arguments
                .iter()
                .for_each(|argument| argument.encode(encoder))
        };
        let resources = self.resources(method, signatures.iter().copied());
        let outgoing = Outgoing {
            info: CallInfo {
                service: &self.service,
                method,
                oneway: false,
            },
            options,
            codec: code::HESSIAN2,
            key: self.key_of(&encode),
            arguments: looked_at(&resources, arguments.len(), &encode),
            resources,
            write: &|out, frame, head| {
                let sent =
                    write_request(out, frame, head, signatures.iter().copied(), encode, None);
                sent.map_err(|error| error.to_string())
            },
        };
        let read = |frame: &OwnedFrame| {
            let value = |decoder: &mut Decoder<'_>| decoder.value().map(Value::into_owned);
            let exception = |decoder: &mut Decoder<'_>| Throwable::decode(decoder);
            read(frame, self.options.hessian, value, exception, |_| {
                Err("the response is not in Hessian format".into())
            })
        };
        let answered = self.call(&outgoing, &read).await;
        answered
            .map_err(|failure| failure.into_error(&self.service, method))?
            .into_result()
    }

    /// Executes a call: runs the filters and guard rules, makes the attempts, and records the span.
    async fn call<T, E>(
        &self,
        call: &Outgoing<'_>,
        read: &Read<'_, T, E>,
    ) -> Result<MethodReply<T, E>, Failure> {
        let began = Instant::now();
        let mut timings = PhaseTimings::begin(|| "sync".into());
        let mut entries = self.before(call)?;
        timings.end(|details| &mut details.filters);
        let began_ns = diwan_call::at_ns(began);
        let traced = Traced::begin(&mut entries, began_ns);
        let resources = Shared(call.resources.clone());
        let mut guarded =
            Guarded::new(resources, false, None, began_ns).with_arguments(call.arguments.clone());
        if let Err(refused) = enter(&mut guarded, began_ns).await {
            if let Some(traced) = traced {
                traced.refused(&guarded);
            }
            return Err(refused);
        }
        let outcome = self.attempts(call, &entries, read, &mut timings).await;
        let has_thrown =
            matches!(&outcome, Ok((_, answered)) if !matches!(answered, MethodReply::Value(_)));
        guarded.has_failed = has_thrown || outcome.is_err();
        let (addr, failure) = match &outcome {
            Ok((addr, _)) => (Some(*addr), None),
            Err(failure) => (failure.addr, Some(failure.kind)),
        };
        match traced {
            Some(traced) => traced.end(guarded, has_thrown, failure, addr, timings),
            None => drop(guarded),
        }
        for filter in self.options.filters.iter().rev() {
            filter.after(&call.info, addr, failure, began.elapsed());
        }
        outcome.map(|(_, answered)| answered)
    }

    fn resources<'s>(
        &self,
        method: &str,
        signatures: impl Iterator<Item = &'s str>,
    ) -> Arc<Resources> {
        Arc::new(Resources::new(
            Side::Consumer,
            &self.service,
            method,
            signatures,
            self.options.target_app.as_deref().unwrap_or_default(),
        ))
    }

    /// Runs the client filters and returns the header entries for the request.
    fn before(&self, call: &Outgoing<'_>) -> Result<Entries, Failure> {
        let mut entries = carried(call.options);
        for filter in &self.options.filters {
            let passed = filter.before(&call.info, &mut entries);
            passed.map_err(|refusal| Failure::new(ErrorKind::Rejected, refusal))?;
        }
        Ok(entries)
    }

    /// Tries providers in turn until one responds or the retry policy is exhausted.
    async fn attempts<T, E>(
        &self,
        call: &Outgoing<'_>,
        entries: &Entries,
        read: &Read<'_, T, E>,
        timings: &mut PhaseTimings,
    ) -> Result<(SocketAddr, MethodReply<T, E>), Failure> {
        if let Some(limit) = self.selection.awaits_first_list() {
            let left = caller_waits().unwrap_or(limit);
            self.selection.first_list(limit.min(left)).await?;
        }
        let failover = self.options.cluster == Cluster::Failover;
        let mut retries_left = if failover { self.options.retries } else { 0 };
        let mut busy_is_free = failover;
        let mut tried = Vec::new();
        let mut last: Option<Failure> = None;
        loop {
            timings.restart();
            let selected = self.select(call, &tried);
            timings.end(|details| &mut details.selection);
            let endpoint = match (selected, last) {
                (Ok(endpoint), _) => endpoint,
                // If no provider is left, the previous attempt's error is more informative.
                (Err(_), Some(failure)) | (Err(failure), None) => return Err(failure),
            };
            let addr = endpoint.provider.addr;
            let outcome = self.attempt(&endpoint, call, entries, read, timings).await;
            self.selection.judge(
                &self.options,
                &endpoint,
                outcome.as_ref().err().map(|failure| failure.kind),
            );
            let failure = match outcome {
                Ok(answered) => return Ok((addr, answered)),
                Err(failure) => failure.at(addr),
            };
            // A request that was never sent does not count as a retry. Neither does the first busy
            // response, which every stopping server sends. Further free retries would add load to
            // overloaded servers.
            let free = match failure.kind {
                ErrorKind::NoProvider => failover,
                ErrorKind::Busy => {
                    endpoint.on_busy();
                    std::mem::take(&mut busy_is_free)
                        && self.selection.has_other(&self.options, &endpoint)
                }
                _ => false,
            };
            if !free {
                let repeatable = matches!(failure.kind, ErrorKind::Busy | ErrorKind::Timeout);
                if !repeatable || retries_left == 0 {
                    return Err(failure);
                }
                retries_left -= 1;
            }
            let (service, method, reason) = (&self.service, call.info.method, &failure.message);
            tracing::debug!(service, method, %addr, reason, "retrying the call");
            tried.push(endpoint);
            last = Some(failure);
        }
    }

    async fn attempt<T, E>(
        &self,
        endpoint: &Endpoint,
        call: &Outgoing<'_>,
        entries: &Entries,
        read: &Read<'_, T, E>,
        timings: &mut PhaseTimings,
    ) -> Result<MethodReply<T, E>, Failure> {
        let timeout = self.time_left(call.options, &endpoint.provider)?;
        let timeout_ms = as_ms(timeout);
        let head = self.head(call, timeout_ms, entries);
        let (peer, calls) = (endpoint.client.peer(), call.resources.calls());
        self.tell_way(peer, timings);
        let answer = peer.call(timeout, |out, id| {
            let frame = Head::request(id, call.codec, timeout_ms);
            let written = (call.write)(out, frame, &head).map_err(CallError::Unsendable);
            timings.end(|details| &mut details.serialization);
            timings.tell(|details| details.request_bytes = Some(out.len()));
            calls.sizes(out.len(), 0);
            written
        });
        let frame = answer.await?;
        let bytes = frame.bytes();
        calls.sizes(0, bytes);
        timings.tell(|details| details.response_bytes = Some(bytes));
        timings.restart();
        if let Some(baggage) = &call.options.response_baggage {
            baggage.fill(frame.frame().header);
        }
        let answered = read(&frame);
        timings.end(|details| &mut details.deserialization);
        answered
    }

    /// Records the routing and connection details for the digest log.
    fn tell_way(&self, peer: &Peer, timings: &mut PhaseTimings) {
        timings.tell(|details| {
            details.route = if self.selection.is_discovered() {
                "REGISTRY"
            } else {
                "DIRECT"
            };
            // The connection time is unknown if the call still has to wait for the connection.
            let is_connected = peer.state() == PeerState::Connected;
            details.connection = is_connected.then_some(Duration::ZERO);
            details.local = peer.local_addr();
        });
        timings.restart();
    }

    fn oneway(&self, call: &Outgoing<'_>) -> Result<(), Failure> {
        if self.selection.awaits_first_list().is_some() {
            let why =
                "the provider list has not arrived yet, and a oneway call does not wait for it";
            return Err(Failure::new(ErrorKind::NoList, why));
        }
        let began_ns = diwan_call::now_ns();
        let mut timings = PhaseTimings::begin(|| "oneway".into());
        let mut entries = self.before(call)?;
        timings.end(|details| &mut details.filters);
        let traced = Traced::begin(&mut entries, began_ns);
        let sent = self.send_oneway(call, &entries, &mut timings);
        let (addr, failure) = match &sent {
            Ok(addr) => (Some(*addr), None),
            Err(failure) => (failure.addr, Some(failure.kind)),
        };
        let record = Record::until_now(began_ns, failure.is_some());
        call.resources.calls().record(&record);
        if let Some(traced) = traced {
            traced.sent(&call.resources, record, failure, addr, timings);
        }
        sent.map(drop)
    }

    /// Sends a oneway request and returns the provider's address.
    fn send_oneway(
        &self,
        call: &Outgoing<'_>,
        entries: &Entries,
        timings: &mut PhaseTimings,
    ) -> Result<SocketAddr, Failure> {
        timings.restart();
        let endpoint = self.select(call, &[])?;
        timings.end(|details| &mut details.selection);
        let timeout_ms = as_ms(self.time_left(call.options, &endpoint.provider)?);
        let head = self.head(call, timeout_ms, entries);
        let peer = endpoint.client.peer();
        self.tell_way(peer, timings);
        let sent = peer.oneway(|out, id| {
            let kind = Kind::Oneway { timeout_ms };
            let frame = Head {
                kind,
                ..Head::request(id, call.codec, timeout_ms)
            };
            let written = (call.write)(out, frame, &head).map_err(CallError::Unsendable);
            timings.end(|details| &mut details.serialization);
            timings.tell(|details| details.request_bytes = Some(out.len()));
            call.resources.calls().sizes(out.len(), 0);
            written
        });
        let addr = endpoint.provider.addr;
        let sent = sent.map_err(|error| Failure::from(error).at(addr));
        sent.map(|()| addr)
    }

    fn select(
        &self,
        call: &Outgoing<'_>,
        tried: &[Arc<Endpoint>],
    ) -> Result<Arc<Endpoint>, Failure> {
        self.selection.select(
            &self.options,
            &call.info,
            call.options.target,
            &call.key,
            tried,
        )
    }

    fn head<'h>(
        &'h self,
        call: &Outgoing<'h>,
        timeout_ms: i32,
        entries: &'h Entries,
    ) -> RequestHead<'h> {
        RequestHead {
            service: &self.service,
            method: call.info.method,
            target_app: self.options.target_app.as_deref(),
            invoke_type: if call.info.oneway { "oneway" } else { "sync" },
            deadline_remain_ms: self.options.send_deadline.then_some(timeout_ms),
            entries,
        }
    }

    /// Returns the timeout of one attempt, capped by the deadline of the request being handled.
    ///
    /// The order of precedence is call, consumer, provider, default
    /// (sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/client/AbstractCluster.java,
    /// `resolveTimeout`).
    fn time_left(&self, options: &CallOptions, provider: &Provider) -> Result<Duration, Failure> {
        let own = Some(self.options.timeout).filter(|timeout| *timeout != TIMEOUT_UNSET);
        let timeout = options.timeout.or(own).or_else(|| provider.timeout());
        let timeout = timeout.unwrap_or(TIMEOUT_DEFAULT);
        let Some(left) = caller_waits() else {
            return Ok(timeout);
        };
        if left.is_zero() {
            return Err(Failure::new(
                ErrorKind::Timeout,
                "the deadline of the request being handled has expired",
            ));
        }
        Ok(timeout.min(left))
    }

    fn codec<A, T, E>(&self, codecs: &Codecs<A, T, E>) -> Result<u8, Failure> {
        let codec = self.options.codec.unwrap_or(codecs.first);
        let is_hessian = codec == code::HESSIAN2 && codecs.hessian.is_some();
        if is_hessian || codecs.content(codec).is_some() {
            return Ok(codec);
        }
        Err(Failure::new(
            ErrorKind::Codec,
            format!("this service does not support codec {codec}"),
        ))
    }

    fn key<A, T, E>(&self, codecs: &Codecs<A, T, E>, arguments: &A) -> String {
        match &codecs.hessian {
            Some(hessian) => self.key_of(&|encoder| (hessian.encode_arguments)(arguments, encoder)),
            None => String::new(),
        }
    }

    /// Returns the consistent hashing key. For a string or integer, this is Java's `toString` of
    /// the first argument. Otherwise it is the argument's bytes in hex.
    fn key_of(&self, encode: &dyn Fn(&mut Encoder<'_>)) -> String {
        if !self.options.balancer.wants_key() {
            return String::new();
        }
        let mut bytes = Vec::new();
        encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
        let mut decoder = Decoder::new(&bytes);
        let Ok(first) = decoder.value() else {
            return String::new();
        };
        let number = first.as_i64().map(|number| number.to_string());
        let bytes = || hex::encode(&bytes[..decoder.position()]);
        first
            .as_str()
            .map(str::to_owned)
            .or(number)
            .unwrap_or_else(bytes)
    }
}

/// Returns the call's arguments if a guard rule needs them, and an empty list otherwise.
fn looked_at(resources: &Resources, count: usize, encode: &dyn Fn(&mut Encoder<'_>)) -> Arguments {
    if !resources.look_at_arguments() {
        return Arguments::default();
    }
    let mut bytes = Vec::new();
    encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
    read_arguments(count, &mut Decoder::new(&bytes))
}

/// Checks the guard rules, and waits if a rule queues the call.
async fn enter(
    guarded: &mut Guarded<Shared<Arc<Resources>>>,
    mut now_ns: u64,
) -> Result<(), Failure> {
    loop {
        match guarded.ask(now_ns) {
            Ok(None) => return Ok(()),
            // Sleep on a worker, because the caller may have no runtime with timers.
            Ok(Some(wait)) => drop(on_worker(move || tokio::time::sleep(wait)).await),
            Err(refused) => {
                let message = crate::guard::message(&refused);
                return Err(Failure::new(ErrorKind::Rejected, message));
            }
        }
        now_ns = diwan_call::now_ns();
    }
}

/// Returns the time remaining until the deadline of the request being handled.
fn caller_waits() -> Option<Duration> {
    let deadline = Context::current()?.deadline()?;
    Some(deadline.saturating_duration_since(tokio::time::Instant::now()))
}

fn write_typed<A, T, E>(
    method: &ClientMethod<A, T, E>,
    arguments: &A,
    out: &mut Vec<u8>,
    frame: Head,
    head: &RequestHead<'_>,
) -> Result<(), String> {
    let content = match method.codecs.content(frame.codec) {
        None => None,
        Some(content) => Some((content.encode_arguments)(arguments)?),
    };
    let encode = |encoder: &mut Encoder<'_>| {
        if let Some(hessian) = &method.codecs.hessian {
            (hessian.encode_arguments)(arguments, encoder);
        }
    };
    let signatures = method.signatures.iter().map(|signature| &**signature);
    write_request(out, frame, head, signatures, encode, content.as_deref())
        .map_err(|error| error.to_string())
}

fn as_ms(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis())
        .unwrap_or(i32::MAX)
        .max(1)
}

/// Returns the header entries propagated from the current request, followed by the call's own
/// baggage.
fn carried(options: &CallOptions) -> Entries {
    let mut entries = Entries::new();
    if let Some(context) = Context::current() {
        entries.extend(
            context
                .carried()
                .map(|(key, value)| (key.to_owned(), value.to_owned())),
        );
    }
    entries.extend(
        options
            .baggage
            .iter()
            .map(|(key, value)| (format!("{REQUEST_BAGGAGE}.{key}"), value.clone())),
    );
    entries
}
