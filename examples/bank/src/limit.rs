//! The most that one transfer may move, as the node's configuration says at the moment: `diwan config put bank/default/limits`. The
//! gateway reads it as Apollo's clients do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use diwan_http::{Method, StatusCode};
use serde::Deserialize;
use tokio::time::sleep;

use crate::http::Http;
use crate::money::Cents;

/// Where the configuration is, by application, cluster and namespace.
pub(crate) const PLACE: &str = "bank/default/limits";
/// The limit's name in it.
pub(crate) const KEY: &str = "transfer.max";
/// The service is asked again after this when it does not answer.
const PAUSE: Duration = Duration::from_millis(100);

/// The limit as it is now. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Limit(Arc<AtomicI64>);

#[derive(Deserialize)]
struct Namespace {
    configurations: BTreeMap<String, String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Notification {
    notification_id: i64,
}

impl Limit {
    /// No limit, until somebody sets one.
    pub(crate) fn none() -> Self {
        Self(Arc::new(AtomicI64::new(i64::MAX)))
    }

    /// Why a transfer of so much is refused, if it is.
    pub(crate) fn refusal(&self, amount: Cents) -> Option<String> {
        let limit = Cents(self.0.load(Relaxed));
        (amount.0 > limit.0).then(|| format!("more than the limit of {limit} for one transfer"))
    }

    /// Reads the limit, and again whenever it has changed.
    pub(crate) async fn follow(self, service: SocketAddr) {
        let (mut http, mut known) = (Http::new(service), -1);
        loop {
            let path = format!("/configs/{PLACE}?ip=127.0.0.1");
            match http.ask(Method::GET, &path, Vec::new()).await {
                Ok((StatusCode::OK, body)) => self.read(&body),
                Ok((StatusCode::NOT_FOUND, _)) => self.0.store(i64::MAX, Relaxed),
                // What was known counts on.
                _ => {
                    sleep(PAUSE).await;
                    continue;
                }
            }
            loop {
                let asked = format!(
                    "/notifications/v2?appId=bank&cluster=default&ip=127.0.0.1&notifications=\
                     %5B%7B%22namespaceName%22:%22limits%22,%22notificationId%22:{known}%7D%5D"
                );
                match http.ask(Method::GET, &asked, Vec::new()).await {
                    Ok((StatusCode::OK, body)) => {
                        let changed: Vec<Notification> =
                            serde_json::from_slice(&body).unwrap_or_default();
                        let newest = changed.iter().map(|one| one.notification_id).max();
                        known = newest.unwrap_or(known);
                        break;
                    }
                    Ok((StatusCode::NOT_MODIFIED, _)) => {}
                    _ => {
                        sleep(PAUSE).await;
                        break;
                    }
                }
            }
        }
    }

    fn read(&self, body: &[u8]) {
        let namespace = serde_json::from_slice::<Namespace>(body).ok();
        let text = namespace.and_then(|mut one| one.configurations.remove(KEY));
        match text.as_deref().map(Cents::parse_positive) {
            Some(Ok(limit)) => self.0.store(limit.0, Relaxed),
            // A typing error is no reason to let everything through, nor nothing.
            Some(Err(error)) => {
                eprintln!("gateway: {PLACE}: {KEY}: {error}: the limit stays as it was")
            }
            None => self.0.store(i64::MAX, Relaxed),
        }
    }
}
