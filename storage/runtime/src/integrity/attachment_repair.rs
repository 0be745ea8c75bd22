//! Replaces a corrupt or missing attachment with the copy of another member.

use std::collections::{BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use diwan_core_directories::create_durably;
use diwan_storage_raft::PeerId;
use prost::Message as _;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;

use super::checksum::{describe_damage, run_in_background, verify_attachment};
use super::damage::{Damage, DamageKind};
use super::protocol::{CopyRequest, CopyResponse, OPEN_COPY_CLASS, OPEN_TIMEOUT};
use crate::address_filter::MEMBERS_CLASS;
use crate::attachments::{self, AttachmentTransfer};
use crate::error::FetchError;
use crate::group::HostedGroup;
use crate::handle::NodeHandle;
use crate::node::Node;
use crate::peers::node_of;

/// Minimum time between two attempts to repair a file, which clients may read continuously.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Directory for a download in a group's directory. The next start deletes it.
const TEMPORARY_DIRECTORY: &str = "repair.tmp";

/// The time of the last failed repair of each file. The lock allows one repair at a time.
pub(crate) type FailedRepairs = Mutex<HashMap<PathBuf, Instant>>;

/// Result of requesting a file from several members.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DownloadOutcome {
    Complete,
    /// Every member has responded that it has no good copy.
    NoCopy,
    /// A member that may have a good copy has not supplied it.
    Failed,
}

impl HostedGroup {
    /// Returns the names of the attachments that the state needs now.
    pub(crate) fn required_files(&self) -> Vec<String> {
        if !self.snapshots.keeps_entries {
            return Vec::new();
        }

        let first_entry = self.group.raft().status().compacted.index + 1;
        self.machine.required_files(first_entry)
    }
}

impl Node {
    pub(crate) fn group_directory(&self, group_index: usize) -> PathBuf {
        self.with_group(group_index, |hosted| hosted.snapshots.directory.clone())
    }

    /// Verifies an attachment that the state needs, and downloads it if it is damaged. Returns
    /// whether the file is needed and intact afterwards.
    pub(crate) async fn repair_attachment(
        self: Rc<Self>,
        group_index: usize,
        name: String,
    ) -> bool {
        let path = attachments::attachment_path(&self.group_directory(group_index), &name);
        let mut failures = self.failed_repairs.lock().await;
        failures.retain(|_, failed_at| failed_at.elapsed() < RETRY_INTERVAL);
        if failures.contains_key(&path) {
            return false;
        }

        let is_intact = self.verify_or_download(group_index, &name, &path).await;
        if !is_intact {
            failures.insert(path, Instant::now());
        }
        is_intact
    }

    async fn verify_or_download(
        self: &Rc<Self>,
        group_index: usize,
        name: &str,
        path: &Path,
    ) -> bool {
        let damage = &self.shared.damage;
        let group = self.with_group(group_index, |hosted| hosted.name.clone());

        // A state that lags refers to files that later entries have deleted.
        let is_current = self.catch_up(&group).await;
        let verified_path = path.to_owned();
        let verified = run_in_background(move || verify_attachment(&verified_path, drop)).await;

        let required = self.with_group(group_index, |hosted| hosted.required_files());
        let is_required = required.iter().any(|file| file == name);
        let Some(error) = verified.err().filter(|_| is_required) else {
            damage.dismiss(path);
            return is_required;
        };
        let Some(problem) = describe_damage(&error) else {
            return false;
        };

        if is_current || error.kind() != std::io::ErrorKind::NotFound {
            damage.report(&Damage {
                owner: group,
                file: path.to_owned(),
                kind: DamageKind::Attachment,
                problem,
            });
        }
        self.replace_attachment(group_index, name).await
    }

    /// Waits until this node has applied all committed entries. Returns false without a leader.
    async fn catch_up(self: &Rc<Self>, group: &str) -> bool {
        let (sender, receiver) = oneshot::channel();
        self.read(group, move |result| {
            let _ = sender.send(result.is_ok());
        });

        let confirmed = tokio::time::timeout(RETRY_INTERVAL, receiver).await;
        matches!(confirmed, Ok(Ok(true)))
    }

    /// Downloads an attachment from any member. The caller holds the lock of [`FailedRepairs`].
    async fn replace_attachment(self: &Rc<Self>, group_index: usize, name: &str) -> bool {
        let directory = self.group_directory(group_index);
        let temporary = directory.join(TEMPORARY_DIRECTORY);
        let download = self
            .download_from_any(group_index, name, self.group_members(), &temporary)
            .await;

        self.with_group(group_index, |hosted| hosted.snapshots.fetched_bytes = 0);
        // The directory exists only if a member has offered the file.
        let _ = self
            .run_file_io(move || fs::remove_dir_all(temporary))
            .await;

        if download == DownloadOutcome::Complete {
            self.shared
                .damage
                .mark_repaired(&attachments::attachment_path(&directory, name));
        }
        download == DownloadOutcome::Complete
    }

    /// Downloads an attachment that the sender of a snapshot has failed to supply.
    pub(crate) async fn download_from_other_members(
        self: &Rc<Self>,
        transfer: &AttachmentTransfer<'_>,
        name: &str,
    ) -> Result<DownloadOutcome, FetchError> {
        // A new member has no configuration yet, and that of the snapshot may be outdated.
        let names = self
            .call(transfer.from, MEMBERS_CLASS, &[], OPEN_TIMEOUT)
            .await?;
        let members = String::from_utf8_lossy(&names)
            .lines()
            .filter_map(|member| member.parse().ok())
            .chain([node_of(transfer.from)])
            .collect();

        Ok(self
            .download_from_any(transfer.group_index, name, members, &transfer.temporary)
            .await)
    }

    /// Asks the other members for an attachment, and downloads it from the first one that has a
    /// good copy. The outcome is `NoCopy` only if every member has responded that it has none.
    async fn download_from_any(
        self: &Rc<Self>,
        group_index: usize,
        name: &str,
        mut members: BTreeSet<PeerId>,
        temporary: &Path,
    ) -> DownloadOutcome {
        let group = self.with_group(group_index, |hosted| hosted.name.clone());
        let request = CopyRequest {
            cluster_id: self.cluster_id_of(&group),
            cluster_suffix: self.cluster_suffix(),
            group,
            attachment: Some(name.to_owned()),
            ..CopyRequest::default()
        };

        // The requests are concurrent, so that an unresponsive member does not delay the repair.
        members.remove(&node_of(&self.id));
        let mut responses = JoinSet::new();
        for member in members {
            let response = self.call(
                &member,
                OPEN_COPY_CLASS,
                &request.encode_to_vec(),
                OPEN_TIMEOUT,
            );
            responses.spawn_local(async move {
                Some((member, CopyResponse::decode(response.await.ok()?).ok()?))
            });
        }

        let mut outcome = DownloadOutcome::NoCopy;
        while let Some(response) = responses.join_next().await {
            let Ok(Some((member, response))) = response else {
                outcome = DownloadOutcome::Failed;
                continue;
            };
            // A member that responds without a reader has no copy.
            let Some(reader) = response.reader else {
                continue;
            };

            let transfer = AttachmentTransfer {
                group_index,
                from: &member,
                reader,
                directory: self.group_directory(group_index),
                temporary: temporary.to_owned(),
            };
            let download = async {
                let temporary = temporary.to_owned();
                self.run_file_io(move || create_durably(&temporary))
                    .await??;
                self.download_attachment_file(&transfer, name, response.bytes, 0)
                    .await
            };

            match download.await {
                Ok(()) => return DownloadOutcome::Complete,
                Err(error) => {
                    tracing::warn!(%member, name, %error, "cannot download a file from a member");
                    outcome = DownloadOutcome::Failed;
                }
            }
        }
        outcome
    }
}

impl NodeHandle {
    /// Starts a task on the thread of a group. The task continues if the receiver is dropped.
    pub(crate) fn spawn_on_group_thread<F: Future<Output: Send> + 'static>(
        &self,
        group: &str,
        task: impl FnOnce(Rc<Node>, usize) -> F + Send + 'static,
    ) -> oneshot::Receiver<F::Output> {
        let (sender, receiver) = oneshot::channel();
        let name = group.to_owned();
        self.of(group).run(move |node| {
            if let Some(group_index) = node.group_index_of(&name) {
                let task = task(node.clone(), group_index);
                tokio::task::spawn_local(async { drop(sender.send(task.await)) });
            }
        });
        receiver
    }

    /// Verifies a [required file](diwan_storage_log::StateMachine::required_files), and downloads
    /// it from another member if it is damaged. Returns whether it is required and intact
    /// afterwards.
    pub async fn repair_attachment(&self, group: &str, name: String) -> bool {
        let repair = self.spawn_on_group_thread(group, |node, group_index| {
            node.repair_attachment(group_index, name)
        });
        repair.await.unwrap_or(false)
    }

    /// Downloads an attachment that this node cannot create from its own log. Returns whether a
    /// member has supplied it.
    pub async fn download_attachment(&self, group: &str, name: String) -> bool {
        let download = self.spawn_on_group_thread(group, |node, group_index| async move {
            let _exclusive = node.failed_repairs.lock().await;
            node.replace_attachment(group_index, &name).await
        });
        download.await.unwrap_or(false)
    }
}
