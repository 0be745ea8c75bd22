//! Implements the roles' view of logs and peers on the replication runtime.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_log::{LogTime, ProposalError};
use diwan_raft::PeerId;
use diwan_role::{Cluster, Handler, RetainedEntries, Task};
use diwan_runtime::{Entries, NodeHandle, ProposeError};
use diwan_service_host::{Barrier, Proposer, SubmitError};
use tokio::sync::oneshot;

use crate::roles::all_logs;

pub(crate) struct NodeCluster(pub(crate) NodeHandle);

impl Cluster for NodeCluster {
    fn members(&self, log: &'static str) -> Task<'_, Vec<String>> {
        Box::pin(async move {
            self.0
                .ask(move |node| node.members(log))
                .await
                .unwrap_or_default()
        })
    }

    fn all_members(&self) -> Task<'_, Vec<String>> {
        Box::pin(async {
            let members = self.0.ask(|node| {
                let groups = node.metrics().groups.into_iter().map(|group| group.name);
                let logs = all_logs().map(str::to_owned).chain(groups);
                logs.flat_map(|log| node.members(&log))
                    .collect::<BTreeSet<String>>()
            });
            Vec::from_iter(members.await.unwrap_or_default())
        })
    }

    fn proposer(&self, log: &'static str) -> Proposer {
        proposer(self.0.clone(), log)
    }

    fn barrier(&self, log: &'static str) -> Barrier {
        barrier(self.0.clone(), log)
    }

    fn propose_here(
        &self,
        log: &'static str,
        entry: Bytes,
        done: Box<dyn FnOnce(Result<Bytes, SubmitError>) + Send>,
    ) {
        self.0.run(move |node| {
            node.propose(log, entry, move |result| {
                done(match result {
                    Ok(committed) => Ok(committed.answer),
                    Err(error @ ProposalError::Unknown) => {
                        Err(SubmitError::Unknown(error.to_string()))
                    }
                    Err(error) => Err(SubmitError::NotDone(error.to_string())),
                });
            });
        });
    }

    fn read_here(&self, log: &'static str, done: Box<dyn FnOnce(bool) + Send>) {
        self.0
            .run(move |node| node.read(log, move |result| done(result.is_ok())));
    }

    fn caller(&self, class: &'static str, timeout: Duration) -> diwan_registry::api::Caller {
        caller(self.0.clone(), class, timeout)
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
            let (node, entries) = (self.0.clone(), self.0.entries(log).await?);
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
    entries: Entries,
}

impl RetainedEntries for LogEntries {
    fn read(&self, index: u64) -> io::Result<Option<(LogTime, Bytes)>> {
        self.entries.read(index)
    }

    fn shorten(&self) {
        let log = self.log;
        self.node.run(move |node| node.snapshot(log));
    }

    fn truncation_points(&self) -> Task<'static, Vec<u64>> {
        let (node, log) = (self.node.clone(), self.log);
        Box::pin(async move {
            node.ask(move |node| node.truncation_points(log))
                .await
                .unwrap_or_default()
        })
    }

    fn disk_bytes(&self, range: Range<u64>) -> u64 {
        self.entries.disk_bytes(range)
    }
}

/// The way to the other nodes for what is said under a class.
fn caller(node: NodeHandle, class: &'static str, timeout: Duration) -> diwan_registry::api::Caller {
    Arc::new(move |to: &str, content: Bytes| {
        let (node, to) = (node.clone(), to.parse::<PeerId>());
        Box::pin(async move {
            let to = to.map_err(|error| error.to_string())?;
            let answer = node.call(to, class, content, timeout).await;
            answer.map_err(|error| error.to_string())
        })
    })
}

/// The way into a group's log.
fn proposer(node: NodeHandle, group: &'static str) -> Proposer {
    Arc::new(move |entry, taken| {
        let node = node.clone();
        Box::pin(async move {
            let committed = node.propose_telling(group, entry, taken).await;
            let committed = committed.map_err(|error| match error {
                ProposeError::Unknown(why) => SubmitError::Unknown(why),
                error => SubmitError::NotDone(error.to_string()),
            });
            Ok(committed?.answer)
        })
    })
}

/// What is waited for before a group's state is read.
fn barrier(node: NodeHandle, group: &'static str) -> Barrier {
    Arc::new(move || {
        let (tell, told) = oneshot::channel();
        node.run(move |node| {
            node.read(group, move |result| {
                let _ = tell.send(result.is_ok());
            });
        });
        Box::pin(async { told.await.unwrap_or(false) })
    })
}
