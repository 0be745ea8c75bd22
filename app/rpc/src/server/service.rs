use std::borrow::Cow;
use std::rc::Rc;
use std::sync::Arc;

use super::{HealthCheck, MethodWorker};

/// Name, version and methods of a service.
#[derive(Clone, Debug)]
pub struct ServiceDescriptor {
    /// Name of the Java interface.
    pub interface: &'static str,
    /// Service version. SOFARPC's default is 1.0.
    pub version: &'static str,
    /// The service's methods, in the same order as [`Service::worker`] returns them.
    pub methods: Vec<MethodDescriptor>,
}

/// One method of a service.
#[derive(Clone, Debug)]
pub struct MethodDescriptor {
    /// Java name of the method.
    pub name: &'static str,
    /// Java signature of each argument.
    pub signatures: Vec<Cow<'static, str>>,
}

/// A service that a server can publish. `#[diwan::service]` generates implementations.
pub trait Service: Send + Sync + 'static {
    /// Returns the service's interface, version and methods.
    fn descriptor(&self) -> ServiceDescriptor;
    /// Creates the handlers for one worker thread, one for each method in the descriptor.
    fn worker(&self) -> Vec<Rc<dyn MethodWorker>>;
    /// Returns whether the service accepts fastjson2 over Dubbo2 and Triple.
    fn has_fastjson2(&self) -> bool {
        false
    }
}

/// A service together with its publication options.
#[derive(Clone)]
pub struct Published {
    pub(crate) service: Arc<dyn Service>,
    pub(crate) version: Option<String>,
    pub(crate) unique_id: String,
    pub(crate) health: Vec<Arc<dyn HealthCheck>>,
    /// Whether the framework has added the service for its own use.
    pub(crate) is_internal: bool,
}

impl Published {
    /// Overrides the version from the service definition.
    pub fn version(mut self, version: impl Into<String>) -> Self {
        self.version = Some(version.into());
        self
    }

    /// Publishes the service as `interface:version:unique_id`, so that one interface can be
    /// published several times.
    pub fn unique_id(mut self, unique_id: impl Into<String>) -> Self {
        self.unique_id = unique_id.into();
        self
    }

    /// Delays publishing until `check` has passed.
    pub fn health(mut self, check: impl HealthCheck) -> Self {
        self.health.push(Arc::new(check));
        self
    }
}

impl<S: Service> From<S> for Published {
    fn from(service: S) -> Self {
        Self {
            service: Arc::new(service),
            version: None,
            unique_id: String::new(),
            health: Vec::new(),
            is_internal: false,
        }
    }
}
