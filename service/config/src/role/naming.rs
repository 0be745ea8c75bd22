//! Forwarding of Nacos naming requests to this node's service registry.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::IntoResponse as _;
use diwan_core_auth::Principal;
use diwan_service_role::{LocalRegistry, NacosConfirmedPush, NacosPeer, STARTER_PATH, Task};
use diwan_wire_nacos::{Code, Failure, Payload};
use tower::ServiceExt as _;

use crate::api::{Connection, NO_REGISTRY_MESSAGE, NamingHandler};

/// Forwards naming requests that arrive over gRPC to the local registry.
pub(crate) struct NamingForwarder(pub(crate) Arc<LocalRegistry>);

/// Returns a router that forwards HTTP naming requests to the local registry.
pub(crate) fn naming_routes(registry: Arc<LocalRegistry>) -> Router {
    let forward = async |State(registry): State<Arc<LocalRegistry>>, request: Request| {
        let routes = if request.uri().path().starts_with(STARTER_PATH) {
            registry.starter_routes.get().cloned()
        } else {
            registry.service.get().map(|it| it.nacos_routes())
        };
        match routes {
            Some(routes) => routes.oneshot(request).await.into_response(),
            None => (StatusCode::SERVICE_UNAVAILABLE, NO_REGISTRY_MESSAGE).into_response(),
        }
    };

    Router::new().fallback(forward).with_state(registry)
}

/// The registry repeats a push after this time.
const ACKNOWLEDGEMENT_TIMEOUT: Duration = Duration::from_secs(3);

fn confirmed_push(connection: Arc<Connection>) -> NacosConfirmedPush {
    Arc::new(move |class, content| {
        let connection = connection.clone();
        Box::pin(async move {
            let Some(session) = connection.session.get() else {
                return false;
            };
            let response = session.request(class, &content, ACKNOWLEDGEMENT_TIMEOUT);
            response.await.is_some()
        })
    })
}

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
                identity: session.map(|it| it.identity.clone()).unwrap_or_default(),
                confirmed_push: confirmed_push(connection.clone()),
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
            registry.nacos_closed(connection.id, connection.close_cause());
        }
    }
}
