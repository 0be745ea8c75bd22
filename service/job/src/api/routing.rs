//! Applies lanes and drains to executors, and reports the executors as parts of instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use diwan_core_http::client::Origin;
use diwan_core_rollout::{
    APPLICATION_LABEL, Candidate, Placement, Routing, Viewpoint, select_providers,
};
use diwan_service_role::{ConnectionQuery, LocalRouting};
use diwan_storage_service_host::{Host, Options, Signal};
use diwan_wire_admin::instances::{ConnectionKind, InstanceConnection, ProcessHint};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::{Jobs, SUBMIT_TIMEOUT};
use crate::state::{AHEAD_MS, Command, Exclusions, Run, RunState, Scheduler};

/// Interval at which the leader checks whether new executors or jobs change the exclusions.
const EXCLUSIONS_INTERVAL: Duration = Duration::from_millis(250);

/// Describes the executor at the URL `address` that has registered as `appname`.
fn executor_connection(appname: &str, address: &str) -> InstanceConnection {
    let origin = Origin::parse(address).ok().map(|(origin, _)| origin);
    let host = origin.as_ref().map_or(address, Origin::server_name);
    let port = origin
        .as_ref()
        .and_then(|it| it.address().rsplit_once(':'))
        .and_then(|(_, port)| port.parse::<u16>().ok());

    InstanceConnection {
        kind: ConnectionKind::Executor,
        name: appname.to_owned(),
        host: host.to_owned(),
        port,
        labels: [(APPLICATION_LABEL.to_owned(), appname.to_owned())].into(),
        process_hint: port.map(|port| ProcessHint {
            fact: "executor port".to_owned(),
            value: port.to_string(),
        }),
        is_available: true,
        ..InstanceConnection::default()
    }
}

/// The executors of one group, copied out of the state.
pub(super) struct GroupExecutors {
    appname: String,
    addresses: Vec<String>,
}

impl GroupExecutors {
    pub(super) fn read(scheduler: &Scheduler, app: &str) -> Self {
        Self {
            appname: scheduler.groups().appname(app).to_owned(),
            addresses: scheduler.candidates(app, &[]),
        }
    }

    /// Returns the addresses that receive no runs of a job with `viewpoint`.
    pub(super) fn excluded(&self, routing: &Routing, viewpoint: &Viewpoint) -> BTreeSet<String> {
        let candidates = self.addresses.iter().map(|address| Candidate {
            placement: routing.place(&executor_connection(&self.appname, address)),
            is_available: true,
            is_routed_by_callers: false,
        });
        let selected = select_providers(viewpoint, &Vec::from_iter(candidates));

        let addresses = self.addresses.iter().zip(selected);
        let excluded = addresses.filter(|(_, is_selected)| !is_selected);
        excluded.map(|(address, _)| address.clone()).collect()
    }
}

pub(super) fn job_viewpoint(routing: &Routing, id: i32, name: &str) -> Viewpoint {
    routing.viewpoint_of_job(&[&id.to_string(), name])
}

fn derive_exclusions(host: &Host<Scheduler>, routing: &Routing) -> Exclusions {
    let mut exclusions = Exclusions::default();
    if routing.is_empty() {
        return exclusions;
    }

    let state = host.state();
    let read_group = |app: &str| GroupExecutors::read(&state.lock(), app);
    let executors = state.lock().executors();
    let mut apps = BTreeSet::from_iter(executors.map(|executor| executor.app));
    apps.extend(state.lock().groups().iter().map(|group| group.app.clone()));
    for app in apps {
        let excluded = read_group(&app).excluded(routing, &Viewpoint::default());
        if !excluded.is_empty() {
            exclusions.by_app.insert(app, excluded);
        }
    }

    let mut lane_jobs = Vec::new();
    for word in routing.rules().lanes.iter().flat_map(|it| &it.lane.jobs) {
        let scheduler = state.lock();
        let by_id = word.parse().ok().and_then(|id| scheduler.job_by_id(id));
        let jobs = scheduler.job(word).into_iter().chain(by_id);
        lane_jobs.extend(jobs.map(|job| (job.id, job.name().to_owned(), job.app().to_owned())));
    }
    for (id, name, app) in lane_jobs {
        let excluded = read_group(&app).excluded(routing, &job_viewpoint(routing, id, &name));
        exclusions.by_job.insert(name, excluded);
    }
    exclusions
}

/// Forwards the log's signals unchanged, and returns a channel that is true on the leader.
pub(super) fn track_leadership(
    options: Options<Scheduler>,
) -> (Options<Scheduler>, watch::Receiver<bool>) {
    let (forward, signals) = mpsc::unbounded_channel();
    let (leadership, is_leader) = watch::channel(false);
    let mut log_signals = options.signals;

    diwan_core_cold::spawn(async move {
        while let Some(signal) = log_signals.recv().await {
            if let Signal::Leads { .. } | Signal::Follows(_) = signal {
                leadership.send_replace(matches!(signal, Signal::Leads { .. }));
            }
            if forward.send(signal).is_err() {
                return;
            }
        }
    });
    (Options { signals, ..options }, is_leader)
}

/// Keeps the stored exclusions equal to those of this node's routing while it is the leader.
pub(super) async fn store_exclusions(
    host: Host<Scheduler>,
    routing: Arc<LocalRouting>,
    mut is_leader: watch::Receiver<bool>,
) {
    let mut routing = routing.watch();
    while is_leader.wait_for(|is_leader| *is_leader).await.is_ok() {
        let current = routing.borrow_and_update().clone();
        let exclusions = derive_exclusions(&host, &current);
        let is_outdated = {
            let scheduler = host.state().lock();
            scheduler.stores_exclusions() && *scheduler.exclusions() != exclusions
        };

        if is_outdated {
            // After a failure, the next round finds the same difference.
            let command = Command::Exclude(Box::new(exclusions));
            let _ = host.submit_once(command, SUBMIT_TIMEOUT).await;
        }
        tokio::select! {
            Ok(()) = routing.changed() => {}
            () = sleep(EXCLUSIONS_INTERVAL) => {}
        }
    }
}

/// Counts the runs that an executor has accepted, or that are being sent to it.
fn count_running_runs(scheduler: &Scheduler, address: &str) -> u64 {
    let is_running = |run: &&Arc<Run>| match run.state {
        RunState::Running => true,
        RunState::Decided => run.send_at_ms <= scheduler.now_ms() + AHEAD_MS,
        _ => false,
    };
    let runs = scheduler
        .runs(0)
        .filter(is_running)
        .filter(|run| !run.has_steps() && run.executor.as_deref() == Some(address));
    runs.count() as u64
}

impl Jobs {
    /// Returns the executors of all groups, with the running runs of those that are drained.
    pub(crate) fn executor_connections(&self, query: &ConnectionQuery) -> Vec<InstanceConnection> {
        if query.omits_copies {
            return Vec::new();
        }

        let routing = self.routing.current();
        let (executors, groups) = self.with_state(|it| (it.executors(), it.groups().clone()));
        let mut placements_by_app = BTreeMap::<String, Vec<Placement>>::new();
        let mut matching = Vec::new();
        for executor in executors {
            let connection = executor_connection(groups.appname(&executor.app), &executor.address);
            let placement = routing.place(&connection);
            let placements = placements_by_app.entry(executor.app.clone()).or_default();
            placements.push(placement.clone());

            if query.includes_host(&connection.host) {
                matching.push((executor, placement, connection));
            }
        }

        let connections = matching
            .into_iter()
            .map(|(executor, placement, mut connection)| {
                // The executor is itself among those that can do its work.
                let placements = placements_by_app[&executor.app].iter();
                let mut substitutes = placements.filter(|other| other.can_replace(&placement));
                connection.is_last = !placement.is_hidden && substitutes.nth(1).is_none();

                if query.hosts.is_some() && placement.is_drained {
                    connection.pending =
                        self.with_state(|it| count_running_runs(it, &executor.address));
                }
                connection.name = executor.app;
                connection
            });
        connections.collect()
    }
}
