//! Implements the roles' view of logs and peers on the replication runtime.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_service_role::{Cluster, Epoch, Handler, RetainedEntries, Task};
use diwan_storage_log::{LogTime, ProposalError};
use diwan_storage_raft::PeerId;
use diwan_storage_runtime::{EntryReader, NodeHandle, ProposeError, ServiceError};
use diwan_storage_service_host::{
    AttemptError, Barrier, CallError, Caller, OnAccepted, OnOutcome, PendingCall, Proposal,
    Proposer,
};

use crate::roles::all_logs;

pub(crate) struct NodeCluster(pub(crate) NodeHandle);

impl Cluster for NodeCluster {
    fn members(&self, log: &'static str) -> Task<'_, Vec<String>> {
        Box::pin(async move {
            self.0
                .of(log)
                .query(move |node| node.members(log))
                .await
                .unwrap_or_default()
        })
    }

    fn voters(&self, log: &'static str) -> Task<'_, Vec<String>> {
        Box::pin(async move {
            let host = self.0.of(log);
            let voters = host.query(move |node| node.voters(log)).await;
            voters.unwrap_or_default()
        })
    }

    fn all_members(&self) -> Task<'_, Vec<String>> {
        Box::pin(async {
            let members = self.0.query_each(|node| {
                let logs = all_logs().map(str::to_owned).chain(node.groups());
                Vec::from_iter(logs.flat_map(|log| node.members(&log)))
            });
            Vec::from_iter(BTreeSet::from_iter(
                members.await.unwrap_or_default().concat(),
            ))
        })
    }

    fn proposer(&self, group: &'static str) -> Arc<dyn Proposer> {
        Arc::new(GroupLog {
            node: self.0.of(group),
            group,
        })
    }

    fn barrier(&self, group: &'static str) -> Arc<dyn Barrier> {
        Arc::new(GroupLog {
            node: self.0.of(group),
            group,
        })
    }

    fn caller(&self, class: &'static str, timeout: Duration) -> Arc<dyn Caller> {
        Arc::new(NodeCaller {
            node: self.0.clone(),
            class,
            timeout,
        })
    }

    fn serve(&self, class: &'static str, handler: Handler) {
        self.0.serve(
            class,
            Arc::new(move |content, reply| {
                handler(content, Box::new(|response| reply.send(response)))
            }),
        );
    }

    fn has_stored(&self, log: &str) -> bool {
        self.0.has_stored(log)
    }

    fn entries(&self, log: &'static str) -> Task<'_, Option<Arc<dyn RetainedEntries>>> {
        Box::pin(async move {
            let node = self.0.of(log);
            let entries = self.0.entries(log).await?;
            Some(Arc::new(LogEntries { node, log, entries }) as _)
        })
    }

    fn fail(&self, reason: String) {
        self.0.run(move |node| node.fail(reason));
    }
}

struct LogEntries {
    node: NodeHandle,
    log: &'static str,
    entries: EntryReader,
}

impl RetainedEntries for LogEntries {
    fn read(&self, index: u64) -> io::Result<Option<(LogTime, Bytes)>> {
        self.entries.read(index)
    }

    fn yielding_part_bytes(&self) -> Option<u64> {
        self.entries.yielding_part_bytes()
    }

    fn are_other_logs_active(&self) -> bool {
        self.entries.are_other_logs_active()
    }

    fn shorten(&self) {
        let log = self.log;
        self.node.run(move |node| node.snapshot(log));
    }

    fn truncation_points(&self) -> Task<'static, Vec<u64>> {
        let node = self.node.clone();
        let log = self.log;
        Box::pin(async move {
            node.query(move |node| node.truncation_points(log))
                .await
                .unwrap_or_default()
        })
    }

    fn durable_index(&self) -> Task<'static, u64> {
        let node = self.node.clone();
        let log = self.log;
        Box::pin(async move {
            let status = node.query(move |node| node.status(log)).await;
            status.flatten().map_or(0, |status| status.stable)
        })
    }

    fn disk_bytes(&self, range: Range<u64>) -> u64 {
        self.entries.disk_bytes(range)
    }

    fn attachments(&self) -> &Path {
        self.entries.attachments()
    }

    fn repair_attachment(&self, name: String) -> Task<'_, bool> {
        Box::pin(self.node.repair_attachment(self.log, name))
    }

    fn download_attachment(&self, name: String) -> Task<'_, bool> {
        Box::pin(self.node.download_attachment(self.log, name))
    }

    fn truncation_target(&self) -> Task<'_, Option<u64>> {
        let log = self.log;
        Box::pin(async move {
            self.node
                .query(move |node| node.truncation_target(log))
                .await?
        })
    }

    fn is_being_copied(&self) -> Task<'static, bool> {
        let node = self.node.clone();
        let log = self.log;
        Box::pin(
            async move { node.query(move |node| node.is_being_copied(log)).await != Some(false) },
        )
    }

    fn is_damaged(&self, path: &Path) -> bool {
        self.node.damage_list().get(path).is_some()
    }

    fn epoch(&self) -> Task<'_, Option<Epoch>> {
        Box::pin(async { Some(Epoch::from_suffix(&self.node.cluster_suffix().await?)) })
    }
}

struct NodeCaller {
    node: NodeHandle,
    class: &'static str,
    timeout: Duration,
}

impl Caller for NodeCaller {
    fn request(&self, to: &str, request: Bytes) -> PendingCall {
        let node = self.node.clone();
        let class = self.class;
        let timeout = self.timeout;
        let to = to.parse::<PeerId>();
        Box::pin(async move {
            let to = to.map_err(|error| CallError::NotSent(error.to_string()))?;
            let response = node.call(to, class, request, timeout).await;
            response.map_err(|error| match error {
                ServiceError::NotSent(reason) | ServiceError::Unsendable(reason) => {
                    CallError::NotSent(reason)
                }
                ServiceError::NoAnswer(reason) => CallError::NoResponse(reason),
            })
        })
    }
}

/// The log of one group, which is either a Raft group or an external log.
struct GroupLog {
    node: NodeHandle,
    group: &'static str,
}

impl Proposer for GroupLog {
    fn propose(&self, entry: Bytes, on_accepted: Option<OnAccepted>) -> Proposal {
        let node = self.node.clone();
        let group = self.group;
        Box::pin(async move {
            match node.try_propose(group, entry, on_accepted).await {
                Ok(committed) => Ok(committed.answer),
                Err(error @ ProposeError::NoLeader) => {
                    Err(AttemptError::Unavailable(error.to_string()))
                }
                Err(ProposeError::Refused(reason)) => Err(AttemptError::Rejected(reason)),
                Err(ProposeError::Unknown(reason)) => Err(AttemptError::Unknown(reason)),
            }
        })
    }

    fn propose_locally(&self, entry: Bytes, on_outcome: OnOutcome) {
        let group = self.group;
        self.node.run(move |node| {
            node.propose(group, entry, move |result| {
                on_outcome(
                    result
                        .map(|committed| committed.answer)
                        .map_err(attempt_error),
                );
            });
        });
    }
}

fn attempt_error(error: ProposalError) -> AttemptError {
    let reason = error.to_string();
    match error {
        ProposalError::NotLeader { .. } | ProposalError::Busy => AttemptError::Unavailable(reason),
        _ if error.is_unknown() => AttemptError::Unknown(reason),
        _ => AttemptError::Rejected(reason),
    }
}

impl Barrier for GroupLog {
    fn confirm(&self, done: Box<dyn FnOnce(bool) + Send>) {
        let group = self.group;
        self.node
            .run(move |node| node.read(group, move |result| done(result.is_ok())));
    }
}
