//! Routing of a statement to the data nodes of a sharded table.
//!
//! For reads, extra nodes are slow but correct, so any uncertainty selects all nodes. An inserted
//! row must resolve to exactly one node.

use std::ops::Bound;
use std::sync::Arc;

use crate::Rejection;
use crate::algorithm::ShardKeyError;
use crate::algorithm::{Algorithm, NamingScheme};
use crate::constant::{Constants, KeyMatch, Literal, matching_keys, stored_key};
use crate::hint::Hint;
use crate::key::Key;
use crate::names::Constraint;
use crate::rules::{AlternativeKey, ShardedTable, Strategy};
use crate::schema::Column;
use crate::syntax::{Comparison, Expression, ExpressionKind};

/// Maximum number of key value combinations evaluated per statement.
const COMBINATIONS_MAX: usize = 10_000;

/// Router for one sharded table in one statement.
pub(crate) struct TableRouter<'a, 'f> {
    pub table: &'a ShardedTable,
    pub hint: &'a Hint<'a>,
    pub constants: Constants<'a>,
    /// Function that returns the definition of a key column, if it is known.
    pub column: &'f dyn Fn(&str) -> Option<&'a Column>,
}

/// The constraints on a key column: sets of possible values, and lower and upper bounds.
#[derive(Default)]
struct KeyConstraints {
    values: Vec<Vec<KeyMatch>>,
    lows: Vec<Bound<Key>>,
    highs: Vec<Bound<Key>>,
}

impl KeyConstraints {
    /// Widens the constraints to the start of each time's day. Releases before 0.3 ignored the time
    /// of day when they routed a row, so their rows are in the shard of that midnight.
    fn include_midnights(&mut self) {
        let midnight = |key: &Key| match key {
            Key::Time(time) if time.start_of_day() != *time => Some(Key::Time(time.start_of_day())),
            _ => None,
        };

        for values in &mut self.values {
            for index in 0..values.len() {
                if let KeyMatch::Key(key) = &values[index] {
                    values.extend(midnight(key).map(KeyMatch::Key));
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

impl TableRouter<'_, '_> {
    /// Marks the nodes that may hold matching rows, given the constraints on each key column.
    pub(crate) fn matching_nodes<'s>(
        &self,
        constraints_on: &dyn Fn(&str) -> Vec<Constraint<'s>>,
    ) -> Vec<bool> {
        let table = self.table;
        let mut selected = vec![false; table.nodes.len()];

        let constraints_of = |strategy: &Strategy| -> Vec<KeyConstraints> {
            let wants_text = matches!(
            strategy,
            Strategy::Columns(_, algorithm) if matches!(**algorithm, Algorithm::Inline(_))
            );
            let columns = strategy.columns().iter();
            columns
                .map(|name| self.constraints(name, constraints_on(name), wants_text))
                .collect()
        };
        let source_constraints = constraints_of(&table.by_source);
        let table_constraints = constraints_of(&table.by_table);

        // Routing has two levels: first the data sources, and then the tables within each of them.
        let by_source = match table.by_source {
            Strategy::None => vec![true; table.layout.len()],
            _ => self.choose_targets(
                &table.by_source,
                &table.source_naming,
                &table.source_names,
                &source_constraints,
                true,
            ),
        };

        for (group, is_chosen) in table.layout.iter().zip(by_source) {
            if !is_chosen {
                continue;
            }
            let chosen = match table.by_table {
                Strategy::None => vec![true; group.tables.len()],
                _ => self.choose_targets(
                    &table.by_table,
                    &table.table_naming,
                    &group.tables,
                    &table_constraints,
                    false,
                ),
            };
            for (node, is_chosen) in group.nodes.iter().zip(chosen) {
                selected[*node] = is_chosen;
            }
        }

        for alternative in &table.alternative_keys {
            let conditions = constraints_on(&alternative.column);
            self.restrict_by_alternative(alternative, conditions, &mut selected);
        }
        selected
    }

    /// Deselects the nodes that cannot have the given values of an alternative key.
    fn restrict_by_alternative(
        &self,
        alternative: &AlternativeKey,
        conditions: Vec<Constraint<'_>>,
        selected: &mut [bool],
    ) {
        for values in self
            .constraints(&alternative.column, conditions, true)
            .values
        {
            let mut allowed = vec![false; selected.len()];
            for value in &values {
                let node = match value {
                    KeyMatch::Nothing => continue,
                    KeyMatch::Anything => None,
                    KeyMatch::Key(key) => self.node_for_alternative(alternative, key).ok(),
                };
                match node {
                    Some(node) => allowed[node] = true,
                    None => allowed.fill(true),
                }
            }
            for (is_selected, is_allowed) in selected.iter_mut().zip(allowed) {
                *is_selected &= is_allowed;
            }
        }
    }

    /// Returns the node that a value of an alternative key selects.
    fn node_for_alternative(
        &self,
        alternative: &AlternativeKey,
        key: &Key,
    ) -> Result<usize, Rejection> {
        let name = &alternative.column;
        let reject = |reason: String| {
            Rejection::unsupported(
                format!("{}, {name} = {key}: {reason}", self.table.name),
                "Use a different value",
            )
        };

        let shard_key = alternative
            .expression
            .evaluate(&[(name, key)])
            .map_err(|reason| reject(reason.to_string()))?;
        self.node_for_shard_keys(&|_| Some(Literal::Text(shard_key.clone().into_bytes())))
            .map_err(|rejection| reject(rejection.reason))
    }

    /// Converts the conditions on the key column `name` to key values and bounds. A bound that
    /// cannot be converted is dropped, and such a value matches any shard.
    fn constraints(
        &self,
        name: &str,
        conditions: Vec<Constraint<'_>>,
        wants_text: bool,
    ) -> KeyConstraints {
        let column = (self.column)(name);
        let keys_of = |expression: &Expression| match self.constants.known_value(expression) {
            Some(literal) => matching_keys(&literal, column, wants_text),
            None => KeyMatch::Anything,
        };

        let mut constraints = KeyConstraints::default();
        for condition in conditions {
            match condition {
                Constraint::Values(values) => constraints
                    .values
                    .push(values.iter().map(keys_of).collect()),
                Constraint::Rows(rows, index) => {
                    let value = |row: &Expression| match &row.kind {
                        ExpressionKind::Row(items) => {
                            items.get(index).map_or(KeyMatch::Anything, keys_of)
                        }
                        _ => KeyMatch::Anything,
                    };
                    constraints.values.push(rows.iter().map(value).collect());
                }
                Constraint::Any(branches) => {
                    let mut values = Vec::new();
                    collect_or_values(branches, &keys_of, &mut values);
                    constraints.values.push(values);
                }
                Constraint::Low(value, included) | Constraint::High(value, included) => {
                    let bound = match keys_of(value) {
                        KeyMatch::Key(key) if included => Bound::Included(key),
                        KeyMatch::Key(key) => Bound::Excluded(key),
                        _ => continue,
                    };
                    match condition {
                        Constraint::Low(..) => constraints.lows.push(bound),
                        _ => constraints.highs.push(bound),
                    }
                }
            }
        }

        if self.table.has_exact_key != Some(true) {
            constraints.include_midnights();
        }
        constraints
    }

    fn choose_targets(
        &self,
        strategy: &Strategy,
        naming: &NamingScheme,
        targets: &[Arc<str>],
        constraints: &[KeyConstraints],
        is_source: bool,
    ) -> Vec<bool> {
        let all_targets = vec![true; targets.len()];

        match strategy {
            Strategy::None => all_targets,
            Strategy::Hint(algorithm) => {
                let values = self.hint.hinted_keys(&self.table.name, is_source);
                if values.is_empty() {
                    return all_targets;
                }

                let mut chosen = vec![false; targets.len()];
                for value in values {
                    if let Ok(Some(index)) =
                        algorithm.target_for_keys(naming, targets, &[("value", value)])
                    {
                        chosen[index] = true;
                    }
                }
                chosen
            }
            Strategy::Columns(names, algorithm) => match (&names[..], constraints) {
                ([name], [constraints]) => {
                    choose_by_single_key(algorithm, naming, targets, name, constraints)
                }
                _ => choose_by_composite_key(algorithm, naming, targets, names, constraints),
            },
        }
    }

    /// Returns the node for an inserted row, on which all of its keys must agree.
    pub(crate) fn node_for_row(
        &self,
        value: &dyn Fn(&str) -> Option<Literal>,
    ) -> Result<usize, Rejection> {
        let table = self.table;
        let node = self.node_for_shard_keys(value)?;

        for alternative in table
            .alternative_keys
            .iter()
            .filter(|_| table.nodes.len() > 1)
        {
            let name = &alternative.column;
            let literal = value(name);
            // No condition that selects a shard matches NULL.
            if literal == Some(Literal::Null) {
                continue;
            }

            let key = self.row_key(name, literal, true)?;
            if self.node_for_alternative(alternative, &key)? != node {
                return Err(Rejection::unsupported(
                    format!(
                        "{}.{name} = {key} selects another shard than the row's {}",
                        table.name,
                        table.key_columns().join(", ")
                    ),
                    "Provide values that agree, or correct the table's alternativeKeys",
                ));
            }
        }
        Ok(node)
    }

    fn node_for_shard_keys(
        &self,
        value: &dyn Fn(&str) -> Option<Literal>,
    ) -> Result<usize, Rejection> {
        let table = self.table;
        if table.nodes.len() == 1 {
            return Ok(0);
        }

        let group = match table.layout.len() {
            1 => 0,
            _ => self.target_for_row(
                &table.by_source,
                &table.source_naming,
                &table.source_names,
                value,
                true,
            )?,
        };
        let group = &table.layout[group];

        let index = match group.tables.len() {
            1 => 0,
            _ => self.target_for_row(
                &table.by_table,
                &table.table_naming,
                &group.tables,
                value,
                false,
            )?,
        };
        Ok(group.nodes[index])
    }

    /// Returns the index of the target that stores a new row, at one level of routing. The
    /// `targets` are data sources if `is_source` is set, and tables otherwise. `value` returns the
    /// row's value for a column.
    fn target_for_row(
        &self,
        strategy: &Strategy,
        naming: &NamingScheme,
        targets: &[Arc<str>],
        row_value: &dyn Fn(&str) -> Option<Literal>,
        is_source: bool,
    ) -> Result<usize, Rejection> {
        let table = &self.table.name;
        let reject = |reason: String, remedy: &str| Err(Rejection::unsupported(reason, remedy));

        let (keys, algorithm): (Vec<(&str, Key)>, _) = match strategy {
            Strategy::None => {
                return reject(
                    format!("{table} has no sharding strategy to route the row"),
                    "Configure a databaseStrategy or tableStrategy for the table",
                );
            }

            Strategy::Hint(algorithm) => {
                let [key] = self.hint.hinted_keys(table, is_source) else {
                    let level = if is_source { "DATABASE" } else { "TABLE" };
                    return reject(
                        format!("{table} is sharded by hints, and the statement has none"),
                        &format!(
                            "Prefix the statement with /* SHARDINGSPHERE_HINT: \
                             {table}.SHARDING_{level}_VALUE=.. */"
                        ),
                    );
                };
                (vec![("value", key.clone())], algorithm)
            }

            Strategy::Columns(names, algorithm) => {
                (self.row_keys(names, algorithm, row_value)?, algorithm)
            }
        };

        let keys: Vec<(&str, &Key)> = keys.iter().map(|(name, key)| (*name, key)).collect();
        let describe_keys = || {
            let texts: Vec<String> = keys
                .iter()
                .map(|(name, key)| format!("{name} = {key}"))
                .collect();
            texts.join(", ")
        };

        match algorithm.target_for_keys(naming, targets, &keys) {
            Ok(Some(index)) => Ok(index),
            Ok(None) => reject(
                format!("{table} has no data node for {}", describe_keys()),
                "The algorithm's result is not among the table's data nodes",
            ),
            Err(reason) => reject(
                format!("{table}, {}: {reason}", describe_keys()),
                "Use a different value",
            ),
        }
    }

    /// Returns the values that a new row will have in the key columns `names`.
    fn row_keys<'n>(
        &self,
        names: &'n [String],
        algorithm: &Algorithm,
        row_value: &dyn Fn(&str) -> Option<Literal>,
    ) -> Result<Vec<(&'n str, Key)>, Rejection> {
        let wants_text = matches!(algorithm, Algorithm::Inline(_));
        names
            .iter()
            .map(|name| Ok((&**name, self.row_key(name, row_value(name), wants_text)?)))
            .collect()
    }

    /// Returns the key that the column `name` holds after `literal` has been written to it.
    pub(crate) fn row_key(
        &self,
        name: &str,
        literal: Option<Literal>,
        wants_text: bool,
    ) -> Result<Key, Rejection> {
        let table = &self.table.name;
        let literal = literal.ok_or_else(|| {
            Rejection::unsupported(
                format!("the shard key {table}.{name} has no constant value"),
                "Provide a literal or a parameter",
            )
        })?;

        let column = (self.column)(name);
        let key = stored_key(&literal, column, wants_text).map_err(|reason| {
            Rejection::unsupported(
                format!("the value of the shard key {table}.{name} {reason}"),
                "Use a different value",
            )
        })?;
        if let Some(column) = column {
            column.check_fits(&key)?;
        }
        Ok(key)
    }
}

/// Collects the values of a condition such as `a = 1 OR a IN (2, 3)`.
fn collect_or_values(
    branches: &[Expression],
    keys_of: &dyn Fn(&Expression) -> KeyMatch,
    values: &mut Vec<KeyMatch>,
) {
    for branch in branches {
        match &branch.kind {
            ExpressionKind::Or(items) => collect_or_values(items, keys_of, values),
            ExpressionKind::In(items) => values.extend(items[1..].iter().map(keys_of)),
            ExpressionKind::Compare(Comparison::Equal, sides) => {
                let constant = sides.iter().find(|side| side.is_constant());
                values.push(constant.map_or(KeyMatch::Anything, keys_of));
            }
            _ => values.push(KeyMatch::Anything),
        }
    }
}

/// Marks the targets that satisfy all constraints on the only key column, `name`.
fn choose_by_single_key(
    algorithm: &Algorithm,
    naming: &NamingScheme,
    targets: &[Arc<str>],
    name: &str,
    constraints: &KeyConstraints,
) -> Vec<bool> {
    let mut chosen = vec![true; targets.len()];
    let mut restrict = |allowed: &[bool]| {
        for (chosen, allowed) in chosen.iter_mut().zip(allowed) {
            *chosen &= allowed;
        }
    };

    // A list allows the targets of its values. A value that cannot be routed allows all targets.
    for values in &constraints.values {
        let mut selected = vec![false; targets.len()];
        for value in values {
            let index = match value {
                KeyMatch::Nothing => continue,
                KeyMatch::Anything => Err(ShardKeyError::Missing),
                KeyMatch::Key(key) => algorithm.target_for_keys(naming, targets, &[(name, key)]),
            };
            match index {
                Ok(Some(index)) => selected[index] = true,
                Ok(None) => {}
                Err(_) => selected.fill(true),
            }
        }
        restrict(&selected);
    }

    // Each pair of a lower and an upper bound is a range. Only the first few bounds are used, which
    // limits the work and can only select more targets.
    let unbounded = [Bound::Unbounded];
    let or_unbounded = |bounds: &'_ [Bound<Key>]| {
        if bounds.is_empty() {
            unbounded.to_vec()
        } else {
            bounds.iter().take(4).cloned().collect()
        }
    };
    if !constraints.lows.is_empty() || !constraints.highs.is_empty() {
        for low in &or_unbounded(&constraints.lows) {
            for high in &or_unbounded(&constraints.highs) {
                if let Ok(selected) =
                    algorithm.targets_for_range(naming, targets, low.as_ref(), high.as_ref())
                {
                    restrict(&selected);
                }
            }
        }
    }

    chosen
}

/// Marks the targets for a key of several columns, by routing each combination of their possible
/// values. `constraints` has one entry for each of `names`.
fn choose_by_composite_key(
    algorithm: &Algorithm,
    naming: &NamingScheme,
    targets: &[Arc<str>],
    names: &[String],
    constraints: &[KeyConstraints],
) -> Vec<bool> {
    let all_targets = vec![true; targets.len()];

    let mut combinations: Vec<Vec<&Key>> = vec![Vec::new()];
    for constraints in constraints {
        // All lists of a column must hold, so the shortest one is enough.
        let Some(values) = constraints.values.iter().min_by_key(|values| values.len()) else {
            return all_targets;
        };
        if values.contains(&KeyMatch::Anything)
            || combinations.len() * values.len() > COMBINATIONS_MAX
        {
            return all_targets;
        }

        let keys = values.iter().filter_map(|value| match value {
            KeyMatch::Key(key) => Some(key),
            _ => None,
        });
        let keys: Vec<&Key> = keys.collect();
        combinations = combinations
            .iter()
            .flat_map(|prefix| keys.iter().map(|key| [&prefix[..], &[*key]].concat()))
            .collect();
    }

    let mut chosen = vec![false; targets.len()];
    for keys in combinations {
        let keys: Vec<(&str, &Key)> = names.iter().map(|name| &**name).zip(keys).collect();
        match algorithm.target_for_keys(naming, targets, &keys) {
            Ok(Some(index)) => chosen[index] = true,
            Ok(None) => {}
            Err(_) => return all_targets,
        }
    }
    chosen
}
