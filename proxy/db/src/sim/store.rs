//! Simulated storage for decision logs: a shared store, or a local disk per proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use diwan_external_protocol::{Failure, Reply, Request};
use diwan_sim::engine::Model;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep};

use super::simulation::Simulation;
use crate::xa::{LogFuture, LogStore, Opened, Request as DiskRequest, TransactionId, Writer};

/// A shared store such as etcd. Requests to it may be executed, lost or delayed.
#[derive(Default)]
pub(super) struct Store {
    logs: BTreeMap<String, Model>,
    pub(super) away_until: Option<Instant>,
}

impl Store {
    fn is_away(&self) -> bool {
        self.away_until.is_some_and(|until| Instant::now() < until)
    }

    fn carry_out(&mut self, log: &str, request: Request) -> Result<Reply, Failure> {
        self.logs
            .entry(log.to_owned())
            .or_default()
            .carry_out(request)
    }
}

/// A proxy's unreliable connection to the shared store.
pub(super) struct Way {
    pub(super) world: Arc<Simulation>,
    pub(super) proxy: usize,
}

fn lost() -> Failure {
    Failure::Unknown("lost".into())
}

impl LogStore for Way {
    fn open<'a>(&'a self, log: &'a str) -> LogFuture<'a, ()> {
        Box::pin(async move {
            self.world.travel(self.proxy).await;
            let mut place = self.world.place();
            if place.is_away() {
                return Err(lost());
            }
            place.logs.entry(log.to_owned()).or_default();
            Ok(())
        })
    }

    fn has<'a>(&'a self, log: &'a str) -> LogFuture<'a, bool> {
        Box::pin(async move {
            self.world.travel(self.proxy).await;
            let place = self.world.place();
            if place.is_away() {
                Err(lost())
            } else {
                Ok(place.logs.contains_key(log))
            }
        })
    }

    fn call<'a>(&'a self, log: &'a str, request: Request) -> LogFuture<'a, Reply> {
        Box::pin(async move {
            let world = &self.world;
            world.travel(self.proxy).await;
            if world.place().is_away() || world.is_cut(self.proxy) || world.loses() {
                return Err(lost());
            }
            if world.loses() {
                // Report a failure, but execute the request later anyway.
                let (world, log) = (world.clone(), log.to_owned());
                let late = world.between(10, 8_000);
                tokio::spawn(async move {
                    sleep(Duration::from_millis(late)).await;
                    let _ = world.place().carry_out(&log, request);
                });
                return Err(lost());
            }
            let is_append = matches!(request, Request::Append { .. });
            let reply = if world.forgets && is_append && world.between(0, 3) == 0 {
                Ok(Reply::Done)
            } else {
                world.place().carry_out(log, request)
            };
            world.travel(self.proxy).await;
            if world.loses() { Err(lost()) } else { reply }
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
pub(super) fn open(world: &Arc<Simulation>, proxy: usize) -> Opened {
    let disk = {
        let mut disks = world.disks();
        disks[proxy].epoch += 1;
        disks[proxy].clone()
    };
    let (requests, mut received) = mpsc::unbounded_channel();
    let world = world.clone();
    let task = tokio::spawn(async move {
        while let Some(request) = received.recv().await {
            match request {
                DiskRequest::Decide(id, data, reply) => {
                    sleep(world.delay()).await;
                    if !world.forgets {
                        world.disks()[proxy].decisions.insert(id, data);
                    }
                    sleep(world.delay()).await;
                    let _ = reply.send(Ok(()));
                }
                DiskRequest::Forget(id) => drop(world.disks()[proxy].decisions.remove(&id)),
                DiskRequest::Reserve(..) | DiskRequest::Leave(_) => {}
            }
        }
    });
    Opened {
        name: proxy as u64 + 1,
        epoch: disk.epoch,
        whole_since: 0,
        decisions: disk.decisions,
        number: None,
        writer: Writer::Task(requests, task),
        failure: watch::Sender::new(None),
    }
}
