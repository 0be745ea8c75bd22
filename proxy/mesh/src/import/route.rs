//! Converts the routes of a gateway.
//!
//! A route whose requests or target cannot be determined responds with 501. Otherwise its requests
//! would reach a later route, or a path that the gateway has never offered.

use serde_json::{Map, Value, json};

use super::Gateway;
use super::cluster::Upstream;
use super::cors::{GlobalCors, convert_policy};
use super::definition::Definition;
use super::filters::{FilterEffects, filter_advice};
use super::predicates::{Conditions, PathPattern};
use super::rewrite::{PATH_FILTERS, PathChange};
use super::settings::Setting;

pub(super) struct RouteConverter<'a> {
    root: &'a Setting,
    default_filters: Vec<Definition<'a>>,
    cors: GlobalCors<'a>,
    sends_prefix: bool,
    response_timeout: Option<String>,
    connect_timeout: Option<String>,
    clusters: Vec<Value>,
    /// The filters that routes configure, which the listener must list.
    route_filters: Vec<String>,
    notes: &'a mut Vec<String>,
}

/// The parts of a route on which the members of a `Weight` group must agree.
#[derive(Default, PartialEq)]
struct Behaviour {
    conditions: Conditions,
    path_change: PathChange,
    effects: FilterEffects,
    timeout: Option<String>,
    /// The part that could not be converted, without which the route must not forward.
    obstacle: Option<String>,
}

struct GatewayRoute<'a> {
    id: String,
    behaviour: Behaviour,
    weight_group: Option<&'a str>,
    upstreams: Vec<(Upstream, u32)>,
}

/// Converts a duration of Spring, whose default unit is the millisecond.
fn read_duration(setting: Option<&Setting>) -> Option<String> {
    let setting = setting?;
    if let Some(milliseconds) = setting.parse_at::<i64>("") {
        // A negative value disables the timeout.
        return Some(if milliseconds > 0 {
            format!("{milliseconds}ms")
        } else {
            "24h".to_owned()
        });
    }

    let lowercase = setting.peek()?.to_ascii_lowercase();
    let text = lowercase.trim_start_matches("pt");
    let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit());
    (unit != text && ["ms", "s", "m", "h"].contains(&unit)).then(|| {
        setting.mark_as_read();
        text.to_owned()
    })
}

impl<'a> RouteConverter<'a> {
    pub(super) fn new(
        root: &'a Setting,
        gateway: &Gateway<'a>,
        notes: &'a mut Vec<String>,
    ) -> Self {
        let is_enabled = |path| {
            gateway
                .find(path)
                .and_then(|it| it.parse_at(""))
                .unwrap_or(true)
        };
        let response_timeout = read_duration(gateway.find("httpclient.response-timeout"));
        if response_timeout.is_none() {
            notes.push("A route without a timeout waits 60 s for a response. The gateway has no such limit.".into());
        }

        Self {
            root,
            default_filters: Definition::read_all(gateway.find("default-filters")),
            cors: GlobalCors::read(gateway, notes),
            sends_prefix: is_enabled("x-forwarded.prefix-enabled"),
            response_timeout,
            connect_timeout: read_duration(gateway.find("httpclient.connect-timeout")),
            clusters: Vec::new(),
            route_filters: Vec::new(),
            notes,
        }
    }

    pub(super) fn convert_all(&mut self, definitions: &[&'a Setting]) -> Vec<Value> {
        let mut ordered = Vec::from_iter(definitions.iter().copied().enumerate());
        ordered.retain(|(_, route)| {
            let is_disabled = route.parse_at("enabled") == Some(false);
            if is_disabled {
                route.mark_as_read();
            }
            !is_disabled
        });
        ordered.sort_by_cached_key(|(_, route)| route.parse_at::<i64>("order").unwrap_or(0));

        let mut routes: Vec<GatewayRoute<'_>> = Vec::new();
        for (index, definition) in ordered {
            let route = self.read_route(index, definition);
            let is_in_group = |it: &&mut GatewayRoute<'_>| {
                it.weight_group.is_some() && it.weight_group == route.weight_group
            };
            match routes.iter_mut().find(is_in_group) {
                Some(first)
                    if first.behaviour == route.behaviour && first.has_same_host(&route) =>
                {
                    first.upstreams.extend(route.upstreams);
                }
                Some(first) => {
                    first.behaviour.obstacle = Some(format!(
                        "the weight shared with {}, which has other settings",
                        route.id
                    ));
                }
                None => routes.push(route),
            }
        }

        let mut converted = Vec::new();
        for route in &routes {
            converted.extend(
                route
                    .behaviour
                    .conditions
                    .paths()
                    .iter()
                    .map(|path| self.build_route(route, path)),
            );
        }
        converted
    }

    /// Returns the listener's filters and the clusters.
    pub(super) fn finish(mut self) -> (Vec<Value>, Vec<Value>) {
        let mut filters = vec![json!({"type": "forwarded"})];
        if !self.sends_prefix {
            filters[0]["config"] = json!({"send_prefix": false});
        }

        if let Some(policy) = self.cors.listener_policy() {
            filters.push(json!({"type": "cors", "config": policy}));
            self.route_filters.retain(|kind| kind != "cors");
        } else {
            self.notes.push(
                "There is no CORS policy for all paths. Unlike the gateway, the proxy then forwards preflights to \
                 the hosts: add the filter cors.".into(),
            );
        }

        self.route_filters.sort();
        self.route_filters.dedup();
        filters.extend(self.route_filters.iter().map(|kind| json!({"type": kind})));
        (filters, self.clusters)
    }

    fn read_route(&mut self, index: usize, definition: &'a Setting) -> GatewayRoute<'a> {
        let id = definition
            .text("id")
            .map_or_else(|| format!("route-{index}"), str::to_owned);
        let mut behaviour = Behaviour {
            timeout: read_duration(definition.find("metadata.response-timeout"))
                .or(self.response_timeout.clone()),
            ..Behaviour::default()
        };

        let mut weight = None;
        for predicate in Definition::read_all(definition.find("predicates")) {
            let result = if predicate.name == "Weight" {
                weight = predicate.argument(0, "group").zip(
                    predicate
                        .argument(1, "weight")
                        .and_then(|it| it.parse::<u16>().ok()),
                );
                weight.map(drop)
            } else {
                behaviour.conditions.add(&predicate)
            };
            if result.is_none() {
                predicate.mark_as_reported();
                behaviour.obstacle = Some(format!("the predicate {}", predicate.name));
            }
        }

        self.read_filters(&id, definition, &mut behaviour);
        if let Some(policy) = definition.find("metadata.cors") {
            behaviour
                .effects
                .overrides
                .insert("cors".into(), convert_policy(policy, self.notes));
        }

        let uri = definition.text("uri").unwrap_or_default();
        let upstream = Upstream::parse(uri, self.root, self.notes);
        if upstream.is_none() && behaviour.effects.status.is_none() {
            behaviour.obstacle = Some(format!("the uri {uri:?}"));
        }

        let share = weight.map_or(1, |(_, share)| share.into());
        GatewayRoute {
            id,
            behaviour,
            weight_group: weight.map(|(group, _)| group),
            upstreams: upstream
                .map(|upstream| (upstream, share))
                .into_iter()
                .collect(),
        }
    }

    fn read_filters(&mut self, id: &str, definition: &Setting, behaviour: &mut Behaviour) {
        let own_filters = Definition::read_all(definition.find("filters"));
        let own_place = format!("Route {id}");

        // Spring orders the filters of both lists by their positions in them.
        let defaults = self
            .default_filters
            .iter()
            .enumerate()
            .map(|it| (it, "default-filters"));
        let mut filters = Vec::from_iter(
            defaults.chain(own_filters.iter().enumerate().map(|it| (it, &*own_place))),
        );
        filters.sort_by_key(|((position, _), _)| *position);

        for ((_, filter), place) in filters {
            let name = filter.name;
            if PATH_FILTERS.contains(&name) {
                if behaviour.path_change.add(filter).is_none() {
                    filter.mark_as_reported();
                    behaviour.obstacle = Some(format!(
                        "the filter {name} with these arguments or other path filters"
                    ));
                }
            } else if behaviour.effects.add(filter).is_none() {
                filter.mark_as_reported();
                self.notes.push(format!(
                    "{place}: the filter {name} is not converted, and requests pass without it.{}",
                    filter_advice(name)
                ));
            } else if name == "RequestRateLimiter" {
                self.notes.push(format!(
                    "{place}: the key resolver of {name} is Java code. The limit applies to each client address, \
                     on each proxy: check its key and shared."
                ));
            }
        }
    }

    fn build_route(&mut self, route: &GatewayRoute<'_>, path: &PathPattern) -> Value {
        let Behaviour {
            conditions,
            path_change,
            effects,
            obstacle,
            ..
        } = &route.behaviour;
        let id = &route.id;
        let mut converted = json!({"name": id, "match": conditions.build_match(path)});

        let lacks_variable = *path_change != PathChange::None && path_change.build(path).is_none();
        if let Some(obstacle) = obstacle
            .as_deref()
            .or(lacks_variable.then_some("a variable of SetPath"))
        {
            self.notes.push(format!(
                "Route {id} responds with 501 until you complete it: {obstacle} is not converted."
            ));
            converted["direct_response"] =
                json!({"status": 501, "body": format!("the route {id} is not converted\n")});
            return converted;
        }

        let mut action = Map::new();
        match effects.status {
            Some(status) => converted["direct_response"] = json!({"status": status}),
            None => self.write_forwarding(route, path, &mut action),
        }
        effects.response_headers.write_to("response", &mut action);
        if !action.is_empty() {
            converted["route"] = action.into();
        }

        let mut overrides = effects.overrides.clone();
        if let Some(policy) = self.cors.route_policy(&path.source) {
            overrides.entry("cors").or_insert_with(|| policy.clone());
        }
        for pattern in self.cors.partial_patterns(&path.source) {
            self.notes.push(format!("Route {id}: the CORS policy for {pattern} is not converted, because it covers only a part of the route."));
        }
        if !overrides.is_empty() {
            self.route_filters.extend(overrides.keys().cloned());
            converted["per_filter_config"] = overrides.into();
        }
        converted
    }

    fn write_forwarding(
        &mut self,
        route: &GatewayRoute<'_>,
        path: &PathPattern,
        action: &mut Map<String, Value>,
    ) {
        let Behaviour {
            path_change,
            effects,
            timeout,
            ..
        } = &route.behaviour;
        let mut set = |key: &str, value: Value| action.insert(key.to_owned(), value);

        let weighted = Vec::from_iter(route.upstreams.iter().map(|(upstream, weight)| {
            json!({"cluster": {"name": self.add_cluster(&upstream.cluster), "weight": weight}})
        }));
        match &weighted[..] {
            [only] => set("cluster_name", only["cluster"]["name"].clone()),
            _ => set("weighted_clusters", weighted.into()),
        };
        if let Some(timeout) = timeout {
            set("timeout", json!(timeout));
        }
        if let Some((regex, substitution)) = path_change.build(path) {
            set(
                "regex_rewrite",
                json!({"pattern": {"regex": regex}, "substitution": substitution}),
            );
        }

        let mut headers = effects.request_headers.clone();
        if let Some(host) = &effects.host {
            set("host_rewrite", json!(host));
        } else if !effects.preserves_host {
            match &route.upstreams[..] {
                [
                    (
                        Upstream {
                            authority: Some(authority),
                            ..
                        },
                        _,
                    ),
                ] => drop(set("host_rewrite", json!(authority))),
                _ => headers.set("Host", "%upstream_host%"),
            }
        }

        headers.write_to("request", action);
    }

    /// Adds a cluster unless it exists, and returns its name.
    fn add_cluster(&mut self, cluster: &Value) -> Value {
        if !self.clusters.iter().any(|it| it["name"] == cluster["name"]) {
            let mut cluster = cluster.clone();
            if let Some(timeout) = &self.connect_timeout {
                cluster["connect_timeout"] = json!(timeout);
            }
            self.clusters.push(cluster);
        }
        cluster["name"].clone()
    }
}

impl GatewayRoute<'_> {
    /// Returns whether one rule gives the hosts of both routes their `Host` header. A host with a name
    /// may depend on it.
    fn has_same_host(&self, other: &Self) -> bool {
        let mut upstreams = self.upstreams.iter().chain(&other.upstreams);
        self.behaviour.effects.preserves_host
            || upstreams.all(|(it, _)| it.cluster["type"] != "STRICT_DNS")
    }
}
