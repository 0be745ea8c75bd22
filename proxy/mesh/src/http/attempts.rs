//! Sends a request to the hosts of a cluster until one of them responds.

use std::borrow::Cow;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use super::pool::{ConnectError, Link, RequestError};
use super::record::UploadMeter;
use super::replay::{Replay, Role};
use super::{Body, RequestHead, Response, grpc};
use crate::cluster::{Cluster, Host, OutlierRule, Permit, Resource};
use crate::config::HttpVersion;
use crate::failure::{Cause, Failure};
use crate::metrics::Upstream as Counter;
use crate::route::RetryPolicy;
use crate::worker::Worker;

/// Maximum number of times that a request is sent again because a host did not process it.
const REFUSALS_MAX: u32 = 10;

/// The settings for sending one request.
pub(crate) struct Attempts<'a> {
    worker: &'a Rc<Worker>,
    cluster: &'a Arc<Cluster>,
    group: usize,
    version: HttpVersion,
    pub(super) hash: Option<u64>,
    /// The only host to use, instead of the load balancer's choice.
    pub(super) host: Option<Arc<Host>>,
    /// The start of the request, and the time to wait for the response headers.
    pub(super) timeout: Option<(Instant, Duration)>,
    /// The progress of the request body. A timeout starts again with each part of it.
    pub(super) meter: Option<Rc<UploadMeter>>,
    pub(super) retry: Option<Cow<'a, RetryPolicy>>,
    pub(super) outliers: Option<Arc<OutlierRule>>,
}

/// A request to one host. It counts as active until it is finished or dropped.
pub(crate) struct Attempt {
    worker: usize,
    cluster: Arc<Cluster>,
    pub(super) host: Arc<Host>,
    outliers: Option<Arc<OutlierRule>>,
    began: Instant,
    /// The time until the response headers, by which the load balancer compares hosts.
    latency: Option<Duration>,
    result: Counter,
    retry_permit: Option<Permit>,
}

impl Attempt {
    /// Records the result, as an HTTP status, unless the attempt already has one.
    pub(crate) fn finish(&mut self, code: u16) {
        if self.result != Counter::RequestLocalReset {
            return;
        }
        self.end(
            if code < 500 {
                Counter::ResponseSuccess
            } else {
                Counter::ResponseFailed
            },
            code,
        );
    }

    fn end(&mut self, result: Counter, code: u16) {
        self.result = result;
        if let Some(rule) = self.outliers.take() {
            rule.record(self.worker, &self.cluster, &self.host, code);
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let (metrics, took) = (&self.host.sheet, self.began.elapsed());
        metrics.sub(self.worker, Counter::RequestActive);
        metrics.add(self.worker, self.result, 1);
        metrics.took(self.worker, took);
        if self.cluster.counts_requests() {
            self.host.ended(self.latency.unwrap_or(took));
        }
    }
}

impl<'a> Attempts<'a> {
    pub(crate) fn new(
        worker: &'a Rc<Worker>,
        cluster: &'a Arc<Cluster>,
        group: usize,
        version: HttpVersion,
    ) -> Self {
        Self {
            worker,
            cluster,
            group,
            version,
            hash: None,
            host: None,
            timeout: None,
            meter: None,
            retry: None,
            outliers: None,
        }
    }

    /// Sends the request whose head `head_for` returns for each host. The caller finishes the returned
    /// attempt at the end of the response.
    pub(crate) async fn send<'h>(
        self,
        head_for: impl Fn(&Host) -> Cow<'h, RequestHead>,
        body: Body,
    ) -> Result<(Response, Attempt), Failure> {
        let mut retries_left = self.retry.as_ref().map_or(0, |policy| policy.count);
        let (replay, mut body) = if retries_left > 0 || self.version == HttpVersion::Two {
            let replay = Replay::new(body);
            let body = replay.body(Role::Main).unwrap_or_default();
            (Some(replay), body)
        } else {
            (None, body)
        };
        let again = || replay.as_ref()?.body(Role::Main);
        let (mut tried, mut refusals, mut retry_permit) = (SmallVec::<[usize; 2]>::new(), 0, None);
        // The failure to report if no host is left. It is `Lost` once the request may have been executed.
        let mut last = Failure::new(Cause::NoHost, "no host is healthy");
        loop {
            let began = Instant::now();
            let Some(host) = self.next_host(&tried, began) else {
                return Err(last);
            };
            tried.push(host.id);
            let mut attempt = self.begin(host, began, retry_permit.take());
            let at_host = |failure: Failure, attempt: &Attempt| {
                failure.within(format_args!("host {}", attempt.host.address))
            };
            let link = self
                .in_time(
                    began,
                    pin!(Link::open(
                        self.worker,
                        self.cluster,
                        &attempt.host,
                        self.version
                    )),
                )
                .await;
            let result = match link {
                Ok(Ok(link)) => self
                    .in_time(began, pin!(link.send(&head_for(&attempt.host), body)))
                    .await
                    .flatten(),
                Ok(Err(ConnectError::Failed(problem))) => {
                    // The request was never sent, so another host can safely receive it.
                    attempt.host.avoid();
                    attempt.end(Counter::ConnectionRetry, Cause::NoHost.code());
                    (last, retry_permit) = (
                        at_host(Failure::new(last.cause, problem), &attempt),
                        attempt.retry_permit.take(),
                    );
                    continue;
                }
                Ok(Err(ConnectError::Full(resource))) => {
                    attempt.result = Counter::RequestPendingOverflow;
                    return Err(Failure::new(
                        Cause::Overflow,
                        format!("the limit of {resource} has been reached"),
                    ));
                }
                Err(timeout) => Err(timeout),
            };
            let outcome = match result {
                Ok(response) => {
                    attempt.latency = self.cluster.counts_requests().then(|| began.elapsed());
                    Ok(response)
                }
                Err(RequestError::Request(failure)) => return Err(failure),
                Err(RequestError::Refused) => {
                    attempt.result = Counter::ConnectionCloseNotify;
                    refusals += 1;
                    let refused = || {
                        at_host(
                            Failure::new(
                                last.cause,
                                "the request was refused without being processed",
                            ),
                            &attempt,
                        )
                    };
                    body = again()
                        .filter(|_| refusals <= REFUSALS_MAX)
                        .ok_or_else(refused)?;
                    tried.pop();
                    retry_permit = attempt.retry_permit.take();
                    continue;
                }
                Err(RequestError::Host(failure)) => {
                    let counter = if failure.cause == Cause::Timeout {
                        Counter::RequestTimeout
                    } else {
                        Counter::RequestRemoteReset
                    };
                    attempt.end(counter, failure.cause.code());
                    Err(at_host(failure, &attempt))
                }
            };
            let code = || {
                outcome.as_ref().ok().map(|response| {
                    grpc::status(&response.headers).map_or(response.status, grpc::http_status)
                })
            };
            // A host that closes the connection has usually executed the request. MOSN never repeats it.
            let is_lost_change = || {
                outcome
                    .as_ref()
                    .is_err_and(|failure| failure.cause != Cause::Timeout)
                    && !head_for(&attempt.host).method.is_safe()
            };
            let wants_retry = retries_left > 0
                && !is_lost_change()
                && self
                    .retry
                    .as_ref()
                    .is_some_and(|policy| code().is_none_or(|code| policy.is_failure(code)));
            attempt.retry_permit = None;
            let next = wants_retry
                .then(again)
                .flatten()
                .and_then(|body| Some((body, self.retry_permit()?)));
            let Some((next_body, permit)) = next else {
                return outcome.map(|response| (response, attempt));
            };
            last = match code() {
                Some(code) => {
                    attempt.end(Counter::ResponseFailed, code);
                    at_host(
                        Failure::new(Cause::Lost, format!("status {code}")),
                        &attempt,
                    )
                }
                None => Failure::new(
                    Cause::Lost,
                    outcome
                        .err()
                        .map(|failure| failure.text)
                        .unwrap_or_default(),
                ),
            };
            (body, retry_permit, retries_left) = (next_body, Some(permit), retries_left - 1);
            // Once all hosts have been tried, allow them again.
            if self
                .cluster
                .members()
                .of(self.group)
                .all(|host| tried.contains(&host.id) || !host.is_healthy())
            {
                tried.clear();
            }
        }
    }

    fn next_host(&self, tried: &[usize], now: Instant) -> Option<Arc<Host>> {
        match &self.host {
            Some(host) => tried.is_empty().then(|| host.clone()),
            None => self
                .cluster
                .choose(self.group, self.hash, tried, now.into_std()),
        }
    }

    fn begin(&self, host: Arc<Host>, began: Instant, retry_permit: Option<Permit>) -> Attempt {
        let worker = self.worker.index;
        host.sheet.add(worker, Counter::RequestTotal, 1);
        host.sheet.add(worker, Counter::RequestActive, 1);
        if self.cluster.counts_requests() {
            host.began();
        }
        Attempt {
            worker,
            cluster: self.cluster.clone(),
            host,
            outliers: self.outliers.clone(),
            began,
            latency: None,
            result: Counter::RequestLocalReset,
            retry_permit,
        }
    }

    /// Acquires the permit for a retry, if there is time for one.
    fn retry_permit(&self) -> Option<Permit> {
        if self
            .timeout
            .is_some_and(|timeout| self.deadline(timeout) <= Instant::now())
        {
            return None;
        }
        let permit = self.cluster.take(Resource::Retries);
        let counter = if permit.is_some() {
            Counter::RequestRetry
        } else {
            Counter::RequestRetryOverflow
        };
        self.cluster.sheet.add(self.worker.index, counter, 1);
        permit
    }

    fn deadline(&self, (began, timeout): (Instant, Duration)) -> Instant {
        self.meter
            .as_ref()
            .map_or(began, |meter| began.max(meter.last_chunk.get()))
            + timeout
    }

    /// Runs a step of the attempt that started at `began`, within its own and the request's timeout.
    async fn in_time<T>(
        &self,
        began: Instant,
        mut step: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, RequestError> {
        let own = self
            .retry
            .as_ref()
            .and_then(|policy| Some((began, policy.timeout?)));
        let earliest = || {
            [self.timeout, own]
                .into_iter()
                .flatten()
                .map(|timeout| (self.deadline(timeout), timeout.1))
                .min()
        };
        while let Some((deadline, timeout)) = earliest() {
            match timeout_at(deadline, step.as_mut()).await {
                Ok(output) => return Ok(output),
                Err(_) if earliest() > Some((deadline, timeout)) => {}
                Err(_) => {
                    return Err(RequestError::Host(Failure::new(
                        Cause::Timeout,
                        format!("no response within {timeout:?}"),
                    )));
                }
            }
        }
        Ok(step.await)
    }
}
