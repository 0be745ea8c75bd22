//! RPC server and client for Bolt, Dubbo2, Triple and REST. A [`Server`] publishes services and a
//! [`Consumer`] calls them. Each [`Binding`] other than Bolt is a Cargo feature.
//!
//! [`#[diwan::service]`](macro@crate::service) generates typed wrappers for both from a trait.
//! Consumers find their providers at a fixed address, or through the [`registry`].
//!
//! ```
//! use diwan::rpc::{ConsumerOptions, Server, ServiceClient, client::block_on};
//!
//! #[derive(diwan::Hessian)]
//! #[hessian(class = "com.x.Order")]
//! pub struct Order {
//!     price_cents: i64,
//!     count: i32,
//! }
//!
//! #[diwan::service(interface = "com.x.Billing")]
//! pub trait Billing {
//!     async fn total(&self, order: Order) -> i64;
//! }
//!
//! struct Cashier;
//!
//! impl Billing for Cashier {
//!     async fn total(&self, order: Order) -> i64 {
//!         order.price_cents * i64::from(order.count)
//!     }
//! }
//!
//! let server = Server::builder("127.0.0.1:0").publish(BillingServer::new(Cashier)).start()?;
//! let url = format!("bolt://{}", server.local_addr());
//! let billing = BillingClient::direct(&url, ConsumerOptions::default())?;
//! assert_eq!(block_on(billing.total(Order { price_cents: 250, count: 2 }))?, 500);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_rpc::{
    Binding, Consumer, ConsumerOptions, Context, ErrorKind, NO_VERSION, NoException, RpcError,
    Server, ServerBuilder, Service, ServiceClient, SetupError,
};
#[cfg(feature = "triple")]
pub use diwan_app_rpc::{Code, Status, StreamClosed, StreamSender, Streaming};
#[cfg(feature = "rest")]
pub use diwan_app_rpc::{HttpCall, HttpResponse};

/// The client side: consumers, service discovery, load balancing and retries.
pub mod client {
    pub use diwan_app_rpc::client::{
        Balancer, CallInfo, CallOptions, ClientFilter, ClientMethod, Cluster, Consumer,
        ConsumerOptions, Discovery, Provider, ResponseBaggage, Router, ServiceClient,
        StaticDiscovery, ToleranceRule, block_on, callback,
    };

    #[doc(hidden)]
    pub use diwan_app_rpc::client::Routing;
}

/// Serialization of a method's arguments and results. Each method has its own table of codec
/// functions.
pub mod codec {
    pub use diwan_app_rpc::codec::{
        Codecs, HessianArgument, HessianArguments, HessianValue, JsonArguments,
    };

    #[doc(hidden)]
    pub use diwan_app_rpc::codec::{MethodInfo, Shape};
}

/// Rate limits and circuit breakers for RPC calls and other work.
pub mod guard {
    pub use diwan_app_rpc::guard::{
        GuardLayer, GuardedService, run, run_blocking, run_traced, run_traced_blocking,
    };
}

/// Service registration and discovery with Diwan's registry, SOFARegistry or ZooKeeper.
pub mod registry {
    pub use diwan_app_rpc::registry::{
        Announcement, GuardRule, Publication, RegistryClient, RegistryEvent, RegistryEvents,
        RegistryOptions, RegistryStats, Servers, Warmup, ZooKeeper,
    };
    #[cfg(feature = "dubbo")]
    pub use diwan_app_rpc::registry::{DubboOptions, DubboRegistry, DubboSettings, Levels};
}

/// The server side: publishing services and dispatching requests.
pub mod server {
    pub use diwan_app_rpc::server::{
        Arguments, HealthCheck, MethodDescriptor, Outcome, Published, RequestInfo, Server,
        ServerBuilder, ServerFilter, Service, ServiceDescriptor, blocking_method, method,
    };

    #[cfg(feature = "triple")]
    #[doc(hidden)]
    pub use diwan_app_rpc::server::stream_method;
    #[doc(hidden)]
    pub use diwan_app_rpc::server::{Finish, Incoming, MethodWorker};
}
