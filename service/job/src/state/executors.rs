//! Registry of executors, and the routing of runs to them.

use std::sync::Arc;

use diwan_storage_service_host::Output;
use diwan_wire_hash::fnv1a;
use serde::{Deserialize, Serialize};

use super::{AHEAD_MS, Block, Job, Outcome, Route, Run, RunState, Scheduler};

/// Time without a heartbeat after which an executor expires, in milliseconds. Executors send one
/// every 30 s.
///
/// Source: xuxueli/xxl-job:xxl-job-core/src/main/java/com/xxl/job/core/constant/Const.java
const HEARTBEAT_TIMEOUT_MS: u64 = 90_000;

/// A registered XXL-JOB executor.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Executor {
    /// Application name.
    pub app: String,
    /// URL of the executor.
    pub address: String,
}

/// An unfinished run on an executor that a further run of its job must not disturb.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Overlap {
    /// The run is another shard. The block strategy would skip or kill one of the two.
    OtherShard,
    /// The run has an earlier script or handler. The Java executor kills it when a run with another
    /// one arrives.
    OtherCode,
}

/// Liveness of an executor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Presence {
    /// Time of the last heartbeat, in milliseconds since the Unix epoch.
    pub(super) seen_ms: u64,
    /// Whether the executor has deregistered. It gets no new runs but may still send results.
    pub(super) has_left: bool,
    /// The fingerprint of the application's token with which it has registered, unless it has used
    /// the shared one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<u64>,
}

impl Scheduler {
    /// Returns all executors that receive runs, sorted. The iterator can be used after the state
    /// lock is released.
    pub fn executors(&self) -> impl Iterator<Item = Executor> + use<> {
        let frozen = (self.executors.clone(), self.head.groups.clone());
        std::iter::once(frozen).flat_map(|(executors, groups)| {
            let present = executors.iter().filter(|(executor, presence)| {
                !presence.has_left && groups.addresses(&executor.app).is_empty()
            });
            let mut sorted = Vec::from_iter(present.map(|(executor, _)| executor.clone()));

            for group in groups.iter() {
                let executor = |address: &String| Executor {
                    app: group.app.clone(),
                    address: address.clone(),
                };
                sorted.extend(group.addresses.iter().map(executor));
            }

            sorted.sort();
            sorted
        })
    }

    /// Returns the static addresses of an application, or else its registered ones in sorted order.
    pub fn addresses<'a>(&'a self, app: &'a str) -> impl Iterator<Item = &'a str> {
        let static_addresses = self.head.groups.addresses(app);
        let app = self.head.groups.appname(app);

        let first = Executor {
            app: app.to_owned(),
            address: String::new(),
        };
        let executors = self
            .executors
            .range(first..)
            .take_while(move |(executor, _)| executor.app == app && static_addresses.is_empty());
        let present = executors.filter(|(_, presence)| !presence.has_left);
        let registered = present.map(|(executor, _)| &*executor.address);

        static_addresses
            .iter()
            .map(String::as_str)
            .chain(registered)
    }

    /// Returns the addresses that a trigger has chosen, or else those of the application.
    pub fn candidates(&self, app: &str, chosen: &[String]) -> Vec<String> {
        match chosen {
            [] => self.addresses(app).map(str::to_owned).collect(),
            chosen => chosen.to_vec(),
        }
    }

    /// Returns the harm that sending `run` to an executor could do to the job's other runs there.
    pub fn find_overlap(&self, run: &Run, address: &str) -> Option<Overlap> {
        fn code_identity(run: &Run) -> Option<(&str, u64)> {
            let spec = run.spec.as_ref()?;
            Some(
                spec.script
                    .as_ref()
                    .map_or((&spec.handler, 0), |script| (&script.kind, run.changed_ms)),
            )
        }

        let count = self
            .jobs
            .get(run.job)
            .map(|job| job.open)
            .filter(|open| *open > 1)?;
        let open = self
            .runs_of(run.job, 0)
            .rev()
            .filter(|other| other.state.is_open());
        let others = open
            .take(count as usize)
            .filter(|other| other.executor.as_deref() == Some(address));

        let overlaps = others.filter_map(|other| {
            if other.id < run.id
                && other.send_at_ms <= run.send_at_ms
                && code_identity(other) != code_identity(run)
            {
                Some(Overlap::OtherCode)
            } else {
                (other.shards == run.shards && other.shard != run.shard)
                    .then_some(Overlap::OtherShard)
            }
        });
        overlaps.max()
    }

    /// Returns the run of the same job that an executor is busy with, after it rejected `rejected`.
    pub fn blocking_run(&self, rejected: &Run, address: &str) -> Option<u64> {
        let is_on = |run: &&Arc<Run>| {
            run.id != rejected.id && run.state.is_open() && run.executor.as_deref() == Some(address)
        };
        self.runs_of(rejected.job, 0).find(is_on).map(|run| run.id)
    }

    /// Returns a run that the executor of `run` certainly received after it, preferring one that
    /// has succeeded.
    ///
    /// `run` was accepted at `accepted_ms`, and no run is decided more than [`AHEAD_MS`] before it
    /// is due. Any run due after the sum of both was therefore sent later. Returns `None` if the
    /// job's runs do not wait for each other.
    pub fn find_later_run(&self, run: u64, accepted_ms: u64) -> Option<Arc<Run>> {
        let run = self.runs.get(&run)?;
        if run.spec.as_ref()?.block == Block::CoverEarly {
            return None;
        }

        let due_after_ms = accepted_ms.saturating_add(AHEAD_MS);
        let mut first_running = None;
        for candidate in self.runs_of(run.job, run.id) {
            if candidate.due_ms > due_after_ms && candidate.executor == run.executor {
                match candidate.state {
                    RunState::Succeeded => return Some(candidate.clone()),
                    RunState::Running => first_running = first_running.or(Some(candidate)),
                    _ => {}
                }
            }
        }
        first_running.cloned()
    }

    /// Applies an executor's heartbeat. See [`Presence::token`].
    pub(super) fn register_executor(&mut self, executor: Executor, token: Option<u64>) {
        let presence = Presence {
            seen_ms: self.head.now_ms,
            has_left: false,
            token,
        };
        Arc::make_mut(&mut self.executors).insert(executor, presence);
    }

    pub(super) fn deregister_executor(&mut self, executor: &Executor) {
        if let Some(presence) = Arc::make_mut(&mut self.executors).get_mut(executor) {
            presence.has_left = true;
        }
    }

    /// Returns the time at which an executor expires. After a leader change it gets a full timeout
    /// to send a heartbeat.
    pub(super) fn expiry_ms(&self, presence: &Presence) -> u64 {
        presence.seen_ms.max(self.head.leads_since_ms) + HEARTBEAT_TIMEOUT_MS
    }

    pub(super) fn expire_silent_executors(&mut self, output: &mut Output<Self>) {
        let now_ms = self.head.now_ms;
        let expired = self
            .executors
            .iter()
            .filter(|(_, presence)| self.expiry_ms(presence) <= now_ms);
        let expired: Vec<Executor> = expired.map(|(executor, _)| executor.clone()).collect();

        for executor in expired {
            Arc::make_mut(&mut self.executors).remove(&executor);
            let address = Some(&executor.address);
            // Any application can register an address, which must not affect the runs of one that
            // has its own token.
            let is_protected = |run: &Run| {
                let appname = self.head.groups.appname(self.app_of(run));
                appname != executor.app && self.head.tokens.get(appname).is_some()
            };
            let runs_on_executor = |run: &Run| {
                run.state == RunState::Running
                    && run.executor.as_ref() == address
                    && !is_protected(run)
            };
            let lost = self.runs.values().filter(|run| runs_on_executor(run));
            let lost: Vec<u64> = lost.map(|run| run.id).collect();

            for run in lost {
                let outcome = Outcome {
                    code: 500,
                    message: format!(
                        "executor {} expired without reporting a result",
                        executor.address
                    ),
                };
                let _ = self.end_run(run, RunState::Unknown, outcome, output);
            }
        }
    }
}

/// Returns an FNV-1a hash with a final mixing step. It must be identical on all nodes and in all
/// releases.
pub(super) fn stable_hash(parts: &[&[u8]]) -> u64 {
    let hash = fnv1a(parts.iter().flat_map(|part| part.iter().copied()));
    let hash = (hash ^ (hash >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^ (hash >> 33)
}

impl Job {
    /// Returns the index in `addresses` of the executor to try first, according to the job's route.
    pub(super) fn choose_executor(&mut self, addresses: &[String], run: u64, shard: u32) -> usize {
        let count = addresses.len().max(1);
        let usage_by_address = &self.rare_state().usage;
        let usage = |address: &String| usage_by_address.get(address).copied().unwrap_or_default();
        let index_of_min = |key: &dyn Fn(&String) -> u64| {
            let indexed = addresses.iter().enumerate();
            indexed
                .min_by_key(|(_, address)| key(address))
                .map_or(0, |(index, _)| index)
        };

        let route = self.template.route;
        let index = match route {
            // The dispatcher probes the executors in order for `Failover` and `Busyover`.
            Route::First | Route::Failover | Route::Busyover => 0,
            Route::Last => count - 1,
            Route::Round => usize::try_from(self.runs).unwrap_or_default() % count,
            Route::ShardingBroadcast => shard as usize,
            // All replicas must choose the same executor, so the run's ID takes the place of a
            // random number.
            Route::Random => {
                usize::try_from(stable_hash(&[&run.to_le_bytes()]) >> 33).unwrap_or_default()
                    % count
            }
            // Rendezvous hashing: choose the executor with the highest hash, so that few jobs move
            // when executors join or leave.
            Route::ConsistentHash => {
                index_of_min(&|address| !stable_hash(&[address.as_bytes(), &self.id.to_le_bytes()]))
            }
            Route::LeastFrequentlyUsed => index_of_min(&|address| usage(address).runs),
            Route::LeastRecentlyUsed => index_of_min(&|address| usage(address).last),
        };

        // Only these two routes need usage statistics. Those of removed executors are dropped.
        let is_counted = matches!(route, Route::LeastFrequentlyUsed | Route::LeastRecentlyUsed);
        if is_counted && let Some(address) = addresses.get(index) {
            self.update_rare_state(|rare| {
                rare.usage.retain(|address, _| addresses.contains(address));
                let usage = rare.usage.entry(address.clone()).or_default();
                usage.runs += 1;
                usage.last = run;
            });
        }
        index
    }
}
