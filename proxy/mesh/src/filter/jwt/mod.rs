//! The `jwt_authn` filter, which admits requests with a valid JSON Web Token. MOSN uses Envoy's
//! configuration for it
//! (`envoyproxy/envoy:api/envoy/extensions/filters/http/jwt_authn/v3/config.proto`).

mod keys;
mod provider;
mod requirement;

use std::sync::Arc;

pub(crate) use self::provider::claim_text;
use self::provider::{Provider, TokenError, Verified};
use self::requirement::Requirement;
use super::{Extension, Filter, Phase, Verdict};
use crate::cluster::Clusters;
use crate::config::Section;
use crate::failure::{Failure, LocalResponse};
use crate::headers::is_same_name;
use crate::metrics::Downstream as Counter;
use crate::request::Request;
use crate::route::{HeaderOptions, PathMatch, Route};
use crate::worker::Worker;

#[derive(Debug)]
pub(super) struct JwtAuthn {
    providers: Arc<[Provider]>,
    /// The first rule whose path matches applies. A rule without a requirement admits every
    /// request.
    rules: Vec<(PathMatch, Option<Arc<Requirement>>)>,
    bypass_cors_preflight: bool,
}

impl JwtAuthn {
    pub(super) fn read(section: &Section<'_>, clusters: &Clusters) -> Self {
        section.mark_as_restriction();
        let providers = section
            .section("providers")
            .map(|providers_section| providers_section.named_sections())
            .unwrap_or_default();
        let providers: Arc<[_]> = providers
            .iter()
            .filter_map(|(name, provider)| Provider::read(name, provider, clusters))
            .collect();

        let rules = section.sections("rules");
        if rules.is_empty() {
            section.error(
                "rules",
                "is missing: without a rule, every request would be admitted",
            );
        }

        let rules = rules.iter().filter_map(|rule| {
            let requires = rule.section("requires");
            let requirement =
                requires.and_then(|requires| Requirement::read(&requires, &providers));
            let path = read_path(&rule.section_or_empty("match")?)?;
            reject_unknown_keys(rule);
            Some((path, requirement.map(Arc::new)))
        });

        Self {
            rules: rules.collect(),
            providers,
            bypass_cors_preflight: section.flag(section.key_spelling("bypass_cors_preflight")),
        }
    }

    fn requirements(&self, request: &dyn Request) -> Vec<Arc<Requirement>> {
        let is_preflight = || {
            request.http().is_some_and(|http| http.method == "OPTIONS")
                && request.header("origin").is_some()
                && request.header("access-control-request-method").is_some()
        };
        if self.bypass_cors_preflight && is_preflight() {
            return Vec::new();
        }

        let rules = self.matching_rules(&request.rule_path()).into_iter();
        rules
            .filter_map(|index| self.rules[index].1.clone())
            .collect()
    }
}

/// Turns the keys that were not read into errors. Ignoring a misspelt condition could admit
/// requests that it should reject.
fn reject_unknown_keys(section: &Section<'_>) {
    for key in section.unread_keys() {
        section.error(key, "is not supported");
    }
    section.ignore_rest();
}

fn read_path(section: &Section<'_>) -> Option<PathMatch> {
    let path = match section.section(section.key_spelling("safe_regex")) {
        Some(safe_regex) => {
            safe_regex.accept_unused(&[safe_regex.key_spelling("google_re2")]);
            PathMatch::read_pattern(
                &safe_regex,
                &format!("^(?:{})$", safe_regex.required_text("regex")?),
            )?
        }
        None => PathMatch::read(section).unwrap_or(PathMatch::Prefix(String::new())),
    };
    reject_unknown_keys(section);
    Some(path)
}

impl Filter for JwtAuthn {
    fn phase(&self) -> Phase {
        Phase::BeforeRoute
    }

    /// Returns the first rule that matches, after the earlier ones that match only loosely. Rules
    /// without a requirement are left out.
    fn matching_rules(&self, path: &str) -> Vec<usize> {
        let mut indexes = Vec::new();
        for (index, (path_match, requirement)) in self.rules.iter().enumerate() {
            let is_match = path_match.matches(path);
            if requirement.is_some() && (is_match || path_match.matches_loosely(path)) {
                indexes.push(index);
            }
            if is_match {
                break;
            }
        }
        indexes
    }

    fn requires_credentials(&self, path: &str) -> bool {
        !self.matching_rules(path).is_empty()
    }

    fn sets_header(&self, name: &[u8]) -> bool {
        let mut outputs = self.providers.iter().flat_map(Provider::output_headers);
        outputs.any(|output| is_same_name(name, output))
    }

    fn reads_header(&self, name: &[u8]) -> bool {
        self.providers
            .iter()
            .any(|provider| provider.reads_header(name))
    }

    /// Verifies the request's tokens against the requirements of its path, and passes their claims
    /// on as headers.
    fn check(&self, request: &dyn Request, _: Option<&Route>) -> Verdict {
        // Hosts trust the headers with claims, so the caller's own copies are always removed.
        let claim_headers = self.providers.iter().flat_map(Provider::output_headers);
        let edits = HeaderOptions {
            add: Vec::new(),
            remove: claim_headers.cloned().collect(),
        };

        let mut requirements = self.requirements(request);
        let Some(requirement) = requirements.pop() else {
            return Verdict::edit(edits);
        };

        let tokens: Vec<_> = self
            .providers
            .iter()
            .map(|provider| provider.extract_tokens(request))
            .collect();
        let providers = self.providers.clone();
        let target = request.target();
        let metrics = request.listener().metrics.clone();

        // Verification is asynchronous, because it may have to download keys. All requirements must
        // be met, but only the last one changes the headers.
        Verdict::Wait(Box::pin(async move {
            let mut verified = Verified {
                edits,
                claims: Vec::new(),
            };
            let mut result = requirement.check(&providers, &tokens, &mut verified).await;
            for earlier_requirement in requirements {
                result = result.and(
                    earlier_requirement
                        .check(&providers, &tokens, &mut Verified::default())
                        .await,
                );
            }

            let counter = if result.is_ok() {
                Counter::JwtAllowed
            } else {
                Counter::JwtDenied
            };
            metrics.add(Worker::current().index, counter, 1);
            match result {
                Ok(()) => Verdict::Extend(Extension::Claims(verified.claims, verified.edits)),
                Err(error) => Verdict::Reject(token_rejection(&target, &error)),
            }
        }))
    }
}

fn token_rejection(target: &str, error: &TokenError) -> Failure {
    // RFC 6750, 3.1: a request without a token gets no error code.
    let (status, challenge) = match error {
        TokenError::Missing => (401, "Bearer"),
        TokenError::Audience => (403, "Bearer error=\"invalid_token\""),
        _ => (401, "Bearer error=\"invalid_token\""),
    };

    let response = LocalResponse {
        headers: [
            ("www-authenticate", challenge),
            ("content-type", "text/plain"),
        ]
        .into_iter()
        .collect(),
        body: format!("{error}\n").into(),
        grpc_status: None,
    };
    Failure::local(status, format!("{target}: {error}"), response)
}
