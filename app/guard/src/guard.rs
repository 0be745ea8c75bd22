//! Thread-safe resources and the guard that owns them.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use diwan_call::Times;
use spin::Yield;
use spin::mutex::SpinMutex;

use crate::breaker::BreakerState;
use crate::index::Index;
use crate::record::Recorded;
use crate::rule::Rules;
use crate::state::{Call, Check, Kind, Progress, Rejection, ResourceRules, State};
use crate::system::{System, Watcher};
use crate::window::{Figures, Node};

/// Maximum number of resources. Further names share a single overflow resource.
const RESOURCES_MAX: usize = 1_000_000;
const OTHERS: &str = "(others)";
const MS: u64 = 1_000_000;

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
    progress: Progress,
    has_asked: bool,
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
struct Cell {
    /// Held for tens of nanoseconds, twice per call. Unlike the standard mutex, a spin lock needs
    /// no atomic read-modify-write to unlock.
    state: SpinMutex<State, Yield>,
    name: Arc<str>,
    is_tracked: AtomicBool,
    /// Whether a rule or a recording needs the call arguments.
    has_arguments: AtomicBool,
    /// Number of calls that ended while the resource had no rules.
    calls: AtomicU64,
    errors: AtomicU64,
}

#[derive(Default)]
pub(crate) struct Shared {
    cells: RwLock<HashMap<Arc<str>, Arc<Cell>>>,
    rules: Mutex<(Rules, Index)>,
    has_system: AtomicBool,
    /// True for a guard in a real application, false for one that replays a timeline.
    is_live: AtomicBool,
    system: Mutex<System>,
    /// Names of the resources whose calls are being recorded.
    recorded: Mutex<Vec<String>>,
}

/// The resources of an application and their rules. Cheap to clone.
#[derive(Clone, Default)]
pub struct Guard(pub(crate) Arc<Shared>);

/// A named resource that rules protect. Cheap to clone. Keep the handle to avoid a lookup on every
/// call.
#[derive(Clone)]
pub struct Resource {
    shared: Arc<Shared>,
    cell: Arc<Cell>,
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

/// Locks `mutex` and ignores poisoning. The data consists of counters, so a panic cannot leave it
/// inconsistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Guard {
    /// Returns the process-wide guard, which all services and clients share.
    pub fn global() -> &'static Self {
        static GLOBAL: OnceLock<Guard> = OnceLock::new();
        GLOBAL.get_or_init(|| {
            let guard = Self::default();
            guard.go_live();
            guard
        })
    }

    /// Allows monitoring of the host's load and CPU usage for system rules.
    pub(crate) fn go_live(&self) {
        self.0.is_live.store(true, Relaxed);
        self.watch_machine();
    }

    fn watch_machine(&self) {
        let mut system = lock(&self.0.system);
        if self.0.is_live.load(Relaxed)
            && system.looks_at_machine()
            && system.watcher == Watcher::Nobody
        {
            system.watcher = Watcher::Own;
            crate::machine::watch(self);
        }
    }

    /// Replaces the rules of each kind that is present in `rules`. Unchanged rules keep their
    /// counters.
    pub fn set_rules(&self, rules: Rules) {
        let mut known = lock(&self.0.rules);
        known.0.replace(rules);
        known.1 = Index::new(&known.0);
        let has_system = lock(&self.0.system).set(known.0.system.as_deref().unwrap_or_default());
        self.0.has_system.store(has_system, Relaxed);
        let cells = self.0.cells.read().unwrap_or_else(PoisonError::into_inner);
        for cell in cells.values() {
            let own = known.1.rules_of(&cell.name);
            if own.is_some() || cell.is_tracked.load(Relaxed) {
                cell.set(own);
            }
        }
        drop(cells);
        self.watch_machine();
    }

    pub(crate) fn weak(&self) -> Weak<Shared> {
        Arc::downgrade(&self.0)
    }

    /// Sets the host's load average and CPU usage (0 to 1) for system rules. On Linux the guard
    /// measures both itself, until this method is first called.
    pub fn set_machine(&self, load: f64, cpu: f64) {
        lock(&self.0.system).watcher = Watcher::Program;
        self.update_machine(Some(load), Some(cpu));
    }

    /// Updates the host's load and CPU usage. `None` leaves a value unchanged.
    pub(crate) fn update_machine(&self, load: Option<f64>, cpu: Option<f64>) {
        let mut system = lock(&self.0.system);
        system.load = load.unwrap_or(system.load);
        system.cpu = cpu.unwrap_or(system.cpu);
    }

    /// Stores a sample from the monitoring thread. Returns false, and ignores the sample, if the
    /// application supplies the values itself.
    pub(crate) fn saw_machine(&self, load: Option<f64>, cpu: Option<f64>) -> bool {
        let is_wanted = lock(&self.0.system).watcher == Watcher::Own;
        if is_wanted {
            self.update_machine(load, cpu);
        }
        is_wanted
    }

    /// Returns the resource with the given name, creating it if necessary.
    pub fn resource(&self, name: &str) -> Resource {
        let known = self.known(name);
        let cell = known.unwrap_or_else(|| self.add(name));
        let shared = self.0.clone();
        Resource { shared, cell }
    }

    fn known(&self, name: &str) -> Option<Arc<Cell>> {
        let cells = self.0.cells.read().unwrap_or_else(PoisonError::into_inner);
        cells.get(name).cloned()
    }

    fn add(&self, name: &str) -> Arc<Cell> {
        // Take the locks in the same order as `set_rules`, to avoid a deadlock.
        let rules = lock(&self.0.rules);
        let mut cells = self.0.cells.write().unwrap_or_else(PoisonError::into_inner);
        let name = if cells.len() < RESOURCES_MAX {
            name
        } else {
            OTHERS
        };
        let own = rules.1.rules_of(name);
        let add = || {
            let cell = Cell {
                name: name.into(),
                is_tracked: false.into(),
                has_arguments: false.into(),
                calls: AtomicU64::new(0),
                errors: AtomicU64::new(0),
                state: SpinMutex::new(State::new(ResourceRules::default())),
            };
            if own.is_some() {
                cell.set(own);
            }
            Arc::new(cell)
        };
        cells.entry(name.into()).or_insert_with(add).clone()
    }

    /// Records every call of the given resources for [`Guard::take_recorded`], and stops recording
    /// all other resources.
    pub fn record(&self, resources: &[String]) {
        let mut recorded = lock(&self.0.recorded);
        if *recorded == resources {
            return;
        }
        let before = std::mem::replace(&mut *recorded, resources.to_vec());
        for name in before.iter().chain(resources) {
            let cell = self.resource(name).cell;
            let rules = lock(&self.0.rules);
            cell.state.lock().recording = resources.contains(name).then(Box::default);
            cell.set(rules.1.rules_of(&cell.name));
        }
    }

    /// Returns and clears the recorded calls.
    pub fn take_recorded(&self) -> Vec<Recorded> {
        let recorded = lock(&self.0.recorded);
        let all = recorded.iter().filter_map(|name| {
            let cell = self.known(name)?;
            let taken = cell.state.lock().recording.as_mut()?.take(name);
            Some(taken)
        });
        all.filter(|one| !one.calls.is_empty()).collect()
    }

    /// Returns the statistics of all resources.
    pub fn report(&self) -> Vec<Report> {
        let cells = self.0.cells.read().unwrap_or_else(PoisonError::into_inner);
        let cells: Vec<_> = cells.values().cloned().collect();
        cells.iter().map(|cell| cell.report()).collect()
    }
}

impl Cell {
    /// Replaces the resource's rules.
    fn set(&self, rules: Option<ResourceRules>) {
        let mut state = self.state.lock();
        let is_recorded = state.recording.is_some();
        self.is_tracked
            .store(rules.is_some() || is_recorded, Relaxed);
        let rules = rules.unwrap_or_default();
        let looks = is_recorded || !rules.param.is_empty();
        self.has_arguments.store(looks, Relaxed);
        state.set(rules);
    }

    fn report(&self) -> Report {
        let state = self.state.lock();
        let mut figures = state.node.totals();
        let (calls, errors) = (self.calls.load(Relaxed), self.errors.load(Relaxed));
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
            shadowed: state.shadowed(),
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
    pub fn looks_at_arguments(&self) -> bool {
        self.cell.has_arguments.load(Relaxed)
    }

    /// Returns the resource name.
    pub fn name(&self) -> &Arc<str> {
        &self.cell.name
    }

    /// Checks whether a call may start. `now_ns` is a timestamp from [`diwan_call::now_ns`].
    ///
    /// A call that has to wait must check again with the same `entry`. A call that passes must
    /// report its [end](Self::end).
    #[inline]
    pub fn ask(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        if !entry.has_asked {
            entry.has_asked = true;
            entry.began_ns = now_ns;
            entry.is_in_system = call.is_inbound && self.shared.has_system.load(Relaxed);
            entry.is_tracked = self.cell.is_tracked.load(Relaxed) || entry.is_in_system;
            if !entry.is_tracked {
                return Decision::Pass;
            }
            let count = call.count.into();
            let passes = || self.cell.state.lock().passes_at_once(now_ns / MS, count);
            return if !entry.is_in_system && passes() {
                Decision::Pass
            } else {
                self.ask_first(call, entry, now_ns)
            };
        }
        self.ask_again(call, entry, now_ns)
    }

    #[inline(never)]
    fn ask_first(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        let mut state = self.cell.state.lock();
        if (state.has_authority() || entry.is_in_system)
            && let Err(refusal) = self.before_all(&mut state, call, entry, now_ns / MS)
        {
            return Decision::Refused(refusal);
        }
        let check = state.check(now_ns, call, &mut entry.progress, None);
        drop(state);
        self.answer(call, entry, now_ns, check)
    }

    #[cold]
    fn ask_again(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64) -> Decision {
        let mut state = self.cell.state.lock();
        let check = state.check(now_ns, call, &mut entry.progress, None);
        drop(state);
        self.answer(call, entry, now_ns, check)
    }

    /// Checks the authority rule and the system rules, which precede all other rules.
    #[cold]
    fn before_all(
        &self,
        state: &mut State,
        call: &Call<'_>,
        entry: &Entry,
        now_ms: u64,
    ) -> Result<(), Rejection> {
        let refused = |kind| Rejection {
            kind,
            rule: 0,
            retry_after: Duration::ZERO,
        };
        let (mut result, mut is_shadowed) = (Ok(()), false);
        if !state.admits(call.caller) {
            if state.has_authority_shadow() {
                is_shadowed = true
            } else {
                result = Err(refused(Kind::Authority))
            }
        }
        if entry.is_in_system {
            let mut system = lock(&self.shared.system);
            if result.is_ok() {
                let checked = system.check(now_ms, call.count.into());
                result = checked.map_err(|limit| refused(Kind::System(limit)));
                is_shadowed |= system.would_refuse(call.count.into());
            }
            if result.is_err() {
                system.node.turn(now_ms);
                system.node.refused(call.count.into());
            }
        }
        match result {
            Ok(()) => state.shadowed_before += u64::from(is_shadowed),
            Err(_) => state.refused(now_ms, call),
        }
        result
    }

    #[inline]
    fn answer(&self, call: &Call<'_>, entry: &mut Entry, now_ns: u64, check: Check) -> Decision {
        if check == Check::Pass && !entry.is_in_system {
            return Decision::Pass;
        }
        self.answer_slowly(call, entry, now_ns, check)
    }

    fn answer_slowly(
        &self,
        call: &Call<'_>,
        entry: &mut Entry,
        now_ns: u64,
        mut check: Check,
    ) -> Decision {
        // Release this resource's lock before locking the related one. Otherwise two resources that
        // refer to each other could deadlock.
        while let Check::Ask(place) = check {
            let other = self.cell.state.lock().related(place).map(str::to_owned);
            let node = other.and_then(|other| self.node_of(&other, now_ns));
            let mut state = self.cell.state.lock();
            check = state.check(now_ns, call, &mut entry.progress, Some(node));
        }
        if entry.is_in_system && !matches!(check, Check::Wait(_)) {
            let mut system = lock(&self.shared.system);
            system.node.turn(now_ns / MS);
            match check {
                Check::Refuse(_) => system.node.refused(call.count.into()),
                _ if entry.progress.has_borrowed() => system.node.passed(0),
                _ => system.node.passed(call.count.into()),
            }
        }
        match check {
            Check::Wait(ns) => Decision::Wait(Duration::from_nanos(ns)),
            Check::Refuse(refusal) => Decision::Refused(refusal),
            Check::Pass | Check::Ask(_) => Decision::Pass,
        }
    }

    /// Describes the rule that would block a call now, if any. Considers system rules, rules for
    /// all callers, and rules for specific callers.
    pub fn explain(&self, now_ns: u64) -> Option<String> {
        if self.shared.has_system.load(Relaxed)
            && let Err(limit) = lock(&self.shared.system).check(now_ns / MS, 1)
        {
            return Some(format!(
                "system rule: the application has reached its limit of {limit:?}"
            ));
        }
        let copy = self.cell.state.lock().clone();
        copy.explain(now_ns, |other| self.node_of(other, now_ns))
    }

    /// Returns a copy of another resource's statistics.
    fn node_of(&self, other: &str, now_ns: u64) -> Option<Node> {
        let other = Guard(self.shared.clone()).known(other)?;
        let mut node = other.state.lock().node.clone();
        node.turn(now_ns / MS);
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
        let rt_ms = (now_ns / MS).saturating_sub(entry.began_ns / MS);
        let mut state = self.cell.state.lock();
        state.ended(now_ns / MS, rt_ms, call, is_error);
        state.times.add(now_ns.saturating_sub(entry.began_ns));
        drop(state);
        if entry.is_in_system {
            self.end_in_system(call.count, now_ns / MS, rt_ms, is_error);
        }
    }

    #[inline(never)]
    fn end_in_system(&self, count: u32, now_ms: u64, rt_ms: u64, is_error: bool) {
        let mut system = lock(&self.shared.system);
        system.node.turn(now_ms);
        system.node.ended(count.into(), rt_ms, is_error);
    }
}

/// Independent copies of a guard, for what-if evaluation.
impl Guard {
    /// Returns an independent copy of this guard, with its current rules and counters.
    #[must_use]
    pub fn fork(&self) -> Self {
        let rules = lock(&self.0.rules).clone();
        let cells = self.0.cells.read().unwrap_or_else(PoisonError::into_inner);
        let cells = cells.iter().map(|(name, cell)| {
            let copy = Cell {
                name: name.clone(),
                is_tracked: cell.is_tracked.load(Relaxed).into(),
                has_arguments: cell.has_arguments.load(Relaxed).into(),
                calls: cell.calls.load(Relaxed).into(),
                errors: cell.errors.load(Relaxed).into(),
                state: SpinMutex::new(cell.state.lock().clone()),
            };
            (name.clone(), Arc::new(copy))
        });
        Self(Arc::new(Shared {
            cells: RwLock::new(cells.collect()),
            rules: Mutex::new(rules),
            has_system: self.0.has_system.load(Relaxed).into(),
            is_live: false.into(),
            system: Mutex::new(lock(&self.0.system).clone()),
            recorded: Mutex::default(),
        }))
    }
}
