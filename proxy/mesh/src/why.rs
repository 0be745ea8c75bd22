//! Explanation of how a request would be routed, for `diwan mesh why`.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::net::SocketAddr;

use tokio::time::Instant;

use crate::Diagnostic;
use crate::config::{Http, Listener, Mode, load};
use crate::request::Request;
use crate::route::{Action, HeaderMatch, Mismatch, PathMatch, Pattern, Route, Router, Target};

/// A hypothetical request whose routing is to be explained.
#[derive(Clone, Debug, Default)]
pub struct RouteQuery {
    /// Protocol name as in `downstream_protocol`, such as dubbo, bolt or Http1.
    pub protocol: String,
    /// Service name, or an HTTP path with an optional host prefix.
    pub target: String,
    /// Headers or attachments.
    pub headers: Vec<(String, String)>,
}

impl RouteQuery {
    fn is_http(&self) -> bool {
        self.protocol.to_ascii_lowercase().starts_with("http")
    }

    fn is_accepted_by(&self, listener: &Listener) -> bool {
        let Mode::Requests { accepts, .. } = &listener.mode else {
            return false;
        };
        if self.is_http() {
            let is_two = self.protocol.ends_with('2');
            return accepts
                .http
                .is_some_and(|http| http == Http::Any || (http == Http::Two) == is_two);
        }
        accepts
            .calls
            .iter()
            .any(|codec| codec.name() == self.protocol)
    }
}

impl Request for RouteQuery {
    fn authority(&self) -> Option<&str> {
        let (host, _) = self.target.split_once('/')?;
        Some(host).filter(|host| self.is_http() && !host.is_empty())
    }

    fn path(&self) -> Option<&str> {
        if !self.is_http() {
            return None;
        }
        let start = self.target.find('/').unwrap_or(self.target.len());
        let path = self.target[start..].split('?').next();
        Some(path.filter(|path| !path.is_empty()).unwrap_or("/"))
    }

    fn header(&self, name: &str) -> Option<Cow<'_, str>> {
        if name == "service" && !self.is_http() {
            return Some(Cow::Borrowed(&self.target));
        }
        let mut headers = self.headers.iter();
        let found = headers
            .find(|(key, _)| key == name || self.is_http() && key.eq_ignore_ascii_case(name));
        found.map(|(_, value)| Cow::Borrowed(value.as_str()))
    }

    fn peer(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 0))
    }

    fn moment(&self) -> Instant {
        Instant::now()
    }

    fn body_bytes(&self) -> u64 {
        0
    }

    fn headers(&self) -> Vec<(String, String)> {
        self.headers.clone()
    }
}

/// Explains the routing of a request on each listener that accepts its protocol. The output lists
/// the routes that do not match, the matching route and its target.
///
/// # Errors
///
/// Returns all diagnostics if the configuration is invalid.
pub fn why(file: &str, question: &RouteQuery) -> Result<String, Vec<Diagnostic>> {
    let (snapshot, _) = load(file, None)?;
    let mut text = String::new();
    for listener in snapshot.listeners.values() {
        if !question.is_accepted_by(listener) {
            continue;
        }
        let _ = writeln!(text, "listener {} at {}", listener.name, listener.address);
        for (kind, _) in &listener.filters {
            let _ = writeln!(text, "  filter {kind} runs");
        }
        match listener.router(&snapshot) {
            Some(router) => explain(&mut text, router, question),
            None => text.push_str("  has no routes: 404\n"),
        }
    }
    if text.is_empty() {
        let _ = writeln!(text, "no listener accepts {}", question.protocol);
    }
    Ok(text)
}

fn explain(text: &mut String, router: &Router, question: &RouteQuery) {
    let Some(host) = router.host(question.authority()) else {
        let authority = question.authority().unwrap_or("a request without a host");
        let _ = writeln!(
            text,
            "  router {}: no virtual host for {authority}: 404",
            router.name
        );
        return;
    };
    let _ = writeln!(text, "  router {}, virtual host {}", router.name, host.name);
    for route in &host.routes {
        let Some(mismatch) = route.matcher.mismatch(question) else {
            let _ = writeln!(text, "  {} matches", route.name);
            return follow(text, route);
        };
        let _ = writeln!(
            text,
            "  {} does not match: {}",
            route.name,
            reason(&mismatch, question)
        );
    }
    text.push_str("  no route matches: 404\n");
}

fn reason(mismatch: &Mismatch<'_>, question: &RouteQuery) -> String {
    match mismatch {
        Mismatch::Empty => "the route has no condition".to_owned(),
        Mismatch::Path(_) if question.path().is_none() => {
            "the route requires a path, and RPC calls have none".to_owned()
        }
        Mismatch::Path(wanted) => match wanted {
            PathMatch::Prefix(prefix) => format!("the path does not start with {prefix}"),
            PathMatch::Exact(path) => format!("the path is not {path}"),
            PathMatch::Regex(regex) => format!("the path does not match {regex}"),
        },
        Mismatch::Header(HeaderMatch { name, value }) => {
            let found = match question.header(name) {
                Some(found) => format!("is {found}"),
                None => "is missing".to_owned(),
            };
            match value {
                Pattern::Any => format!("{name} {found}"),
                Pattern::Text(wanted) => format!("{name} {found}, not {wanted}"),
                Pattern::Regex(regex) => format!("{name} {found} and does not match {regex}"),
            }
        }
    }
}

fn follow(text: &mut String, route: &Route) {
    match &route.action {
        Action::Direct { status, .. } => {
            let _ = writeln!(text, "  direct response: {status}");
        }
        Action::Redirect(rule) => {
            let _ = writeln!(text, "  redirected: {}", rule.code);
        }
        Action::Forward(forward) => {
            for (weight, target) in forward.targets.shares() {
                let _ = writeln!(
                    text,
                    "  {weight} % to cluster {}{}",
                    target.name,
                    hosts(target)
                );
            }
            let _ = writeln!(text, "  timeout {:?}", forward.timeout);
        }
    }
}

fn hosts(target: &Target) -> String {
    let Some(cluster) = &target.cluster else {
        return ", which does not exist: 404".to_owned();
    };
    let members = cluster.members();
    let hosts: Vec<_> = members
        .of(target.group)
        .map(|host| host.address.as_str())
        .collect();
    if !cluster.is_known() {
        return ", whose hosts are discovered from a registry".to_owned();
    }
    if hosts.is_empty() {
        return ", which has no matching host: 502".to_owned();
    }
    format!(": {}", hosts.join(", "))
}
