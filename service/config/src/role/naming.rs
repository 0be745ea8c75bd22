//! Forwarding of Nacos naming requests to this node's service registry.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use diwan_core_auth::Principal;
use diwan_service_role::{LocalRegistry, NacosPeer, Task};
use diwan_wire_nacos::{Code, Failure, Payload};
use tower::ServiceExt as _;

use crate::api::{Connection, NamingHandler};

/// Forwards naming requests that arrive over gRPC to the local registry.
pub(crate) struct NamingForwarder(pub(crate) Arc<LocalRegistry>);

/// Returns a router that forwards HTTP naming requests to the local registry.
pub(crate) fn naming_routes(registry: Arc<LocalRegistry>) -> Router {
    let forward =
        async |State(registry): State<Arc<LocalRegistry>>, request: Request| match registry
            .service
            .get()
        {
            Some(registry) => match registry.nacos_routes().oneshot(request).await {
                Ok(response) => response,
                Err(never) => match never {},
            },
            None => (StatusCode::SERVICE_UNAVAILABLE, NO_REGISTRY_MESSAGE).into_response(),
        };

    Router::new().fallback(forward).with_state(registry)
}

const NO_REGISTRY_MESSAGE: &str = "the service registry on this node is disabled or still starting";

impl NamingHandler for NamingForwarder {
    fn handle_request(
        &self,
        connection: Arc<Connection>,
        caller: Principal,
        request: diwan_wire_nacos::Request,
    ) -> Task<'static, Result<Payload, Failure>> {
        let registry = self.0.service.get().cloned();
        Box::pin(async move {
            let no_registry = || Failure::new(Code::ServerError, NO_REGISTRY_MESSAGE);
            let registry = registry.ok_or_else(no_registry)?;

            let session = connection.session.get();
            let peer = NacosPeer {
                connection: connection.id,
                address: connection.peer,
                application: session.map_or_else(String::new, |it| it.client.application.clone()),
                agent: session.map_or_else(String::new, |it| it.client_version.clone()),
                push: Arc::new(move |payload| {
                    let session = connection.session.get();
                    session.is_some_and(|session| session.pushes.try_send(Ok(payload)).is_ok())
                }),
            };

            registry.nacos_request(peer, caller, request).await
        })
    }

    fn on_stream_closed(&self, connection: &Connection) {
        if let Some(registry) = self.0.service.get() {
            registry.nacos_closed(connection.id);
        }
    }
}
