//! Ordinary SQL in a global transaction, through the XA statements of MySQL and MariaDB.
//!
//! The database keeps a prepared branch when its process dies. The coordinator repeats its commit
//! or rollback until a process of the application has executed it, so this module stores nothing.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_seata::{BranchType, GlobalStatus};
use parking_lot::Mutex;
use sqlx::mysql::{MySqlDatabaseError, MySqlPoolOptions};
use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, Executor as _, MySql, MySqlConnection, MySqlPool, Transaction};

use crate::{Branch, TxClient, TxError, TxSetupError, current_xid};

/// The format ID of Seata's branches
/// (`apache/incubator-seata:rm-datasource/src/main/java/org/apache/seata/rm/datasource/xa/XABranchXid.java`).
const FORMAT_ID: u32 = 9752;
/// Time for which a prepared branch keeps its connection. Only that connection can end the branch
/// until it closes, and the coordinator may choose another process.
const HOLD_TIME: Duration = Duration::from_secs(10);
/// Number of connections that are reserved for commits and rollbacks.
const ENDING_CONNECTIONS_MAX: u32 = 2;

/// `XAER_NOTA`: the branch does not exist, or belongs to another open connection.
const UNKNOWN_BRANCH: u16 = 1397;
/// `XA_RBROLLBACK`: MariaDB has discarded a prepared branch that changed nothing.
const READ_ONLY_BRANCH: u16 = 1402;

/// Error of a local transaction or a branch. The caller must roll its global transaction back.
#[derive(Debug, thiserror::Error)]
pub enum XaError {
    /// The database has failed or rejected a statement.
    #[error(transparent)]
    Database(#[from] sqlx::Error),
    /// The branch was not registered.
    #[error("the branch was not registered: {0}")]
    Register(#[from] TxError),
    /// The global transaction has timed out or has been ended.
    #[error("transaction {xid} accepts no more work: its status is {status}")]
    Ended {
        /// ID of the global transaction.
        xid: String,
        /// Status of the global transaction.
        status: GlobalStatus,
    },
}

/// A connection that is closed when it is dropped. The pool must never reuse a connection within a
/// transaction, and the database rolls back whatever is not prepared when it closes.
struct Session(Option<PoolConnection<MySql>>);

impl Session {
    async fn open(pool: &MySqlPool) -> Result<Self, sqlx::Error> {
        Ok(Self(Some(pool.acquire().await?)))
    }

    async fn execute(&mut self, statement: String) -> Result<(), sqlx::Error> {
        let connection = self.0.as_deref_mut().ok_or(sqlx::Error::PoolClosed)?;
        connection.execute(AssertSqlSafe(statement)).await.map(drop)
    }

    /// Returns the connection to the pool. It must not be within a transaction.
    fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.0.take().map(PoolConnection::detach));
    }
}

struct Database {
    pool: MySqlPool,
    /// Ends branches. The connections of `pool` may all be waiting for the locks of those branches.
    ending_pool: MySqlPool,
    /// The connections of the prepared branches, by their names.
    prepared: Mutex<HashMap<String, Session>>,
}

/// Returns the name of a branch in XA statements. The xid is another process's text.
fn xa_branch_name(xid: &str, branch_id: i64) -> String {
    let mut name = "X'".to_owned();
    for byte in xid.bytes() {
        // Writing into a string cannot fail.
        let _ = write!(name, "{byte:02x}");
    }
    format!("{name}','-{branch_id}',{FORMAT_ID}")
}

fn mysql_error_number(error: &sqlx::Error) -> Option<u16> {
    let error = error
        .as_database_error()?
        .try_downcast_ref::<MySqlDatabaseError>()?;
    Some(error.number())
}

impl Database {
    fn take_prepared(&self, name: &str) -> Option<Session> {
        self.prepared.lock().remove(name)
    }

    /// Commits or rolls back a branch. The coordinator retries after an error.
    async fn end_branch(&self, commit: bool, branch: &Branch) -> Result<(), sqlx::Error> {
        let name = xa_branch_name(&branch.xid, branch.id);
        let mut session = match self.take_prepared(&name) {
            Some(session) => session,
            None => Session::open(&self.ending_pool).await?,
        };

        let verb = if commit { "COMMIT" } else { "ROLLBACK" };
        if let Err(error) = session.execute(format!("XA {verb} {name}")).await {
            if !matches!(
                mysql_error_number(&error),
                Some(UNKNOWN_BRANCH | READ_ONLY_BRANCH)
            ) {
                return Err(error);
            }

            // The branch has ended only if its name is free. Otherwise it is still running, or its
            // connection is still open.
            for verb in ["START", "END", "ROLLBACK"] {
                session.execute(format!("XA {verb} {name}")).await?;
            }
        }

        session.release();
        Ok(())
    }
}

/// A pool whose transactions join the [current global transaction](crate::current_xid).
#[derive(Clone)]
pub struct XaPool {
    client: TxClient,
    resource: Arc<str>,
    database: Arc<Database>,
}

impl TxClient {
    /// Registers a database, so that the coordinator can send commits and rollbacks of its branches
    /// to this process. That includes the branches that an earlier process has prepared.
    ///
    /// Every process that uses the name `resource` must connect to the same database server.
    ///
    /// # Errors
    ///
    /// Fails if the name is invalid or already registered.
    pub fn xa(&self, resource: &str, pool: MySqlPool) -> Result<XaPool, TxSetupError> {
        // Without timeouts the pool starts no task, so this function needs no runtime.
        let ending_pool = MySqlPoolOptions::new()
            .max_connections(ENDING_CONNECTIONS_MAX)
            .idle_timeout(None)
            .max_lifetime(None)
            .connect_lazy_with(pool.connect_options().as_ref().clone());
        let database = Arc::new(Database {
            pool,
            ending_pool,
            prepared: Mutex::default(),
        });

        let ending = database.clone();
        self.add_resource(
            resource,
            Box::new(move |commit, branch, _| {
                let database = ending.clone();
                Box::pin(async move {
                    database
                        .end_branch(commit, &branch)
                        .await
                        .map_err(|error| error.to_string())
                })
            }),
        )?;

        Ok(XaPool {
            client: self.clone(),
            resource: resource.into(),
            database,
        })
    }
}

impl XaPool {
    /// Starts a branch of the current global transaction. Outside one, it starts a local
    /// transaction.
    ///
    /// # Errors
    ///
    /// Fails if the database or the coordinator fails, or if the global transaction has ended.
    pub async fn begin(&self) -> Result<XaTransaction, XaError> {
        let Some(xid) = current_xid() else {
            let local = self.database.pool.begin().await?;
            return Ok(XaTransaction(TransactionKind::Local(local)));
        };

        let mut session = Session::open(&self.database.pool).await?;
        let registered = self
            .client
            .register(&xid, BranchType::Xa, &self.resource, String::new());
        let name = xa_branch_name(&xid, registered.await?);
        session.execute(format!("XA START {name}")).await?;

        // A rollback between the registration and the start has found no branch, and does not come
        // again. Any later one finds the name in use, and is repeated.
        let status = self.client.status(&xid).await?;
        if status != GlobalStatus::Begin {
            return Err(XaError::Ended { xid, status });
        }

        Ok(XaTransaction(TransactionKind::Branch {
            session,
            database: self.database.clone(),
            name,
        }))
    }
}

/// A branch or a local transaction. Run statements on it as on a connection. Dropping it without
/// [`commit`](Self::commit) rolls it back.
pub struct XaTransaction(TransactionKind);

enum TransactionKind {
    Local(Transaction<'static, MySql>),
    Branch {
        session: Session,
        database: Arc<Database>,
        name: String,
    },
}

impl XaTransaction {
    /// Commits a local transaction, or prepares a branch. A branch keeps its locks until the global
    /// transaction ends.
    ///
    /// # Errors
    ///
    /// Fails if the database fails.
    pub async fn commit(self) -> Result<(), XaError> {
        let (mut session, database, name) = match self.0 {
            TransactionKind::Local(local) => return Ok(local.commit().await?),
            TransactionKind::Branch {
                session,
                database,
                name,
            } => (session, database, name),
        };

        session.execute(format!("XA END {name}")).await?;
        session.execute(format!("XA PREPARE {name}")).await?;

        let mut prepared = database.prepared.lock();
        prepared.insert(name.clone(), session);

        let database = Arc::downgrade(&database);
        tokio::spawn(async move {
            tokio::time::sleep(HOLD_TIME).await;
            drop(
                database
                    .upgrade()
                    .and_then(|database| database.take_prepared(&name)),
            );
        });
        Ok(())
    }
}

impl Deref for XaTransaction {
    type Target = MySqlConnection;

    fn deref(&self) -> &MySqlConnection {
        match &self.0 {
            TransactionKind::Local(local) => local,
            TransactionKind::Branch { session, .. } => session
                .0
                .as_deref()
                .expect("only phase two releases the session"),
        }
    }
}

impl DerefMut for XaTransaction {
    fn deref_mut(&mut self) -> &mut MySqlConnection {
        match &mut self.0 {
            TransactionKind::Local(local) => local,
            TransactionKind::Branch { session, .. } => session
                .0
                .as_deref_mut()
                .expect("only phase two releases the session"),
        }
    }
}
