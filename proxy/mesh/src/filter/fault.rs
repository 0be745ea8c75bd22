use std::time::Duration;

use super::{Filter, Phase, Verdict};
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::request::Request;
use crate::route::{Action, Route};
use crate::worker::random_percent;

/// The `fault` filter, which delays or aborts a percentage of requests for fault injection.
#[derive(Debug)]
pub(super) struct Fault {
    delay: Option<(Duration, f64)>,
    abort: Option<(u16, f64)>,
    cluster: Option<String>,
    headers: Vec<(String, String)>,
}

impl Fault {
    pub(super) fn read(section: &Section<'_>) -> Self {
        let delay = section.section("delay").and_then(|delay| {
            Some((
                delay.duration("fixed_delay")?,
                delay.percent("percentage").unwrap_or(0.0),
            ))
        });

        let abort = section.section("abort").and_then(|abort| {
            Some((
                abort.number("status")?,
                abort.percent("percentage").unwrap_or(0.0),
            ))
        });

        let header_sections = section.sections("headers");
        let headers = header_sections.iter().filter_map(|header| {
            let value = header.text("value").unwrap_or_default();
            Some((header.required_text("name")?.to_owned(), value.to_owned()))
        });

        Self {
            delay,
            abort,
            cluster: section.text("upstream_cluster").map(str::to_owned),
            headers: headers.collect(),
        }
    }
}

impl Filter for Fault {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn check(&self, request: &dyn Request, route: Option<&Route>) -> Verdict {
        let matches_cluster =
            |cluster: &String| first_target_cluster(request, route) == Some(cluster.as_str());
        let matches_header = |(name, value): &(String, String)| {
            request.header(name).is_some_and(|actual| actual == *value)
        };
        if !self.cluster.as_ref().is_none_or(matches_cluster)
            || !self.headers.iter().all(matches_header)
        {
            return Verdict::Continue;
        }

        let abort = self
            .abort
            .filter(|(_, percent)| random_percent() < *percent);
        let abort = abort.map(|(status, _)| {
            let text = format!("{}: aborted by the fault filter", request.target());
            Failure::new(Cause::Status(status).normalized(), text)
        });

        let delay = self
            .delay
            .filter(|(_, percent)| random_percent() < *percent);

        match (delay, abort) {
            (None, None) => Verdict::Continue,
            (None, Some(failure)) => Verdict::Reject(failure),
            (Some((delay, _)), abort) => Verdict::Wait(Box::pin(async move {
                tokio::time::sleep(delay).await;
                abort.map_or(Verdict::Continue, Verdict::Reject)
            })),
        }
    }
}

/// Returns the name of a route's first target cluster.
fn first_target_cluster<'r>(request: &dyn Request, route: Option<&'r Route>) -> Option<&'r str> {
    match &route?.action {
        Action::Forward(forward) => forward
            .targets
            .shares(request)
            .first()
            .map(|(_, target)| &*target.name),
        _ => None,
    }
}
