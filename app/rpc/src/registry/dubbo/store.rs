//! What Dubbo's discovery needs from Nacos or ZooKeeper.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::Poll;

use diwan_wire_zookeeper::ErrorCode;
use tokio::sync::watch;

use crate::binding::ServiceKey;

pub(super) type Parameters = BTreeMap<String, String>;
pub(super) type Task<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
/// Keeps an entry registered until it is dropped.
pub(super) type RegistrationGuard = Box<dyn Send>;

/// Error from a request to Nacos or ZooKeeper.
#[derive(Debug, thiserror::Error)]
pub(super) enum StoreError {
    #[error("ZooKeeper is unavailable")]
    ZooKeeperUnavailable,
    #[error("{0}")]
    ZooKeeper(ErrorCode),
    #[cfg(feature = "nacos")]
    #[error(transparent)]
    Nacos(#[from] diwan_app_nacos::NacosError),
}

/// Waits until one of the tasks has finished.
pub(super) async fn any_of(mut tasks: Vec<Task<'_, ()>>) {
    std::future::poll_fn(|context| {
        if tasks
            .iter_mut()
            .any(|task| task.as_mut().poll(context).is_ready())
        {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// A provider of a service, or an instance of an application.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Record {
    pub(super) host: String,
    pub(super) port: u16,
    /// The parameters of a provider's URL with its `protocol`, or the metadata of an instance.
    pub(super) parameters: Parameters,
}

impl Record {
    pub(super) fn get(&self, key: &str) -> &str {
        self.parameters.get(key).map_or("", String::as_str)
    }
}

/// A value that the registry keeps up to date.
pub(super) trait Feed<T> {
    /// Returns the value, or `None` if the registry has not sent it yet.
    fn current(&mut self) -> Option<T>;
    /// Waits until the value differs from the one that `current` has returned.
    fn changed(&mut self) -> Task<'_, ()>;
}

struct ConvertedFeed<S, T>(watch::Receiver<Option<S>>, fn(&S) -> T);

pub(super) fn converted_feed<S: 'static, T: 'static>(
    source: watch::Receiver<Option<S>>,
    convert: fn(&S) -> T,
) -> Box<dyn Feed<T>> {
    Box::new(ConvertedFeed(source, convert))
}

impl<S, T> Feed<T> for ConvertedFeed<S, T> {
    fn current(&mut self) -> Option<T> {
        self.0.borrow_and_update().as_ref().map(self.1)
    }

    fn changed(&mut self) -> Task<'_, ()> {
        Box::pin(async {
            if self.0.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        })
    }
}

/// A registry. Its futures must run on a network worker.
pub(super) trait Store: Send + Sync {
    /// Returns the address of one server.
    fn address(&self) -> String;
    /// Follows the providers of a service. The list may include other versions and groups.
    fn providers(&self, service: ServiceKey<'_>) -> Box<dyn Feed<Vec<Record>>>;
    fn instances(&self, application: &str) -> Box<dyn Feed<Vec<Record>>>;
    /// Follows the comma-separated names of the applications that provide an interface.
    fn mapping(&self, interface: &str) -> Box<dyn Feed<String>>;
    /// Follows the text of a traffic rule, which is empty if there is none.
    fn rule(&self, key: &str) -> Box<dyn Feed<String>>;
    fn register_provider(&self, service: ServiceKey<'_>, provider: Record) -> RegistrationGuard;
    /// Registers an instance, replacing an earlier one with the same address.
    fn register_instance(&self, application: &str, instance: Record) -> RegistrationGuard;
    /// Adds an application to the mapping of an interface. It fails if the mapping changes meanwhile.
    fn add_mapping<'a>(
        &'a self,
        interface: &'a str,
        application: &'a str,
    ) -> Task<'a, Result<(), StoreError>>;
    /// Reads the JSON metadata of an application that stores it in the registry.
    fn metadata<'a>(
        &'a self,
        application: &'a str,
        revision: &'a str,
    ) -> Task<'a, Result<String, StoreError>>;
    /// Waits until the registry has confirmed all changes of entries. Returns false if it has not.
    fn flush(&self) -> Task<'_, bool>;
}

pub(super) fn mapped_applications(mapping: &str) -> impl Iterator<Item = &str> {
    mapping
        .split(',')
        .map(str::trim)
        .filter(|name| !name.is_empty())
}

/// Returns the mapping with `application` added, or `None` if it is there already.
pub(super) fn mapping_with_application(mapping: &str, application: &str) -> Option<String> {
    let mut names: Vec<&str> = mapped_applications(mapping).collect();
    (!names.contains(&application)).then(|| {
        names.push(application);
        names.join(",")
    })
}
