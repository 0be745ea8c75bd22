//! Handling of SOFARegistry registrations over Bolt.

use std::cell::Cell;
use std::rc::Rc;

use diwan_core_net::bolt::{Handler, Incoming, Responder};
use diwan_wire_bolt::{Command, Frame, Status};
use diwan_wire_registry::{
    Answer, BaseRegister, Codec, DataBox, DecodeError, EventType, RegisterResponse, Request, Scope,
    SyncConfigResponse, SyncResult,
};

use super::access::AuthenticationError;
use super::compress::AcceptedFormats;
use super::silence::Liveness;
use super::spreading::MOVE_GRACE;
use super::{Client, RegistryContext};
use crate::state::{
    ConnectionId, DEFAULT_CELL, Publication, RegistId, Rejection, ServiceName, Subscription,
};

/// Interval at which clients refresh the list of available data centres, in milliseconds.
const SYNC_INTERVAL_MS: i32 = 30_000;

/// Reason why a registration fails. The response carries its message.
#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error("{0} is missing")]
    MissingField(&'static str),
    #[error("invalid scope {0:?}: it must be zone, dataCenter or global")]
    InvalidScope(Option<String>),
    #[error(transparent)]
    Authentication(#[from] AuthenticationError),
    #[error(transparent)]
    Rejected(#[from] Rejection),
}

/// Bolt handler that creates a separate handler for each connection.
pub(super) struct ConnectionFactory {
    shared: Rc<RegistryContext>,
}

impl ConnectionFactory {
    pub(super) fn new(shared: Rc<RegistryContext>) -> Self {
        Self { shared }
    }
}

impl Handler for ConnectionFactory {
    fn request(&self, mut incoming: Incoming<'_>) {
        // Unreachable in practice: each connection has its own handler.
        incoming.responder.send_status(Status::NoProcessor);
    }

    fn for_connection(&self) -> Option<Rc<dyn Handler>> {
        let shared = &self.shared;
        Some(Rc::new(ClientConnection {
            shared: shared.clone(),
            id: shared.allocate_connection_id(),
            is_registered: Cell::new(false),
        }))
    }
}

/// Fallback handler that rejects every request. Used if a worker has no registry.
pub(super) struct RejectingHandler;

impl Handler for RejectingHandler {
    fn request(&self, mut incoming: Incoming<'_>) {
        incoming.responder.send_status(Status::NoProcessor);
    }
}

/// Handler for one client connection. Dropping it disconnects the client in the registry.
struct ClientConnection {
    shared: Rc<RegistryContext>,
    id: ConnectionId,
    /// Whether the client has sent a valid request and is therefore known to the registry.
    is_registered: Cell<bool>,
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        if !self.is_registered.get() {
            return;
        }

        let client = self.shared.clients.borrow_mut().remove(&self.id);
        let shared = self.shared.clone();
        let id = self.id;
        let disconnect =
            move || shared.update_registry(|registry, now| registry.handle_disconnect(id, now));
        if client.is_some_and(|client| client.is_moved) {
            tokio::task::spawn_local(async move {
                tokio::time::sleep(MOVE_GRACE).await;
                disconnect();
            });
        } else {
            disconnect();
        }
    }
}

impl Handler for ClientConnection {
    fn response(&self, frame: &Frame<'_>) -> bool {
        if frame.head.command != Command::Heartbeat {
            self.shared.handle_push_response(self.id, frame);
        } else if let Some(client) = self.shared.clients.borrow_mut().get_mut(&self.id) {
            client.liveness.responds_to_heartbeats = true;
        }
        true
    }

    fn request(&self, mut incoming: Incoming<'_>) {
        let frame = incoming.frame;
        let (request, codec) = match decode_request(&frame) {
            Ok(decoded) => decoded,
            Err(error) => {
                self.shared
                    .malformed_requests
                    .set(self.shared.malformed_requests.get() + 1);
                tracing::warn!(connection = self.id.0, %error, "rejected a malformed request from a registry client");
                return incoming.responder.send_status(match error {
                    DecodeError::UnknownClass(_) => Status::NoProcessor,
                    DecodeError::Serializer(_) | DecodeError::Damaged { .. } => {
                        Status::ServerDeserialException
                    }
                });
            }
        };

        // A connection becomes a client with its first valid request, whose codec its pushes use.
        if !self.is_registered.replace(true) {
            let connection = incoming.responder.connection().clone();
            let address = connection.remote();
            self.shared.clients.borrow_mut().insert(
                self.id,
                Client {
                    connection,
                    codec,
                    accepts: AcceptedFormats::default(),
                    liveness: Liveness::default(),
                    connected: tokio::time::Instant::now(),
                    is_moved: false,
                },
            );
            self.shared
                .update_registry(|registry, _| registry.connected_from(self.id, address));
        }

        if let Request::SubscriberRegister(subscriber) = &request
            && let Some(client) = self.shared.clients.borrow_mut().get_mut(&self.id)
        {
            client.accepts = AcceptedFormats::from_subscription(subscriber, codec);
        }

        let response = self.execute_request(request);
        if matches!(&response, Answer::RegisterResponse(response) if response.refused) {
            self.shared
                .rejected_registrations
                .set(self.shared.rejected_registrations.get() + 1);
        }
        send_response(&mut incoming.responder, &response, codec);
    }
}

/// Decodes a request. The Hessian decoder limits the number of elements itself; prost does not.
fn decode_request(frame: &Frame<'_>) -> Result<(Request, Codec), DecodeError> {
    if frame.head.codec == Codec::Protobuf.byte() {
        diwan_wire_limits::check_protobuf(frame.content, &[]).map_err(|error| {
            DecodeError::Damaged {
                class: "the request",
                what: error.to_string(),
            }
        })?;
    }
    Request::decode(frame.class, frame.head.codec, frame.content)
}

fn send_response(responder: &mut Responder, response: &Answer, codec: Codec) {
    let class = response.class(codec).as_bytes();
    let result = responder.send(Status::Success, class, |writer| {
        response.encode(codec, writer.content());
    });
    if let Err(error) = result {
        tracing::warn!(%error, "cannot send a registry response: it exceeds the maximum frame size");
    }
}

impl ClientConnection {
    /// Executes a decoded request, and returns its response.
    fn execute_request(&self, request: Request) -> Answer {
        match request {
            Request::PublisherRegister(publisher) => {
                self.handle_registration(publisher.base, |base, service, id| {
                    self.change_publication(
                        base,
                        service,
                        id,
                        publisher.data_list.unwrap_or_default(),
                    )
                })
            }
            Request::SubscriberRegister(subscriber) => self
                .handle_registration(subscriber.base, |base, service, id| {
                    self.change_subscription(base, service, id, subscriber.scope)
                }),
            Request::ConfiguratorRegister(configurator) => self
                .handle_registration(configurator.base, |base, service, id| {
                    self.change_setting_watch(base, service, id)
                }),
            Request::SyncConfigRequest(_) => Answer::SyncConfigResponse(SyncConfigResponse {
                retry_interval: SYNC_INTERVAL_MS,
                // An empty list makes the client accept data from all data centres.
                available_segments: Some(Vec::new()),
                result: SyncResult {
                    success: true,
                    message: None,
                },
            }),
        }
    }

    /// Registers or unregisters an instance of a service.
    fn change_publication(
        &self,
        base: &BaseRegister,
        service: ServiceName,
        id: RegistId,
        data: Vec<DataBox>,
    ) -> Result<(), RegistrationError> {
        match base.event() {
            EventType::Register => {
                let publication = Publication {
                    service,
                    id,
                    data,
                    cell: client_cell(base),
                    version: base.version.unwrap_or_default(),
                    timestamp: base.timestamp.unwrap_or_default(),
                };

                Ok(self
                    .shared
                    .update_registry(|registry, now| registry.publish(self.id, publication, now))?)
            }
            EventType::Unregister => {
                let edition = (
                    base.version.unwrap_or_default(),
                    base.timestamp.unwrap_or_default(),
                );
                self.shared.update_registry(|registry, now| {
                    registry.unpublish(self.id, &service, &id, edition, now);
                });
                Ok(())
            }
        }
    }

    /// Registers or unregisters a subscription to a service's instances.
    fn change_subscription(
        &self,
        base: &BaseRegister,
        service: ServiceName,
        id: RegistId,
        scope_name: Option<String>,
    ) -> Result<(), RegistrationError> {
        let Some(scope) = scope_name.as_deref().and_then(Scope::from_name) else {
            return Err(RegistrationError::InvalidScope(scope_name));
        };

        match base.event() {
            EventType::Register => {
                let subscription = Subscription {
                    service,
                    id,
                    scope,
                    cell: client_cell(base),
                };

                Ok(self.shared.update_registry(|registry, now| {
                    registry.subscribe(self.id, subscription, now)
                })?)
            }
            EventType::Unregister => {
                self.shared
                    .update_registry(|registry, _| registry.unsubscribe(self.id, &service, &id));
                Ok(())
            }
        }
    }

    /// Registers or unregisters a watch of a setting.
    fn change_setting_watch(
        &self,
        base: &BaseRegister,
        service: ServiceName,
        id: RegistId,
    ) -> Result<(), RegistrationError> {
        match base.event() {
            EventType::Register => Ok(self.shared.update_registry(|registry, now| {
                registry.watch_setting(self.id, service, id, now)
            })?),
            EventType::Unregister => {
                self.shared
                    .update_registry(|registry, _| registry.unsubscribe(self.id, &service, &id));
                Ok(())
            }
        }
    }
}

impl ClientConnection {
    /// Validates and applies a registration, and builds the response. Every failure is permanent,
    /// so the response tells the client not to retry.
    fn handle_registration(
        &self,
        base: BaseRegister,
        apply: impl FnOnce(&BaseRegister, ServiceName, RegistId) -> Result<(), RegistrationError>,
    ) -> Answer {
        let result = match (base.data_id.as_deref(), base.regist_id.as_deref()) {
            (None | Some(""), _) => Err(RegistrationError::MissingField("dataId")),
            (_, None | Some("")) => Err(RegistrationError::MissingField("registId")),
            (Some(data_id), Some(id)) => {
                let service =
                    ServiceName::new(data_id, base.instance_id.as_deref(), base.group.as_deref());
                self.authenticate(&base, &service)
                    .and_then(|()| apply(&base, service, RegistId::new(id)))
            }
        };

        Answer::RegisterResponse(RegisterResponse {
            // Clients check `refused` only in a successful response, and would otherwise retry
            // forever. Source:
            // sofastack/sofa-registry:client/impl/.../client/task/WorkerThread.java (`handleTask`)
            success: true,
            regist_id: base.regist_id,
            version: base.version.unwrap_or_default(),
            refused: result.is_err(),
            message: result.err().map(|error| error.to_string()),
        })
    }

    /// Verifies the registration's signature if access keys are configured.
    fn authenticate(
        &self,
        base: &BaseRegister,
        service: &ServiceName,
    ) -> Result<(), RegistrationError> {
        let access = self.shared.access.borrow();
        Ok(access.verify_registration(base, service, super::unix_ms())?)
    }
}

fn client_cell(base: &BaseRegister) -> String {
    match base.zone.as_deref() {
        None | Some("") => DEFAULT_CELL.to_owned(),
        Some(zone) => zone.to_owned(),
    }
}
