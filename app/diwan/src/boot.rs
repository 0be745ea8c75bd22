//! Application startup and shutdown, modelled on SOFABoot.
//!
//! [`#[diwan::main]`](macro@crate::main) passes an [`App`] to a function that adds services and
//! health checks to it. The application registers its services once the checks pass, and SIGTERM
//! stops it in order. Each part also works alone, such as the [`settings`]:
//!
//! ```
//! #[derive(serde::Deserialize)]
//! struct Settings {
//!     pool_size: u32,
//! }
//!
//! let variables = [("SHOP__POOL_SIZE".to_owned(), "16".to_owned())].into_iter();
//! let (settings, _framework) =
//!     diwan::boot::settings::from::<Settings>("shop", "settings.toml", "pool_size = 4", variables)?;
//! assert_eq!(settings.pool_size, 16);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_boot::{
    App, Check, CheckOptions, CheckState, Checks, Result, check, run, run_async,
};

/// The `/actuator` endpoints for operators and monitoring tools. Responses use the JSON formats of
/// SOFABoot and Spring Boot.
pub mod actuator {
    pub use diwan_app_boot::actuator::{Facts, Phase, router};
}

/// Logging to standard error, with levels that can be changed at run time. If the application has
/// installed its own `tracing` subscriber, that subscriber is kept.
pub mod log {
    pub use diwan_app_boot::log::{Levels, init};

    #[doc(hidden)]
    pub use diwan_app_boot::log::ROOT;
}

/// Reads settings from a TOML file and then from the environment. `SHOP__DB__URL` sets `db.url` of
/// the application `shop`.
pub mod settings {
    pub use diwan_app_boot::settings::{
        AdminTable, AppTable, Format, Framework, LogTable, RegistryTable, ServerTable,
        SettingsError, TraceTable, from, read,
    };
}
