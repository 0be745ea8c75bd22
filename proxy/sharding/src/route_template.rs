//! Reuse of a prepared statement's plans for one version of the rules and the schema.
//!
//! If a statement compares each shard key with one parameter, its plan depends only on the shard
//! that those parameters select. The planner creates the plan of each shard once. Later executions
//! evaluate only the sharding algorithm.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use crate::constant::Constants;
use crate::hint::Hint;
use crate::lexer::{Lexed, TokenKind};
use crate::names::{BlockRole, Constraint, NameResolver};
use crate::route::TableRouter;
use crate::schema::Column;
use crate::syntax::{Expression, ExpressionKind, Span, Statement};
use crate::{Action, Argument, Context, Merge, Plan, Planner, Rejection, Schema, Value};

/// A placeholder for each shard key that a template can have.
const KEY_PLACEHOLDERS: &[u8] = b"????????";
/// Maximum size of a statement times its number of shards, in bytes.
const TEMPLATE_BYTES_MAX: usize = 1 << 20;

/// The session settings that determine how a statement's text is read and rewritten.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct TextSettings {
    ansi_quotes: bool,
    no_backslash_escapes: bool,
    collation: u16,
    select_limit: Option<u64>,
}

impl From<&Context> for TextSettings {
    fn from(context: &Context) -> Self {
        Self {
            ansi_quotes: context.ansi_quotes,
            no_backslash_escapes: context.no_backslash_escapes,
            collation: context.collation,
            select_limit: context.select_limit,
        }
    }
}

/// The plans of one prepared statement, shared by all sessions that have prepared it.
#[derive(Debug)]
pub struct RouteTemplate {
    sql: Vec<u8>,
    schema: Arc<Schema>,
    tables: Vec<RoutedTable>,
    /// The index of the client's parameter for each token of `placeholders`.
    key_parameters: Vec<usize>,
    placeholders: Lexed<'static>,
    /// The plan for each data node, or `None` if it has proved not to be reusable.
    plans: Vec<OnceLock<Option<Box<Plan>>>>,
}

/// An occurrence of a sharded table.
#[derive(Debug)]
struct RoutedTable {
    /// Index of the table in the rules.
    index: usize,
    keys: Vec<KeyColumn>,
}

#[derive(Debug)]
struct KeyColumn {
    name: String,
    definition: Column,
    /// The placeholder that the column equals. Only a table with alternative keys can lack one.
    value: Option<Expression>,
}

type TemplateKey = (Vec<u8>, TextSettings);

/// The templates that are in use.
#[derive(Debug, Default)]
pub(crate) struct RouteTemplates(Mutex<HashMap<TemplateKey, Weak<RouteTemplate>>>);

impl Planner {
    /// Returns the template of a statement, or `None` if each execution must be planned. It is
    /// valid for this planner until the schema or the session's [`TextSettings`] change.
    pub fn route_template(&self, sql: &[u8], context: &Context) -> Option<Arc<RouteTemplate>> {
        let template = Arc::new(RouteTemplate::new(self, sql, context)?);

        let mut templates = self.templates.0.lock();
        if templates.len() == templates.capacity() {
            templates.retain(|_, template| template.strong_count() > 0);
        }

        let entry = templates.entry((sql.to_vec(), context.into())).or_default();
        let shared = entry
            .upgrade()
            .filter(|shared| Arc::ptr_eq(&shared.schema, &template.schema));
        let template = shared.unwrap_or(template);
        *entry = Arc::downgrade(&template);
        Some(template)
    }
}

impl RouteTemplate {
    /// Builds the template of a prepared statement. Returns `None` unless each shard key equals one
    /// parameter, or if the statement has hints or its cached plans would be too large.
    fn new(planner: &Planner, sql: &[u8], context: &Context) -> Option<Self> {
        let lexed = planner
            .tokenize(sql, context)
            .ok()
            .filter(|lexed| lexed.hints.is_empty())?;
        let statement = planner.cache.parse(&lexed).ok()?;
        let schema = planner.schema();
        let mut names = NameResolver::new(&lexed, &planner.rules, &schema, &planner.database);
        resolve_names(&statement, &mut names)?;

        let mut key_parameters = Vec::new();
        let mut tables = Vec::new();
        for (member, index) in names.sharded_members() {
            let mut keys = Vec::new();
            let has_alternatives = !planner.rules.tables[index].alternative_keys.is_empty();
            for name in names.routing_columns(member) {
                let definition = names.member_column_definition(member, name)?.clone();
                let constraints = names.constraints_on(member, name);
                if has_alternatives && constraints.is_empty() {
                    keys.push(KeyColumn {
                        name: name.to_owned(),
                        definition,
                        value: None,
                    });
                    continue;
                }

                // The router sees the keys as a statement of their own, which consists only of
                // placeholders. This key is the token with the next index.
                let token = key_parameters.len();
                key_parameters.push(only_parameter(&lexed, &constraints)?);
                keys.push(KeyColumn {
                    name: name.to_owned(),
                    definition,
                    value: Some(Expression {
                        span: Span {
                            from: token,
                            to: token + 1,
                        },
                        kind: ExpressionKind::Constant(token),
                    }),
                });
            }
            if has_alternatives && keys.iter().all(|key| key.value.is_none()) {
                return None;
            }
            tables.push(RoutedTable { index, keys });
        }

        // The template stores one plan for each data node.
        let node_count = tables
            .first()
            .map_or(1, |table| planner.rules.tables[table.index].nodes.len());
        if sql.len().saturating_mul(node_count) > TEMPLATE_BYTES_MAX {
            return None;
        }

        Some(Self {
            sql: sql.to_vec(),
            schema: schema.clone(),
            tables,
            placeholders: Lexed::read(KEY_PLACEHOLDERS.get(..key_parameters.len())?, context)
                .ok()?,
            key_parameters,
            plans: vec![OnceLock::new(); node_count],
        })
    }

    /// Returns the stored plan for an execution, if there is one. `parameter` returns the client's
    /// parameter with an index, and is called only for shard keys.
    pub fn stored_plan(
        &self,
        planner: &Planner,
        parameter: impl Fn(usize) -> Option<Value>,
        context: &Context,
    ) -> Option<&Plan> {
        self.plans[self.selected_node(planner, parameter, context)?]
            .get()?
            .as_deref()
    }

    /// Plans an execution, and stores the plan for its shard if it can be reused.
    ///
    /// # Errors
    ///
    /// Fails like [`Planner::plan`].
    pub fn plan(
        &self,
        planner: &Planner,
        parameters: &[Value],
        context: &Context,
    ) -> Result<Plan, Rejection> {
        let plan = planner.plan(&self.sql, parameters, context)?;

        if let Some(node) =
            self.selected_node(planner, |index| parameters.get(index).cloned(), context)
        {
            self.plans[node].get_or_init(|| {
                self.is_reusable(&plan, context)
                    .then(|| Box::new(plan.clone()))
            });
        }
        Ok(plan)
    }

    /// Returns the index of the data node, if the parameters select exactly that one in all tables.
    fn selected_node(
        &self,
        planner: &Planner,
        parameter: impl Fn(usize) -> Option<Value>,
        context: &Context,
    ) -> Option<usize> {
        let values: Option<Vec<Value>> = self
            .key_parameters
            .iter()
            .map(|&index| parameter(index))
            .collect();

        let constants = Constants {
            lexed: &self.placeholders,
            parameters: &values?,
            context,
        };
        let hint = Hint::default();
        let mut common_node = None;

        for table in &self.tables {
            let key = |name: &str| table.keys.iter().find(|key| key.name == name);
            let route = TableRouter {
                table: &planner.rules.tables[table.index],
                hint: &hint,
                constants,
                column: &|name| key(name).map(|key| &key.definition),
            };
            let selected = route.matching_nodes(&|name| {
                let value = key(name).and_then(|key| key.value.as_ref());
                Vec::from_iter(value.map(|value| Constraint::Values(std::slice::from_ref(value))))
            });

            let node = selected.iter().position(|is_selected| *is_selected)?;
            if selected[node + 1..].contains(&true) || *common_node.get_or_insert(node) != node {
                return None;
            }
        }
        Some(common_node.unwrap_or(0))
    }

    /// Returns whether a plan is the client's statement with other names, so that it contains no
    /// value of this execution or session.
    fn is_reusable(&self, plan: &Plan, context: &Context) -> bool {
        let Action::Run {
            parts,
            merge: Merge::Pass,
        } = &plan.action
        else {
            return false;
        };
        let [part] = &parts[..] else {
            return false;
        };

        *plan == Plan::new(plan.action.clone(), plan.access)
            && part
                .parameters
                .iter()
                .all(|argument| matches!(argument, Argument::Client(_)))
            && non_name_tokens(&part.sql, context) == non_name_tokens(&self.sql, context)
    }
}

/// Resolves the names of a statement, unless parameters other than shard keys can affect its plan.
fn resolve_names<'s>(statement: &'s Statement, names: &mut NameResolver<'s, '_>) -> Option<()> {
    let (source, assignments, filter) = match statement {
        Statement::Query(query)
            if query.further_operands.is_empty()
                && query.limit.is_none_or(|limit| limit.offset.is_none()) =>
        {
            names.analyze_query(query, None, BlockRole::Top);
            return Some(());
        }
        Statement::Update(update) => (&update.source, &update.set[..], &update.filter),
        Statement::Delete(delete) if delete.returning.is_none() => {
            (&delete.source, &[][..], &delete.filter)
        }
        _ => return None,
    };

    let block = names.add_block(None, BlockRole::Top);
    names.analyze_source(source, block, false);
    names.analyze_assignments(assignments, block);
    names.analyze_selection(filter, block);

    for (column, _) in assignments {
        let (member, name) = names.resolve_column(block, column)?;
        if names.routing_columns(member).contains(&&*name) {
            return None;
        }
    }
    Some(())
}

/// Returns the index of the parameter, if a column's only constraint is that it equals one.
fn only_parameter(lexed: &Lexed<'_>, limits: &[Constraint<'_>]) -> Option<usize> {
    match limits {
        [
            Constraint::Values(
                [
                    Expression {
                        kind: ExpressionKind::Constant(index),
                        ..
                    },
                ],
            ),
        ] => lexed.parameter_index(*index),
        _ => None,
    }
}

/// Returns the literals, variables and operators of a statement.
fn non_name_tokens<'a>(sql: &'a [u8], context: &Context) -> Option<Vec<&'a [u8]>> {
    let lexed = Lexed::read(sql, context).ok()?;
    let tokens = lexed
        .tokens
        .iter()
        .filter(|token| !matches!(token.kind, TokenKind::Word | TokenKind::Name));
    Some(
        tokens
            .map(|token| &sql[token.range()])
            .filter(|text| *text != b".")
            .collect(),
    )
}
