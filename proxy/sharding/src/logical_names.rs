//! Translation of the names that the servers use into those that clients use.

use std::collections::HashMap;

use foldhash::fast::RandomState;

use crate::merge::{read_length_encoded, write_length_encoded};
use crate::rules::Rules;

/// Maximum length of an identifier, in characters.
const NAME_CHARS_MAX: usize = 64;

/// The infixes of the constraint names that InnoDB and MySQL generate, as in `t_0_ibfk_1`.
pub(crate) const GENERATED_NAME_INFIXES: [&str; 2] = ["_ibfk_", "_chk_"];

/// The logical names of one database's physical databases, tables, indexes and constraints.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct LogicalNames {
    database: String,
    /// The physical databases whose names differ from the logical name.
    databases: Vec<String>,
    /// The logical name of each physical table whose name differs.
    tables: HashMap<Vec<u8>, String, RandomState>,
}

/// Returns the name under which a shard stores a new foreign key or CHECK constraint. Such a name
/// must be unique within a database, so it gets the suffix that ShardingSphere uses if that fits.
pub(crate) fn new_constraint_name(
    name: &str,
    physical: &str,
    node: usize,
    is_alone: bool,
) -> String {
    let suffixed = format!("{name}_{physical}");
    if suffixed.chars().count() <= NAME_CHARS_MAX {
        suffixed
    } else if is_alone {
        name.to_owned()
    } else {
        format!("{name}${node}")
    }
}

/// Returns the names under which a shard may store an existing index or constraint.
pub(crate) fn stored_names(name: &str, logical: &str, physical: &str, node: usize) -> Vec<String> {
    let mut names = vec![
        name.to_owned(),
        format!("{name}_{physical}"),
        format!("{name}${node}"),
    ];
    names.extend(
        name.strip_prefix(logical)
            .map(|rest| format!("{physical}{rest}")),
    );
    names
}

impl LogicalNames {
    pub(crate) fn new(rules: &Rules, database: &str, physical: &[String]) -> Self {
        let mut tables = HashMap::default();
        for table in &rules.tables {
            for node in table.nodes.iter().filter(|node| *node.table != *table.name) {
                // A server with `lower_case_table_names` reports the name in lower case.
                for name in [node.table.to_lowercase(), node.table.to_string()] {
                    tables
                        .entry(name.into_bytes())
                        .or_insert_with(|| table.name.clone());
                }
            }
        }

        let mut databases = physical.to_vec();
        databases.retain(|name| name != database && !name.is_empty());
        databases.dedup();
        Self {
            database: database.to_owned(),
            databases,
            tables,
        }
    }

    /// Returns whether all names are the same on the servers.
    pub fn is_empty(&self) -> bool {
        self.databases.is_empty() && self.tables.is_empty()
    }

    pub(crate) fn logical_database<'a>(&'a self, name: &'a [u8]) -> &'a [u8] {
        let is_physical = self
            .databases
            .iter()
            .any(|physical| physical.as_bytes().eq_ignore_ascii_case(name));
        if is_physical {
            self.database.as_bytes()
        } else {
            name
        }
    }

    pub(crate) fn logical_table<'a>(&'a self, name: &'a [u8]) -> &'a [u8] {
        self.tables.get(name).map_or(name, String::as_bytes)
    }

    /// Returns the logical name of an index or constraint of a physical table, if it differs.
    pub(crate) fn logical_constraint(&self, name: &[u8], table: &[u8]) -> Option<Vec<u8>> {
        let logical = self.tables.get(table)?;
        if let Some(rest) = name.strip_prefix(table)
            && GENERATED_NAME_INFIXES
                .iter()
                .any(|infix| rest.starts_with(infix.as_bytes()))
        {
            return Some([logical.as_bytes(), rest].concat());
        }

        let suffixed = name
            .strip_suffix(table)
            .and_then(|rest| rest.strip_suffix(b"_"));
        let numbered = || {
            let dollar = name.iter().rposition(|byte| *byte == b'$')?;
            let is_number =
                dollar + 1 < name.len() && name[dollar + 1..].iter().all(u8::is_ascii_digit);
            (is_number && dollar + 1 + table.len() > NAME_CHARS_MAX).then(|| &name[..dollar])
        };
        suffixed.or_else(numbered).map(<[u8]>::to_vec)
    }

    /// Returns the logical name of a constraint whose table is unknown, if it differs.
    pub(crate) fn logical_constraint_of_any_table(&self, name: &[u8]) -> Option<Vec<u8>> {
        // The shortest result has lost the longest suffix.
        let names = self
            .tables
            .keys()
            .filter_map(|table| self.logical_constraint(name, table));
        names.min_by_key(Vec::len)
    }

    /// Appends the payload of a column definition to `out`, with logical names.
    pub fn write_column(&self, payload: &[u8], out: &mut Vec<u8>) {
        let mut rest = payload;
        let [Some(catalog), Some(database), Some(alias), Some(table)] =
            [(); 4].map(|()| read_length_encoded(&mut rest))
        else {
            return out.extend_from_slice(payload);
        };

        let logical = self.logical_table(table);
        let alias = if alias == table { logical } else { alias };
        for text in [catalog, self.logical_database(database), alias, logical] {
            write_length_encoded(out, text);
        }
        out.extend_from_slice(rest);
    }

    /// Replaces the physical names in an error message.
    pub fn message(&self, text: &[u8]) -> Vec<u8> {
        self.replace_physical_names(text, false)
    }

    /// Replaces the physical names in DDL, except inside string literals.
    pub fn definition(&self, text: &[u8]) -> Vec<u8> {
        self.replace_physical_names(text, true)
    }

    fn replace_physical_names(&self, text: &[u8], skips_strings: bool) -> Vec<u8> {
        let is_name =
            |byte: &u8| byte.is_ascii_alphanumeric() || b"_$-".contains(byte) || *byte >= 0x80;

        let mut out = Vec::with_capacity(text.len());
        // The first physical table in the text is the one that owns the constraints.
        let mut owner: Option<&[u8]> = None;
        let mut rest = text;
        let mut is_in_string = false;

        while let Some(first) = rest.first() {
            let length = rest.iter().take_while(|byte| is_name(byte)).count();
            let (word, after) = rest.split_at(length.max(1));
            rest = after;
            is_in_string ^= skips_strings && *first == b'\'';

            if length == 0 || is_in_string {
                out.extend_from_slice(word);
            } else if self.tables.contains_key(word) {
                owner.get_or_insert(word);
                out.extend_from_slice(self.logical_table(word));
            } else if let Some(name) = match owner {
                Some(owner) => self.logical_constraint(word, owner),
                None if skips_strings => None,
                None => self.logical_constraint_of_any_table(word),
            } {
                out.extend(name);
            } else if after.starts_with(b".") || after.starts_with(b"`.") {
                out.extend_from_slice(self.logical_database(word));
            } else {
                out.extend_from_slice(word);
            }
        }

        out
    }
}
