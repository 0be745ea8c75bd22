//! Request routing: selects a virtual host by authority, then its first matching route.

mod action;
mod matcher;
mod read;

use std::sync::Arc;

pub(crate) use action::{
    Action, Forward, HeaderOptions, Mirror, Redirect, RetryPolicy, Rewrite, Target, Targets,
};
pub(crate) use matcher::{HeaderMatch, Matcher, Mismatch, PathMatch, Pattern};
pub(crate) use read::read_router;

use crate::filter::Filter;
use crate::request::Request;

/// The rules of one `router_config_name`.
#[derive(Debug, Default)]
pub(crate) struct Router {
    pub(crate) name: String,
    pub(crate) hosts: Vec<VirtualHost>,
}

#[derive(Debug)]
pub(crate) struct VirtualHost {
    pub(crate) name: String,
    /// Domain patterns, in lower case.
    pub(crate) domains: Vec<String>,
    pub(crate) routes: Vec<Arc<Route>>,
}

/// Match conditions and the action for requests that satisfy them.
#[derive(Debug)]
pub(crate) struct Route {
    /// Position of the route in the configuration, shown by `diwan mesh why`.
    pub(crate) name: String,
    pub(crate) matcher: Matcher,
    pub(crate) action: Action,
    /// Per-route overrides of the listener's filters, by filter type.
    pub(crate) filters: Vec<(String, Arc<dyn Filter>)>,
}

impl Router {
    /// Returns the virtual host for an authority: an exact match, else the longest `*.suffix`, else
    /// `*`.
    pub(crate) fn host(&self, authority: Option<&str>) -> Option<&VirtualHost> {
        // Fast path for the common case of a single catch-all virtual host.
        if let [only] = self.hosts.as_slice()
            && let [domain] = only.domains.as_slice()
            && domain == "*"
        {
            return Some(only);
        }
        let authority = authority.unwrap_or_default().to_ascii_lowercase();
        // A domain matches the authority with or without its port.
        let bare = match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
            _ => &authority,
        };
        let rank = |domain: &str| match domain.strip_prefix('*') {
            Some("") => Some(0),
            Some(suffix) if bare.len() > suffix.len() && bare.ends_with(suffix) => {
                Some(domain.len())
            }
            None if domain == authority || domain == bare => Some(usize::MAX),
            _ => None,
        };
        let best = self.hosts.iter().filter_map(|host| {
            let ranks = host.domains.iter().filter_map(|domain| rank(domain));
            Some((ranks.max()?, host))
        });
        // On a tie, the first virtual host in the file wins.
        best.reduce(|best, next| if next.0 > best.0 { next } else { best })
            .map(|(_, host)| host)
    }

    pub(crate) fn find(&self, request: &dyn Request) -> Option<&Arc<Route>> {
        let host = self.host(request.authority())?;
        host.routes
            .iter()
            .find(|route| route.matcher.matches(request))
    }
}
