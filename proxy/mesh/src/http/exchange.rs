use std::borrow::Cow;
use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_net::Connection;
use diwan_random::random;
use hyper::body::{Body as _, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{Request, Response, Uri, Version};
use tokio::time::{Instant, timeout_at};

use super::body::ProxyBody;
use super::pool::{Pool, Unanswered};
use super::request::HttpRequest;
use super::response::{self, ProxyResponse};
use crate::calls;
use crate::cluster::{Choice, Cluster, Host, Resource, tick};
use crate::config::Listener;
use crate::failure::{Cause, Failure};
use crate::filter::{Progress, Verdict};
use crate::metrics::{Downstream as Counter, Upstream as UpstreamCounter};
use crate::request::Request as _;
use crate::route::{Action, Forward, HeaderOptions, RetryPolicy};
use crate::span;
use crate::worker::{Worker, random_percent};

/// Maximum size of a body that is buffered for mirroring or retries, in bytes.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// One HTTP request and its response.
pub(super) struct Exchange {
    worker: Rc<Worker>,
    listener: Arc<Listener>,
    connection: Rc<Connection>,
    began: Instant,
    /// The selected cluster, even if the proxy generates the response itself.
    cluster: OnceCell<Arc<Cluster>>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.listener
            .sheet
            .sub(self.worker.index, Counter::RequestActive);
        self.connection.request_ends();
    }
}

impl Exchange {
    pub(super) fn begin(
        worker: &Rc<Worker>,
        listener: &Arc<Listener>,
        connection: &Rc<Connection>,
    ) -> Self {
        connection.request_begins();
        listener.sheet.add(worker.index, Counter::RequestTotal, 1);
        listener.sheet.add(worker.index, Counter::RequestActive, 1);
        Self {
            worker: worker.clone(),
            listener: listener.clone(),
            connection: connection.clone(),
            began: Instant::now(),
            cluster: OnceCell::new(),
        }
    }

    pub(super) async fn run(self, request: Request<Incoming>) -> ProxyResponse {
        let (parts, body) = request.into_parts();
        let view = HttpRequest {
            parts: &parts,
            peer: self.connection.remote(),
            moment: self.began,
            body_bytes: body.size_hint().lower(),
        };
        let protocol = if parts.version == Version::HTTP_2 {
            "Http2"
        } else {
            "Http1"
        };
        let log = self.listener.log_entry(protocol, &view);
        let span = span::of(&view);
        let outcome = self
            .answer(&parts, ProxyBody::from_caller(body, &self.connection))
            .await;
        let (failed, mut own_failure) = (outcome.is_err(), None);
        let (worker, sheet) = (self.worker.index, &self.listener.sheet);
        let answer = outcome.unwrap_or_else(|failure| {
            sheet.add(worker, Counter::RequestFailed, 1);
            tracing::debug!(peer = %self.connection.remote(), text = %failure.text, "request failed");
            response::failure(own_failure.insert(failure), &parts)
        });
        sheet.add(worker, Counter::code(answer.status().as_u16()), 1);
        let took = self.began.elapsed();
        let outcome = calls::outcome(own_failure.as_ref(), answer.status().is_server_error());
        let record = calls::record(self.began, took, outcome);
        sheet.took(worker, took);
        if let Some(cluster) = self.cluster.get() {
            calls::ended(&cluster.name, &record);
        }
        if let Some(context) = span {
            // Source: open-telemetry/semantic-conventions:docs/http/http-spans.md
            context.set("url.path", parts.uri.path().to_owned());
            context.set(
                "http.response.status_code",
                u32::from(answer.status().as_u16()),
            );
            let cluster = self.cluster.get().map_or("", |cluster| &cluster.name);
            span::ended(
                context,
                [cluster, parts.method.as_str()],
                record,
                own_failure.as_ref(),
            );
        }
        if let Some(mut log) = log {
            if let Some(AnsweredBy(host, cluster)) = answer.extensions().get() {
                log.host = Some(host.address.clone());
                log.cluster = Some(cluster.name.clone());
            }
            log.bytes_sent = answer.body().size_hint().lower();
            log.write(answer.status().as_u16(), failed, took);
        }
        answer.map(|body| body.answering(self))
    }

    async fn answer(&self, parts: &Parts, mut body: ProxyBody) -> Result<ProxyResponse, Failure> {
        let snapshot = self.worker.snapshot();
        let listener = snapshot
            .listeners
            .get(&self.listener.name)
            .unwrap_or(&self.listener);
        let router = listener.router(&snapshot).map(|router| &**router);
        let (mut body_bytes, mut moment) = (body.size_hint().lower(), self.began);
        let bytes_max = listener
            .filters
            .iter()
            .filter_map(|(_, filter)| filter.body_bytes_max());
        if let Some(bytes_max) = bytes_max.max()
            && body.size_hint().exact().is_none()
        {
            // The body length is unknown, so buffer as much as the filters need.
            let bytes_max = usize::try_from(bytes_max).unwrap_or(KEPT_BYTES_MAX);
            body.gather(bytes_max).await.map_err(broken_off)?;
            (body_bytes, moment) = (body.gathered() as u64, Instant::now());
        }
        let mut request = HttpRequest {
            parts,
            peer: self.connection.remote(),
            moment,
            body_bytes,
        };
        let mut progress = Progress::default();
        let mut verdict = progress.advance(&listener.filters, router, &request);
        loop {
            match verdict {
                Verdict::Continue => break,
                Verdict::Refuse(failure) => return Err(failure),
                Verdict::Wait(waiting) => match waiting.await {
                    Verdict::Continue => {
                        request.moment = Instant::now();
                        verdict = progress.advance(&listener.filters, router, &request);
                    }
                    other => verdict = other,
                },
            }
        }
        let Some(route) = &progress.route else {
            let text = format!("{}: no route", request.target());
            return Err(Failure::new(Cause::NoRoute, text));
        };
        match &route.action {
            Action::Direct { status, body } => Ok(response::direct(*status, body.clone())),
            Action::Redirect(rule) => Ok(response::redirect(rule, &request)),
            Action::Forward(forward) => {
                let copies = listener.copies();
                self.forward(&request, body, forward, copies).await
            }
        }
    }

    async fn forward(
        &self,
        request: &HttpRequest<'_>,
        mut body: ProxyBody,
        forward: &Forward,
        copies: u32,
    ) -> Result<ProxyResponse, Failure> {
        let target = forward.targets.pick(|| random() as u32);
        let Some(cluster) = &target.cluster else {
            let text = format!("{}: unknown cluster {}", request.target(), target.name);
            return Err(Failure::new(Cause::NoRoute, text));
        };
        let service = request.header("service");
        let cluster = cluster.for_service(service.as_deref().unwrap_or_default());
        let Some(cluster) = cluster else {
            let text = format!(
                "{}: the limit of registry services per cluster has been reached",
                request.target()
            );
            return Err(Failure::new(Cause::NoRoute, text));
        };
        self.cluster.get_or_init(|| Arc::clone(&cluster));
        cluster.known(forward.timeout).await;
        let cluster = &*cluster;
        let _place = cluster.take(Resource::Requests).ok_or_else(|| {
            cluster.sheet.add(
                self.worker.index,
                UpstreamCounter::RequestPendingOverflow,
                1,
            );
            let text = format!(
                "{}: cluster {} has reached its limit of concurrent requests",
                request.target(),
                cluster.name
            );
            Failure::new(Cause::Overflow, text)
        })?;
        let mirror = forward.mirror.as_ref().filter(|_| copies > 0);
        let mirror = mirror.filter(|mirror| random_percent() < mirror.percent);
        if (mirror.is_some() || forward.retry.is_some()) && !body.is_end_stream() {
            body.gather(KEPT_BYTES_MAX).await.map_err(broken_off)?;
        }
        let headers = forwarded_headers(request.parts, &forward.request_headers);
        if let Some(mirror) = mirror
            && let Some(cluster) = &mirror.target.cluster
        {
            for _ in 0..copies {
                if let Some(copy) = body.copy() {
                    let attempt = Attempt {
                        worker: self.worker.clone(),
                        cluster: cluster.clone(),
                        group: mirror.target.group,
                        hash: None,
                        tried: Vec::new(),
                        deadline: self.began + forward.timeout,
                    };
                    let copy = build(request.parts, &headers, forward, copy);
                    tokio::task::spawn_local(attempt.copy(copy));
                }
            }
        }
        let milliseconds = |name: &str| {
            let value = request.parts.headers.get(name)?.to_str().ok()?;
            value
                .parse()
                .ok()
                .filter(|&ms| ms > 0)
                .map(Duration::from_millis)
        };
        let timeout = milliseconds("x-mosn-global-timeout").unwrap_or(forward.timeout);
        let mut policy = forward.retry.clone();
        if let (Some(policy), Some(timeout)) = (&mut policy, milliseconds("x-mosn-try-timeout")) {
            policy.timeout = Some(timeout);
        }
        let attempt = Attempt {
            worker: self.worker.clone(),
            cluster: cluster.clone(),
            group: target.group,
            hash: forward.hash.as_ref().and_then(|key| key.hash(request)),
            tried: Vec::new(),
            deadline: self.began + timeout,
        };
        let next = build(request.parts, &headers, forward, body);
        let mut answer =
            attempt
                .run(next, forward, policy.as_ref())
                .await
                .map_err(|mut failure| {
                    failure.text = Cow::Owned(format!(
                        "{}: cluster {}: {}",
                        request.target(),
                        cluster.name,
                        failure.text
                    ));
                    failure
                })?;
        remove_connection_headers(answer.headers_mut());
        apply(&forward.response_headers, answer.headers_mut());
        *answer.version_mut() = request.parts.version;
        Ok(answer)
    }
}

fn broken_off(error: hyper::Error) -> Failure {
    Failure::new(
        Cause::Codec,
        format!("the caller aborted the request body: {error}"),
    )
}

/// The host and cluster that produced a response.
#[derive(Clone)]
struct AnsweredBy(Arc<Host>, Arc<Cluster>);

/// State of the attempts to send a request to the hosts of a cluster.
struct Attempt {
    worker: Rc<Worker>,
    cluster: Arc<Cluster>,
    group: usize,
    hash: Option<u64>,
    tried: Vec<usize>,
    deadline: Instant,
}

impl Attempt {
    fn next_host(&mut self) -> Option<Arc<Host>> {
        let choice = Choice {
            tick: tick(std::time::Instant::now()),
            random: random(),
            hash: self.hash,
            tried: &self.tried,
        };
        let members = self.cluster.members();
        let host = members.choose(&self.cluster, self.group, &choice)?.clone();
        self.tried.push(host.id);
        Some(host)
    }

    async fn copy(mut self, request: Request<ProxyBody>) {
        if let Some(host) = self.next_host() {
            let sending = Pool::send(&self.worker, &self.cluster, &host, request);
            // The response to a mirrored request is discarded.
            if let Ok(Ok(answer)) = timeout_at(self.deadline, sending).await {
                let mut body = answer.into_body();
                let _ = timeout_at(self.deadline, body.gather(KEPT_BYTES_MAX)).await;
            }
        }
    }

    async fn run(
        mut self,
        mut request: Request<ProxyBody>,
        forward: &Forward,
        policy: Option<&RetryPolicy>,
    ) -> Result<Response<ProxyBody>, Failure> {
        let mut attempts_left = policy.map_or(0, |policy| policy.count);
        let mut problem = "no host is healthy".to_owned();
        let (mut retrying, mut may_be_done) = (None, false);
        loop {
            let Some(host) = self.next_host() else {
                let cause = if may_be_done {
                    Cause::Lost
                } else {
                    Cause::NoHost
                };
                return Err(Failure::new(cause, problem));
            };
            if forward.rewrite.auto_host
                && let Some(name) = &host.hostname
            {
                set_host(&mut request, name);
            }
            let kept = if attempts_left > 0 {
                copy_of(&request)
            } else {
                None
            };
            let (worker, sheet) = (self.worker.index, &host.sheet);
            let began = Instant::now();
            sheet.add(worker, UpstreamCounter::RequestTotal, 1);
            sheet.add(worker, UpstreamCounter::RequestActive, 1);
            host.began();
            let until = policy
                .and_then(|policy| policy.timeout)
                .map(|timeout| began + timeout);
            let until = until.map_or(self.deadline, |until| until.min(self.deadline));
            let sending = Pool::send(&self.worker, &self.cluster, &host, request);
            let outcome = timeout_at(until, sending).await;
            sheet.sub(worker, UpstreamCounter::RequestActive);
            sheet.took(worker, began.elapsed());
            host.ended(began.elapsed());
            let failure = match outcome {
                Ok(Ok(mut answer)) => {
                    let by = AnsweredBy(host.clone(), self.cluster.clone());
                    answer.extensions_mut().insert(by);
                    let code = answer.status().as_u16();
                    let is_bad = policy.is_some_and(|policy| policy.is_failure(code));
                    if !is_bad || kept.is_none() {
                        sheet.add(worker, UpstreamCounter::ResponseSuccess, 1);
                        return Ok(answer);
                    }
                    sheet.add(worker, UpstreamCounter::ResponseFailed, 1);
                    Failure::new(
                        Cause::Status(code),
                        format!("host {}: status {code}", host.address),
                    )
                }
                Ok(Err(Unanswered::NotSent(back, why))) => {
                    // The request was never sent, so another host can safely receive it.
                    (request, problem) = (*back, why);
                    continue;
                }
                Ok(Err(Unanswered::Full(of_what))) => {
                    sheet.add(worker, UpstreamCounter::RequestPendingOverflow, 1);
                    let text = format!("the limit of {of_what} has been reached");
                    return Err(Failure::new(Cause::Overflow, text));
                }
                Ok(Err(Unanswered::Lost(why))) => {
                    sheet.add(worker, UpstreamCounter::RequestRemoteReset, 1);
                    Failure::new(Cause::Lost, why)
                }
                Err(_) => {
                    sheet.add(worker, UpstreamCounter::RequestTimeout, 1);
                    let text = format!(
                        "host {}: no response within {:?}",
                        host.address,
                        until - began
                    );
                    Failure::new(Cause::Timeout, text)
                }
            };
            let in_time = Instant::now() < self.deadline;
            let Some(kept) = kept.filter(|_| in_time) else {
                return Err(failure);
            };
            // A request holds at most one retry permit.
            drop(retrying.take());
            retrying = self.cluster.take(Resource::Retries);
            if retrying.is_none() {
                self.cluster
                    .sheet
                    .add(worker, UpstreamCounter::RequestRetryOverflow, 1);
                return Err(failure);
            }
            may_be_done = true;
            self.cluster
                .sheet
                .add(worker, UpstreamCounter::RequestRetry, 1);
            attempts_left -= 1;
            (request, problem) = (kept, failure.text.into_owned());
            // Once all hosts have been tried, allow them again.
            if self.tried.len() >= self.cluster.members().hosts.len() {
                self.tried.clear();
            }
        }
    }
}

fn copy_of(request: &Request<ProxyBody>) -> Option<Request<ProxyBody>> {
    let mut copy = Request::new(request.body().copy()?);
    copy.method_mut().clone_from(request.method());
    copy.uri_mut().clone_from(request.uri());
    *copy.version_mut() = request.version();
    copy.headers_mut().clone_from(request.headers());
    Some(copy)
}

/// Builds the upstream request with the same method and version, applying path and host rewrites.
fn build(
    parts: &Parts,
    headers: &HeaderMap,
    forward: &Forward,
    body: ProxyBody,
) -> Request<ProxyBody> {
    let rewrite = &forward.rewrite;
    let mut request = Request::new(body);
    request.method_mut().clone_from(&parts.method);
    *request.version_mut() = parts.version;
    request.headers_mut().clone_from(headers);
    let mut target = parts.uri.path_and_query().cloned();
    if let Some(path) = rewrite.path(parts.uri.path()) {
        let query = parts
            .uri
            .query()
            .map(|query| format!("?{query}"))
            .unwrap_or_default();
        target = PathAndQuery::try_from(format!("{path}{query}"))
            .ok()
            .or(target);
    }
    let mut uri = hyper::http::uri::Parts::default();
    uri.path_and_query = Some(target.unwrap_or_else(|| PathAndQuery::from_static("/")));
    if parts.version == Version::HTTP_2 {
        let host = headers
            .get(header::HOST)
            .and_then(|host| host.to_str().ok());
        let authority = parts.uri.authority().cloned();
        let named = authority.or_else(|| host?.parse().ok());
        uri.authority = named.or_else(|| Some(Authority::from_static("localhost")));
        uri.scheme = Some(Scheme::HTTP);
        request.headers_mut().remove(header::HOST);
    }
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    let by_header = rewrite
        .auto_host_header
        .as_ref()
        .and_then(|name| parts.headers.get(name));
    let host = by_header
        .and_then(|value| value.to_str().ok())
        .or(rewrite.host.as_deref());
    if let Some(host) = host {
        set_host(&mut request, host);
    }
    request
}

fn set_host(request: &mut Request<ProxyBody>, name: &str) {
    if request.version() != Version::HTTP_2 {
        if let Ok(value) = HeaderValue::from_str(name) {
            request.headers_mut().insert(header::HOST, value);
        }
        return;
    }
    let mut uri = std::mem::take(request.uri_mut()).into_parts();
    if let Ok(authority) = name.parse() {
        uri.authority = Some(authority);
    }
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
}

fn forwarded_headers(parts: &Parts, options: &HeaderOptions) -> HeaderMap {
    let mut headers = parts.headers.clone();
    // gRPC servers require `TE: trailers`.
    let trailers = headers.get(header::TE).is_some_and(|te| te == "trailers");
    remove_connection_headers(&mut headers);
    if trailers && parts.version == Version::HTTP_2 {
        headers.insert(header::TE, HeaderValue::from_static("trailers"));
    }
    apply(options, &mut headers);
    headers
}

/// Removes hop-by-hop headers (RFC 9110, 7.6.1).
fn remove_connection_headers(headers: &mut HeaderMap) {
    if let Some(named) = headers.remove(header::CONNECTION)
        && let Ok(named) = named.to_str()
    {
        for name in named.split(',') {
            if let Ok(name) = HeaderName::try_from(name.trim()) {
                headers.remove(name);
            }
        }
    }
    for name in [
        "keep-alive",
        "proxy-connection",
        "te",
        "transfer-encoding",
        "upgrade",
    ] {
        headers.remove(name);
    }
}

fn apply(options: &HeaderOptions, headers: &mut HeaderMap) {
    if options.is_empty() {
        return;
    }
    for name in &options.remove {
        headers.remove(name);
    }
    for (name, value, append) in &options.add {
        let pair = (HeaderName::try_from(name), HeaderValue::try_from(value));
        if let (Ok(name), Ok(value)) = pair {
            if *append {
                headers.append(name, value);
            } else {
                headers.insert(name, value);
            }
        }
    }
}
