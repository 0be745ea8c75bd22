//! Parsing of the transaction and session statements that the proxy executes itself.

use super::{At, Parser};
use crate::lexer::{Kind, Lexed};
use crate::{Assignment, Command, Context, Rejection, Target};

/// Parses a session command, or returns `None` if the statement is not one.
pub(crate) fn command(lexed: &Lexed<'_>, context: &Context) -> Result<Option<Command>, Rejection> {
    let mut parser = Parser {
        lexed,
        at: 0,
        depth: 0,
    };
    let Some(command) = parser.command(context)? else {
        return Ok(None);
    };
    if parser.at == lexed.tokens.len() {
        Ok(Some(command))
    } else {
        Err(parser.unexpected())
    }
}

impl Parser<'_> {
    fn command(&mut self, context: &Context) -> Result<Option<Command>, Rejection> {
        let word = self.lexed.text(0).to_ascii_uppercase();
        self.at = 1;
        let command = match &*word {
            b"BEGIN" if !self.is("NOT") => {
                self.takes("WORK");
                Command::Begin {
                    read_only: false,
                    snapshot: false,
                }
            }
            b"START" => {
                self.needs("TRANSACTION")?;
                let (mut read_only, mut snapshot) = (false, false);
                loop {
                    if self.takes("READ") {
                        read_only |= self.takes("ONLY");
                        self.takes("WRITE");
                    } else if self.takes("WITH") {
                        self.needs("CONSISTENT")?;
                        self.needs("SNAPSHOT")?;
                        snapshot = true;
                    }
                    if !self.takes(",") {
                        break;
                    }
                }
                Command::Begin {
                    read_only,
                    snapshot,
                }
            }
            b"COMMIT" => {
                self.takes("WORK");
                let (chain, release) = self.ending()?;
                Command::Commit { chain, release }
            }
            b"ROLLBACK" => {
                self.takes("WORK");
                if self.takes("TO") {
                    self.takes("SAVEPOINT");
                    return Ok(Some(Command::RollbackTo(self.own_name()?)));
                }
                let (chain, release) = self.ending()?;
                Command::Rollback { chain, release }
            }
            b"SAVEPOINT" => Command::Savepoint(self.own_name()?),
            b"RELEASE" => {
                self.needs("SAVEPOINT")?;
                Command::ReleaseSavepoint(self.own_name()?)
            }
            b"USE" => Command::Use(self.own_name()?),
            b"KILL" => {
                self.takes_any(&["HARD", "SOFT"]);
                let query = self.takes("QUERY");
                if !query {
                    self.takes("CONNECTION");
                }
                let id = String::from_utf8_lossy(self.lexed.text(self.at)).parse();
                let id = id.map_err(|_| self.unexpected())?;
                self.at += 1;
                Command::Kill { id, query }
            }
            b"SET" if !self.is("STATEMENT") => Command::Set(self.settings(context)?),
            b"SHOW" => {
                self.takes("FULL");
                let command = match self.lexed.text(self.at).to_ascii_uppercase().as_slice() {
                    b"DATABASES" | b"SCHEMAS" if self.at + 1 == self.lexed.tokens.len() => {
                        Command::ShowDatabases
                    }
                    b"PROCESSLIST" => Command::ShowProcesses,
                    b"WARNINGS" | b"ERRORS" | b"COUNT" => Command::ShowDiagnostics,
                    _ => return Ok(None),
                };
                // Skip LIKE and LIMIT clauses, which are left to the session.
                self.at = self.lexed.tokens.len();
                command
            }
            _ => return Ok(None),
        };
        Ok(Some(command))
    }

    fn own_name(&mut self) -> Result<Vec<u8>, Rejection> {
        let at = self.name()?;
        Ok(self.lexed.name(at).into_bytes())
    }

    /// Parses `[AND [NO] CHAIN] [[NO] RELEASE]`.
    fn ending(&mut self) -> Result<(bool, bool), Rejection> {
        let mut chain = false;
        if self.takes("AND") {
            chain = !self.takes("NO");
            self.needs("CHAIN")?;
        }
        let is_kept = self.takes("NO");
        let release = self.takes("RELEASE");
        if is_kept && !release {
            Err(self.unexpected())
        } else {
            Ok((chain, release && !is_kept))
        }
    }

    fn settings(&mut self, context: &Context) -> Result<Vec<Assignment>, Rejection> {
        let mut assignments = Vec::new();
        loop {
            assignments.push(self.setting(context)?);
            if !self.takes(",") {
                return Ok(assignments);
            }
        }
    }

    fn setting(&mut self, context: &Context) -> Result<Assignment, Rejection> {
        let from = self.at;
        let lower = |at: At| self.lexed.name(at).to_ascii_lowercase().into_bytes();
        if self.is("NAMES") || self.is("CHARSET") || self.is("CHARACTER") {
            self.at += if self.is("CHARACTER") { 2 } else { 1 };
            return self.assignment(Target::Names, from, context);
        }
        let is_global = self.is("GLOBAL");
        let is_session = self.is("SESSION") || self.is("LOCAL");
        if is_global || is_session {
            self.at += 1;
        }
        if self.is("TRANSACTION") {
            self.at += 1;
            let target = if is_global {
                Target::Global(b"transaction".to_vec())
            } else {
                Target::Transaction {
                    session: is_session,
                }
            };
            // Take the rest of the statement, because commas separate the characteristics here.
            let value = self.lexed.bytes(self.at, self.lexed.tokens.len());
            self.at = self.lexed.tokens.len();
            return Ok(Assignment {
                target,
                value: self.lexed.sql[value].to_vec(),
                has_query: false,
                sql: self.lexed.sql[self.lexed.bytes(from, self.at)].to_vec(),
            });
        }
        let target = match self.kind() {
            Some(Kind::UserVariable) => {
                let name = lower(self.at);
                let name = name.strip_prefix(b"@").unwrap_or(&name);
                Target::User(
                    name.iter()
                        .copied()
                        .filter(|byte| !b"`'\"".contains(byte))
                        .collect(),
                )
            }
            Some(Kind::SystemVariable) => {
                let name = lower(self.at);
                let name = name.strip_prefix(b"@@").unwrap_or(&name).to_vec();
                let scopes = [&b"global."[..], b"session.", b"local."];
                let scope = scopes.iter().position(|scope| name.starts_with(scope));
                let name = name[scope.map_or(0, |at| scopes[at].len())..].to_vec();
                // Without a scope, these two variables apply only to the next transaction.
                let is_isolation = name == b"transaction_isolation" || name == b"tx_isolation";
                match scope {
                    Some(0) => Target::Global(name),
                    None if is_isolation && self.lexed.kind(self.at + 2) == Some(Kind::Text) => {
                        self.at += 2;
                        let mut next =
                            self.assignment(Target::Transaction { session: false }, from, context)?;
                        let level = String::from_utf8_lossy(&next.value).replace('-', " ");
                        next.value = format!("ISOLATION LEVEL {level}").into_bytes();
                        return Ok(next);
                    }
                    _ => Target::Session(name),
                }
            }
            Some(Kind::Word | Kind::Name) if is_global => Target::Global(lower(self.at)),
            Some(Kind::Word | Kind::Name) => Target::Session(lower(self.at)),
            _ => return Err(self.unexpected()),
        };
        self.at += 1;
        if !self.takes("=") {
            self.needs(":=")?;
        }
        self.assignment(target, from, context)
    }

    /// Parses an assignment's value, up to the next comma outside of parentheses.
    fn assignment(
        &mut self,
        target: Target,
        from: At,
        context: &Context,
    ) -> Result<Assignment, Rejection> {
        let start = self.at;
        while self.kind().is_some() && !self.is(",") {
            if self.takes("(") {
                self.skip_parentheses()?
            } else {
                self.at += 1
            }
        }
        if self.at == start {
            return Err(self.unexpected());
        }
        let is_text = self.at == start + 1 && self.lexed.kind(start) == Some(Kind::Text);
        let value = if is_text {
            self.lexed.string(start, context)
        } else {
            self.lexed.sql[self.lexed.bytes(start, self.at)].to_vec()
        };
        Ok(Assignment {
            target,
            value,
            has_query: (start..self.at).any(|at| self.lexed.is(at, "SELECT")),
            sql: self.lexed.sql[self.lexed.bytes(from, self.at)].to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_are_told_what_clients_set() {
        let read = |sql: &str| {
            let context = Context::default();
            let lexed = Lexed::read(sql.as_bytes(), &context).unwrap();
            command(&lexed, &context)
        };
        let set = |target, value: &str, sql: &str| Assignment {
            target,
            value: value.as_bytes().to_vec(),
            has_query: false,
            sql: sql.as_bytes().to_vec(),
        };
        assert_eq!(
            read("SET autocommit=1, @A = 'it''s', @@session.sql_mode = CONCAT(@@sql_mode, ',X'), NAMES utf8mb4").unwrap(),
            Some(Command::Set(vec![
                set(Target::Session(b"autocommit".to_vec()), "1", "autocommit=1"),
                set(Target::User(b"a".to_vec()), "it's", "@A = 'it''s'"),
                set(
                    Target::Session(b"sql_mode".to_vec()),
                    "CONCAT(@@sql_mode, ',X')",
                    "@@session.sql_mode = CONCAT(@@sql_mode, ',X')"
                ),
                set(Target::Names, "utf8mb4", "NAMES utf8mb4"),
            ]))
        );
        assert_eq!(
            read("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").unwrap(),
            Some(Command::Set(vec![set(
                Target::Transaction { session: true },
                "ISOLATION LEVEL READ COMMITTED",
                "SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
            )]))
        );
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
            assert_eq!(read(sql).unwrap(), Some(command), "{sql}");
        }
        assert_eq!(read("SELECT 1").unwrap(), None);
        assert_eq!(read("SHOW TABLES").unwrap(), None);
        for sql in ["BEGIN now", "SET a", "SET = 1", "KILL x", "COMMIT NO"] {
            assert!(read(sql).is_err(), "{sql}");
        }
    }
}
