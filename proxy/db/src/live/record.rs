//! Small values that the proxies change by compare-and-swap. Each is the snapshot record of a log
//! without blocks, as JSON.

use std::time::Duration;

use diwan_core_random::random;
use diwan_storage_external_protocol::{Head, Reply, Request};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::sleep;

use super::ChangeError;
use super::shared_config::read_head;
use crate::SharedLogs;

/// Maximum number of attempts to change a record while other proxies do the same.
const ATTEMPTS_MAX: u64 = 20;

pub(super) fn parse_record<T: DeserializeOwned + Default>(head: &Head) -> Result<T, ChangeError> {
    let record = head.snapshot.as_deref().map(serde_json::from_str);
    Ok(record.transpose()?.unwrap_or_default())
}

pub(super) async fn read_record<T: DeserializeOwned + Default>(
    logs: &SharedLogs,
    log: &str,
) -> Result<T, ChangeError> {
    parse_record(&read_head(logs, log).await?)
}

/// Changes a record atomically, and returns the result of the edit that was stored.
pub(super) async fn edit_record<T: Serialize + DeserializeOwned + Default, R>(
    logs: &SharedLogs,
    log: &str,
    edit: impl Fn(&mut T) -> R,
) -> Result<R, ChangeError> {
    for attempt in 1..=ATTEMPTS_MAX {
        let head = read_head(logs, log).await?;
        let mut record = parse_record(&head)?;
        let result = edit(&mut record);

        let take = Request::Take {
            seen: head.seen,
            owner: "proxy".into(),
        };
        if let Reply::Taken { term } = logs.call(log, take).await? {
            let seal = Request::Seal {
                term,
                over: head.snapshot,
                snapshot: serde_json::to_string(&record)?,
            };
            if logs.call(log, seal).await? == Reply::Done {
                return Ok(result);
            }
        }
        sleep(Duration::from_millis(random() % (10 * attempt))).await;
    }
    Err(ChangeError::Concurrent)
}
