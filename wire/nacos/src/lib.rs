//! The messages of Nacos clients, without I/O.
//!
//! Start at [`Payload`], the gRPC message, whose body is JSON of the class that it names. The crate
//! also parses HTTP parameters and the key lists of HTTP long polls.
//!
//! Source, unless stated otherwise:
//! alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/{config,lock,naming,remote}.

mod agent;
pub mod fuzz;
mod fuzzy;
mod listening;
mod mcp;
mod message;
mod multipart;
mod naming;
mod naming_parameters;
mod parameters;
mod payload;
mod request;
mod response;

pub use agent::{AgentCard, AgentEndpoint, AgentRequest, AgentVersion, encode_agent_name};
pub use fuzzy::{FuzzyKind, FuzzyPattern, FuzzyPush, FuzzyWatch, ItemName};
pub use listening::{ListenedKey, ListeningError, read_listening, write_changed};
pub use mcp::{
    MCP_ENDPOINTS_GROUP, McpEndpoint, McpEndpointSpec, McpFrontendConfig, McpRelease,
    McpRemoteConfig, McpRequest, McpServer, McpServiceRef, McpVersion,
};
pub use naming::{Instance, ServiceInfo, Timeouts, grouped_name};
pub use naming_parameters::{read_beat, read_instances, read_metadata};
pub use parameters::{Parameters, TooManyParameters, uploaded_file};
pub use payload::{Any, Metadata, Payload, PayloadError};
pub use request::{
    AiRequest, BatchInstance, ClientSetup, ConfigKey, ConfigListen, ConfigPublish, ConfigQuery,
    ConfigRemove, InstanceRequest, ListenContext, LockInstance, LockRequest, Request, RequestError,
    ServiceList, ServiceQuery, Subscribe,
};
pub use response::{Code, Failure, push_payload, response_payload};
