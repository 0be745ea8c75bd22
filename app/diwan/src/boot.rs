//! Application startup and shutdown, modelled on SOFABoot.
//!
//! [`diwan_app_boot`] has an overview.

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
