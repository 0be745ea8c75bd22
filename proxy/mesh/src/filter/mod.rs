//! Stream filters, which inspect requests before forwarding, in configuration order.

mod demo;
mod fault;
mod flow_control;
mod ip_access;
mod mirror;
mod payload_limit;
mod plugin;

use std::fmt::Debug;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

pub(crate) use plugin::Process;

use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::{Action, Route, Router};

/// The point at which a filter runs (`mosn/api:stream_filter.go`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    BeforeRoute,
    AfterRoute,
}

/// A filter's decision about a request.
pub(crate) enum Verdict {
    Continue,
    /// Rejects the request with this failure.
    Refuse(Failure),
    /// The decision is asynchronous. Other requests continue in the meantime.
    Wait(Pin<Box<dyn Future<Output = Verdict>>>),
}

/// A configured stream filter.
pub(crate) trait Filter: Debug + Send + Sync {
    fn phase(&self) -> Phase;

    /// Checks a request. The route is available only in [`Phase::AfterRoute`].
    fn check(&self, request: &dyn Request, route: Option<&Route>) -> Verdict;

    /// Returns the plugin process that the filter calls, if any. The process is killed when the
    /// proxy exits.
    fn process(&self) -> Option<&Arc<Process>> {
        None
    }

    /// Returns the number of copies of each request to send to the route's mirror cluster.
    fn copies(&self) -> u32 {
        0
    }

    /// Returns the number of bytes of a body of unknown length that must be read before the filter
    /// runs.
    fn body_bytes_max(&self) -> Option<u64> {
        None
    }
}

/// Creates a filter of the given type, or reports a warning if the type is unknown.
pub(crate) fn read_filter(kind: &str, config: &Section<'_>) -> Option<Arc<dyn Filter>> {
    Some(match kind {
        "fault" => Arc::new(fault::Fault::read(config)),
        "flowControlFilter" => Arc::new(flow_control::FlowControl::read(config)),
        "ip_access" => Arc::new(ip_access::IpAccess::read(config)),
        "payload_limit" => Arc::new(payload_limit::PayloadLimit::read(config)),
        "demo" => Arc::new(demo::Demo::read(config)),
        "mirror" => Arc::new(mirror::Mirror::read(config)),
        "demo_plugin" => Arc::new(plugin::Plugin::read_demo(config)),
        "plugin" => Arc::new(plugin::Plugin::read(config)?),
        other => {
            config.warn("", format!("unknown filter {other:?} is ignored"));
            config.take_all();
            return None;
        }
    })
}

/// The filters of a listener.
pub(crate) type Chain = [(String, Arc<dyn Filter>)];

/// A request's position in its listener's filter chain, and its route once one is selected.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) route: Option<Arc<Route>>,
    phase: Phase,
    next: usize,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            route: None,
            phase: Phase::BeforeRoute,
            next: 0,
        }
    }
}

impl Progress {
    /// Resumes the filter chain. The route is final once this returns [`Verdict::Continue`].
    pub(crate) fn advance(
        &mut self,
        chain: &Chain,
        router: Option<&Router>,
        request: &dyn Request,
    ) -> Verdict {
        loop {
            while let Some((kind, filter)) = chain.get(self.next) {
                self.next += 1;
                let route = self.route.as_deref();
                let own = route.and_then(|route| route.filters.iter().find(|(own, _)| own == kind));
                let filter = own.map_or(filter, |(_, own)| own);
                if filter.phase() != self.phase {
                    continue;
                }
                match checked(kind, || filter.check(request, route)) {
                    Verdict::Continue => {}
                    other => return other,
                }
            }
            if self.phase == Phase::AfterRoute {
                return Verdict::Continue;
            }
            self.route = router.and_then(|router| router.find(request)).cloned();
            (self.phase, self.next) = (Phase::AfterRoute, 0);
        }
    }
}

/// Runs a filter, converting a panic into a failure of only that request.
fn checked(kind: &str, check: impl FnOnce() -> Verdict) -> Verdict {
    let panicked = |kind: &str| {
        tracing::error!(filter = kind, "filter panicked; rejecting the request");
        let text = format!("the {kind} filter failed");
        Verdict::Refuse(Failure::new(Cause::Internal, text))
    };
    match catch_unwind(AssertUnwindSafe(check)) {
        Ok(Verdict::Wait(mut verdict)) => {
            let kind = kind.to_owned();
            Verdict::Wait(Box::pin(poll_fn(move |cx| {
                let polled = catch_unwind(AssertUnwindSafe(|| verdict.as_mut().poll(cx)));
                polled.unwrap_or_else(|_| Poll::Ready(panicked(&kind)))
            })))
        }
        Ok(verdict) => verdict,
        Err(_) => panicked(kind),
    }
}

/// Returns the name of a route's first target cluster.
fn cluster_of(route: Option<&Route>) -> Option<&str> {
    match &route?.action {
        Action::Forward(forward) => forward.targets.all().first().map(|target| &*target.name),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_filter_that_panics_refuses_its_request() {
        let at_once = checked("broken", || panic!("at once"));
        let Verdict::Wait(later) = checked("broken", || {
            Verdict::Wait(Box::pin(async { panic!("later") }))
        }) else {
            panic!("it wants to wait")
        };
        for verdict in [at_once, later.await] {
            let Verdict::Refuse(failure) = verdict else {
                panic!("the request was not rejected")
            };
            assert_eq!(failure.cause, Cause::Internal);
        }
    }
}
