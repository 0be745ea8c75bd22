//! Starts the service.

use diwan::boot::{App, Result};
use serde::Deserialize;

use my_service::{HelloServer, Polite};

/// The application's own settings from settings.toml.
#[derive(Deserialize)]
struct Settings {
    greeting: String,
}

#[diwan::main]
async fn main(app: App<Settings>) -> Result<App> {
    let greeting = app.settings.greeting.clone();
    Ok(app.serve(HelloServer::new(Polite { greeting })))
}
