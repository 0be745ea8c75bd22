//! The mesh proxy's local API at 127.0.0.1:13330, which publishes and subscribes on behalf of
//! applications that have no registry client.
//!
//! A node on the same host may already serve the same API on that port (`registry.mosn`).

use std::collections::HashMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use diwan_app_rpc::SetupError;
use diwan_app_rpc::client::Discovery as _;
use diwan_app_rpc::registry::{Announcement, Publication, RegistryClient};
use diwan_proxy_mesh::Applications;
use diwan_service_registry::api::{
    LocalError, LocalProvider, LocalResult, LocalServices, local_api,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::timeout;

/// Maximum time that an application waits for the first provider list of a service.
const FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(3);

/// Publishes and subscribes at a remote registry for the applications on this host.
struct LocalServiceRegistry {
    registry: RegistryClient,
    published: Mutex<HashMap<String, (LocalProvider, Publication)>>,
    /// File that stores the published services.
    ///
    /// Applications publish only once, at startup, so the process that takes over from this one
    /// must republish them.
    file: Option<PathBuf>,
}

/// Strips the `@DEFAULT` suffix that SOFARPC uses at the registry, leaving `interface:version`.
fn strip_default_suffix(service: String) -> String {
    match service.strip_suffix("@DEFAULT") {
        Some(name) => name.to_owned(),
        None => service,
    }
}

impl LocalServiceRegistry {
    fn lock_published(&self) -> MutexGuard<'_, HashMap<String, (LocalProvider, Publication)>> {
        self.published.lock()
    }

    fn announce(&self, provider: LocalProvider) -> Result<(), SetupError> {
        let saved = provider.clone();
        let mut attributes = std::collections::BTreeMap::new();
        for (key, value) in [
            ("p", provider.protocol),
            ("v", provider.version),
            ("_SERIALIZETYPE", provider.serialization.clone()),
            ("app_name", provider.application),
        ] {
            if !value.is_empty() && !value.contains('&') {
                attributes.insert(key.to_owned(), value);
            }
        }

        let announcement = Announcement {
            serialization: provider.serialization,
            attributes,
            ..Announcement::default()
        };

        // The unspecified address stands for the local address of the registry connection, which
        // other hosts can reach.
        let listen_address = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), provider.port);
        let name = strip_default_suffix(provider.service);
        let published = self
            .registry
            .publish(&name, &announcement, listen_address)?;

        self.lock_published().insert(name, (saved, published));
        self.save_published();
        Ok(())
    }

    fn save_published(&self) {
        let Some(file) = &self.file else { return };
        let providers: Vec<_> = self
            .lock_published()
            .values()
            .map(|(provider, _)| provider.clone())
            .collect();
        let written = serde_json::to_vec(&providers).map_err(std::io::Error::other);
        if let Err(error) = written.and_then(|bytes| std::fs::write(file, bytes)) {
            tracing::warn!(file = %file.display(), %error, "failed to save the published services; a replacement process cannot republish them");
        }
    }

    /// Republishes the services that the previous process saved.
    fn republish_saved(&self) {
        let saved = self.file.as_ref().and_then(|file| std::fs::read(file).ok());
        let saved =
            saved.and_then(|bytes| serde_json::from_slice::<Vec<LocalProvider>>(&bytes).ok());
        for provider in saved.unwrap_or_default() {
            let service = provider.service.clone();
            if let Err(error) = self.announce(provider) {
                let error = error.to_string();
                tracing::warn!(service, error, "failed to republish the service");
            }
        }
    }
}

impl LocalServices for LocalServiceRegistry {
    fn subscribe(&self, service: String, _: Option<String>) -> LocalResult<Vec<String>> {
        let mut list = self.registry.subscribe(&strip_default_suffix(service));
        Box::pin(async move {
            // On timeout, return an empty provider list.
            let _ = timeout(FIRST_LIST_TIMEOUT, list.changed()).await;
            let providers = list.borrow_and_update().clone();

            let urls = providers.iter().map(|provider| {
                let attributes = provider
                    .attributes
                    .iter()
                    .map(|(key, value)| format!("{key}={value}"))
                    .collect::<Vec<_>>()
                    .join("&");
                format!("{}:{}?{attributes}", provider.host, provider.addr.port())
            });
            Ok(urls.collect())
        })
    }

    fn unsubscribe(&self, _: String) -> LocalResult<()> {
        // Keep the subscription, because the proxy may still route calls to the service.
        Box::pin(async { Ok(()) })
    }

    fn publish(&self, provider: LocalProvider, _: Option<String>) -> LocalResult<()> {
        let announced = self.announce(provider);
        Box::pin(async { announced.map_err(|error| LocalError::Rejected(error.to_string())) })
    }

    fn unpublish(&self, service: String) -> LocalResult<()> {
        let published = self.lock_published().remove(&strip_default_suffix(service));
        self.save_published();
        Box::pin(async move {
            if let Some((_, published)) = published {
                published.end().await;
            }
            Ok(())
        })
    }
}

/// Serves the local API until the process exits.
pub(super) async fn serve_local_api(applications: Applications) {
    let Applications {
        address,
        registry,
        directory,
        took_over,
    } = applications;
    // Share the port, so that a replacement process can bind it during a handover.
    let listener =
        diwan_core_net::listen(address, true).and_then(tokio::net::TcpListener::from_std);
    let listener = match listener {
        Ok(listener) => listener,
        Err(error) if error.kind() == ErrorKind::AddrInUse => {
            return tracing::warn!(%address, "the local API's port is in use; applications will reach the process that holds it");
        }
        Err(error) => {
            return tracing::error!(%address, %error, "failed to bind the local API's port; applications cannot publish or subscribe");
        }
    };

    let services = LocalServiceRegistry {
        registry,
        published: Mutex::default(),
        file: directory.map(|directory| directory.join("diwan-mesh.applications")),
    };
    if took_over {
        services.republish_saved();
    }

    diwan_core_http::server::serve(listener, local_api(Arc::new(services))).await;
}
