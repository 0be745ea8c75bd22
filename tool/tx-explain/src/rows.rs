//! The rows that an AT branch has changed, and Seata's check for dirty ones.

use std::collections::HashMap;
use std::rc::Rc;

use crate::error::{ExplainError, Result};
use crate::java_value::decode_value;
use crate::sql::quote_identifier;
use crate::table::Table;
use crate::undo_log::{ImageRow, Statement};
use crate::value::Value;
use crate::zone::Zones;

/// Some values of a row, each with the index of its column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cells(pub(crate) Vec<(usize, Value)>);

/// A version of a row. It is `None` if the row does not exist.
pub(crate) type Version = Option<Cells>;

impl Cells {
    pub(crate) fn get(&self, column: usize) -> Option<&Value> {
        let mut cells = self.0.iter();
        cells.find_map(|(index, value)| (*index == column).then_some(value))
    }

    pub(crate) fn set(&mut self, column: usize, value: Value) {
        match self.0.binary_search_by_key(&column, |(index, _)| *index) {
            Ok(position) => self.0[position].1 = value,
            Err(position) => self.0.insert(position, (column, value)),
        }
    }

    /// Returns whether `current` has this value of an image in its column.
    pub(crate) fn has(&self, column: usize, image: &Value) -> bool {
        self.get(column)
            .is_some_and(|current| image.matches(current))
    }
}

/// Returns whether a row is as an image describes it. Columns outside the image do not matter.
pub(crate) fn matches(image: &Version, current: &Version) -> bool {
    match (image, current) {
        (Some(image), Some(current)) => image
            .0
            .iter()
            .all(|(column, value)| current.has(*column, value)),
        _ => image.is_none() && current.is_none(),
    }
}

/// Returns the row that results from writing `image` over `current`.
pub(crate) fn overwritten(current: Version, image: &Version) -> Version {
    let mut cells = current.unwrap_or_default();
    for (column, value) in &image.as_ref()?.0 {
        cells.set(*column, value.clone());
    }
    Some(cells)
}

/// A row, with the combined effect of all statements of the branch.
pub(crate) struct Row {
    pub(crate) table: Rc<Table>,
    /// The SQL condition that selects the row by its primary key.
    pub(crate) key: String,
    pub(crate) key_columns: Vec<usize>,
    pub(crate) before: Version,
    pub(crate) after: Version,
    /// The current values of the columns in `before` and `after`.
    pub(crate) now: Version,
    /// Positions of the first and the last statement that have changed the row.
    pub(crate) first_statement: usize,
    pub(crate) last_statement: usize,
}

impl Row {
    /// Returns a name that is the same in all branches.
    pub(crate) fn id(&self) -> String {
        format!("{} {}", self.table.name, self.key)
    }

    pub(crate) fn is_dirty(&self) -> bool {
        !matches(&self.after, &self.now)
    }

    /// Returns whether one of the images has a value for the column.
    pub(crate) fn has_column(&self, column: usize) -> bool {
        let mut images = self.before.iter().chain(&self.after);
        images.any(|image| image.get(column).is_some())
    }
}

/// The effect of one statement on one row.
struct Change {
    row: usize,
    before: Version,
    after: Version,
}

/// The rows that a branch has changed, in the order of their first change.
#[derive(Default)]
pub(crate) struct BranchRows {
    pub(crate) rows: Vec<Row>,
    indexes: HashMap<String, usize>,
    statements: Vec<Vec<Change>>,
}

impl BranchRows {
    /// Adds the branch's next statement.
    pub(crate) fn add(
        &mut self,
        statement: &Statement,
        table: &Rc<Table>,
        zones: &Zones,
    ) -> Result<()> {
        let mut rows: Vec<Row> = Vec::new();
        let mut positions = HashMap::new();
        for image in &statement.before_image.rows.1 {
            let (row, cells) = decode_row(image, table, zones)?;
            positions.insert(row.key.clone(), rows.len());
            rows.push(Row {
                before: Some(cells),
                ..row
            });
        }
        for image in &statement.after_image.rows.1 {
            let (row, cells) = decode_row(image, table, zones)?;
            match positions.get(&row.key) {
                Some(position) => rows[*position].after = Some(cells),
                None => rows.push(Row {
                    after: Some(cells),
                    ..row
                }),
            }
        }

        // The client neither checks nor undoes a statement that has changed nothing.
        if rows.iter().any(|row| row.before != row.after) {
            let changes = rows.into_iter().map(|row| self.add_change(row)).collect();
            self.statements.push(changes);
        }
        Ok(())
    }

    fn add_change(&mut self, row: Row) -> Change {
        let change = Change {
            row: *self.indexes.entry(row.id()).or_insert(self.rows.len()),
            before: row.before.clone(),
            after: row.after.clone(),
        };

        let position = self.statements.len();
        match self.rows.get_mut(change.row) {
            Some(earlier) => {
                earlier.last_statement = position;
                earlier.before = overwritten(row.before, &earlier.before);
                earlier.after = overwritten(earlier.after.take(), &row.after);
            }
            None => self.rows.push(Row {
                first_statement: position,
                last_statement: position,
                ..row
            }),
        }
        change
    }

    /// Returns the rows after a rollback that starts from `versions`, or `None` if it would fail.
    ///
    /// The client undoes the last statement first. It requires all rows of a statement to equal the
    /// after image, and skips the statement if all of them equal the before image
    /// (`apache/incubator-seata:rm-datasource/src/main/java/org/apache/seata/rm/datasource/undo/
    /// AbstractUndoExecutor.java`).
    pub(crate) fn roll_back(&self, mut versions: Vec<Version>) -> Option<Vec<Version>> {
        for changes in self.statements.iter().rev() {
            if changes
                .iter()
                .all(|change| matches(&change.after, &versions[change.row]))
            {
                for change in changes {
                    versions[change.row] = overwritten(versions[change.row].take(), &change.before);
                }
            } else if !changes
                .iter()
                .all(|change| matches(&change.before, &versions[change.row]))
            {
                return None;
            }
        }
        Some(versions)
    }

    /// Returns one version of each row.
    pub(crate) fn versions(&self, version: &dyn Fn(&Row) -> Version) -> Vec<Version> {
        self.rows.iter().map(version).collect()
    }
}

/// Returns the row that an image refers to, without any version, and the image's values.
fn decode_row(image: &ImageRow, table: &Rc<Table>, zones: &Zones) -> Result<(Row, Cells)> {
    let mut cells = Cells::default();
    let mut key = Cells::default();
    for field in &image.fields.1 {
        let column = table.column_index(&field.name)?;
        let value = decode_value(field.value, &table.columns[column], zones)?;
        if field.is_key() {
            key.set(column, value.clone());
        }
        cells.set(column, value);
    }
    if key.0.is_empty() {
        return Err(ExplainError::Invalid("a row has no primary key"));
    }

    let condition = |(column, value): &(usize, Value)| {
        let name = quote_identifier(&table.columns[*column].name);
        format!("{name} = {}", value.literal())
    };
    let row = Row {
        table: Rc::clone(table),
        key: Vec::from_iter(key.0.iter().map(condition)).join(" AND "),
        key_columns: key.0.iter().map(|(column, _)| *column).collect(),
        before: None,
        after: None,
        now: None,
        first_statement: 0,
        last_statement: 0,
    };
    Ok((row, cells))
}
