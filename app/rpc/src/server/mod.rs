//! The server side: publishing services and dispatching requests.

mod announcer;
mod blocking;
mod bolt;
mod builder;
mod callers;
mod dispatch;
mod filter;
mod finish;
mod health;
#[cfg(any(feature = "dubbo", feature = "triple"))]
mod invocation;
mod method;
mod reply;
mod service;

#[cfg(feature = "dubbo")]
pub(crate) use announcer::ListedPublication;
pub(crate) use announcer::Registrar;
pub(crate) use builder::resolve_address;
pub use builder::{Server, ServerBuilder};
pub(crate) use dispatch::{Dispatcher, Dispatchers, MethodEntry, RequestTarget, ServiceEntry};
pub use filter::{Outcome, RequestInfo, ServerFilter};
pub use finish::Finish;
pub use health::HealthCheck;
#[cfg(any(feature = "dubbo", feature = "triple"))]
pub(crate) use invocation::Invocation;
pub use method::{Arguments, Incoming, MethodWorker, blocking_method, method};
pub(crate) use reply::{InFlight, Payload, Rejection, Respond, SendResult};
pub use service::{MethodDescriptor, Published, Service, ServiceDescriptor};

#[cfg(feature = "triple")]
pub use crate::triple::stream_method;
