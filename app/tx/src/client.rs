use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_wire_seata::{BranchRegister, BranchType, GlobalStatus, Message, Outcome, Xid};

use crate::counters::{Count, Counters, Tally};
use crate::driver::DriverHandle;
use crate::error::{TransactionError, TxError, TxSetupError};
use crate::options::TxOptions;
use crate::state::{Failure, Role};
use crate::tcc::{PhaseTwoFn, Resources, Tcc, TccAction, phase_two_of};

/// Maximum length of a name or xid. Seata's codec prefixes them with an `i16` length.
const SHORT_TEXT_MAX: usize = i16::MAX as usize;
/// Maximum size of a branch's application data. It leaves space for the rest of an 8 MiB frame.
const DATA_BYTES_MAX: usize = 7 << 20;

static INSTALLED: OnceLock<TxClient> = OnceLock::new();

/// A client of Seata-compatible transaction coordinators. It begins and ends global transactions
/// and registers branches.
///
/// The client is cheap to clone, and its requests can be awaited in any runtime. The connections
/// close when the last clone is dropped.
#[derive(Clone)]
pub struct TxClient {
    shared: Arc<ClientState>,
}

struct ClientState {
    tm: DriverHandle,
    rm: DriverHandle,
    resources: Resources,
    end_attempts: u32,
    tally: Arc<Tally>,
}

impl TxClient {
    /// Starts connecting in the background and returns immediately. Requests wait until a
    /// connection is available.
    ///
    /// # Errors
    ///
    /// Fails if no coordinator is given, an address is malformed, or the network worker threads
    /// cannot be started.
    pub fn start(options: TxOptions) -> Result<Self, TxSetupError> {
        options.validate()?;
        let resources = Resources::default();
        let tally = Arc::<Tally>::default();
        let start = |role| {
            DriverHandle::start(
                options.config_for(role),
                resources.branch_executor(),
                tally.clone(),
            )
        };

        Ok(Self {
            shared: Arc::new(ClientState {
                tm: start(Role::Tm)?,
                rm: start(Role::Rm)?,
                resources,
                end_attempts: options.end_attempts.max(1),
                tally,
            }),
        })
    }

    /// Returns the client's counters since it was started.
    pub fn counters(&self) -> Counters {
        self.shared.tally.read()
    }

    /// Installs this client as the process-wide default, which `#[diwan::transactional]` functions
    /// use.
    ///
    /// # Errors
    ///
    /// Fails if a client is already installed.
    pub fn install(&self) -> Result<(), TxSetupError> {
        let installed = INSTALLED.set(self.clone());
        installed.map_err(|_| TxSetupError::Installed)
    }

    /// Returns the process-wide client.
    ///
    /// # Errors
    ///
    /// Fails if no client has been installed.
    pub fn installed() -> Result<Self, TransactionError> {
        INSTALLED.get().cloned().ok_or(TransactionError::NoClient)
    }

    /// Begins a global transaction and returns its xid. The coordinator rolls it back if it has not
    /// ended within `timeout`, which is capped at 24 days.
    ///
    /// # Errors
    ///
    /// Fails if the transaction did not begin or the outcome is unknown. If it did begin, the
    /// coordinator rolls it back at its timeout.
    pub async fn begin(&self, name: &str, timeout: Duration) -> Result<String, TxError> {
        check_length("name", name)?;
        let message = Message::GlobalBegin {
            timeout_ms: i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX),
            name: name.to_owned(),
        };

        match send_request(&self.shared.tm, message, false).await? {
            Message::GlobalBeginResult { outcome, xid, .. } => {
                ensure_accepted(outcome)?;
                self.shared.tally.increment(Count::Begun);
                tracing::debug!(xid, name, "began a global transaction");
                Ok(xid)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Commits a transaction and returns its resulting status. Makes up to
    /// [`TxOptions::end_attempts`] attempts.
    ///
    /// The status is `Committed`, or `CommitRetrying` if some branches have not committed yet. It
    /// is `TimeoutRollbacking` or similar if the transaction timed out, and `Finished` if the
    /// coordinator has no record of it.
    ///
    /// # Errors
    ///
    /// Fails if no attempt got a response or the coordinator rejects the request.
    pub async fn commit(&self, xid: &str) -> Result<GlobalStatus, TxError> {
        self.end_transaction(xid, true).await
    }

    /// Rolls a transaction back and returns its resulting status.
    ///
    /// The status is `Rollbacked`, or `RollbackRetrying` if some branches have not rolled back yet.
    /// It is `Finished` if the coordinator has no record of the transaction.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`commit`](Self::commit). The coordinator then rolls the
    /// transaction back at its timeout.
    pub async fn rollback(&self, xid: &str) -> Result<GlobalStatus, TxError> {
        self.end_transaction(xid, false).await
    }

    /// Commits or rolls back a transaction, with retries. Source:
    /// apache/incubator-seata:tm/src/main/java/org/apache/seata/tm/api/DefaultGlobalTransaction.java.
    async fn end_transaction(&self, xid: &str, commit: bool) -> Result<GlobalStatus, TxError> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let result = self.request_status(end_message(xid, commit)).await;
            let tally = &self.shared.tally;
            tally.add_result(&result, Count::Ended, Count::EndFailed);

            match result {
                Err(error) if attempt < self.shared.end_attempts && is_retryable(&error) => {
                    tracing::warn!(xid, commit, attempt, %error, "failed to commit or roll back the transaction; retrying");
                }
                result => {
                    tracing::debug!(
                        xid,
                        commit,
                        ?result,
                        "the commit or rollback request finished"
                    );
                    return result;
                }
            }
        }
    }

    /// Requests a rollback without waiting for the response.
    pub(crate) fn roll_back_in_background(&self, xid: &str) {
        let message = end_message(xid, false);
        self.shared.tm.send(message);
    }

    /// Returns a transaction's status, which is `Finished` if the coordinator has no record of it.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator does not respond.
    pub async fn status(&self, xid: &str) -> Result<GlobalStatus, TxError> {
        self.request_status(Message::GlobalStatus(xid_field(xid)))
            .await
    }

    /// Reports a saga's status to the coordinator, either a final one or a request to retry.
    /// Returns the resulting status.
    ///
    /// # Errors
    ///
    /// Fails if the coordinator does not respond or rejects the report.
    pub async fn report(&self, xid: &str, status: GlobalStatus) -> Result<GlobalStatus, TxError> {
        self.request_status(Message::GlobalReport {
            xid: xid_field(xid),
            status: Some(status),
        })
        .await
    }

    async fn request_status(&self, message: Message) -> Result<GlobalStatus, TxError> {
        if let Message::GlobalCommit(xid)
        | Message::GlobalRollback(xid)
        | Message::GlobalStatus(xid)
        | Message::GlobalReport { xid, .. } = &message
        {
            check_length("xid", &xid.xid)?;
        }

        match send_request(&self.shared.tm, message, true).await? {
            Message::GlobalCommitResult(outcome, status)
            | Message::GlobalRollbackResult(outcome, status)
            | Message::GlobalStatusResult(outcome, status)
            | Message::GlobalReportResult(outcome, status) => {
                ensure_accepted(outcome)?;
                Ok(status)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    /// Registers a TCC action, so that the coordinator can send commits and rollbacks of its
    /// branches to this process. They run on the current Tokio runtime, if there is one.
    ///
    /// # Errors
    ///
    /// Fails if the action's name is invalid or already registered.
    pub fn tcc<A: TccAction>(&self, action: A) -> Result<Tcc<A>, TxSetupError> {
        let action = Arc::new(action);
        self.add_resource(action.name(), phase_two_of(action.clone()))?;
        Ok(Tcc::new(self.clone(), action))
    }

    /// Registers the function that commits and rolls back the branches of a resource.
    pub(crate) fn add_resource(&self, name: &str, end: PhaseTwoFn) -> Result<(), TxSetupError> {
        let is_name = !name.is_empty() && !name.contains(',') && name.len() <= SHORT_TEXT_MAX;
        if !is_name {
            return Err(TxSetupError::Resource(name.to_owned()));
        }

        self.shared.resources.add(name, end)?;
        self.shared.rm.add_resource(name.to_owned());
        Ok(())
    }

    /// Registers a branch in a transaction and returns the branch ID.
    pub(crate) async fn register(
        &self,
        xid: &str,
        branch_type: BranchType,
        resource: &str,
        application_data: String,
    ) -> Result<i64, TxError> {
        let registered = self
            .request_registration(xid, branch_type, resource, application_data)
            .await;
        let tally = &self.shared.tally;
        tally.add_result(&registered, Count::Registered, Count::NotRegistered);
        registered
    }

    async fn request_registration(
        &self,
        xid: &str,
        branch_type: BranchType,
        resource: &str,
        application_data: String,
    ) -> Result<i64, TxError> {
        check_length("xid", xid)?;
        let bytes = application_data.len();
        if bytes > DATA_BYTES_MAX {
            return Err(TxError::TooLong {
                what: "arguments",
                bytes,
                limit: DATA_BYTES_MAX,
            });
        }

        let message = Message::BranchRegister(BranchRegister {
            xid: xid.to_owned(),
            branch_type,
            resource_id: resource.to_owned(),
            lock_key: String::new(),
            application_data,
        });

        match send_request(&self.shared.rm, message, false).await? {
            Message::BranchRegisterResult { outcome, branch_id } => {
                ensure_accepted(outcome)?;
                tracing::debug!(xid, branch = branch_id, resource, "registered a branch");
                Ok(branch_id)
            }
            other => Err(unexpected_response(&other)),
        }
    }
}

/// Returns false for errors that a retry cannot fix.
fn is_retryable(error: &TxError) -> bool {
    !matches!(error, TxError::TooLong { .. } | TxError::Stopped)
}

fn end_message(xid: &str, commit: bool) -> Message {
    if commit {
        Message::GlobalCommit(xid_field(xid))
    } else {
        Message::GlobalRollback(xid_field(xid))
    }
}

fn xid_field(xid: &str) -> Xid {
    Xid {
        xid: xid.to_owned(),
        extra_data: String::new(),
    }
}

fn check_length(what: &'static str, text: &str) -> Result<(), TxError> {
    match text.len() {
        bytes if bytes > SHORT_TEXT_MAX => Err(TxError::TooLong {
            what,
            bytes,
            limit: SHORT_TEXT_MAX,
        }),
        _ => Ok(()),
    }
}

fn ensure_accepted(outcome: Outcome) -> Result<(), TxError> {
    match outcome.failure {
        None => Ok(()),
        Some(reason) => Err(TxError::Refused {
            code: outcome.code,
            why: reason,
        }),
    }
}

fn unexpected_response(message: &Message) -> TxError {
    let text: String = format!("{message:?}").chars().take(200).collect();
    TxError::UnexpectedAnswer(text)
}

async fn send_request(
    handle: &DriverHandle,
    message: Message,
    repeatable: bool,
) -> Result<Message, TxError> {
    let result = handle.request(message, repeatable).await;
    result
        .ok_or(TxError::Stopped)?
        .map_err(|failure| match failure {
            Failure::NotConnected(within) => TxError::NotConnected(within),
            Failure::TimedOut(within) => TxError::Timeout(within),
            Failure::Lost(reason) => TxError::ConnectionLost(reason),
            Failure::TooMany(count) => TxError::TooManyRequests(count),
        })
}
