//! Parsing of the router configuration.

use std::sync::Arc;

use super::action::HashKey;
use super::matcher::read_variable;
use super::rewrite::parse_substitution;
use super::{
    Action, Forward, HeaderRules, Matcher, Mirror, PathMatch, Redirect, RetryPolicy, Rewrite,
    Route, Router, Target, Targets, VirtualHost, read_regex,
};
use crate::cluster::Metadata;
use crate::config::{HttpVersion, LoadContext, Section, read_metadata, read_tree};
use crate::edge::CorsPolicy;
use crate::filter::{self, Filter, FilterEnvironment, Phase};

/// The objects that routes refer to by name.
struct RouteParser<'c> {
    environment: &'c FilterEnvironment<'c>,
}

/// The contents of a route's `per_filter_config`.
#[derive(Default)]
struct FilterOverrides {
    filters: Vec<(String, Arc<dyn Filter>)>,
    cors: Option<Arc<CorsPolicy>>,
    skips_login: bool,
}

pub(crate) fn read_router(
    context: &LoadContext,
    section: &Section<'_>,
    environment: &FilterEnvironment<'_>,
) -> Option<Router> {
    let parser = RouteParser { environment };
    let name = section.required_text("router_config_name")?.to_owned();
    section.name_state_owner(&name);
    let outer_rules = HeaderRules::read(section);

    let mut hosts: Vec<_> = section
        .sections("virtual_hosts")
        .iter()
        .map(|host| parser.read_virtual_host(host, &outer_rules))
        .collect();

    if let Some(directory) = section.text("router_configs") {
        match context.sources.list_config_files(directory) {
            Ok(files) => {
                for file in files {
                    let Some(tree) = read_tree(context, &file) else {
                        continue;
                    };
                    if let Some(host) = Section::root(context, &file, &tree) {
                        hosts.push(parser.read_virtual_host(&host, &outer_rules));
                    }
                }
            }
            Err(error) => section.error("router_configs", format!("{directory}: {error}")),
        }
    }

    let has_cors_routes = hosts
        .iter()
        .flat_map(|host| &host.routes)
        .any(|route| route.cors.is_some());
    Some(Router {
        name,
        hosts,
        has_cors_routes,
    })
}

impl RouteParser<'_> {
    /// Parses a virtual host and its routes. `outer_rules` holds the router's header rules for
    /// requests and for responses, which apply after those of the virtual host.
    fn read_virtual_host(
        &self,
        section: &Section<'_>,
        outer_rules: &[HeaderRules; 2],
    ) -> VirtualHost {
        let name = section.text("name").unwrap_or_default().to_owned();
        let domains: Vec<_> = section
            .strings("domains")
            .iter()
            .map(|domain| domain.to_ascii_lowercase())
            .collect();

        if domains.is_empty() {
            section.error(
                "domains",
                "is missing: list the host names, or \"*\" for all",
            );
        }

        section.name_state_owner(domains.first().filter(|_| name.is_empty()).unwrap_or(&name));
        let [request, response] = HeaderRules::read(section);
        let outer_rules = [
            request.followed_by(&outer_rules[0]),
            response.followed_by(&outer_rules[1]),
        ];
        let mut login_paths = Vec::new();
        let route_sections = section.sections("routers");
        let routes = route_sections
            .iter()
            .enumerate()
            .filter_map(|(index, section)| {
                let name = section
                    .text("name")
                    .map_or_else(|| format!("{name}[{index}]"), str::to_owned);
                let mut route = self.read_route(section, name, &outer_rules)?;
                match &mut route.login_exemption {
                    Some(guarded) => guarded.clone_from(&login_paths),
                    None => login_paths.extend(route.matcher.paths().cloned()),
                }
                Some(Arc::new(route))
            });
        let routes = routes.collect();

        if let Some(filters) = section
            .section("per_filter_config")
            .filter(|config| !config.unread_keys().is_empty())
        {
            filters.discard("", "has no effect on a virtual host: set it on each route");
        }

        VirtualHost {
            name,
            domains,
            routes,
        }
    }

    /// Parses a route: its conditions, its own filters and its action. `outer_rules` holds the
    /// header rules of its virtual host and router, for requests and for responses.
    fn read_route(
        &self,
        section: &Section<'_>,
        name: String,
        outer_rules: &[HeaderRules; 2],
    ) -> Option<Route> {
        let direct = section.section("direct_response");
        let status = direct.as_ref().and_then(|direct| direct.number("status"));
        let conditions = section.section("match");
        let owner = section
            .text("name")
            .map(str::to_owned)
            .or_else(|| Some(conditions.as_ref()?.fingerprint(&[])));
        section.name_state_owner(&owner.unwrap_or_default());

        let matcher = match conditions {
            // A route that responds with 401 or 403 is an access rule.
            Some(conditions) => Matcher::read(&conditions, matches!(status, Some(401 | 403)))?,
            None => Matcher::default(),
        };

        // Route metadata is only used by a control plane.
        section.accept_unused(&["metadata"]);
        let overrides = self.read_filter_overrides(section);

        let forward_section = section.section("route");
        let [request_headers, response_headers] = forward_section
            .as_ref()
            .map(HeaderRules::read)
            .unwrap_or_default();
        let effect = describe_effect(section, forward_section.as_ref(), &matcher);

        let action = if let Some(direct) = direct {
            Action::Direct {
                status: status.unwrap_or(200),
                body: direct.text("body").unwrap_or_default().to_owned(),
            }
        } else if let Some(redirect) = section.section("redirect") {
            let text = |key| redirect.text(key).map(str::to_owned);
            Action::Redirect(Redirect {
                code: redirect.number("response_code").unwrap_or(301),
                path: text("path_redirect"),
                host: text("host_redirect"),
                scheme: text("scheme_redirect"),
            })
        } else if let Some(route) = &forward_section {
            let mirror = section
                .section("request_mirror_policies")
                .filter(|mirror| mirror.has_value("cluster"));
            let mut forward = self.read_forward(
                route,
                &matcher,
                request_headers.followed_by(&outer_rules[0]),
            )?;
            forward.mirror = mirror.and_then(|mirror| {
                Some(Mirror {
                    target: self.read_target(&mirror, "cluster", &Metadata::new())?,
                    percent: mirror.percent("percent").unwrap_or(100.0),
                })
            });
            Action::Forward(Box::new(forward))
        } else {
            section.error("", "has neither route, redirect nor direct_response");
            return None;
        };

        Some(Route {
            name,
            matcher,
            action,
            filters: overrides.filters,
            cors: overrides.cors,
            login_exemption: overrides.skips_login.then(Vec::new),
            response_headers: response_headers.followed_by(&outer_rules[1]),
            effect,
        })
    }

    fn read_filter_overrides(&self, route: &Section<'_>) -> FilterOverrides {
        let mut overrides = FilterOverrides::default();
        let by_kind = route.section("per_filter_config");
        for (kind, config) in by_kind.iter().flat_map(Section::named_sections) {
            match kind {
                "cors" => overrides.cors = Some(CorsPolicy::read(&config)),
                "ext_authz" => overrides.skips_login = filter::is_login_disabled(&config),
                "forwarded" => reject_early_filter(&config),
                _ => match filter::read_filter(kind, &config, self.environment) {
                    Some(filter) if filter.phase() == Phase::BeforeRoute => {
                        reject_early_filter(&config)
                    }
                    Some(filter) => overrides.filters.push((kind.to_owned(), filter)),
                    None => {}
                },
            }
        }
        overrides
    }

    fn read_target(&self, section: &Section<'_>, key: &str, labels: &Metadata) -> Option<Target> {
        let name = section.required_text(key)?;
        let cluster = self.environment.clusters.get(name).cloned();

        if cluster.is_none() {
            section.warn_undefined(
                key,
                name,
                format!("unknown cluster {name:?}: requests will fail with 404"),
            );
        }

        Some(Target {
            name: name.to_owned(),
            group: cluster
                .as_ref()
                .map_or(0, |cluster| cluster.group_index(labels)),
            cluster,
        })
    }

    /// Parses the action of a route that forwards requests to clusters.
    fn read_forward(
        &self,
        section: &Section<'_>,
        matcher: &Matcher,
        request_headers: HeaderRules,
    ) -> Option<Forward> {
        let labels = read_metadata(section, "metadata_match");
        let weighted = section.sections("weighted_clusters");
        let targets = self.read_targets(section, &weighted, &labels)?;
        let retry = section
            .section("retry_policy")
            .and_then(|retry| read_retry_policy(&retry));
        let rewrite = read_rewrite(section, matcher);
        let hash_policies = section.sections("hash_policy");
        let hash = hash_policies.iter().find_map(read_hash_key);

        Some(Forward {
            targets,
            configured_timeout: section.duration("timeout"),
            version: section
                .text("upstream_protocol")
                .and_then(HttpVersion::parse),
            retry,
            rewrite,
            removed_caller_headers: section
                .strings("caller_headers_to_remove")
                .into_iter()
                .map(str::to_owned)
                .collect(),
            request_headers,
            hash,
            mirror: None,
        })
    }

    /// Parses the clusters to which a route forwards: several by weight, the one that a variable
    /// names, or a single one. `labels` selects a subset of their hosts.
    fn read_targets(
        &self,
        section: &Section<'_>,
        weighted: &[Section<'_>],
        labels: &Metadata,
    ) -> Option<Targets> {
        if !weighted.is_empty() {
            section.accept_unused(&["cluster_name"]);
            let parts = weighted.iter().filter_map(|part| {
                let part = part.section("cluster")?;
                let mut labels = labels.clone();
                labels.extend(read_metadata(&part, "metadata_match"));
                let weight = part.number("weight").unwrap_or(0);
                Some((weight, self.read_target(&part, "name", &labels)?))
            });

            let parts: Vec<(u32, Target)> = parts.collect();
            let total = parts.iter().map(|(weight, _)| weight).sum();
            if total == 0 {
                section.error(
                    "weighted_clusters",
                    "the total weight must be greater than 0",
                );
                return None;
            }
            return Some(Targets::Weighted { total, parts });
        }

        if !section.has_value("cluster_name") && section.has_value("cluster_variable") {
            // The variable may name any cluster, so each one gets a target.
            let targets = self.environment.clusters.iter().map(|(name, cluster)| {
                let target = Target {
                    name: name.clone(),
                    group: cluster.group_index(labels),
                    cluster: Some(cluster.clone()),
                };
                (name.clone(), target)
            });
            return Some(Targets::Named(
                read_variable(section, "cluster_variable")?,
                targets.collect(),
            ));
        }

        self.read_target(section, "cluster_name", labels)
            .map(Targets::One)
    }
}

/// Rejects a route's settings for a filter that runs before routing. Any of these filters can reject
/// a request.
fn reject_early_filter(config: &Section<'_>) {
    config.mark_as_restriction();
    config.warn("", "has no effect: this filter runs before routing");
}

/// Returns the [effect](Route::effect) of a route whose `route` section is `forward`.
fn describe_effect(
    route: &Section<'_>,
    forward: Option<&Section<'_>>,
    matcher: &Matcher,
) -> String {
    let mut effect = route.fingerprint(&["name", "match", "route", "request_mirror_policies"]);
    if let Some(forward) = forward {
        effect += &forward.fingerprint(&[
            "timeout",
            "retry_policy",
            "hash_policy",
            "response_headers_to_add",
            "response_headers_to_remove",
        ]);
        if forward.has_value("prefix_rewrite") {
            effect += &matcher.summary();
        }
    }
    effect
}

/// Parses a `retry_policy`. Returns `None` if it neither allows retries nor limits an attempt.
fn read_retry_policy(retry: &Section<'_>) -> Option<RetryPolicy> {
    let timeout = retry.duration("retry_timeout");
    if !retry.flag("retry_on") {
        // MOSN still limits the only attempt.
        retry.accept_unused(&["num_retries", "status_codes"]);
        return timeout.map(|_| RetryPolicy {
            timeout,
            ..RetryPolicy::default()
        });
    }

    Some(RetryPolicy {
        count: retry.number("num_retries").unwrap_or(1),
        timeout,
        codes: read_status_codes(retry),
    })
}

/// Parses the changes that a route makes to the path and the host of a request.
fn read_rewrite(section: &Section<'_>, matcher: &Matcher) -> Rewrite {
    // `prefix_rewrite` replaces the part of the path that the route has matched.
    let prefix = match &matcher.path {
        Some(PathMatch::Prefix(prefix) | PathMatch::Exact(prefix)) => Some(prefix.clone()),
        _ => None,
    };
    let prefix_rewrite = section.text("prefix_rewrite").and_then(|replacement| {
        if prefix.is_none() {
            section.warn(
                "prefix_rewrite",
                "has no effect: the route matches neither a prefix nor a path",
            );
        }
        Some((prefix?, replacement.to_owned()))
    });

    let regex_rewrite = section.section("regex_rewrite").and_then(|rewrite| {
        let pattern = rewrite.section("pattern")?;
        let regex = read_regex(&pattern, "regex", pattern.required_text("regex")?)?;
        Some((
            regex,
            parse_substitution(rewrite.text("substitution").unwrap_or_default()),
        ))
    });

    let text = |key| section.text(key).map(str::to_owned);
    Rewrite {
        prefix: prefix_rewrite,
        regex: regex_rewrite,
        host: text("host_rewrite"),
        auto_host: section.flag("auto_host_rewrite"),
        auto_host_header: text("auto_host_rewrite_header"),
    }
}

/// Parses an entry of `hash_policy`, which names the part of a request that selects its host.
fn read_hash_key(policy: &Section<'_>) -> Option<HashKey> {
    if let Some(header) = policy.section("header") {
        return Some(HashKey::Header(
            header.required_text("key")?.to_ascii_lowercase(),
        ));
    }
    if let Some(cookie) = policy.section("cookie") {
        cookie.accept_unused(&["path", "ttl"]);
        return Some(HashKey::Cookie(cookie.required_text("name")?.to_owned()));
    }
    policy.section("source_ip").map(|_| HashKey::SourceIp)
}

fn read_status_codes(section: &Section<'_>) -> Vec<u16> {
    let codes = section.numbers("status_codes");
    codes
        .into_iter()
        .filter_map(|code| u16::try_from(code).ok())
        .collect()
}
