//! The path of an outgoing call: filters, provider selection, sending, fault tolerance and retries.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use diwan_core_call::Record;
use diwan_core_metrics::Side;
use diwan_wire_hessian::{Decoder, Dialect, Encode, Encoder, Throwable, Value};
use diwan_wire_sofarpc::names::{REQUEST_BAGGAGE, codec as code};

use super::block_on::run_on_worker;
use super::bolt::{BoltAttempt, record_connection};
use super::channel::{EncodeContent, EncodeHessian};
use super::consumer::{CallOptions, Cluster, ConsumerOptions, TIMEOUT_DEFAULT, TIMEOUT_UNSET};
use super::endpoint::{Endpoint, Transport};
use super::response::{Failure, MethodReply, decode_bolt_response};
use super::select::ProviderSelector;
use super::{
    Call, CallInfo, ClientMethod, Decoders, Discovery, OVERRIDE_PREFIX, Provider, Request,
    ResponseBody, RoutedCall,
};
use crate::attachments;
use crate::binding::ServiceKey;
use crate::codec::{Codecs, Shape};
use crate::guard::{Arguments, GuardedCall, MethodResources, SharedResources, read_arguments};
use crate::phase_timings::PhaseTimings;
use crate::trace::ClientSpan;
use crate::{Context, ErrorKind, RpcError, SetupError};

/// Maximum number of free retries on one provider. A provider can count as available although it
/// accepts no request.
const UNSENT_RETRIES_MAX: usize = 3;

/// Shared state of a consumer.
pub(super) struct ConsumerState {
    pub(super) service: String,
    pub(super) options: ConsumerOptions,
    pub(super) selection: ProviderSelector,
}

/// A type-erased outgoing call.
pub(super) struct OutgoingCall<'a> {
    pub(super) info: CallInfo<'a>,
    pub(super) call: Call<'a>,
    options: &'a CallOptions,
    /// Key for consistent hashing.
    key: String,
    /// The guard resources that limit this call.
    resources: Arc<MethodResources>,
    arguments: Arguments,
    /// Restricts the call to the providers that can handle it.
    pub(super) can_handle: fn(&Endpoint) -> bool,
}

impl OutgoingCall<'_> {
    /// Records that a request of `bytes` bytes has been encoded.
    pub(super) fn record_request_size(&self, bytes: usize, timings: &mut PhaseTimings) {
        timings.end_phase(|details| &mut details.serialization);
        timings.update_details(|details| details.request_bytes = Some(bytes));
        self.resources.call_meter().sizes(bytes, 0);
    }

    /// Records that a response of `bytes` bytes has arrived.
    fn record_response_size(&self, bytes: usize, timings: &mut PhaseTimings) {
        self.resources.call_meter().sizes(0, bytes);
        timings.update_details(|details| details.response_bytes = Some(bytes));
        timings.restart();
    }
}

/// A call that has passed the filters and the guard rules.
pub(super) struct AdmittedCall {
    started_at: Instant,
    pub(super) timings: PhaseTimings,
    pub(super) entries: Entries,
    traced: Option<ClientSpan>,
    guarded: GuardedCall<SharedResources<Arc<MethodResources>>>,
}

/// The retry state of a call.
pub(super) struct RetryState {
    retries_left: u32,
    busy_is_free: bool,
    tried: Vec<Arc<Endpoint>>,
    last: Option<Failure>,
}

type Entries = Vec<(String, String)>;
type EncodedArguments = Result<Vec<u8>, String>;

impl ConsumerState {
    pub(super) fn new(
        service: String,
        discovery: &dyn Discovery,
        options: ConsumerOptions,
    ) -> Result<Self, SetupError> {
        let selection = ProviderSelector::new(&service, discovery, &options)?;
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
        let (hessian, content) = argument_encoders(&method.codecs, arguments);
        let hessian = hessian.as_ref().map(|encode| encode as &EncodeHessian<'_>);
        let outgoing = self
            .prepare_typed_call(method, hessian, &content, options, false)
            .map_err(failed)?;

        let decoders = Decoders::from_codecs(&method.codecs, self.options.hessian);
        self.call(&outgoing, &decoders)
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
        let (hessian, content) = argument_encoders(&method.codecs, arguments);
        let hessian = hessian.as_ref().map(|encode| encode as &EncodeHessian<'_>);
        let outgoing = self.prepare_typed_call(method, hessian, &content, options, true);
        self.oneway(&outgoing.map_err(failed)?).map_err(failed)
    }

    /// Prepares a call of a typed method.
    pub(super) fn prepare_typed_call<'a, A, T, E>(
        &'a self,
        method: &'a ClientMethod<A, T, E>,
        hessian: Option<&'a EncodeHessian<'a>>,
        content: &'a EncodeContent<'a>,
        options: &'a CallOptions,
        oneway: bool,
    ) -> Result<OutgoingCall<'a>, Failure> {
        let signatures = method.signatures.iter().map(|signature| &**signature);
        let resources = method
            .resources
            .get_or_init(|| self.guard_resources(method.name, signatures));

        let call = Call {
            method: method.name,
            signatures: &method.signatures,
            shape: method.codecs.shape,
            codec: self.select_codec(&method.codecs)?,
            hessian,
            content,
            has_fastjson2: method.codecs.has_fastjson2,
            oneway,
            #[cfg(feature = "rest")]
            http: None,
        };
        Ok(self.prepare_call(call, resources.clone(), options))
    }

    fn prepare_call<'a>(
        &'a self,
        call: Call<'a>,
        resources: Arc<MethodResources>,
        options: &'a CallOptions,
    ) -> OutgoingCall<'a> {
        let for_rules = |encode| arguments_for_rules(&resources, call.signatures.len(), encode);
        OutgoingCall {
            info: CallInfo {
                service: &self.service,
                method: call.method,
                oneway: call.oneway,
            },
            options,
            key: call
                .hessian
                .map(|encode| self.hash_key(encode))
                .unwrap_or_default(),
            arguments: call.hessian.map(for_rules).unwrap_or_default(),
            resources,
            call,
            can_handle: |_| true,
        }
    }

    pub(super) async fn call_generic(
        &self,
        method: &str,
        signatures: &[&str],
        arguments: &[Value<'_>],
        options: &CallOptions,
    ) -> Result<Value<'static>, RpcError<Throwable>> {
        let encode = |encoder: &mut Encoder<'_>| {
            encoder.adapt_time_classes();
            arguments
                .iter()
                .for_each(|argument| argument.encode(encoder))
        };

        let resources = self.guard_resources(method, signatures.iter().copied());
        let signatures: Vec<Cow<'_, str>> = signatures.iter().copied().map(Cow::from).collect();
        let call = Call {
            method,
            signatures: &signatures,
            shape: Shape::default(),
            codec: code::HESSIAN2,
            hessian: Some(&encode),
            content: &|_| None,
            has_fastjson2: false,
            oneway: false,
            #[cfg(feature = "rest")]
            http: None,
        };

        let outgoing = self.prepare_call(call, resources, options);
        let reply = self
            .call(&outgoing, &Decoders::generic(self.options.hessian))
            .await;
        reply
            .map_err(|failure| failure.into_error(&self.service, method))?
            .into_result()
    }

    #[cfg(feature = "rest")]
    pub(super) async fn call_route(
        &self,
        http: crate::HttpCall<'_>,
        options: &CallOptions,
    ) -> Result<serde_json::Value, RpcError> {
        let signatures = std::iter::repeat_n("java.lang.Object", http.arguments.len());
        let resources = self.guard_resources(http.route, signatures);

        let call = Call {
            method: http.route,
            signatures: &[],
            shape: Shape::default(),
            codec: code::JSON,
            hessian: None,
            content: &|_| None,
            has_fastjson2: false,
            oneway: false,
            http: Some(http),
        };

        let mut outgoing = self.prepare_call(call, resources, options);
        outgoing.can_handle = |endpoint| endpoint.provider.binding() == crate::Binding::Rest;

        let reply = self.call(&outgoing, &Decoders::plain_json()).await;
        reply
            .map_err(|failure| failure.into_error(&self.service, http.route))?
            .into_result()
    }

    /// Executes a call: runs the filters and guard rules, makes the attempts, and records the span.
    async fn call<T, E>(
        &self,
        call: &OutgoingCall<'_>,
        decoders: &Decoders<T, E>,
    ) -> Result<MethodReply<T, E>, Failure> {
        let mut admitted = self.admit(call).await?;
        let AdmittedCall {
            entries, timings, ..
        } = &mut admitted;

        let outcome = async {
            let mut attempts = self.start_attempts().await?;
            loop {
                let endpoint = self.next_provider(call, entries, &mut attempts, timings)?;
                let outcome = self
                    .attempt(&endpoint, call, entries, decoders, timings)
                    .await;
                if let Some(result) = self.settle_attempt(call, &mut attempts, endpoint, outcome) {
                    return result;
                }
            }
        };
        let outcome = outcome.await;

        let has_thrown =
            matches!(&outcome, Ok((_, reply)) if !matches!(reply, MethodReply::Value(_)));
        let (addr, failure) = match &outcome {
            Ok((addr, _)) => (Some(*addr), None),
            Err(failure) => (failure.addr, Some(failure.kind)),
        };
        self.report_completion(&call.info, admitted, addr, has_thrown, failure);
        outcome.map(|(_, reply)| reply)
    }

    /// Runs the filters and the guard rules, and starts the span.
    pub(super) async fn admit(&self, call: &OutgoingCall<'_>) -> Result<AdmittedCall, Failure> {
        let started_at = Instant::now();
        let mut timings = PhaseTimings::begin(|| "sync".into());
        let mut entries = self.run_filters(call)?;
        timings.end_phase(|details| &mut details.filters);

        let began_ns = diwan_core_call::instant_to_ns(started_at);
        let traced = ClientSpan::begin(&mut entries, began_ns);
        let resources = SharedResources(call.resources.clone());
        let mut guarded = GuardedCall::new(resources, false, None, began_ns)
            .with_arguments(call.arguments.clone());
        if let Err(refused) = pass_guard_rules(&mut guarded, began_ns).await {
            if let Some(traced) = traced {
                traced.end_blocked(&guarded);
            }
            return Err(refused);
        }

        Ok(AdmittedCall {
            started_at,
            timings,
            entries,
            traced,
            guarded,
        })
    }

    /// Reports the end of a call to the guard rules, the tracer and the filters.
    pub(super) fn report_completion(
        &self,
        info: &CallInfo<'_>,
        mut call: AdmittedCall,
        addr: Option<SocketAddr>,
        has_thrown: bool,
        failure: Option<ErrorKind>,
    ) {
        call.guarded.has_failed = has_thrown || failure.is_some();
        match call.traced {
            Some(traced) => traced.end(call.guarded, has_thrown, failure, addr, call.timings),
            None => drop(call.guarded),
        }

        for filter in self.options.filters.iter().rev() {
            filter.after(info, addr, failure, call.started_at.elapsed());
        }
    }

    fn guard_resources<'s>(
        &self,
        method: &str,
        signatures: impl Iterator<Item = &'s str>,
    ) -> Arc<MethodResources> {
        Arc::new(MethodResources::new(
            Side::Consumer,
            &self.service,
            method,
            signatures,
            self.options.target_app.as_deref().unwrap_or_default(),
        ))
    }

    /// Runs the client filters and returns the header entries for the request.
    fn run_filters(&self, call: &OutgoingCall<'_>) -> Result<Entries, Failure> {
        let mut entries = propagated_entries(call.options);
        for filter in &self.options.filters {
            let passed = filter.before(&call.info, &mut entries);
            passed.map_err(|reason| Failure::new(ErrorKind::Rejected, reason))?;
        }
        Ok(entries)
    }

    /// Waits for the first provider list, and returns the retry state of a new call.
    pub(super) async fn start_attempts(&self) -> Result<RetryState, Failure> {
        if let Some(limit) = self.selection.pending_first_list_timeout() {
            let remaining = time_until_caller_deadline().unwrap_or(limit);
            self.selection
                .wait_for_first_list(limit.min(remaining))
                .await?;
        }
        let failover = self.options.cluster == Cluster::Failover;
        Ok(RetryState {
            retries_left: if failover { self.options.retries } else { 0 },
            busy_is_free: failover,
            tried: Vec::new(),
            last: None,
        })
    }

    /// Selects the provider of the next attempt.
    pub(super) fn next_provider(
        &self,
        call: &OutgoingCall<'_>,
        entries: &Entries,
        attempts: &mut RetryState,
        timings: &mut PhaseTimings,
    ) -> Result<Arc<Endpoint>, Failure> {
        let selected = self.select_provider(call, entries, &attempts.tried, timings);
        // If no provider is left, the previous attempt's error is more informative.
        selected.map_err(|failure| attempts.last.take().unwrap_or(failure))
    }

    /// Records the outcome of an attempt. Returns the result of the call, or `None` if the retry
    /// policy allows another attempt.
    pub(super) fn settle_attempt<R>(
        &self,
        call: &OutgoingCall<'_>,
        attempts: &mut RetryState,
        endpoint: Arc<Endpoint>,
        outcome: Result<R, Failure>,
    ) -> Option<Result<(SocketAddr, R), Failure>> {
        let addr = endpoint.provider.addr;
        let kind = outcome.as_ref().err().map(|failure| failure.kind);
        self.selection
            .record_outcome(&self.options, &endpoint, kind);

        let failure = match outcome {
            Ok(reply) => return Some(Ok((addr, reply))),
            Err(failure) => failure.with_addr(addr),
        };

        // A request that was never sent does not count as a retry. Neither does the first busy
        // response, which every stopping server sends. Further free retries would add load to
        // overloaded servers.
        let is_free_retry = match failure.kind {
            ErrorKind::NoProvider => {
                let tries = attempts
                    .tried
                    .iter()
                    .filter(|tried| Arc::ptr_eq(tried, &endpoint));
                self.options.cluster == Cluster::Failover && tries.count() < UNSENT_RETRIES_MAX
            }
            ErrorKind::Busy => {
                endpoint.on_busy();
                std::mem::take(&mut attempts.busy_is_free)
                    && self.selection.has_other_provider(&self.options, &endpoint)
            }
            _ => false,
        };

        if !is_free_retry {
            let repeatable = matches!(failure.kind, ErrorKind::Busy | ErrorKind::Timeout);
            if !repeatable || attempts.retries_left == 0 {
                return Some(Err(failure));
            }
            attempts.retries_left -= 1;
        }

        let service = &self.service;
        let method = call.info.method;
        let reason = &failure.message;
        tracing::debug!(service, method, %addr, reason, "retrying the call");
        attempts.tried.push(endpoint);
        attempts.last = Some(failure);
        None
    }

    /// Sends the call to one endpoint and decodes the response. Also records the sizes, the timings
    /// and the response baggage.
    async fn attempt<T, E>(
        &self,
        endpoint: &Endpoint,
        call: &OutgoingCall<'_>,
        entries: &Entries,
        decoders: &Decoders<T, E>,
        timings: &mut PhaseTimings,
    ) -> Result<MethodReply<T, E>, Failure> {
        let timeout = self.attempt_timeout(call, endpoint)?;
        let baggage = call.options.response_baggage.as_ref();

        let reply = match &endpoint.client {
            Transport::Bolt(client) => {
                let peer = client.peer();
                record_connection(peer, timings);
                let attempt = BoltAttempt::new(self, call, entries, timeout);
                let frame = peer
                    .call(timeout, |out, id| attempt.write(out, id, timings))
                    .await?;

                call.record_response_size(frame.bytes(), timings);
                if let Some(baggage) = baggage {
                    baggage.fill_from_bolt_header(frame.frame().header);
                }
                decode_bolt_response(&frame, decoders)
            }
            Transport::Other(channel) => {
                let (bytes, response) = channel.call(&self.build_request(
                    call,
                    entries,
                    &endpoint.provider,
                    timeout,
                ))?;
                call.record_request_size(bytes, timings);

                let response = response.await?;
                let bytes = match &response.body {
                    ResponseBody::Value(_, bytes)
                    | ResponseBody::Exception(_, bytes)
                    | ResponseBody::Content(_, bytes) => bytes.len(),
                    ResponseBody::Thrown(_) => 0,
                };
                call.record_response_size(bytes, timings);
                if let Some(baggage) = baggage {
                    baggage.fill_from_attachments(&response.entries);
                }
                decoders.decode_body(response.body)
            }
        };

        timings.end_phase(|details| &mut details.deserialization);
        reply
    }

    pub(super) fn build_request<'a>(
        &'a self,
        call: &'a OutgoingCall<'a>,
        entries: &'a Entries,
        provider: &'a Provider,
        timeout: Duration,
    ) -> Request<'a> {
        Request {
            service: ServiceKey::parse(&self.service),
            call: &call.call,
            entries: attachments::Entries(entries),
            timeout,
            provider,
        }
    }

    fn oneway(&self, call: &OutgoingCall<'_>) -> Result<(), Failure> {
        if self.selection.pending_first_list_timeout().is_some() {
            let reason =
                "the provider list has not arrived yet, and a oneway call does not wait for it";
            return Err(Failure::new(ErrorKind::NoList, reason));
        }

        let began_ns = diwan_core_call::now_ns();
        let mut timings = PhaseTimings::begin(|| "oneway".into());
        let mut entries = self.run_filters(call)?;
        timings.end_phase(|details| &mut details.filters);

        let traced = ClientSpan::begin(&mut entries, began_ns);
        let sent = self.send_oneway(call, &entries, &mut timings);
        let (addr, failure) = match &sent {
            Ok(addr) => (Some(*addr), None),
            Err(failure) => (failure.addr, Some(failure.kind)),
        };

        let record = Record::until_now(began_ns, failure.is_some());
        call.resources.call_meter().record(&record);
        if let Some(traced) = traced {
            traced.end_oneway(&call.resources, record, failure, addr, timings);
        }
        sent.map(drop)
    }

    /// Sends a oneway request and returns the provider's address.
    fn send_oneway(
        &self,
        call: &OutgoingCall<'_>,
        entries: &Entries,
        timings: &mut PhaseTimings,
    ) -> Result<SocketAddr, Failure> {
        let endpoint = self.select_provider(call, entries, &[], timings)?;
        let timeout = self.attempt_timeout(call, &endpoint)?;

        let sent = match &endpoint.client {
            Transport::Bolt(client) => {
                let peer = client.peer();
                record_connection(peer, timings);
                let attempt = BoltAttempt::new(self, call, entries, timeout);
                peer.oneway(|out, id| attempt.write(out, id, timings))
                    .map_err(Failure::from)
            }
            Transport::Other(channel) => {
                let queued =
                    channel.call(&self.build_request(call, entries, &endpoint.provider, timeout));
                queued.map(|(bytes, _response)| call.record_request_size(bytes, timings))
            }
        };

        let addr = endpoint.provider.addr;
        sent.map(|()| addr)
            .map_err(|failure| failure.with_addr(addr))
    }

    fn select_provider(
        &self,
        call: &OutgoingCall<'_>,
        entries: &Entries,
        tried: &[Arc<Endpoint>],
        timings: &mut PhaseTimings,
    ) -> Result<Arc<Endpoint>, Failure> {
        timings.restart();
        let is_wanted = |endpoint: &Endpoint| {
            let target = call.options.target;
            target.is_none_or(|target| target == endpoint.provider.addr)
                && (call.can_handle)(endpoint)
        };

        let routed = RoutedCall {
            method: call.info.method,
            entries: attachments::Entries(entries),
            arguments: call.call.hessian,
        };

        // A call that names its provider bypasses the registry's rules.
        let described = (&call.info, call.options.target.is_none().then_some(&routed));
        let selected =
            self.selection
                .select(&self.options, described, &is_wanted, &call.key, tried);
        timings.end_phase(|details| &mut details.selection);

        let route = if self.selection.is_discovered() {
            "REGISTRY"
        } else {
            "DIRECT"
        };
        if selected.is_ok() {
            timings.update_details(|details| details.route = route);
        }
        selected
    }

    /// Returns the timeout of one attempt, capped by the deadline of the request being handled.
    ///
    /// The order of precedence is call, Dubbo's override rule, consumer, provider, default
    /// (sofastack/sofa-rpc:core/api/src/main/java/com/alipay/sofa/rpc/client/AbstractCluster.java,
    /// `resolveTimeout`).
    fn attempt_timeout(
        &self,
        call: &OutgoingCall<'_>,
        endpoint: &Endpoint,
    ) -> Result<Duration, Failure> {
        let timeout_with_prefix = |prefix: &str| {
            let provider = endpoint
                .has_special_timeouts
                .then_some(&endpoint.provider)?;
            provider.method_timeout(prefix, call.info.method)
        };

        let consumer_timeout =
            Some(self.options.timeout).filter(|timeout| *timeout != TIMEOUT_UNSET);
        let timeout = call
            .options
            .timeout
            .or_else(|| timeout_with_prefix(OVERRIDE_PREFIX))
            .or(consumer_timeout);
        let timeout = timeout
            .or_else(|| timeout_with_prefix(""))
            .or_else(|| endpoint.provider.timeout());
        let timeout = timeout.unwrap_or(TIMEOUT_DEFAULT);

        let Some(remaining) = time_until_caller_deadline() else {
            return Ok(timeout);
        };
        if remaining.is_zero() {
            return Err(Failure::new(
                ErrorKind::Timeout,
                "the deadline of the request being handled has expired",
            ));
        }
        Ok(timeout.min(remaining))
    }

    fn select_codec<A, T, E>(&self, codecs: &Codecs<A, T, E>) -> Result<u8, Failure> {
        let codec = self.options.codec.unwrap_or(codecs.first);
        let is_hessian = codec == code::HESSIAN2 && codecs.hessian.is_some();
        if is_hessian || codecs.content_codec(codec).is_some() {
            return Ok(codec);
        }
        Err(Failure::new(
            ErrorKind::Codec,
            format!("this service does not support codec {codec}"),
        ))
    }

    /// Returns the consistent hashing key. For a string or integer, this is Java's `toString` of
    /// the first argument. Otherwise it is the argument's bytes in hex.
    fn hash_key(&self, encode: &dyn Fn(&mut Encoder<'_>)) -> String {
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
fn arguments_for_rules(
    resources: &MethodResources,
    count: usize,
    encode: &EncodeHessian<'_>,
) -> Arguments {
    if !resources.need_arguments() {
        return Arguments::default();
    }
    let mut bytes = Vec::new();
    encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
    read_arguments(count, &mut Decoder::new(&bytes))
}

/// Checks the guard rules, and waits if a rule queues the call.
async fn pass_guard_rules(
    guarded: &mut GuardedCall<SharedResources<Arc<MethodResources>>>,
    mut now_ns: u64,
) -> Result<(), Failure> {
    loop {
        match guarded.check_rules(now_ns) {
            Ok(None) => return Ok(()),
            // Sleep on a worker, because the caller may have no runtime with timers.
            Ok(Some(wait)) => drop(run_on_worker(move || tokio::time::sleep(wait)).await),
            Err(refused) => {
                let message = crate::guard::blocked_message(&refused);
                return Err(Failure::new(ErrorKind::Rejected, message));
            }
        }
        now_ns = diwan_core_call::now_ns();
    }
}

/// Returns the time remaining until the deadline of the request being handled.
pub(super) fn time_until_caller_deadline() -> Option<Duration> {
    let deadline = Context::current()?.deadline()?;
    Some(deadline.saturating_duration_since(tokio::time::Instant::now()))
}

/// Returns the functions that encode the arguments of a typed call.
fn argument_encoders<'a, A: Sync, T, E>(
    codecs: &'a Codecs<A, T, E>,
    arguments: &'a A,
) -> (
    Option<impl Fn(&mut Encoder<'_>) + Sync + 'a>,
    impl Fn(u8) -> Option<EncodedArguments> + Sync + 'a,
) {
    let hessian = codecs.hessian.as_ref().map(|hessian| {
        move |encoder: &mut Encoder<'_>| (hessian.encode_arguments)(arguments, encoder)
    });
    (hessian, move |codec| {
        Some((codecs.content_codec(codec)?.encode_arguments)(arguments))
    })
}

/// Returns the header entries propagated from the current request, followed by the call's own
/// baggage.
fn propagated_entries(options: &CallOptions) -> Entries {
    let mut entries = Entries::new();
    if let Some(context) = Context::current() {
        entries.extend(
            context
                .propagated_entries()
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
