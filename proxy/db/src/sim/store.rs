//! Simulated storage for decision logs: a shared store, or a local disk per proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_sim_cluster::engine::LogStoreModel;
use diwan_storage_external_protocol::{Failure, Reply, Request};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::simulation::Simulation;
use crate::xa::{
    LogFuture, LogStore, LogWriter, OpenedLog, TransactionId, WriterRequest as DiskRequest,
};

/// A shared store such as etcd. Requests to it may be executed, lost or delayed.
#[derive(Default)]
pub(super) struct SimStore {
    logs: BTreeMap<String, LogStoreModel>,
    pub(super) down_until: Option<Instant>,
}

impl SimStore {
    fn is_down(&self) -> bool {
        self.down_until.is_some_and(|until| Instant::now() < until)
    }

    fn execute(&mut self, log: &str, request: Request) -> Result<Reply, Failure> {
        self.logs
            .entry(log.to_owned())
            .or_default()
            .execute(request)
    }
}

/// A proxy's unreliable connection to the shared store.
pub(super) struct StoreConnection {
    pub(super) simulation: Arc<Simulation>,
    pub(super) proxy: usize,
}

fn request_lost() -> Failure {
    Failure::Unknown("lost".into())
}

impl LogStore for StoreConnection {
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()> {
        Box::pin(async move {
            self.simulation.simulate_latency(self.proxy).await;
            let mut store = self.simulation.store();
            if store.is_down() {
                return Err(request_lost());
            }
            store.logs.entry(log.to_owned()).or_default();
            Ok(())
        })
    }

    fn exists<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(async move {
            self.simulation.simulate_latency(self.proxy).await;
            let store = self.simulation.store();
            if store.is_down() {
                Err(request_lost())
            } else {
                Ok(store.logs.contains_key(log))
            }
        })
    }

    /// Executes a request with simulated faults: the request may be lost or delayed, and the
    /// response may be lost.
    fn call<'a>(&'a self, log: &'a str, request: Request) -> LogFuture<'a, Reply> {
        Box::pin(async move {
            let simulation = &self.simulation;
            simulation.simulate_latency(self.proxy).await;
            if simulation.store().is_down()
                || simulation.is_partitioned(self.proxy)
                || simulation.drops_message()
            {
                return Err(request_lost());
            }

            if simulation.drops_message() {
                // Report a failure, but execute the request later anyway.
                let simulation = simulation.clone();
                let log = log.to_owned();
                let delay_ms = simulation.random_between(10, 8_000);
                tokio::spawn(async move {
                    sleep(Duration::from_millis(delay_ms)).await;
                    let _ = simulation.store().execute(&log, request);
                });
                return Err(request_lost());
            }

            // The seeded bug acknowledges some decisions without storing them.
            let is_append = matches!(request, Request::Append { .. });
            let reply = if simulation.loses_decisions
                && is_append
                && simulation.random_between(0, 3) == 0
            {
                Ok(Reply::Done)
            } else {
                simulation.store().execute(log, request)
            };
            simulation.simulate_latency(self.proxy).await;
            if simulation.drops_message() {
                Err(request_lost())
            } else {
                reply
            }
        })
    }
}

/// The local disk of a proxy that does not share its log.
#[derive(Clone, Default)]
pub(super) struct Disk {
    epoch: u64,
    decisions: BTreeMap<TransactionId, Bytes>,
}

/// Opens the decision log on a proxy's simulated disk.
pub(super) fn open_disk_log(simulation: &Arc<Simulation>, proxy: usize) -> OpenedLog {
    let disk = {
        let mut disks = simulation.disks();
        disks[proxy].epoch += 1;
        disks[proxy].clone()
    };

    let (requests, mut received) = mpsc::unbounded_channel();
    let simulation = simulation.clone();
    let task = tokio::spawn(async move {
        while let Some(request) = received.recv().await {
            match request {
                DiskRequest::Decide(id, data, reply) => {
                    sleep(simulation.delay()).await;
                    if !simulation.loses_decisions {
                        simulation.disks()[proxy].decisions.insert(id, data);
                    }
                    sleep(simulation.delay()).await;
                    let _ = reply.send(Ok(()));
                }
                DiskRequest::Forget(id) => drop(simulation.disks()[proxy].decisions.remove(&id)),
                DiskRequest::Reserve(..) | DiskRequest::Leave(_) => {}
            }
        }
    });

    OpenedLog {
        name: proxy as u64 + 1,
        epoch: disk.epoch,
        complete_since: 0,
        decisions: disk.decisions,
        number: None,
        writer: LogWriter::Task(requests, task),
        failure: watch::Sender::new(None),
    }
}
