//! Serves the generated `Orders` in the group `rust`, and forwards each call to the Java provider.
//! `check-facade` puts this file into a project from `diwan new --dubbo`.

use diwan::boot::{App, Result as Started};
use diwan::rpc::client::CallOptions;
use diwan::rpc::registry::DubboSettings;
use diwan::rpc::server::Published;
use diwan::rpc::{ConsumerOptions, Context, RpcError, ServiceClient};

include!("orders.rs");
include!("forwarding.rs");

struct Relay(OrdersClient);

impl Relay {
    fn client(&self) -> OrdersClient {
        let context = Context::current();
        let item = |key: &str| Some((key.to_owned(), context.as_ref()?.entry(key)?.to_owned()));
        self.0.with(CallOptions {
            baggage: ["tenantId", "uid"].into_iter().filter_map(item).collect(),
            ..CallOptions::default()
        })
    }
}

fn forward<T, E: std::fmt::Display>(result: Result<T, RpcError<E>>) -> Result<T, E> {
    result.map_err(|error| match error {
        RpcError::Exception(exception) => exception,
        failure => panic!("the call of the Java provider failed: {failure}"),
    })
}

#[derive(serde::Deserialize)]
struct Settings {
    dubbo: DubboSettings,
    /// The address of a SOFARPC provider, to use instead of discovery.
    sofa: Option<String>,
}

#[diwan::main]
async fn main(app: App<Settings>) -> Started<App> {
    let registry = app.settings.dubbo.connect(&app.framework.app.name)?;
    let announcement = app.settings.dubbo.announcement();

    let version = app.settings.sofa.as_ref().map_or(diwan::rpc::NO_VERSION, |_| "1.0");
    let options = ConsumerOptions {
        version: version.to_owned(),
        filters: vec![std::sync::Arc::new(diwan::tx::XidFilter)],
        ..ConsumerOptions::default()
    };
    let java = match &app.settings.sofa {
        Some(url) => OrdersClient::direct(url, options)?,
        None => OrdersClient::discovered(&registry, options)?,
    };

    let relay = Published::from(OrdersServer::new(Relay(java)));
    Ok(app
        .configure(move |server| server.register_dubbo(&registry, announcement))
        .serve(relay.unique_id("rust").version(version)))
}
