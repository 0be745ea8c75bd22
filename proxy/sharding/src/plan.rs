//! The planner's output types, which form the interface between this crate and the proxy that
//! executes statements.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::Schema;
use crate::merge::RowMerge;

/// A parameter of a prepared statement, or one that the planner adds.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// SQL NULL.
    Null,
    /// An integer from TINY to LONGLONG, signed or unsigned.
    Integer(i128),
    /// A FLOAT or DOUBLE.
    Double(f64),
    /// A string, blob, DECIMAL, or temporal value such as `2026-12-21 02:19:18.000001` or
    /// `-12:00:00`.
    Text(Vec<u8>),
}

/// Session state that affects the meaning of a statement.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// Whether `sql_mode` includes ANSI_QUOTES, which makes "x" an identifier.
    pub ansi_quotes: bool,
    /// Whether `sql_mode` includes NO_BACKSLASH_ESCAPES.
    pub no_backslash_escapes: bool,
    /// Whether `sql_mode` includes NO_AUTO_VALUE_ON_ZERO, so that a key of 0 is stored as it is.
    pub no_auto_value_on_zero: bool,
    /// Whether `sql_mode` makes MySQL truncate excess fractional seconds, or MariaDB round them.
    /// Each does the opposite by default.
    pub has_other_fraction_mode: bool,
    /// Whether `sql_mode` or `div_precision_increment` changes the value of expressions, so that
    /// only a server can evaluate them.
    pub has_unusual_arithmetic: bool,
    /// Value of `sql_select_limit`, or `None` for no limit. It is never set on a server.
    pub select_limit: Option<u64>,
    /// Whether a query supplies values to a write, so that it must read current rows and lock them.
    pub locks_reads: bool,
    /// Whether each shard may lock as many rows as LIMIT allows, although the query skips locked
    /// rows.
    pub locks_as_written: bool,
    /// Value of FOUND_ROWS(), or `None` if it is unknown.
    pub found_rows: Option<u64>,
    /// Value of ROW_COUNT().
    pub row_count: i64,
    /// Value of `@@warning_count`.
    pub warning_count: usize,
    /// Value of `@@error_count`.
    pub error_count: usize,
    /// The user variables that hold an integer, by their lower-case names.
    pub integers: BTreeMap<Vec<u8>, i128>,
    /// The session's default database if it is not the planner's. An empty name means none.
    pub default_database: Option<String>,
    /// Columns of the session's temporary tables, under an empty data source name.
    pub temporary: Option<Arc<Schema>>,
    /// Collation ID of `character_set_client`, such as 45 for utf8mb4_general_ci.
    pub collation: u16,
    /// Value of LAST_INSERT_ID() and `@@last_insert_id`. The proxy updates it from
    /// [`Plan::generated_key`] or from the server's OK packet.
    pub last_insert_id: u64,
    /// Value of `auto_increment_increment`, by which the generated keys of one statement differ.
    /// 0 has the effect of 1.
    pub key_step: u16,
    /// Value of CONNECTION_ID(): the proxy's session ID, not a server's.
    pub connection_id: u64,
    /// Current time in milliseconds since the Unix epoch, used for generated keys.
    pub now_ms: u64,
}

/// The execution plan of one statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The action to execute.
    pub action: Action,
    /// The kind of data access.
    pub access: Access,
    /// Whether the statement may leave state on its connection, such as a temporary table or
    /// GET_LOCK. [`crate::Planner::connection_states`] describes that state.
    pub pins_connection: bool,
    /// Whether the statement assigns user variables, which the session must read afterwards.
    pub sets_variables: bool,
    /// The first key generated for an INSERT. It is reported in the OK packet and by
    /// LAST_INSERT_ID().
    pub generated_key: Option<u64>,
    /// Whether the other generated keys cannot be derived from the first one, as drivers do.
    pub has_key_gaps: bool,
    /// Whether the statement changes the schema. If so, reload it and pass it to
    /// [`crate::Planner::set_schema`].
    pub changes_schema: bool,
    /// Queries for the smallest generated key that was stored. If there are any, the INSERT may
    /// skip rows or update existing ones, and their result replaces `generated_key`.
    pub key_probes: Vec<Part>,
    /// The effect on LAST_INSERT_ID() if the proxy has stored no generated key.
    pub last_id: LastId,
    /// The source of the value of FOUND_ROWS() after a result set.
    pub found_rows: FoundRows,
    /// A condition to verify first, in the same transaction.
    pub guard: Option<Box<Guard>>,
}

impl Plan {
    /// Returns a plan that has no effect on the session's state.
    pub fn new(action: Action, access: Access) -> Self {
        Self {
            action,
            access,
            pins_connection: false,
            sets_variables: false,
            generated_key: None,
            has_key_gaps: false,
            changes_schema: false,
            key_probes: Vec::new(),
            last_id: LastId::Unchanged,
            found_rows: FoundRows::Sent { offset: 0 },
            guard: None,
        }
    }
}

/// The effect of a statement on LAST_INSERT_ID().
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastId {
    /// The value stays the same.
    Unchanged,
    /// The value stays the same, and the OK packet reports this explicit key of the last row.
    Explicit(u64),
    /// The server generates the keys, and its OK packet has the new value unless that is 0.
    Reported,
    /// Only the server can determine the value. Set it on the connections before the statement,
    /// and read it afterwards.
    OnServer,
}

/// The source of the value of FOUND_ROWS().
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FoundRows {
    /// The number of rows sent, plus those that the query skipped.
    Sent {
        /// The offset of the LIMIT clause.
        offset: u64,
    },
    /// The query has SQL_CALC_FOUND_ROWS, so read the value from its connection.
    OnServer,
}

/// Reads that must return no row for a statement to be correct.
#[derive(Clone, Debug, PartialEq)]
pub struct Guard {
    /// The queries to run.
    pub parts: Vec<Part>,
    /// The error to report if one of them returns a row.
    pub rejection: Rejection,
}

/// The work that executes a statement.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// A command that the proxy's session executes itself.
    Session(Command),
    /// Statements to run on database servers.
    Run {
        /// The statements to run. Never empty, and several may use the same data source. Their
        /// order matters if `merge` depends on it.
        parts: Vec<Part>,
        /// Strategy for combining the responses.
        merge: Merge,
    },
}

/// A rewritten statement for one data source.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// Name of the data source, as in `dataSources`.
    pub source: Arc<str>,
    /// SQL text in the client's encoding.
    pub sql: Vec<u8>,
    /// One argument for each `?` in `sql`.
    pub parameters: Vec<Argument>,
}

/// The value for a `?` placeholder of a part.
#[derive(Clone, Debug, PartialEq)]
pub enum Argument {
    /// The client's parameter with this zero-based index, unchanged.
    Client(usize),
    /// A value generated by the planner.
    New(Value),
}

/// The kind of data access of a statement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A plain read, which a replica may serve.
    Read,
    /// A locking read such as SELECT .. FOR UPDATE, which runs on the primary inside the
    /// transaction.
    Lock,
    /// A write such as INSERT, UPDATE or DELETE.
    Write,
    /// DDL, before and after which MySQL commits implicitly.
    Define,
}

/// Strategy for combining the responses of a statement's parts.
#[derive(Clone, Debug, PartialEq)]
pub enum Merge {
    /// The response of the only part is forwarded unchanged.
    Pass,
    /// The affected rows and warnings of the OK packets are added up.
    Sum,
    /// Each part applies the same change to its own copy. Once all succeed, the first response is
    /// returned.
    Same,
    /// Each part changes one copy of a broadcast table. All must run with the same timestamp, and
    /// the first response is returned.
    Copies {
        /// Whether the first copy generates AUTO_INCREMENT values, which the others must repeat.
        generates_keys: bool,
    },
    /// The parts have a RETURNING clause. Their rows are concatenated once all have succeeded.
    Returning,
    /// Each part changes the definition of one physical table. A part cannot be rolled back, so a
    /// partial failure must be recorded.
    Definitions {
        /// The quoted name of each part's table.
        tables: Vec<String>,
        /// Whether the tables hold different rows, so that their affected rows are added up.
        is_sharded: bool,
    },
    /// The parts are LOCK TABLES statements, which replace the session's table locks.
    Locks,
    /// The result sets are combined by a [`crate::Merger`].
    Rows(Arc<RowMerge>),
}

/// A statement that the proxy's session executes itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `BEGIN` or `START TRANSACTION`.
    Begin {
        /// Whether `READ ONLY` was specified.
        read_only: bool,
        /// Whether `WITH CONSISTENT SNAPSHOT` was specified.
        snapshot: bool,
    },
    /// The `COMMIT` statement.
    Commit {
        /// Whether `AND CHAIN` was specified.
        chain: bool,
        /// Whether `RELEASE` was specified.
        release: bool,
    },
    /// The `ROLLBACK` statement.
    Rollback {
        /// Whether `AND CHAIN` was specified.
        chain: bool,
        /// Whether `RELEASE` was specified.
        release: bool,
    },
    /// `SAVEPOINT`, with the savepoint's name.
    Savepoint(Vec<u8>),
    /// `ROLLBACK TO`, with the savepoint's name.
    RollbackTo(Vec<u8>),
    /// `RELEASE SAVEPOINT`, with the savepoint's name.
    ReleaseSavepoint(Vec<u8>),
    /// `SET`, with its assignments in order.
    Set(Vec<Assignment>),
    /// `USE`, with the database name.
    Use(Vec<u8>),
    /// The `KILL` statement.
    Kill {
        /// The proxy's ID of the session to kill.
        id: u64,
        /// Whether this is `KILL QUERY`, which keeps the connection open.
        query: bool,
    },
    /// `CREATE DATABASE IF NOT EXISTS` for the logical database, which has no effect.
    Nothing,
    /// The `SHOW DATABASES` statement, without a filter.
    ShowDatabases,
    /// The `SHOW PROCESSLIST` statement.
    ShowProcesses,
    /// `SHOW WARNINGS` or `SHOW ERRORS`, which report on the previous statement.
    ShowDiagnostics,
}

/// One `name = value` assignment of a `SET` statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The variable or setting to change.
    pub target: Target,
    /// SQL text of the value, unquoted if it is a single string literal.
    pub value: Vec<u8>,
    /// Whether the value must be routed: it has a subquery, a lock function or a stored function.
    pub has_query: bool,
    /// SQL text of the whole assignment, which can be appended to `SET` for a server.
    pub sql: Vec<u8>,
}

/// The target of a `SET` assignment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A user variable (`@name`), in lower case.
    User(Vec<u8>),
    /// A session system variable, in lower case.
    Session(Vec<u8>),
    /// A global system variable (`SET GLOBAL`).
    Global(Vec<u8>),
    /// SET NAMES and SET CHARACTER SET.
    Names,
    /// `SET TRANSACTION` or `SET SESSION TRANSACTION`. The assignment's `value` holds the
    /// characteristics.
    Transaction {
        /// Whether the setting applies to all later transactions instead of only the next one.
        session: bool,
    },
}

/// Information needed for the response to COM_STMT_PREPARE.
#[derive(Clone, Debug, PartialEq)]
pub struct Prepared {
    /// Number of `?` placeholders.
    pub parameters: usize,
    /// Data source and statement to prepare in order to obtain the result columns. `None` if there
    /// are no columns or the proxy serves the statement itself.
    pub describe: Option<(Arc<str>, Vec<u8>)>,
}

/// Error for a statement that cannot be executed, with a suggested remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Rejection {
    /// MySQL error number.
    pub number: u16,
    /// SQLSTATE code.
    pub state: [u8; 5],
    /// Description of the problem.
    pub reason: String,
    /// Suggested remedy. May be empty.
    pub remedy: String,
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)?;
        if self.remedy.is_empty() {
            Ok(())
        } else {
            write!(f, ". {}", self.remedy)
        }
    }
}

impl Rejection {
    /// Returns error 1235 42000 (ER_NOT_SUPPORTED_YET), for a valid statement whose result could
    /// differ from that of a single database.
    pub fn unsupported(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(1235, b"42000", reason, remedy)
    }

    /// Returns error 1064 42000 (ER_PARSE_ERROR), for a statement that cannot be parsed.
    pub fn syntax(reason: impl Into<String>) -> Self {
        Self::new(1064, b"42000", reason, "")
    }

    pub(crate) fn new(
        number: u16,
        state: &[u8; 5],
        reason: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self {
            number,
            state: *state,
            reason: reason.into(),
            remedy: remedy.into(),
        }
    }
}
