//! The gateway, which accepts transfers over HTTP and runs them as sagas or TCC transactions. It
//! also looks up accounts over RPC.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post};
use axum::{Json, Router};
use clap::Args;
use diwan::rpc::{ConsumerOptions, RpcError, ServiceClient};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::account::AccountsClient;
use crate::lifeline::exit_with_parent;
use crate::limit::TransferLimit;
use crate::money::{Cents, account_number};
use crate::notices::Notices;
use crate::saga::{SagaClient, TransferOutcome};
use crate::shard::{Shard, start_registry_client};
use crate::tcc::TccExecutor;
use crate::transfers_file::Transfer;

/// Body of `POST /transfers`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TransferRequest {
    /// Transfer ID, chosen by the caller. Repeating a request with the same ID does not repeat the
    /// transfer.
    pub id: String,
    /// Account that pays.
    pub from: String,
    /// Account that receives.
    pub to: String,
    /// Amount such as `12.34`.
    pub amount: String,
}

/// Response to `POST /transfers`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TransferResponse {
    /// `done`, `rejected` or `unknown`.
    pub status: String,
    /// The reason, if the status is not `done`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Response to `GET /accounts/{id}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AccountResponse {
    /// Account name.
    pub account: String,
    /// Balance, including the held amount.
    pub balance: String,
    /// Amount reserved for transfers in progress.
    pub held: String,
}

/// Options of the gateway.
#[derive(Args, Clone, Debug)]
pub struct GatewayOptions {
    /// HTTP address to listen on. Port 0 selects a free port.
    #[arg(long, default_value = "127.0.0.1:0")]
    pub addr: String,
    /// Account range of one account service, such as 0..500. Repeat it for each service.
    #[arg(long, required = true)]
    pub accounts: Vec<Shard>,
    /// HTTP address of the registry that lists the account services, such as 127.0.0.1:9603.
    #[arg(long, required = true)]
    pub registry: Vec<String>,
    /// Address of a node's saga API, such as 127.0.0.1:8792.
    #[arg(long, required_unless_present = "coordinator")]
    pub sagas: Option<SocketAddr>,
    /// Run transfers as TCC transactions on this coordinator instead of as sagas, such as
    /// 127.0.0.1:8091.
    #[arg(long, conflicts_with = "sagas")]
    pub coordinator: Vec<String>,
    /// Call the account services through the proxy at this address instead of directly.
    #[arg(long)]
    pub mesh: Option<SocketAddr>,
    /// Apollo port of the node that stores the transfer limit, such as 127.0.0.1:8080.
    #[arg(long)]
    pub config: Option<SocketAddr>,
    /// Send a notification for each completed transfer through this name server, such as
    /// 127.0.0.1:9876.
    #[arg(long)]
    pub notices: Option<SocketAddr>,
    /// Command port of a node that supplies flow rules and collects statistics, such as
    /// 127.0.0.1:8719.
    #[arg(long)]
    pub guard: Option<SocketAddr>,
    /// How long a transfer is tried before its outcome is reported as unknown, in milliseconds.
    #[arg(long, default_value_t = 10_000)]
    pub patience_ms: u64,
    /// Exit when standard input is closed.
    #[arg(long)]
    pub lifeline: bool,
}

/// The account service of a shard.
struct ShardClient {
    shard: Shard,
    client: AccountsClient,
}

/// The mechanism that executes transfers.
enum TransferExecutor {
    Sagas(SagaClient),
    Transactions(TccExecutor),
}

impl TransferExecutor {
    /// Returns true if the transfer has started or may have started.
    async fn may_have_started(&self, id: &str) -> bool {
        match self {
            Self::Sagas(sagas) => sagas.may_have_started(id).await,
            Self::Transactions(transactions) => transactions.may_have_started(id),
        }
    }

    async fn execute(
        &self,
        transfer: &Transfer,
        (from, to): (Shard, Shard),
        wait_max: Duration,
    ) -> TransferOutcome {
        match self {
            Self::Sagas(sagas) => sagas.execute(transfer, from, to, wait_max).await,
            Self::Transactions(transactions) => {
                transactions.execute(transfer, from, to, wait_max).await
            }
        }
    }
}

struct Gateway {
    accounts: Vec<ShardClient>,
    executor: TransferExecutor,
    limit: TransferLimit,
    notices: Option<Notices>,
    wait_max: Duration,
}

impl Gateway {
    fn shard_for(&self, account: &str) -> Option<&ShardClient> {
        let number = account_number(account).ok()?;
        let mut shards = self.accounts.iter();
        shards.find(|accounts| accounts.shard.range().contains(&number))
    }
}

/// Runs a gateway until it receives a stop signal. Prints `listening on ADDR` when it is ready.
///
/// # Errors
///
/// Fails if the port is in use or the registry's address is invalid.
pub fn run(options: &GatewayOptions) -> Result<(), Box<dyn std::error::Error>> {
    if options.lifeline {
        exit_with_parent();
    }

    diwan::trace::Tracer::global().connect_by_environment("bank-gateway")?;
    if let Some(node) = options.guard {
        diwan::guard::Guard::global().connect(node.to_string(), "bank-gateway")?;
    }

    let registry = start_registry_client("bank-gateway", &options.registry)?;
    let accounts = connect_to_shards(options, &registry)?;

    let executor = match options.sagas {
        Some(sagas) => TransferExecutor::Sagas(SagaClient::new(sagas)),
        None => TransferExecutor::Transactions(TccExecutor::start(
            &options.coordinator,
            &registry,
            options.mesh,
            &options.accounts,
        )?),
    };

    let runtime = crate::build_runtime()?;
    let notices = match options.notices {
        Some(names) => Some(runtime.block_on(Notices::start(names, options.sagas))?),
        None => None,
    };
    let gateway = Arc::new(Gateway {
        accounts,
        executor,
        limit: TransferLimit::unlimited(),
        notices,
        wait_max: Duration::from_millis(options.patience_ms),
    });

    let router = Router::new()
        .route("/transfers", post(handle_transfer))
        .route("/accounts/{account}", get(handle_get_account))
        .layer(diwan::trace::TraceLayer)
        .with_state(gateway.clone());

    runtime.block_on(async {
        if let Some(service) = options.config {
            tokio::spawn(gateway.limit.clone().follow_changes(service));
        }
        if let TransferExecutor::Sagas(sagas) = &gateway.executor {
            sagas.register_definitions(&options.accounts).await;
        }

        let listener = TcpListener::bind(&options.addr).await?;
        println!("listening on {}", listener.local_addr()?);
        axum::serve(listener, router)
            .with_graceful_shutdown(crate::wait_for_stop_signal())
            .await
    })?;
    Ok(())
}

/// Creates a client for each account shard. It calls through the proxy if there is one, and
/// otherwise finds its providers in the registry.
fn connect_to_shards(
    options: &GatewayOptions,
    registry: &diwan::rpc::registry::RegistryClient,
) -> Result<Vec<ShardClient>, diwan::rpc::SetupError> {
    let mut accounts = Vec::new();
    for shard in &options.accounts {
        let consumer = ConsumerOptions {
            unique_id: shard.unique_id(),
            timeout: Duration::from_secs(2),
            ..ConsumerOptions::default()
        };
        accounts.push(ShardClient {
            shard: *shard,
            client: match options.mesh {
                Some(mesh) => AccountsClient::direct(&format!("bolt://{mesh}"), consumer)?,
                None => AccountsClient::discovered(registry, consumer)?,
            },
        });
    }
    Ok(accounts)
}

/// Serves `POST /transfers`.
async fn handle_transfer(
    State(gateway): State<Arc<Gateway>>,
    Json(request): Json<TransferRequest>,
) -> (StatusCode, Json<TransferResponse>) {
    let (code, status, reason) = match execute_transfer(&gateway, request).await {
        TransferOutcome::Done => (StatusCode::OK, "done", None),
        TransferOutcome::Rejected(reason) => {
            (StatusCode::UNPROCESSABLE_ENTITY, "rejected", Some(reason))
        }
        TransferOutcome::Unknown(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, "unknown", Some(reason))
        }
    };
    (
        code,
        Json(TransferResponse {
            status: status.into(),
            reason,
        }),
    )
}

/// Validates a transfer, checks it against the limit, and executes it.
async fn execute_transfer(gateway: &Gateway, request: TransferRequest) -> TransferOutcome {
    let TransferRequest {
        id,
        from,
        to,
        amount,
    } = request;
    let amount = match Cents::parse_positive(&amount) {
        Ok(amount) => amount,
        Err(error) => return TransferOutcome::Rejected(error.to_string()),
    };
    if id.is_empty() || from == to {
        return TransferOutcome::Rejected(
            "a transfer needs an ID and two different accounts".into(),
        );
    }

    let shards = match (gateway.shard_for(&from), gateway.shard_for(&to)) {
        (Some(source), Some(target)) => (source.shard, target.shard),
        (None, _) => return TransferOutcome::Rejected(format!("account {from} does not exist")),
        (_, None) => return TransferOutcome::Rejected(format!("account {to} does not exist")),
    };
    let transfer = Transfer {
        id,
        from,
        to,
        amount,
    };

    // The limit does not apply to a transfer that started under an earlier limit.
    if let Some(reason) = gateway.limit.rejection_reason(amount)
        && !gateway.executor.may_have_started(&transfer.id).await
    {
        return TransferOutcome::Rejected(reason);
    }

    // The future is large, so box it to avoid copying it between functions.
    let execution = Box::pin(
        gateway
            .executor
            .execute(&transfer, shards, gateway.wait_max),
    );
    match &gateway.notices {
        Some(notices) => notices.run_with_notification(&transfer, execution).await,
        None => execution.await,
    }
}

async fn handle_get_account(
    State(gateway): State<Arc<Gateway>>,
    Path(name): Path<String>,
) -> Result<Json<AccountResponse>, (StatusCode, String)> {
    let not_found = || {
        (
            StatusCode::NOT_FOUND,
            format!("account {name} does not exist\n"),
        )
    };

    let accounts = gateway.shard_for(&name).ok_or_else(not_found)?;
    match accounts.client.view(name.clone()).await {
        Ok(view) => Ok(Json(AccountResponse {
            account: view.account,
            balance: Cents(view.balance_cents).to_string(),
            held: Cents(view.held_cents).to_string(),
        })),
        Err(RpcError::Exception(exception)) if exception.code == "NO_SUCH_ACCOUNT" => {
            Err(not_found())
        }
        Err(error) => Err((StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n"))),
    }
}
