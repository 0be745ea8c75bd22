//! A service written against release 4bc2629. It must compile and behave the same with every later
//! release, so do not edit it. `../api-check` starts it and inspects it from the outside.

mod guard;
mod meter;
mod mq;
mod trace;

use std::path::PathBuf;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use diwan::boot::{App, CheckOptions, Result, check};
use serde::Deserialize;

#[derive(Deserialize)]
struct Settings {
    greeting: String,
    name_server: String,
    /// The health check `database` passes while this file exists.
    database: PathBuf,
}

#[diwan::service(interface = "com.example.Hello", version = "1.0")]
trait Hello {
    async fn say(&self, name: String) -> String;
}

struct Greeter(String);

impl Hello for Greeter {
    async fn say(&self, name: String) -> String {
        format!("{}, {name}!", self.0)
    }
}

/// Returns an error that shows both values unless they are equal.
fn expect<T: PartialEq + std::fmt::Debug>(what: &str, actual: T, expected: T) -> Result<()> {
    if actual == expected {
        return Ok(());
    }
    Err(format!("{what}: expected {expected:?}, got {actual:?}").into())
}

#[diwan::main]
async fn main(app: App<Settings>) -> Result<App> {
    guard::check().await?;
    println!("ok guard");
    meter::check()?;
    println!("ok meter");
    trace::check().await?;
    println!("ok trace");
    mq::check(&app.settings.name_server).await?;
    println!("ok mq");

    let greeter = Greeter(app.settings.greeting.clone());
    let file = app.settings.database.clone();
    let database = check("database", move || {
        let result = std::fs::metadata(&file).map(drop);
        async move { result.map_err(|error| error.to_string()) }
    });
    let options = CheckOptions {
        every: Duration::from_millis(50),
        tries: 1,
        timeout: Duration::from_secs(5),
        required: true,
    };
    let routes = Router::new()
        .route("/orders", get(async || "no orders"))
        .layer(diwan::trace::TraceLayer);
    Ok(app
        .check_with(database, options)
        .routes(routes)
        .on_ready("announce", async || {
            println!("ok on_ready");
            Ok(())
        })
        .on_stop("announce", async || {
            println!("ok on_stop");
            Ok(())
        })
        .serve(HelloServer::new(greeter)))
}
