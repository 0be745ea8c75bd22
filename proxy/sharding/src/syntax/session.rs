//! Parsing of the transaction and session statements that the proxy executes itself.

use super::{Parser, TokenIndex};
use crate::lexer::{Lexed, TokenKind};
use crate::{Assignment, Command, Context, Rejection, Target};

/// Parses a session command, or returns `None` if the statement is not one.
pub(crate) fn parse_session_command(
    lexed: &Lexed<'_>,
    context: &Context,
) -> Result<Option<Command>, Rejection> {
    let mut parser = Parser {
        lexed,
        position: 0,
        depth: 0,
    };
    let Some(command) = parser.parse_command(context)? else {
        return Ok(None);
    };
    if parser.position == lexed.tokens.len() {
        Ok(Some(command))
    } else {
        Err(parser.unexpected_token())
    }
}

impl Parser<'_> {
    /// Parses a statement that the session executes itself, or returns `None` for any other one.
    fn parse_command(&mut self, context: &Context) -> Result<Option<Command>, Rejection> {
        let word = self.lexed.text(0).to_ascii_uppercase();
        self.position = 1;

        let command = match &*word {
            // `BEGIN NOT ATOMIC` starts a compound statement instead of a transaction.
            b"BEGIN" if !self.next_is("NOT") => {
                self.accept("WORK");
                Command::Begin {
                    read_only: false,
                    snapshot: false,
                }
            }

            b"START" => self.parse_start_transaction()?,

            b"COMMIT" => {
                self.accept("WORK");
                let (chain, release) = self.parse_chain_and_release()?;
                Command::Commit { chain, release }
            }
            b"ROLLBACK" => {
                self.accept("WORK");
                if self.accept("TO") {
                    self.accept("SAVEPOINT");
                    return Ok(Some(Command::RollbackTo(self.parse_unquoted_name()?)));
                }
                let (chain, release) = self.parse_chain_and_release()?;
                Command::Rollback { chain, release }
            }

            b"SAVEPOINT" => Command::Savepoint(self.parse_unquoted_name()?),
            b"RELEASE" => {
                self.expect("SAVEPOINT")?;
                Command::ReleaseSavepoint(self.parse_unquoted_name()?)
            }
            b"USE" => Command::Use(self.parse_unquoted_name()?),

            b"KILL" => {
                self.accept_any(&["HARD", "SOFT"]);
                let query = self.accept("QUERY");
                if !query {
                    self.accept("CONNECTION");
                }
                let id = String::from_utf8_lossy(self.lexed.text(self.position))
                    .parse()
                    .map_err(|_| self.unexpected_token())?;
                self.position += 1;
                Command::Kill { id, query }
            }

            // `SET STATEMENT .. FOR` is a prefix of another statement.
            b"SET" if !self.next_is("STATEMENT") => Command::Set(self.parse_settings(context)?),
            b"SHOW" => {
                self.accept("FULL");
                let command = match self
                    .lexed
                    .text(self.position)
                    .to_ascii_uppercase()
                    .as_slice()
                {
                    b"DATABASES" | b"SCHEMAS" if self.position + 1 == self.lexed.tokens.len() => {
                        Command::ShowDatabases
                    }
                    b"PROCESSLIST" => Command::ShowProcesses,
                    b"WARNINGS" | b"ERRORS" | b"COUNT" => Command::ShowDiagnostics,
                    _ => return Ok(None),
                };
                // Skip LIKE and LIMIT clauses, which are left to the session.
                self.position = self.lexed.tokens.len();
                command
            }
            _ => return Ok(None),
        };

        Ok(Some(command))
    }

    /// Parses `START TRANSACTION` after its first keyword.
    fn parse_start_transaction(&mut self) -> Result<Command, Rejection> {
        self.expect("TRANSACTION")?;

        let mut read_only = false;
        let mut snapshot = false;
        loop {
            if self.accept("READ") {
                read_only |= self.accept("ONLY");
                self.accept("WRITE");
            } else if self.accept("WITH") {
                self.expect("CONSISTENT")?;
                self.expect("SNAPSHOT")?;
                snapshot = true;
            }
            if !self.accept(",") {
                break;
            }
        }
        Ok(Command::Begin {
            read_only,
            snapshot,
        })
    }

    fn parse_unquoted_name(&mut self) -> Result<Vec<u8>, Rejection> {
        let index = self.parse_name()?;
        Ok(self.lexed.unquoted_name(index).into_bytes())
    }

    /// Parses `[AND [NO] CHAIN] [[NO] RELEASE]`.
    fn parse_chain_and_release(&mut self) -> Result<(bool, bool), Rejection> {
        let mut chain = false;
        if self.accept("AND") {
            chain = !self.accept("NO");
            self.expect("CHAIN")?;
        }

        let has_no = self.accept("NO");
        let release = self.accept("RELEASE");
        if has_no && !release {
            Err(self.unexpected_token())
        } else {
            Ok((chain, release && !has_no))
        }
    }

    fn parse_settings(&mut self, context: &Context) -> Result<Vec<Assignment>, Rejection> {
        let mut assignments = Vec::new();
        loop {
            assignments.push(self.parse_setting(context)?);
            if !self.accept(",") {
                return Ok(assignments);
            }
        }
    }

    /// Parses one item of a SET statement: a character set, transaction characteristics, or an
    /// assignment to a user or system variable.
    fn parse_setting(&mut self, context: &Context) -> Result<Assignment, Rejection> {
        let from = self.position;
        let lowercase_name = |index: TokenIndex| {
            self.lexed
                .unquoted_name(index)
                .to_ascii_lowercase()
                .into_bytes()
        };
        if self.next_is("NAMES") || self.next_is("CHARSET") || self.next_is("CHARACTER") {
            // `CHARACTER SET` has two words.
            self.position += if self.next_is("CHARACTER") { 2 } else { 1 };
            return self.parse_assignment_value(Target::Names, from, context);
        }

        let is_global = self.next_is("GLOBAL");
        let is_session = self.next_is("SESSION") || self.next_is("LOCAL");
        if is_global || is_session {
            self.position += 1;
        }

        if self.next_is("TRANSACTION") {
            self.position += 1;
            return Ok(self.parse_transaction_characteristics(from, is_global, is_session));
        }

        let target = match self.next_kind() {
            Some(TokenKind::UserVariable) => {
                let full_name = lowercase_name(self.position);
                let name = full_name.strip_prefix(b"@").unwrap_or(&full_name);
                Target::User(
                    name.iter()
                        .copied()
                        .filter(|byte| !b"`'\"".contains(byte))
                        .collect(),
                )
            }

            Some(TokenKind::SystemVariable) => {
                let full_name = lowercase_name(self.position);
                let name = full_name.strip_prefix(b"@@").unwrap_or(&full_name).to_vec();
                let scopes = [&b"global."[..], b"session.", b"local."];
                let scope = scopes.iter().position(|scope| name.starts_with(scope));
                let name = name[scope.map_or(0, |index| scopes[index].len())..].to_vec();
                // Without a scope, these two variables apply only to the next transaction.
                let is_isolation = name == b"transaction_isolation" || name == b"tx_isolation";
                match scope {
                    Some(0) => Target::Global(name), // `@@global.`
                    None if is_isolation
                        && self.lexed.kind(self.position + 2) == Some(TokenKind::Text) =>
                    {
                        self.position += 2;
                        return self.parse_next_isolation_level(from, context);
                    }
                    _ => Target::Session(name),
                }
            }
            Some(TokenKind::Word | TokenKind::Name) if is_global => {
                Target::Global(lowercase_name(self.position))
            }
            Some(TokenKind::Word | TokenKind::Name) => {
                Target::Session(lowercase_name(self.position))
            }
            _ => return Err(self.unexpected_token()),
        };

        self.position += 1;
        if !self.accept("=") {
            self.expect(":=")?;
        }
        self.parse_assignment_value(target, from, context)
    }

    /// Parses the characteristics after `SET [GLOBAL | SESSION] TRANSACTION`. The item starts at
    /// the token `from`.
    fn parse_transaction_characteristics(
        &mut self,
        from: TokenIndex,
        is_global: bool,
        is_session: bool,
    ) -> Assignment {
        let target = if is_global {
            Target::Global(b"transaction".to_vec())
        } else {
            Target::Transaction {
                session: is_session,
            }
        };

        // Take the rest of the statement, because commas separate the characteristics here.
        let value = self
            .lexed
            .byte_range(self.position, self.lexed.tokens.len());
        self.position = self.lexed.tokens.len();
        Assignment {
            target,
            value: self.lexed.sql[value].to_vec(),
            has_query: false,
            sql: self.lexed.sql[self.lexed.byte_range(from, self.position)].to_vec(),
        }
    }

    /// Parses the value of `@@transaction_isolation = 'READ-COMMITTED'`, and converts it to the
    /// equivalent `SET TRANSACTION ISOLATION LEVEL READ COMMITTED`.
    fn parse_next_isolation_level(
        &mut self,
        from: TokenIndex,
        context: &Context,
    ) -> Result<Assignment, Rejection> {
        let mut assignment =
            self.parse_assignment_value(Target::Transaction { session: false }, from, context)?;
        let level = String::from_utf8_lossy(&assignment.value).replace('-', " ");
        assignment.value = format!("ISOLATION LEVEL {level}").into_bytes();
        Ok(assignment)
    }

    /// Parses an assignment's value, up to the next comma outside of parentheses.
    fn parse_assignment_value(
        &mut self,
        target: Target,
        from: TokenIndex,
        context: &Context,
    ) -> Result<Assignment, Rejection> {
        let start = self.position;
        while self.next_kind().is_some() && !self.next_is(",") {
            if self.accept("(") {
                self.skip_parentheses()?
            } else {
                self.position += 1
            }
        }
        if self.position == start {
            return Err(self.unexpected_token());
        }

        let is_text = self.position == start + 1 && self.lexed.kind(start) == Some(TokenKind::Text);
        let value = if is_text {
            self.lexed.string_value(start, context)
        } else {
            self.lexed.sql[self.lexed.byte_range(start, self.position)].to_vec()
        };
        Ok(Assignment {
            target,
            value,
            has_query: (start..self.position).any(|index| self.lexed.token_is(index, "SELECT")),
            sql: self.lexed.sql[self.lexed.byte_range(from, self.position)].to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_commands_and_assignments_are_parsed() {
        let parse = |sql: &str| {
            let context = Context::default();
            let lexed = Lexed::read(sql.as_bytes(), &context).unwrap();
            parse_session_command(&lexed, &context)
        };

        let assignment = |target, value: &str, sql: &str| Assignment {
            target,
            value: value.as_bytes().to_vec(),
            has_query: false,
            sql: sql.as_bytes().to_vec(),
        };

        // Each assignment has its target, its value and its own text.
        assert_eq!(
            parse("SET autocommit=1, @A = 'it''s', @@session.sql_mode = CONCAT(@@sql_mode, ',X'), NAMES utf8mb4").unwrap(),
            Some(Command::Set(vec![
                assignment(Target::Session(b"autocommit".to_vec()), "1", "autocommit=1"),
                assignment(Target::User(b"a".to_vec()), "it's", "@A = 'it''s'"),
                assignment(
                    Target::Session(b"sql_mode".to_vec()),
                    "CONCAT(@@sql_mode, ',X')",
                    "@@session.sql_mode = CONCAT(@@sql_mode, ',X')"
                ),
                assignment(Target::Names, "utf8mb4", "NAMES utf8mb4"),
            ]))
        );
        assert_eq!(
            parse("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").unwrap(),
            Some(Command::Set(vec![assignment(
                Target::Transaction { session: true },
                "ISOLATION LEVEL READ COMMITTED",
                "SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
            )]))
        );

        // The other commands.
        let cases = [
            (
                "begin",
                Command::Begin {
                    read_only: false,
                    snapshot: false,
                },
            ),
            (
                "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY",
                Command::Begin {
                    read_only: true,
                    snapshot: true,
                },
            ),
            (
                "COMMIT AND NO CHAIN NO RELEASE",
                Command::Commit {
                    chain: false,
                    release: false,
                },
            ),
            (
                "rollback to savepoint `a b`",
                Command::RollbackTo(b"a b".to_vec()),
            ),
            ("KILL QUERY 7", Command::Kill { id: 7, query: true }),
            ("SHOW FULL PROCESSLIST", Command::ShowProcesses),
        ];
        for (sql, command) in cases {
            assert_eq!(parse(sql).unwrap(), Some(command), "{sql}");
        }

        // Statements for the servers are not commands, and malformed commands are errors.
        assert_eq!(parse("SELECT 1").unwrap(), None);
        assert_eq!(parse("SHOW TABLES").unwrap(), None);
        for sql in ["BEGIN now", "SET a", "SET = 1", "KILL x", "COMMIT NO"] {
            assert!(parse(sql).is_err(), "{sql}");
        }
    }
}
