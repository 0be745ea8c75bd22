use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::{Provider, Routing};
use crate::SetupError;

/// A source of provider lists for consumers. Registry clients implement this trait.
pub trait Discovery: Send + Sync + 'static {
    /// Subscribes to the providers of a service, given its unique name. The receiver is updated
    /// whenever the list changes.
    fn subscribe(&self, service: &str) -> watch::Receiver<Arc<[Provider]>>;

    /// Returns how long a call waits for the first list, if lists arrive asynchronously. The first
    /// list is the first change that the receiver has not seen.
    ///
    /// Returns `None` if the receiver from [`subscribe`](Self::subscribe) already holds the list.
    fn first_list_timeout(&self) -> Option<Duration> {
        None
    }

    /// Returns the routing rules of a service that has a subscriber.
    #[doc(hidden)]
    fn routing(&self, _service: &str) -> Option<Routing> {
        None
    }
}

/// A discovery whose provider lists the application sets itself.
#[derive(Debug, Default)]
pub struct StaticDiscovery {
    services: Mutex<HashMap<String, watch::Sender<Arc<[Provider]>>>>,
}

impl StaticDiscovery {
    /// Creates a discovery with no services.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets or replaces the providers of a service.
    pub fn set(&self, service: &str, providers: impl Into<Arc<[Provider]>>) {
        self.with_list(service, |list| drop(list.send_replace(providers.into())));
    }

    fn with_list<R>(
        &self,
        service: &str,
        action: impl FnOnce(&watch::Sender<Arc<[Provider]>>) -> R,
    ) -> R {
        let mut services = self.services.lock();
        action(
            services
                .entry(service.to_owned())
                .or_insert_with(|| watch::Sender::new(Arc::default())),
        )
    }
}

impl Discovery for StaticDiscovery {
    fn subscribe(&self, service: &str) -> watch::Receiver<Arc<[Provider]>> {
        self.with_list(service, watch::Sender::subscribe)
    }
}

/// Parses a list of direct URLs, separated by commas or semicolons.
pub(super) fn parse_direct_urls(urls: &str) -> Result<Arc<[Provider]>, SetupError> {
    let providers: Arc<[Provider]> = urls
        .split([',', ';'])
        .map(str::trim)
        .filter(|url| !url.is_empty())
        .map(Provider::parse)
        .collect::<Result<_, _>>()?;
    if providers.is_empty() {
        return Err(SetupError::Address {
            url: urls.to_owned(),
            problem: "no address given".into(),
        });
    }
    Ok(providers)
}
