//! The account service, which stores the balances of a range of accounts and serves them over RPC.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use diwan::Hessian;
use diwan::rpc::Server;
use diwan::rpc::registry::Announcement;
use diwan::rpc::server::Published;

use crate::ledger::{Balance, Entry, Ledger, LedgerError, Side, Step};
use crate::lifeline::exit_with_parent;
use crate::shard::{Shard, start_registry_client};
use crate::tcc::register_participant;

/// An account, as returned over RPC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hessian)]
#[hessian(class = "com.diwan.bank.AccountView")]
pub struct AccountView {
    /// Account name, such as `A0042`.
    pub account: String,
    /// Balance in cents, including the held amount.
    pub balance_cents: i64,
    /// Amount reserved for transfers in progress, in cents.
    pub held_cents: i64,
}

/// One side of a transfer, as returned over RPC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hessian)]
#[hessian(class = "com.diwan.bank.EntryView")]
pub struct EntryView {
    /// Transfer ID.
    pub transfer: String,
    /// Account name.
    pub account: String,
    /// True for a debit, false for a credit.
    pub debit: bool,
    /// Amount in cents.
    pub cents: i64,
}

/// The exception for a rejected step. A rejected step changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Hessian)]
#[hessian(class = "com.diwan.bank.AccountException", throwable)]
pub struct AccountException {
    /// Human-readable description.
    #[hessian(message)]
    pub message: String,
    /// Machine-readable code: `NO_SUCH_ACCOUNT`, `INSUFFICIENT_FUNDS`, `CONFLICT`, `CANCELLED`,
    /// `UNDER_WAY`, `BOOKED`, `REFUSED`, `AMOUNT`, `COORDINATOR` or `STORE`.
    pub code: String,
}

impl fmt::Display for AccountException {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<LedgerError> for AccountException {
    fn from(error: LedgerError) -> Self {
        let code = match error {
            LedgerError::NoSuchAccount(_) => "NO_SUCH_ACCOUNT",
            LedgerError::InsufficientFunds { .. } => "INSUFFICIENT_FUNDS",
            LedgerError::Conflict(_) => "CONFLICT",
            LedgerError::Cancelled(_) => "CANCELLED",
            LedgerError::UnderWay(_) => "UNDER_WAY",
            LedgerError::Booked(_) => "BOOKED",
            LedgerError::Refused { .. } => "REFUSED",
            LedgerError::Amount(_) => "AMOUNT",
            LedgerError::Store(_) => "STORE",
        };
        Self {
            message: error.to_string(),
            code: code.into(),
        }
    }
}

/// The RPC interface for balances, holds, debits and credits.
///
/// Every change is idempotent, with the transfer ID as its key. A method returns only after its
/// change is durable.
#[diwan::service(interface = "com.diwan.bank.Accounts", version = "1.0")]
pub trait Accounts {
    /// Returns an account.
    async fn view(&self, account: String) -> Result<AccountView, AccountException>;
    /// Checks that an account exists. Every saga calls this first.
    async fn find(&self, account: String) -> Result<(), AccountException>;
    /// Reserves money for a transfer, if enough is available.
    async fn hold(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException>;
    /// Releases the money that was reserved for a transfer.
    async fn release(&self, transfer: String) -> Result<(), AccountException>;
    /// Debits an account and consumes the transfer's hold.
    async fn debit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException>;
    /// Reverses a transfer's debit. If the debit has not arrived yet, it will be rejected.
    async fn cancel(&self, transfer: String) -> Result<(), AccountException>;
    /// Credits an account.
    async fn credit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException>;
    /// Returns all accounts of this instance. The method is blocking, so that this long read does
    /// not delay other calls.
    fn all(&self) -> Result<Vec<AccountView>, AccountException>;
    /// Returns up to `limit` ledger entries that follow `after`, ordered by transfer ID.
    fn entries(
        &self,
        after: Option<EntryView>,
        limit: i32,
    ) -> Result<Vec<EntryView>, AccountException>;
}

struct AccountService {
    ledger: Ledger,
}

impl AccountService {
    async fn book_entry(
        &self,
        transfer: String,
        side: Side,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        Ok(self
            .ledger
            .apply(Step::Book(Entry {
                transfer,
                side,
                account,
                cents,
            }))
            .await?)
    }
}

fn account_view(balance: Balance) -> AccountView {
    AccountView {
        account: balance.account,
        balance_cents: balance.cents,
        held_cents: balance.held_cents,
    }
}

impl Accounts for AccountService {
    async fn view(&self, account: String) -> Result<AccountView, AccountException> {
        Ok(account_view(self.ledger.balance(&account)?))
    }

    async fn find(&self, account: String) -> Result<(), AccountException> {
        self.ledger.balance(&account)?;
        Ok(())
    }

    async fn hold(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        Ok(self
            .ledger
            .apply(Step::Hold {
                transfer,
                account,
                cents,
            })
            .await?)
    }

    async fn release(&self, transfer: String) -> Result<(), AccountException> {
        Ok(self.ledger.apply(Step::Release { transfer }).await?)
    }

    async fn debit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        let booked = self.book_entry(transfer.clone(), Side::Debit, account, cents);
        match booked.await {
            Err(rejection) if rejection.code == "INSUFFICIENT_FUNDS" => {
                // Make the rejection final, so that a delayed earlier attempt is also rejected.
                self.ledger.apply(Step::Cancel { transfer }).await?;
                Err(rejection)
            }
            booked => booked,
        }
    }

    async fn cancel(&self, transfer: String) -> Result<(), AccountException> {
        Ok(self.ledger.apply(Step::Cancel { transfer }).await?)
    }

    async fn credit(
        &self,
        transfer: String,
        account: String,
        cents: i64,
    ) -> Result<(), AccountException> {
        self.book_entry(transfer, Side::Credit, account, cents)
            .await
    }

    fn all(&self) -> Result<Vec<AccountView>, AccountException> {
        Ok(self
            .ledger
            .balances()?
            .into_iter()
            .map(account_view)
            .collect())
    }

    fn entries(
        &self,
        after: Option<EntryView>,
        limit: i32,
    ) -> Result<Vec<EntryView>, AccountException> {
        let after = after.as_ref().map(|entry| {
            let side = if entry.debit {
                Side::Debit
            } else {
                Side::Credit
            };
            (entry.transfer.as_str(), side)
        });

        let entries = self
            .ledger
            .entries(after, usize::try_from(limit).unwrap_or(0).min(10_000))?;
        let view = |entry: Entry| EntryView {
            transfer: entry.transfer,
            account: entry.account,
            debit: entry.side == Side::Debit,
            cents: entry.cents,
        };
        Ok(entries.into_iter().map(view).collect())
    }
}

/// Options of the account service.
#[derive(Args, Clone, Debug)]
pub struct AccountOptions {
    /// Address to listen on. Port 0 selects a free port.
    #[arg(long, default_value = "127.0.0.1:0")]
    pub addr: String,
    /// Database file. It is created if it is missing.
    #[arg(long)]
    pub store: PathBuf,
    /// Range of accounts that this service stores, such as 0..500.
    #[arg(long)]
    pub accounts: Shard,
    /// HTTP address of the registry in which to publish the service, such as 127.0.0.1:9603.
    #[arg(long, required = true)]
    pub registry: Vec<String>,
    /// Opening balance of accounts that the store does not have yet, in cents.
    #[arg(long, default_value_t = 1_000_000)]
    pub opening_cents: i64,
    /// Address of a transaction coordinator, such as 127.0.0.1:8091. Enables TCC branches.
    #[arg(long)]
    pub coordinator: Vec<String>,
    /// Command port of a node that supplies flow rules and collects statistics, such as
    /// 127.0.0.1:8719.
    #[arg(long)]
    pub guard: Option<SocketAddr>,
    /// Exit when standard input is closed.
    #[arg(long)]
    pub lifeline: bool,
}

/// Maximum number of balance reads per second.
pub(crate) const VIEWS_PER_SECOND_MAX: u32 = 100;

/// Installs a rate limit and a circuit breaker for balance reads. The breaker opens if most reads
/// fail. Transfers are not limited.
fn install_guard_rules(node: Option<SocketAddr>) -> Result<(), Box<dyn std::error::Error>> {
    let view = "com.diwan.bank.Accounts#view(java.lang.String)";
    let rules = format!(
        r#"{{"flow": [{{"resource": "{view}", "count": {VIEWS_PER_SECOND_MAX}}}],
            "degrade": [{{"resource": "{view}", "grade": 1, "count": 0.9, "timeWindow": 1, "statIntervalMs": 10000}}]}}"#
    );
    let guard = diwan::guard::Guard::global();
    guard.set_rules(diwan::guard::Rules::parse(&rules)?);
    if let Some(node) = node {
        guard.connect(node.to_string(), "bank-account")?;
    }
    Ok(())
}

/// Runs an account service until it receives SIGINT or SIGTERM, or until standard input closes with
/// `--lifeline`. Prints `listening on ADDR` when it is ready. Its registration may complete later.
///
/// # Errors
///
/// Fails if the store cannot be opened or the port cannot be bound.
pub fn run(options: &AccountOptions) -> Result<(), Box<dyn std::error::Error>> {
    if options.lifeline {
        exit_with_parent();
    }

    install_guard_rules(options.guard)?;
    diwan::trace::Tracer::global().connect_by_environment("bank-account")?;
    let ledger = Ledger::open(
        &options.store,
        options.accounts.range(),
        options.opening_cents,
    )?;

    let unique_id = options.accounts.unique_id();
    let service = Arc::new(AccountService {
        ledger: ledger.clone(),
    });
    let service = Published::from(AccountsServer::shared(service)).unique_id(&unique_id);
    let mut server = Server::builder(options.addr.as_str()).publish(service);
    if !options.coordinator.is_empty() {
        let branches = register_participant(&options.coordinator, &ledger, &unique_id)?;
        server = server.publish(Published::from(branches).unique_id(&unique_id));
    }

    let server = server
        .register(
            &start_registry_client("bank-account", &options.registry)?,
            Announcement::default(),
        )
        .start()?;
    println!("listening on {}", server.local_addr());

    crate::build_runtime()?.block_on(async {
        crate::wait_for_stop_signal().await;
        server.stop(Duration::from_secs(20)).await;
    });
    Ok(())
}
