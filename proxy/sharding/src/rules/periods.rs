//! The periods of the tables that the INTERVAL algorithm splits: the time for which their physical
//! tables last, and the tables that `createAhead` adds.
//!
//! Times are local, as the keys are, and are passed as text such as `2027-01-04 21:30:00`.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use jiff::SignedDuration;
use jiff::civil::DateTime;

use super::{DataNode, Rules, ShardedTable, Strategy};
use crate::algorithm::{Algorithm, Interval, Period};
use crate::{Planner, Schema};

/// Maximum value of `createAhead`, and maximum number of periods that are created at a time.
const PERIODS_MAX: usize = 400;
/// The remaining time at which the tables are running out, unless a period is shorter than twice
/// this time.
const NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The reason why a table cannot have `createAhead`.
#[derive(Debug, thiserror::Error)]
pub(super) enum CreateAheadError {
    #[error("must be between 1 and {PERIODS_MAX}")]
    OutOfRange,
    #[error("needs a tableStrategy with the algorithm INTERVAL")]
    NotInterval,
    #[error("needs a table for the same latest period in each data source of actualDataNodes")]
    UnevenSources,
    #[error("needs data nodes whose names end with the suffix of a period")]
    UnknownSuffix,
}

/// The remaining time of a table's periods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeriodOutlook {
    /// Name of the logical table.
    pub table: String,
    /// The first time that has no table.
    pub end: String,
    /// Seconds until `end`, or 0 if it has passed.
    pub seconds_left: u64,
    /// Whether `end` is so close that an operator must act.
    pub is_running_out: bool,
}

/// The periods that a table with `createAhead` should have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeriodPlan {
    /// Name of the logical table.
    pub table: String,
    /// The start of the last period up to which all physical tables are ready, also those of the
    /// bound tables, or of a later one that has rows. Pass it to [`Rules::extend_periods`].
    pub ready_until: String,
    /// The physical tables that are not ready.
    pub pending: Vec<NewTable>,
}

/// A physical table for a period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTable {
    /// Name of the data source.
    pub source: Arc<str>,
    pub name: Arc<str>,
    /// The table whose definition it needs.
    pub template: Arc<str>,
    /// The end of `name` that denotes its period.
    pub suffix: String,
    /// The end of `template` that denotes its period.
    pub template_suffix: String,
    pub state: TableState,
}

/// The state of a [`NewTable`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableState {
    Missing,
    /// The table exists, and has not been inspected.
    Unchecked,
    /// The table is empty, and has another definition than its template.
    Different,
    /// The table is empty, and has the definition of its template.
    Ready,
    /// The table or a later one has rows, which the rules must not hide.
    InUse,
}

/// The states of the existing tables that the rules lack, by data source and name.
pub type TableStates = HashMap<(Arc<str>, Arc<str>), TableState>;

impl DataNode {
    /// Returns the node of another period that corresponds to this node of `own`.
    fn for_period(&self, own: &Period, other: &Period) -> Self {
        let prefix = &self.table[..self.table.len() - own.suffix.len()];
        Self {
            source: self.source,
            table: format!("{prefix}{}", other.suffix).into(),
        }
    }
}

impl ShardedTable {
    fn interval(&self) -> Option<&Interval> {
        match &self.by_table {
            Strategy::Columns(_, algorithm) => match &**algorithm {
                Algorithm::Interval(interval) => Some(interval),
                _ => None,
            },
            _ => None,
        }
    }

    fn nodes_of(&self, period: &Period) -> impl Iterator<Item = &DataNode> {
        let nodes = self.nodes.iter();
        nodes.filter(|node| node.table.ends_with(&period.suffix))
    }

    /// Returns the latest period that has a data node, if all data nodes belong to periods.
    fn last_period(&self) -> Option<Period> {
        let mut unmatched: HashSet<&str> = self.nodes.iter().map(|node| &*node.table).collect();
        self.interval()?.periods_from(DateTime::MIN).find(|period| {
            unmatched.retain(|name| !name.ends_with(&period.suffix));
            unmatched.is_empty()
        })
    }

    pub(super) fn set_create_ahead(&mut self, value: &str) -> Result<(), CreateAheadError> {
        let count = value.parse().ok();
        self.create_ahead = count.filter(|count| (1..=PERIODS_MAX).contains(&usize::from(*count)));
        self.create_ahead.ok_or(CreateAheadError::OutOfRange)?;
        self.interval().ok_or(CreateAheadError::NotInterval)?;

        let last = self.last_period().ok_or(CreateAheadError::UnknownSuffix)?;
        let sources: BTreeSet<usize> = self.nodes.iter().map(|node| node.source).collect();
        if sources != self.nodes_of(&last).map(|node| node.source).collect() {
            return Err(CreateAheadError::UnevenSources);
        }
        Ok(())
    }

    /// Adds the data nodes of the periods that start up to `until`, in the order of the last
    /// period's nodes. Bound tables therefore stay aligned.
    fn extend_periods(&mut self, until: DateTime) {
        let (Some(interval), Some(last)) = (self.interval(), self.last_period()) else {
            return;
        };

        let mut added = Vec::new();
        let later = interval.periods_from(last.start).skip(1);
        for period in later.take_while(|period| period.start <= until) {
            added.extend(
                self.nodes_of(&last)
                    .map(|node| node.for_period(&last, &period)),
            );
        }

        // A suffix without the year repeats.
        let mut known: HashSet<DataNode> = self.nodes.iter().cloned().collect();
        added.retain(|node| known.insert(node.clone()));
        self.nodes.extend(added);
    }
}

impl Rules {
    /// Returns whether the INTERVAL algorithm splits any table.
    pub fn has_periods(&self) -> bool {
        self.tables.iter().any(|table| table.interval().is_some())
    }

    /// Returns the names of the tables that have `createAhead`.
    pub fn tables_created_ahead(&self) -> impl Iterator<Item = &str> {
        let tables = self.tables.iter();
        tables.filter_map(|table| table.create_ahead.and(Some(&*table.name)))
    }

    /// Adds data nodes to the tables that have `createAhead`. `until` returns the start of a
    /// table's last period. Bound tables get the latest one among them.
    pub fn extend_periods<'a>(&mut self, until: impl Fn(&str) -> Option<&'a str>) {
        let ends: Vec<(usize, DateTime)> = self
            .tables
            .iter()
            .filter_map(|table| Some((table.binding, until(&table.name)?.parse().ok()?)))
            .collect();

        for table in &mut self.tables {
            let group_ends = ends.iter().filter(|(binding, _)| *binding == table.binding);
            if let Some(end) = table
                .create_ahead
                .and(group_ends.map(|(_, end)| *end).max())
            {
                table.extend_periods(end);
                table.group_nodes_by_source(&self.sources);
            }
        }
    }
}

/// How far the physical tables of one logical table reach.
struct Progress {
    /// The start of the last period up to which all tables are ready.
    ready_until: DateTime,
    /// The start of the last period that has rows.
    used_until: DateTime,
    pending: Vec<NewTable>,
}

/// A table's periods, together with the physical tables that exist.
struct StoredPeriods<'a> {
    table: &'a ShardedTable,
    interval: &'a Interval,
    rules: &'a Rules,
    schema: &'a Schema,
}

impl StoredPeriods<'_> {
    fn exists(&self, node: &DataNode) -> bool {
        let source = &self.rules.sources[node.source];
        self.schema.table(source, &node.table).is_some()
    }

    /// Returns `None` if the logical table does not exist, or if its end is far away.
    fn outlook(&self, now: DateTime) -> Option<PeriodOutlook> {
        self.table.nodes.iter().find(|node| self.exists(node))?;

        let has_tables = |period: &Period| {
            let mut nodes = self.table.nodes_of(period).peekable();
            nodes.peek().is_some() && nodes.all(|node| self.exists(node))
        };
        let upcoming: Vec<Period> = self.interval.periods_from(now).take(PERIODS_MAX).collect();
        let end = match upcoming.iter().find(|period| !has_tables(period)) {
            Some(period) => period.start,
            None if upcoming.len() < PERIODS_MAX => self.interval.end()?,
            None => return None,
        };

        let notice = match &upcoming[..] {
            [first, second, ..] => NOTICE.min(second.start.duration_since(first.start) / 2),
            _ => NOTICE,
        };
        // A table whose latest period ended long ago is an archive.
        let is_archive = self.table.create_ahead.is_none() && end <= now && {
            let recent = self
                .interval
                .periods_from(now.saturating_sub(NOTICE))
                .next();
            !recent.is_some_and(|period| has_tables(&period))
        };

        let left = end.duration_since(now);
        Some(PeriodOutlook {
            table: self.table.name.clone(),
            end: format_time(end),
            seconds_left: left.as_secs().try_into().unwrap_or(0),
            is_running_out: left < notice && !is_archive,
        })
    }

    fn plan(&self, now: DateTime, states: &TableStates) -> Option<Progress> {
        let ahead = usize::from(self.table.create_ahead?);
        let last = self.table.last_period()?;
        let wanted = self.interval.periods_from(now).take(ahead + 1).last();
        // An earlier run may have had a higher value of `createAhead`.
        let is_stored = |period: &Period| {
            let mut nodes = self.table.nodes_of(&last);
            nodes.any(|node| self.exists(&node.for_period(&last, period)))
        };
        let mut missing_count = 0;
        // A suffix without the year repeats.
        let mut suffixes = HashSet::new();
        let is_relevant = |period: &Period| {
            let is_missing = !is_stored(period);
            missing_count += usize::from(is_missing);
            let is_wanted = wanted.as_ref().is_some_and(|end| period.start <= end.start);
            suffixes.insert(period.suffix.clone())
                && (!is_missing || is_wanted && missing_count <= PERIODS_MAX)
        };
        let periods = self.interval.periods_from(now.min(last.start));
        let periods: Vec<Period> = periods.take_while(is_relevant).collect();

        let mut extended = self.table.clone();
        extended.extend_periods(periods.last().map_or(last.start, |period| period.start));

        let current = self.interval.periods_from(now).next();
        let (mut ready_until, mut used_until) = (last.start, last.start);
        let mut is_ready_so_far = true;
        let mut pending = Vec::new();
        for period in &periods {
            let is_listed = period.start <= last.start;
            // An operator may have dropped a past table in order to retire it.
            if is_listed && period.start < now && Some(period) != current.as_ref() {
                continue;
            }

            let count_before = pending.len();
            let nodes = extended.nodes_of(period);
            for table in nodes.filter_map(|node| self.new_table(node, period, states)) {
                match table.state {
                    TableState::InUse => used_until = used_until.max(period.start),
                    TableState::Ready => {}
                    TableState::Unchecked | TableState::Different if is_listed => {}
                    _ => pending.push(table),
                }
            }
            is_ready_so_far &= is_listed || pending.len() == count_before;
            if is_ready_so_far {
                ready_until = ready_until.max(period.start);
            }
        }

        // The later periods wait until the last one with rows has become the template.
        if used_until > last.start {
            let used = periods
                .iter()
                .take_while(|period| period.start <= used_until);
            let suffixes: HashSet<&String> = used.map(|period| &period.suffix).collect();
            pending.retain(|table| suffixes.contains(&table.suffix));
            ready_until = used_until;
        }
        Some(Progress {
            ready_until,
            used_until,
            pending,
        })
    }

    /// Returns `None` without a template. The logical table then does not exist yet, and its CREATE
    /// TABLE will create all physical ones.
    fn new_table(
        &self,
        node: &DataNode,
        period: &Period,
        states: &TableStates,
    ) -> Option<NewTable> {
        let prefix = node.table.strip_suffix(&period.suffix)?;
        let template = self.table.nodes.iter().rfind(|other| {
            other.source == node.source && other.table.starts_with(prefix) && self.exists(other)
        })?;

        let source = self.rules.sources[node.source].clone();
        let state = match states.get(&(source.clone(), node.table.clone())) {
            _ if !self.exists(node) => TableState::Missing,
            Some(state) => *state,
            None => TableState::Unchecked,
        };
        Some(NewTable {
            source,
            name: node.table.clone(),
            template: template.table.clone(),
            suffix: period.suffix.clone(),
            template_suffix: template.table[prefix.len()..].to_owned(),
            state,
        })
    }
}

fn format_time(time: DateTime) -> String {
    time.strftime("%Y-%m-%d %H:%M:%S").to_string()
}

impl Planner {
    /// Calls `visit` for each table with periods, and collects its results. There are none if the
    /// time is invalid or the tables of a data source are unknown.
    fn visit_periods<T>(
        &self,
        now: &str,
        visit: impl Fn(&StoredPeriods<'_>, DateTime) -> Option<T>,
    ) -> Vec<T> {
        let schema = self.schema();
        let (Ok(now), None) = (now.parse(), &schema.unread) else {
            return Vec::new();
        };

        let visit_table = |table: &ShardedTable| {
            let periods = StoredPeriods {
                table,
                interval: table.interval()?,
                rules: &self.rules,
                schema: &schema,
            };
            visit(&periods, now)
        };
        self.rules.tables.iter().filter_map(visit_table).collect()
    }

    /// Returns the remaining time of the tables with periods.
    pub fn period_outlooks(&self, now: &str) -> Vec<PeriodOutlook> {
        self.visit_periods(now, |periods, now| periods.outlook(now))
    }

    /// Returns the periods that the tables with `createAhead` should have.
    pub fn period_plans(&self, now: &str, states: &TableStates) -> Vec<PeriodPlan> {
        let plans = self.visit_periods(now, |periods, now| {
            let table = periods.table;
            Some((
                table.binding,
                table.name.clone(),
                periods.plan(now, states)?,
            ))
        });

        let group_end = |binding: usize| {
            let group = plans.iter().filter(|(other, ..)| *other == binding);
            let ready_until = group.clone().map(|(.., other)| other.ready_until).min();
            ready_until.max(group.map(|(.., other)| other.used_until).max())
        };
        plans
            .iter()
            .map(|(binding, table, progress)| PeriodPlan {
                table: table.clone(),
                ready_until: format_time(group_end(*binding).unwrap_or(progress.ready_until)),
                pending: progress.pending.clone(),
            })
            .collect()
    }
}
