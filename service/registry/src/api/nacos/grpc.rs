//! The naming requests of gRPC clients, whose instances and subscriptions end with the connection.
//!
//! Source: `remote/rpc/handler`

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::time::Duration;

use diwan_core_auth::{Principal, Readable, Registrable};
use diwan_service_role::{NacosPeer, Task};
use diwan_wire_nacos::{
    Failure, Instance, InstanceRequest, Payload, Request, push_payload, response_payload,
};
use serde_json::json;

use super::clients::{ClientKind, ClientView};
use super::error::{ApiError, INVALID_INSTANCE};
use super::identity::{self, Endpoint, RegistrationKind};
use super::lists::{Selection, page_slice};
use super::names::NacosName;
use super::{RegistryContext, RegistryHttp, subscription_id};
use crate::state::{ConnectionId, Holder, OutgoingPush, PushId, RegistId, ServiceName};

/// Time for which a disconnected client's instances are kept, in addition to the registry's own
/// grace period.
///
/// A client registers again up to 3 s after it reconnects
/// (alibaba/nacos:client/src/main/java/com/alibaba/nacos/client/naming/remote/gprc/redo).
const RECONNECT_GRACE: Duration = Duration::from_secs(4);
/// Maximum number of cluster selections with which one client subscribes to one service.
const SELECTIONS_MAX: usize = 256;

/// Delay of the push that follows a subscription, unless the service has changed since the response.
/// Nacos delays it as long. A client that subscribes again after a reconnect ignores the response
/// and needs the push, but Go's client warns about a list that is not newer than the response.
const FIRST_PUSH_DELAY: Duration = Duration::from_millis(500);

/// The IDs of unconfirmed pushes start far above those of the connection's confirmed requests, so
/// that the client's response to one cannot confirm the other.
const FIRST_PUSH_ID: u64 = 1 << 30;
const PUSH_CLASS: &str = "NotifySubscriberRequest";

const REGISTER: &str = "registerInstance";
const DEREGISTER: &str = "deregisterInstance";

struct GrpcClient {
    peer: NacosPeer,
    next_push: u64,
    updated_ms: u64,
    /// The data of the client's instances, by service and ID.
    published: BTreeMap<ServiceName, BTreeMap<RegistId, String>>,
    /// The subscribed services, each with the names and clusters that the client has used. The
    /// client discards a push that differs in either.
    subscribed: BTreeMap<ServiceName, BTreeSet<(Readable<NacosName>, Selection)>>,
    /// The revision in the response to each subscription whose first push is not yet due.
    responded_revisions: BTreeMap<ServiceName, u64>,
}

/// All gRPC naming clients of this node.
#[derive(Default)]
pub(super) struct GrpcClients {
    /// The registry's connection for each gRPC connection.
    connections: HashMap<u64, ConnectionId>,
    clients: HashMap<ConnectionId, GrpcClient>,
}

impl GrpcClients {
    fn remove(&mut self, grpc_connection: u64) -> Option<ConnectionId> {
        let id = self.connections.remove(&grpc_connection)?;
        self.clients.remove(&id);
        Some(id)
    }

    fn get_mut(&mut self, connection: ConnectionId) -> Result<&mut GrpcClient, ApiError> {
        let closed = || ApiError::unavailable("the connection is closed");
        self.clients.get_mut(&connection).ok_or_else(closed)
    }

    pub(super) fn client_views(&self) -> impl Iterator<Item = ClientView> {
        self.clients.values().map(|client| {
            let published = client.published.iter().flat_map(|(service, instances)| {
                let name = NacosName::from_service(service);
                instances.values().filter_map(move |data| {
                    Some((
                        name.clone(),
                        Endpoint::from_instance(&name, &name.decode_instance(data)?),
                    ))
                })
            });

            let subscribed = client
                .subscribed
                .values()
                .flatten()
                .map(|(name, selection)| (NacosName::clone(name), selection.clusters.clone()));

            let peer = &client.peer;
            ClientView {
                id: format!("{}_{}", peer.connection, peer.address),
                kind: ClientKind::Connection,
                ip: peer.address.ip().to_canonical().to_string(),
                port: peer.address.port(),
                application: peer.application.clone(),
                agent: peer.agent.clone(),
                updated_ms: client.updated_ms,
                published: published.collect(),
                subscribed: subscribed.collect(),
            }
        })
    }
}

impl RegistryHttp {
    /// Handles a naming request from a Nacos gRPC client.
    ///
    /// # Errors
    ///
    /// The request is invalid or not permitted, or this node cannot execute it now.
    pub async fn handle_nacos(
        &self,
        peer: NacosPeer,
        caller: Principal,
        request: Request,
    ) -> Result<Payload, Failure> {
        Ok(match request {
            // Clients select a persistent instance by the request's class or by the instance's flag.
            Request::PersistentInstance(instance_request) => {
                self.change_persistent_instance(&caller, instance_request)
                    .await?
            }
            Request::Instance(instance_request) if !instance_request.instance.ephemeral => {
                self.change_persistent_instance(&caller, instance_request)
                    .await?
            }
            request @ (Request::Instance(_) | Request::BatchInstance(_)) => {
                let change = move |shared: &Rc<RegistryContext>| {
                    shared.change_instances(shared.grpc_client(peer), &caller, request)
                };
                self.run_on_registry(change).await?
            }
            request => {
                // The client is added before the request waits for a starting node, so that the
                // end of its connection cannot arrive first.
                let connection = self
                    .run_on_registry(|shared| Ok(shared.grpc_client(peer)))
                    .await?;
                self.query_when_serving(move |shared| {
                    shared.handle_lookup_request(connection, &caller, request)
                })
                .await?
            }
        })
    }

    pub(crate) async fn change_persistent_instance(
        &self,
        caller: &Principal,
        request: InstanceRequest,
    ) -> Result<Payload, Failure> {
        let name =
            instance_name(&request).authorize_registration(caller, &self.registry.registrants)?;
        match &*request.r#type {
            REGISTER => self.register_persistent(&name, request.instance).await?,
            DEREGISTER => self.deregister_persistent(&name, request.instance).await?,
            request_type => return Err(unsupported_request_error(request_type).into()),
        }
        Ok(instance_response("InstanceResponse", &request.r#type))
    }

    /// Handles the end of a Nacos client's connection. Its instances are removed after a grace
    /// period.
    pub fn close_nacos(&self, connection: u64) {
        let _ = self.registry.tasks.send(Box::new(move |shared| {
            let Some(id) = shared.nacos.grpc.borrow_mut().remove(connection) else {
                return;
            };

            let shared = shared.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(RECONNECT_GRACE).await;
                shared.update_registry(|registry, now| registry.handle_disconnect(id, now));
            });
        }));
    }

    /// Like [`Self::close_nacos`], for a client that the node has sent away.
    pub(crate) fn close_moved_nacos(&self, connection: u64) {
        let _ = self.registry.tasks.send(Box::new(move |shared| {
            if let Some(id) = shared.nacos.grpc.borrow().connections.get(&connection) {
                shared.record_own_close(*id);
            }
        }));
        self.close_nacos(connection);
    }

    /// Like [`Self::close_nacos`], for a client that has already had its time to reconnect.
    pub(crate) fn close_silent_nacos(&self, connection: u64) {
        let _ = self.registry.tasks.send(Box::new(move |shared| {
            let Some(id) = shared.nacos.grpc.borrow_mut().remove(connection) else {
                return;
            };
            shared.record_silence(id);
            shared.update_registry(|registry, now| registry.handle_disconnect(id, now));
        }));
    }
}

impl RegistryContext {
    /// Returns the registry's connection for a client, which it adds if necessary.
    fn grpc_client(&self, peer: NacosPeer) -> ConnectionId {
        let clients = &mut *self.nacos.grpc.borrow_mut();
        let id = *clients
            .connections
            .entry(peer.connection)
            .or_insert_with(|| {
                let id = self.allocate_connection_id();
                self.update_registry(|registry, now| {
                    registry.connected_from(id, peer.address);
                    registry.identify_client(id, peer.identity.clone(), now);
                });
                id
            });

        let client = clients.clients.entry(id).or_insert_with(|| GrpcClient {
            peer,
            next_push: FIRST_PUSH_ID,
            updated_ms: 0,
            published: BTreeMap::new(),
            subscribed: BTreeMap::new(),
            responded_revisions: BTreeMap::new(),
        });

        client.updated_ms = self.now().unix_ms;
        id
    }

    /// Registers or deregisters a connection's ephemeral instances of a service. A registration
    /// replaces the instances that the connection had registered for the service.
    fn change_instances(
        &self,
        connection: ConnectionId,
        caller: &Principal,
        request: Request,
    ) -> Result<Payload, ApiError> {
        match request {
            Request::Instance(instance_request) => {
                let name = instance_name(&instance_request)
                    .authorize_registration(caller, &self.registrants)?;
                match &*instance_request.r#type {
                    REGISTER => {
                        self.replace_instances(connection, &name, &[instance_request.instance])?
                    }
                    DEREGISTER => self.deregister(connection, &name, &instance_request.instance)?,
                    request_type => return Err(unsupported_request_error(request_type)),
                }
                Ok(instance_response(
                    "InstanceResponse",
                    &instance_request.r#type,
                ))
            }
            Request::BatchInstance(batch) => {
                let name = NacosName::new(&batch.namespace, &batch.group_name, &batch.service_name)
                    .authorize_registration(caller, &self.registrants)?;

                // A batch of either type lists the instances that the connection has afterwards.
                if !["batchRegisterInstance", "batchDeregisterInstance"].contains(&&*batch.r#type) {
                    return Err(unsupported_request_error(&batch.r#type));
                }
                if batch.instances.iter().any(|instance| !instance.ephemeral) {
                    let message =
                        "Batch registration does not allow persistent instance registration";
                    return Err(ApiError::new(INVALID_INSTANCE, message));
                }

                self.replace_instances(connection, &name, &batch.instances)?;
                Ok(instance_response("BatchInstanceResponse", &batch.r#type))
            }
            _ => Err(unsupported_request_error("of this class")),
        }
    }

    fn handle_lookup_request(
        &self,
        connection: ConnectionId,
        caller: &Principal,
        request: Request,
    ) -> Result<Payload, ApiError> {
        let viewpoint = self.registry.borrow().viewpoint(connection);
        let (class, content) = match request {
            Request::Subscribe(query) => {
                let name = NacosName::new(&query.namespace, &query.group_name, &query.service_name)
                    .authorize_read(caller)?;
                let selection = Selection {
                    clusters: query.clusters,
                    healthy_only: false,
                };
                let info = self.service_info(&name, &selection, &viewpoint);
                self.set_subscribed(connection, (name, selection), query.subscribe)?;
                ("SubscribeServiceResponse", json!({ "serviceInfo": info }))
            }
            Request::ServiceQuery(query) => {
                let name = NacosName::new(&query.namespace, &query.group_name, &query.service_name);
                let selection = Selection {
                    clusters: query.cluster,
                    healthy_only: query.healthy_only,
                };
                let info = self.service_info(&name.authorize_read(caller)?, &selection, &viewpoint);
                ("QueryServiceResponse", json!({ "serviceInfo": info }))
            }
            Request::ServiceList(list) => {
                let group =
                    NacosName::new(&list.namespace, &list.group_name, "").authorize_read(caller)?;
                let names = self.service_names_in_group(&group);
                let page_names = page_slice(&names, list.page_no, list.page_size);
                let content = json!({ "count": names.len(), "serviceNames": page_names });
                ("ServiceListResponse", content)
            }
            _ => return Err(unsupported_request_error("of this class")),
        };
        Ok(response_payload(class, Ok(content)))
    }

    /// Replaces all instances that the connection has registered for a service.
    fn replace_instances(
        &self,
        connection: ConnectionId,
        name: &Registrable<NacosName>,
        instances: &[Instance],
    ) -> Result<(), ApiError> {
        for instance in instances {
            identity::validate_instance(instance)?;
            self.check_may_be_ephemeral(name)?;
        }

        let service = name.to_service();
        let encode = |instance| {
            (
                RegistrationKind::Connection.registration_id(instance),
                name.encode_instance(instance),
            )
        };
        let new_instances: BTreeMap<RegistId, String> = instances.iter().map(encode).collect();

        let mut clients = self.nacos.grpc.borrow_mut();
        let services = &mut clients.get_mut(connection)?.published;
        let published = services.entry(service.clone()).or_default();

        for (id, data) in &new_instances {
            self.publish_data(connection, &service, id, data.clone())?;
            published.insert(id.clone(), data.clone());
        }

        for (id, _) in published.extract_if(.., |id, _| !new_instances.contains_key(id)) {
            self.withdraw_instance(connection, &service, &id);
        }
        if new_instances.is_empty() {
            services.remove(&service);
        }

        Ok(())
    }

    /// Removes the connection's instances of a service. Like Nacos, it does so whatever address the
    /// request names, and never removes an instance of another client.
    fn deregister(
        &self,
        connection: ConnectionId,
        name: &Registrable<NacosName>,
        instance: &Instance,
    ) -> Result<(), ApiError> {
        self.replace_instances(connection, name, &[])?;

        // The client may have registered the instance before it reconnected.
        let service = name.to_service();
        let id = RegistrationKind::Connection.registration_id(instance);
        let previous = self.registry.borrow().registration(&service, &id);
        let is_persistent = self.nacos.persistent.borrow().contains(&service, &id);
        if !is_persistent
            && previous.is_some_and(|registration| registration.holder == Holder::Disconnected)
        {
            self.withdraw_instance(connection, &service, &id);
        }

        Ok(())
    }

    fn set_subscribed(
        &self,
        connection: ConnectionId,
        subscription: (Readable<NacosName>, Selection),
        is_subscribed: bool,
    ) -> Result<(), ApiError> {
        let service = subscription.0.to_service();
        let mut clients = self.nacos.grpc.borrow_mut();
        let client = clients.get_mut(connection)?;
        let subscribed = &mut client.subscribed;

        if is_subscribed {
            let is_full = |existing: &BTreeSet<_>| {
                existing.len() >= SELECTIONS_MAX && !existing.contains(&subscription)
            };
            if subscribed.get(&service).is_some_and(is_full) {
                return Err(ApiError::invalid(format!(
                    "this connection has {SELECTIONS_MAX} subscriptions to the service already"
                )));
            }

            self.subscribe(connection, service.clone())?;
            let revision = self.registry.borrow().revision(&service);
            client.responded_revisions.insert(service.clone(), revision);
            subscribed.entry(service).or_default().insert(subscription);
        } else if let Some(subscriptions) = subscribed.get_mut(&service) {
            subscriptions.remove(&subscription);
            if subscriptions.is_empty() {
                client.responded_revisions.remove(&service);
                subscribed.remove(&service);
                self.update_registry(|registry, _| {
                    registry.unsubscribe(connection, &service, &subscription_id())
                });
            }
        }

        Ok(())
    }

    /// Repeats the registrations of a gRPC client after an operator has lifted a restriction. The
    /// connections of other clients are closed for that purpose.
    pub(in crate::api) fn repeat_registrations(&self, connection: ConnectionId) {
        let clients = self.nacos.grpc.borrow();
        let Some(client) = clients.clients.get(&connection) else {
            return;
        };

        // These registrations were within all limits before, so they do not fail.
        for (service, instances) in &client.published {
            for (id, data) in instances {
                let _ = self.publish_data(connection, service, id, data.clone());
            }
        }

        for service in client.subscribed.keys() {
            let _ = self.subscribe(connection, service.clone());
        }
    }

    /// Sends a push if its connection belongs to a gRPC client. Returns false otherwise.
    pub(in crate::api) fn push_over_grpc(self: &Rc<Self>, outgoing: &OutgoingPush) -> bool {
        let mut clients = self.nacos.grpc.borrow_mut();
        let Some(client) = clients.clients.get_mut(&outgoing.connection) else {
            return false;
        };

        let connection = outgoing.connection;
        let service = &*outgoing.service;
        let revision = self.registry.borrow().revision(service);
        let mut subscriptions = client.subscribed.get(service);

        // The response to the subscription already had this revision, so the first push is delayed.
        if client.responded_revisions.remove(service) == Some(revision) {
            subscriptions = None;
            tokio::task::spawn_local(self.clone().push_later(connection, service.clone()));
        }

        let viewpoint = self.registry.borrow().viewpoint(connection);
        let contents = subscriptions
            .into_iter()
            .flatten()
            .map(|(name, selection)| {
                json!({
                    "namespace": name.client_namespace,
                    "serviceName": name.service,
                    "groupName": name.group,
                    "serviceInfo": self.service_info(name, selection, &viewpoint),
                })
            });

        if self.registry.borrow().awaits_acknowledgements(service) {
            let pushes = contents.map(|content| (client.peer.confirmed_push)(PUSH_CLASS, content));
            let confirmation =
                self.clone()
                    .confirm_pushes(connection, outgoing.push, pushes.collect());
            tokio::task::spawn_local(confirmation);
            return true;
        }

        let mut is_queued = true;
        for content in contents {
            client.next_push += 1;
            is_queued &= (client.peer.push)(push_payload(PUSH_CLASS, client.next_push, content));
        }

        // If the client could not accept the push, the newest data is sent after the
        // acknowledgement times out.
        self.update_registry(|registry, now| {
            registry.acknowledge_push(connection, outgoing.push, is_queued, now)
        });
        true
    }

    /// Acknowledges a push once the client has responded to all of its messages.
    async fn confirm_pushes(
        self: Rc<Self>,
        connection: ConnectionId,
        push: PushId,
        messages: Vec<Task<'static, bool>>,
    ) {
        for message in messages {
            if !message.await {
                return;
            }
        }
        self.update_registry(|registry, now| {
            registry.acknowledge_push(connection, push, true, now)
        });
    }

    async fn push_later(self: Rc<Self>, connection: ConnectionId, service: ServiceName) {
        tokio::time::sleep(FIRST_PUSH_DELAY).await;
        let clients = self.nacos.grpc.borrow();
        let client = clients.clients.get(&connection);
        if client.is_some_and(|client| client.subscribed.contains_key(&service)) {
            // Repeating a subscription cannot fail, and makes the registry push the service.
            let _ = self.subscribe(connection, service);
        }
    }
}

fn instance_name(request: &InstanceRequest) -> NacosName {
    NacosName::new(
        &request.namespace,
        &request.group_name,
        &request.service_name,
    )
}

/// Builds the success response to an instance request.
fn instance_response(class: &str, kind: &str) -> Payload {
    response_payload(class, Ok(json!({ "type": kind })))
}

fn unsupported_request_error(kind: &str) -> ApiError {
    ApiError::invalid(format!("Unsupported request type {kind:.100}"))
}
