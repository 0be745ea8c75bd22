use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use serde::de::DeserializeOwned;
use tokio::sync::watch;

use crate::{ConfigContent, Key, NacosClient, NacosError, format};

/// A typed configuration that follows the server. It is cheap to clone.
///
/// If an update does not fit `T`, or the configuration is deleted, the last valid value stays.
pub struct Live<T> {
    values: watch::Receiver<Arc<T>>,
    rejected: Arc<AtomicU64>,
}

impl<T> Live<T> {
    /// Returns the current value.
    pub fn get(&self) -> Arc<T> {
        self.values.borrow().clone()
    }

    /// Waits for a value that this handle has not returned from this method yet.
    pub async fn changed(&mut self) -> Arc<T> {
        // The sender lives as long as a receiver does.
        let _ = self.values.changed().await;
        self.values.borrow_and_update().clone()
    }

    /// Returns the number of updates that were ignored. Each is also logged.
    pub fn rejected_updates(&self) -> u64 {
        self.rejected.load(Relaxed)
    }
}

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self {
            values: self.values.clone(),
            rejected: self.rejected.clone(),
        }
    }
}

fn parse_content<T: DeserializeOwned>(
    key: &Key,
    content: ConfigContent,
) -> Result<Arc<T>, NacosError> {
    let content = content.ok_or_else(|| NacosError::Missing(key.clone()))?;
    format::parse_config(&key.name, &content)
        .map(Arc::new)
        .map_err(|error| NacosError::Invalid {
            key: key.clone(),
            problem: error.to_string(),
        })
}

impl NacosClient {
    /// Reads a configuration and follows its changes. The extension of its name selects the format:
    /// `.json`, `.yaml`, `.yml` or `.toml`. Any other name is a properties file, as in Spring Cloud.
    ///
    /// # Errors
    ///
    /// Fails if the configuration cannot be read in time, does not exist, or does not fit `T`.
    pub async fn watch<T: DeserializeOwned + Send + Sync + 'static>(
        &self,
        key: impl Into<Key>,
    ) -> Result<Live<T>, NacosError> {
        let key = key.into();
        let mut contents = self.subscribe_config(key.clone());
        // The outer `Option` is `None` until the server has responded. The inner one is `None` if
        // the configuration does not exist.
        let first_content = self.run_with_timeout(async move |_| {
            let first_content = contents
                .wait_for(Option::is_some)
                .await
                .ok()
                .and_then(|content| content.clone());
            Ok((first_content.flatten(), contents))
        });
        let (first_content, mut contents) = first_content.await?;

        let (sender, values) = watch::channel(parse_content(&key, first_content)?);
        let rejected = Arc::new(AtomicU64::new(0));

        // The task keeps the client running.
        let client = self.clone();
        let rejected_updates = rejected.clone();
        self.spawn(move || async move {
            let _client = client;
            loop {
                tokio::select! {
                    () = sender.closed() => return,
                    _ = contents.changed() => {}
                }
                let content = contents.borrow_and_update().clone().flatten();
                match parse_content(&key, content) {
                    Ok(value) => drop(sender.send_replace(value)),
                    Err(error) => {
                        rejected_updates.fetch_add(1, Relaxed);
                        tracing::error!(%error, "ignored an update; the previous value stays in effect");
                    }
                }
            }
        });

        Ok(Live { values, rejected })
    }
}
