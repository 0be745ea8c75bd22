//! MariaDB's `SET STATEMENT .. FOR`, with which its drivers limit the time and the rows of one
//! statement.

use diwan_proxy_sharding::{Action, Plan};

use super::Session;

/// The limits of one statement.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct StatementLimits {
    seconds: Option<f64>,
    rows: Option<u64>,
}

/// Returns the text after a keyword and the whitespace around it.
fn strip_keyword<'a>(sql: &'a [u8], keyword: &str) -> Option<&'a [u8]> {
    let (start, rest) = sql.trim_ascii_start().split_at_checked(keyword.len())?;
    let is_whole = !keyword.ends_with(char::is_alphabetic)
        || rest
            .first()
            .is_none_or(|byte| !byte.is_ascii_alphanumeric());
    (is_whole && start.eq_ignore_ascii_case(keyword.as_bytes())).then(|| rest.trim_ascii_start())
}

/// Parses `name = number`, and returns the number and the rest.
fn strip_assignment<'a>(sql: &'a [u8], name: &str) -> Option<(&'a str, &'a [u8])> {
    let value = strip_keyword(strip_keyword(sql, name)?, "=")?;
    let digits = value
        .iter()
        .take_while(|byte| byte.is_ascii_digit() || **byte == b'.');
    let (number, rest) = value.split_at(digits.count());
    Some((std::str::from_utf8(number).ok()?, rest))
}

impl StatementLimits {
    /// Splits a statement that sets only these limits into them and the statement that follows.
    pub(super) fn split(sql: &[u8]) -> Option<(Self, &[u8])> {
        let mut rest = strip_keyword(strip_keyword(sql, "SET")?, "STATEMENT")?;
        let mut limits = Self::default();
        loop {
            let number;
            if let Some(assignment) = strip_assignment(rest, "max_statement_time") {
                (number, rest) = assignment;
                limits.seconds = Some(number.parse().ok()?);
            } else {
                (number, rest) = strip_assignment(rest, "sql_select_limit")?;
                limits.rows = Some(number.parse().ok()?);
            }

            match strip_keyword(rest, ",") {
                Some(next) => rest = next,
                None => return Some((limits, strip_keyword(rest, "FOR")?)),
            }
        }
    }
}

impl Session {
    /// Removes the limits from the start of a statement, if the servers support that syntax.
    pub(super) fn split_limits<'a>(&self, sql: &'a [u8]) -> (StatementLimits, &'a [u8]) {
        let split = self
            .cluster
            .dialect
            .is_mariadb
            .then(|| StatementLimits::split(sql));
        split.flatten().unwrap_or((StatementLimits::default(), sql))
    }

    /// Applies the limits of a statement. Pass the result to [`Self::leave_limits`] afterwards.
    pub(super) fn enter_limits(&mut self, limits: StatementLimits) -> Option<Option<u64>> {
        self.time_limit_seconds = limits.seconds;
        let rows = limits.rows?;
        Some(self.context.select_limit.replace(rows))
    }

    pub(super) fn leave_limits(&mut self, former_select_limit: Option<Option<u64>>) {
        self.time_limit_seconds = None;
        if let Some(limit) = former_select_limit {
            self.context.select_limit = limit;
        }
    }

    /// Gives each shard's statement the time limit.
    pub(super) fn add_time_limit(&self, plan: &mut Plan) {
        if let (Some(seconds), Action::Run { parts, .. }) =
            (self.time_limit_seconds, &mut plan.action)
        {
            let prefix = format!("SET STATEMENT max_statement_time = {seconds} FOR ");
            for part in parts {
                part.sql.splice(..0, prefix.bytes());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_two_limits_are_split_off() {
        let sql = b"set statement max_statement_time=1.5, SQL_SELECT_LIMIT = 2 FOR SELECT 1";
        let limits = StatementLimits {
            seconds: Some(1.5),
            rows: Some(2),
        };
        assert_eq!(
            StatementLimits::split(sql),
            Some((limits, &b"SELECT 1"[..]))
        );

        for sql in [
            "SET STATEMENT sql_log_bin=0 FOR DELETE FROM t",
            "SET STATEMENT max_statement_time=1, sql_log_bin=0 FOR DELETE FROM t",
            "SET STATEMENT max_statement_time=@t FOR SELECT 1",
            "SET STATEMENT max_statement_time=1 FORSELECT 1",
            "SET statements = 1",
        ] {
            assert_eq!(StatementLimits::split(sql.as_bytes()), None, "{sql}");
        }
    }
}
