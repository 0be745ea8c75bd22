//! The checks of foreign keys, triggers, views and stored programs.

use super::Survey;
use crate::cluster::contains_word;
use crate::moves::mysql::{Primary, parent_node, text_rows};
use crate::moves::{MoveError, MovedTable};

/// The foreign keys from and to the tables of the database. A table of another database has a
/// qualified name.
const FOREIGN_KEYS_QUERY: &str = "SELECT CONSTRAINT_NAME, \
    IF(TABLE_SCHEMA = DATABASE(), TABLE_NAME, CONCAT(TABLE_SCHEMA, '.', TABLE_NAME)), \
    IF(REFERENCED_TABLE_SCHEMA = DATABASE(), REFERENCED_TABLE_NAME, \
    CONCAT(REFERENCED_TABLE_SCHEMA, '.', REFERENCED_TABLE_NAME)), \
    LOWER(COLUMN_NAME), LOWER(REFERENCED_COLUMN_NAME) FROM information_schema.KEY_COLUMN_USAGE \
    WHERE REFERENCED_TABLE_NAME IS NOT NULL AND DATABASE() IN (TABLE_SCHEMA, REFERENCED_TABLE_SCHEMA)";
const CASCADES_QUERY: &str = "SELECT CONSTRAINT_NAME, TABLE_NAME \
    FROM information_schema.REFERENTIAL_CONSTRAINTS WHERE CONSTRAINT_SCHEMA = DATABASE() \
    AND NOT (UPDATE_RULE IN ('RESTRICT', 'NO ACTION') AND DELETE_RULE IN ('RESTRICT', 'NO ACTION'))";
/// Queries for the kind, the name, the table and the body of the database's other objects.
const PROGRAM_QUERIES: [&str; 4] = [
    "SELECT 'trigger', TRIGGER_NAME, EVENT_OBJECT_TABLE, ACTION_STATEMENT \
     FROM information_schema.TRIGGERS WHERE TRIGGER_SCHEMA = DATABASE()",
    "SELECT 'view', TABLE_NAME, '', VIEW_DEFINITION \
     FROM information_schema.VIEWS WHERE TABLE_SCHEMA = DATABASE()",
    "SELECT LOWER(ROUTINE_TYPE), ROUTINE_NAME, '', ROUTINE_DEFINITION \
     FROM information_schema.ROUTINES WHERE ROUTINE_SCHEMA = DATABASE()",
    "SELECT 'event', EVENT_NAME, '', EVENT_DEFINITION \
     FROM information_schema.EVENTS WHERE EVENT_SCHEMA = DATABASE()",
];

struct ForeignKey {
    name: String,
    child: String,
    parent: String,
    /// Each column of the child, with that of the parent.
    columns: Vec<(String, String)>,
    cascades: bool,
}

/// A trigger, view, stored routine or event.
struct Program {
    kind: String,
    name: String,
    /// The table of a trigger.
    table: String,
    body: String,
}

pub(super) struct Relations {
    foreign_keys: Vec<ForeignKey>,
    programs: Vec<Program>,
}

impl Relations {
    pub(super) async fn read(primary: &mut Primary) -> Result<Self, MoveError> {
        let cascades = text_rows::<2>(primary.query(CASCADES_QUERY).await?);
        let mut foreign_keys = Vec::<ForeignKey>::new();
        for [name, child, parent, column, referenced] in
            text_rows(primary.query(FOREIGN_KEYS_QUERY).await?)
        {
            let is_same = |key: &&mut ForeignKey| key.name == name && key.child == child;
            match foreign_keys.iter_mut().find(is_same) {
                Some(key) => key.columns.push((column, referenced)),
                None => foreign_keys.push(ForeignKey {
                    cascades: cascades.contains(&[name.clone(), child.clone()]),
                    columns: vec![(column, referenced)],
                    name,
                    child,
                    parent,
                }),
            }
        }

        let mut programs = Vec::new();
        for sql in PROGRAM_QUERIES {
            for [kind, name, table, body] in text_rows(primary.query(sql).await?) {
                programs.push(Program {
                    kind,
                    name,
                    table,
                    body,
                });
            }
        }
        Ok(Self {
            foreign_keys,
            programs,
        })
    }
}

impl Survey<'_> {
    pub(super) fn check_relations(&mut self) {
        let mut problems = Vec::new();
        let mut warnings = Vec::new();
        for (shard, server) in &self.servers[self.active] {
            for key in &server.relations.foreign_keys {
                if let Some(cause) = self.foreign_key_problem(shard, key) {
                    let ForeignKey { name, child, .. } = key;
                    problems.push(format!("{child}: its foreign key {name} {cause}"));
                }
            }

            for program in &server.relations.programs {
                let Program { kind, name, .. } = program;
                if let Some(table) = self.moved_table(shard, &program.table) {
                    problems.push(format!(
                        "{}: its trigger {name} cannot be moved: drop it",
                        table.name
                    ));
                } else if let Some(cause) = self.program_warning(shard, program) {
                    warnings.push(format!("the {kind} {name} {cause}"));
                }
            }
        }

        // A trigger on a copy would repeat its effects for each copied row.
        let side = self.inactive();
        for node in self.tables.iter().flat_map(|table| &table.nodes[side]) {
            let names = [node.table.clone(), node.parked_name(side)];
            for program in &self.servers[side][&node.shard].relations.programs {
                if names
                    .iter()
                    .any(|name| name.eq_ignore_ascii_case(&program.table))
                {
                    let side = side.name();
                    let name = &program.name;
                    problems.push(format!(
                        "the {side} table {node} has the trigger {name}: drop it"
                    ));
                }
            }
        }

        problems
            .into_iter()
            .for_each(|problem| self.refuse(problem));
        warnings.into_iter().for_each(|warning| self.warn(warning));
    }

    fn program_warning(&self, shard: &str, program: &Program) -> Option<String> {
        let is_same = |other: &Program| other.kind == program.kind && other.name == program.name;
        if self.counterpart(self.active, shard).is_none() {
            let mut servers = self.servers[self.inactive()].values();
            let is_created = servers.any(|server| server.relations.programs.iter().any(is_same));
            return (!is_created).then(|| "is not moved: create it again if it is needed".into());
        }

        let nodes = self
            .tables
            .iter()
            .flat_map(|table| &table.nodes[self.active]);
        let mut leaving = nodes.filter(|node| node.shard == shard && !node.is_shared);
        let node = leaving.find(|node| contains_word(program.body.as_bytes(), &node.table))?;
        Some(format!(
            "uses {}, and will fail after the switch",
            node.table
        ))
    }

    fn foreign_key_problem(&self, shard: &str, key: &ForeignKey) -> Option<&'static str> {
        let tables = [&key.child, &key.parent].map(|name| self.moved_table(shard, name));
        match tables {
            [None, None] => None,
            // The parent is a broadcast table that only gains copies.
            [None, Some(parent)] if parent.nodes[self.active].iter().all(|node| node.is_shared) => {
                None
            }
            _ if key.cascades => {
                Some("changes rows that the binary log does not list: drop its actions")
            }
            [Some(child), Some(parent)] if self.keeps_parents(key, child, parent) => None,
            [Some(_), Some(_)] => Some(
                "would cross shards: drop it, broadcast its parent, or shard both tables alike by its columns",
            ),
            _ => Some("links a moved table with one that stays: drop it, or move both"),
        }
    }

    /// Returns whether each row of `child` will be in the database of its parent row.
    fn keeps_parents(&self, key: &ForeignKey, child: &MovedTable, parent: &MovedTable) -> bool {
        let config = &self.sides[self.inactive()];
        let [child_keys, parent_keys] =
            [child, parent].map(|table| config.rules.table_layout(&table.name).shard_keys);
        let mut key_pairs = child_keys.into_iter().zip(parent_keys);

        key_pairs.all(|pair| key.columns.contains(&pair))
            && (0..child.nodes[config.side].len())
                .all(|node| parent_node(config, (child, node), parent).is_some())
    }
}
