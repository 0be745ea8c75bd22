//! Passes a request through its listener's filters to its route, and the response back.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use diwan_net::Connection;
use tokio::time::Instant;

use super::ambiguous_path::safe_spelling;
use super::client_policy::TlsCaller;
use super::forward::{Forwarding, Options};
use super::record::{Delivery, Record};
use super::{Body, RequestHead, Response, grpc, local};
use crate::config::Listener;
use crate::failure::{Cause, Failure};
use crate::filter::{Extension, Gzip, Progress, Verdict};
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
    pub(super) fn count(&self, counter: Counter) {
        self.listener.sheet.add(self.worker.index, counter, 1);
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
    moment: Instant,
    body_bytes: u64,
}

impl<'a> HttpRequest<'a> {
    fn new(
        caller: &'a Caller,
        listener: &'a Listener,
        head: &'a RequestHead,
        body: &Body,
        moment: Instant,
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
            path: path::normalize(parts.raw_path()),
            caller,
            listener,
            moment,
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
            .all(name)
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

    fn moment(&self) -> Instant {
        self.moment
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
    record: Option<Record>,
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
            record: Some(Record::begin(caller)),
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

    /// Returns the response. Its body has to be read through [`deliver`](Self::deliver).
    pub(super) async fn run(&mut self, mut head: RequestHead, mut body: Body) -> Response {
        let caller = &self.caller;
        let record = self.record.get_or_insert_with(|| Record::begin(caller));
        let snapshot = caller.worker.snapshot();
        let listener = snapshot
            .listeners
            .get(&caller.listener.name)
            .unwrap_or(&caller.listener);
        let is_grpc = grpc::is_grpc(&head.headers);
        let request = HttpRequest::new(caller, listener, &head, &body, record.began);
        record.request(&request, request.parts, head.version.name(), &mut body);
        let mut stage = RequestStage {
            caller,
            listener,
            record,
            filters: &mut self.filters,
            options: Options::default(),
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
            let route = router.and_then(|router| router.find(&request));
            stage
                .follow(route.map(|route| &**route), &request, body)
                .await
        } else {
            drop(request);
            Box::pin(stage.filter_and_follow(router, &mut head, body)).await
        };
        let fail = |failure: Failure, record: &mut Record| {
            local::failure(record.failure.insert(failure), is_grpc)
        };
        let mut response = result.unwrap_or_else(|failure| fail(failure, record));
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
                response = fail(failure, record);
            }
        }
        // Compression comes last, so that the other filters see the plain body.
        if let Some(gzip) = &self.filters.gzip {
            gzip.compress(&head.headers, &mut response);
        }
        record.response(&response);
        response
    }

    pub(super) fn deliver(&mut self, body: Body) -> Delivery<'_> {
        Delivery::new(body, &mut self.record)
    }
}

/// The part of an exchange before the response.
struct RequestStage<'a> {
    caller: &'a Caller,
    listener: &'a Listener,
    record: &'a mut Record,
    filters: &'a mut ResponseFilters,
    options: Options,
}

impl RequestStage<'_> {
    async fn filter_and_follow(
        &mut self,
        router: Option<&Router>,
        head: &mut RequestHead,
        mut body: Body,
    ) -> Result<Response, Failure> {
        let (mut progress, mut moment) = (Progress::default(), self.record.began);
        loop {
            let request = HttpRequest::new(self.caller, self.listener, head, &body, moment);

            // A filter may have changed the path, or a header that selects another route.
            if progress.route.is_none()
                && !request.has_plain_path()
                && let Some(path) = safe_spelling(&request, router)?
            {
                let replaced = ..request.parts.raw_path().len();
                head.target.replace_range(replaced, &path);
                continue;
            }

            let Some(verdict) = progress.advance(&self.listener.filters, router, &request) else {
                return self.follow(progress.route.as_deref(), &request, body).await;
            };
            match verdict.settled().await {
                Verdict::Continue | Verdict::Wait(_) => {}
                Verdict::Refuse(failure) => return Err(failure),
                Verdict::Edit(options) => options.apply(&mut head.headers),
                Verdict::Extend(Extension::BodyLimit(limit)) => {
                    if let Some(meter) = self.record.meter.as_ref().filter(|_| !head.is_websocket) {
                        meter.limit.set(Some(limit));
                    }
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
                    let (stream, scheme) = (
                        self.caller.worker.wasm.open(&plugin, &request)?,
                        request.parts.scheme,
                    );
                    self.filters.wasm.push(stream.clone());
                    wasm::filter_request(&stream, scheme, head, &mut body).await?;
                }
            }
            moment = Instant::now();
        }
    }

    async fn follow(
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
            Some(Action::Direct { status, body }) => Ok(local::text(*status, body.clone())),
            Some(Action::Redirect(rule)) => Ok(local::redirect(rule, request, request.parts)),
            Some(Action::Forward(route)) => {
                Forwarding {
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
