//! Rejection of the SQL that a server would run from a string. It would reach only one shard of a
//! sharded table, or one copy of a broadcast table.

use super::PlanRequest;
use crate::Rejection;
use crate::compound::{runs_dynamic_sql, words_in};
use crate::constant::Literal;

const REMEDY: &str = "Send the statements directly. If they use only the single tables of one data \
    source, prefix this statement with /* SHARDINGSPHERE_HINT: DATA_SOURCE_NAME=.. */";

impl PlanRequest<'_> {
    pub(super) fn check_dynamic_sql(&self) -> Result<(), Rejection> {
        let has_distributed_tables =
            !self.rules.tables.is_empty() || !self.rules.broadcast.is_empty();
        if has_distributed_tables && runs_dynamic_sql(self.lexed) {
            let reason =
                "PREPARE and EXECUTE IMMEDIATE would run their SQL on only one data source";
            return Err(Rejection::unsupported(reason, REMEDY));
        }

        match self.table_of_dynamic_call() {
            Some(table) => Err(Rejection::unsupported(
                format!(
                    "the procedure runs SQL from a string, which would reach only one part of {table}"
                ),
                REMEDY,
            )),
            None => Ok(()),
        }
    }

    /// Returns a sharded or broadcast table that a string of a CALL or of its procedure names, if
    /// that procedure runs SQL from a string. It may have been created on a server.
    fn table_of_dynamic_call(&self) -> Option<String> {
        let lexed = self.lexed;
        if !lexed.token_is(0, "CALL") {
            return None;
        }
        let name = if lexed.token_is(2, ".") { 3 } else { 1 };
        let mut words = self.schema.dynamic_sql_words(&lexed.unquoted_name(name))?;

        for index in name + 1..lexed.tokens.len() {
            if let Some(Literal::Text(text)) = self.constants().token_value(index) {
                words.extend(words_in(&text));
            }
        }
        words.into_iter().find(|word| {
            self.rules.table_index(word).is_some() || self.rules.broadcast.contains(word)
        })
    }
}
