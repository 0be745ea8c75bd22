//! The only access to the replicated configurations.
//!
//! The field of [`ConfigStore`] is private to this module. Every function that returns or changes a
//! configuration takes a [`Readable`] permit or the caller's [`Principal`], so a protocol handler
//! cannot reach a value without a permission check on its parsed name.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_auth::{
    BoxFuture, Denied, Principal, Readable, StoreError, UserChange, UserStore, Users,
};
use diwan_storage_archive::Record;
use diwan_storage_service_host::Host;
use tokio::time::{Instant, timeout_at};
use tracing::Level;

use super::secrets::Recipient;
use super::{CONTENT_BYTES_MAX, ChangeError, Configuration, SecretError};
use crate::format::{FormatError, check_syntax, find_warning};
use crate::state::{
    About, Approvals, Client, Command, CommandResult, Configs, Item, Key, LockChange, LockHolder,
    Proposal, Publish, RELEASES_KEPT, Rejection, Release, Secrets, has_placeholder,
};

/// Maximum time that a change waits for a leader. The same timeout then applies to waiting for this
/// node to apply the change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of configurations that a scan copies each time it takes the state lock.
const SCAN_CHUNK: usize = 256;
/// Maximum size of an import of one configuration, or of several commands in one log entry.
pub(super) const ENTRY_BYTES_MAX: usize = 6 << 20;

/// The handling of content that is invalid in its declared format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FormatCheck {
    Reject,
    /// The content is stored, because Nacos or this cluster already holds it.
    Skip,
}

/// A command that its caller may issue and whose content is valid.
pub(super) struct CheckedCommand(Command);

impl CheckedCommand {
    /// Returns an upper bound of the command's size in the log.
    pub(super) fn size_bytes(&self) -> usize {
        let content_bytes: usize = self.0.contents().iter().map(|it| it.len() + 8).sum();
        content_bytes + 16 + serde_json::to_vec(&self.0).map_or(0, |json| json.len())
    }
}

#[derive(Clone)]
pub(super) struct ConfigStore(Host<Configs>);

impl ConfigStore {
    pub(super) fn new(host: Host<Configs>) -> Self {
        Self(host)
    }

    async fn commit(&self, command: Command) -> Result<u64, ChangeError> {
        self.require_support(&command).await?;

        // Older nodes cannot check a version in the log, so this node checks its own copy.
        let command = match command {
            Command::If { version, command } => {
                match self.require_upgrade(Configs::supports_approvals).await {
                    Ok(()) => Command::If { version, command },
                    Err(ChangeError::NotUpgraded) => {
                        self.0.state().lock().check_version(&command, version)?;
                        *command
                    }
                    Err(error) => return Err(error),
                }
            }
            command => command,
        };
        self.submit(command).await
    }

    /// Fails unless every node can apply `command`, apart from its condition.
    async fn require_support(&self, command: &Command) -> Result<(), ChangeError> {
        let is_supported: fn(&Configs) -> bool = match (command, command.innermost()) {
            (Command::Propose { reason: text, .. } | Command::Decide { comment: text, .. }, _)
                if !text.is_empty() =>
            {
                Configs::supports_batches
            }
            (
                _,
                Command::Batch(_)
                | Command::Register(_)
                | Command::Comment { .. }
                | Command::Secret { .. }
                | Command::Lock { .. },
            ) => Configs::supports_batches,
            (Command::Protect { .. } | Command::Propose { .. } | Command::Decide { .. }, _) => {
                Configs::supports_approvals
            }
            (_, Command::Import(_)) => Configs::supports_imports,
            (_, Command::Users(change)) if change.needs_separate_rights() => {
                Configs::supports_separate_rights
            }
            (_, Command::Users(change)) if change.needs_shared_grants() => {
                Configs::supports_approvals
            }
            (_, Command::Users(change)) if change.needs_upgrade() => {
                |configs| configs.users().is_upgraded()
            }
            _ => return Ok(()),
        };
        self.require_upgrade(is_supported).await
    }

    /// Fails unless the log has a version for which `is_supported` is true.
    async fn require_upgrade(&self, is_supported: fn(&Configs) -> bool) -> Result<(), ChangeError> {
        if is_supported(&self.0.state().lock()) {
            return Ok(());
        }

        // The state machine learns the log's version only when it applies a command, so submit a
        // no-op.
        self.submit(Command::Tick).await?;
        if self.0.read_barrier(CHANGE_TIMEOUT).await && is_supported(&self.0.state().lock()) {
            Ok(())
        } else {
            Err(ChangeError::NotUpgraded)
        }
    }

    async fn submit(&self, command: Command) -> Result<u64, ChangeError> {
        let revision = self.0.submit_once(command, CHANGE_TIMEOUT).await??;
        if self.wait_applied(revision).await {
            Ok(revision)
        } else {
            Err(ChangeError::Behind)
        }
    }

    async fn wait_applied(&self, revision: u64) -> bool {
        let applied = self.wait_until(|configs| configs.revision() >= revision);
        timeout_at(Instant::now() + CHANGE_TIMEOUT, applied)
            .await
            .is_ok()
    }

    async fn wait_until(&self, condition: impl Fn(&Configs) -> bool) {
        loop {
            let mut changed = pin!(self.0.state().changed());
            changed.as_mut().enable();
            if condition(&self.0.state().lock()) {
                return;
            }
            changed.await;
        }
    }
}

impl UserStore for ConfigStore {
    fn users(&self) -> Arc<Users> {
        self.0.state().lock().users().clone()
    }

    fn changed<'a>(&'a self, previous: &'a Arc<Users>) -> BoxFuture<'a, ()> {
        Box::pin(self.wait_until(|configs| !Arc::ptr_eq(configs.users(), previous)))
    }

    fn change(&self, change: UserChange) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(async {
            let committed = self.commit(Command::Users(change)).await;
            committed
                .map(drop)
                .map_err(|error| StoreError(error.to_string()))
        })
    }
}

/// Checks that `caller` may decide on a proposal or comment on it. That takes a right on each of
/// its configurations, except for the author's withdrawal.
fn authorize_review(
    caller: &Principal,
    proposal: &Proposal,
    review: &Command,
) -> Result<(), Denied> {
    let is_author = caller.name() == Some(&proposal.author);
    proposal.changes().try_for_each(|change| match review {
        Command::Decide {
            is_approved: false, ..
        } if is_author => Ok(()),
        Command::Comment { .. } if caller.write(&change.key).is_ok() => Ok(()),
        _ => caller.approve(&change.key),
    })
}

impl Configuration {
    /// Commits a change for `caller` and waits until this node has applied it. Returns its revision.
    /// # Errors
    /// See [`ChangeError`].
    pub async fn apply_change(
        &self,
        caller: &Principal,
        command: Command,
    ) -> Result<u64, ChangeError> {
        self.apply_with_check(caller, command, FormatCheck::Reject)
            .await
    }

    /// Decides whether `caller` may issue a command, and completes it. Every change and every dry
    /// run passes through this function.
    pub(super) fn check_change(
        &self,
        caller: &Principal,
        mut command: Command,
        format_check: FormatCheck,
    ) -> Result<CheckedCommand, ChangeError> {
        self.authorize(caller, &command)?;
        self.check_disclosures(caller, &command)?;

        if let Command::Batch(changes) | Command::Register(changes) = command.innermost_mut() {
            for change in changes {
                self.complete_change(caller, change, format_check)?;
            }
            let checked = CheckedCommand(command);
            if checked.size_bytes() > ENTRY_BYTES_MAX {
                return Err(ChangeError::BatchTooLarge);
            }
            return Ok(checked);
        }

        self.complete_change(caller, command.innermost_mut(), format_check)?;
        Ok(CheckedCommand(command))
    }

    /// An application's description of itself is exempt, because it may name the database.
    fn check_disclosures(&self, caller: &Principal, command: &Command) -> Result<(), SecretError> {
        for change in command.innermost().changes() {
            if let Command::Publish(publish) = change.innermost()
                && let Err(error) = self.check_no_disclosure(caller, publish)
                && !self.store.0.state().lock().is_self_description(change)
            {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Validates the content of a single command, and fills in the metadata that it keeps.
    fn complete_change(
        &self,
        caller: &Principal,
        command: &mut Command,
        format_check: FormatCheck,
    ) -> Result<(), ChangeError> {
        match command.innermost_mut() {
            Command::Publish(publish) => {
                let item = self.store.0.state().lock().item(&publish.key).cloned();
                let previous = publish.keep_metadata(item.as_deref());

                // An imported value can be invalid, and its metadata must still be editable.
                let is_stored = previous.is_some_and(|release| {
                    release.about.kind == publish.about.kind && release.content == publish.content
                });
                // A request without a type was never checked, so it gets only a warning.
                let format_check = if is_stored || publish.kept.kind {
                    FormatCheck::Skip
                } else {
                    format_check
                };
                self.validate_content(publish, format_check)?;
            }
            Command::Import(import) => {
                let mut sizes = import.releases.iter().map(|release| release.content.len());
                if sizes.any(|size| size > CONTENT_BYTES_MAX) {
                    return Err(ChangeError::TooLarge);
                }
            }
            // A secret may have changed since the proposal.
            Command::Decide {
                id,
                is_approved: true,
                ..
            } => {
                let approvals = self.approvals();
                for change in approvals
                    .proposals
                    .get(id)
                    .iter()
                    .flat_map(|it| it.changes())
                {
                    self.check_secret_use(caller, &change.command())?;
                }
            }
            _ => {}
        }

        Ok(self.check_secret_use(caller, command)?)
    }

    fn authorize(&self, caller: &Principal, command: &Command) -> Result<(), ChangeError> {
        let configs = self.store.0.state().lock();
        if let Command::Decide { id, .. } | Command::Comment { id, .. } = command.innermost() {
            let missing = || Rejection::NotFound(format!("proposal {id}"));
            let proposal = configs.approvals().proposals.get(id).ok_or_else(missing)?;
            return Ok(authorize_review(caller, proposal, command.innermost())?);
        }

        if configs.is_self_description(command) {
            for change in command.changes() {
                caller.register(change)?;
            }
            // The state learns the log's version only from a command, so the log decides.
            return Ok(());
        }
        for change in command.changes() {
            caller.write(change)?;
        }

        // The state machine checks this too. Checking here lets a dry run predict it.
        Ok(configs.check_direct_change(command)?)
    }

    /// Fails unless every node supports imported histories and password hashes.
    pub(super) async fn require_import_support(&self) -> Result<(), ChangeError> {
        self.store.require_upgrade(Configs::supports_imports).await
    }

    /// Commits commands in as few log entries as possible, and returns the result of each. Only
    /// publishes may be committed before [`Self::require_import_support`] has succeeded.
    pub(super) async fn commit_all(
        &self,
        commands: Vec<CheckedCommand>,
    ) -> Result<Vec<CommandResult>, ChangeError> {
        let mut entries: Vec<(usize, Vec<Command>)> = Vec::new();
        for command in commands {
            let size = command.size_bytes();
            match entries.last_mut() {
                Some((total, entry)) if *total + size <= ENTRY_BYTES_MAX => {
                    *total += size;
                    entry.push(command.0);
                }
                _ => entries.push((size, vec![command.0])),
            }
        }

        let mut results = Vec::new();
        for (_, entry) in entries {
            results.extend(self.store.0.submit_all_once(entry, CHANGE_TIMEOUT).await?);
        }

        let revision = results.iter().flatten().max().copied();
        if !self.wait_applied(revision.unwrap_or(0)).await {
            return Err(ChangeError::Behind);
        }
        Ok(results)
    }

    /// Like [`Self::apply_change`], with a choice of whether an invalid format is rejected.
    pub(super) async fn apply_with_check(
        &self,
        caller: &Principal,
        command: Command,
        format_check: FormatCheck,
    ) -> Result<u64, ChangeError> {
        let CheckedCommand(command) = self.check_change(caller, command, format_check)?;

        let logged_change = tracing::enabled!(Level::DEBUG)
            .then(|| Some((command.action(), command.concerned_key()?.clone())))
            .flatten();
        let result = self.store.commit(command).await;

        if let Some((change, key)) = logged_change {
            match &result {
                Ok(revision) => {
                    tracing::debug!(config = %key, change, revision, user = caller.name(), "committed a configuration change")
                }
                Err(error) => {
                    tracing::debug!(config = %key, change, %error, user = caller.name(), "a configuration change failed")
                }
            }
        }
        result
    }

    /// Commits a removal. It is not an error if the object does not exist.
    pub(super) async fn apply_removal(
        &self,
        caller: &Principal,
        command: Command,
    ) -> Result<(), ChangeError> {
        match self.apply_change(caller, command).await {
            Ok(_) | Err(ChangeError::Refused(Rejection::NotFound(_))) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Checks the size and the format of the content.
    pub(super) fn validate_content(
        &self,
        publish: &Publish,
        format_check: FormatCheck,
    ) -> Result<(), ChangeError> {
        if publish.content.len() > CONTENT_BYTES_MAX {
            return Err(ChangeError::TooLarge);
        }
        if format_check == FormatCheck::Reject && self.checks_format_of(&publish.about) {
            check_syntax(&publish.about.kind, &publish.content)?;
        }
        Ok(())
    }

    fn checks_format_of(&self, about: &About) -> bool {
        // The format of an encrypted value cannot be checked.
        self.validates_format && about.encrypted_data_key.is_empty()
    }

    /// Returns the reason why an application may fail to load a value that this node accepts.
    pub(super) fn format_warning(
        &self,
        key: &Key,
        about: &About,
        content: &str,
    ) -> Option<FormatError> {
        if !self.checks_format_of(about) || content.len() > CONTENT_BYTES_MAX {
            return None;
        }
        find_warning(&about.kind, &key.data_id, content)
            .or_else(|| self.find_unreplaced_placeholder(key, content))
    }

    /// Warns about a placeholder that stays as it is.
    fn find_unreplaced_placeholder(&self, key: &Key, content: &str) -> Option<FormatError> {
        if !has_placeholder(content) || self.secrets_enabled_in(&key.namespace).is_some() {
            return None;
        }

        Some(FormatError {
            kind: "placeholder".to_owned(),
            line: content.lines().position(has_placeholder)? + 1,
            column: 1,
            why: format!(
                "the namespace {} does not enable secrets",
                key.namespace_id()
            ),
        })
    }

    /// Returns the first stored key that is not less than `key`. It reveals a name but no value, so
    /// a caller must authorise the key before it shows it to a client.
    pub(super) fn first_key_from(&self, key: &Key) -> Option<Key> {
        self.store.0.state().lock().first_key_from(key).cloned()
    }

    /// Returns the releases that all clients have received, newest first. Of the archived ones, only
    /// the release with the revision `with_content` has its content.
    pub(super) async fn history(
        &self,
        key: &Readable<Key>,
        item: &Item,
        with_content: Option<u64>,
    ) -> io::Result<Vec<Release>> {
        let mut releases: Vec<Release> = item.earlier.iter().chain(&item.live).cloned().collect();
        let is_found = with_content.is_some_and(|revision| {
            releases
                .iter()
                .any(|entry| entry.changed_at_revision(revision))
        });
        if item.earlier.len() >= RELEASES_KEPT && !is_found {
            releases.extend(self.archived_releases(key, with_content).await?);
        }

        releases.sort_by_key(|release| Reverse(release.revision));
        // A release may have moved to the archive between the two reads.
        releases.dedup_by_key(|release| release.revision);
        Ok(releases)
    }

    /// Returns a configuration's releases in this node's archive. Only the release with the
    /// revision `with_content` has its content, because all of them might not fit into memory.
    async fn archived_releases(
        &self,
        key: &Readable<Key>,
        with_content: Option<u64>,
    ) -> io::Result<Vec<Release>> {
        let Some(archive) = self.store.0.state().archive().cloned() else {
            return Ok(Vec::new());
        };

        let id = key.to_string();
        let decode_release = move |record: Record| {
            let value = (record.id == id).then_some(record.value)?;
            let mut release: Release = serde_json::from_slice(&value).ok()?;
            if with_content.is_some_and(|revision| release.changed_at_revision(revision)) {
                let value: serde_json::Value = serde_json::from_slice(&value).ok()?;
                release.content = value["content"].as_str()?.into();
            }
            Some(release)
        };

        let scan = move || {
            let mut releases = Vec::new();
            let mut cursor = None;
            loop {
                let page = archive
                    .list(cursor, usize::MAX, &decode_release)
                    .map_err(io::Error::other)?;
                releases.extend(page.entries);
                cursor = page.more;
                if cursor.is_none() || releases.last().is_some_and(|oldest| oldest.number == 1) {
                    return Ok(releases);
                }
            }
        };

        tokio::task::spawn_blocking(scan).await?
    }

    /// Returns a configuration with its history, even if its value was deleted.
    pub fn item(&self, key: &Readable<Key>) -> Option<Arc<Item>> {
        self.store.0.state().lock().item(key).cloned()
    }

    /// Returns the release that applies to a client, with the placeholders of its secrets.
    pub(super) fn stored_release(&self, key: &Readable<Key>, client: &Client) -> Option<Release> {
        let item = self.item(key);
        let release = self.effective_release(key, item.as_deref(), client);
        release.map(Cow::into_owned)
    }

    /// Returns the release that a Nacos client receives.
    pub(super) fn served_release(
        &self,
        caller: &Principal,
        key: &Readable<Key>,
        client: &Client,
    ) -> Option<Result<Release, SecretError>> {
        let stored = Cow::Owned(self.stored_release(key, client)?);
        Some(
            self.replace_secrets(Recipient::Nacos(caller), key, stored)
                .map(Cow::into_owned),
        )
    }

    /// Returns the MD5 of [`Self::stored_release`], or an empty string without one.
    pub fn md5(&self, key: &Readable<Key>, client: &Client) -> String {
        let item = self.item(key);
        let release = self.effective_release(key, item.as_deref(), client);
        release
            .map(|release| release.md5.clone())
            .unwrap_or_default()
    }

    /// Returns the revision of a configuration's last change, or 0 for an unknown configuration.
    pub(super) fn item_revision(&self, key: &Readable<Key>) -> u64 {
        self.item(key).map_or(0, |item| item.revision)
    }

    /// Iterates in key order over the configurations that `caller` may read.
    ///
    /// The Raft thread needs the state lock, so the scan takes it for one chunk at a time. A frozen
    /// clone would instead make the next write copy the whole map under that lock. A configuration
    /// that changes during the scan appears at most once, in its old or its new state.
    pub fn scan(&self, caller: &Principal) -> impl Iterator<Item = (Key, Arc<Item>)> {
        self.scan_after(caller, None)
    }

    /// Like [`Self::scan`], but starts after the key `last`.
    pub fn scan_after(
        &self,
        caller: &Principal,
        mut last: Option<Key>,
    ) -> impl Iterator<Item = (Key, Arc<Item>)> {
        let chunks = std::iter::from_fn(move || {
            let chunk: Vec<_> = {
                let configs = self.store.0.state().lock();
                let items = configs.items_after(last.as_ref()).take(SCAN_CHUNK);
                items
                    .map(|(key, item)| (key.clone(), item.clone()))
                    .collect()
            };
            last = Some(chunk.last()?.0.clone());
            Some(chunk)
        });

        chunks.flatten().filter(|(key, _)| caller.may_read(key))
    }

    /// Like [`Self::scan`], for one namespace.
    pub(super) fn scan_namespace(
        &self,
        caller: &Principal,
        namespace: &str,
    ) -> impl Iterator<Item = (Key, Arc<Item>)> {
        self.scan_after(caller, Some(Key::start_of(namespace, "")))
            .take_while(move |(key, _)| key.namespace == namespace)
    }

    /// Returns the encrypted secrets.
    pub(super) fn secrets(&self) -> Arc<Secrets> {
        self.store.0.state().lock().secrets().clone()
    }

    /// Returns the encrypted secrets, if `namespace` enables them.
    pub(super) fn secrets_enabled_in(&self, namespace: &str) -> Option<Arc<Secrets>> {
        let configs = self.store.0.state().lock();
        let secrets = configs.secrets();
        secrets.enabled.contains(namespace).then(|| secrets.clone())
    }

    pub(super) fn lock_holder(&self, name: &str) -> Option<LockHolder> {
        self.store.0.state().lock().lock_holder(name).cloned()
    }

    /// Locks belong to no namespace, so the caller of this function authorises the change.
    pub(super) async fn change_lock(
        &self,
        name: String,
        change: LockChange,
    ) -> Result<u64, ChangeError> {
        self.store.commit(Command::Lock { name, change }).await
    }

    /// Returns the protected namespaces and the proposals. A caller must authorise a proposal's key
    /// before it shows the proposal to a client.
    pub(crate) fn approvals(&self) -> Arc<Approvals> {
        self.store.0.state().lock().approvals().clone()
    }

    /// Returns the global revision, which increases with every change.
    pub fn revision(&self) -> u64 {
        self.store.0.state().lock().revision()
    }

    /// Waits until this node has applied every committed change. Returns false on timeout.
    pub async fn wait_until_current(&self, timeout: Duration) -> bool {
        self.store.0.read_barrier(timeout).await
    }

    /// Waits up to 3 s until this node has applied `revision`. Returns false on timeout.
    pub async fn wait_applied(&self, revision: u64) -> bool {
        self.store.wait_applied(revision).await
    }

    /// Returns the status of the archive of old releases.
    pub fn archive_status(&self) -> Option<diwan_storage_archive::Status> {
        Some(self.store.0.state().archive()?.status())
    }

    /// Returns the storage of users, for the node's
    /// [`Authenticator`](diwan_core_auth::Authenticator).
    pub fn user_store(&self) -> impl UserStore + use<> {
        self.store.clone()
    }
}
