//! The task that keeps a connection open, and the server in agreement with the client's state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_timer::Backoff;
use diwan_wire_nacos::{
    BatchInstance, ConfigListen, ConfigQuery, Instance, InstanceRequest, ListenContext, Subscribe,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value as Json, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout_at};

use crate::connection::{Connection, UNREGISTERED};
use crate::{ConfigContent, Key, NacosError, NacosOptions};

const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(3));
const HEALTH_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// Delay before a new connection is checked again. Nacos 2 sends no signal when it has registered one.
const UNREGISTERED_RETRY_AFTER: Duration = Duration::from_millis(10);
/// Interval at which a configuration is read again, in case a notification was lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Time after a reconnect for which an empty list does not replace a list with instances. A server
/// that has restarted has no instances until their clients have reconnected.
const EMPTY_LIST_HOLD: Duration = Duration::from_secs(15);
/// The error code for a configuration that does not exist.
const NOT_FOUND: i64 = 300;

/// The IP address and port of an instance.
pub(crate) type Address = (String, u16);

/// Something that must be sent to the server or read from it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    Register(Key),
    Subscribe(Key),
    Config(Key),
}

#[derive(Default)]
pub(crate) struct Subscription {
    pub(crate) instances: watch::Sender<Option<Arc<[Instance]>>>,
    /// The server's time of the latest list on this connection.
    version: u64,
    /// Until this time, an empty list is not trusted.
    hold_until: Option<Instant>,
}

pub(crate) struct DesiredState {
    pub(crate) configs: BTreeMap<Key, watch::Sender<Option<ConfigContent>>>,
    pub(crate) services: BTreeMap<Key, Subscription>,
    /// The instances that should be registered, each with the ID of its registration.
    pub(crate) instances: BTreeMap<Key, BTreeMap<Address, (u64, Instance)>>,
    /// Pending work, with the time at which it is due.
    agenda: BTreeMap<Work, Instant>,
    pub(crate) last_error: NacosError,
}

pub(crate) struct ClientState {
    pub(crate) options: Arc<NacosOptions>,
    state: Mutex<DesiredState>,
    has_work: Notify,
    pub(crate) connection: watch::Sender<Option<Connection>>,
    /// The services whose instances differ from those that the server has confirmed.
    pub(crate) unconfirmed: watch::Sender<BTreeSet<Key>>,
}

fn no_response() -> NacosError {
    NacosError::Unavailable("no response in time".into())
}

impl ClientState {
    pub(crate) fn new(options: NacosOptions) -> Self {
        Self {
            options: Arc::new(options),
            state: Mutex::new(DesiredState {
                configs: BTreeMap::new(),
                services: BTreeMap::new(),
                instances: BTreeMap::new(),
                agenda: BTreeMap::new(),
                last_error: no_response(),
            }),
            has_work: Notify::new(),
            connection: watch::Sender::new(None),
            unconfirmed: watch::Sender::default(),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, DesiredState> {
        self.state.lock()
    }

    pub(crate) fn schedule(&self, state: &mut DesiredState, work: Work) {
        self.schedule_at(state, work, Instant::now());
    }

    fn schedule_at(&self, state: &mut DesiredState, work: Work, due_at: Instant) {
        if let Work::Register(key) = &work {
            self.unconfirmed
                .send_if_modified(|keys| keys.insert(key.clone()));
        }
        state
            .agenda
            .entry(work)
            .and_modify(|due| *due = due_at.min(*due))
            .or_insert(due_at);
        self.has_work.notify_one();
    }

    pub(crate) async fn run(&self) {
        let servers = &self.options.servers;
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        for server in servers
            .iter()
            .cycle()
            .skip(diwan_core_random::random() as usize % servers.len())
        {
            let error = match Connection::open(server, self.options.clone()).await {
                Ok(connection) => tokio::select! {
                    error = connection.receive_pushes(|class, body| self.handle_push(class, body)) => error,
                    error = self.process_agenda(&connection) => error,
                },
                Err(error) => error,
            };

            if self.connection.send_replace(None).is_some() {
                backoff.reset();
            }
            self.record_error(&format!("{}:{}", server.0, server.1), error);

            let jitter = 0.5 + (diwan_core_random::random() % 500) as f64 / 1000.0;
            sleep(backoff.next_delay().mul_f64(jitter)).await;
        }
    }

    /// Records an error, and logs it unless it repeats the previous one.
    fn record_error(&self, subject: &str, error: NacosError) {
        if std::mem::replace(&mut self.lock().last_error, error.clone()) != error {
            tracing::warn!(subject, %error, "a Nacos request has failed and will be retried");
        }
    }

    /// Works through the agenda until the connection fails.
    async fn process_agenda(&self, connection: &Connection) -> NacosError {
        let check = async || connection.request("HealthCheckRequest", &json!({})).await;

        // The server registers the stream concurrently with the first requests.
        let deadline = Instant::now() + self.options.timeout;
        while let Err(error) = check().await {
            if !matches!(
                error,
                NacosError::Rejected {
                    code: UNREGISTERED,
                    ..
                }
            ) || Instant::now() > deadline
            {
                return error;
            }
            sleep(UNREGISTERED_RETRY_AFTER).await;
        }

        self.on_connected(connection);
        // The instances that this connection has registered.
        let mut registered = BTreeMap::new();
        loop {
            // While there is no work, check periodically that the connection is alive.
            let Some(work) = self.next_work().await else {
                match check().await {
                    Ok(_) => continue,
                    Err(error) => return error,
                }
            };

            let result = match &work {
                Work::Register(key) => self.register(connection, key, &mut registered).await,
                Work::Subscribe(key) => self.subscribe(connection, key).await,
                Work::Config(key) => self.refresh_config(connection, key).await,
            };

            // A connection error ends this connection. After any other error, the work is retried.
            match result {
                Ok(()) => {}
                Err(
                    error @ (NacosError::Unavailable(_)
                    | NacosError::Rejected {
                        code: UNREGISTERED, ..
                    }),
                ) => return error,
                Err(error) => {
                    self.record_error(&format!("{work:?}"), error);
                    self.schedule_at(&mut self.lock(), work, Instant::now() + RETRY_AFTER);
                }
            }
        }
    }

    /// Schedules everything again, because the server keeps nothing of an earlier connection.
    fn on_connected(&self, connection: &Connection) {
        let mut state = self.lock();
        for service in state.services.values_mut() {
            let has_instances = service
                .instances
                .borrow()
                .as_ref()
                .is_some_and(|items| !items.is_empty());
            (service.version, service.hold_until) =
                (0, has_instances.then(|| Instant::now() + EMPTY_LIST_HOLD));
        }

        let items: Vec<Work> = (state.instances.keys().cloned().map(Work::Register))
            .chain(state.services.keys().cloned().map(Work::Subscribe))
            .chain(state.configs.keys().cloned().map(Work::Config))
            .collect();
        for work in items {
            self.schedule(&mut state, work);
        }

        state.last_error = no_response();
        self.connection.send_replace(Some(connection.clone()));
    }

    /// Waits for work that is due. Returns `None` when a health check is due instead.
    async fn next_work(&self) -> Option<Work> {
        let check_at = Instant::now() + HEALTH_INTERVAL;
        loop {
            let now = Instant::now();
            let mut wake_at = check_at;
            {
                let agenda = &mut self.lock().agenda;
                if let Some((work, due)) = agenda
                    .iter()
                    .min_by_key(|(_, due)| **due)
                    .map(|(work, due)| (work.clone(), *due))
                {
                    if due <= now {
                        agenda.remove(&work);
                        return Some(work);
                    }
                    wake_at = wake_at.min(due);
                }
            }

            if now >= check_at {
                return None;
            }
            let _ = timeout_at(wake_at, self.has_work.notified()).await;
        }
    }

    fn naming_namespace(&self) -> String {
        let namespace = self.options.namespace.as_str();
        if namespace.is_empty() {
            "public"
        } else {
            namespace
        }
        .to_owned()
    }

    /// Brings the server's registration of one service in line with the application's instances.
    /// `registered` holds what this connection has registered so far.
    async fn register(
        &self,
        connection: &Connection,
        key: &Key,
        registered: &mut BTreeMap<Key, Vec<Instance>>,
    ) -> Result<(), NacosError> {
        let instances = self
            .lock()
            .instances
            .get(key)
            .into_iter()
            .flatten()
            .map(|(_, (_, instance))| instance.clone())
            .collect::<Vec<_>>();

        let namespace = self.naming_namespace();
        let service_name = key.name.clone();
        let group_name = key.group.clone();
        let previous = registered.get(key).map_or(&[][..], Vec::as_slice);

        // A connection has one registration for each service, which holds one instance or a batch.
        let single_operation = match (&instances[..], previous) {
            ([], []) => None,
            ([], [last, ..]) => Some(("deregisterInstance", last)),
            ([only], [] | [_]) => Some(("registerInstance", only)),
            _ => None,
        };
        if let Some((operation, instance)) = single_operation {
            let request = InstanceRequest {
                namespace,
                service_name,
                group_name,
                r#type: operation.to_owned(),
                instance: instance.clone(),
            };
            connection.request("InstanceRequest", &request).await?;
        } else if !instances.is_empty() {
            let request = BatchInstance {
                namespace,
                service_name,
                group_name,
                r#type: "batchRegisterInstance".to_owned(),
                instances: instances.clone(),
            };
            connection.request("BatchInstanceRequest", &request).await?;
        }

        // The registration is confirmed, unless the instances have changed again in the meantime.
        registered.insert(key.clone(), instances);
        if !self
            .lock()
            .agenda
            .contains_key(&Work::Register(key.clone()))
        {
            self.unconfirmed.send_if_modified(|keys| keys.remove(key));
        }
        Ok(())
    }

    async fn subscribe(&self, connection: &Connection, key: &Key) -> Result<(), NacosError> {
        let request = Subscribe {
            namespace: self.naming_namespace(),
            service_name: key.name.clone(),
            group_name: key.group.clone(),
            subscribe: true,
            clusters: String::new(),
        };
        self.apply_list(
            connection
                .request("SubscribeServiceRequest", &request)
                .await?,
        );
        Ok(())
    }

    /// Applies the instance list of a response or a push.
    fn apply_list(&self, mut message: Json) {
        let list = message
            .get_mut("serviceInfo")
            .map(Json::take)
            .unwrap_or_default();
        let list = match serde_json::from_value::<InstanceList>(list) {
            Ok(list) => list,
            Err(error) => {
                return tracing::warn!(%error, "ignored an invalid instance list from Nacos");
            }
        };

        let key = Key::new(
            list.group_name,
            list.name.rsplit("@@").next().unwrap_or_default(),
        );
        let mut state = self.lock();
        let Some(service) = state
            .services
            .get_mut(&key)
            .filter(|service| service.version <= list.last_ref_time)
        else {
            return;
        };

        service.version = list.last_ref_time;
        if let Some(until) = service
            .hold_until
            .filter(|until| list.hosts.is_empty() && Instant::now() < *until)
        {
            return self.schedule_at(&mut state, Work::Subscribe(key), until);
        }

        service.hold_until = None;
        set_if_changed(&service.instances, list.hosts.into());
    }

    async fn refresh_config(&self, connection: &Connection, key: &Key) -> Result<(), NacosError> {
        let content = query_config(connection, &self.options, key).await?;
        let context = ListenContext {
            data_id: key.name.clone(),
            group: key.group.clone(),
            tenant: self.options.namespace.clone(),
            md5: content
                .as_ref()
                .map(|content| format!("{:x}", md5::compute(&**content)))
                .unwrap_or_default(),
        };

        if let Some(sender) = self.lock().configs.get(key) {
            set_if_changed(sender, content);
        }

        let request = ConfigListen {
            listen: true,
            config_listen_contexts: vec![context],
        };
        let response = connection
            .request("ConfigBatchListenRequest", &request)
            .await?;

        let has_changed = response["changedConfigs"]
            .as_array()
            .is_some_and(|changed| !changed.is_empty());
        let wait = if has_changed {
            BACKOFF.0
        } else {
            REFRESH_INTERVAL
        };
        self.schedule_at(
            &mut self.lock(),
            Work::Config(key.clone()),
            Instant::now() + wait,
        );
        Ok(())
    }

    fn handle_push(&self, class: &str, body: Json) {
        match (class, body["group"].as_str(), body["dataId"].as_str()) {
            ("NotifySubscriberRequest", ..) => self.apply_list(body),
            ("ConfigChangeNotifyRequest", Some(group), Some(name)) => {
                let key = Key::new(group, name);
                let mut state = self.lock();
                if state.configs.contains_key(&key) {
                    self.schedule(&mut state, Work::Config(key));
                }
            }
            _ => {}
        }
    }
}

/// The fields of an instance list that the client needs. The others may be null.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
struct InstanceList {
    name: String,
    group_name: String,
    #[serde(default)]
    hosts: Vec<Instance>,
    #[serde(default)]
    last_ref_time: u64,
}

/// Sets a value, and notifies the receivers only if it has changed.
fn set_if_changed<T: PartialEq>(sender: &watch::Sender<Option<T>>, value: T) {
    sender.send_if_modified(|current| current.replace(value) != *current);
}

pub(crate) async fn query_config(
    connection: &Connection,
    options: &NacosOptions,
    key: &Key,
) -> Result<ConfigContent, NacosError> {
    let request = ConfigQuery {
        data_id: key.name.clone(),
        group: key.group.clone(),
        tenant: options.namespace.clone(),
        tag: String::new(),
    };
    match connection.request("ConfigQueryRequest", &request).await {
        Ok(response) => Ok(response["content"].as_str().map(Arc::from)),
        Err(NacosError::Rejected {
            code: NOT_FOUND, ..
        }) => Ok(None),
        Err(error) => Err(error),
    }
}
