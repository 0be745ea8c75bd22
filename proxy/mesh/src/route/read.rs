//! Parsing of the router configuration.

use std::sync::Arc;

use super::action::HashKey;
use super::matcher::read_variable;
use super::{
    Action, Forward, HeaderRules, Matcher, Mirror, PathMatch, Redirect, RetryPolicy, Rewrite,
    Route, Router, Target, Targets, VirtualHost, read_regex,
};
use crate::cluster::Metadata;
use crate::config::{HttpVersion, Report, Section, files, read_metadata, read_tree};
use crate::filter::{self, Environment, Phase};

/// The objects that routes refer to by name.
struct Context<'c> {
    environment: &'c Environment<'c>,
}

pub(crate) fn read_router(
    report: &Report,
    section: &Section<'_>,
    environment: &Environment<'_>,
) -> Option<Router> {
    let context = Context { environment };
    let name = section.required("router_config_name")?.to_owned();
    let outer = HeaderRules::read(section);
    let mut hosts: Vec<_> = section
        .sections("virtual_hosts")
        .iter()
        .map(|host| context.virtual_host(host, &outer))
        .collect();
    if let Some(folder) = section.text("router_configs") {
        match files(folder) {
            Ok(files) => {
                for file in files {
                    let Some(tree) = read_tree(report, &file) else {
                        continue;
                    };
                    if let Some(host) = Section::root(report, &file, &tree) {
                        hosts.push(context.virtual_host(&host, &outer));
                    }
                }
            }
            Err(error) => section.error("router_configs", format!("{folder}: {error}")),
        }
    }
    Some(Router { name, hosts })
}

impl Context<'_> {
    fn virtual_host(&self, section: &Section<'_>, outer: &[HeaderRules; 2]) -> VirtualHost {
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
        let [request, response] = HeaderRules::read(section);
        let outer = [request.and(&outer[0]), response.and(&outer[1])];
        let routes = section.sections("routers");
        let routes = routes.iter().enumerate().filter_map(|(index, route)| {
            let name = format!("{name}[{index}]");
            self.route(route, name, &outer).map(Arc::new)
        });
        let routes = routes.collect();
        if let Some(filters) = section
            .section("per_filter_config")
            .filter(|it| !it.unread_keys().is_empty())
        {
            filters.discard("", "has no effect on a virtual host: set it on each route");
        }
        VirtualHost {
            name,
            domains,
            routes,
        }
    }

    fn route(
        &self,
        section: &Section<'_>,
        name: String,
        outer: &[HeaderRules; 2],
    ) -> Option<Route> {
        let direct = section.section("direct_response");
        let status = direct.as_ref().and_then(|direct| direct.number("status"));
        let matcher = match section.section("match") {
            Some(conditions) => Matcher::read(&conditions, matches!(status, Some(401 | 403)))?,
            None => Matcher::default(),
        };
        // Route metadata is only used by a control plane.
        section.not_needed(&["metadata"]);
        let filters = section.section("per_filter_config");
        let filters = filters.map(|filters| filters.named_sections());
        let filters = filters
            .unwrap_or_default()
            .into_iter()
            .filter_map(|(kind, config)| {
                let filter = filter::read_filter(kind, &config, self.environment)?;
                if filter.phase() == Phase::BeforeRoute {
                    // Any of these filters can reject a request.
                    config.mark_as_restriction();
                    config.warn("", "has no effect: this filter runs before routing");
                    return None;
                }
                Some((kind.to_owned(), filter))
            });
        let filters = filters.collect();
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
        } else if let Some(route) = section.section("route") {
            let mirror = section.section("request_mirror_policies");
            let mirror = mirror.filter(|mirror| mirror.has("cluster"));
            let mut forward = self.forward(&route, &matcher, outer)?;
            forward.mirror = mirror.and_then(|mirror| {
                Some(Mirror {
                    target: self.target(&mirror, "cluster", &Metadata::new())?,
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
            filters,
        })
    }

    fn target(&self, section: &Section<'_>, key: &str, wanted: &Metadata) -> Option<Target> {
        let name = section.required(key)?;
        let cluster = self.environment.clusters.get(name).cloned();
        if cluster.is_none() {
            section.warn(
                key,
                format!("unknown cluster {name:?}: requests will fail with 404"),
            );
        }
        Some(Target {
            name: name.to_owned(),
            group: cluster.as_ref().map_or(0, |cluster| cluster.group(wanted)),
            cluster,
        })
    }

    fn forward(
        &self,
        section: &Section<'_>,
        matcher: &Matcher,
        outer: &[HeaderRules; 2],
    ) -> Option<Forward> {
        let wanted = read_metadata(section, "metadata_match");
        let weighted = section.sections("weighted_clusters");
        let targets = if weighted.is_empty()
            && !section.has("cluster_name")
            && section.has("cluster_variable")
        {
            let targets = self.environment.clusters.iter().map(|(name, cluster)| {
                let target = Target {
                    name: name.clone(),
                    group: cluster.group(&wanted),
                    cluster: Some(cluster.clone()),
                };
                (name.clone(), target)
            });
            Targets::Named(
                read_variable(section, "cluster_variable")?,
                targets.collect(),
            )
        } else if weighted.is_empty() {
            Targets::One(self.target(section, "cluster_name", &wanted)?)
        } else {
            section.not_needed(&["cluster_name"]);
            let parts = weighted.iter().filter_map(|part| {
                let part = part.section("cluster")?;
                let mut wanted = wanted.clone();
                wanted.extend(read_metadata(&part, "metadata_match"));
                let weight = part.number("weight").unwrap_or(0);
                Some((weight, self.target(&part, "name", &wanted)?))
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
            Targets::Weighted { total, parts }
        };
        let retry = section.section("retry_policy").and_then(|retry| {
            let timeout = retry.duration("retry_timeout");
            if !retry.flag("retry_on") {
                // MOSN still limits the only attempt.
                retry.not_needed(&["num_retries", "status_codes"]);
                return timeout.map(|_| RetryPolicy {
                    timeout,
                    ..RetryPolicy::default()
                });
            }

            Some(RetryPolicy {
                count: retry.number("num_retries").unwrap_or(1),
                timeout,
                codes: read_codes(&retry),
            })
        });
        let prefix = match &matcher.path {
            Some(PathMatch::Prefix(prefix) | PathMatch::Exact(prefix)) => Some(prefix.clone()),
            _ => None,
        };
        let prefix_rewrite = section.text("prefix_rewrite").and_then(|instead| {
            if prefix.is_none() {
                section.warn(
                    "prefix_rewrite",
                    "has no effect: the route matches neither a prefix nor a path",
                );
            }
            Some((prefix?, instead.to_owned()))
        });
        let regex_rewrite = section.section("regex_rewrite").and_then(|rewrite| {
            let pattern = rewrite.section("pattern")?;
            let regex = read_regex(&pattern, "regex", pattern.required("regex")?)?;
            Some((
                regex,
                rewrite.text("substitution").unwrap_or_default().to_owned(),
            ))
        });
        let text = |key| section.text(key).map(str::to_owned);
        let rewrite = Rewrite {
            prefix: prefix_rewrite,
            regex: regex_rewrite,
            host: text("host_rewrite"),
            auto_host: section.flag("auto_host_rewrite"),
            auto_host_header: text("auto_host_rewrite_header"),
        };
        let hash = section.sections("hash_policy");
        let hash = hash.iter().find_map(|policy| {
            if let Some(header) = policy.section("header") {
                return Some(HashKey::Header(
                    header.required("key")?.to_ascii_lowercase(),
                ));
            }
            if let Some(cookie) = policy.section("cookie") {
                cookie.not_needed(&["path", "ttl"]);
                return Some(HashKey::Cookie(cookie.required("name")?.to_owned()));
            }
            policy.section("source_ip").map(|_| HashKey::SourceIp)
        });
        let [request, response] = HeaderRules::read(section);
        Some(Forward {
            targets,
            own_timeout: section.duration("timeout"),
            version: section
                .text("upstream_protocol")
                .and_then(HttpVersion::parse),
            retry,
            rewrite,
            request_headers: request.and(&outer[0]),
            response_headers: response.and(&outer[1]),
            hash,
            mirror: None,
        })
    }
}

fn read_codes(section: &Section<'_>) -> Vec<u16> {
    let codes = section.numbers("status_codes");
    codes
        .into_iter()
        .filter_map(|code| u16::try_from(code).ok())
        .collect()
}
