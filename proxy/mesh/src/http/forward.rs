//! Applies a route's settings to a request that it forwards to a cluster.

use std::borrow::Cow;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::timeout;

use super::exchange::{Caller, HttpRequest};
use super::record::Record;
use super::replay::{Replay, Role};
use super::{Attempts, Body, RequestHead, Response, Source as _, ambiguous_path, grpc, local};
use crate::cluster::{Cluster, Host, Metadata, OutlierRule};
use crate::config::{HttpVersion, Mode};
use crate::failure::{Cause, Failure};
use crate::filter::Mirroring;
use crate::metrics::Downstream as Counter;
use crate::request::Request as _;
use crate::route::path::has_traversal;
use crate::route::{Forward, Scope};
use crate::rpc::Call;
use crate::transcode::{Transcoded, Transcoder, grpc_response};

/// The parts that filters have in forwarding a request.
#[derive(Default)]
pub(super) struct Options {
    pub(super) labels: Metadata,
    pub(super) mirroring: Option<Mirroring>,
    pub(super) outliers: Option<Arc<OutlierRule>>,
    pub(super) transcoder: Option<Arc<Transcoder>>,
}

pub(super) struct Forwarding<'a> {
    pub(super) caller: &'a Caller,
    pub(super) request: &'a HttpRequest<'a>,
    pub(super) route: &'a Forward,
    pub(super) options: &'a Options,
}

impl Forwarding<'_> {
    pub(super) async fn run(
        &self,
        record: &mut Record,
        mut body: Body,
    ) -> Result<Response, Failure> {
        // A rewrite can create `..`, as when `/files../x` has `/files` replaced by `/static/`.
        if self
            .rewritten_path()
            .is_some_and(|path| has_traversal(&path))
        {
            return Err(ambiguous_path::rejection_of(self.request));
        }

        let head = self.request.head;
        let transcoder = self
            .options
            .transcoder
            .as_deref()
            .filter(|transcoder| transcoder.converts(head));
        if let Some(mirroring) = self
            .options
            .mirroring
            .filter(|_| !head.is_websocket && transcoder.is_none())
            && let Some((cluster, group)) = self.route.mirror_target()
        {
            body = self.mirror(record, mirroring.hosts(cluster, group), cluster, body);
            if mirroring.broadcast {
                return Ok(local::text(200, String::new()));
            }
        }
        let mut response = match transcoder {
            Some(transcoder) => Box::pin(self.transcode(record, transcoder, body))
                .await
                .map_err(|failure| transcoder.failure(failure))?,
            None => {
                let service = head.headers.text("service").unwrap_or_default();
                let (cluster, group) = self.cluster(record, &service).await?;
                self.send(
                    record,
                    &cluster,
                    group,
                    self.version(),
                    |host| self.head_for(Some(&cluster), Some(host)),
                    body,
                )
                .await?
            }
        };
        let scope = Scope {
            request: self.request,
            cluster: record.cluster.as_ref().map(|cluster| cluster.name.as_str()),
            host: record
                .attempt
                .as_ref()
                .map(|attempt| attempt.host.address.as_str()),
            response: Some((response.status, &response.headers)),
        };
        if let Some(options) = self.route.response_headers.resolve(scope) {
            options.apply(&mut response.headers);
        }
        Ok(response)
    }

    async fn cluster(
        &self,
        record: &mut Record,
        service: &str,
    ) -> Result<(Cow<'_, Arc<Cluster>>, usize), Failure> {
        let (cluster, group) = self.route.cluster(self.request, service)?;
        record.cluster = Some(Arc::clone(&cluster));
        if !cluster.is_known() {
            Box::pin(cluster.known(self.route.timeout())).await;
        }

        let group = cluster.narrow(group, &self.options.labels);
        Ok((cluster, group))
    }

    /// Returns the version of HTTP towards the hosts. A WebSocket uses HTTP/2 only if the configuration
    /// demands it, because few servers support that.
    fn version(&self) -> HttpVersion {
        let of_filter = self
            .options
            .transcoder
            .as_ref()
            .and_then(|transcoder| transcoder.version());
        let of_listener = match self.request.listener().mode {
            Mode::Requests { upstream, .. } => upstream,
            Mode::Tcp(_) => None,
        };
        let of_caller = if self.request.head.is_websocket {
            HttpVersion::One
        } else {
            self.request.head.version
        };
        of_filter
            .or(self.route.version)
            .or(of_listener)
            .unwrap_or(of_caller)
    }

    /// Returns the timeout in a header with which a caller overrides the route's.
    fn requested_timeout(&self, header: &str) -> Option<Duration> {
        let milliseconds = self
            .request
            .head
            .headers
            .number(header)
            .filter(|ms| *ms > 0)?;
        Some(Duration::from_millis(milliseconds.min(u32::MAX.into())))
    }

    /// Returns the time to wait for the response headers. gRPC has no default, because a stream may
    /// stay quiet for long and the caller enforces its own deadline.
    fn timeout(&self) -> Option<Duration> {
        let default = || (!grpc::is_grpc(&self.request.head.headers)).then(|| self.route.timeout());
        self.requested_timeout("x-mosn-global-timeout")
            .or(self.route.own_timeout)
            .or_else(default)
    }

    fn rewritten_path(&self) -> Option<String> {
        self.route
            .rewrite
            .path(self.request.parts, self.request.path()?)
    }

    /// Returns the request with the route's changes to its headers, path and host.
    fn head_for(&self, cluster: Option<&Cluster>, host: Option<&Host>) -> Cow<'_, RequestHead> {
        let (request, rewrite) = (self.request, &self.route.rewrite);
        let mut head = Cow::Borrowed(request.head);
        let scope = Scope {
            cluster: cluster.map(|cluster| cluster.name.as_str()),
            host: host.map(|host| host.address.as_str()),
            ..Scope::of(request)
        };
        if let Some(options) = self.route.request_headers.resolve(scope) {
            options.apply(&mut head.to_mut().headers);
        }
        let raw = request.parts.raw_path();
        if let Some(path) = self.rewritten_path() {
            head.to_mut().target.replace_range(..raw.len(), &path);
            head.to_mut().headers.set("x-mosn-original-path", raw);
        }
        let by_header = || {
            Some(
                head.headers
                    .text(rewrite.auto_host_header.as_ref()?)?
                    .into_owned(),
            )
        };
        let by_host = || host.filter(|_| rewrite.auto_host)?.hostname.clone();
        if let Some(name) = rewrite.host.clone().or_else(by_header).or_else(by_host) {
            head.to_mut().headers.set("host", name);
        }
        head
    }

    async fn send<'h>(
        &self,
        record: &mut Record,
        cluster: &Arc<Cluster>,
        group: usize,
        version: HttpVersion,
        head_for: impl Fn(&Host) -> Cow<'h, RequestHead>,
        body: Body,
    ) -> Result<Response, Failure> {
        let worker = &self.caller.worker;
        record.permit = Some(
            cluster
                .admit(worker.index)
                .map_err(|failure| failure.within(self.request.target()))?,
        );
        let mut attempts = Attempts::new(worker, cluster, group, version);
        attempts.hash = self
            .route
            .hash
            .as_ref()
            .and_then(|key| key.hash(self.request));
        attempts.timeout = self.timeout().map(|timeout| (record.began, timeout));
        attempts.meter.clone_from(&record.meter);
        attempts.outliers.clone_from(&self.options.outliers);
        attempts.retry = self.route.retry.as_ref().map(Cow::Borrowed);
        if let Some(policy) = &mut attempts.retry
            && let Some(timeout) = self.requested_timeout("x-mosn-try-timeout")
        {
            policy.to_mut().timeout = Some(timeout);
        }
        let sent = attempts.send(head_for, body).await;
        let (response, attempt) = sent.map_err(|failure| {
            failure.within(format_args!(
                "{}: cluster {}",
                self.request.target(),
                cluster.name
            ))
        })?;
        record.attempt = Some(attempt);
        Ok(response)
    }

    /// Sends a copy of the request to each of `hosts`, and returns the body for the request itself.
    fn mirror(
        &self,
        record: &Record,
        hosts: Vec<Arc<Host>>,
        cluster: &Arc<Cluster>,
        body: Body,
    ) -> Body {
        let replay = Replay::new(body);
        for host in hosts {
            let (worker, cluster, meter, version) = (
                self.caller.worker.clone(),
                cluster.clone(),
                record.meter.clone(),
                self.version(),
            );
            let (Ok(permit), Some(body)) = (cluster.admit(worker.index), replay.body(Role::Mirror))
            else {
                continue;
            };
            let (head, began, within) = (
                self.head_for(Some(&cluster), Some(&host)).into_owned(),
                record.began,
                self.route.timeout(),
            );
            tokio::task::spawn_local(async move {
                let mut attempts = Attempts::new(&worker, &cluster, 0, version);
                (attempts.host, attempts.timeout, attempts.meter) =
                    (Some(host), Some((began, within)), meter);
                // The response is discarded. It is read so that the request body keeps flowing.
                if let Ok((mut response, mut attempt)) =
                    attempts.send(|_| Cow::Borrowed(&head), body).await
                {
                    while let Ok(Ok(Some(_))) =
                        timeout(within, poll_fn(|cx| response.body.poll_next(cx))).await
                    {
                    }
                    attempt.finish(response.status);
                }
                drop(permit);
            });
        }
        replay.body(Role::Main).unwrap_or_default()
    }

    async fn transcode(
        &self,
        record: &mut Record,
        transcoder: &Transcoder,
        body: Body,
    ) -> Result<Response, Failure> {
        let within = self.timeout().unwrap_or(self.route.timeout());
        let timed_out = |_| {
            Failure::new(
                Cause::Timeout,
                format!(
                    "{}: no complete message within {within:?}",
                    self.request.target()
                ),
            )
        };
        let count = |_: &Failure| self.caller.count(Counter::TranscodeFailed);
        let head = self.head_for(None, None);
        match timeout(within, transcoder.request(&head, body, within))
            .await
            .map_err(timed_out)?
            .inspect_err(count)?
        {
            Transcoded::Grpc {
                head,
                message,
                method,
            } => {
                let (cluster, group) = self
                    .cluster(record, method.parent_service().full_name())
                    .await?;
                let response = self
                    .send(
                        record,
                        &cluster,
                        group,
                        HttpVersion::Two,
                        |_| Cow::Borrowed(&head),
                        Body::full(message),
                    )
                    .await?;
                timeout(within, grpc_response(method, response))
                    .await
                    .map_err(timed_out)?
            }
            Transcoded::Call {
                codec,
                service,
                frame,
                json_arguments,
            } => {
                let (cluster, group) = self.cluster(record, &service).await?;
                let send = async |frame: &[u8]| {
                    let (sender, outcome) = oneshot::channel();
                    let mut call = Call::unanswered(service.as_str().into(), record.began);
                    call.group = group;
                    call.timeout = within;
                    call.hash = self
                        .route
                        .hash
                        .as_ref()
                        .and_then(|key| key.hash(self.request));
                    call.extras().outcome = Some(sender);
                    call.extras().outliers = self.options.outliers.clone();
                    call.send(
                        &self.caller.worker,
                        codec,
                        &cluster,
                        frame,
                        self.route.retry.as_ref(),
                    );

                    let dropped = |_| Failure::new(Cause::Internal, "the call was dropped");
                    transcoder
                        .response(&outcome.await.map_err(dropped)??)
                        .inspect_err(count)
                };

                let response = send(&frame).await?;
                if response.status != 400 {
                    return Ok(response);
                }

                let alternatives = transcoder.alternative_frames(&head, json_arguments, within);
                for alternative in alternatives.filter(|alternative| *alternative != frame) {
                    let response = send(&alternative).await?;
                    if response.status != 400 {
                        return Ok(response);
                    }
                }
                Ok(response)
            }
        }
    }
}
