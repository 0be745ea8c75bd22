//! The kinds of statements that a restricted user may run. All others are denied.

use super::{Confinement, Denial};
use crate::lexer::Kind;
use crate::syntax::At;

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
    pub(super) fn check_operation(&self) -> Result<At, Denial> {
        let lexed = self.lexed;
        let start = self.check_prefix()?;
        self.check_server_access(start)?;

        let is_permitted = match &*lexed.text(start).to_ascii_uppercase() {
            b"BEGIN" => !lexed.is(1, "NOT"),
            b"START" => lexed.is(1, "TRANSACTION"),
            b"LOCK" | b"UNLOCK" | b"RENAME" => lexed.is_any(1, &["TABLE", "TABLES"]),
            b"LOAD" => (2..4).any(|at| lexed.is(at, "LOCAL") && lexed.is(at + 1, "INFILE")),
            // `EXPLAIN FOR` selects another connection or another default database.
            b"EXPLAIN" | b"DESCRIBE" | b"DESC" => !(1..lexed.tokens.len())
                .any(|at| lexed.is(at, "FOR") && !lexed.is_any(at + 1, &["UPDATE", "SHARE"])),
            b"SET" => return self.check_settings(1, lexed.tokens.len()).map(|()| start),
            b"SHOW" => self.is_permitted_show()?,
            b"CREATE" | b"ALTER" | b"DROP" => self.is_permitted_definition(start)?,
            _ => lexed.is_any(start, &CONFINED_VERBS),
        };

        if is_permitted {
            Ok(start)
        } else {
            Err(self.denied_words(start))
        }
    }

    /// Returns whether the statement is one assignment of the form `SET @name = (SELECT ..)`.
    pub(super) fn assigns_query_to_user_variable(&self) -> bool {
        let lexed = self.lexed;
        lexed.is(0, "SET")
            && lexed.kind(1) == Some(Kind::UserVariable)
            && lexed.is(4, "SELECT")
            && !self.outside_parentheses().any(|at| lexed.is(at, ","))
    }

    fn denied_words(&self, first: At) -> Denial {
        let words = (first..first + 2).filter(|&at| self.lexed.is_identifier(at));
        let words: Vec<String> = words.map(|at| self.lexed.name(at)).collect();
        Denial::Operation(words.join(" "))
    }

    fn outside_parentheses(&self) -> impl Iterator<Item = At> {
        let mut depth = 0_usize;
        (0..self.lexed.tokens.len()).filter(move |&at| {
            depth += usize::from(self.lexed.is(at, "("));
            depth = depth.saturating_sub(usize::from(self.lexed.is(at, ")")));
            depth == 0
        })
    }

    /// Checks a `SET STATEMENT .. FOR` prefix, and returns its number of tokens.
    fn check_prefix(&self) -> Result<usize, Denial> {
        let lexed = self.lexed;
        if !lexed.is(0, "SET") || !lexed.is(1, "STATEMENT") {
            return Ok(0);
        }

        match self.outside_parentheses().find(|&at| lexed.is(at, "FOR")) {
            Some(end)
                if lexed.is_any(end + 1, &PREFIXABLE_VERBS)
                    && !lexed.follows(end, &["VALUE", "."]) =>
            {
                self.check_settings(2, end)?;
                Ok(end + 1)
            }
            _ => Err(self.denied_words(0)),
        }
    }

    /// Checks the assignments in the tokens `from..to`.
    fn check_settings(&self, from: At, to: At) -> Result<(), Denial> {
        let lexed = self.lexed;
        let commas = self
            .outside_parentheses()
            .filter(|&at| at < to && lexed.is(at, ","));

        for first in commas.map(|comma| comma + 1).chain([from]) {
            if lexed.kind(first) == Some(Kind::UserVariable) {
                continue;
            }

            // `GLOBAL x`, `@@global.x` and their quoted forms all become `global.x`.
            let tokens = (first..to).take_while(|&at| !lexed.is_any(at, &["=", ":=", ","]));
            let text: String = tokens
                .map(|at| lexed.name(at).to_lowercase() + ".")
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
    fn check_server_access(&self, start: At) -> Result<(), Denial> {
        let lexed = self.lexed;
        let is_definition = lexed.is_any(start, &["CREATE", "ALTER"]);

        for at in (0..lexed.tokens.len()).filter(|&at| lexed.is_identifier(at)) {
            let value = at + 1 + usize::from(lexed.is(at + 1, "="));
            let is_denied = if lexed.is(at + 1, "(") {
                let name = lexed.name(at).to_lowercase();
                let is_table = lexed.follows(at, &["INTO", "TABLE", "EXISTS", "REFERENCES"]);
                !is_table && is_server_function(&name)
            } else if is_definition && lexed.is(at, "ENGINE") {
                let engine = lexed.name(value).to_lowercase();
                !engine.is_ascii()
                    || engine.contains('\\')
                    || REMOTE_ENGINES.contains(&engine.trim())
            } else if is_definition && lexed.is_any(at, &["DIRECTORY", "CONNECTION"]) {
                lexed.kind(value) == Some(Kind::Text)
            } else {
                lexed.is(at, "INTO") && lexed.is_any(at + 1, &["OUTFILE", "DUMPFILE"])
            };

            if is_denied {
                return Err(self.denied_words(at));
            }
        }
        Ok(())
    }

    fn is_permitted_show(&self) -> Result<bool, Denial> {
        let lexed = self.lexed;
        if lexed.is(1, "CREATE") {
            if lexed.is_any(2, &["DATABASE", "SCHEMA"]) {
                self.check_database(self.after_existence_condition(3), true)?;
                return Ok(true);
            }
            return Ok(lexed.is_any(2, &OBJECTS) || lexed.is_any(2, &PROGRAMS));
        }

        // `mariadb-dump --routines` sends `SHOW PACKAGE [BODY] STATUS WHERE Db = 'name'`.
        if lexed.is(1, "PACKAGE") {
            let status = 2 + usize::from(lexed.is(2, "BODY"));
            let name = status + 4;
            let has_filter = (status..)
                .zip(["STATUS", "WHERE", "Db", "="])
                .all(|(at, word)| lexed.is(at, word));
            return Ok(has_filter
                && lexed.kind(name) == Some(Kind::Text)
                && lexed.tokens.len() == name + 1
                && self.check_database(name, true).is_ok());
        }

        let mut subject = 1;
        while lexed.is_any(
            subject,
            &["FULL", "EXTENDED", "GLOBAL", "SESSION", "LOCAL", "STORAGE"],
        ) {
            subject += 1;
        }
        Ok(lexed.is_any(subject, &PUBLIC_SUBJECTS)
            || lexed.is_any(subject, &DATABASE_SUBJECTS) && self.statement.is_some())
    }

    fn is_permitted_definition(&self, verb: At) -> Result<bool, Denial> {
        let lexed = self.lexed;
        let object = self.object_keyword(verb);
        let name = self.after_existence_condition(object + 1);

        if lexed.is_any(object, &["DATABASE", "SCHEMA"]) {
            let is_unnamed =
                lexed.is(verb, "ALTER") && lexed.is_any(name, &["DEFAULT", "CHARACTER", "COLLATE"]);
            if !is_unnamed {
                self.check_database(name, object == 1 && !lexed.is(verb, "DROP"))?;
            }
            return Ok(true);
        }

        if lexed.is_any(object, &PROGRAMS) {
            return Err(Denial::Operation(
                "DDL for stored programs, because they run with the privileges of the data source"
                    .to_owned(),
            ));
        }
        Ok(lexed.is_any(object, &OBJECTS))
    }

    /// Returns the token that specifies the kind of object in a DDL statement.
    fn object_keyword(&self, verb: At) -> At {
        let lexed = self.lexed;
        let mut at = verb + 1;

        loop {
            if lexed.is_any(at, &["ALGORITHM", "DEFINER"]) && lexed.is(at + 1, "=") {
                at += 3;
                // An account ends with `@host`, and CURRENT_USER may have parentheses.
                while lexed.kind(at) == Some(Kind::UserVariable) || lexed.is_any(at, &["(", ")"]) {
                    at += 1;
                }
            } else if lexed.is_any(at, &MODIFIERS) {
                at += 1;
            } else {
                return at;
            }
        }
    }

    /// Skips `IF EXISTS` or `IF NOT EXISTS`.
    fn after_existence_condition(&self, mut at: At) -> At {
        while self.lexed.is_any(at, &["IF", "NOT", "EXISTS"]) {
            at += 1;
        }
        at
    }
}

/// Returns whether a lower-case function name reads files or administers a server.
fn is_server_function(name: &str) -> bool {
    // Servers look up functions without regard to accents and trailing spaces.
    let starts_like = |prefix: &str| {
        let mut letters = name.chars();
        prefix.chars().all(|wanted| {
            letters
                .next()
                .is_some_and(|letter| letter == wanted || wanted != '_' && !letter.is_ascii())
        })
    };

    SERVER_FUNCTIONS
        .into_iter()
        .chain(["load_file"])
        .any(starts_like)
}
