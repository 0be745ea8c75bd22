//! The rule state machine, its commands and their results.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Ended, Output, Service, State, json};
use serde::{Deserialize, Serialize};

use super::{RuleText, StoredRuleKind};

/// Maximum number of namespaces with rules.
const NAMESPACES_MAX: usize = 10_000;
/// Number of earlier rule revisions kept per namespace for rollback.
const EARLIER_REVISIONS_MAX: usize = 10;

/// Settings that apply to all cluster rules of a namespace, as in Sentinel's
/// `ServerFlowConfig.java`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FlowConfig {
    /// Factor by which each limit is multiplied.
    pub exceed_count: f64,
    /// Fraction of a limit that may be borrowed from the next bucket of the window.
    pub max_occupy_ratio: f64,
    /// Window length in milliseconds. It is only reported, because each rule has its own.
    pub interval_ms: u64,
    /// Number of buckets per window. It is only reported, because each rule has its own.
    pub sample_count: u64,
    /// Maximum number of token requests per second for the namespace.
    pub max_allowed_qps: f64,
}

impl Default for FlowConfig {
    fn default() -> Self {
        Self {
            exceed_count: 1.0,
            max_occupy_ratio: 1.0,
            interval_ms: 1_000,
            sample_count: 10,
            max_allowed_qps: 30_000.0,
        }
    }
}

/// The rules and settings of one Sentinel namespace, which usually corresponds to an application.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Namespace {
    /// Rules by type, as they were submitted.
    pub rules: BTreeMap<StoredRuleKind, Vec<RuleText>>,
    /// Settings that apply to all of the namespace's cluster rules.
    pub config: FlowConfig,
    /// Global revision of the last change to this namespace.
    pub revision: u64,
    /// Time of the last change, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
    /// Earlier rule sets with their revisions, newest first.
    pub earlier: Vec<(u64, BTreeMap<StoredRuleKind, Vec<RuleText>>)>,
    /// The time of each revision in `earlier` that was replaced under log version 2 or later.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub earlier_ms: BTreeMap<u64, u64>,
}

impl Namespace {
    /// Returns the rules of an earlier revision. The default is the most recent one.
    pub fn earlier_rules(
        &self,
        revision: Option<u64>,
    ) -> Option<&BTreeMap<StoredRuleKind, Vec<RuleText>>> {
        let mut earlier = self.earlier.iter();
        let (_, rules) = earlier.find(|(earlier, _)| revision.is_none_or(|it| it == *earlier))?;
        Some(rules)
    }

    /// Returns whether this revision or an earlier one has local rules. A rollback can remove them
    /// completely, and applications must then drop them too.
    pub fn has_had_local_rules(&self) -> bool {
        let earlier = self.earlier.iter().map(|(_, rules)| rules);
        let mut revisions = earlier.chain([&self.rules]);
        revisions.any(|rules| rules.contains_key(&StoredRuleKind::Local))
    }
}

/// A change to the rules, replicated through the log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Replaces a namespace's rules of one type.
    Rules {
        namespace: String,
        kind: StoredRuleKind,
        /// The complete new list of rules.
        rules: Vec<RuleText>,
    },
    /// Replaces a namespace's rules of several types at once, if it has a given revision. Needs log
    /// version 2.
    RulesIf {
        namespace: String,
        /// The revision that the namespace must have, or 0 if it must not exist.
        revision: u64,
        rules: BTreeMap<StoredRuleKind, Vec<RuleText>>,
    },
    /// Replaces the flow settings of a namespace.
    Config {
        /// Namespace to configure, or empty for all namespaces.
        namespace: String,
        config: FlowConfig,
    },
    /// Restores the rules of an earlier revision.
    Rollback {
        namespace: String,
        /// Revision to restore. Defaults to the previous one.
        revision: Option<u64>,
    },
    /// Does nothing except pass the log's current time to the state machine.
    Tick,
}

/// Result of a command: the new revision, or the reason for rejection.
pub type CommandResult = Result<u64, Rejection>;

/// Reason why a command was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The maximum number of namespaces is reached.
    #[error("too many namespaces: at most {0} may have rules")]
    TooMany(usize),
    /// The revision to restore is not in the namespace's history.
    #[error("the namespace has no such earlier revision of its rules")]
    NotFound,
    /// The namespace does not have the expected revision.
    #[error("the rules were changed in the meantime: they now have revision {0}")]
    Changed(u64),
}

/// The replicated state of the token server: the rules of all namespaces.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    revision: u64,
    /// All namespaces by name. The map is shared, copy-on-write, with snapshots in progress.
    namespaces: Arc<BTreeMap<String, Arc<Namespace>>>,
    /// The last configuration that was set without a namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    global_config: Option<FlowConfig>,
    /// Whether the log has reached version 2. It is set again by the first command after a restart.
    #[serde(skip)]
    is_upgraded: bool,
}

impl Quotas {
    /// Returns the global revision of the latest change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether all nodes can apply [`Command::RulesIf`].
    pub fn is_upgraded(&self) -> bool {
        self.is_upgraded
    }

    /// Returns the local rules, which each process of the namespace enforces itself, with their
    /// revision.
    pub fn local_rules(&self, namespace: &str) -> Option<(u64, &RuleText)> {
        let namespace = self.namespaces.get(namespace)?;
        let rules = namespace.rules.get(&StoredRuleKind::Local)?.first()?;
        Some((namespace.revision, rules))
    }

    /// Returns the flow settings that a new namespace starts with.
    pub fn global_config(&self) -> FlowConfig {
        self.global_config.unwrap_or_default()
    }

    /// Returns all namespaces by name.
    pub fn namespaces(&self) -> &BTreeMap<String, Arc<Namespace>> {
        &self.namespaces
    }

    /// Applies `change` to a namespace, which is created if necessary, and returns the new
    /// revision. If the rules change, the previous ones are kept for rollback.
    fn update_namespace(
        &mut self,
        context: Context,
        name: &str,
        change: impl FnOnce(&mut Namespace) -> Result<(), Rejection>,
    ) -> CommandResult {
        let empty_namespace = Namespace {
            config: self.global_config(),
            ..Namespace::default()
        };

        let namespaces = Arc::make_mut(&mut self.namespaces);
        if !namespaces.contains_key(name) && namespaces.len() >= NAMESPACES_MAX {
            return Err(Rejection::TooMany(NAMESPACES_MAX));
        }

        let mut namespace = namespaces
            .get(name)
            .map_or(empty_namespace, |existing| Namespace::clone(existing));
        // The change works on a copy, so that a rejection leaves the state untouched.
        let previous_revision = namespace.revision;
        let previous_rules = namespace.rules.clone();
        change(&mut namespace)?;

        self.revision += 1;
        // A new namespace has revision 0, and no rules to keep.
        if namespace.rules != previous_rules && previous_revision > 0 {
            if context.version >= WALL_CLOCK_LOG_VERSION {
                namespace
                    .earlier_ms
                    .insert(previous_revision, namespace.changed_ms);
            }
            namespace
                .earlier
                .insert(0, (previous_revision, previous_rules));
            namespace.earlier.truncate(EARLIER_REVISIONS_MAX);
            let oldest = namespace
                .earlier
                .last()
                .map_or(0, |(revision, _)| *revision);
            namespace
                .earlier_ms
                .retain(|revision, _| *revision >= oldest);
        }

        namespace.revision = self.revision;
        namespace.changed_ms = context.date_ms();
        namespaces.insert(name.to_owned(), Arc::new(namespace));
        Ok(self.revision)
    }

    /// Replaces rules, and passes the namespace's new state to the archive.
    fn replace_rules(
        &mut self,
        context: Context,
        name: String,
        rules: BTreeMap<StoredRuleKind, Vec<RuleText>>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let revision = self.update_namespace(context, &name, |namespace| {
            namespace.rules.extend(rules);
            Ok(())
        })?;

        let changed = self.namespaces[&name].clone();
        output.ended(Ended {
            id: name,
            value: Box::new(move || serde_json::to_vec(&changed).unwrap_or_default()),
        });
        Ok(revision)
    }
}

/// From this version of the log on, changes are dated by the wall clock, and a configuration without
/// a namespace also applies to applications that are added later. It also adds
/// [`Command::RulesIf`].
const WALL_CLOCK_LOG_VERSION: u32 = 2;

impl Service for Quotas {
    type Command = Command;
    type Response = CommandResult;
    type Effect = ();
    /// Signals that the rules have changed.
    type Event = ();

    const BATCH_MAX: usize = 1;
    const WALL_TIME_VERSION: Option<u32> = Some(WALL_CLOCK_LOG_VERSION);

    fn version() -> u32 {
        WALL_CLOCK_LOG_VERSION
    }

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_responses(results: &[CommandResult]) -> Bytes {
        json::encode(results)
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // The event makes the node rebuild its rule set.
        output.event(());
        self.is_upgraded = context.version >= WALL_CLOCK_LOG_VERSION;

        match command {
            Command::Rules {
                namespace,
                kind,
                rules,
            } => self.replace_rules(context, namespace, [(kind, rules)].into(), output),
            Command::RulesIf {
                namespace,
                revision,
                rules,
            } => {
                let current = self
                    .namespaces
                    .get(&namespace)
                    .map_or(0, |existing| existing.revision);
                if current != revision {
                    return Err(Rejection::Changed(current));
                }
                self.replace_rules(context, namespace, rules, output)
            }
            // Settings without a namespace apply to all namespaces.
            Command::Config { namespace, config } if namespace.is_empty() => {
                if context.version >= WALL_CLOCK_LOG_VERSION {
                    self.global_config = Some(config);
                }
                for namespace in Arc::make_mut(&mut self.namespaces).values_mut() {
                    Arc::make_mut(namespace).config = config;
                }
                Ok(self.revision)
            }
            Command::Config { namespace, config } => {
                self.update_namespace(context, &namespace, |namespace| {
                    namespace.config = config;
                    Ok(())
                })
            }
            Command::Rollback {
                namespace,
                revision,
            } => self.update_namespace(context, &namespace, |namespace| {
                let rules = namespace
                    .earlier_rules(revision)
                    .ok_or(Rejection::NotFound)?;
                namespace.rules = rules.clone();
                Ok(())
            }),
            Command::Tick => Ok(self.revision),
        }
    }

    fn due(&self) -> Option<LogTime> {
        None
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, _: u64, _: usize) -> Option<Vec<()>> {
        None
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        json::write_snapshot(state.lock().clone())
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<()>,
    ) -> io::Result<Self> {
        events.push(());
        json::read_snapshot(input)
    }
}
