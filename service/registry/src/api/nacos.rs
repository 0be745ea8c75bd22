//! The Nacos naming protocol. It shares the registry's services, so an instance published through
//! either protocol is visible through the other.
//!
//! Sources: alibaba/nacos:naming/src/main/java/com/alibaba/nacos/naming/remote/rpc/handler;
//! sofastack/sofa-rpc:registry/registry-nacos/src/main/java/com/alipay/sofa/rpc/registry/nacos/NacosRegistryHelper.java

mod http;
mod names;
mod persistent;
mod services;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use diwan_auth::{Principal, Readable, Writable};
use diwan_nacos::{
    Code, Failure, Instance, Payload, Request, ServiceInfo, grouped_name, push, response,
};
use diwan_registry_wire::{DataBox, Scope};
use serde_json::json;

use super::bolt::DEFAULT_CELL;
use super::{Http, Shared, unix_ms};
use crate::state::{ConnectionId, Outgoing, Publication, RegistId, ServiceName, Subscription};

pub use names::Name;

/// Time for which a disconnected Nacos client's instances are kept, in addition to the registry's
/// own grace period.
///
/// A client registers again up to 3 s after it reconnects
/// (alibaba/nacos:client/src/main/java/com/alibaba/nacos/client/naming/remote/gprc/redo).
const GRACE: Duration = Duration::from_secs(4);
/// Interval at which clients refresh a service if they get no push, in milliseconds.
const CACHE_MS: u64 = 10_000;

/// Callback that pushes a message to a Nacos client. It returns false if the client cannot accept
/// it now.
pub type Push = Arc<dyn Fn(Payload) -> bool + Send + Sync>;

/// State of a Nacos client, owned by the registry's thread.
pub(super) struct Client {
    push: Push,
    next_push: u64,
    /// Registration IDs of the client's instances, by service.
    published: BTreeMap<ServiceName, BTreeSet<String>>,
    /// Subscribed services, each with the Nacos names under which the client subscribed.
    subscribed: BTreeMap<ServiceName, BTreeSet<Readable<Name>>>,
}

/// All Nacos naming clients, and the mapping from their gRPC connection IDs to registry
/// connections.
#[derive(Default)]
pub(super) struct Clients {
    beating: http::Beating,
    described: services::Described,
    connections: HashMap<u64, ConnectionId>,
    clients: HashMap<ConnectionId, Client>,
}

impl Http {
    /// Handles a naming request from a Nacos gRPC client.
    pub async fn answer_nacos(
        &self,
        connection: u64,
        address: SocketAddr,
        push: Push,
        caller: Principal,
        request: Request,
    ) -> Result<Payload, Failure> {
        check_type(&request)?;
        // Clients select a persistent instance by the request's class or by the instance's flag.
        let persistent = match &request {
            Request::PersistentInstance(one) => Some(one),
            Request::Instance(one) if !one.instance.ephemeral => Some(one),
            _ => None,
        };
        if let Some(one) = persistent {
            let instance = Instance {
                ephemeral: false,
                ..one.instance.clone()
            };
            let name =
                Name::new(&one.namespace, &one.group_name, &one.service_name).writable(&caller)?;
            let stays = one.r#type != "deregisterInstance";
            self.keep(&name, &instance, stays).await?;
            return Ok(done("InstanceResponse", &one.r#type));
        }
        let answer = self.registry.ask(move |edge| {
            let connection = edge.nacos_client(connection, address, push);
            edge.nacos_answer(connection, &caller, request)
        });
        let stopped = || Failure::new(Code::ServerError, "the registry has stopped");
        answer.await.ok_or_else(stopped)?
    }

    /// Handles the closing of a Nacos client's connection. Its instances are removed after a grace
    /// period.
    pub fn nacos_ended(&self, connection: u64) {
        let _ = self.registry.tasks.send(Box::new(move |edge: &Rc<Shared>| {
            let mut clients = edge.nacos.borrow_mut();
            let Some(id) = clients.connections.remove(&connection) else {
                return;
            };
            clients.clients.remove(&id);
            let edge = edge.clone();
            tokio::task::spawn_local(async move {
                tokio::time::sleep(GRACE).await;
                edge.act(|registry, now| registry.disconnected(id, now));
            });
        }));
    }
}

impl Shared {
    fn nacos_client(&self, connection: u64, address: SocketAddr, push: Push) -> ConnectionId {
        let mut clients = self.nacos.borrow_mut();
        if let Some(known) = clients.connections.get(&connection) {
            return *known;
        }
        let id = ConnectionId(self.next_connection.get());
        self.next_connection.set(id.0 + 1);
        clients.connections.insert(connection, id);
        let client = Client {
            push,
            next_push: 1,
            published: BTreeMap::new(),
            subscribed: BTreeMap::new(),
        };
        clients.clients.insert(id, client);
        self.act(|registry, _| registry.connected_from(id, address));
        id
    }

    fn nacos_answer(
        &self,
        connection: ConnectionId,
        caller: &Principal,
        request: Request,
    ) -> Result<Payload, Failure> {
        Ok(match request {
            Request::Instance(one) => {
                let name = Name::new(&one.namespace, &one.group_name, &one.service_name)
                    .writable(caller)?;
                match &*one.r#type {
                    "deregisterInstance" => self.nacos_unpublish(connection, &name, &one.instance),
                    _ => self.nacos_publish(connection, &name, vec![one.instance])?,
                }
                done("InstanceResponse", &one.r#type)
            }
            Request::BatchInstance(all) => {
                let name = Name::new(&all.namespace, &all.group_name, &all.service_name)
                    .writable(caller)?;
                self.nacos_publish(connection, &name, all.instances)?;
                done("BatchInstanceResponse", &all.r#type)
            }
            Request::Subscribe(one) => {
                let name = Name::new(&one.namespace, &one.group_name, &one.service_name)
                    .readable(caller)?;
                self.nacos_subscribe(connection, &name, one.subscribe)?;
                let info = json!({ "serviceInfo": self.nacos_info(&name, &one.clusters) });
                response("SubscribeServiceResponse", Ok(info))
            }
            Request::ServiceQuery(one) => {
                let name = Name::new(&one.namespace, &one.group_name, &one.service_name)
                    .readable(caller)?;
                let mut info = self.nacos_info(&name, &one.cluster);
                info.hosts.retain(|host| host.healthy || !one.healthy_only);
                response("QueryServiceResponse", Ok(json!({ "serviceInfo": info })))
            }
            Request::ServiceList(page) => {
                let group = Name::new(&page.namespace, &page.group_name, "").readable(caller)?;
                let names = self.nacos_services(&group);
                let skipped = page
                    .page_no
                    .saturating_sub(1)
                    .saturating_mul(page.page_size);
                let shown: Vec<_> = names.iter().skip(skipped).take(page.page_size).collect();
                let answer = json!({ "count": names.len(), "serviceNames": shown });
                response("ServiceListResponse", Ok(answer))
            }
            _ => {
                return Err(Failure::new(
                    Code::NoHandler,
                    "the naming service does not support this request type",
                ));
            }
        })
    }

    /// Replaces all instances that the connection has registered for a service.
    fn nacos_publish(
        &self,
        connection: ConnectionId,
        name: &Writable<Name>,
        instances: Vec<Instance>,
    ) -> Result<(), Failure> {
        let service = name.to_service();
        let timestamp = i64::try_from(unix_ms()).unwrap_or(i64::MAX);
        let mut ids = BTreeSet::new();
        for instance in &instances {
            if instance.ip.is_empty() {
                return Err(Failure::new(Code::BadParameter, "the instance has no ip"));
            }
            let id = names::id(instance);
            let publication = Publication {
                service: service.clone(),
                id: RegistId::new(&id),
                data: vec![DataBox {
                    data: Some(name.write(instance)),
                }],
                cell: DEFAULT_CELL.to_owned(),
                version: 0,
                timestamp,
            };
            let published =
                self.act(|registry, now| registry.publish(connection, publication, now));
            published.map_err(|refusal| Failure::new(Code::BadParameter, refusal))?;
            ids.insert(id);
        }
        let before = match self.nacos.borrow_mut().clients.get_mut(&connection) {
            Some(client) => client.published.insert(service.clone(), ids.clone()),
            None => None,
        };
        for id in before.unwrap_or_default().difference(&ids) {
            self.nacos_withdraw(connection, &service, id);
        }
        Ok(())
    }

    fn nacos_unpublish(
        &self,
        connection: ConnectionId,
        name: &Writable<Name>,
        instance: &Instance,
    ) {
        let (service, id) = (name.to_service(), names::id(instance));
        if let Some(client) = self.nacos.borrow_mut().clients.get_mut(&connection)
            && let Some(ids) = client.published.get_mut(&service)
        {
            ids.remove(&id);
        }
        self.nacos_withdraw(connection, &service, &id);
    }

    fn nacos_withdraw(&self, connection: ConnectionId, service: &ServiceName, id: &str) {
        let edition = (0, i64::try_from(unix_ms()).unwrap_or(i64::MAX));
        let id = RegistId::new(id);
        self.act(|registry, now| registry.unpublish(connection, service, &id, edition, now));
    }

    fn nacos_subscribe(
        &self,
        connection: ConnectionId,
        name: &Readable<Name>,
        subscribe: bool,
    ) -> Result<(), Failure> {
        let service = name.to_service();
        let id = RegistId::new("nacos");
        let mut clients = self.nacos.borrow_mut();
        let Some(client) = clients.clients.get_mut(&connection) else {
            return Ok(());
        };
        if subscribe {
            client
                .subscribed
                .entry(service.clone())
                .or_default()
                .insert(name.clone());
            let subscription = Subscription {
                service,
                id,
                scope: Scope::Global,
                cell: DEFAULT_CELL.to_owned(),
            };
            let subscribed =
                self.act(|registry, now| registry.subscribe(connection, subscription, now));
            return subscribed.map_err(|refusal| Failure::new(Code::BadParameter, refusal));
        }
        if let Some(names) = client.subscribed.get_mut(&service) {
            names.remove(name);
            if names.is_empty() {
                client.subscribed.remove(&service);
                self.act(|registry, _| registry.unsubscribe(connection, &service, &id));
            }
        }
        Ok(())
    }

    fn nacos_info(&self, name: &Readable<Name>, clusters: &str) -> ServiceInfo {
        let service = name.to_service();
        let registry = self.registry.borrow();
        let instances = registry.instances(&service).into_iter();
        let data = instances.flat_map(|one| one.data).flatten();
        let wanted =
            |cluster: &str| clusters.is_empty() || clusters.split(',').any(|one| one == cluster);
        let hosts = data.filter_map(|data| name.read(&data));
        ServiceInfo {
            name: name.service.clone(),
            group_name: name.group.clone(),
            clusters: clusters.to_owned(),
            cache_millis: CACHE_MS,
            hosts: hosts.filter(|host| wanted(&host.cluster_name)).collect(),
            last_ref_time: registry
                .version_of(&service)
                .and_then(|version| version.0.try_into().ok())
                .unwrap_or_default(),
            valid: true,
            ..ServiceInfo::default()
        }
    }

    fn nacos_services(&self, group: &Readable<Name>) -> Vec<String> {
        let registry = self.registry.borrow();
        let (services, _) = registry.services("", usize::MAX, self.now());
        let names = services.iter().filter(|one| one.instances > 0);
        let names = names.map(|one| Name::of(&ServiceName::parse(&one.service)));
        let nacos = self.nacos.borrow();
        let names = names.chain(nacos.described.keys().map(Name::of));
        let names =
            names.filter(|name| name.namespace == group.namespace && name.group == group.group);
        let names: BTreeSet<String> = names.map(|name| name.service).collect();
        names.into_iter().collect()
    }

    /// Sends a push if its connection belongs to a Nacos client. Returns false otherwise.
    pub(super) fn push_to_nacos(&self, outgoing: &Outgoing) -> bool {
        let mut clients = self.nacos.borrow_mut();
        let Some(client) = clients.clients.get_mut(&outgoing.connection) else {
            return false;
        };
        let names = client.subscribed.get(&*outgoing.service);
        let mut taken = true;
        for name in names.into_iter().flatten() {
            let info = self.nacos_info(name, "");
            let told = json!({
                "namespace": name.asked_namespace,
                "serviceName": name.service,
                "groupName": name.group,
                "serviceInfo": info,
            });
            client.next_push += 1;
            taken &= (client.push)(push("NotifySubscriberRequest", client.next_push, told));
        }
        drop(clients);
        let (connection, push) = (outgoing.connection, outgoing.push);
        if taken {
            self.act(|registry, now| registry.acknowledged(connection, push, true, now));
        }
        // If the client could not accept the push, the newest data is sent after the
        // acknowledgement times out.
        true
    }
}

/// Builds the success response to an instance request.
fn done(class: &str, kind: &str) -> Payload {
    response(class, Ok(json!({ "type": kind })))
}

/// Returns `group@@service`, the form that instances use for their service name.
fn full_name(name: &Name) -> String {
    grouped_name(&name.group, &name.service)
}

/// Rejects an unknown operation, which would otherwise be executed as a registration.
fn check_type(request: &Request) -> Result<(), Failure> {
    let (kind, supported) = match request {
        Request::Instance(one) | Request::PersistentInstance(one) => {
            (&one.r#type, ["registerInstance", "deregisterInstance"])
        }
        Request::BatchInstance(all) => (
            &all.r#type,
            ["batchRegisterInstance", "batchDeregisterInstance"],
        ),
        _ => return Ok(()),
    };
    if supported.contains(&kind.as_str()) {
        return Ok(());
    }
    let why = format!("Unsupported request type {kind:.100}");
    Err(Failure::new(Code::BadParameter, why))
}
