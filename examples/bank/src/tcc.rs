//! A transfer as a TCC transaction with two branches.
//!
//! The try phase reserves the money in one account service and checks the target account in the
//! other. Then both sides are booked, or neither is. The gateway begins and ends the transaction.
//! The node coordinates it and retries each branch until it has applied the decision.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use diwan::rpc::registry::RegistryClient;
use diwan::rpc::{ConsumerOptions, RpcError, ServiceClient};
use diwan::tx::fence::{FenceKey, Operation};
use diwan::tx::{
    Branch, PrepareError, Tcc, TccAction, TransactionError, Transactional, TxClient, TxOptions,
    TxSetupError, XidFilter,
};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::account::AccountException;
use crate::ledger::{Entry, Ledger, LedgerError, Side, Step};
use crate::saga::TransferOutcome;
use crate::shard::Shard;
use crate::transfers_file::Transfer;

/// Transaction timeout. An undecided transaction is rolled back after this time.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// The two sides of a transfer as branches of the caller's transaction.
#[diwan::service(interface = "com.diwan.bank.Branches", version = "1.0")]
pub trait Branches {
    /// Reserves the money for a transfer's debit.
    async fn try_debit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException>;
    /// Checks that an account can receive a transfer's credit.
    async fn try_credit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException>;
}

/// The arguments of a branch, which the coordinator stores.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Booking {
    transfer: String,
    account: String,
    cents: i64,
}

/// The TCC action for the debit or the credit side in one account service.
struct BookSide {
    /// Resource name. It includes the shard, so that only this shard receives its branches.
    name: String,
    side: Side,
    ledger: Ledger,
}

impl BookSide {
    async fn apply_operation(
        &self,
        branch: &Branch,
        operation: Operation,
        booking: Booking,
    ) -> Result<(), LedgerError> {
        let key =
            FenceKey::branch(branch).map_err(|error| LedgerError::Store(error.to_string()))?;
        let entry = Entry {
            transfer: booking.transfer,
            side: self.side,
            account: booking.account,
            cents: booking.cents,
        };

        let step = Step::Branch {
            key,
            operation,
            entry,
        };
        self.ledger.apply(step).await
    }
}

impl TccAction for BookSide {
    type Arguments = Booking;
    type Prepared = ();
    type Error = LedgerError;

    fn name(&self) -> &str {
        &self.name
    }

    async fn prepare(&self, branch: &Branch, booking: &Booking) -> Result<(), LedgerError> {
        self.apply_operation(branch, Operation::Try, booking.clone())
            .await
    }

    async fn commit(&self, branch: &Branch, booking: Booking) -> Result<(), LedgerError> {
        self.apply_operation(branch, Operation::Commit, booking)
            .await
    }

    async fn rollback(&self, branch: &Branch, booking: Booking) -> Result<(), LedgerError> {
        self.apply_operation(branch, Operation::Rollback, booking)
            .await
    }
}

struct Participant {
    debit: Tcc<BookSide>,
    credit: Tcc<BookSide>,
}

impl Branches for Participant {
    async fn try_debit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        try_side(&self.debit, transfer, account, cents).await
    }

    async fn try_credit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        try_side(&self.credit, transfer, account, cents).await
    }
}

async fn try_side(
    side: &Tcc<BookSide>,
    transfer: String,
    account: String,
    cents: i64,
) -> Result<(), AccountException> {
    let booking = Booking {
        transfer,
        account,
        cents,
    };
    let tried = side.prepare(&booking).await;
    tried.map_err(|error| match error {
        PrepareError::Prepare(error) => error.into(),
        other => AccountException {
            message: other.to_string(),
            code: "COORDINATOR".into(),
        },
    })
}

/// Registers the debit and credit actions of a ledger with the coordinator, and returns their RPC
/// service.
pub(crate) fn register_participant(
    coordinators: &[String],
    ledger: &Ledger,
    shard: &str,
) -> Result<BranchesServer<impl Branches>, TxSetupError> {
    let client = TxClient::start(TxOptions::new("bank-account", coordinators))?;
    let register_action = |word: &str, side| {
        client.tcc(BookSide {
            name: format!("{word}-{shard}"),
            side,
            ledger: ledger.clone(),
        })
    };
    Ok(BranchesServer::new(Participant {
        debit: register_action("debit", Side::Debit)?,
        credit: register_action("credit", Side::Credit)?,
    }))
}

/// The failure of one attempt at a transfer.
enum WorkError {
    /// An account service rejected the transfer.
    Rejected(AccountException),
    /// Any other failure, which may be temporary.
    Other(String),
}

impl From<TransactionError> for WorkError {
    fn from(error: TransactionError) -> Self {
        Self::Other(error.to_string())
    }
}

impl From<RpcError<AccountException>> for WorkError {
    fn from(error: RpcError<AccountException>) -> Self {
        match error {
            RpcError::Exception(exception) => Self::Rejected(exception),
            other => Self::Other(other.to_string()),
        }
    }
}

/// Executes transfers as TCC transactions.
pub(crate) struct TccExecutor {
    client: TxClient,
    participants: Vec<(Shard, BranchesClient)>,
    /// IDs of the transfers whose outcome was reported as unknown.
    open: Mutex<HashSet<String>>,
}

impl TccExecutor {
    pub(crate) fn start(
        coordinators: &[String],
        registry: &RegistryClient,
        mesh: Option<SocketAddr>,
        shards: &[Shard],
    ) -> Result<Self, Box<dyn std::error::Error>> {
        let mut participants = Vec::new();
        for shard in shards {
            let consumer = ConsumerOptions {
                unique_id: shard.unique_id(),
                timeout: Duration::from_secs(2),
                filters: vec![Arc::new(XidFilter)],
                ..ConsumerOptions::default()
            };
            let client = match mesh {
                Some(mesh) => BranchesClient::direct(&format!("bolt://{mesh}"), consumer)?,
                None => BranchesClient::discovered(registry, consumer)?,
            };
            participants.push((*shard, client));
        }

        Ok(Self {
            client: TxClient::start(TxOptions::new("bank-gateway", coordinators))?,
            participants,
            open: Mutex::default(),
        })
    }

    fn lock_unknown_transfers(&self) -> MutexGuard<'_, HashSet<String>> {
        self.open.lock()
    }

    /// Returns true if the transfer may already have been executed.
    pub(crate) fn may_have_started(&self, id: &str) -> bool {
        self.lock_unknown_transfers().contains(id)
    }

    fn client_for(&self, shard: Shard) -> Result<&BranchesClient, WorkError> {
        let found = self
            .participants
            .iter()
            .find(|(candidate, _)| *candidate == shard);
        let client = found.map(|(_, client)| client);
        client.ok_or_else(|| {
            WorkError::Other(format!(
                "no account service is configured for accounts {shard}"
            ))
        })
    }

    async fn attempt_transfer(
        &self,
        transfer: &Transfer,
        from: Shard,
        to: Shard,
    ) -> Result<(), WorkError> {
        let transactional = Transactional {
            timeout: TRANSACTION_TIMEOUT,
            ..Transactional::new("transfer")
        };
        let Transfer {
            id,
            from: source,
            to: target,
            amount,
        } = transfer;

        let from = self.client_for(from)?;
        let to = self.client_for(to)?;
        let work = async {
            from.try_debit(id.clone(), source.clone(), amount.0).await?;
            to.try_credit(id.clone(), target.clone(), amount.0).await?;
            Ok(())
        };
        transactional.run(&self.client, work).await
    }

    /// Executes a transfer, or returns its earlier result. Each attempt is a separate transaction.
    /// The debit's account service allows only one attempt at a time, and none after the debit is
    /// booked.
    pub(crate) async fn execute(
        &self,
        transfer: &Transfer,
        from: Shard,
        to: Shard,
        wait_max: Duration,
    ) -> TransferOutcome {
        let deadline = Instant::now() + wait_max;

        loop {
            let reason = match self.attempt_transfer(transfer, from, to).await {
                Ok(()) => return TransferOutcome::Done,
                Err(WorkError::Rejected(exception)) => match &*exception.code {
                    // An earlier attempt booked the debit. That attempt was committed, so the
                    // credit is or will be booked as well.
                    "BOOKED" => return TransferOutcome::Done,
                    "NO_SUCH_ACCOUNT" | "INSUFFICIENT_FUNDS" | "CONFLICT" | "AMOUNT" => {
                        return TransferOutcome::Rejected(exception.message);
                    }
                    _ => exception.message,
                },
                Err(WorkError::Other(reason)) => reason,
            };

            if Instant::now() > deadline {
                self.lock_unknown_transfers().insert(transfer.id.clone());
                return TransferOutcome::Unknown(reason);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}
