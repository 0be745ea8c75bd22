//! Integration tests that use the crate as a proxy does.
#![allow(clippy::unwrap_used, reason = "tests")]

mod alternative_keys;
mod applications;
mod federation;
mod merging;
mod moves;
mod planning;
mod privileges;
mod protection;
mod route_templates;
mod rule_changes;
mod rules;

use diwan_core_document::{Node, parse};
use diwan_proxy_sharding::{Options, Planner, Rules, Schema};

/// Creates a planner from rules that must produce no diagnostics.
fn build_planner(text: &str, sources: &[&str], options: Options) -> Planner {
    let root = parse(text, true).unwrap();
    let rules: Vec<&Node> = root.get("rules").unwrap().items().iter().collect();
    let (rules, diagnostics) = Rules::read(&rules, sources);
    assert_eq!(diagnostics, []);
    Planner::new(rules, options)
}

/// Adds tables given as `name: column type; column type`.
fn add_tables(source: &str, tables: &[&str], schema: &mut Schema) {
    for table in tables {
        let (table, columns) = table.split_once(": ").unwrap();
        for column in columns.split("; ") {
            let (column, kind) = column.split_once(' ').unwrap();
            let extra = if kind.contains("auto") {
                "auto_increment"
            } else {
                ""
            };
            let collation = if kind.contains("bin") {
                "utf8mb4_bin"
            } else {
                "utf8mb4_general_ci"
            };

            let row = [table, column, kind, collation, "NO", "", extra];
            schema.add(source, &row.map(|value| Some(value.as_bytes())));
        }
    }
}
