//! The DistSQL statements that change a configuration, as edits of its YAML tree.

use diwan_core_document::{Node, TAG, Value};

use super::clause::Clause;
use super::yaml::{entry_mut, new_node, remove_key, scalar_text, set_text, write_yaml};
use crate::Rejection;
use crate::rules::read::map_entries;

/// The keys of a table that DistSQL defines. `ALTER` keeps all others.
const TABLE_KEYS: [&str; 7] = [
    "actualDataNodes",
    "actualDataSources",
    "databaseStrategy",
    "tableStrategy",
    "shardingStrategy",
    "keyGenerateStrategy",
    "auditStrategy",
];

const KEY_EPOCH: &str = "epoch-utc-offset";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    CreateRule,
    AlterRule,
    RegisterUnit,
}

impl Operation {
    pub(super) const ALL: [(&str, Self); 3] = [
        ("CREATE SHARDING TABLE RULE", Self::CreateRule),
        ("ALTER SHARDING TABLE RULE", Self::AlterRule),
        ("REGISTER STORAGE UNIT", Self::RegisterUnit),
    ];
}

/// A DistSQL statement that changes the configuration of a logical database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleChange {
    pub(super) operation: Operation,
    /// Whether the statement has `IF NOT EXISTS`.
    pub(super) skips_existing: bool,
    pub(super) definitions: Vec<Clause>,
}

impl RuleChange {
    /// Edits the top-level mapping of a database's file. The caller must validate the result.
    ///
    /// # Errors
    ///
    /// Fails if a definition is incomplete, or its object exists or is missing unexpectedly.
    pub fn apply(&self, root: &mut Node) -> Result<(), Rejection> {
        for definition in &self.definitions {
            match self.operation {
                // The proxy checks the privilege for XA recovery in any case.
                Operation::RegisterUnit if definition.has_name("CHECK_PRIVILEGES") => {}
                Operation::RegisterUnit => {
                    self.register_storage_unit(definition, entry_mut(root, "dataSources"))?
                }
                _ => {
                    let mut rules = root
                        .get("rules")
                        .map(Node::items)
                        .unwrap_or_default()
                        .to_vec();
                    self.define_table(definition, sharding_rule_mut(&mut rules))?;
                    entry_mut(root, "rules").value = Value::List(rules);
                }
            }
        }
        Ok(())
    }

    fn reject_duplicate(&self, kind: &str, name: &str) -> Result<(), Rejection> {
        if self.skips_existing {
            return Ok(());
        }
        Err(Rejection::new(
            1050,
            b"42S01",
            format!("the {kind} {name} already exists"),
            "",
        ))
    }

    fn register_storage_unit(&self, unit: &Clause, sources: &mut Node) -> Result<(), Rejection> {
        if sources.get(&unit.name).is_some() {
            return self.reject_duplicate("storage unit", &unit.name);
        }

        let url = if let Some(url) = unit.find_child("URL") {
            unit.check_children("URL USER PASSWORD PROPERTIES")?;
            url.required_value()?.to_owned()
        } else {
            unit.check_children("HOST PORT DB USER PASSWORD PROPERTIES")?;
            format!(
                "jdbc:mysql://{}:{}/{}",
                unit.child_value("HOST")?,
                unit.child_value("PORT")?,
                unit.child_value("DB")?
            )
        };

        let source = entry_mut(sources, &unit.name);
        set_text(source, "url", &url);
        set_text(source, "username", unit.child_value("USER")?);
        if let Some(password) = unit.find_child("PASSWORD") {
            set_text(source, "password", password.required_value()?);
        }
        unit.find_child("PROPERTIES")
            .map_or(Ok(()), |properties| set_properties(source, properties))
    }

    /// Creates or replaces the rule of one table in the `!SHARDING` node `rule`.
    fn define_table(&self, definition: &Clause, rule: &mut Node) -> Result<(), Rejection> {
        let name = &definition.name;
        let existing = ["tables", "autoTables"]
            .into_iter()
            .find_map(|section| Some((section, rule.get(section)?.get(name)?.clone())));

        let (former_section, mut table) = match (existing, self.operation) {
            (Some(existing), Operation::AlterRule) => existing,
            (Some(_), _) => return self.reject_duplicate("sharding table rule", name),
            (None, Operation::AlterRule) => {
                let reason = format!("the sharding table rule {name} does not exist");
                return Err(Rejection::new(
                    1146,
                    b"42S02",
                    reason,
                    "Use CREATE SHARDING TABLE RULE",
                ));
            }
            (None, _) => ("", new_node(Value::Null)),
        };

        // Keep the table's other settings, and replace those that the statement defines.
        let former_epoch = key_epoch(&table, rule);
        TABLE_KEYS
            .iter()
            .for_each(|key| remove_key(&mut table, key));

        let section = define_nodes(definition, &mut table, rule)?;
        define_key_and_audit(definition, &mut table, rule)?;
        if let Some(epoch) = former_epoch.filter(|_| key_epoch(&table, rule).is_none()) {
            let reason = format!("without {KEY_EPOCH}, the generated keys of {name} could repeat");
            let remedy = format!("Add '{KEY_EPOCH}'='{epoch}' to the key generator's PROPERTIES");
            return Err(Rejection::unsupported(reason, remedy));
        }

        // The table may have moved between `tables` and `autoTables`.
        if !former_section.is_empty() && former_section != section {
            remove_key(entry_mut(rule, former_section), name);
        }
        *entry_mut(entry_mut(rule, section), name) = table;
        Ok(())
    }
}

/// Returns the epoch of a table's key generator, if it has an explicit one.
fn key_epoch(table: &Node, rule: &Node) -> Option<String> {
    let name = scalar_text(table.get("keyGenerateStrategy")?.get("keyGeneratorName"));
    let offset = rule
        .get("keyGenerators")?
        .get(&name)?
        .get("props")?
        .get(KEY_EPOCH)?;
    Some(scalar_text(Some(offset)))
}

/// Returns the `!SHARDING` rule, and creates it if necessary.
fn sharding_rule_mut(rules: &mut Vec<Node>) -> &mut Node {
    let position = rules
        .iter()
        .position(|rule| scalar_text(rule.get(TAG)) == "SHARDING");
    if position.is_none() {
        rules.insert(0, new_node(Value::Null));
        set_text(&mut rules[0], TAG, "SHARDING");
    }
    &mut rules[position.unwrap_or(0)]
}

/// Sets a table's data nodes and strategies, and returns the section in which it belongs.
fn define_nodes(
    definition: &Clause,
    table: &mut Node,
    rule: &mut Node,
) -> Result<&'static str, Rejection> {
    // With storage units instead of data nodes, the algorithm determines the physical tables.
    if let Some(units) = definition.find_child("STORAGE_UNITS") {
        definition.check_children(
            "STORAGE_UNITS SHARDING_COLUMN TYPE KEY_GENERATE_STRATEGY AUDIT_STRATEGY",
        )?;
        let algorithm = add_algorithm(
            entry_mut(rule, "shardingAlgorithms"),
            &definition.name,
            definition,
        )?;

        set_text(table, "actualDataSources", &units.joined_child_names());
        let strategy = entry_mut(entry_mut(table, "shardingStrategy"), "standard");
        set_text(
            strategy,
            "shardingColumn",
            definition.child_value("SHARDING_COLUMN")?,
        );
        set_text(strategy, "shardingAlgorithmName", &algorithm);
        return Ok("autoTables");
    }

    definition.check_children(
        "DATANODES DATABASE_STRATEGY TABLE_STRATEGY KEY_GENERATE_STRATEGY AUDIT_STRATEGY",
    )?;
    set_text(
        table,
        "actualDataNodes",
        &definition.required_child("DATANODES")?.joined_child_names(),
    );
    for level in ["database", "table"] {
        if let Some(strategy) = definition.find_child(&format!("{level}_STRATEGY")) {
            let prefix = format!("{}_{level}", definition.name);
            define_strategy(
                strategy,
                &prefix,
                entry_mut(table, &format!("{level}Strategy")),
                rule,
            )?;
        }
    }
    Ok("tables")
}

fn define_strategy(
    clause: &Clause,
    prefix: &str,
    strategy: &mut Node,
    rule: &mut Node,
) -> Result<(), Rejection> {
    clause.check_children("TYPE SHARDING_COLUMN SHARDING_COLUMNS SHARDING_ALGORITHM")?;
    let kind = clause.child_value("TYPE")?.to_ascii_lowercase();
    let strategy = entry_mut(strategy, &kind);
    if kind == "none" {
        return Ok(());
    }

    for (name, key) in [
        ("SHARDING_COLUMN", "shardingColumn"),
        ("SHARDING_COLUMNS", "shardingColumns"),
    ] {
        if let Some(columns) = clause.find_child(name) {
            set_text(strategy, key, columns.required_value()?);
        }
    }

    let algorithm = clause.required_child("SHARDING_ALGORITHM")?;
    algorithm.check_children("TYPE")?;
    let name = add_algorithm(entry_mut(rule, "shardingAlgorithms"), prefix, algorithm)?;
    set_text(strategy, "shardingAlgorithmName", &name);
    Ok(())
}

fn define_key_and_audit(
    definition: &Clause,
    table: &mut Node,
    rule: &mut Node,
) -> Result<(), Rejection> {
    if let Some(key) = definition.find_child("KEY_GENERATE_STRATEGY") {
        key.check_children("COLUMN TYPE")?;
        let generator = add_algorithm(entry_mut(rule, "keyGenerators"), &definition.name, key)?;
        let strategy = entry_mut(table, "keyGenerateStrategy");
        set_text(strategy, "column", key.child_value("COLUMN")?);
        set_text(strategy, "keyGeneratorName", &generator);
    }

    if let Some(audit) = definition.find_child("AUDIT_STRATEGY") {
        audit.check_children("TYPE ALLOW_HINT_DISABLE")?;
        let auditor = add_algorithm(entry_mut(rule, "auditors"), &definition.name, audit)?;
        let strategy = entry_mut(table, "auditStrategy");
        entry_mut(strategy, "auditorNames").value =
            Value::List(vec![new_node(Value::Text(auditor))]);
        if let Some(allows_hint) = audit.find_child("ALLOW_HINT_DISABLE") {
            entry_mut(strategy, "allowHintDisable").value =
                Value::Bool(allows_hint.required_value()?.eq_ignore_ascii_case("true"));
        }
    }
    Ok(())
}

/// Adds the algorithm of `parent`'s `TYPE` clause, and returns its name. An existing algorithm is
/// never changed, because other tables may use it.
fn add_algorithm(
    algorithms: &mut Node,
    prefix: &str,
    parent: &Clause,
) -> Result<String, Rejection> {
    let clause = parent.required_child("TYPE")?;
    clause.check_children("NAME PROPERTIES")?;
    let kind = clause.child_value("NAME")?;

    let mut algorithm = new_node(Value::Null);
    set_text(&mut algorithm, "type", kind);
    if let Some(properties) = clause.find_child("PROPERTIES") {
        set_properties(entry_mut(&mut algorithm, "props"), properties)?;
    }

    let base = format!("{prefix}_{kind}").to_lowercase();
    let numbered =
        (2..map_entries(Some(algorithms)).len() + 2).map(|number| format!("{base}_{number}"));

    let is_usable = |name: &String| {
        algorithms
            .get(name)
            .is_none_or(|existing| write_yaml(existing) == write_yaml(&algorithm))
    };
    let name = [base.clone()]
        .into_iter()
        .chain(numbered)
        .find(is_usable)
        .unwrap_or_default();

    *entry_mut(algorithms, &name) = algorithm;
    Ok(name)
}

fn set_properties(map: &mut Node, properties: &Clause) -> Result<(), Rejection> {
    for property in &properties.children {
        set_text(map, &property.name, property.required_value()?);
    }
    Ok(())
}
