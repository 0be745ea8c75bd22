//! Passes a request through its listener's filters to its route, and the response back.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use diwan_core_net::Connection;
use tokio::time::Instant;

use super::ambiguous_path::unambiguous_path;
use super::client_policy::TlsCaller;
use super::forward::{FilterOptions, Forwarding};
use super::record::{RequestRecord, ResponseDelivery};
use super::{Body, RequestHead, Response, grpc, local};
use crate::config::Listener;
use crate::failure::{Cause, Failure};
use crate::filter::{ChainProgress, Extension, Gzip, Verdict};
use crate::lanes::{self, LaneMark};
use crate::metrics::Downstream as Counter;
use crate::request::{HttpParts, Request};
use crate::route::{Action, Route, Router, path};
use crate::wasm::{self, Stream};
use crate::worker::Worker;

/// The state of a caller's connection that its requests share.
pub(super) struct Caller {
    pub(super) worker: Rc<Worker>,
    /// The listener as it was configured when the connection was opened.
    pub(super) listener: Arc<Listener>,
    pub(super) connection: Rc<Connection>,
    pub(super) tls: Option<TlsCaller>,
}

impl Caller {
    pub(super) fn increment_counter(&self, counter: Counter) {
        self.listener.metrics.add(self.worker.index, counter, 1);
    }
}

/// View of an HTTP request for routes and filters.
pub(super) struct HttpRequest<'a> {
    pub(super) head: &'a RequestHead,
    pub(super) parts: HttpParts<'a>,
    /// The normalised path. It is borrowed only if the caller's path is plain.
    path: Cow<'a, str>,
    caller: &'a Caller,
    listener: &'a Listener,
    resumed_at: Instant,
    body_bytes: u64,
}

impl<'a> HttpRequest<'a> {
    fn new(
        caller: &'a Caller,
        listener: &'a Listener,
        head: &'a RequestHead,
        body: &Body,
        resumed_at: Instant,
    ) -> Self {
        let parts = HttpParts {
            method: head.method.as_str(),
            scheme: if caller.tls.is_some() {
                "https"
            } else {
                "http"
            },
            target: &head.target,
        };

        Self {
            head,
            parts,
            path: path::normalize_path(parts.raw_path()),
            caller,
            listener,
            resumed_at,
            body_bytes: body.length().unwrap_or(0),
        }
    }

    pub(super) fn with_path<'p>(&'p self, path: &'p str) -> HttpRequest<'p> {
        HttpRequest {
            path: Cow::Borrowed(path),
            ..*self
        }
    }

    fn has_plain_path(&self) -> bool {
        matches!(self.path, Cow::Borrowed(_))
    }
}

impl Request for HttpRequest<'_> {
    fn http(&self) -> Option<HttpParts<'_>> {
        Some(self.parts)
    }

    fn path(&self) -> Option<&str> {
        Some(&self.path)
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        self.head.headers.text(name)
    }

    fn header_values(&self, name: &str) -> Vec<Cow<'_, str>> {
        self.head
            .headers
            .get_all(name)
            .map(String::from_utf8_lossy)
            .collect()
    }

    fn protocol(&self) -> &str {
        self.head.version.name()
    }

    fn listener(&self) -> &Listener {
        self.listener
    }

    fn peer(&self) -> SocketAddr {
        self.caller.connection.remote()
    }

    fn resumed_at(&self) -> Instant {
        self.resumed_at
    }

    fn body_bytes(&self) -> u64 {
        self.body_bytes
    }

    fn headers(&self) -> Vec<(String, String)> {
        let mut headers = self.head.headers.to_strings();
        headers
            .iter_mut()
            .for_each(|(name, _)| name.make_ascii_lowercase());
        headers
    }
}

/// The filters that also see the response.
#[derive(Default)]
struct ResponseFilters {
    wasm: Vec<Rc<Stream>>,
    gzip: Option<Arc<Gzip>>,
}

/// One request and its response.
pub(super) struct Exchange {
    caller: Rc<Caller>,
    /// The record, until the response has ended.
    record: Option<RequestRecord>,
    filters: ResponseFilters,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.caller.connection.request_ends();
    }
}

impl Exchange {
    pub(super) fn begin(caller: &Rc<Caller>) -> Self {
        caller.connection.request_begins();
        Self {
            caller: caller.clone(),
            record: Some(RequestRecord::begin(caller)),
            filters: ResponseFilters::default(),
        }
    }

    /// Ends an exchange whose request could not be read.
    pub(super) fn reject(mut self, cause: Cause) {
        if let Some(record) = &mut self.record {
            record.failure = Some(Failure::new(
                cause,
                "the request is malformed or was cancelled",
            ));
        }
    }

    /// Runs a request through the filters and its route, and returns the response, which is a local
    /// one after a failure. Its body has to be read through [`deliver`](Self::deliver).
    pub(super) async fn run(&mut self, mut head: RequestHead, mut body: Body) -> Response {
        let caller = &self.caller;
        let record = self
            .record
            .get_or_insert_with(|| RequestRecord::begin(caller));
        let snapshot = caller.worker.snapshot();
        // Each request uses the listener's current configuration, unless a reload has removed it.
        let listener = snapshot
            .listeners
            .get(&caller.listener.name)
            .unwrap_or(&caller.listener);

        if !listener.trusts_lane_header {
            lanes::remove_mark(&mut head.headers);
        }

        let is_grpc = grpc::is_grpc(&head.headers);
        let request = HttpRequest::new(caller, listener, &head, &body, record.started);
        record.record_request(&request, request.parts, head.version.name(), &mut body);

        let mut stage = RequestStage {
            caller,
            listener,
            record,
            filters: &mut self.filters,
            options: FilterOptions::default(),
        };
        let router = listener.router(&snapshot).map(|router| &**router);

        let check_tls = |tls: &TlsCaller| {
            tls.check(
                &snapshot,
                listener,
                &request.authority().unwrap_or_default(),
            )
        };
        let result = if let Some(Err(failure)) = caller.tls.as_ref().map(check_tls) {
            Err(failure)
        } else if listener.filters.is_empty() && request.has_plain_path() {
            // Fast path: without filters and with an unambiguous path, the request is routed
            // directly.
            let route = router.and_then(|router| router.find_route(&request));
            stage
                .apply_route(route.map(|route| &**route), &request, body)
                .await
        } else {
            drop(request);
            Box::pin(stage.filter_and_apply_route(router, &mut head, body)).await
        };

        let failure_response = |failure: Failure, record: &mut RequestRecord| {
            local::failure_response(record.failure.insert(failure), is_grpc)
        };
        let mut response = result.unwrap_or_else(|failure| failure_response(failure, record));

        // WebAssembly filters see the response in the reverse order of the request.
        for stream in self.filters.wasm.iter().rev() {
            let upstream = record.cluster.as_ref().zip(record.attempt.as_ref());
            stream.set_upstream(
                response.status,
                upstream.map(|(cluster, attempt)| (cluster.clone(), attempt.host.clone())),
            );
            if let Err(failure) = Box::pin(wasm::filter_response(stream, &mut response)).await {
                // The host is not to blame for this failure.
                if let Some(attempt) = &mut record.attempt {
                    attempt.finish(response.status);
                }
                response = failure_response(failure, record);
            }
        }

        // Compression comes last, so that the other filters see the plain body.
        if let Some(gzip) = &self.filters.gzip {
            gzip.compress(&head.headers, &mut response);
        }

        record.record_response(&response);
        response
    }

    pub(super) fn deliver(&mut self, body: Body) -> ResponseDelivery<'_> {
        ResponseDelivery::new(body, &mut self.record)
    }
}

/// The part of an exchange before the response.
struct RequestStage<'a> {
    caller: &'a Caller,
    listener: &'a Listener,
    record: &'a mut RequestRecord,
    filters: &'a mut ResponseFilters,
    options: FilterOptions,
}

impl RequestStage<'_> {
    /// Runs the filter chain, which also selects the route, and then applies that route. Each
    /// iteration handles the verdict of one filter.
    async fn filter_and_apply_route(
        &mut self,
        router: Option<&Router>,
        head: &mut RequestHead,
        mut body: Body,
    ) -> Result<Response, Failure> {
        let mut progress = ChainProgress::default();
        let mut resumed_at = self.record.started;
        loop {
            let request = HttpRequest::new(self.caller, self.listener, head, &body, resumed_at);

            // A filter may have changed the path, or a header that selects another route.
            if progress.route.is_none()
                && !request.has_plain_path()
                && let Some(path) = unambiguous_path(&request, router)?
            {
                let path_range = ..request.parts.raw_path().len();
                head.target.replace_range(path_range, &path);
                continue;
            }

            let Some(verdict) = progress.advance(&self.listener.filters, router, &request) else {
                return self
                    .apply_route(progress.route.as_deref(), &request, body)
                    .await;
            };
            match verdict.resolve().await {
                Verdict::Continue | Verdict::Wait(_) => {}
                Verdict::Reject(failure) => return Err(failure),
                Verdict::Edit(options) => options.apply(&mut head.headers),
                Verdict::Extend(Extension::BodyLimit(limit)) => {
                    if let Some(meter) = self.record.meter.as_ref().filter(|_| !head.is_websocket) {
                        meter.limit.set(Some(limit));
                    }
                }
                Verdict::Extend(Extension::Claims(claims, edits)) => {
                    self.options.claims.extend(claims);
                    edits.apply(&mut head.headers);
                }
                Verdict::Extend(Extension::Gzip(gzip)) => self.filters.gzip = Some(gzip),
                Verdict::Extend(Extension::Mirror(mirroring)) => {
                    self.options.mirroring = Some(mirroring)
                }
                Verdict::Extend(Extension::Outliers(rule)) => self.options.outliers = Some(rule),
                Verdict::Extend(Extension::Subset(labels, edits)) => {
                    self.options.labels.extend(labels);
                    edits.apply(&mut head.headers);
                }
                Verdict::Extend(Extension::Transcode(transcoder)) => {
                    self.options.transcoder = Some(transcoder)
                }
                Verdict::Extend(Extension::Wasm(plugin)) => {
                    let stream = self.caller.worker.wasm.open(&plugin, &request)?;
                    let scheme = request.parts.scheme;
                    self.filters.wasm.push(stream.clone());
                    wasm::filter_request(&stream, scheme, head, &mut body).await?;
                }
            }

            resumed_at = Instant::now();
        }
    }

    /// Returns the request's mark. Only the proxy that applies the entry rules counts a request,
    /// so that a later proxy does not count it again.
    fn select_lane(&mut self, request: &HttpRequest<'_>) -> Option<LaneMark> {
        let lanes = &self.listener.lanes;
        if self.listener.trusts_lane_header {
            return lanes.read_mark(request);
        }

        let (mark, meter) = lanes.enter(request, &self.options.claims)?;
        self.record.lane = Some((mark.clone(), meter));
        mark
    }

    async fn apply_route(
        &mut self,
        route: Option<&Route>,
        request: &HttpRequest<'_>,
        body: Body,
    ) -> Result<Response, Failure> {
        match route.map(|route| &route.action) {
            None => Err(Failure::new(
                Cause::NoRoute,
                format!("{}: no route", request.target()),
            )),
            Some(Action::Direct { status, body }) => {
                Ok(local::text_response(*status, body.clone()))
            }
            Some(Action::Redirect(rule)) => {
                Ok(local::redirect_response(rule, request, request.parts))
            }
            Some(Action::Forward(route)) => {
                Forwarding {
                    lane: self.select_lane(request),
                    caller: self.caller,
                    request,
                    route,
                    options: &self.options,
                }
                .run(self.record, body)
                .await
            }
        }
    }
}
