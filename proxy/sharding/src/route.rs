//! Routing of a statement to the data nodes of a sharded table.
//!
//! For reads, extra nodes are slow but correct, so any uncertainty selects all nodes. An inserted
//! row must resolve to exactly one node.

use std::ops::Bound;
use std::sync::Arc;

use crate::Rejection;
use crate::algorithm::{Algorithm, Naming};
use crate::constant::{Constants, Literal, Reach, reach, written};
use crate::hint::Hint;
use crate::key::Key;
use crate::names::Limit;
use crate::rules::{ShardedTable, Strategy};
use crate::schema::Column;
use crate::syntax::{Comparison, Expression, ExpressionKind};

/// Maximum number of key value combinations evaluated per statement.
const COMBINATIONS_MAX: usize = 10_000;

/// Router for one sharded table in one statement.
pub(crate) struct Route<'a, 'f> {
    pub table: &'a ShardedTable,
    pub hint: &'a Hint<'a>,
    pub constants: Constants<'a>,
    /// Function that returns the definition of a key column, if it is known.
    pub column: &'f dyn Fn(&str) -> Option<&'a Column>,
}

/// The constraints on a key column: sets of possible values, and lower and upper bounds.
#[derive(Default)]
struct Known {
    values: Vec<Vec<Reach>>,
    lows: Vec<Bound<Key>>,
    highs: Vec<Bound<Key>>,
}

impl Known {
    /// Widens the constraints to the start of each time's day. Releases before 0.3 ignored the time
    /// of day when they routed a row, so their rows are in the shard of that midnight.
    fn include_midnights(&mut self) {
        let midnight = |key: &Key| match key {
            Key::Time(time) if time.start_of_day() != *time => Some(Key::Time(time.start_of_day())),
            _ => None,
        };

        for values in &mut self.values {
            for index in 0..values.len() {
                if let Reach::Key(key) = &values[index] {
                    values.extend(midnight(key).map(Reach::Key));
                }
            }
        }
        for low in &mut self.lows {
            if let Bound::Included(Key::Time(time)) | Bound::Excluded(Key::Time(time)) = low {
                *low = Bound::Included(Key::Time(time.start_of_day()));
            }
        }
    }
}

impl Route<'_, '_> {
    /// Marks the nodes that may hold matching rows, given the constraints on each key column.
    pub(crate) fn nodes<'s>(&self, limits: &dyn Fn(&str) -> Vec<Limit<'s>>) -> Vec<bool> {
        let table = self.table;
        let mut found = vec![false; table.nodes.len()];
        let known = |strategy: &Strategy| -> Vec<Known> {
            let wants_text = matches!(strategy, Strategy::Columns(_, it) if matches!(**it, Algorithm::Inline(_)));
            let columns = strategy.columns().iter();
            columns
                .map(|name| self.known(name, limits(name), wants_text))
                .collect()
        };
        let (sources, tables) = (known(&table.by_source), known(&table.by_table));
        let by_source = match table.by_source {
            Strategy::None => vec![true; table.layout.len()],
            _ => self.choose(
                &table.by_source,
                &table.source_naming,
                &table.source_names,
                &sources,
                true,
            ),
        };
        for (group, is_chosen) in table.layout.iter().zip(by_source) {
            if !is_chosen {
                continue;
            }
            let chosen = match table.by_table {
                Strategy::None => vec![true; group.tables.len()],
                _ => self.choose(
                    &table.by_table,
                    &table.table_naming,
                    &group.tables,
                    &tables,
                    false,
                ),
            };
            for (node, is_chosen) in group.nodes.iter().zip(chosen) {
                found[*node] = is_chosen;
            }
        }
        found
    }

    fn known(&self, name: &str, limits: Vec<Limit<'_>>, wants_text: bool) -> Known {
        let column = (self.column)(name);
        let reach_of = |expression: &Expression| match self.constants.known(expression) {
            Some(literal) => reach(&literal, column, wants_text),
            None => Reach::Anything,
        };
        let mut known = Known::default();
        for limit in limits {
            match limit {
                Limit::Values(values) => known.values.push(values.iter().map(reach_of).collect()),
                Limit::Rows(rows, at) => {
                    let value = |row: &Expression| match &row.kind {
                        ExpressionKind::Row(items) => {
                            items.get(at).map_or(Reach::Anything, reach_of)
                        }
                        _ => Reach::Anything,
                    };
                    known.values.push(rows.iter().map(value).collect());
                }
                Limit::Any(branches) => {
                    let mut values = Vec::new();
                    collect(branches, &reach_of, &mut values);
                    known.values.push(values);
                }
                Limit::Low(value, included) | Limit::High(value, included) => {
                    let bound = match reach_of(value) {
                        Reach::Key(key) if included => Bound::Included(key),
                        Reach::Key(key) => Bound::Excluded(key),
                        _ => continue,
                    };
                    match limit {
                        Limit::Low(..) => known.lows.push(bound),
                        _ => known.highs.push(bound),
                    }
                }
            }
        }

        if self.table.has_exact_key != Some(true) {
            known.include_midnights();
        }
        known
    }

    fn choose(
        &self,
        strategy: &Strategy,
        naming: &Naming,
        targets: &[Arc<str>],
        known: &[Known],
        is_source: bool,
    ) -> Vec<bool> {
        let all = vec![true; targets.len()];
        match strategy {
            Strategy::None => all,
            Strategy::Hint(algorithm) => {
                let values = self.hint.values(&self.table.name, is_source);
                if values.is_empty() {
                    return all;
                }
                let mut chosen = vec![false; targets.len()];
                for value in values {
                    if let Ok(Some(at)) = algorithm.exact(naming, targets, &[("value", value)]) {
                        chosen[at] = true;
                    }
                }
                chosen
            }
            Strategy::Columns(names, algorithm) => match (&names[..], known) {
                ([name], [known]) => choose_by_one(algorithm, naming, targets, name, known),
                _ => choose_by_several(algorithm, naming, targets, names, known),
            },
        }
    }

    /// Returns the node for an inserted row.
    pub(crate) fn node(&self, value: &dyn Fn(&str) -> Option<Literal>) -> Result<usize, Rejection> {
        let table = self.table;
        if table.nodes.len() == 1 {
            return Ok(0);
        }
        let group = match table.layout.len() {
            1 => 0,
            _ => self.target(
                &table.by_source,
                &table.source_naming,
                &table.source_names,
                value,
                true,
            )?,
        };
        let group = &table.layout[group];
        let at = match group.tables.len() {
            1 => 0,
            _ => self.target(
                &table.by_table,
                &table.table_naming,
                &group.tables,
                value,
                false,
            )?,
        };
        Ok(group.nodes[at])
    }

    fn target(
        &self,
        strategy: &Strategy,
        naming: &Naming,
        targets: &[Arc<str>],
        value: &dyn Fn(&str) -> Option<Literal>,
        is_source: bool,
    ) -> Result<usize, Rejection> {
        let table = &self.table.name;
        let refuse = |reason: String, remedy: &str| Err(Rejection::unsupported(reason, remedy));
        let (keys, algorithm): (Vec<(&str, Key)>, _) = match strategy {
            Strategy::None => {
                return refuse(
                    format!("{table} has no sharding strategy to route the row"),
                    "Configure a databaseStrategy or tableStrategy for the table",
                );
            }
            Strategy::Hint(algorithm) => {
                let [key] = self.hint.values(table, is_source) else {
                    let what = if is_source { "DATABASE" } else { "TABLE" };
                    return refuse(
                        format!("{table} is sharded by hints, and the statement has none"),
                        &format!(
                            "Prefix the statement with /* SHARDINGSPHERE_HINT: \
                             {table}.SHARDING_{what}_VALUE=.. */"
                        ),
                    );
                };
                (vec![("value", key.clone())], algorithm)
            }
            Strategy::Columns(names, algorithm) => {
                let wants_text = matches!(**algorithm, Algorithm::Inline(_));
                let mut keys = Vec::with_capacity(names.len());
                for name in names {
                    let Some(literal) = value(name) else {
                        return refuse(
                            format!("the shard key {table}.{name} has no constant value"),
                            "Provide a literal or a parameter",
                        );
                    };
                    match written(&literal, (self.column)(name), wants_text) {
                        Ok(key) => {
                            (self.column)(name).map_or(Ok(()), |column| column.check_fits(&key))?;
                            keys.push((&**name, key));
                        }
                        Err(why) => {
                            return refuse(
                                format!("the value of the shard key {table}.{name} {why}"),
                                "Use a different value",
                            );
                        }
                    }
                }
                (keys, algorithm)
            }
        };
        let keys: Vec<(&str, &Key)> = keys.iter().map(|(name, key)| (*name, key)).collect();
        let shown = || {
            let texts: Vec<String> = keys
                .iter()
                .map(|(name, key)| format!("{name} = {key}"))
                .collect();
            texts.join(", ")
        };
        match algorithm.exact(naming, targets, &keys) {
            Ok(Some(at)) => Ok(at),
            Ok(None) => refuse(
                format!("{table} has no data node for {}", shown()),
                "The algorithm's result is not among the table's data nodes",
            ),
            Err(why) => refuse(
                format!("{table}, {}: {why}", shown()),
                "Use a different value",
            ),
        }
    }
}

/// Collects the values of a condition such as `a = 1 OR a IN (2, 3)`.
fn collect(
    branches: &[Expression],
    reach_of: &dyn Fn(&Expression) -> Reach,
    values: &mut Vec<Reach>,
) {
    for branch in branches {
        match &branch.kind {
            ExpressionKind::Or(items) => collect(items, reach_of, values),
            ExpressionKind::In(items) => values.extend(items[1..].iter().map(reach_of)),
            ExpressionKind::Compare(Comparison::Equal, sides) => {
                let constant = sides.iter().find(|side| side.is_constant());
                values.push(constant.map_or(Reach::Anything, reach_of));
            }
            _ => values.push(Reach::Anything),
        }
    }
}

fn choose_by_one(
    algorithm: &Algorithm,
    naming: &Naming,
    targets: &[Arc<str>],
    name: &str,
    known: &Known,
) -> Vec<bool> {
    let mut chosen = vec![true; targets.len()];
    let mut restrict = |by: &[bool]| {
        for (chosen, by) in chosen.iter_mut().zip(by) {
            *chosen &= by;
        }
    };
    for values in &known.values {
        let mut found = vec![false; targets.len()];
        for value in values {
            let at = match value {
                Reach::Nothing => continue,
                Reach::Anything => Err(String::new()),
                Reach::Key(key) => algorithm.exact(naming, targets, &[(name, key)]),
            };
            match at {
                Ok(Some(at)) => found[at] = true,
                Ok(None) => {}
                Err(_) => found.fill(true),
            }
        }
        restrict(&found);
    }
    let open = [Bound::Unbounded];
    let or_open = |bounds: &'_ [Bound<Key>]| {
        if bounds.is_empty() {
            open.to_vec()
        } else {
            bounds.iter().take(4).cloned().collect()
        }
    };
    if !known.lows.is_empty() || !known.highs.is_empty() {
        for low in &or_open(&known.lows) {
            for high in &or_open(&known.highs) {
                if let Ok(found) = algorithm.range(naming, targets, low.as_ref(), high.as_ref()) {
                    restrict(&found);
                }
            }
        }
    }
    chosen
}

fn choose_by_several(
    algorithm: &Algorithm,
    naming: &Naming,
    targets: &[Arc<str>],
    names: &[String],
    known: &[Known],
) -> Vec<bool> {
    let all = vec![true; targets.len()];
    let mut combinations: Vec<Vec<&Key>> = vec![Vec::new()];
    for known in known {
        let Some(values) = known.values.iter().min_by_key(|values| values.len()) else {
            return all;
        };
        if values.contains(&Reach::Anything) || combinations.len() * values.len() > COMBINATIONS_MAX
        {
            return all;
        }
        let keys = values.iter().filter_map(|value| match value {
            Reach::Key(key) => Some(key),
            _ => None,
        });
        let keys: Vec<&Key> = keys.collect();
        combinations = combinations
            .iter()
            .flat_map(|before| keys.iter().map(|key| [&before[..], &[*key]].concat()))
            .collect();
    }
    let mut chosen = vec![false; targets.len()];
    for keys in combinations {
        let keys: Vec<(&str, &Key)> = names.iter().map(|name| &**name).zip(keys).collect();
        match algorithm.exact(naming, targets, &keys) {
            Ok(Some(at)) => chosen[at] = true,
            Ok(None) => {}
            Err(_) => return all,
        }
    }
    chosen
}
