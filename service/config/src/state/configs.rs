//! The configuration state machine and the logic that applies commands to it.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use diwan_core_auth::{UserChange, Users};
use diwan_storage_log::{LogTime, SnapshotWriter};
use diwan_storage_service_host::{Context, Ended, Output, Service, State, json};
use serde::{Deserialize, Serialize};

use super::locks::Locks;
use super::{
    Announcement, Approvals, Client, Command, CommandResult, Comment, Decision, Deletion,
    GrayRelease, Key, Publish, Rejection, Release, Secrets, entry, md5_of, snapshot,
};

/// Number of earlier releases kept per configuration for rollback. Older releases move to the
/// archive.
pub const RELEASES_KEPT: usize = 10;
/// Maximum number of gray releases per configuration. Nacos has the same limit.
pub const GRAYS_MAX: usize = 10;
/// Maximum number of deleted configurations whose history is kept for rollback.
const REMOVED_KEPT: usize = 10_000;
/// First log version whose snapshots store identical values of a configuration only once.
const DEDUPLICATION_SINCE: u32 = 2;
/// From this version of the log on, releases are dated by the wall clock.
const WALL_TIME_SINCE: u32 = 3;
/// From this version of the log on, [`Users::is_upgraded`] is true.
const SESSIONS_SINCE: u32 = 4;
/// From this version of the log on, a release records its deletion.
const DELETIONS_SINCE: u32 = 4;
/// From this version of the log on, it has imports, and publishes that keep metadata.
const IMPORTS_SINCE: u32 = 5;
/// From this version of the log on, it has approvals, conditions, and grants of single sign-on
/// groups.
const APPROVALS_SINCE: u32 = 5;
/// From this version of the log on, grants have separate rights to register and to approve, and
/// applications describe themselves without an approval.
const SEPARATE_RIGHTS_SINCE: u32 = 6;
/// From this version of the log on, it has batches, secrets and locks, and proposals have reasons,
/// comments and announcements.
const BATCHES_SINCE: u32 = 6;
/// From this version of the log on, the state and its snapshots record the version.
const VERSION_RECORDED_SINCE: u32 = 5;

/// A configuration with its live, gray and earlier releases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Item {
    /// Number of the newest release.
    pub newest: u64,
    /// Global revision of the last change to this configuration.
    pub revision: u64,
    /// Release for all clients that match no gray release. `None` if there is none or it was
    /// deleted.
    pub live: Option<Release>,
    /// Gray releases, by name.
    pub grays: BTreeMap<String, GrayRelease>,
    /// Previous live releases, newest first.
    pub earlier: VecDeque<Release>,
}

impl Item {
    /// Returns the release that a client receives.
    ///
    /// If several gray releases match, an IP audience takes precedence over a label, and a label
    /// over a percentage.
    pub fn release_for(&self, key: &Key, client: &Client) -> Option<&Release> {
        let grays = self.grays.values().filter(|gray| match self.grays.len() {
            0 => false,
            _ => gray.audience.includes(client, &key.to_string()),
        });
        let gray = grays.min_by_key(|gray| gray.audience.rank());
        gray.map(|gray| &gray.release).or(self.live.as_ref())
    }

    /// Returns whether `md5` is that of the live value, which may be absent, or of a gray release.
    pub fn is_served_with(&self, md5: &str) -> bool {
        md5 == self.live.as_ref().map_or("", |live| &live.md5)
            || self.grays.values().any(|gray| gray.release.md5 == md5)
    }

    /// Returns the earlier release with this number, or the newest earlier one for `None`.
    pub fn earlier_release(&self, number: Option<u64>) -> Option<&Release> {
        self.earlier
            .iter()
            .find(|release| number.is_none_or(|number| number == release.number))
    }

    /// Returns the version for [`Command::If`]. A deleted configuration counts as absent.
    pub fn version(&self) -> u64 {
        let has_value = self.live.is_some() || !self.grays.is_empty();
        if has_value { self.revision } else { 0 }
    }

    /// Returns all releases: the earlier ones from oldest to newest, then the live one, then the
    /// gray ones.
    pub fn releases(&self) -> impl Iterator<Item = &Release> {
        let grays = self.grays.values().map(|gray| &gray.release);
        self.earlier.iter().rev().chain(&self.live).chain(grays)
    }

    pub(super) fn releases_mut(&mut self) -> impl Iterator<Item = &mut Release> {
        let grays = self.grays.values_mut().map(|gray| &mut gray.release);
        self.live.iter_mut().chain(&mut self.earlier).chain(grays)
    }
}

impl Publish {
    /// Copies the kept metadata from the gray release of `item` that this publish replaces, or else
    /// from the live one. Returns that release.
    pub(crate) fn keep_metadata<'a>(&mut self, item: Option<&'a Item>) -> Option<&'a Release> {
        let previous = item.and_then(|item| {
            let gray = self
                .gray
                .as_ref()
                .and_then(|(name, _)| item.grays.get(name));
            gray.map(|gray| &gray.release).or(item.live.as_ref())
        });

        self.kept
            .copy_fields(previous, &self.content, &mut self.about);
        previous
    }
}

/// The replicated state of the configuration service: all configurations and users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configs {
    /// Global revision, incremented by every change.
    pub(super) revision: u64,
    /// All configurations by key. The map is shared, copy-on-write, with snapshots in progress.
    pub(super) items: Arc<BTreeMap<Key, Arc<Item>>>,
    /// Deleted configurations in order of deletion, each with the number of its newest release at
    /// that time.
    pub(super) removed: VecDeque<(u64, Key)>,
    pub(super) users: Arc<Users>,
    pub(super) approvals: Arc<Approvals>,
    pub(super) secrets: Arc<Secrets>,
    pub(super) locks: Arc<Locks>,
    /// Whether all nodes can read the snapshot format that stores identical values only once.
    pub(super) deduplicates_values: bool,
    /// The log's version at the last command, or 0 if that is below `VERSION_RECORDED_SINCE`.
    pub(super) log_version: u32,
}

impl Configs {
    /// Returns the global revision of the latest change.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns true once every node supports [`Command::Import`] and passwords with bcrypt hashes.
    pub fn supports_imports(&self) -> bool {
        self.log_version >= IMPORTS_SINCE
    }

    /// Returns true once every node supports approvals, [`Command::If`], the grants of single
    /// sign-on groups, and access keys with a user's rights.
    pub fn supports_approvals(&self) -> bool {
        self.log_version >= APPROVALS_SINCE
    }

    /// Returns true once every node supports the separate rights of grants.
    pub fn supports_separate_rights(&self) -> bool {
        self.log_version >= SEPARATE_RIGHTS_SINCE
    }

    /// Returns true once every node supports [`Command::Batch`] and the commands that follow it.
    pub fn supports_batches(&self) -> bool {
        self.log_version >= BATCHES_SINCE
    }

    /// Fails unless the object that `command` changes has the version `expected`.
    ///
    /// # Errors
    /// [`Rejection::Outdated`].
    pub fn check_version(&self, command: &Command, expected: u64) -> Result<(), Rejection> {
        let version = match command.innermost() {
            Command::Users(change) => self.users.version_of_subject(change),
            _ => {
                let item = command.changed_key().and_then(|key| self.item(key));
                item.map_or(0, |item| item.version())
            }
        };

        if version == expected {
            Ok(())
        } else {
            Err(Rejection::Outdated)
        }
    }

    /// Returns the users, grants and access keys.
    pub fn users(&self) -> &Arc<Users> {
        &self.users
    }

    /// Returns a configuration, even if its value was deleted.
    pub fn item(&self, key: &Key) -> Option<&Arc<Item>> {
        self.items.get(key)
    }

    /// Returns all configurations in key order.
    pub fn items(&self) -> impl Iterator<Item = (&Key, &Arc<Item>)> {
        self.items.iter()
    }

    /// Returns the configurations whose keys are greater than `key`, in order.
    pub fn items_after(
        &self,
        key: Option<&Key>,
    ) -> impl Iterator<Item = (&Key, &Arc<Item>)> + use<'_> {
        let start = key.map_or(Bound::Unbounded, Bound::Excluded);
        self.items.range((start, Bound::Unbounded))
    }

    /// Returns the first key that is not less than `key`.
    pub fn first_key_from(&self, key: &Key) -> Option<&Key> {
        Some(self.items.range(key..).next()?.0)
    }

    /// Applies a command, whether or not its namespace is protected.
    pub(super) fn execute(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        match command {
            Command::Publish(publish) => self.publish(context, publish, output),
            Command::Import(import) => self.import(context, import, output),
            Command::Remove { key, gray } => self.remove(context, key, gray, output),
            Command::Rollback {
                key,
                number,
                author,
            } => self.roll_back(context, key, number, author, output),
            Command::Widen {
                key,
                gray,
                audience,
            } => self.modify_item(
                key,
                &format!("gray release {gray:?}"),
                output,
                |_, item, _, _| {
                    let gray = item.grays.get_mut(&gray);
                    gray.map(|gray| gray.audience = audience).is_some()
                },
            ),
            Command::Promote { key, gray } => self.modify_item(
                key,
                &format!("gray release {gray:?}"),
                output,
                |key, item, _, output| {
                    let gray = item.grays.remove(&gray);
                    let release = gray.map(|gray| gray.release);
                    let exists = release.is_some();
                    if exists {
                        replace_live_release(key, item, release, output);
                    }
                    exists
                },
            ),
            Command::Users(change) => {
                if let UserChange::Remove(name) = &change {
                    Arc::make_mut(&mut self.secrets).remove_user(name);
                }
                Arc::make_mut(&mut self.users).apply(change, context.date_ms() / 1_000)?;
                self.revision += 1;
                Ok(self.revision)
            }
            Command::If { version, command } => {
                self.check_version(&command, version)?;
                self.execute(context, *command, output)
            }
            Command::Protect {
                namespace,
                is_protected,
            } => Ok(self.set_protection(namespace, is_protected)),
            Command::Propose {
                author,
                reason,
                command,
            } => self.propose(context, (author, reason), &command, output),
            Command::Decide {
                id,
                key,
                user,
                is_approved,
                comment,
            } => {
                let decision = Decision {
                    user,
                    at_ms: context.date_ms(),
                    is_approved,
                    comment,
                };
                self.decide(context, (id, &key), decision, output)
            }
            Command::Batch(changes) | Command::Register(changes) => {
                self.execute_batch(context, changes, output)
            }
            Command::Comment { id, user, text } => {
                let at_ms = context.date_ms();
                self.add_comment(id, Comment { user, at_ms, text })
            }
            Command::Announced(announcement) => {
                Arc::make_mut(&mut self.approvals)
                    .unannounced
                    .remove(&announcement);
                Ok(self.revision)
            }
            Command::Secret { namespace, change } => {
                self.change_secret(context, &namespace, change, output)
            }
            Command::Lock { name, change } => {
                Arc::make_mut(&mut self.locks).apply(context, name, change)?;
                Ok(self.revision)
            }
            Command::Tick => Ok(self.revision),
            Command::Restored { wall_ms } => {
                // Apollo clients refetch only when they see a revision higher than their own. The
                // wall time in milliseconds exceeds every revision issued before the restore,
                // because no cluster has averaged one change per millisecond.
                self.revision = self.revision.max(wall_ms);
                self.renumber_items(&Vec::from_iter(self.items.keys().cloned()));
                Ok(self.revision)
            }
        }
    }

    /// Creates a release as the live value or as a named gray release, and returns its revision.
    /// With `expected_md5`, the value that it replaces must have that MD5, which is empty for no
    /// value.
    fn publish(
        &mut self,
        context: Context,
        mut publish: Publish,
        output: &mut Output<Self>,
    ) -> CommandResult {
        self.secrets.check_content(&publish.key, &publish.content)?;
        if context.version >= IMPORTS_SINCE {
            let item = self.items.get(&publish.key);
            publish.keep_metadata(item.map(Arc::as_ref));
        }

        let Publish {
            key,
            about,
            kept: _,
            expected_md5,
            gray,
            content,
        } = publish;

        let items = Arc::make_mut(&mut self.items);
        let existing = items.get(&key);
        let current = match &gray {
            None => existing.and_then(|item| item.live.as_ref()),
            Some((name, _)) => existing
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

        // Publishing the live value again with the same metadata creates no release and notifies no
        // client.
        let unchanged = current.filter(|release| release.md5 == md5 && release.about == about);
        if let (None, Some(unchanged)) = (&gray, unchanged) {
            return Ok(unchanged.revision);
        }

        // Share the content with an identical retained release to save memory.
        let shared_content = existing.and_then(|item| {
            let identical_release = item
                .releases()
                .find(|release| release.md5 == md5 && release.content == content);
            identical_release.map(|release| release.content.clone())
        });
        let content = shared_content.unwrap_or(content);

        let gray_count = existing.map_or(0, |item| item.grays.len());
        if gray.is_some() && current.is_none() && gray_count >= GRAYS_MAX {
            return Err(Rejection::TooManyGrays(GRAYS_MAX));
        }

        let item = Arc::make_mut(items.entry(key.clone()).or_default());
        self.revision += 1;
        item.newest += 1;
        item.revision = self.revision;

        let release = Release {
            number: item.newest,
            revision: self.revision,
            at_ms: context.date_ms(),
            md5,
            about,
            deletion: None,
            content,
        };

        match gray {
            None => replace_live_release(&key, item, Some(release), output),
            Some((name, audience)) => {
                item.grays.insert(name, GrayRelease { audience, release });
            }
        }

        output.event(key);
        Ok(self.revision)
    }

    /// Removes the named gray release, or the live value if `gray` is `None`. The live value stays
    /// in the history, where its deletion is recorded.
    fn remove(
        &mut self,
        context: Context,
        key: Key,
        gray: Option<String>,
        output: &mut Output<Self>,
    ) -> CommandResult {
        let gray_release = gray.as_ref().map(|gray| format!("gray release {gray:?}"));
        let subject = gray_release.as_deref().unwrap_or("value");
        self.modify_item(
            key,
            subject,
            output,
            |key, item, revision, output| match gray {
                Some(name) => item.grays.remove(&name).is_some(),
                None if item.live.is_none() => false,
                None => {
                    if let Some(live) = &mut item.live
                        && context.version >= DELETIONS_SINCE
                    {
                        let at_ms = context.date_ms();
                        live.deletion = Some(Deletion { revision, at_ms });
                    }
                    replace_live_release(key, item, None, output);
                    true
                }
            },
        )
    }

    /// Publishes a copy of the earlier release `number` as a new live release. Without a number,
    /// it copies the most recent earlier release.
    fn roll_back(
        &mut self,
        context: Context,
        key: Key,
        number: Option<u64>,
        author: String,
        output: &mut Output<Self>,
    ) -> CommandResult {
        if let Some(release) = self
            .item(&key)
            .and_then(|item| item.earlier_release(number))
        {
            self.secrets.check_content(&key, &release.content)?;
        }

        self.modify_item(
            key,
            "earlier release",
            output,
            |key, item, revision, output| {
                let Some(mut release) = item.earlier_release(number).cloned() else {
                    return false;
                };

                item.newest += 1;
                release.number = item.newest;
                release.revision = revision;
                release.at_ms = context.date_ms();
                release.about.author = author;
                release.deletion = None;

                replace_live_release(key, item, Some(release), output);
                true
            },
        )
    }

    /// Modifies an existing configuration and advances the revision. The closure returns false if
    /// the release to change does not exist.
    fn modify_item(
        &mut self,
        key: Key,
        subject: &str,
        output: &mut Output<Self>,
        change: impl FnOnce(&Key, &mut Item, u64, &mut Output<Self>) -> bool,
    ) -> CommandResult {
        let missing = || Rejection::NotFound(format!("{subject} of {key}"));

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
        self.evict_deleted_items();
        Ok(self.revision)
    }

    /// Evicts the oldest deleted configurations while more than `REMOVED_KEPT` are retained.
    pub(super) fn evict_deleted_items(&mut self) {
        while self.removed.len() > REMOVED_KEPT
            && let Some((newest, key)) = self.removed.pop_front()
        {
            let items = Arc::make_mut(&mut self.items);
            let is_still_deleted = |item: &Arc<Item>| item.newest == newest && item.live.is_none();
            if items.get(&key).is_some_and(is_still_deleted) {
                items.remove(&key);
            }
        }
    }
}

/// Replaces or removes the live release. The previous one joins the history, and releases beyond
/// the history limit are archived.
pub(super) fn replace_live_release(
    key: &Key,
    item: &mut Item,
    live: Option<Release>,
    output: &mut Output<Configs>,
) {
    if let Some(previous) = std::mem::replace(&mut item.live, live) {
        item.earlier.push_front(previous);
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
    type Effect = Announcement;
    /// Key of the configuration that changed.
    type Event = Key;

    /// A single value may fill half of a log entry, so commands are not batched.
    const BATCH_MAX: usize = 1;

    fn encode(commands: &[Command]) -> Bytes {
        entry::encode_commands(commands)
    }

    fn decode(content: &[u8]) -> Vec<Command> {
        entry::decode_commands(content).unwrap_or_default()
    }

    fn encode_responses(responses: &[CommandResult]) -> Bytes {
        json::encode(responses)
    }

    fn decode_responses(content: &[u8]) -> Vec<CommandResult> {
        json::decode(content)
    }

    const WALL_TIME_VERSION: Option<u32> = Some(WALL_TIME_SINCE);

    fn version() -> u32 {
        BATCHES_SINCE
    }

    fn apply(
        &mut self,
        context: Context,
        command: Command,
        output: &mut Output<Self>,
    ) -> CommandResult {
        // Formats that older binaries cannot read are enabled once the log's version allows them.
        self.deduplicates_values = context.version >= DEDUPLICATION_SINCE;
        if context.version >= VERSION_RECORDED_SINCE {
            self.log_version = context.version;
        }
        if context.version >= SESSIONS_SINCE && !self.users.is_upgraded() {
            Arc::make_mut(&mut self.users).set_upgraded();
        }

        self.check_direct_change(&command)?;
        self.execute(context, command, output)
    }

    fn due(&self) -> Option<LogTime> {
        None
    }

    fn tick() -> Command {
        Command::Tick
    }

    fn outstanding(&self, _: u64, piece: usize) -> Option<Vec<Announcement>> {
        (piece == 0).then(|| self.approvals.unannounced.iter().copied().collect())
    }

    fn snapshot(state: &State<Self>) -> SnapshotWriter {
        let frozen = state.lock().clone();
        Box::new(move |out: &mut dyn io::Write| snapshot::write_snapshot(&frozen, out))
    }

    fn restore(
        _: &State<Self>,
        input: &mut dyn io::Read,
        events: &mut Vec<Key>,
    ) -> io::Result<Self> {
        let configs = snapshot::read_snapshot(input)?;
        events.extend(configs.items.keys().cloned());
        Ok(configs)
    }
}
