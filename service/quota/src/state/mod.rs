//! The rules of all applications, as a state machine on the log.

mod quotas;
mod rule;
mod text;

pub use quotas::{Command, CommandResult, FlowConfig, Namespace, Quotas, Rejection};
pub use rule::{Kind, Rule, RuleError, Ruleset};
pub use text::RuleText;
