//! Continuous monitoring of this node's place in the cluster.
//!
//! Nodes exchange a `report` every second (`exchange`). The `assessment` derives from these reports
//! whether this node is fenced, cut off or stalled, and `enforcement` applies the result. The
//! reports also carry the cluster-wide settings, and the zones from which `leader_preference`
//! chooses the leaders. A standby adds the age of its copy (`standby_progress`), and a new node the
//! logs that it is `joining`.

mod assessment;
mod disk_probe;
mod enforcement;
mod exchange;
mod joining;
mod leader_preference;
mod persistent_state;
mod recovery_intent;
mod report;
mod standby_progress;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use diwan_core_metrics::Readings;
use diwan_service_role::{Availability, Epoch};
use diwan_storage_log::provider::ClockState;
use diwan_storage_runtime::{NodeClock, NodeHandle};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::PROBE_TIMEOUT;
use crate::settings::Placement;
use crate::settings::shared::{SharedSettings, describe_differences};
pub(crate) use assessment::STALLED_AFTER;
use assessment::{Assessment, Peers};
use disk_probe::DiskProbe;
pub(crate) use enforcement::Enforcement;
pub(crate) use exchange::refuses_connections;
use leader_preference::LeaderPreference;
use persistent_state::PersistentState;
use recovery_intent::INTENT_FILE;
pub(crate) use recovery_intent::RecoveryIntent;
pub(crate) use report::HealthReport;
use report::LogHealth;

const TICK: Duration = Duration::from_millis(250);
const TICK_AT_START: Duration = Duration::from_millis(20);
/// Maximum advance of the monitor's clock in one tick. A process that was paused must not take that
/// time for a partition or a hung disk.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(1);
/// Maximum time that a starting node waits for the other members' reports.
const FIRST_CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for which the report of a node that is not a contact is kept.
const NON_CONTACT_REPORT_LIFETIME: Duration = Duration::from_secs(10);

/// A handle to the monitor. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Monitor {
    node: NodeHandle,
    clock: NodeClock,
    data: Arc<Path>,
    state: Arc<Mutex<MonitorState>>,
    memory: watch::Sender<PersistentState>,
    /// The logs that this node has not joined yet.
    unjoined_logs: watch::Sender<BTreeSet<String>>,
}

struct MonitorState {
    /// The monitor's clock, which starts at zero.
    now: Duration,
    ticked_at: Instant,
    own: HealthReport,
    peers: Peers,
    /// The wall time up to which this standby has all acknowledged writes.
    complete_until_ms: Option<u64>,
    recovery: Option<RecoveryIntent>,
}

/// The task that assesses this node periodically.
struct Ticker {
    monitor: Monitor,
    settings: SharedSettings,
    placement: Placement,
    auto_join: bool,
    leader_preference: LeaderPreference,
    static_members: BTreeSet<String>,
    disk_probe: DiskProbe,
    assessment: Assessment,
    enforcement: Enforcement,
    exchanges: BTreeMap<String, AbortHandle>,
}

impl Monitor {
    /// Starts the monitor. It returns once the reachable members have reported, so that a node that
    /// was fenced while it was down never serves a client.
    pub(crate) async fn start(
        node: NodeHandle,
        data: &Path,
        settings: SharedSettings,
        placement: Placement,
        auto_join: bool,
        static_members: BTreeSet<String>,
        enforcement: Enforcement,
    ) -> io::Result<Self> {
        let path = data.join("members");
        let memory: PersistentState = diwan_storage_state_file::load(&path).unwrap_or_default();
        let assessment = Assessment::new(memory.fences.clone());
        let progress_path = data.join("standby");
        let clock = node.query(|node| node.clock().clone()).await;

        let monitor = Self {
            node,
            clock: clock.ok_or_else(|| io::Error::other("the node has stopped"))?,
            data: data.into(),
            memory: watch::Sender::new(memory),
            unjoined_logs: watch::Sender::default(),
            state: Arc::new(Mutex::new(MonitorState {
                now: Duration::ZERO,
                ticked_at: Instant::now(),
                own: HealthReport::default(),
                peers: Peers::new(),
                complete_until_ms: diwan_storage_state_file::load(&progress_path).flatten(),
                recovery: diwan_storage_state_file::load(&data.join(INTENT_FILE)).flatten(),
            })),
        };
        diwan_core_cold::spawn(persistent_state::save_on_change(
            path,
            monitor.memory.subscribe(),
        ));

        let mut ticker = Ticker {
            monitor: monitor.clone(),
            settings,
            placement,
            auto_join,
            leader_preference: LeaderPreference::default(),
            static_members,
            disk_probe: DiskProbe::start(data)?,
            assessment,
            enforcement,
            exchanges: BTreeMap::new(),
        };
        // The first tick contacts the members, and the second one assesses their reports.
        ticker.tick().await;
        monitor.serve_reports();

        let started = Instant::now();
        while monitor.awaits_first_reports() && started.elapsed() < FIRST_CONTACT_TIMEOUT {
            sleep(TICK_AT_START).await;
        }
        ticker.tick().await;

        let unjoined = joining::logs_to_join(&monitor.own_report(), &monitor.logs_led_elsewhere());
        if !unjoined.is_empty() {
            tracing::info!(logs = ?unjoined, "the client ports stay closed until this node is a member");
        }
        monitor.unjoined_logs.send_replace(unjoined);

        diwan_core_cold::spawn(monitor.clone().track_standby_progress(progress_path));
        diwan_core_cold::spawn(async move {
            while ticker.tick().await.is_some() {
                sleep(TICK).await;
            }
        });
        Ok(monitor)
    }

    fn state(&self) -> MutexGuard<'_, MonitorState> {
        self.state.lock()
    }

    fn awaits_first_reports(&self) -> bool {
        let state = self.state();
        let is_pending = |member: &String| {
            let peer = state.peers.get(member);
            peer.is_none_or(|peer| peer.report.is_none() && !peer.is_down)
        };

        let has_data = state.own.logs.values().any(|log| log.last_index > 0);
        has_data && state.own.other_members().iter().any(is_pending)
    }

    /// Waits until this node has joined its cluster and each of `logs`, and is not fenced.
    pub(crate) async fn until_joined(&self, logs: &[&str]) {
        let log_count = self.state().own.logs.len();
        let has_joined = |unjoined: &BTreeSet<String>| {
            let has_joined_any = unjoined.is_empty() || unjoined.len() < log_count;
            has_joined_any && logs.iter().all(|log| !unjoined.contains(*log))
        };

        // The wait cannot fail, because `self` has the sender.
        let _ = self.unjoined_logs.subscribe().wait_for(has_joined).await;

        while self.state().own.best_availability() == Availability::Fenced {
            sleep(TICK).await;
        }
    }

    /// Returns whether this node is still joining `log`, and expects a leader for it.
    pub(crate) fn is_joining(&self, log: &str) -> bool {
        let is_unjoined = self.unjoined_logs.borrow().contains(log);
        let state = self.state();
        is_unjoined && !joining::is_lacked_by_member(&state.own, &state.peers, log)
    }

    pub(crate) fn own_report(&self) -> HealthReport {
        let now_ms = self.clock.now_ms();
        let state = self.state();
        let complete_until_ms = state.complete_until_ms;

        HealthReport {
            age_ms: state.ticked_at.elapsed().as_millis() as u64,
            complete_until_ms,
            lag_ms: complete_until_ms.map(|until_ms| now_ms.saturating_sub(until_ms)),
            recovery: state.recovery.clone(),
            ..state.own.clone()
        }
    }

    /// Returns the last report of each node, including this one.
    pub(crate) fn reports(&self) -> BTreeMap<String, HealthReport> {
        let own = self.own_report();
        let state = self.state();

        let others = state.peers.values().filter_map(|peer| peer.report.clone());
        let reports = others.chain([own]);
        reports
            .map(|report| (report.name.clone(), report))
            .collect()
    }

    /// Returns the logs of this node's roles that this node must take part in, because another member
    /// reports a leader. That excludes a separate group of the same name.
    pub(crate) fn logs_led_elsewhere(&self) -> BTreeSet<String> {
        let state = self.state();
        let members = state.own.other_members();
        members
            .iter()
            .filter_map(|member| state.peers.get(member)?.report.as_ref())
            .flat_map(|report| &report.logs)
            .filter(|(name, log)| {
                let lists_this_node = |log: &LogHealth| log.members.contains(&state.own.name);
                let own_log = state.own.logs.get(*name);
                log.leader.is_some()
                    && own_log.is_some_and(|own| lists_this_node(log) || !lists_this_node(own))
            })
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Returns whether `node` is this node, or has responded since this node started.
    pub(crate) fn has_contacted(&self, node: &str) -> bool {
        let state = self.state();
        let peer = state.peers.get(node);
        node == state.own.name || peer.is_some_and(|peer| peer.responded_at.is_some())
    }

    /// Requests new reports from the other members.
    pub(crate) async fn refresh(&self) {
        let members = self.state().own.other_members();
        let mut exchanges = JoinSet::new();
        for member in members.iter().filter_map(|member| member.parse().ok()) {
            let monitor = self.clone();
            exchanges.spawn(async move { monitor.exchange_reports(&member, PROBE_TIMEOUT).await });
        }
        exchanges.join_all().await;
    }

    /// Describes the cluster-wide settings that differ between the members.
    pub(crate) fn settings_differences(&self) -> Vec<String> {
        let mut settings = self.memory.borrow().members.clone();
        let own = self.own_report();

        // A report can be newer than the last tick.
        for (node, report) in self.reports() {
            if settings.contains_key(&node) && !report.settings.0.is_empty() {
                settings.insert(node, report.settings);
            }
        }
        settings.insert(own.name, own.settings);
        describe_differences(&settings)
    }

    /// Waits briefly for the settings of a new member. An earlier release never reports them.
    pub(crate) async fn wait_for_settings_of(&self, member: &str) {
        let started = Instant::now();
        let is_known = || {
            let memory = self.memory.borrow();
            let settings = memory.members.get(member);
            settings.is_some_and(|settings| !settings.0.is_empty())
        };

        while !is_known() && started.elapsed() < 2 * FIRST_CONTACT_TIMEOUT {
            self.refresh().await;
            sleep(super::RETRY_INTERVAL).await;
        }
        // The member may have restarted with other settings since its last report.
        self.refresh().await;
    }

    /// Waits briefly until the voters have opened the ports that they closed without a majority.
    pub(crate) async fn wait_until_voters_serve(&self, voters: &[String]) {
        let started = Instant::now();
        let all_serve = || {
            let reports = self.reports();
            let serves = |voter| reports.get(voter).is_some_and(HealthReport::serves_clients);
            voters.iter().all(serves)
        };

        while !all_serve() && started.elapsed() < 2 * FIRST_CONTACT_TIMEOUT {
            sleep(super::RETRY_INTERVAL).await;
            self.refresh().await;
        }
    }

    /// Adds the gauges for this node's health and for that of the other members.
    pub(crate) fn read_metrics(&self, readings: &Readings) {
        let own_report = self.own_report();
        let worst_availability = own_report.logs.values().map(|log| log.availability).max();
        let is_cut_off = matches!(
            worst_availability,
            Some(Availability::NoMajority | Availability::CutOff)
        );

        for (name, help, value) in [
            (
                "diwan_node_fenced",
                "1 if the node was removed, a forced recovery left it out, or a majority rejects its token",
                f64::from(worst_availability == Some(Availability::Fenced)),
            ),
            (
                "diwan_node_cut_off",
                "1 if the node makes no progress with a majority and sends its clients away",
                f64::from(is_cut_off),
            ),
            (
                "diwan_node_disk_hung",
                "1 if a write to the data directory has not finished for 15 s",
                f64::from(own_report.is_disk_hung),
            ),
            (
                "diwan_cluster_epoch",
                "Forced recoveries in the history of the node's data",
                own_report.epoch.number as f64,
            ),
            (
                "diwan_cluster_settings_differences",
                "Cluster-wide settings that differ between the members",
                self.settings_differences().len() as f64,
            ),
        ] {
            readings.add(name, help, &[], value);
        }

        self.read_standby_metrics(readings);

        // A node with a hung disk cannot store its own samples, so the others report it.
        let members = &own_report.other_members() - &own_report.standbys();
        let reports = self.reports();
        let members = reports
            .values()
            .filter(|report| members.contains(&report.name));
        let stalled = members
            .filter(|report| report.is_disk_hung || report.logs.values().any(|log| log.is_stalled));
        let help = "Other members whose last report shows a hung disk or a stalled log";
        readings.add(
            "diwan_cluster_stalled_members",
            help,
            &[],
            stalled.count() as f64,
        );
    }
}

impl Ticker {
    /// Assesses this node and applies the result. Returns `None` once the node has stopped.
    async fn tick(&mut self) -> Option<()> {
        let mut own = self.collect_own_report().await?;
        let monitor = self.monitor.clone();
        let mut state = monitor.state();
        let now = state.now + state.ticked_at.elapsed().min(CLOCK_STEP_MAX);

        own.is_disk_hung = self.disk_probe.is_hung(now);
        self.assessment.step(now, &mut own, &state.peers);
        self.enforcement
            .restrict_elections(&monitor.node, &self.assessment, &own);
        self.enforcement.restrict_clients(now, &own);
        // This starts the roles, so it comes after they have been given the log's availability.
        monitor.unjoined_logs.send_modify(|unjoined| {
            unjoined.retain(|log| {
                !joining::is_member(&own, log) || !joining::has_caught_up(&own, &state.peers, log)
            });
            if self.auto_join {
                let missing = unjoined.iter().filter(|log| !joining::is_member(&own, log));
                own.wants_to_join = missing.cloned().collect();
            }
        });
        for (log, successor) in self.leader_preference.step(now, &own, &state.peers) {
            enforcement::hand_over(&monitor.node, log, successor);
        }

        let contacts = self.update_persistent_state(&own, &state.peers);
        self.update_exchange_tasks(&contacts);
        state.peers.retain(|node, peer| {
            contacts.contains(node) || now < peer.reported_at + NON_CONTACT_REPORT_LIFETIME
        });

        state.now = now;
        state.ticked_at = Instant::now();
        state.own = own;
        Some(())
    }

    async fn collect_own_report(&self) -> Option<HealthReport> {
        let node = &self.monitor.node;
        let metrics = node.metrics().await?;
        // A new node adopts the epoch before its first entry, so this order never pairs entries
        // with an older epoch.
        let epoch = Epoch::from_suffix(&node.cluster_suffix().await?);

        let chosen_terms = node.query_each(|node| node.chosen_terms()).await?.concat();
        let logs = metrics.groups.iter().map(|group| {
            let chosen = chosen_terms.iter().find(|(name, _)| *name == group.name);
            let log = LogHealth {
                chosen_term: chosen.map(|(_, term)| *term),
                ..LogHealth::from_metrics(group)
            };
            (group.name.clone(), log)
        });
        let mut disks = std::iter::once(&metrics.disk).chain(&metrics.entries_disk);
        Some(HealthReport {
            name: metrics.id.to_string(),
            epoch,
            logs: logs.collect(),
            settings: self.settings.clone(),
            placement: self.placement.clone(),
            wants_to_lead: self.wants_to_lead().await?,
            static_members: self.static_members.clone(),
            token_rejected_by: node.query(|node| node.token_rejected_by()).await?,
            is_disk_full: disks.any(|disk| disk.wal.full),
            ..HealthReport::default()
        })
    }

    async fn wants_to_lead(&self) -> Option<bool> {
        let node = &self.monitor.node;
        if self.placement.is_outside_leader_zone() || !node.damage().is_empty() {
            return Some(false);
        }

        let clock_state = node.query(|node| node.clock().read().state).await?;
        Some(matches!(
            clock_state,
            ClockState::Trusted | ClockState::Unchecked
        ))
    }

    /// Updates the memory and the roles' view of the settings. Returns the nodes to contact.
    fn update_persistent_state(&self, own: &HealthReport, peers: &Peers) -> BTreeSet<String> {
        let mut memory = self.monitor.memory.borrow().clone();
        memory.fences.clone_from(&self.assessment.fences);
        memory.update_members(own, peers, diwan_core_clock::unix_ms());
        let contacts = memory.contacts(&own.name, peers);

        let members = memory.members.iter().chain([(&own.name, &own.settings)]);
        let settings = members.map(|(node, settings)| (node.clone(), settings.0.clone()));
        self.enforcement.view.set_settings(settings.collect());

        if memory != *self.monitor.memory.borrow() {
            self.monitor.memory.send_replace(memory);
        }
        contacts
    }

    fn update_exchange_tasks(&mut self, contacts: &BTreeSet<String>) {
        self.exchanges.retain(|node, task| {
            if !contacts.contains(node) {
                task.abort();
            }
            contacts.contains(node)
        });

        for contact in contacts {
            if !self.exchanges.contains_key(contact)
                && let Ok(node) = contact.parse()
            {
                let task = diwan_core_cold::spawn(self.monitor.clone().keep_exchanging(node));
                self.exchanges.insert(contact.clone(), task.abort_handle());
            }
        }
    }
}
