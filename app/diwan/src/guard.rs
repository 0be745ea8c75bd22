//! Rate limiting and circuit breaking with Sentinel rules.
//!
//! [`diwan_app_guard`] has an overview.

pub use diwan_app_guard::{
    BreakerState, Call, Decision, Entry, Figures, Guard, Kind, Refused, Rejection, Report,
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
