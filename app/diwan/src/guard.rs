//! Rate limiting and circuit breaking with Sentinel rules.
//!
//! A [`Guard`] holds the [`Rules`] of an application, and decides whether a call of a [`Resource`]
//! may start. [`#[diwan::guarded]`](macro@crate::guarded) makes a function such a resource.
//!
//! ```
//! use diwan::guard::{Blocked, Guard, Rules};
//!
//! #[diwan::guarded("pay")]
//! fn pay(cents: i64) -> Result<i64, Blocked> {
//!     Ok(cents)
//! }
//! assert_eq!(pay(500), Ok(500));
//!
//! let no_calls = r#"{"flow": [{"resource": "pay", "count": 0}]}"#;
//! Guard::global().set_rules(Rules::parse(no_calls)?);
//! assert_eq!(pay(500).unwrap_err().resource.as_ref(), "pay");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub use diwan_app_guard::{
    Blocked, BreakerState, Call, Decision, Entry, Figures, Guard, Kind, Rejection, Report,
    Resource, RuleError, RuleFile, RuleKind, Rules, Running, SystemLimit, Value,
};
pub use diwan_app_rpc::guard::{
    GuardLayer, GuardedService, run, run_blocking, run_traced, run_traced_blocking,
};

#[doc(hidden)]
#[allow(deprecated)]
pub use diwan_app_guard::Refusal;
#[doc(hidden)]
pub use diwan_app_guard::{
    Recorded, Recording, ReplayError, Step, Timeline, TimelineError, now_ns,
};

// Former names.
#[doc(hidden)]
pub use diwan_app_guard::Blocked as Refused;

#[doc(hidden)]
pub mod connect {
    pub use diwan_app_guard::connect::{Message, NodeResponse, ResourceFigures};

    #[allow(deprecated)]
    pub use diwan_app_guard::connect::Answer;
}

#[doc(hidden)]
pub mod fuzz {
    pub use diwan_app_guard::fuzz::{fuzz_rules, seeds};
}
