//! The replicated state machine that stores the rules of all namespaces.

mod quotas;
mod rule;
mod ruleset;
mod store_rules;
mod text;

pub use quotas::{Command, CommandResult, FlowConfig, Namespace, Quotas, Rejection};
pub use rule::{ClusterRule, StoredRuleKind};
pub use ruleset::Ruleset;
pub use store_rules::{StoreEntry, StoreRules};
pub use text::RuleText;
