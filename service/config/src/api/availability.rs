//! Sends clients to other nodes while this node has no majority.
//!
//! HTTP clients of Nacos and Apollo try their next server after status 503. A gRPC client moves when
//! it receives a `ConnectResetRequest`. Naming requests are still served, because no other node may
//! have a majority either.
//!
//! Source:
//! alibaba/nacos:common/src/main/java/com/alibaba/nacos/common/remote/client/RpcClient.java

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use diwan_service_role::Availability;
use diwan_wire_nacos::{Code, Failure, push_payload};
use serde_json::json;
use tokio::sync::watch;

use super::Configuration;
use super::open_api::rejection_response;

/// Interval at which clients that have connected in the meantime are sent away.
const REDIRECT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of remembered client addresses.
const REDIRECTED_MAX: usize = 100_000;

/// Decides which requests this node serves.
#[derive(Clone)]
pub(super) struct AvailabilityGate {
    availability: watch::Receiver<Availability>,
    /// Whether this node's copy of the log has been current since the node started.
    is_loaded: Arc<AtomicBool>,
}

impl Default for AvailabilityGate {
    fn default() -> Self {
        Self {
            availability: watch::channel(Availability::Serving).1,
            is_loaded: Arc::new(AtomicBool::new(true)),
        }
    }
}

fn outdated_failure() -> Failure {
    let message = "this node has no contact with a majority of the cluster; use another node";
    Failure::new(Code::Unavailable, message)
}

impl AvailabilityGate {
    pub(super) fn availability(&self) -> Availability {
        *self.availability.borrow()
    }

    /// Fails if this node must not serve any request.
    pub(super) fn check_membership(&self) -> Result<(), Failure> {
        match self.availability() {
            Availability::Fenced => Err(outdated_failure()),
            _ => Ok(()),
        }
    }

    /// Fails if another node may have newer configurations.
    pub(super) fn check_configurations(&self) -> Result<(), Failure> {
        if self.availability() >= Availability::CutOff || !self.is_loaded.load(Relaxed) {
            return Err(outdated_failure());
        }
        Ok(())
    }
}

async fn reject_if_outdated(
    State(mut gate): State<AvailabilityGate>,
    request: Request,
    next: Next,
) -> Response {
    if let Err(failure) = gate.check_configurations() {
        return rejection_response(failure);
    }

    // A long poll would otherwise keep its client for up to a minute.
    let cut_off = async {
        let is_cut_off = |availability: &Availability| *availability >= Availability::CutOff;
        gate.availability.wait_for(is_cut_off).await.is_ok()
    };
    tokio::select! {
        biased;
        response = next.run(request) => response,
        true = cut_off => rejection_response(outdated_failure()),
    }
}

impl Configuration {
    /// Makes the service follow the availability of its log. It serves no configurations until
    /// [`Self::mark_loaded`] is called.
    pub(crate) fn with_availability(mut self, availability: watch::Receiver<Availability>) -> Self {
        self.gate = AvailabilityGate {
            availability,
            is_loaded: Arc::default(),
        };
        diwan_core_cold::spawn(self.clone().redirect_clients_while_unavailable());
        self
    }

    pub(crate) fn mark_loaded(&self) {
        self.gate.is_loaded.store(true, Relaxed);
    }

    /// Makes `router` respond with 503 while another node may have newer configurations.
    pub(crate) fn with_availability_check(&self, router: Router) -> Router {
        router.layer(from_fn_with_state(self.gate.clone(), reject_if_outdated))
    }

    async fn redirect_clients_while_unavailable(self) {
        let mut availability = self.gate.availability.clone();
        let mut redirected = HashSet::new();
        loop {
            let current = *availability.borrow_and_update();
            if current == Availability::Serving {
                redirected.clear();
            } else {
                self.redirect_clients(current, &mut redirected);
            }

            let change = tokio::time::timeout(REDIRECT_INTERVAL, availability.changed());
            if matches!(change.await, Ok(Err(_))) {
                return;
            }
        }
    }

    /// A naming client that returns has found no better node. Each move makes it register all its
    /// instances again, so the addresses in `redirected` may stay.
    fn redirect_clients(&self, availability: Availability, redirected: &mut HashSet<String>) {
        let mut newly_redirected = Vec::new();
        for connection in self.connections.all() {
            let Some(session) = connection.session.get() else {
                continue;
            };

            let module = session.client.labels.get("module");
            if module.is_some_and(|module| module == "naming") {
                let address = &session.client.ip;
                match availability {
                    Availability::Fenced => {}
                    Availability::CutOff if !redirected.contains(address) => {
                        newly_redirected.push(address.clone());
                    }
                    _ => continue,
                }
            }

            // A client whose queue is full is not reading, and its session times out.
            let reset = push_payload("ConnectResetRequest", session.next_push_id(), json!({}));
            let _ = session.pushes.try_send(Ok(reset));
        }

        if redirected.len() < REDIRECTED_MAX {
            redirected.extend(newly_redirected);
        }
    }
}
