//! Registers and deregisters a server's services.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::SetupError;
use crate::client::{Discovery, Provider, run_on_worker};
use crate::registry::{Announcement, Publication, RegistryClient};

/// Timeout for deregistration, after which the server stops anyway. SOFARegistry takes about 2.5 s.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);

/// Time to wait for a provider list before assuming that there are no other providers.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// A registry in which a server can publish its services.
pub(crate) trait Registrar: Discovery {
    /// Publishes a service until the returned value is dropped.
    fn publish_listing(
        &self,
        service: &str,
        has_fastjson2: bool,
        announcement: &Announcement,
        addr: SocketAddr,
    ) -> Result<Box<dyn ListedPublication>, SetupError>;
}

/// A published service.
pub(crate) trait ListedPublication: Send {
    /// Returns the published host and port.
    fn published_address(&self) -> (String, u16);

    /// Deregisters the service. The future returns whether the registry has confirmed that.
    fn end(self: Box<Self>) -> Pin<Box<dyn Future<Output = bool> + Send>>;
}

impl Registrar for RegistryClient {
    fn publish_listing(
        &self,
        service: &str,
        _: bool,
        announcement: &Announcement,
        addr: SocketAddr,
    ) -> Result<Box<dyn ListedPublication>, SetupError> {
        Ok(Box::new(self.publish(service, announcement, addr)?))
    }
}

impl ListedPublication for Publication {
    fn published_address(&self) -> (String, u16) {
        self.published_address()
    }

    fn end(self: Box<Self>) -> Pin<Box<dyn Future<Output = bool> + Send>> {
        Box::pin((*self).end())
    }
}

pub(super) struct Announcer {
    registries: Vec<(Arc<dyn Registrar>, Announcement)>,
    /// The names of the services that accept fastjson2.
    with_fastjson2: BTreeSet<String>,
    addr: SocketAddr,
    /// `None` once the server is stopping, so that services which become ready later are not
    /// published.
    published: Mutex<Option<PublicationState>>,
}

/// A service name and the index of a registry.
type Listing = (String, usize);

/// The desired and the actual publications.
#[derive(Default)]
struct PublicationState {
    listings: Vec<Listing>,
    publications: BTreeMap<Listing, Box<dyn ListedPublication>>,
    /// Whether the server has temporarily deregistered its services.
    is_away: bool,
}

impl Announcer {
    pub(super) fn new(
        registries: Vec<(Arc<dyn Registrar>, Announcement)>,
        with_fastjson2: BTreeSet<String>,
        addr: SocketAddr,
    ) -> Self {
        Self {
            registries,
            with_fastjson2,
            addr,
            published: Mutex::new(Some(PublicationState::default())),
        }
    }

    pub(super) fn has_registry(&self) -> bool {
        !self.registries.is_empty()
    }

    /// Publishes a service that is ready.
    ///
    /// # Errors
    ///
    /// Fails if the address to advertise cannot be determined.
    pub(super) fn announce(&self, service: &str) -> Result<(), SetupError> {
        let mut published = self.lock();
        if let Some(published) = &mut *published {
            for registry in 0..self.registries.len() {
                let listing = (service.to_owned(), registry);
                if !published.is_away {
                    self.publish(&listing, published)?;
                }
                published.listings.push(listing);
            }
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Option<PublicationState>> {
        self.published.lock()
    }

    /// Publishes a listing unless it is already published.
    fn publish(
        &self,
        listing: &Listing,
        published: &mut PublicationState,
    ) -> Result<(), SetupError> {
        if let Entry::Vacant(entry) = published.publications.entry(listing.clone()) {
            let (registry, announcement) = &self.registries[listing.1];
            let has_fastjson2 = self.with_fastjson2.contains(&listing.0);
            entry.insert(registry.publish_listing(
                &listing.0,
                has_fastjson2,
                announcement,
                self.addr,
            )?);
        }
        Ok(())
    }

    /// Enters the away state. Until [`Announcer::register_again`],
    /// [`Announcer::deregister_redundant`] keeps only the services that have no other provider.
    pub(super) fn enter_away_state(&self) {
        if let Some(published) = &mut *self.lock() {
            published.is_away = true;
        }
    }

    fn with_state_if_away<T>(
        &self,
        work: impl FnOnce(&mut PublicationState) -> Option<T>,
    ) -> Option<T> {
        self.lock()
            .as_mut()
            .filter(|published| published.is_away)
            .and_then(work)
    }

    /// Deregisters the services that have other providers and registers those that have none.
    /// Returns the names of the latter.
    pub(super) async fn deregister_redundant(self: Arc<Self>) -> Vec<String> {
        let listings = self.with_state_if_away(|published| Some(published.listings.clone()));
        let settled = listings
            .into_iter()
            .flatten()
            .map(|listing| self.clone().update_listing(listing));
        let still_registered = settled.collect::<JoinSet<_>>().join_all().await;
        let names: BTreeSet<String> = still_registered.into_iter().flatten().collect();
        names.into_iter().collect()
    }

    /// Applies `deregister_redundant` to one listing. Returns the service name if it stays
    /// registered.
    async fn update_listing(self: Arc<Self>, listing: Listing) -> Option<String> {
        let own_address = self.with_state_if_away(|published| {
            Some(published.publications.get(&listing)?.published_address())
        });
        let list = self.registries[listing.1].0.subscribe(&listing.0);
        if has_other_providers(list, own_address).await {
            let publication =
                self.with_state_if_away(|published| published.publications.remove(&listing))?;
            let _ = timeout(WITHDRAW_TIMEOUT, publication.end()).await;
            return None;
        }
        self.with_state_if_away(|published| self.publish(&listing, published).ok())?;
        Some(listing.0)
    }

    /// Registers all services again.
    ///
    /// # Errors
    ///
    /// Fails if the address to advertise cannot be determined.
    pub(super) fn register_again(&self) -> Result<(), SetupError> {
        let mut published = self.lock();
        let Some(published) = published.as_mut().filter(|published| published.is_away) else {
            return Ok(());
        };
        published.is_away = false;
        for listing in published.listings.clone() {
            self.publish(&listing, published)?;
        }
        Ok(())
    }

    /// Deregisters all services and waits until consumers have had time to notice.
    pub(super) async fn withdraw(&self) {
        let published = self.lock().take();
        let deregistrations: Vec<_> = published
            .into_iter()
            .flat_map(|published| published.publications.into_values())
            .map(ListedPublication::end)
            .collect();
        if deregistrations.is_empty() {
            return;
        }

        let notices = self
            .registries
            .iter()
            .map(|(_, announcement)| announcement.notice);
        let notice = notices.max().unwrap_or_default();

        let withdraw = move || async move {
            let confirmation = timeout(WITHDRAW_TIMEOUT, async {
                let mut is_confirmed = false;
                for end in deregistrations {
                    is_confirmed |= end.await;
                }
                is_confirmed
            });
            // If no registry was connected, no consumer was notified, so there is no reason to
            // wait.
            if confirmation.await.unwrap_or(true) {
                sleep(notice).await;
            }
        };

        run_on_worker(withdraw).await;
    }
}

/// Returns true if the list contains a provider at an address other than `own_address`.
async fn has_other_providers(
    mut list: watch::Receiver<Arc<[Provider]>>,
    own_address: Option<(String, u16)>,
) -> bool {
    let first_other = |providers: &Arc<[Provider]>| {
        let addresses = providers
            .iter()
            .map(|provider| (provider.host.clone(), provider.addr.port()));
        addresses
            .filter(|address| Some(address) != own_address.as_ref())
            .min()
    };

    // Returns immediately if a list has already arrived.
    let _ = timeout(LIST_TIMEOUT, list.changed()).await;

    // Servers that share a failed database leave simultaneously, and each still sees the others.
    // The one with the lowest address waits for their removal, so that it stays registered.
    if own_address.is_some() && own_address < first_other(&list.borrow()) {
        sleep(LIST_TIMEOUT).await;
    }
    first_other(&list.borrow()).is_some()
}
