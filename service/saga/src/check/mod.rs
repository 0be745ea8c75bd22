//! Static checker for saga definitions, used by `diwan saga check`.
//!
//! For definitions that move money, the checker explores all execution paths (`explore.rs`). It
//! covers every outcome of every call, calls that take effect without a response, a timeout at any
//! point, recovery, signals and deadlines, and the commands that an operator may apply.
//!
//! An accepted definition cannot lose money on any path. A rejected definition has a path on which
//! it would, unless a choice depends on facts that the checker does not have.

mod advice;
mod choose;
mod compensation;
mod exceptions;
mod explore;
mod money;
mod operators;
mod outcome;
mod program;
mod refunds;
mod request;
mod scenario;
mod signal_names;
mod structure;
mod waits;

use std::fmt;

use diwan_core_cold::ColdSort as _;
use serde::Serialize;

use crate::failure::Superclasses;
use crate::lang::{
    Fault, LoadError, Location, Machine, Path, WarningKind, load_named, parse_as_plain_definition,
};
pub use advice::advice;
pub(crate) use program::moves_money;

/// The source of a saga definition.
#[derive(Clone, Copy, Debug)]
pub struct Source<'a> {
    /// File name, used in findings.
    pub file: &'a str,
    /// The definition, in Seata's state language.
    pub text: &'a str,
}

/// Severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The definition is rejected.
    Error,
    /// The definition is accepted but may not do what its author intends.
    Warning,
}

/// The rule that a finding violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// The definition cannot be loaded.
    Load,
    /// A name refers to a state or definition that does not exist.
    Name,
    /// A state is unreachable, or no path leads to a successful end.
    Unreachable,
    /// A group of states forms a cycle without an exit.
    Endless,
    /// Definitions start each other recursively.
    Recursion,
    /// A credit can run before its debits.
    CreditFirst,
    /// A credit can be compensated after its money may have been spent.
    CreditUndone,
    /// Money is debited but neither credited nor refunded.
    DebitLost,
    /// Two paths make the same debits but different credits.
    Unbalanced,
    /// A state that moves or refunds money does not match its declaration.
    Call,
    /// The saga can neither finish nor stop for an operator's decision.
    Stuck,
    /// The definition is too large to check completely.
    TooLarge,
    /// A state that modifies data may need compensation but has none.
    Uncompensated,
    /// A call that may have been executed is treated as failed or as successful instead of as unknown.
    Status,
    /// A state retries its call an excessive number of times.
    Retry,
    /// The definition contains a key that the engine ignores.
    UnknownKey,
    /// All iterations of a cycle are compensated with the variables of the last iteration.
    CycleVariables,
    /// Any other questionable construct.
    Doubtful,
}

impl Rule {
    /// Returns the name of the rule, such as `credit-first`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Name => "name",
            Self::Unreachable => "unreachable",
            Self::Endless => "endless",
            Self::Recursion => "recursion",
            Self::CreditFirst => "credit-first",
            Self::CreditUndone => "credit-undone",
            Self::DebitLost => "debit-lost",
            Self::Unbalanced => "unbalanced",
            Self::Call => "call",
            Self::Stuck => "stuck",
            Self::TooLarge => "too-large",
            Self::Uncompensated => "uncompensated",
            Self::Status => "status",
            Self::Retry => "retry",
            Self::UnknownKey => "unknown-key",
            Self::CycleVariables => "cycle-variables",
            Self::Doubtful => "doubtful",
        }
    }

    /// Returns whether the rule concerns the structure of a definition rather than its behavior at
    /// run time.
    #[must_use]
    pub fn is_structural(self) -> bool {
        matches!(
            self,
            Self::Load
                | Self::Name
                | Self::Unreachable
                | Self::Endless
                | Self::Recursion
                | Self::Retry
                | Self::UnknownKey
        )
    }

    /// Returns whether a violation is an error only in strict mode or in a definition that moves
    /// money.
    fn is_error_only_for_money_or_strict(self) -> bool {
        matches!(
            self,
            Self::Uncompensated | Self::Status | Self::Retry | Self::UnknownKey
        )
    }
}

/// A problem found in a saga definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// Severity of the problem.
    pub severity: Severity,
    /// Rule that is violated.
    pub rule: Rule,
    /// Name of the saga definition. Empty if it could not be loaded.
    pub machine: String,
    /// Location in the source file.
    pub place: Location,
    /// Description of the problem.
    pub message: String,
    /// Execution path that leads to the problem, as a list of states and their outcomes.
    pub path: Vec<String>,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let severity = match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        };

        write!(
            f,
            "{}: {severity}[{}]: {}",
            self.place,
            self.rule.name(),
            self.message
        )?;

        if !self.path.is_empty() {
            write!(f, "\n    {}", self.path.join(" > "))?;
        }
        Ok(())
    }
}

/// A loaded saga definition and its file name.
struct LoadedDefinition {
    file: String,
    machine: Machine,
    /// Whether this definition, or one related to it as parent or child, moves money.
    moves_money: bool,
    is_started: bool,
    is_drawn: bool,
}

impl LoadedDefinition {
    fn location(&self, path: Path) -> Location {
        // Lines in a designer file belong to its diagram, so no line number is reported.
        Location {
            file: Some(self.file.clone()),
            line: (!self.is_drawn).then(|| path.find(&self.machine.text)),
            path,
        }
    }

    fn finding(&self, rule: Rule, state: Option<&str>, message: String) -> Finding {
        let path = match state {
            Some(state) => Path::root()
                .key("States")
                .key(self.machine.written_as(state)),
            None => Path::root(),
        };
        Finding {
            severity: Severity::Error,
            rule,
            machine: self.machine.name.to_string(),
            place: self.location(path),
            message,
            path: Vec::new(),
        }
    }
}

/// Checks saga definitions and returns all findings, errors first.
///
/// Child definitions are looked up among `sources`. The paths of a definition that another one
/// starts are explored as part of its parent.
#[must_use]
pub fn check(sources: &[Source<'_>], strict: bool) -> Vec<Finding> {
    check_with(sources, strict, &Superclasses::default())
}

/// Like [`check`], for a node that knows the superclasses of the application's exceptions.
#[must_use]
pub fn check_with(
    sources: &[Source<'_>],
    strict: bool,
    superclasses: &Superclasses,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    let loaded = load_definitions(sources, &mut findings);
    // Paths can be explored only if all definitions loaded and none is recursive.
    let can_explore = loaded.len() == sources.len()
        && findings
            .iter()
            .all(|finding| finding.rule != Rule::Recursion);

    for definition in &loaded {
        let mut definition_findings = warning_findings(definition);
        structure::check_structure(definition, &mut definition_findings);
        refunds::check_compensation_inputs(definition, &mut definition_findings);
        request::check_service_tasks(definition, superclasses, &mut definition_findings);
        // A child definition is explored as part of its parents.
        if !definition.is_started && can_explore {
            definition_findings.extend(path_findings(definition, &loaded, superclasses));
        }

        for mut finding in definition_findings {
            let is_lenient = finding.rule.is_error_only_for_money_or_strict()
                && !definition.moves_money
                && !strict;
            if is_lenient {
                finding.severity = Severity::Warning;
            }
            findings.push(finding);
        }
    }

    findings.cold_sort_by(|left, right| {
        (left.severity, &left.place.file).cmp(&(right.severity, &right.place.file))
    });
    findings
}

/// Loads the definitions, and resolves which of them start which.
fn load_definitions(sources: &[Source<'_>], findings: &mut Vec<Finding>) -> Vec<LoadedDefinition> {
    let mut loaded = Vec::new();

    for source in sources {
        match load_named(Some(source.file), source.text) {
            Ok(machine) => loaded.push(LoadedDefinition {
                file: source.file.into(),
                moves_money: program::moves_money(&machine),
                is_started: false,
                is_drawn: parse_as_plain_definition(source.text)
                    .is_some_and(|(_, is_drawn)| is_drawn),
                machine,
            }),
            Err(error) => findings.push(load_error_finding(&error)),
        }
    }

    structure::link_child_definitions(&mut loaded, findings);
    loaded
}

/// Returns the finding for a definition that does not load.
fn load_error_finding(error: &LoadError) -> Finding {
    Finding {
        severity: Severity::Error,
        rule: match &*error.what {
            Fault::NoSuchState(_) => Rule::Name,
            Fault::Endless(_) => Rule::Endless,
            Fault::Recursive => Rule::Recursion,
            _ => Rule::Load,
        },
        machine: String::new(),
        place: error.place.clone(),
        message: error.what.to_string(),
        path: match &*error.what {
            Fault::Endless(states) => states.clone(),
            _ => Vec::new(),
        },
    }
}

/// Converts the loader's warnings to findings.
fn warning_findings(definition: &LoadedDefinition) -> Vec<Finding> {
    let finding = |warning: &crate::lang::Warning| {
        let (rule, severity) = match &warning.what {
            WarningKind::UnknownKey { .. } => (Rule::UnknownKey, Severity::Error),
            WarningKind::NoSuchState(_) => (Rule::Name, Severity::Error),
            WarningKind::DuplicateKey(_)
            | WarningKind::NotSeata(_)
            | WarningKind::Misleading(_) => (Rule::Doubtful, Severity::Warning),
        };

        Finding {
            severity,
            rule,
            machine: definition.machine.name.to_string(),
            place: warning.place.clone(),
            message: warning.what.to_string(),
            path: Vec::new(),
        }
    };
    definition.machine.warnings.iter().map(finding).collect()
}

fn path_findings(
    definition: &LoadedDefinition,
    loaded: &[LoadedDefinition],
    superclasses: &Superclasses,
) -> Vec<Finding> {
    let find = |name: &str| {
        let matching = loaded
            .iter()
            .find(|candidate| *candidate.machine.name == *name);
        matching.map(|matching| &matching.machine)
    };

    let Some(program) = program::Program::new(&definition.machine, find) else {
        let message = "the definition has too many states to be checked".into();
        return vec![definition.finding(Rule::TooLarge, None, message)];
    };

    let moves_money = program.moves_money();
    let mut violations = signal_names::ambiguous_signals(&program);
    violations.extend(explore::explore_all_paths(&program, superclasses));
    let finding = |violation: explore::Violation| {
        let machine = program.machine_of(violation.node);
        let owner = loaded
            .iter()
            .find(|candidate| std::ptr::eq(&candidate.machine, machine));
        let state = &program.state(violation.node).name;
        let mut finding =
            owner
                .unwrap_or(definition)
                .finding(violation.rule, Some(state), violation.message);
        finding.path = violation.path;
        if violation.rule == Rule::TooLarge && !moves_money {
            finding.severity = Severity::Warning;
        }
        finding
    };

    violations.into_iter().map(finding).collect()
}
