//! The request with which a member obtains a good copy of an attachment or a snapshot.
//!
//! The response names a reader, from which the member downloads as in a snapshot transfer.

use std::rc::Rc;
use std::time::{Duration, Instant};

use prost::Message;

use super::checksum::{describe_damage, run_in_background, verify_attachment};
use crate::node::{Node, SnapshotReader};
use crate::service::ServiceReply;
use crate::{attachments, snapshot};

/// Frame class of a [`CopyRequest`].
pub(crate) const OPEN_COPY_CLASS: &str = "diwan.OpenCopy";
/// Timeout of a [`CopyRequest`]. The member verifies its copy before it responds.
pub(super) const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Message)]
pub(super) struct CopyRequest {
    #[prost(string, tag = "1")]
    pub(super) group: String,
    /// Name of the wanted attachment. Without it, the request is for a snapshot.
    #[prost(string, optional, tag = "2")]
    pub(super) attachment: Option<String>,
    /// Index after which the requester's log starts. The snapshot must not end before it.
    #[prost(uint64, tag = "3")]
    pub(super) compacted: u64,
    /// Last index of the requester's log.
    #[prost(uint64, tag = "4")]
    pub(super) last: u64,
    /// Random part of the ID of the requester's cluster.
    #[prost(fixed64, optional, tag = "5")]
    pub(super) cluster_id: Option<u64>,
    /// The requester's cluster suffix, which changes with each restore and forced recovery.
    #[prost(string, tag = "6")]
    pub(super) cluster_suffix: String,
}

#[derive(Clone, Copy, Message)]
pub(super) struct CopyResponse {
    /// ID of the reader, or `None` if the member has no good copy.
    #[prost(int64, optional, tag = "1")]
    pub(super) reader: Option<i64>,
    /// Size of the attachment.
    #[prost(uint64, tag = "2")]
    pub(super) bytes: u64,
    /// Whether the snapshot's state refers to log entries before it.
    #[prost(bool, tag = "3")]
    pub(super) needs_entries: bool,
}

impl Node {
    /// Handles a [`CopyRequest`]. The requester receives an error if it should try again.
    pub(crate) fn serve_copy(self: &Rc<Self>, content: &[u8], reply: ServiceReply) {
        let Ok(request) = CopyRequest::decode(content) else {
            return self.count_malformed_message("invalid request for a copy of a file");
        };

        self.on_thread_of(&request.group.clone(), move |node| {
            let node = node.clone();
            tokio::task::spawn_local(async move {
                let response = match (node.group_index_of(&request.group), &request.attachment) {
                    (Some(_), _) if !node.shares_history_with(&request) => {
                        tracing::debug!(
                            request.group,
                            "rejected a request for a copy from another cluster or epoch"
                        );
                        Some(CopyResponse::default())
                    }
                    (None, _) => Some(CopyResponse::default()),
                    (Some(group_index), Some(name)) => {
                        node.open_attachment(group_index, name).await
                    }
                    (Some(group_index), None) => node.open_snapshot(group_index, &request).await,
                };

                if let Some(response) = response {
                    reply.send(response.encode_to_vec().into());
                }
            });
        });
    }

    /// Returns the random part of the ID of a group's cluster.
    pub(super) fn cluster_id_of(&self, group: &str) -> Option<u64> {
        Some(self.status(group)?.cluster_id?.random)
    }

    /// Another cluster or epoch can have a file with the same name and other content.
    fn shares_history_with(&self, request: &CopyRequest) -> bool {
        let own_id = self.cluster_id_of(&request.group);
        request.cluster_suffix == self.cluster_suffix()
            && request.cluster_id.is_none_or(|id| Some(id) == own_id)
    }

    async fn open_attachment(
        self: &Rc<Self>,
        group_index: usize,
        name: &str,
    ) -> Option<CopyResponse> {
        let path = attachments::attachment_path(&self.group_directory(group_index), name);
        if !attachments::is_valid_name(name) || self.shared.damage.get(&path).is_some() {
            return Some(CopyResponse::default());
        }

        match run_in_background(move || verify_attachment(&path, drop)).await {
            Ok(bytes) => Some(CopyResponse {
                reader: Some(self.add_reader(group_index, 0)),
                bytes,
                needs_entries: false,
            }),
            Err(error) => {
                describe_damage(&error)?;
                tokio::task::spawn_local(
                    self.clone().repair_attachment(group_index, name.to_owned()),
                );
                Some(CopyResponse::default())
            }
        }
    }

    async fn open_snapshot(
        self: &Rc<Self>,
        group_index: usize,
        request: &CopyRequest,
    ) -> Option<CopyResponse> {
        let status = self.status(&request.group)?;
        let (index, needs_entries) = self.with_group(group_index, |hosted| {
            let snapshots = &hosted.snapshots;
            let oldest = snapshots
                .indexes()
                .find(|index| *index >= request.compacted);
            let needs_entries = snapshots.keeps_entries && oldest > Some(status.compacted.index);
            if oldest.is_none() || needs_entries {
                // A later request then finds a snapshot that is complete without the log.
                self.request_truncation(group_index, hosted, request.compacted.min(status.applied));
            }

            let usable = oldest.filter(|index| !needs_entries || *index <= request.last);
            usable.map(|index| (index, needs_entries))
        })?;

        let reader = self.add_reader(group_index, index);
        let is_intact = self.clone().verify_snapshot(group_index, index).await;
        is_intact.then_some(CopyResponse {
            reader: Some(reader),
            bytes: 0,
            needs_entries,
        })
    }

    /// Lets other members download a group's attachments and its snapshot at `index`.
    pub(crate) fn add_reader(&self, group_index: usize, index: u64) -> i64 {
        let reader = self.next_reader.replace(self.next_reader.get() + 1);
        let snapshot_reader = SnapshotReader {
            group: group_index,
            path: snapshot::snapshot_path(&self.group_directory(group_index), index),
            index,
            last_used_at: Instant::now(),
        };

        self.snapshot_readers
            .borrow_mut()
            .insert(reader, snapshot_reader);
        reader
    }
}
