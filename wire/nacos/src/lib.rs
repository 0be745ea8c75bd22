//! The messages of Nacos clients, without I/O.
//!
//! Start at [`Payload`], the gRPC message, whose body is JSON of the class that it names. The crate
//! also parses HTTP parameters and the key lists of HTTP long polls.
//!
//! Source, unless stated otherwise:
//! alibaba/nacos:api/src/main/java/com/alibaba/nacos/api/{config,naming,remote}.

pub mod fuzz;
mod listening;
mod message;
mod multipart;
mod naming;
mod naming_parameters;
mod parameters;
mod payload;
mod request;
mod response;

pub use listening::{ListenedKey, ListeningError, read_listening, write_changed};
pub use naming::{Instance, ServiceInfo, Timeouts, grouped_name};
pub use naming_parameters::{read_beat, read_instances, read_metadata};
pub use parameters::{Parameters, TooManyParameters, uploaded_file};
pub use payload::{Any, Metadata, Payload, PayloadError};
pub use request::{
    BatchInstance, ClientSetup, ConfigKey, ConfigListen, ConfigPublish, ConfigQuery, ConfigRemove,
    InstanceRequest, ListenContext, Request, RequestError, ServiceList, ServiceQuery, Subscribe,
};
pub use response::{Code, Failure, push_payload, response_payload};
