//! The routes of the admin API, with one table per area.
//!
//! A route is declared only here. The routers bind their handlers to these constants. A node's
//! authorisation, the text at `GET /`, `docs/openapi.json` and the admin API's rows in
//! `docs/reference/permissions.md` are derived from them.

/// Declares the routes of an area. Each entry has the name of its constant, the [`Method`], the
/// path, the [`Access`], a summary, and the calls that describe its types in the OpenAPI document.
macro_rules! routes {
    ($(
        $name:ident: $method:ident $path:literal, $access:ident $(($kind:ident))?, $summary:literal,
        [$($types:tt)*];
    )*) => {
        $(
            #[doc = $summary]
            pub const $name: super::Route = super::Route {
                method: super::Method::$method,
                path: $path,
                access: super::Access::$access $((super::GrantKind::$kind))?,
                summary: $summary,
            };
        )*

        pub(super) const AREA: super::Area = super::Area {
            routes: &[$($name),*],
            #[cfg(test)]
            describe: |api| {
                $(api.add($name) $($types)*;)*
            },
        };
    };
}

pub mod alerts;
pub mod config;
pub mod db;
pub mod job;
pub mod metrics;
pub mod mq;
pub mod node;
pub mod observe;
pub mod quota;
pub mod registry;
pub mod rollout;
pub mod saga;
pub mod tx;
pub mod users;

/// The areas, in the order of the generated documents.
pub(crate) const AREAS: &[Area] = &[
    node::AREA,
    db::AREA,
    config::AREA,
    users::AREA,
    registry::AREA,
    rollout::AREA,
    tx::AREA,
    saga::AREA,
    job::AREA,
    mq::AREA,
    quota::AREA,
    observe::AREA,
    metrics::AREA,
    alerts::AREA,
];

pub(crate) struct Area {
    routes: &'static [Route],
    /// Adds the routes with their types to the OpenAPI document.
    #[cfg(test)]
    pub(crate) describe: fn(&mut crate::openapi::Api),
}

/// One method on one path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub method: Method,
    /// The path, in which a segment such as `{name}` is a parameter.
    pub path: &'static str,
    pub access: Access,
    pub summary: &'static str,
}

impl Route {
    /// Returns whether a request's path, before percent-decoding, has the form of this route's
    /// path.
    pub fn matches_path(&self, path: &str) -> bool {
        let mut segments = path.split('/');
        let has_all_segments = self.path.split('/').all(|expected| {
            let segment = segments.next();
            segment.is_some_and(|segment| segment == expected || expected.starts_with('{'))
        });

        has_all_segments && segments.next().is_none()
    }
}

/// The HTTP method of a route. A `Get` route also serves `HEAD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    Put,
    Post,
    Delete,
}

impl Method {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Put => "PUT",
            Self::Post => "POST",
            Self::Delete => "DELETE",
        }
    }
}

/// The callers that may use a route, from the least to the most restrictive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    /// Every client. The console's login must serve the route, because it has no caller.
    Public,
    /// Every user, even without a role. The console's login must serve the route.
    Login,
    /// Every user with a role or a grant. The handler must omit what the caller may not read.
    AnyRight,
    /// Every user with a role.
    AnyRole,
    /// A user who may read some objects of a kind. The handler must omit the others.
    ReadSome(GrantKind),
    /// A user who may read the object that the request names. The handler must check that.
    Read(GrantKind),
    /// A viewer who is not limited to namespaces, an operator or an administrator.
    Viewer,
    /// A user who may register the instance that the request names. The handler must check that.
    Register,
    /// A user who may change some objects of a kind. The handler must check each change.
    WriteSome(GrantKind),
    /// A user who may change the object that the request names. The handler must check that.
    Write(GrantKind),
    /// A user who may approve the proposal that the request names, or its author. The handler must
    /// check that.
    Decide,
    /// An operator or an administrator.
    Operator,
    /// An administrator.
    Admin,
}

/// The objects to which a grant gives access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrantKind {
    /// The configurations and services of a namespace.
    Namespaces,
    /// The jobs and runs of an application.
    Jobs,
    /// The traffic rules of an application.
    Rules,
    /// Topics and consumer groups.
    Queue,
}

/// Returns the access of the route that serves a request. If several routes match, the most
/// restrictive one applies, so the result does not depend on the router's choice. Routes that the
/// console's login serves are not considered.
pub fn declared_access(method: &str, path: &str) -> Option<Access> {
    let method = if method == "HEAD" { "GET" } else { method };

    all_routes()
        .filter(|route| route.method.as_str() == method && route.matches_path(path))
        .map(|route| route.access)
        .filter(|access| *access > Access::Login)
        .max()
}

/// Returns all routes of the admin API.
pub fn all_routes() -> impl Iterator<Item = &'static Route> {
    AREAS.iter().flat_map(|area| area.routes)
}

/// Returns the list of routes that `GET /` serves as text.
pub fn help_text() -> String {
    let mut text = String::new();
    for route in all_routes() {
        let method = route.method.as_str();
        text += &format!("{method:6} {:44} {}\n", route.path, route.summary);
    }
    text
}
