//! The client side: consumers, service discovery, load balancing and retries.

mod baggage;
mod balance;
mod block_on;
mod bolt;
mod channel;
mod cluster;
mod consumer;
mod discovery;
mod endpoint;
mod filter;
mod link;
mod method;
mod provider;
mod response;
mod ring;
mod router;
mod select;
#[cfg(feature = "triple")]
mod stream;
mod tolerance;

pub use baggage::ResponseBaggage;
pub use balance::Balancer;
pub(crate) use block_on::run_on_worker;
pub use block_on::{block_on, callback};
pub(crate) use channel::{Call, CallFuture, Channel, PendingCall, Request, Response, ResponseBody};
pub use consumer::{CallOptions, Cluster, Consumer, ConsumerOptions, ServiceClient};
pub use discovery::{Discovery, StaticDiscovery};
pub use filter::{CallInfo, ClientFilter};
pub(crate) use link::{Job, JobQueue, Link, ServeFuture, shared_workers};
pub use method::ClientMethod;
pub use provider::Provider;
pub(crate) use provider::{OVERRIDE_PREFIX, TOKEN};
pub(crate) use response::{Decoders, Failure};
pub(crate) use router::{Candidates, ListRouter, RoutedCall};
pub use router::{Router, Routing};
pub use tolerance::ToleranceRule;
