//! The kinds of statements that a restricted user may run. All others are denied.

use super::{Confinement, Denial};
use crate::lexer::TokenKind;
use crate::syntax::TokenIndex;

/// First words of the statements that affect only the session and the objects that they name. The
/// proxy executes KILL and USE itself, with their own checks.
const CONFINED_VERBS: [&str; 26] = [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "COMMIT",
    "ROLLBACK",
    "(",
    "ANALYZE",
    "CALL",
    "CHECK",
    "CHECKSUM",
    "DO",
    "HANDLER",
    "HELP",
    "KILL",
    "OPTIMIZE",
    "RELEASE",
    "REPAIR",
    "REPLACE",
    "SAVEPOINT",
    "SIGNAL",
    "TABLE",
    "TRUNCATE",
    "USE",
    "VALUES",
    "WITH",
];

/// First words of the statements that may follow MariaDB's `SET STATEMENT .. FOR`.
const PREFIXABLE_VERBS: [&str; 11] = [
    "SELECT", "WITH", "(", "INSERT", "REPLACE", "UPDATE", "DELETE", "CALL", "CREATE", "ALTER",
    "DROP",
];

/// SHOW statements about one database, whose name the parser must find.
const DATABASE_SUBJECTS: [&str; 9] = [
    "COLUMNS", "EVENTS", "FIELDS", "INDEX", "INDEXES", "KEYS", "TABLE", "TABLES", "TRIGGERS",
];

/// SHOW statements that need no privilege, or whose rows the proxy selects.
const PUBLIC_SUBJECTS: [&str; 17] = [
    "CHARACTER",
    "CHARSET",
    "COLLATION",
    "COUNT",
    "DATABASES",
    "ENGINES",
    "ERRORS",
    "FUNCTION",
    "PLUGINS",
    "PRIVILEGES",
    "PROCEDURE",
    "PROCESSLIST",
    "SCHEMAS",
    "SESSIONS",
    "STATUS",
    "VARIABLES",
    "WARNINGS",
];

const OBJECTS: [&str; 5] = ["TABLE", "TABLES", "INDEX", "VIEW", "SEQUENCE"];
const PROGRAMS: [&str; 4] = ["PROCEDURE", "FUNCTION", "TRIGGER", "EVENT"];

/// Words between the verb of a DDL statement and the kind of its object.
const MODIFIERS: [&str; 13] = [
    "OR",
    "REPLACE",
    "TEMPORARY",
    "UNIQUE",
    "FULLTEXT",
    "SPATIAL",
    "ONLINE",
    "OFFLINE",
    "IGNORE",
    "SQL",
    "SECURITY",
    "DEFINER",
    "INVOKER",
];

/// Storage engines whose tables read files, other tables or other servers.
const REMOTE_ENGINES: [&str; 6] = ["connect", "federated", "oqgraph", "s3", "sphinx", "spider"];

/// Name prefixes of the functions that read files or administer a server.
const SERVER_FUNCTIONS: [&str; 8] = [
    "asynchronous_connection_failover_",
    "audit_log_filter_",
    "audit_log_read",
    "binlog_gtid_pos",
    "group_replication_",
    "keyring_key_",
    "spider_direct_sql",
    "version_tokens_",
];

/// Prefixes of the SET targets that change a server, its accounts, its logs or its replication.
const SERVER_SETTINGS: [&str; 22] = [
    "authorization",
    "binlog_",
    "debug",
    "default.",
    "global.",
    "gtid_",
    "immediate_server_",
    "original_",
    "password",
    "persist",
    "pseudo_",
    "resource.",
    "role",
    "server_id",
    "skip_parallel_replication",
    "skip_replication",
    "sql_log_",
    "sql_require_primary_key",
    "statement.",
    "wsrep_on",
    "wsrep_osu_",
    "xa_detach_",
];

impl Confinement<'_> {
    /// Checks the kind of the statement. Returns its first token after any `SET STATEMENT` prefix.
    pub(super) fn check_operation(&self) -> Result<TokenIndex, Denial> {
        let lexed = self.lexed;
        let start = self.check_prefix()?;
        self.check_server_access(start)?;

        let is_permitted = match &*lexed.text(start).to_ascii_uppercase() {
            b"BEGIN" => !lexed.token_is(1, "NOT"),
            b"START" => lexed.token_is(1, "TRANSACTION"),
            b"LOCK" | b"UNLOCK" | b"RENAME" => lexed.token_is_any(1, &["TABLE", "TABLES"]),
            b"LOAD" => (2..4)
                .any(|index| lexed.token_is(index, "LOCAL") && lexed.token_is(index + 1, "INFILE")),
            // `EXPLAIN FOR` selects another connection or another default database.
            b"EXPLAIN" | b"DESCRIBE" | b"DESC" => !(1..lexed.tokens.len()).any(|index| {
                lexed.token_is(index, "FOR") && !lexed.token_is_any(index + 1, &["UPDATE", "SHARE"])
            }),
            b"SET" => return self.check_settings(1, lexed.tokens.len()).map(|()| start),
            b"SHOW" => self.is_permitted_show()?,
            b"CREATE" | b"ALTER" | b"DROP" => self.is_permitted_definition(start)?,
            _ => lexed.token_is_any(start, &CONFINED_VERBS),
        };

        if is_permitted {
            Ok(start)
        } else {
            Err(self.operation_denial(start))
        }
    }

    /// Returns whether the statement is one assignment of the form `SET @name = (SELECT ..)`.
    pub(super) fn assigns_query_to_user_variable(&self) -> bool {
        let lexed = self.lexed;
        lexed.token_is(0, "SET")
            && lexed.kind(1) == Some(TokenKind::UserVariable)
            && lexed.token_is(4, "SELECT")
            && !self
                .tokens_outside_parentheses()
                .any(|index| lexed.token_is(index, ","))
    }

    fn operation_denial(&self, first: TokenIndex) -> Denial {
        let words = (first..first + 2).filter(|&index| self.lexed.is_identifier(index));
        let words: Vec<String> = words.map(|index| self.lexed.unquoted_name(index)).collect();
        Denial::Operation(words.join(" "))
    }

    fn tokens_outside_parentheses(&self) -> impl Iterator<Item = TokenIndex> {
        let mut depth = 0_usize;
        (0..self.lexed.tokens.len()).filter(move |&index| {
            depth += usize::from(self.lexed.token_is(index, "("));
            depth = depth.saturating_sub(usize::from(self.lexed.token_is(index, ")")));
            depth == 0
        })
    }

    /// Checks a `SET STATEMENT .. FOR` prefix, and returns its number of tokens.
    fn check_prefix(&self) -> Result<usize, Denial> {
        let lexed = self.lexed;
        if !lexed.token_is(0, "SET") || !lexed.token_is(1, "STATEMENT") {
            return Ok(0);
        }

        match self
            .tokens_outside_parentheses()
            .find(|&index| lexed.token_is(index, "FOR"))
        {
            Some(end)
                if lexed.token_is_any(end + 1, &PREFIXABLE_VERBS)
                    && !lexed.follows(end, &["VALUE", "."]) =>
            {
                self.check_settings(2, end)?;
                Ok(end + 1)
            }
            _ => Err(self.operation_denial(0)),
        }
    }

    /// Checks the assignments in the tokens `from..to`.
    fn check_settings(&self, from: TokenIndex, to: TokenIndex) -> Result<(), Denial> {
        let lexed = self.lexed;
        let commas = self
            .tokens_outside_parentheses()
            .filter(|&index| index < to && lexed.token_is(index, ","));

        for first in commas.map(|comma| comma + 1).chain([from]) {
            if lexed.kind(first) == Some(TokenKind::UserVariable) {
                continue;
            }

            // `GLOBAL x`, `@@global.x` and their quoted forms all become `global.x`.
            let tokens =
                (first..to).take_while(|&index| !lexed.token_is_any(index, &["=", ":=", ","]));
            let text: String = tokens
                .map(|index| lexed.unquoted_name(index).to_lowercase() + ".")
                .collect();
            let words = text.split(['@', '.', '`', '"', '\'']);
            let words: Vec<&str> = words
                .filter(|word| !["", "session", "local"].contains(word))
                .collect();
            let target = words.join(".");

            if !target.bytes().all(|byte| byte.is_ascii_graphic())
                || SERVER_SETTINGS
                    .iter()
                    .any(|prefix| target.starts_with(prefix))
            {
                return Err(Denial::Operation(format!("SET {}", words.join(" "))));
            }
        }

        Ok(())
    }

    /// Denies the clauses and functions that access a server's files or manage the server.
    fn check_server_access(&self, start: TokenIndex) -> Result<(), Denial> {
        let lexed = self.lexed;
        let is_definition = lexed.token_is_any(start, &["CREATE", "ALTER"]);

        for index in (0..lexed.tokens.len()).filter(|&index| lexed.is_identifier(index)) {
            let value = index + 1 + usize::from(lexed.token_is(index + 1, "="));
            let is_denied = if lexed.token_is(index + 1, "(") {
                let name = lexed.unquoted_name(index).to_lowercase();
                let is_table = lexed.follows(index, &["INTO", "TABLE", "EXISTS", "REFERENCES"]);
                !is_table && is_server_function(&name)
            } else if is_definition && lexed.token_is(index, "ENGINE") {
                let engine = lexed.unquoted_name(value).to_lowercase();
                !engine.is_ascii()
                    || engine.contains('\\')
                    || REMOTE_ENGINES.contains(&engine.trim())
            } else if is_definition && lexed.token_is_any(index, &["DIRECTORY", "CONNECTION"]) {
                lexed.kind(value) == Some(TokenKind::Text)
            } else {
                lexed.token_is(index, "INTO")
                    && lexed.token_is_any(index + 1, &["OUTFILE", "DUMPFILE"])
            };

            if is_denied {
                return Err(self.operation_denial(index));
            }
        }

        Ok(())
    }

    fn is_permitted_show(&self) -> Result<bool, Denial> {
        let lexed = self.lexed;
        if lexed.token_is(1, "CREATE") {
            if lexed.token_is_any(2, &["DATABASE", "SCHEMA"]) {
                self.check_database(self.skip_existence_condition(3), true)?;
                return Ok(true);
            }
            return Ok(lexed.token_is_any(2, &OBJECTS) || lexed.token_is_any(2, &PROGRAMS));
        }

        // `mariadb-dump --routines` sends `SHOW PACKAGE [BODY] STATUS WHERE Db = 'name'`.
        if lexed.token_is(1, "PACKAGE") {
            let status = 2 + usize::from(lexed.token_is(2, "BODY"));
            let name = status + 4;
            let has_filter = (status..)
                .zip(["STATUS", "WHERE", "Db", "="])
                .all(|(index, word)| lexed.token_is(index, word));
            return Ok(has_filter
                && lexed.kind(name) == Some(TokenKind::Text)
                && lexed.tokens.len() == name + 1
                && self.check_database(name, true).is_ok());
        }

        let mut subject = 1;
        while lexed.token_is_any(
            subject,
            &["FULL", "EXTENDED", "GLOBAL", "SESSION", "LOCAL", "STORAGE"],
        ) {
            subject += 1;
        }
        Ok(lexed.token_is_any(subject, &PUBLIC_SUBJECTS)
            || lexed.token_is_any(subject, &DATABASE_SUBJECTS) && self.statement.is_some())
    }

    fn is_permitted_definition(&self, verb: TokenIndex) -> Result<bool, Denial> {
        let lexed = self.lexed;
        let object = self.object_keyword(verb);
        let name = self.skip_existence_condition(object + 1);

        if lexed.token_is_any(object, &["DATABASE", "SCHEMA"]) {
            let is_unnamed = lexed.token_is(verb, "ALTER")
                && lexed.token_is_any(name, &["DEFAULT", "CHARACTER", "COLLATE"]);
            if !is_unnamed {
                self.check_database(name, object == 1 && !lexed.token_is(verb, "DROP"))?;
            }
            return Ok(true);
        }

        if lexed.token_is_any(object, &PROGRAMS) {
            return Err(Denial::Operation(
                "DDL for stored programs, because they run with the privileges of the data source"
                    .to_owned(),
            ));
        }
        Ok(lexed.token_is_any(object, &OBJECTS))
    }

    /// Returns the token that specifies the kind of object in a DDL statement.
    fn object_keyword(&self, verb: TokenIndex) -> TokenIndex {
        let lexed = self.lexed;
        let mut index = verb + 1;

        loop {
            if lexed.token_is_any(index, &["ALGORITHM", "DEFINER"])
                && lexed.token_is(index + 1, "=")
            {
                index += 3;
                // An account ends with `@host`, and CURRENT_USER may have parentheses.
                while lexed.kind(index) == Some(TokenKind::UserVariable)
                    || lexed.token_is_any(index, &["(", ")"])
                {
                    index += 1;
                }
            } else if lexed.token_is_any(index, &MODIFIERS) {
                index += 1;
            } else {
                return index;
            }
        }
    }

    /// Skips `IF EXISTS` or `IF NOT EXISTS`.
    fn skip_existence_condition(&self, mut index: TokenIndex) -> TokenIndex {
        while self.lexed.token_is_any(index, &["IF", "NOT", "EXISTS"]) {
            index += 1;
        }
        index
    }
}

/// Returns whether a lower-case function name reads files or administers a server.
fn is_server_function(name: &str) -> bool {
    // Servers look up functions without regard to accents and trailing spaces.
    let starts_like = |prefix: &str| {
        let mut letters = name.chars();
        prefix.chars().all(|expected| {
            letters
                .next()
                .is_some_and(|letter| letter == expected || expected != '_' && !letter.is_ascii())
        })
    };

    SERVER_FUNCTIONS
        .into_iter()
        .chain(["load_file"])
        .any(starts_like)
}
