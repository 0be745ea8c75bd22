//! The maximum amount of one transfer. The gateway reads it from the node with Apollo's protocol.
//! Change it with `diwan config put bank/default/limits`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use diwan_core_http::{Method, StatusCode};
use serde::Deserialize;
use tokio::time::sleep;

use crate::http::JsonClient;
use crate::money::Cents;

/// Application, cluster and namespace of the configuration.
pub(crate) const LIMIT_CONFIG_NAME: &str = "bank/default/limits";
/// Key of the limit within the configuration.
pub(crate) const LIMIT_KEY: &str = "transfer.max";
/// Delay before retrying a failed request to the configuration service.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The current limit. Clones share the value.
#[derive(Clone, Debug)]
pub(crate) struct TransferLimit(Arc<AtomicI64>);

#[derive(Deserialize)]
struct Namespace {
    configurations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Notification {
    notification_id: i64,
}

impl TransferLimit {
    /// Creates a limit that allows any amount.
    pub(crate) fn unlimited() -> Self {
        Self(Arc::new(AtomicI64::new(i64::MAX)))
    }

    /// Returns the reason for rejecting `amount`, or `None` if it is within the limit.
    pub(crate) fn rejection_reason(&self, amount: Cents) -> Option<String> {
        let limit = Cents(self.0.load(Relaxed));
        (amount.0 > limit.0).then(|| format!("more than the limit of {limit} for one transfer"))
    }

    /// Reads the limit, and reads it again after every change.
    pub(crate) async fn follow_changes(self, service: SocketAddr) {
        let mut http = JsonClient::new(service);
        let mut notification_id = -1;
        loop {
            let path = format!("/configs/{LIMIT_CONFIG_NAME}?ip=127.0.0.1");
            match http.request_raw(Method::GET, &path, Vec::new()).await {
                Ok((StatusCode::OK, body)) => self.update_from_response(&body),
                Ok((StatusCode::NOT_FOUND, _)) => self.0.store(i64::MAX, Relaxed),
                // Keep the last known limit.
                _ => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
            }

            loop {
                let poll_path = format!(
                    "/notifications/v2?appId=bank&cluster=default&ip=127.0.0.1&notifications=\
                     %5B%7B%22namespaceName%22:%22limits%22,%22notificationId%22:{notification_id}%7D%5D"
                );
                match http.request_raw(Method::GET, &poll_path, Vec::new()).await {
                    Ok((StatusCode::OK, body)) => {
                        let changed: Vec<Notification> =
                            serde_json::from_slice(&body).unwrap_or_default();
                        let newest = changed.iter().map(|entry| entry.notification_id).max();
                        notification_id = newest.unwrap_or(notification_id);
                        break;
                    }
                    Ok((StatusCode::NOT_MODIFIED, _)) => {}
                    _ => {
                        sleep(RETRY_INTERVAL).await;
                        break;
                    }
                }
            }
        }
    }

    fn update_from_response(&self, body: &[u8]) {
        let namespace = serde_json::from_slice::<Namespace>(body).ok();
        let text = namespace.and_then(|mut entry| entry.configurations.remove(LIMIT_KEY));
        match text.as_deref().map(Cents::parse_positive) {
            Some(Ok(limit)) => self.0.store(limit.0, Relaxed),
            // A typing error must neither allow nor block all transfers.
            Some(Err(error)) => {
                eprintln!(
                    "gateway: invalid {LIMIT_KEY} in {LIMIT_CONFIG_NAME}: {error}; keeping the previous limit"
                )
            }
            None => self.0.store(i64::MAX, Relaxed),
        }
    }
}
