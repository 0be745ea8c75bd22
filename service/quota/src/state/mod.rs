//! The replicated state machine that stores the rules of all namespaces.

mod quotas;
mod rule;
mod text;

pub use quotas::{Command, CommandResult, FlowConfig, Namespace, Quotas, Rejection};
pub use rule::{Kind, Rule, RuleError, Ruleset};
pub use text::RuleText;
