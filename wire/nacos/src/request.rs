//! Requests from Nacos clients.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;

use crate::message::messages;
use crate::{AgentRequest, FuzzyKind, FuzzyWatch, Instance, McpRelease, McpRequest, Payload};

messages! {
    /// The first message of a client's stream.
    ClientSetup {
        /// Client version, such as `Nacos-Java-Client:v3.2.1`.
        client_version: String,
        /// The client's namespace. Most clients set it.
        tenant: String,
        /// Labels of the client: `source`, `module`, `AppName`, `taskId` and any that the
        /// application adds.
        labels: BTreeMap<String, String>,
        /// The client's abilities. A client that sends them waits for the server's abilities in
        /// return.
        ability_table: Option<BTreeMap<String, bool>>,
    }
    /// The key of a configuration, as sent by clients.
    ConfigKey {
        /// Data ID of the configuration.
        data_id: String,
        /// Group of the configuration.
        group: String,
        /// Namespace of the configuration. The default namespace is empty, or `public` for some
        /// clients.
        tenant: String,
    }
    /// Request to read a configuration.
    ConfigQuery {
        /// Data ID of the configuration.
        data_id: String,
        /// Group of the configuration.
        group: String,
        /// Namespace of the configuration.
        tenant: String,
        /// Selects the release with this tag.
        tag: String,
    }
    /// Request to publish a configuration.
    ConfigPublish {
        /// Data ID of the configuration.
        data_id: String,
        /// Group of the configuration.
        group: String,
        /// Namespace of the configuration.
        tenant: String,
        /// The new content.
        content: String,
        /// If set, the change applies only if the current content has this MD5.
        cas_md5: Option<String>,
        /// Additional fields: `type`, `desc`, `config_tags`, `appName`, `src_user`,
        /// `encryptedDataKey`, `betaIps` and `tag`.
        addition_map: BTreeMap<String, Option<String>>,
    }
    /// Request to delete a configuration.
    ConfigRemove {
        /// Data ID of the configuration.
        data_id: String,
        /// Group of the configuration.
        group: String,
        /// Namespace of the configuration.
        tenant: String,
        /// If set, only the release with this tag is deleted.
        tag: String,
    }
    /// Request to start or stop listening for configuration changes.
    ConfigListen {
        /// True to start listening, and false to stop.
        listen: bool,
        /// The configurations that the request applies to.
        config_listen_contexts: Vec<ListenContext>,
    }
    /// A configuration that a client listens to.
    ListenContext {
        /// Data ID of the configuration.
        data_id: String,
        /// Group of the configuration.
        group: String,
        /// Namespace of the configuration.
        tenant: String,
        /// MD5 of the client's content, or empty if it has none.
        md5: String,
    }
    /// Request to register or deregister one instance.
    InstanceRequest {
        /// The service's namespace.
        namespace: String,
        /// Name of the service.
        service_name: String,
        /// Group of the service.
        group_name: String,
        /// Operation: `registerInstance` or `deregisterInstance`.
        r#type: String,
        /// The instance to register or deregister.
        instance: Instance,
    }
    /// Request to replace all instances that this connection has registered for a service.
    BatchInstance {
        /// The service's namespace.
        namespace: String,
        /// Name of the service.
        service_name: String,
        /// Group of the service.
        group_name: String,
        /// Operation: `batchRegisterInstance` or `batchDeregisterInstance`. Both list the instances
        /// that remain.
        r#type: String,
        /// The complete new list of instances.
        instances: Vec<Instance>,
    }
    /// Request to subscribe to a service or unsubscribe from it.
    Subscribe {
        /// The service's namespace.
        namespace: String,
        /// Name of the service.
        service_name: String,
        /// Group of the service.
        group_name: String,
        /// True to subscribe, and false to unsubscribe.
        subscribe: bool,
        /// Comma-separated clusters to which the subscription is limited.
        clusters: String,
    }
    /// Request for the instances of a service.
    ServiceQuery {
        /// The service's namespace.
        namespace: String,
        /// Name of the service.
        service_name: String,
        /// Group of the service.
        group_name: String,
        /// Cluster to which the result is limited.
        cluster: String,
        /// Whether to return only healthy instances.
        healthy_only: bool,
    }
    /// Request for a page of service names.
    ServiceList {
        /// Namespace of the services.
        namespace: String,
        /// Group of the services.
        group_name: String,
        /// Page number, starting at 1.
        page_no: usize,
        /// Number of names per page.
        page_size: usize,
    }
    /// Request to acquire or to release a lock.
    LockRequest {
        lock_instance: LockInstance,
        /// `ACQUIRE` or `RELEASE`.
        lock_operation_enum: String,
    }
    /// The name and the lease of a lock.
    LockInstance {
        key: String,
        /// Duration of the lease, in milliseconds. A negative one selects the default.
        expired_time: Option<i64>,
        /// The only type is `NACOS_LOCK`.
        lock_type: String,
    }
}

/// A request to the registry of MCP servers and agents.
#[derive(Clone, Debug, PartialEq)]
pub enum AiRequest {
    QueryMcpServer(McpRequest),
    ReleaseMcpServer(Box<McpRelease>),
    McpEndpoint(McpRequest),
    QueryAgent(Box<AgentRequest>),
    ReleaseAgent(Box<AgentRequest>),
    AgentEndpoint(Box<AgentRequest>),
    /// Replaces the connection's endpoints of one version.
    BatchAgentEndpoint(Box<AgentRequest>),
}

/// A message from a client.
#[derive(Clone, Debug, PartialEq)]
pub enum Request {
    /// Checks that the peer is a Nacos server.
    ServerCheck,
    /// Checks that the connection is still alive.
    HealthCheck,
    /// See [`ClientSetup`].
    Setup(ClientSetup),
    /// See [`ConfigQuery`].
    ConfigQuery(ConfigQuery),
    /// See [`ConfigPublish`].
    ConfigPublish(ConfigPublish),
    /// See [`ConfigRemove`].
    ConfigRemove(ConfigRemove),
    /// See [`ConfigListen`].
    ConfigListen(ConfigListen),
    /// See [`InstanceRequest`].
    Instance(InstanceRequest),
    /// Registers or deregisters a persistent instance, which outlives its client.
    PersistentInstance(InstanceRequest),
    /// See [`BatchInstance`].
    BatchInstance(BatchInstance),
    /// See [`Subscribe`].
    Subscribe(Subscribe),
    /// See [`ServiceQuery`].
    ServiceQuery(ServiceQuery),
    /// See [`ServiceList`].
    ServiceList(ServiceList),
    /// See [`FuzzyWatch`].
    FuzzyWatch(FuzzyKind, FuzzyWatch),
    /// See [`LockRequest`].
    Lock(LockRequest),
    /// See [`AiRequest`].
    Ai(AiRequest),
    /// A client's response to a server push, with its class name.
    Response(String),
}

/// Error from parsing a client's message.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The message has no class name.
    #[error("the message has no class name")]
    NoClass,
    /// The request class is not supported.
    #[error("unsupported request class {0:?}")]
    Unknown(String),
    /// The JSON body does not match the class.
    #[error("{class}: {error}")]
    Malformed {
        /// Class name of the message.
        class: String,
        /// The JSON error, with its position.
        error: serde_json::Error,
    },
}

impl Request {
    /// Parses a client's message.
    ///
    /// # Errors
    ///
    /// Returns an error if the class is missing or unsupported, or the body is malformed.
    pub fn read(payload: &Payload) -> Result<Self, RequestError> {
        let class = payload
            .metadata
            .as_ref()
            .map(|metadata| metadata.r#type.as_str());
        let Some(class) = class.filter(|class| !class.is_empty()) else {
            return Err(RequestError::NoClass);
        };

        Ok(match class {
            "ServerCheckRequest" => Self::ServerCheck,
            "HealthCheckRequest" => Self::HealthCheck,
            "ConnectionSetupRequest" => Self::Setup(parse_body(class, payload)?),
            "ConfigQueryRequest" => Self::ConfigQuery(parse_body(class, payload)?),
            "ConfigPublishRequest" => Self::ConfigPublish(parse_body(class, payload)?),
            "ConfigRemoveRequest" => Self::ConfigRemove(parse_body(class, payload)?),
            "ConfigBatchListenRequest" => Self::ConfigListen(parse_body(class, payload)?),
            "InstanceRequest" => Self::Instance(parse_body(class, payload)?),
            "PersistentInstanceRequest" => Self::PersistentInstance(parse_body(class, payload)?),
            "BatchInstanceRequest" => Self::BatchInstance(parse_body(class, payload)?),
            "SubscribeServiceRequest" => Self::Subscribe(parse_body(class, payload)?),
            "ServiceQueryRequest" => Self::ServiceQuery(parse_body(class, payload)?),
            "ServiceListRequest" => Self::ServiceList(parse_body(class, payload)?),
            "ConfigFuzzyWatchRequest" => {
                Self::FuzzyWatch(FuzzyKind::Config, parse_body(class, payload)?)
            }
            "NamingFuzzyWatchRequest" => {
                Self::FuzzyWatch(FuzzyKind::Service, parse_body(class, payload)?)
            }
            "LockOperationRequest" => Self::Lock(parse_body(class, payload)?),
            "QueryMcpServerRequest" => {
                Self::Ai(AiRequest::QueryMcpServer(parse_body(class, payload)?))
            }
            "ReleaseMcpServerRequest" => {
                Self::Ai(AiRequest::ReleaseMcpServer(parse_body(class, payload)?))
            }
            "McpServerEndpointRequest" => {
                Self::Ai(AiRequest::McpEndpoint(parse_body(class, payload)?))
            }
            "QueryAgentCardRequest" => Self::Ai(AiRequest::QueryAgent(parse_body(class, payload)?)),
            "ReleaseAgentCardRequest" => {
                Self::Ai(AiRequest::ReleaseAgent(parse_body(class, payload)?))
            }
            "AgentEndpointRequest" => {
                Self::Ai(AiRequest::AgentEndpoint(parse_body(class, payload)?))
            }
            "BatchAgentEndpointRequest" => {
                Self::Ai(AiRequest::BatchAgentEndpoint(parse_body(class, payload)?))
            }
            _ if class.ends_with("Response") => Self::Response(class.to_owned()),
            _ => return Err(RequestError::Unknown(class.chars().take(100).collect())),
        })
    }
}

fn parse_body<T: DeserializeOwned>(class: &str, payload: &Payload) -> Result<T, RequestError> {
    serde_json::from_slice(payload.json()).map_err(|error| RequestError::Malformed {
        class: class.to_owned(),
        error,
    })
}
