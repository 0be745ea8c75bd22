//! What the planner gives to whoever runs statements: the seam between this crate and a proxy with sockets.

use std::fmt;
use std::sync::Arc;

use crate::merge::RowMerge;

/// A parameter of a prepared statement, or one that the planner adds.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// NULL
    Null,
    /// TINY to LONGLONG, signed or not.
    Integer(i128),
    /// FLOAT and DOUBLE.
    Double(f64),
    /// Strings, blobs, DECIMAL, and points in time as `2026-12-21 02:19:18.000001` or `-12:00:00`.
    Text(Vec<u8>),
}

/// What a session has set that changes what a statement means.
#[derive(Clone, Debug, Default)]
pub struct Context {
    /// `sql_mode` has ANSI_QUOTES: "x" is a name.
    pub ansi_quotes: bool,
    /// `sql_mode` has NO_BACKSLASH_ESCAPES.
    pub no_backslash_escapes: bool,
    /// The collation of `character_set_client`: 45 is utf8mb4_general_ci.
    pub collation: u16,
    /// What LAST_INSERT_ID() and `@@last_insert_id` are. The proxy takes it from [`Plan::generated_key`], or from the server's OK.
    pub last_insert_id: u64,
    /// What CONNECTION_ID() is: the proxy's number, not a server's.
    pub connection_id: u64,
    /// Milliseconds since 1970, for generated keys and for INTERVAL without an end.
    pub now_ms: u64,
}

/// What is to be done for one statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The work.
    pub action: Action,
    /// What it does to data.
    pub access: Access,
    /// The connection it runs on has something afterwards that other connections lack: a user variable, a temporary table, GET_LOCK.
    /// A session that saw this keeps its connection to that source.
    pub pins_connection: bool,
    /// The first key that the planner made for an INSERT: what the OK packet says, and LAST_INSERT_ID() from then on.
    pub generated_key: Option<u64>,
    /// Tables are others afterwards: read the schema again and give it to [`crate::Planner::set_schema`].
    pub changes_schema: bool,
}

/// Who does the work.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// The proxy itself.
    Session(Command),
    /// Servers.
    Run {
        /// What each is asked. Never empty; several may go to one source. Their order is that of the answer where `merge` says so.
        parts: Vec<Part>,
        /// How the answers become one.
        merge: Merge,
    },
}

/// What one source is asked.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The key in `dataSources`.
    pub source: Arc<str>,
    /// In the client's own encoding.
    pub sql: Vec<u8>,
    /// One for each `?` of `sql`.
    pub parameters: Vec<Argument>,
}

/// What stands for a `?` of a part.
#[derive(Clone, Debug, PartialEq)]
pub enum Argument {
    /// The client's parameter with this number, from 0, as it came.
    Client(usize),
    /// One that the planner made.
    New(Value),
}

/// What a statement does to data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Nothing: a replica may answer.
    Read,
    /// SELECT .. FOR UPDATE and the like: to the primary, inside the transaction.
    Lock,
    /// INSERT, UPDATE, DELETE and the like.
    Write,
    /// DDL: MySQL commits before and after it.
    Define,
}

/// How the answers of several parts become one.
#[derive(Clone, Debug, PartialEq)]
pub enum Merge {
    /// There is one part, and its answer goes to the client as it is.
    Pass,
    /// OK packets: affected rows and warnings are added up.
    Sum,
    /// Each part does the same with its own copy: the first answer stands for all once all are OK.
    Same,
    /// Result sets, by a [`crate::Merger`].
    Rows(Arc<RowMerge>),
}

/// Statements about the session, which belong to the proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// BEGIN, START TRANSACTION.
    Begin {
        /// READ ONLY
        read_only: bool,
        /// WITH CONSISTENT SNAPSHOT
        snapshot: bool,
    },
    /// COMMIT
    Commit {
        /// AND CHAIN
        chain: bool,
        /// RELEASE
        release: bool,
    },
    /// ROLLBACK
    Rollback {
        /// AND CHAIN
        chain: bool,
        /// RELEASE
        release: bool,
    },
    /// SAVEPOINT name
    Savepoint(Vec<u8>),
    /// ROLLBACK TO name
    RollbackTo(Vec<u8>),
    /// RELEASE SAVEPOINT name
    ReleaseSavepoint(Vec<u8>),
    /// SET, in order.
    Set(Vec<Assignment>),
    /// USE name
    Use(Vec<u8>),
    /// KILL id
    Kill {
        /// The proxy's number of a connection.
        id: u64,
        /// KILL QUERY: the connection stays.
        query: bool,
    },
    /// SHOW DATABASES
    ShowDatabases,
    /// SHOW PROCESSLIST
    ShowProcesses,
    /// SHOW WARNINGS, SHOW ERRORS: of the statement before, from the connections that ran it.
    ShowDiagnostics,
}

/// `name = value` of a SET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// What is set.
    pub target: Target,
    /// The value's SQL as it was written, without quotes if it is one string.
    pub value: Vec<u8>,
    /// The whole assignment, to be put behind a SET for a server.
    pub sql: Vec<u8>,
}

/// What a SET changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// `@name`, in lower case.
    User(Vec<u8>),
    /// A system variable of the session, in lower case.
    Session(Vec<u8>),
    /// SET GLOBAL
    Global(Vec<u8>),
    /// SET NAMES and SET CHARACTER SET.
    Names,
    /// SET TRANSACTION, SET SESSION TRANSACTION: `value` is what follows.
    Transaction {
        /// For all that follow, not only for the next.
        session: bool,
    },
}

/// What the answer to COM_STMT_PREPARE needs.
#[derive(Clone, Debug, PartialEq)]
pub struct Prepared {
    /// How many `?` there are.
    pub parameters: usize,
    /// A source prepares this to say which columns will come. None: no columns, or the proxy answers itself.
    pub describe: Option<(Arc<str>, Vec<u8>)>,
}

/// A statement that is not run. It says what would make it possible.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct Rejection {
    /// MySQL's number of the error.
    pub number: u16,
    /// The SQL state.
    pub state: [u8; 5],
    /// What is in the way.
    pub reason: String,
    /// What would make it possible. May be empty.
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
    /// The statement has a meaning, but its answer would not be that of one database: 1235 42000 (ER_NOT_SUPPORTED_YET).
    pub fn unsupported(reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self::new(1235, b"42000", reason, remedy)
    }

    /// The statement cannot be read: 1064 42000 (ER_PARSE_ERROR).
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
