//! The registry on the same node, for the roles that forward to it or look services up in it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use axum::Router;
use diwan_auth::Principal;
use diwan_nacos::{Failure, Payload, Request};

use crate::Task;

/// Pushes a message to a Nacos client. Returns false if the connection cannot accept it.
pub type NacosPush = Arc<dyn Fn(Payload) -> bool + Send + Sync>;

/// This node's registry. Both fields stay empty if that role is off.
#[derive(Default)]
pub struct LocalRegistry {
    /// Bolt listen address of the registry. It is set before any role starts.
    pub address: OnceLock<SocketAddr>,
    /// The running registry. It is set when the registry has started.
    pub service: OnceLock<Arc<dyn RegistryService>>,
}

/// A running registry.
pub trait RegistryService: Send + Sync {
    /// Returns the routes under `/registry/v1/`.
    fn admin_routes(&self) -> Router;

    /// Returns Nacos' naming API over HTTP.
    fn nacos_routes(&self) -> Router;

    /// Handles a naming request that arrived on the gRPC connection with the ID `connection`.
    fn nacos_request(
        &self,
        connection: u64,
        peer: SocketAddr,
        push: NacosPush,
        caller: Principal,
        request: Request,
    ) -> Task<'_, Result<Payload, Failure>>;

    /// Removes the instances and subscriptions of a closed gRPC connection.
    fn nacos_closed(&self, connection: u64);
}
