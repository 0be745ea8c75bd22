//! What commands do.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use diwan_log::{LogTime, SnapshotWriter};
use diwan_service_host::{Context, Ended, Output, Service, State, json};
use serde::{Deserialize, Serialize};

use super::{Kind, RuleText};

/// Applications with rules.
const NAMESPACES_MAX: usize = 10_000;
/// Earlier rules of an application that can be had again.
const EARLIER_MAX: usize = 10;

/// What holds for all rules of an application, as the original has it (`ServerFlowConfig.java`).
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct FlowConfig {
    /// Each limit is multiplied by it.
    pub exceed_count: f64,
    /// The share of a limit that may be borrowed from the next part of a window.
    pub max_occupy_ratio: f64,
    /// Only told: each rule has its own.
    pub interval_ms: u64,
    /// Only told.
    pub sample_count: u64,
    /// Questions a second that are answered.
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

/// An application.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Namespace {
    /// Its rules as they were given.
    pub rules: BTreeMap<Kind, Vec<RuleText>>,
    /// What holds for all of them.
    pub config: FlowConfig,
    /// The change of all rules that was its last one.
    pub revision: u64,
    /// When that was, in the log's milliseconds.
    pub changed_ms: u64,
    /// Rules that it had before, newest first, each with its revision.
    pub earlier: Vec<(u64, BTreeMap<Kind, Vec<RuleText>>)>,
}

/// A change that somebody asks for.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// An application's rules of one kind.
    Rules {
        /// The application.
        namespace: String,
        /// The kind.
        kind: Kind,
        /// All of them.
        rules: Vec<RuleText>,
    },
    /// What holds for all of them.
    Config {
        /// The application; all there are if empty.
        namespace: String,
        /// The values.
        config: FlowConfig,
    },
    /// The rules of an earlier revision again.
    Rollback {
        /// The application.
        namespace: String,
        /// Which; the one before if none is named.
        revision: Option<u64>,
    },
    /// Time has passed.
    Tick,
}

/// What came of a command: the revision.
pub type CommandResult = Result<u64, Rejection>;

/// Why a command changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// There are too many applications.
    #[error("at most {0} applications have rules")]
    TooMany(usize),
    /// There are no such rules.
    #[error("there are no such earlier rules")]
    NotFound,
}

/// The rules of all applications.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Quotas {
    revision: u64,
    /// Shared with snapshots that are being written.
    namespaces: Arc<BTreeMap<String, Arc<Namespace>>>,
    /// The last configuration that was set without a namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    global_config: Option<FlowConfig>,
}

impl Quotas {
    /// The number of the newest change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// The rules that each program of an application keeps for itself, with their revision.
    pub fn local(&self, namespace: &str) -> Option<(u64, &RuleText)> {
        let namespace = self.namespaces.get(namespace)?;
        let rules = namespace.rules.get(&Kind::Local)?.first()?;
        Some((namespace.revision, rules))
    }

    /// Returns the configuration that a new application starts with.
    pub fn global_config(&self) -> FlowConfig {
        self.global_config.unwrap_or_default()
    }

    /// The applications by name.
    pub fn namespaces(&self) -> &BTreeMap<String, Arc<Namespace>> {
        &self.namespaces
    }

    fn change(
        &mut self,
        at: Context,
        name: &str,
        change: impl FnOnce(&mut Namespace) -> Result<(), Rejection>,
    ) -> CommandResult {
        let new = Namespace {
            config: self.global_config(),
            ..Namespace::default()
        };
        let all = Arc::make_mut(&mut self.namespaces);
        if !all.contains_key(name) && all.len() >= NAMESPACES_MAX {
            return Err(Rejection::TooMany(NAMESPACES_MAX));
        }
        let mut namespace = all.get(name).map_or(new, |known| Namespace::clone(known));
        let before = (namespace.revision, namespace.rules.clone());
        change(&mut namespace)?;
        self.revision += 1;
        if namespace.rules != before.1 && before.0 > 0 {
            namespace.earlier.insert(0, before);
            namespace.earlier.truncate(EARLIER_MAX);
        }
        namespace.revision = self.revision;
        namespace.changed_ms = at.date_ms();
        all.insert(name.to_owned(), Arc::new(namespace));
        Ok(self.revision)
    }
}

/// From this version of the log on, changes are dated by the wall clock, and a configuration without
/// a namespace also applies to applications that are added later.
const DATED_SINCE: u32 = 2;

impl Service for Quotas {
    type Command = Command;
    type Response = CommandResult;
    type Effect = ();
    /// The rules are others.
    type Event = ();

    const BATCH_MAX: usize = 1;
    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn version() -> u32 {
        DATED_SINCE
    }

    fn encode(commands: &[Command]) -> Bytes {
        json::encode(commands)
    }

    fn decode(entry: &[u8]) -> Vec<Command> {
        json::decode(entry)
    }

    fn encode_answers(answers: &[CommandResult]) -> Bytes {
        json::encode(answers)
    }

    fn decode_answers(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    fn apply(&mut self, at: Context, command: Command, output: &mut Output<Self>) -> CommandResult {
        output.event(());
        match command {
            Command::Rules {
                namespace,
                kind,
                rules,
            } => {
                let answer = self.change(at, &namespace, |namespace| {
                    namespace.rules.insert(kind, rules);
                    Ok(())
                })?;
                let changed = self.namespaces[&namespace].clone();
                output.ended(Ended {
                    id: namespace,
                    value: Box::new(move || serde_json::to_vec(&changed).unwrap_or_default()),
                });
                Ok(answer)
            }
            Command::Config { namespace, config } if namespace.is_empty() => {
                if at.version >= DATED_SINCE {
                    self.global_config = Some(config);
                }
                for namespace in Arc::make_mut(&mut self.namespaces).values_mut() {
                    Arc::make_mut(namespace).config = config;
                }
                Ok(self.revision)
            }
            Command::Config { namespace, config } => self.change(at, &namespace, |namespace| {
                namespace.config = config;
                Ok(())
            }),
            Command::Rollback {
                namespace,
                revision,
            } => self.change(at, &namespace, |namespace| {
                let wanted = |known: &&(u64, _)| revision.is_none_or(|wanted| wanted == known.0);
                let known = namespace.earlier.iter().find(wanted);
                namespace.rules = known.ok_or(Rejection::NotFound)?.1.clone();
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
        let frozen = state.lock().clone();
        Box::new(move |out: &mut dyn io::Write| Ok(serde_json::to_writer(out, &frozen)?))
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<()>,
    ) -> io::Result<Self> {
        events.push(());
        Ok(serde_json::from_reader(io::BufReader::new(input))?)
    }
}
