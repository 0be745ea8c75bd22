//! What commands do.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use diwan_auth::{UnknownUser, Users};
use diwan_log::{LogTime, SnapshotWriter};
use diwan_service_host::{Context, Ended, Output, Service, State, json};
use serde::{Deserialize, Serialize};

use super::{
    Client, Command, CommandResult, Gray, Key, Publish, Rejection, Release, entry, md5_of, snapshot,
};

/// Earlier releases of a configuration that can be had again; older ones are in the archive.
pub const RELEASES_KEPT: usize = 10;
/// As many as Nacos allows.
const GRAYS_MAX: usize = 10;
/// Configurations without a value whose last one can be had again.
const REMOVED_KEPT: usize = 10_000;
/// Since this version of the log a snapshot has equal values of a configuration once.
const ONCE_SINCE: u32 = 2;
/// From this version of the log on, releases are dated by the wall clock.
const DATED_SINCE: u32 = 3;
/// From this version of the log on, [`Users::is_upgraded`] is true.
const SESSIONS_SINCE: u32 = 4;

/// A configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// The number of its newest release.
    pub newest: u64,
    /// The change of all configurations that was its last one.
    pub revision: u64,
    /// Everybody's value.
    pub live: Option<Release>,
    /// Values that some clients get instead, by name.
    pub grays: BTreeMap<String, Gray>,
    /// What `live` was before, newest first.
    pub earlier: VecDeque<Release>,
}

impl Item {
    /// The value that a client gets. Of several that are for it, addresses go before labels, and those before a percentage.
    pub fn release_for(&self, key: &Key, client: &Client) -> Option<&Release> {
        let grays = self.grays.values().filter(|gray| match self.grays.len() {
            0 => false,
            _ => gray.audience.has(client, &key.to_string()),
        });
        let gray = grays.min_by_key(|gray| gray.audience.rank());
        gray.map(|gray| &gray.release).or(self.live.as_ref())
    }

    /// All releases that it has, the oldest first.
    pub fn releases(&self) -> impl Iterator<Item = &Release> {
        let grays = self.grays.values().map(|gray| &gray.release);
        self.earlier.iter().rev().chain(&self.live).chain(grays)
    }

    pub(super) fn releases_mut(&mut self) -> impl Iterator<Item = &mut Release> {
        let grays = self.grays.values_mut().map(|gray| &mut gray.release);
        self.live.iter_mut().chain(&mut self.earlier).chain(grays)
    }
}

/// All configurations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs {
    /// Counts changes.
    pub(super) revision: u64,
    /// Shared with snapshots that are being written.
    pub(super) items: Arc<BTreeMap<Key, Arc<Item>>>,
    /// Configurations without a value, in the order in which they lost it.
    pub(super) removed: VecDeque<(u64, Key)>,
    pub(super) users: Arc<Users>,
    /// Whether the programs of all nodes can read snapshots that have equal values once.
    pub(super) writes_once: bool,
}

impl Configs {
    /// The number of the newest change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Who may do what.
    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// A configuration, also one that has no value any more.
    pub fn item(&self, key: &Key) -> Option<&Arc<Item>> {
        self.items.get(key)
    }

    /// All of them, in order of their names.
    pub fn items(&self) -> impl Iterator<Item = (&Key, &Arc<Item>)> {
        self.items.iter()
    }

    /// Returns the configurations whose keys are greater than `key`, in order.
    pub fn items_after(&self, key: Option<&Key>) -> impl Iterator<Item = (&Key, &Arc<Item>)> {
        let start = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.items.range((start, Bound::Unbounded))
    }

    fn publish(
        &mut self,
        at: Context,
        publish: Publish,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let Publish {
            key,
            about,
            expected_md5,
            gray,
            content,
        } = publish;
        let items = Arc::make_mut(&mut self.items);
        let known = items.get(&key);
        let current = match &gray {
            None => known.and_then(|item| item.live.as_ref()),
            Some((name, _)) => known
                .and_then(|item| item.grays.get(name))
                .map(|gray| &gray.release),
        };
        let md5 = md5_of(&content);
        let current_md5 = current.map_or("", |release| &release.md5);
        if let Some(expected) = expected_md5
            && expected != current_md5
        {
            return Err(Rejection::Changed(current_md5.to_owned()));
        }
        let same = current.filter(|release| release.md5 == md5 && release.about == about);
        if let (None, Some(same)) = (&gray, same) {
            return Ok(same.revision);
        }
        // A text that the configuration has already is kept once.
        let equal = known.and_then(|item| {
            let mut releases = item.releases();
            let equal = releases.find(|one| one.md5 == md5 && one.content == content);
            equal.map(|one| one.content.clone())
        });
        let content = equal.unwrap_or(content);
        let grays = known.map_or(0, |item| item.grays.len());
        if gray.is_some() && current.is_none() && grays >= GRAYS_MAX {
            return Err(Rejection::TooManyGrays(GRAYS_MAX));
        }
        let item = Arc::make_mut(items.entry(key.clone()).or_default());
        self.revision += 1;
        item.newest += 1;
        item.revision = self.revision;
        let release = Release {
            number: item.newest,
            revision: self.revision,
            at_ms: at.date_ms(),
            md5,
            about,
            content,
        };
        match gray {
            None => replace(&key, item, Some(release), output),
            Some((name, audience)) => {
                item.grays.insert(name, Gray { audience, release });
            }
        }
        output.event(key);
        Ok(self.revision)
    }

    /// Changes a configuration that there is; `change` says whether there was something to change.
    fn change(
        &mut self,
        key: Key,
        what: &str,
        output: &mut Output<Self>,
        change: impl FnOnce(&Key, &mut Item, u64, &mut Output<Self>) -> bool,
    ) -> CommandResult {
        let missing = || Rejection::NotFound(format!("{what} of {key}"));
        let items = Arc::make_mut(&mut self.items);
        let item = Arc::make_mut(items.get_mut(&key).ok_or_else(missing)?);
        if !change(&key, item, self.revision + 1, output) {
            return Err(missing());
        }
        self.revision += 1;
        item.revision = self.revision;
        if item.live.is_none() && item.grays.is_empty() {
            self.removed.push_back((item.newest, key.clone()));
        }
        output.event(key);
        self.forget();
        Ok(self.revision)
    }

    /// Forgets the oldest of too many configurations without a value.
    fn forget(&mut self) {
        while self.removed.len() > REMOVED_KEPT
            && let Some((newest, key)) = self.removed.pop_front()
        {
            let items = Arc::make_mut(&mut self.items);
            let is_gone = |item: &Arc<Item>| item.newest == newest && item.live.is_none();
            if items.get(&key).is_some_and(is_gone) {
                items.remove(&key);
            }
        }
    }
}

/// Puts another value, or none, in the place of everybody's.
fn replace(key: &Key, item: &mut Item, live: Option<Release>, output: &mut Output<Configs>) {
    if let Some(before) = std::mem::replace(&mut item.live, live) {
        item.earlier.push_front(before);
    }
    while item.earlier.len() > RELEASES_KEPT
        && let Some(oldest) = item.earlier.pop_back()
    {
        let value = move || {
            let mut value = serde_json::to_value(&oldest).unwrap_or_default();
            value["content"] = (*oldest.content).into();
            value.to_string().into_bytes()
        };
        output.ended(Ended {
            id: key.to_string(),
            value: Box::new(value),
        });
    }
}

impl Service for Configs {
    type Command = Command;
    type Response = CommandResult;
    type Effect = ();
    /// The configuration that has changed.
    type Event = Key;

    /// A value may take half of what an entry holds.
    const BATCH_MAX: usize = 1;

    fn encode(commands: &[Command]) -> Bytes {
        entry::write(commands)
    }

    fn decode(content: &[u8]) -> Vec<Command> {
        entry::read(content).unwrap_or_default()
    }

    fn encode_answers(answers: &[CommandResult]) -> Bytes {
        json::encode(answers)
    }

    fn decode_answers(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    const WALL_TIME_VERSION: Option<u32> = Some(DATED_SINCE);

    fn version() -> u32 {
        SESSIONS_SINCE
    }

    fn apply(&mut self, at: Context, command: Command, output: &mut Output<Self>) -> CommandResult {
        self.writes_once = at.version >= ONCE_SINCE;
        if at.version >= SESSIONS_SINCE && !self.users.is_upgraded() {
            Arc::make_mut(&mut self.users).set_upgraded();
        }
        match command {
            Command::Publish(publish) => self.publish(at, publish, output),
            Command::Remove { key, gray } => {
                let what = gray.as_ref().map(|gray| format!("release {gray:?}"));
                let what = what.as_deref().unwrap_or("value");
                self.change(key, what, output, |key, item, _, output| match gray {
                    Some(name) => item.grays.remove(&name).is_some(),
                    None if item.live.is_none() => false,
                    None => {
                        replace(key, item, None, output);
                        true
                    }
                })
            }
            Command::Rollback {
                key,
                number,
                author,
            } => self.change(
                key,
                "earlier release",
                output,
                |key, item, revision, output| {
                    let wanted = |release: &&Release| number.is_none_or(|it| it == release.number);
                    let Some(mut release) = item.earlier.iter().find(wanted).cloned() else {
                        return false;
                    };
                    item.newest += 1;
                    release.number = item.newest;
                    release.revision = revision;
                    release.at_ms = at.date_ms();
                    release.about.author = author;
                    replace(key, item, Some(release), output);
                    true
                },
            ),
            Command::Widen {
                key,
                gray,
                audience,
            } => self.change(
                key,
                &format!("release {gray:?}"),
                output,
                |_, item, _, _| {
                    let gray = item.grays.get_mut(&gray);
                    gray.map(|gray| gray.audience = audience).is_some()
                },
            ),
            Command::Promote { key, gray } => self.change(
                key,
                &format!("release {gray:?}"),
                output,
                |key, item, _, output| {
                    let gray = item.grays.remove(&gray);
                    let release = gray.map(|gray| gray.release);
                    let there_is = release.is_some();
                    if there_is {
                        replace(key, item, release, output);
                    }
                    there_is
                },
            ),
            Command::Users(change) => {
                Arc::make_mut(&mut self.users)
                    .apply(change, at.date_ms() / 1_000)
                    .map_err(|UnknownUser(name)| Rejection::NotFound(format!("user {name:?}")))?;
                self.revision += 1;
                Ok(self.revision)
            }
            Command::Tick => Ok(self.revision),
            Command::Restored { wall_ms } => {
                // Apollo's clients ask again only for a revision above theirs. No cluster has had a change in each millisecond.
                self.revision = self.revision.max(wall_ms);
                for item in Arc::make_mut(&mut self.items).values_mut() {
                    self.revision += 1;
                    Arc::make_mut(item).revision = self.revision;
                }
                Ok(self.revision)
            }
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
        Box::new(move |out: &mut dyn io::Write| snapshot::write(&frozen, out))
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<Key>,
    ) -> io::Result<Self> {
        let configs = snapshot::read(input)?;
        events.extend(configs.items.keys().cloned());
        Ok(configs)
    }
}
