//! The services of a server in registries.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::SetupError;
use crate::client::{Discovery as _, Provider, on_worker};
use crate::registry::{Announcement, Publication, RegistryClient};

/// A registry has to take services off its lists within this; the server stops anyway. The original's takes some 2.5 s.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);

/// Without a list for so long nobody knows of others.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Announcer {
    registries: Vec<(RegistryClient, Announcement)>,
    addr: SocketAddr,
    /// None once the server stops: what gets ready then is not published any more.
    published: Mutex<Option<Published>>,
}

/// A service, and the number of a registry.
type Listing = (String, usize);

/// What is to be published, and what is.
#[derive(Default)]
struct Published {
    listings: Vec<Listing>,
    publications: BTreeMap<Listing, Publication>,
    /// The server has left the lists for a while.
    is_away: bool,
}

impl Announcer {
    pub(super) fn new(registries: Vec<(RegistryClient, Announcement)>, addr: SocketAddr) -> Self {
        Self {
            registries,
            addr,
            published: Mutex::new(Some(Published::default())),
        }
    }

    /// Publishes a service that is ready.
    ///
    /// # Errors
    /// When it cannot be found out under which address.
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

    fn lock(&self) -> MutexGuard<'_, Option<Published>> {
        self.published
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Unless it is there.
    fn publish(&self, listing: &Listing, published: &mut Published) -> Result<(), SetupError> {
        if let Entry::Vacant(entry) = published.publications.entry(listing.clone()) {
            let (registry, announcement) = &self.registries[listing.1];
            entry.insert(registry.publish(&listing.0, announcement, self.addr)?);
        }
        Ok(())
    }

    /// Until [`Announcer::come_back`] it is on those lists only that [`Announcer::leave`] finds nobody else on.
    pub(super) fn go_away(&self) {
        if let Some(published) = &mut *self.lock() {
            published.is_away = true;
        }
    }

    fn while_away<T>(&self, work: impl FnOnce(&mut Published) -> Option<T>) -> Option<T> {
        self.lock()
            .as_mut()
            .filter(|published| published.is_away)
            .and_then(work)
    }

    /// Takes services off the lists that others are on, and puts them on those that are empty: the names of these.
    pub(super) async fn leave(self: Arc<Self>) -> Vec<String> {
        let listings = self.while_away(|published| Some(published.listings.clone()));
        let settled = listings
            .into_iter()
            .flatten()
            .map(|listing| self.clone().settle(listing));
        let stay = settled.collect::<JoinSet<_>>().join_all().await;
        let names: BTreeSet<String> = stay.into_iter().flatten().collect();
        names.into_iter().collect()
    }

    /// The same for one list.
    async fn settle(self: Arc<Self>, listing: Listing) -> Option<String> {
        let own = self.while_away(|published| Some(published.publications.get(&listing)?.place()));
        let list = self.registries[listing.1].0.subscribe(&listing.0);
        if has_others(list, own).await {
            let left = self.while_away(|published| published.publications.remove(&listing))?;
            let _ = timeout(WITHDRAW_TIMEOUT, left.end()).await;
            return None;
        }
        self.while_away(|published| self.publish(&listing, published).ok())?;
        Some(listing.0)
    }

    /// Puts the services back on the lists.
    ///
    /// # Errors
    /// When it cannot be found out under which address.
    pub(super) fn come_back(&self) -> Result<(), SetupError> {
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

    /// Takes everything off the lists and waits until consumers have had time to learn it.
    pub(super) async fn withdraw(&self) {
        let published = self.lock().take();
        let ends: Vec<_> = published
            .into_iter()
            .flat_map(|published| published.publications.into_values())
            .map(Publication::end)
            .collect();
        if ends.is_empty() {
            return;
        }
        let notices = self.registries.iter().map(|(_, how)| how.notice);
        let notice = notices.max().unwrap_or_default();
        let withdraw = move || async move {
            let told = timeout(WITHDRAW_TIMEOUT, async {
                let mut any = false;
                for end in ends {
                    any |= end.await;
                }
                any
            });
            // A registry that was not there has told nobody: there is nothing to wait for.
            if told.await.unwrap_or(true) {
                sleep(notice).await;
            }
        };
        on_worker(withdraw).await;
    }
}

/// Whether somebody is on a list who is not at the place `own`.
async fn has_others(
    mut list: watch::Receiver<Arc<[Provider]>>,
    own: Option<(String, u16)>,
) -> bool {
    let first_other = |providers: &Arc<[Provider]>| {
        let places = providers
            .iter()
            .map(|one| (one.host.clone(), one.addr.port()));
        places.filter(|place| Some(place) != own.as_ref()).min()
    };
    // At once if a list has come before.
    let _ = timeout(LIST_TIMEOUT, list.changed()).await;
    // Servers that lose one database leave at the same moment, and each sees the others. The first of them by its address waits for their news.
    if own.is_some() && own < first_other(&list.borrow()) {
        sleep(LIST_TIMEOUT).await;
    }
    first_other(&list.borrow()).is_some()
}
