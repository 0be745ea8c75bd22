//! The description of an application's services, and the service through which it is exchanged
//! (`apache/dubbo:dubbo-metadata/dubbo-metadata-api/src/main/java/org/apache/dubbo/metadata/{MetadataInfo,MetadataService}.java`).

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use diwan_wire_hessian::Hessian;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::store::{Parameters, Record, Store, StoreError};
use crate::client::{ClientMethod, Provider, StaticDiscovery};
use crate::codec::Codecs;
use crate::server::{MethodDescriptor, MethodWorker, ServiceDescriptor, method};
use crate::{Consumer, ConsumerOptions, NoException, Service};

const INTERFACE: &str = "org.apache.dubbo.metadata.MetadataService";
pub(super) const VERSION: &str = "1.0.0";
const METHOD: &str = "getMetadataInfo";
const FETCH_TIMEOUT: Duration = Duration::from_secs(3);

/// Keys of an instance's metadata.
pub(super) const REVISION: &str = "dubbo.metadata.revision";
pub(super) const STORAGE: &str = "dubbo.metadata.storage-type";
pub(super) const SERVICE_URL: &str = "dubbo.metadata-service.url-params";
pub(super) const ENDPOINTS: &str = "dubbo.endpoints";

/// Error from fetching an instance's metadata.
#[derive(Debug, thiserror::Error)]
pub(super) enum MetadataError {
    #[error("{0}")]
    Registry(StoreError),
    #[error("invalid metadata in the registry: {0}")]
    Invalid(serde_json::Error),
    #[error("the protocol of its metadata service is not supported")]
    UnsupportedProtocol,
    #[error("{0}")]
    Call(String),
    #[error("the instance does not have this revision")]
    UnknownRevision,
}

/// The services of an application. Instances with the same services have the same revision.
#[derive(Clone, Debug, Default, PartialEq, Hessian, Deserialize)]
#[hessian(class = "org.apache.dubbo.metadata.MetadataInfo")]
#[serde(default)]
pub(super) struct MetadataInfo {
    pub(super) app: String,
    pub(super) revision: String,
    pub(super) services: BTreeMap<String, ServiceInfo>,
}

#[derive(Clone, Debug, Default, PartialEq, Hessian, Deserialize, Serialize)]
#[hessian(class = "org.apache.dubbo.metadata.MetadataInfo$ServiceInfo")]
#[serde(default)]
pub(super) struct ServiceInfo {
    pub(super) name: String,
    pub(super) group: Option<String>,
    pub(super) version: Option<String>,
    pub(super) protocol: String,
    /// The port, which releases before 3.1 do not send.
    pub(super) port: i32,
    pub(super) path: String,
    pub(super) params: Parameters,
}

/// Metadata that is in use, by application and revision.
#[derive(Default)]
pub(super) struct MetadataCache(Mutex<BTreeMap<(String, String), Weak<MetadataInfo>>>);

/// The metadata of this process's servers.
pub(super) static LOCAL_METADATA: MetadataCache = MetadataCache(Mutex::new(BTreeMap::new()));

impl MetadataCache {
    pub(super) fn insert(
        &self,
        application: &str,
        revision: &str,
        metadata: MetadataInfo,
    ) -> Arc<MetadataInfo> {
        let mut entries = self.0.lock();
        entries.retain(|_, metadata| metadata.strong_count() > 0);
        let entry = entries
            .entry((application.to_owned(), revision.to_owned()))
            .or_default();
        let metadata = entry.upgrade().unwrap_or_else(|| Arc::new(metadata));
        *entry = Arc::downgrade(&metadata);
        metadata
    }

    pub(super) fn get(&self, application: &str, revision: &str) -> Option<Arc<MetadataInfo>> {
        let entries = self.0.lock();
        entries
            .get(&(application.to_owned(), revision.to_owned()))?
            .upgrade()
    }
}

fn metadata_codecs() -> Codecs<(String,), Option<MetadataInfo>, NoException> {
    Codecs::new().hessian()
}

/// Serves [`LOCAL_METADATA`]. Its group is the name of the application.
pub(super) struct MetadataService(pub(super) String);

impl Service for MetadataService {
    fn descriptor(&self) -> ServiceDescriptor {
        ServiceDescriptor {
            interface: INTERFACE,
            version: VERSION,
            methods: vec![MethodDescriptor {
                name: METHOD,
                signatures: vec!["java.lang.String".into()],
            }],
        }
    }

    fn worker(&self) -> Vec<Rc<dyn MethodWorker>> {
        let application = self.0.clone();
        vec![method(metadata_codecs(), move |(revision,): (String,)| {
            std::future::ready(Ok(LOCAL_METADATA
                .get(&application, &revision)
                .as_deref()
                .cloned()))
        })]
    }
}

/// Reads the metadata of an instance, from the instance itself or from the registry.
pub(super) async fn fetch_metadata(
    store: &dyn Store,
    application: &str,
    instance: &Record,
) -> Result<MetadataInfo, MetadataError> {
    let revision = instance.get(REVISION);
    if instance.get(STORAGE) == "remote" {
        let json = store
            .metadata(application, revision)
            .await
            .map_err(MetadataError::Registry)?;
        return serde_json::from_str(&json).map_err(MetadataError::Invalid);
    }

    // Otherwise the instance runs a metadata service, whose port and protocol are in its record.
    let url: Json = serde_json::from_str(instance.get(SERVICE_URL)).unwrap_or_default();
    let service = Record {
        host: instance.host.clone(),
        port: url["port"]
            .as_str()
            .and_then(|port| port.parse().ok())
            .unwrap_or(instance.port),
        parameters: [(
            "protocol".to_owned(),
            url["protocol"].as_str().unwrap_or("dubbo").to_owned(),
        )]
        .into(),
    };
    let provider: Provider = super::consumer::resolve_provider(service)
        .await
        .ok_or(MetadataError::UnsupportedProtocol)?;

    // The group of that service is the application's name.
    let options = ConsumerOptions {
        version: VERSION.to_owned(),
        unique_id: application.to_owned(),
        timeout: FETCH_TIMEOUT,
        ..ConsumerOptions::default()
    };
    let discovery = StaticDiscovery::new();
    discovery.set(
        &diwan_wire_sofarpc::unique_name(INTERFACE, VERSION, application),
        [provider],
    );
    let consumer = Consumer::discovered(INTERFACE, &discovery, options)
        .map_err(|error| MetadataError::Call(error.to_string()))?;

    let method = ClientMethod::new(METHOD, vec!["java.lang.String".into()], metadata_codecs());
    let metadata = consumer
        .call(&method, (revision.to_owned(),))
        .await
        .map_err(|error| MetadataError::Call(error.to_string()))?;
    metadata.ok_or(MetadataError::UnknownRevision)
}
