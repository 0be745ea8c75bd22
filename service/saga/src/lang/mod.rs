//! Loader for saga definitions in Seata's state language. It returns a validated, compiled
//! [`Machine`] or a [`LoadError`] with a location.

mod attributes;
mod call_settings;
mod designer;
mod fork;
mod keys;
mod lenient;
mod location;
mod machine;
mod parallel;
mod parse;
mod rules;
mod settings;
mod state;
mod task;
mod wait;

pub use call_settings::CallSettings;
pub(crate) use designer::parse_as_plain_definition;
pub use location::{Location, Path};
pub use machine::{
    Catch, Choice, Digest, Fork, Loop, Machine, Money, Recover, Retry, Script, Service, State,
    StateId, StateKind, StatusRule, StatusWhen, Task, Work,
};
pub(crate) use parse::load_at_version;
pub use parse::{load, load_named};
pub(crate) use rules::successors;
pub use wait::Wait;
pub(crate) use wait::{Settlements, status_variable};

/// Maximum size of a saga definition, in bytes.
pub const MACHINE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of states in a saga definition.
pub const STATES_MAX: usize = 4_096;

/// Error from loading a saga definition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {what}")]
pub struct LoadError {
    /// Location of the error.
    pub place: Location,
    /// Cause of the error.
    pub what: Box<Fault>,
}

/// Cause of a load error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// The source is larger than [`MACHINE_BYTES_MAX`].
    #[error("the definition has {0} bytes, but the maximum is {max}", max = MACHINE_BYTES_MAX)]
    TooLarge(usize),
    /// The definition has more than [`STATES_MAX`] states.
    #[error("the definition has {0} states, but the maximum is {max}", max = STATES_MAX)]
    TooManyStates(usize),
    /// The source is not valid JSON.
    #[error("invalid JSON: {0}")]
    Json(String),
    /// A required attribute is missing.
    #[error("`{0}` is missing")]
    Missing(&'static str),
    /// An attribute has the wrong type.
    #[error("expected {expected}, found {found}")]
    Type {
        /// Description of the expected type.
        expected: &'static str,
        /// Description of the actual type.
        found: &'static str,
    },
    /// An attribute has an invalid value.
    #[error("`{value}` is not {expected}")]
    Value {
        /// The invalid value.
        value: String,
        /// Description of the valid values.
        expected: &'static str,
    },
    /// The state type is unknown.
    #[error("state type `{0}` is not supported")]
    StateType(String),
    /// The feature is part of the language, but this engine does not implement it.
    #[error("`{0}` is not supported by this engine yet")]
    Unsupported(String),
    /// A name refers to a missing state. This is Seata's rule `StateNameExists`, extended to names
    /// that Seata does not check.
    #[error("state `{0}` does not exist")]
    NoSuchState(String),
    /// A group of states forms a cycle without an exit (Seata's rule `FiniteTermination`).
    #[error("the states {0:?} form a cycle that never reaches an end state")]
    Endless(Vec<String>),
    /// The definition starts itself as a child (Seata's rule `NoRecursiveSubStateMachine`).
    #[error("the saga definition starts itself recursively")]
    Recursive,
    /// An expression cannot be parsed.
    #[error("invalid expression `{text}`: {why}")]
    Expression {
        /// Source of the expression.
        text: String,
        /// The syntax error.
        why: crate::expr::ParseError,
    },
    /// A script is invalid or uses unsupported syntax.
    #[error("invalid script: {0}")]
    Script(String),
    /// A fork has an invalid structure, such as branches that do not meet.
    #[error("invalid fork: {0}")]
    Fork(String),
    /// A designer diagram cannot be converted to a definition.
    #[error("invalid designer diagram: {0}")]
    Designer(String),
}

/// A construct that loads but may not do what its author intends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {what}")]
pub struct Warning {
    /// Location of the construct.
    pub place: Location,
    /// Kind of warning.
    pub what: WarningKind,
}

/// Kind of a load warning.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WarningKind {
    /// An unknown key, which Seata ignores silently.
    #[error("unknown key `{key}` is ignored{}", nearest.map(|known| format!("; did you mean `{known}`?")).unwrap_or_default())]
    UnknownKey {
        /// The unknown key.
        key: String,
        /// Known key with a similar spelling, if any.
        nearest: Option<&'static str>,
    },
    /// A key appears twice in an object. The last value is used.
    #[error("duplicate key `{0}`: the last value is used")]
    DuplicateKey(String),
    /// A compensation state does not exist, so the task that names it cannot be compensated.
    #[error("compensation state `{0}` does not exist, so the task cannot be compensated")]
    NoSuchState(String),
    /// Seata's engine would reject this construct.
    #[error("Seata does not accept this: {0}")]
    NotSeata(&'static str),
    /// The construct does not mean what it appears to mean.
    #[error("{0}")]
    Misleading(&'static str),
}

/// The released name of [`Location`].
#[deprecated = "renamed to `Location`"]
pub type Place = Location;

/// The released name of [`WarningKind`].
#[deprecated = "renamed to `WarningKind`"]
pub use WarningKind as Doubt;
