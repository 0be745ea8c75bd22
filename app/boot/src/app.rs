//! The [`App`] builder, which collects an application's services, health checks and callbacks.

use std::error::Error;
use std::future::Future;
use std::pin::Pin;

use diwan_app_rpc::server::{HealthCheck, Published, ServerBuilder, ServerFilter};
use diwan_core_net::ServerOptions;

use crate::checks::{Check, CheckOptions};
use crate::settings::Framework;

/// Result of a startup step. Any error aborts startup.
pub type Result<T, E = Box<dyn Error + Send + Sync>> = std::result::Result<T, E>;

pub(crate) type Callback =
    Box<dyn FnOnce() -> Pin<Box<dyn Future<Output = Result<()>> + Send>> + Send>;

/// An application builder. The start function receives it with the loaded settings, adds services
/// and health checks, and returns it.
#[must_use = "return the `App` from the start function, or nothing is served"]
pub struct App<S = ()> {
    /// The application's own settings, read from the settings file and the environment.
    pub settings: S,
    /// Framework settings that are common to all applications.
    pub framework: Framework,
    pub(crate) parts: AppParts,
}

#[derive(Default)]
pub(crate) struct AppParts {
    pub(crate) services: Vec<Published>,
    /// Changes to the RPC server's builder, such as filters.
    pub(crate) changes: Vec<Box<dyn FnOnce(ServerBuilder) -> ServerBuilder + Send>>,
    pub(crate) checks: Vec<Check>,
    pub(crate) ready: Vec<(String, Callback)>,
    pub(crate) stopped: Vec<(String, Callback)>,
    pub(crate) routes: Option<axum::Router>,
    pub(crate) server: Option<ServerOptions>,
}

impl<S> App<S> {
    pub(crate) fn new(settings: S, framework: Framework) -> Self {
        Self {
            settings,
            framework,
            parts: AppParts::default(),
        }
    }

    fn update_parts(self, change: impl FnOnce(&mut AppParts)) -> App {
        let mut parts = self.parts;
        change(&mut parts);
        App {
            settings: (),
            framework: self.framework,
            parts,
        }
    }

    /// Adds a service. It is published once all required health checks have passed.
    pub fn serve(self, service: impl Into<Published>) -> App {
        self.update_parts(|parts| parts.services.push(service.into()))
    }

    /// Adds a health check that runs periodically. While it fails, the services are deregistered
    /// from the registry.
    pub fn check(self, check: impl HealthCheck) -> App {
        self.check_with(check, CheckOptions::default())
    }

    /// Adds a health check with custom options, such as a timeout, a failure threshold or
    /// informational-only status.
    pub fn check_with(self, check: impl HealthCheck, options: CheckOptions) -> App {
        self.update_parts(|parts| parts.checks.push(Check::new(check, options)))
    }

    /// Adds a filter that runs around every incoming call.
    pub fn filter(self, filter: impl ServerFilter) -> App {
        self.update_parts(|parts| parts.changes.push(Box::new(|server| server.filter(filter))))
    }

    /// Changes the builder of the RPC server, for example to add bindings or a registry.
    pub fn configure(
        self,
        change: impl FnOnce(ServerBuilder) -> ServerBuilder + Send + 'static,
    ) -> App {
        self.update_parts(|parts| parts.changes.push(Box::new(change)))
    }

    /// Sets the limits, threads and TLS options of the RPC server.
    pub fn server(self, options: ServerOptions) -> App {
        self.update_parts(|parts| parts.server = Some(options))
    }

    /// Adds a callback that runs after all required health checks have passed and before the
    /// services are published. An error from the callback aborts startup.
    pub fn on_ready<F>(
        self,
        name: impl Into<String>,
        callback: impl FnOnce() -> F + Send + 'static,
    ) -> App
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let callback: Callback = Box::new(move || Box::pin(callback()));
        self.update_parts(|parts| parts.ready.push((name.into(), callback)))
    }

    /// Adds a callback that runs at shutdown, after in-flight calls have finished. Callbacks run in
    /// reverse order of registration.
    pub fn on_stop<F>(
        self,
        name: impl Into<String>,
        callback: impl FnOnce() -> F + Send + 'static,
    ) -> App
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let callback: Callback = Box::new(move || Box::pin(callback()));
        self.update_parts(|parts| parts.stopped.push((name.into(), callback)))
    }

    /// Adds HTTP routes to the admin port, next to `/actuator`.
    pub fn routes(self, routes: axum::Router) -> App {
        self.update_parts(|parts| {
            let before = parts.routes.take().unwrap_or_default();
            parts.routes = Some(before.merge(routes));
        })
    }
}
