//! The `ext_authz` filter, which asks a login service about each request, and fails closed. The
//! configuration is Envoy's
//! (`envoyproxy/envoy:api/envoy/extensions/filters/http/ext_authz/v3/ext_authz.proto`).

mod patterns;
mod service;

use std::ptr;
use std::sync::Arc;

use self::service::LoginService;
use super::{Extension, Filter, Phase, Verdict};
use crate::cluster::Clusters;
use crate::config::Section;
use crate::failure::{Cause, Failure};
use crate::http::BufferedResponse;
use crate::metrics::Downstream as Counter;
use crate::request::Request;
use crate::route::{HeaderOptions, PathMatch, Route};
use crate::worker::Worker;

#[derive(Debug)]
pub(super) struct ExtAuthz {
    service: Arc<LoginService>,
    /// The paths that need no login.
    exempt: Vec<PathMatch>,
    error_status: u16,
}

/// Parses the filter's entry in a route's `per_filter_config`, and returns whether it is disabled.
pub(crate) fn is_login_disabled(section: &Section<'_>) -> bool {
    section.mark_as_restriction();
    section.flag("disabled")
}

impl ExtAuthz {
    pub(super) fn read(section: &Section<'_>, clusters: &Clusters) -> Option<Self> {
        section.mark_as_restriction();
        section.accept_unused(&[section.key_spelling("transport_api_version"), "@type"]);
        let fails_open = section.key_spelling("failure_mode_allow");
        if section.flag(fails_open) {
            section.error(
                fails_open,
                "is not supported: a failed check never admits a request",
            );
        }

        let exempt = section
            .sections("exempt")
            .iter()
            .filter_map(PathMatch::read_required)
            .collect();
        let error_status = section
            .section(section.key_spelling("status_on_error"))
            .and_then(|status| status.error_status("code"));

        Some(Self {
            service: Arc::new(LoginService::read(section, clusters)?),
            exempt,
            error_status: error_status.unwrap_or(403),
        })
    }

    /// Returns whether a header of the request comes from a filter that has run before this one.
    fn is_from_earlier_filter(&self, request: &dyn Request, name: &[u8]) -> bool {
        let listener = request.listener();
        let filters = || listener.filters.iter().map(|(_, filter)| &**filter);
        let before_route = filters().filter(|filter| filter.phase() == Phase::BeforeRoute);
        let listed_earlier = filters().take_while(|&filter| !ptr::addr_eq(filter, self));

        listener.edge.sets_header(name) && !request.is_rpc_call()
            || before_route
                .chain(listed_earlier)
                .any(|filter| filter.sets_header(name))
    }
}

impl Filter for ExtAuthz {
    fn phase(&self) -> Phase {
        Phase::AfterRoute
    }

    fn matching_rules(&self, path: &str) -> Vec<usize> {
        self.requires_credentials(path)
            .then_some(0)
            .into_iter()
            .collect()
    }

    fn requires_credentials(&self, path: &str) -> bool {
        !self.exempt.iter().any(|exempt| exempt.matches(path))
    }

    fn sets_header(&self, name: &[u8]) -> bool {
        self.service.identity_headers.matches(name) && !name.eq_ignore_ascii_case(b"host")
    }

    fn reads_header(&self, name: &[u8]) -> bool {
        self.service.receives_by_name(name)
    }

    fn check(&self, request: &dyn Request, route: Option<&Route>) -> Verdict {
        // Hosts trust the identity headers, so the caller's own copies are always removed.
        let headers = request.editable_headers();
        let names = headers.iter().map(|(name, _)| name);
        let identities = names.filter(|name| self.sets_header(name.as_bytes()));
        let mut remove: Vec<_> = identities.cloned().collect();
        if request.is_rpc_call() {
            // With any removal, a call fails if its attachments cannot be read.
            remove.extend(self.service.identity_headers.first_text());
        }
        remove.retain(|name| !self.is_from_earlier_filter(request, name.as_bytes()));

        let path = request.rule_path();
        let is_exempt =
            route.is_none_or(|route| route.skips_login(&path)) || !self.requires_credentials(&path);
        if is_exempt {
            return Verdict::edit(HeaderOptions {
                add: Vec::new(),
                remove,
            });
        }

        let check = self.service.build_check(request, &headers);
        let pending = PendingCheck {
            service: self.service.clone(),
            error_status: self.error_status,
            target: request.target(),
            remove,
        };
        let metrics = request.listener().metrics.clone();
        Verdict::Wait(Box::pin(async move {
            let (counter, verdict) = pending.decide(check.send().await);
            metrics.add(Worker::current().index, counter, 1);
            verdict
        }))
    }
}

/// The data that turns the service's response into a verdict.
struct PendingCheck {
    service: Arc<LoginService>,
    error_status: u16,
    target: String,
    remove: Vec<String>,
}

impl PendingCheck {
    fn decide(self, result: Result<BufferedResponse, Failure>) -> (Counter, Verdict) {
        let target = &self.target;
        match result {
            Ok(admission) if admission.status == 200 => {
                let [mut request, response] = self.service.admission_edits(&admission.headers);
                // The service's value also replaces that of an earlier filter.
                request.remove = self.remove;
                request
                    .remove
                    .extend(request.add.iter().map(|(name, ..)| name.clone()));
                let edits = Extension::Headers { request, response };
                (Counter::ExtAuthzAllowed, Verdict::Extend(edits))
            }
            // Another status of success would make the caller believe that a host has responded.
            Ok(denial) if (300..500).contains(&denial.status) => {
                let text = format!(
                    "{target}: the login service responded with {}",
                    denial.status
                );
                let failure =
                    Failure::local(denial.status, text, self.service.denial_response(denial));
                (Counter::ExtAuthzDenied, Verdict::Reject(failure))
            }
            failed => {
                // The reason names internal hosts, so the caller does not get it.
                let reason =
                    failed.map_or_else(|it| it.text, |it| format!("status {}", it.status).into());
                if self.service.is_warning_due() {
                    tracing::warn!(%target, %reason, "ext_authz: the login service fails");
                }
                let cause = Cause::Status(self.error_status).normalized();
                let failure =
                    Failure::new(cause, format!("{target}: the login service is unavailable"));
                (Counter::ExtAuthzError, Verdict::Reject(failure))
            }
        }
    }
}
