//! A transfer as a saga, which debits one account and credits another in independent account
//! services.
//!
//! A failure before the credit reverses the debit. Once the credit may have been applied, the saga
//! only retries forward, because the money may already be spent. Sagas run on a node and survive
//! its restart.

use std::net::SocketAddr;
use std::time::Duration;

use diwan_core_http::{Method, StatusCode};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::http::JsonClient;
use crate::shard::Shard;
use crate::transfers_file::Transfer;

/// Maximum number of idle connections to the node.
const IDLE_MAX: usize = 256;
/// Time for which the node waits for the saga to finish before it responds. The gateway then
/// repeats the request.
const WAIT_MS: u64 = 5_000;
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// A client for a node's saga API.
pub(crate) struct SagaClient {
    addr: SocketAddr,
    idle: Mutex<Vec<JsonClient>>,
}

/// The result of a transfer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransferOutcome {
    /// Both sides are booked.
    Done,
    /// Nothing is booked.
    Rejected(String),
    /// The result is not known yet. The caller should retry with the same ID.
    Unknown(String),
}

/// A response of the saga API.
#[derive(Debug, Deserialize)]
struct SagaResponse {
    #[serde(default)]
    status: String,
    #[serde(default)]
    compensation_status: Option<String>,
    #[serde(default)]
    is_running: bool,
    #[serde(default)]
    trouble: Option<String>,
    /// The error message, if the node rejected the request.
    #[serde(default)]
    error: Option<String>,
}

impl SagaClient {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        Self {
            addr,
            idle: Mutex::default(),
        }
    }

    fn take_connection(&self) -> JsonClient {
        let mut idle = self.idle.lock();
        idle.pop().unwrap_or_else(|| JsonClient::new(self.addr))
    }

    fn return_connection(&self, connection: JsonClient) {
        let mut idle = self.idle.lock();
        if idle.len() < IDLE_MAX {
            idle.push(connection);
        }
    }

    async fn post(&self, path: &str, body: &Value) -> std::io::Result<SagaResponse> {
        let mut connection = self.take_connection();
        let response = connection.post::<SagaResponse>(path, body).await;
        if response.is_ok() {
            self.return_connection(connection);
        }
        response.map(|(_, response)| response)
    }

    /// Registers a saga definition for each pair of shards, retrying until the node accepts it.
    pub(crate) async fn register_definitions(&self, shards: &[Shard]) {
        for (from, to) in shards
            .iter()
            .flat_map(|from| shards.iter().map(move |to| (from, to)))
        {
            let machine = saga_definition(*from, *to);
            loop {
                match self.post("/saga/v1/machines", &machine).await {
                    Ok(SagaResponse { error: None, .. }) => break,
                    Ok(SagaResponse {
                        error: Some(reason),
                        ..
                    }) => eprintln!("gateway: the node rejected a saga definition: {reason}"),
                    // The node may still be starting.
                    Err(_) => {}
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Returns true if a saga with this ID exists. Also returns true if the node does not respond,
    /// because the saga may exist.
    pub(crate) async fn may_have_started(&self, id: &str) -> bool {
        let mut connection = self.take_connection();
        let path = format!("/saga/v1/sagas/{}", encode_path_segment(id));
        let response = connection.request_raw(Method::GET, &path, Vec::new()).await;
        let is_unknown = matches!(&response, Ok((StatusCode::NOT_FOUND, _)));
        if response.is_ok() {
            self.return_connection(connection);
        }
        !is_unknown
    }

    /// Returns the result of a transfer, or `None` if it has not finished or the node does not
    /// respond.
    pub(crate) async fn finished_outcome(&self, id: &str) -> Option<TransferOutcome> {
        let mut connection = self.take_connection();
        let path = format!("/saga/v1/sagas/{}", encode_path_segment(id));
        let response = connection.get::<SagaResponse>(&path).await.ok()?;
        self.return_connection(connection);
        to_outcome(response).ok()
    }

    /// Starts a transfer between two shards and waits for its result. If the saga already exists,
    /// returns its result.
    pub(crate) async fn execute(
        &self,
        transfer: &Transfer,
        from: Shard,
        to: Shard,
        wait_max: Duration,
    ) -> TransferOutcome {
        let deadline = Instant::now() + wait_max;

        let start = json!({
            "id": transfer.id,
            "machine": definition_name(from, to),
            "params": { "id": transfer.id, "from": transfer.from, "to": transfer.to, "cents": transfer.amount.0 },
            "wait_ms": WAIT_MS,
        });

        loop {
            let reason = match self.post("/saga/v1/sagas", &start).await {
                Ok(response) => match to_outcome(response) {
                    Ok(outcome) => return outcome,
                    Err(unfinished) => unfinished.to_string(),
                },
                Err(error) => error.to_string(),
            };

            if Instant::now() > deadline {
                return TransferOutcome::Unknown(reason);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The reason why the result of a saga is not known yet.
#[derive(Debug, thiserror::Error)]
enum Unfinished {
    /// The node has responded with this error message.
    #[error("{0}")]
    Node(String),
    #[error("the saga is still running")]
    Running,
    #[error("the saga has status {status} and will be retried: {failure}")]
    Retrying { status: String, failure: String },
}

/// Converts a saga's status to a transfer result.
fn to_outcome(response: SagaResponse) -> Result<TransferOutcome, Unfinished> {
    if let Some(reason) = response.error {
        return Err(Unfinished::Node(reason));
    }

    let failure = response.trouble.unwrap_or_default();
    if response.is_running {
        return Err(Unfinished::Running);
    }

    match (
        response.status.as_str(),
        response.compensation_status.as_deref(),
    ) {
        ("SU", None) => Ok(TransferOutcome::Done),
        ("FA", None) | (_, Some("SU")) => Ok(TransferOutcome::Rejected(failure)),
        (status, _) => Err(Unfinished::Retrying {
            status: status.to_owned(),
            failure,
        }),
    }
}

/// Encodes an ID as a path segment.
fn encode_path_segment(id: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(id, ESCAPED).to_string()
}

fn definition_name(from: Shard, to: Shard) -> String {
    format!("transfer-{}-{}", from.unique_id(), to.unique_id())
}

/// Returns the saga definition for transfers from one shard to another, in Seata's state language.
fn saga_definition(from: Shard, to: Shard) -> Value {
    let service = |shard: Shard| format!("com.diwan.bank.Accounts:1.0:{}", shard.unique_id());
    let catch_rules =
        json!([{ "Exceptions": ["com.diwan.bank.AccountException"], "Next": "Refused" }]);

    json!({
        "Name": definition_name(from, to),
        "Comment": "Debit, then credit. The debit is reversed unless the credit may have been applied",
        "StartState": "LookAtTarget",
        "RecoverStrategy": "Forward",
        "Extensions": { "recover": "Pivot" },
        "States": {
            "LookAtTarget": {
                "Type": "ServiceTask",
                "ServiceName": service(to),
                "ServiceMethod": "find",
                "ParameterTypes": ["java.lang.String"],
                "Input": ["$.[to]"],
                "Catch": catch_rules,
                "Retry": [{ "IntervalSeconds": 0.1, "MaxAttempts": 50, "BackoffRate": 1.0 }],
                "Next": "Debit",
            },
            "Debit": {
                "Type": "ServiceTask",
                "ServiceName": service(from),
                "ServiceMethod": "debit",
                "ParameterTypes": ["java.lang.String", "java.lang.String", "long"],
                "Input": ["$.[id]", "$.[from]", "$.[cents]"],
                "IsForUpdate": true,
                "CompensateState": "TakeBack",
                "Extensions": { "effect": "debit", "account": "$.[from]", "amount": "$.[cents]" },
                // The method returns nothing, and throws its own exception only before any change.
                // An exception also has no result, so the rule for success comes last.
                "Status": {
                    "$Exception{com.diwan.bank.AccountException}": "FA",
                    "$Exception{java.lang.Throwable}": "UN",
                    "#root == null": "SU",
                },
                "Catch": catch_rules,
                "Retry": [{ "IntervalSeconds": 0.1, "MaxAttempts": 50, "BackoffRate": 1.0 }],
                "Next": "Credit",
            },
            "TakeBack": {
                "Type": "ServiceTask",
                "ServiceName": service(from),
                "ServiceMethod": "cancel",
                "ParameterTypes": ["java.lang.String"],
                "Input": ["$.[id]"],
            },
            "Credit": {
                "Type": "ServiceTask",
                "ServiceName": service(to),
                "ServiceMethod": "credit",
                "ParameterTypes": ["java.lang.String", "java.lang.String", "long"],
                "Input": ["$.[id]", "$.[to]", "$.[cents]"],
                "IsForUpdate": true,
                "Extensions": { "effect": "credit", "account": "$.[to]", "amount": "$.[cents]" },
                "Retry": [{ "IntervalSeconds": 0.1, "MaxAttempts": 50, "BackoffRate": 1.0 }],
                "Next": "Done",
            },
            "Refused": { "Type": "Fail", "ErrorCode": "REFUSED", "Message": "an account service rejected the transfer" },
            "Done": { "Type": "Succeed" },
        },
    })
}

#[cfg(test)]
mod tests {
    use diwan_service_saga::check::{Source, check};

    use super::*;

    /// The saga definition must pass `diwan saga check --strict`.
    #[test]
    fn transfer_definition_passes_the_strict_money_check() {
        let text = saga_definition(Shard::new(0, 500), Shard::new(500, 1000)).to_string();
        let source = Source {
            file: "transfer",
            text: &text,
        };
        let findings = check(&[source], true);
        let response: Vec<String> = findings.iter().map(ToString::to_string).collect();
        assert!(response.is_empty(), "{}", response.join("\n"));
    }
}
