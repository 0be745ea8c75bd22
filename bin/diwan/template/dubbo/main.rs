//! Starts the service.

use diwan::boot::{App, Result};
use diwan::rpc::registry::DubboSettings;
use serde::Deserialize;

use my_service::{HelloServer, Polite};

/// The application's own settings from settings.toml.
#[derive(Deserialize)]
struct Settings {
    greeting: String,
    dubbo: DubboSettings,
}

#[diwan::main]
async fn main(app: App<Settings>) -> Result<App> {
    let greeting = app.settings.greeting.clone();

    // To call another service, pass this registry to the `discovered` function of its client.
    let registry = app.settings.dubbo.connect(&app.framework.app.name)?;
    let announcement = app.settings.dubbo.announcement();

    Ok(app
        .configure(move |server| server.register_dubbo(&registry, announcement))
        .serve(HelloServer::new(Polite { greeting })))
}
