//! A transfer as a saga, which debits one account and credits another in independent account
//! services.
//!
//! A failure before the credit reverses the debit. Once the credit may have been applied, the saga
//! only retries forward, because the money may already be spent. Sagas run on a node and survive
//! its restart.

use std::net::SocketAddr;
use std::time::Duration;

use diwan::saga::{Client, Outcome, Saga, SagaError, Start};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::shard::Shard;
use crate::transfers_file::Transfer;

/// Time for which the node waits for the saga to finish before it responds. The gateway then
/// repeats the request.
const WAIT: Duration = Duration::from_secs(5);
/// Time after which a request to an unavailable node fails.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Runs transfers as sagas on a node.
pub(crate) struct SagaClient {
    client: Client,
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

impl SagaClient {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        let client = Client::new([addr.to_string()]).expect("a socket address is a valid address");
        Self {
            client: client.with_timeout(REQUEST_TIMEOUT),
        }
    }

    /// Registers a saga definition for each pair of shards, retrying until the node accepts it.
    pub(crate) async fn register_definitions(&self, shards: &[Shard]) {
        for (from, to) in shards
            .iter()
            .flat_map(|from| shards.iter().map(move |to| (from, to)))
        {
            let definition = saga_definition(*from, *to).to_string();
            while let Err(error) = self.client.define(&definition).await {
                // An unavailable node may still be starting.
                if !matches!(error, SagaError::Unavailable(_)) {
                    eprintln!("gateway: the node rejected a saga definition: {error}");
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Returns true if a saga with this ID exists. Also returns true if the node does not respond,
    /// because the saga may exist.
    pub(crate) async fn may_have_started(&self, id: &str) -> bool {
        !matches!(self.client.get(id).await, Ok(None))
    }

    /// Returns the result of a transfer, or `None` if it has not finished or the node does not
    /// respond.
    pub(crate) async fn finished_outcome(&self, id: &str) -> Option<TransferOutcome> {
        to_outcome(&self.client.get(id).await.ok()??)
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
        let start = Start::new(&transfer.id, definition_name(from, to)).with_wait(WAIT);
        let params = json!({ "id": transfer.id, "from": transfer.from, "to": transfer.to, "cents": transfer.amount.0 });

        loop {
            let reason = match self.client.start(&start, &params).await {
                Ok(saga) => match (to_outcome(&saga), saga.last_error) {
                    (Some(outcome), _) => return outcome,
                    (None, Some(failure)) => format!("the saga will be retried: {failure}"),
                    (None, None) => "the saga is still running".to_owned(),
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

/// Returns the result of a transfer, or `None` if its saga has not finished.
fn to_outcome(saga: &Saga) -> Option<TransferOutcome> {
    match saga.outcome()? {
        Outcome::Succeeded => Some(TransferOutcome::Done),
        Outcome::Failed | Outcome::Compensated => {
            let failure = saga.last_error.clone().unwrap_or_default();
            Some(TransferOutcome::Rejected(failure))
        }
        _ => None,
    }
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
        "Extensions": { "recover": "Pivot", "plain_parameters": true },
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
