//! Thread-safe resources and the guard that owns them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use diwan_core_call::Times;
use parking_lot::{Mutex, RwLock};
use spin::Yield;
use spin::mutex::SpinMutex;

use crate::breaker::BreakerState;
use crate::index::RuleIndex;
use crate::record::Recorded;
use crate::rule::Rules;
use crate::state::{
    Call, CheckProgress, CheckResult, Kind, Rejection, ResourceRules, ResourceState,
};
use crate::system::{HostUsageSource, SystemState};
use crate::window::{CallStatistics, Figures};

/// Maximum number of resources. Further names share a single overflow resource.
const RESOURCES_MAX: usize = 1_000_000;
const OVERFLOW_RESOURCE: &str = "(others)";
const NS_PER_MS: u64 = 1_000_000;

/// Result of checking a call against the rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The call may start.
    Pass,
    /// The caller must wait for this duration and then check again.
    Wait(Duration),
    /// The call is blocked and must not be executed.
    Refused(Rejection),
}

/// State of one call, from its first rule check until it ends.
#[derive(Clone, Copy, Debug, Default)]
pub struct Entry {
    began_ns: u64,
    progress: CheckProgress,
    has_checked: bool,
    /// False if the resource has no rules, in which case the call is only counted.
    is_tracked: bool,
    is_in_system: bool,
}

impl Entry {
    /// Returns the time of the call's first rule check, in nanoseconds.
    pub fn began_ns(&self) -> u64 {
        self.began_ns
    }
}

/// Shared state of one resource. The data that every call writes follows the lock in the same cache
/// line, which reduces contention between threads.
#[repr(C, align(64))]
struct ResourceCell {
    /// Held for tens of nanoseconds, twice per call. Unlike the standard mutex, a spin lock needs
    /// no atomic read-modify-write to unlock.
    state: SpinMutex<ResourceState, Yield>,
    name: Arc<str>,
    is_tracked: AtomicBool,
    /// Whether a rule or a recording needs the call arguments.
    has_arguments: AtomicBool,
    /// Number of calls that ended while the resource had no rules.
    calls: AtomicU64,
    errors: AtomicU64,
}

#[derive(Default)]
pub(crate) struct GuardState {
    cells: RwLock<HashMap<Arc<str>, Arc<ResourceCell>>>,
    rules: Mutex<(Rules, RuleIndex)>,
    has_system: AtomicBool,
    /// True for a guard in a real application, false for one that replays a timeline.
    is_live: AtomicBool,
    system: Mutex<SystemState>,
    /// Names of the resources whose calls are being recorded.
    recorded: Mutex<Vec<String>>,
}

/// The resources of an application and their rules. Cheap to clone.
#[derive(Clone, Default)]
pub struct Guard(pub(crate) Arc<GuardState>);

/// A named resource that rules protect. Cheap to clone. Keep the handle to avoid a lookup on every
/// call.
#[derive(Clone)]
pub struct Resource {
    shared: Arc<GuardState>,
    cell: Arc<ResourceCell>,
}

/// Cumulative statistics of a resource.
#[derive(Clone, Debug)]
pub struct Report {
    /// Resource name.
    pub resource: Arc<str>,
    /// Call counters since the application started.
    pub figures: Figures,
    /// Response time distribution since the application started. Not recorded while the resource
    /// has no rules.
    pub times: Times,
    /// Number of calls that were queued before they started.
    pub waited: u64,
    /// Number of calls in flight.
    pub threads: u64,
    /// State of each circuit breaker of the resource.
    pub breakers: Vec<BreakerState>,
    /// Number of calls that shadow rules would have blocked.
    pub shadowed: u64,
}

impl Guard {
    /// Returns the process-wide guard, which all services and clients share.
    pub fn global() -> &'static Self {
        static GLOBAL: OnceLock<Guard> = OnceLock::new();
        GLOBAL.get_or_init(|| {
            let guard = Self::default();
            guard.enable_host_monitoring();
            guard
        })
    }

    /// Allows monitoring of the host's load and CPU usage for system rules.
    pub(crate) fn enable_host_monitoring(&self) {
        self.0.is_live.store(true, Relaxed);
        self.start_host_monitor_if_needed();
    }

    fn start_host_monitor_if_needed(&self) {
        let mut system = self.0.system.lock();
        if self.0.is_live.load(Relaxed)
            && system.has_host_limits()
            && system.watcher == HostUsageSource::None
        {
            system.watcher = HostUsageSource::Monitor;
            crate::machine::spawn_host_monitor(self);
        }
    }

    /// Replaces the rules of each kind that is present in `rules`. Unchanged rules keep their
    /// counters.
    pub fn set_rules(&self, rules: Rules) {
        let mut current_rules = self.0.rules.lock();
        current_rules.0.replace(rules);
        current_rules.1 = RuleIndex::new(&current_rules.0);

        let has_system = self
            .0
            .system
            .lock()
            .replace_rules(current_rules.0.system.as_deref().unwrap_or_default());
        self.0.has_system.store(has_system, Relaxed);

        let cells = self.0.cells.read();
        for cell in cells.values() {
            let resource_rules = current_rules.1.rules_of(&cell.name);
            if resource_rules.is_some() || cell.is_tracked.load(Relaxed) {
                cell.replace_rules(resource_rules);
            }
        }
        drop(cells);

        self.start_host_monitor_if_needed();
    }

    pub(crate) fn downgrade(&self) -> Weak<GuardState> {
        Arc::downgrade(&self.0)
    }

    /// Sets the host's load average and CPU usage (0 to 1) for system rules. On Linux the guard
    /// measures both itself, until this method is first called.
    pub fn set_host_usage(&self, load: f64, cpu: f64) {
        self.0.system.lock().watcher = HostUsageSource::Application;
        self.update_host_usage(Some(load), Some(cpu));
    }

    /// The former name of [`Self::set_host_usage`].
    #[doc(hidden)]
    pub fn set_machine(&self, load: f64, cpu: f64) {
        self.set_host_usage(load, cpu)
    }

    /// Updates the host's load and CPU usage. `None` leaves a value unchanged.
    pub(crate) fn update_host_usage(&self, load: Option<f64>, cpu: Option<f64>) {
        let mut system = self.0.system.lock();
        system.load = load.unwrap_or(system.load);
        system.cpu = cpu.unwrap_or(system.cpu);
    }

    /// Stores a sample from the monitoring thread. Returns false, and ignores the sample, if the
    /// application supplies the values itself.
    pub(crate) fn store_host_sample(&self, load: Option<f64>, cpu: Option<f64>) -> bool {
        let is_wanted = self.0.system.lock().watcher == HostUsageSource::Monitor;
        if is_wanted {
            self.update_host_usage(load, cpu);
        }
        is_wanted
    }

    /// Returns the resource with the given name, creating it if necessary.
    pub fn resource(&self, name: &str) -> Resource {
        let existing = self.find_cell(name);
        let cell = existing.unwrap_or_else(|| self.insert_cell(name));
        let shared = self.0.clone();
        Resource { shared, cell }
    }

    fn find_cell(&self, name: &str) -> Option<Arc<ResourceCell>> {
        let cells = self.0.cells.read();
        cells.get(name).cloned()
    }

    fn insert_cell(&self, name: &str) -> Arc<ResourceCell> {
        // Take the locks in the same order as `set_rules`, to avoid a deadlock.
        let rules = self.0.rules.lock();
        let mut cells = self.0.cells.write();

        let name = if cells.len() < RESOURCES_MAX {
            name
        } else {
            OVERFLOW_RESOURCE
        };
        let resource_rules = rules.1.rules_of(name);

        let create_cell = || {
            let cell = ResourceCell {
                name: name.into(),
                is_tracked: false.into(),
                has_arguments: false.into(),
                calls: AtomicU64::new(0),
                errors: AtomicU64::new(0),
                state: SpinMutex::new(ResourceState::new(ResourceRules::default())),
            };
            if resource_rules.is_some() {
                cell.replace_rules(resource_rules);
            }
            Arc::new(cell)
        };

        cells.entry(name.into()).or_insert_with(create_cell).clone()
    }

    /// Records every call of the given resources for [`Guard::take_recorded`], and stops recording
    /// all other resources.
    pub fn record(&self, resources: &[String]) {
        let mut recorded = self.0.recorded.lock();
        if *recorded == resources {
            return;
        }
        let before = std::mem::replace(&mut *recorded, resources.to_vec());
        for name in before.iter().chain(resources) {
            let cell = self.resource(name).cell;
            let rules = self.0.rules.lock();
            cell.state.lock().recording = resources.contains(name).then(Box::default);
            cell.replace_rules(rules.1.rules_of(&cell.name));
        }
    }

    /// Returns and clears the recorded calls.
    pub fn take_recorded(&self) -> Vec<Recorded> {
        let recorded = self.0.recorded.lock();
        let recordings = recorded.iter().filter_map(|name| {
            let cell = self.find_cell(name)?;
            let taken = cell.state.lock().recording.as_mut()?.take(name);
            Some(taken)
        });
        recordings
            .filter(|recording| !recording.calls.is_empty())
            .collect()
    }

    /// Returns the statistics of all resources.
    pub fn report(&self) -> Vec<Report> {
        let cells = self.0.cells.read();
        let cells: Vec<_> = cells.values().cloned().collect();
        cells.iter().map(|cell| cell.report()).collect()
    }
}

impl ResourceCell {
    /// Replaces the resource's rules.
    fn replace_rules(&self, rules: Option<ResourceRules>) {
        let mut state = self.state.lock();
        let is_recorded = state.recording.is_some();
        self.is_tracked
            .store(rules.is_some() || is_recorded, Relaxed);
        let rules = rules.unwrap_or_default();
        let needs_arguments = is_recorded || !rules.param.is_empty();
        self.has_arguments.store(needs_arguments, Relaxed);
        state.replace_rules(rules);
    }

    fn report(&self) -> Report {
        let state = self.state.lock();
        let mut figures = state.node.totals();
        let calls = self.calls.load(Relaxed);
        let errors = self.errors.load(Relaxed);
        figures.pass += calls;
        figures.ended += calls;
        figures.errors += errors;

        Report {
            resource: self.name.clone(),
            figures,
            times: state.times.clone(),
            waited: state.waited,
            threads: state.node.threads,
            breakers: state.breakers.iter().map(|breaker| breaker.state).collect(),
            shadowed: state.shadowed_count(),
        }
    }
}

impl Resource {
    /// Returns true if any rule applies to this resource. Otherwise the caller's identity need not
    /// be supplied.
    pub fn has_rules(&self) -> bool {
        self.cell.is_tracked.load(Relaxed)
    }

    /// Returns true if a rule or a recording needs the call's arguments.
    pub fn needs_arguments(&self) -> bool {
        self.cell.has_arguments.load(Relaxed)
    }

    /// The former name of [`Self::needs_arguments`].
    #[doc(hidden)]
    pub fn looks_at_arguments(&self) -> bool {
        self.needs_arguments()
    }

    /// Returns the resource name.
    pub fn name(&self) -> &Arc<str> {
        &self.cell.name
    }

    /// Checks whether a call may start. `now_ns` is a timestamp from [`diwan_core_call::now_ns`].
    ///
    /// A call that has to wait must check again with the same `entry`. A call that passes must
    /// report its [end](Self::end).
    #[inline]
    pub fn check(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        if !entry.has_checked {
            entry.has_checked = true;
            entry.began_ns = now_ns;
            entry.is_in_system = call.is_inbound && self.shared.has_system.load(Relaxed);
            entry.is_tracked = self.cell.is_tracked.load(Relaxed) || entry.is_in_system;
            if !entry.is_tracked {
                return Decision::Pass;
            }

            let count = call.count.into();
            let passes = || {
                self.cell
                    .state
                    .lock()
                    .try_fast_path(now_ns / NS_PER_MS, count)
            };
            return if !entry.is_in_system && passes() {
                Decision::Pass
            } else {
                self.check_first_time(call, entry, now_ns)
            };
        }

        self.check_after_wait(call, entry, now_ns)
    }

    /// The former name of [`Self::check`].
    #[doc(hidden)]
    pub fn ask(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        self.check(call, entry, now_ns)
    }

    #[inline(never)]
    fn check_first_time(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        let mut state = self.cell.state.lock();
        if (state.has_authority() || entry.is_in_system)
            && let Err(rejection) =
                self.check_authority_and_system(&mut state, call, entry, now_ns / NS_PER_MS)
        {
            return Decision::Refused(rejection);
        }
        let check = state.check(now_ns, call, &mut entry.progress, None);
        drop(state);
        self.decide(call, entry, now_ns, check)
    }

    #[cold]
    fn check_after_wait(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        let mut state = self.cell.state.lock();
        let check = state.check(now_ns, call, &mut entry.progress, None);
        drop(state);
        self.decide(call, entry, now_ns, check)
    }

    /// Checks the authority rule and the system rules, which precede all other rules.
    #[cold]
    fn check_authority_and_system(
        &self,
        state: &mut ResourceState,
        call: &Call<'_>,
        entry: &Entry,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let rejection_of = |kind| Rejection {
            kind,
            rule: 0,
            retry_after: Duration::ZERO,
        };

        // A shadow rule never blocks. It only counts the calls that it would have blocked.
        let mut result = Ok(());
        let mut is_shadowed = false;
        if !state.admits(call.caller) {
            if state.has_authority_shadow() {
                is_shadowed = true
            } else {
                result = Err(rejection_of(Kind::Authority))
            }
        }

        if entry.is_in_system {
            let mut system = self.shared.system.lock();
            if result.is_ok() {
                let checked = system.check(now_ms, call.count.into());
                result = checked.map_err(|limit| rejection_of(Kind::System(limit)));
                is_shadowed |= system.shadow_would_block(call.count.into());
            }
            // The system statistics also count a call that the authority rule blocked.
            if result.is_err() {
                system.node.advance_to(now_ms);
                system.node.record_blocked(call.count.into());
            }
        }

        match result {
            Ok(()) => state.shadowed_by_prechecks += u64::from(is_shadowed),
            Err(_) => state.record_blocked(now_ms, call),
        }
        result
    }

    #[inline]
    fn decide(
        &self,
        call: &Call<'_>,
        entry: &mut Entry,
        now_ns: u64,
        check: CheckResult,
    ) -> Decision {
        if check == CheckResult::Pass && !entry.is_in_system {
            return Decision::Pass;
        }
        self.decide_slow_path(call, entry, now_ns, check)
    }

    fn decide_slow_path(
        &self,
        call: &Call<'_>,
        entry: &mut Entry,
        now_ns: u64,
        mut check: CheckResult,
    ) -> Decision {
        // Release this resource's lock before locking the related one. Otherwise two resources that
        // refer to each other could deadlock.
        while let CheckResult::NeedsRelatedStats(rule_index) = check {
            let related_name = self
                .cell
                .state
                .lock()
                .related_resource(rule_index)
                .map(str::to_owned);
            let node =
                related_name.and_then(|related_name| self.statistics_of(&related_name, now_ns));
            let mut state = self.cell.state.lock();
            check = state.check(now_ns, call, &mut entry.progress, Some(node));
        }

        if entry.is_in_system && !matches!(check, CheckResult::Wait(_)) {
            let mut system = self.shared.system.lock();
            system.node.advance_to(now_ns / NS_PER_MS);
            match check {
                CheckResult::Refuse(_) => system.node.record_blocked(call.count.into()),
                _ if entry.progress.has_borrowed() => system.node.record_pass(0),
                _ => system.node.record_pass(call.count.into()),
            }
        }

        match check {
            CheckResult::Wait(ns) => Decision::Wait(Duration::from_nanos(ns)),
            CheckResult::Refuse(rejection) => Decision::Refused(rejection),
            CheckResult::Pass | CheckResult::NeedsRelatedStats(_) => Decision::Pass,
        }
    }

    /// Describes the rule that would block a call now, if any. Considers system rules, rules for
    /// all callers, and rules for specific callers.
    pub fn explain(&self, now_ns: u64) -> Option<String> {
        if self.shared.has_system.load(Relaxed)
            && let Err(limit) = self.shared.system.lock().check(now_ns / NS_PER_MS, 1)
        {
            return Some(format!(
                "system rule: the application has reached its limit of {limit:?}"
            ));
        }
        let copy = self.cell.state.lock().clone();
        copy.explain(now_ns, |related_name| {
            self.statistics_of(related_name, now_ns)
        })
    }

    /// Returns a copy of another resource's statistics.
    fn statistics_of(&self, related: &str, now_ns: u64) -> Option<CallStatistics> {
        let related = Guard(self.shared.clone()).find_cell(related)?;
        let mut node = related.state.lock().node.clone();
        node.advance_to(now_ns / NS_PER_MS);
        Some(node)
    }

    /// Records the end of a call that passed.
    #[inline]
    pub fn end(&self, call: &Call<'_>, entry: &Entry, now_ns: u64, is_error: bool) {
        if !entry.is_tracked {
            self.cell.calls.fetch_add(1, Relaxed);
            if is_error {
                self.cell.errors.fetch_add(1, Relaxed);
            }
            return;
        }

        // Truncate both timestamps to milliseconds before subtracting, to match Java's clock.
        let rt_ms = (now_ns / NS_PER_MS).saturating_sub(entry.began_ns / NS_PER_MS);
        let mut state = self.cell.state.lock();
        state.record_completion(now_ns / NS_PER_MS, rt_ms, call, is_error);
        state.times.add(now_ns.saturating_sub(entry.began_ns));
        drop(state);

        if entry.is_in_system {
            self.end_in_system(call.count, now_ns / NS_PER_MS, rt_ms, is_error);
        }
    }

    #[inline(never)]
    fn end_in_system(&self, count: u32, now_ms: u64, rt_ms: u64, is_error: bool) {
        let mut system = self.shared.system.lock();
        system.node.advance_to(now_ms);
        system.node.record_completion(count.into(), rt_ms, is_error);
    }
}

/// Independent copies of a guard, for what-if evaluation.
impl Guard {
    /// Returns an independent copy of this guard, with its current rules and counters.
    #[must_use]
    pub fn fork(&self) -> Self {
        let rules = self.0.rules.lock().clone();
        let cells_by_name = self.0.cells.read();
        let cells = cells_by_name.iter().map(|(name, cell)| {
            let copy = ResourceCell {
                name: name.clone(),
                is_tracked: cell.is_tracked.load(Relaxed).into(),
                has_arguments: cell.has_arguments.load(Relaxed).into(),
                calls: cell.calls.load(Relaxed).into(),
                errors: cell.errors.load(Relaxed).into(),
                state: SpinMutex::new(cell.state.lock().clone()),
            };
            (name.clone(), Arc::new(copy))
        });

        Self(Arc::new(GuardState {
            cells: RwLock::new(cells.collect()),
            rules: Mutex::new(rules),
            has_system: self.0.has_system.load(Relaxed).into(),
            is_live: false.into(),
            system: Mutex::new(self.0.system.lock().clone()),
            recorded: Mutex::default(),
        }))
    }
}
