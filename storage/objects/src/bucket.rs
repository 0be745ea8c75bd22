//! Blocking operations on the objects below one location.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};

use crate::location::Location;
use crate::stream::{Download, Upload};
use crate::transport::Transport;

/// Maximum number of concurrent operations. Further ones fail immediately, so that a store that
/// does not respond cannot block all threads of the caller.
const IN_FLIGHT_MAX: usize = 128;

/// A client for the objects below a [`Location`]. It is cheap to clone.
///
/// Names are relative to the location, and the empty name is the location itself. An error has the
/// kind [`io::ErrorKind::NotFound`] if the object does not exist.
#[derive(Clone, Debug)]
pub struct Bucket(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    location: Location,
    store: AmazonS3,
    runtime: Handle,
    in_flight: Semaphore,
    /// Dropping this sender stops the runtime's thread.
    _stop: oneshot::Sender<()>,
}

impl Bucket {
    /// Creates a client without contacting the store. Credentials, and the options that `location`
    /// omits, come from the `AWS_*` environment variables or from the host's role.
    ///
    /// # Errors
    ///
    /// An environment variable is invalid, or the client's thread cannot be started.
    pub fn open(location: Location) -> io::Result<Self> {
        let mut builder = AmazonS3Builder::from_env()
            .with_bucket_name(&location.bucket)
            .with_http_connector(Transport::default())
            .with_allow_http(true)
            // Some compatible stores, such as Google's, have no bulk deletion.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig {
                max_retries: 3,
                retry_timeout: Duration::from_secs(10),
                ..RetryConfig::default()
            });
        if let Some(endpoint) = &location.endpoint {
            builder =
                builder.with_config(object_store::aws::AmazonS3ConfigKey::S3Endpoint, endpoint);
        }
        if let Some(region) = &location.region {
            builder = builder.with_region(region);
        }
        if let Some(is_virtual_hosted) = location.is_virtual_hosted {
            builder = builder.with_virtual_hosted_style_request(is_virtual_hosted);
        }
        let store = builder.build().map_err(io::Error::other)?;
        let (stop, stopped) = oneshot::channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        // This thread drives the sockets and timers. Each caller polls its own request.
        let thread = std::thread::Builder::new().name("diwan-objects".to_owned());
        thread.spawn(move || runtime.block_on(stopped))?;
        Ok(Self(Arc::new(Shared {
            location,
            store,
            runtime: handle,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            _stop: stop,
        })))
    }

    /// Returns the location at which the client was opened.
    pub fn location(&self) -> &Location {
        &self.0.location
    }

    pub(crate) fn store(&self) -> &AmazonS3 {
        &self.0.store
    }

    pub(crate) fn path(&self, name: &str) -> io::Result<Path> {
        Path::parse(self.0.location.join(name).path).map_err(io::Error::other)
    }

    /// Runs an operation on the object `name`, and names the object in its error.
    pub(crate) fn run<T>(
        &self,
        name: &str,
        operation: impl Future<Output = object_store::Result<T>>,
    ) -> io::Result<T> {
        let named = |kind, why: &dyn std::fmt::Display| {
            io::Error::new(kind, format!("{}: {why}", self.0.location.join(name)))
        };
        let Ok(_permit) = self.0.in_flight.try_acquire() else {
            let why = "too many requests are waiting for the store";
            return Err(named(io::ErrorKind::ResourceBusy, &why));
        };
        self.0
            .runtime
            .block_on(operation)
            .map_err(|error| match error {
                object_store::Error::NotFound { .. } => named(
                    io::ErrorKind::NotFound,
                    &"the object or its bucket does not exist",
                ),
                error => named(io::ErrorKind::Other, &error),
            })
    }

    /// Returns the size of an object.
    ///
    /// # Errors
    ///
    /// The object does not exist, or the store is unavailable.
    pub fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self.run(name, self.store().head(&self.path(name)?))?.size)
    }

    /// Reads a part of an object. The result is shorter than `range` if the object ends within it.
    ///
    /// # Errors
    ///
    /// The object does not exist or ends before the range, or the store is unavailable.
    pub fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.run(name, self.store().get_range(&self.path(name)?, range))
    }

    /// Opens an object for sequential reading.
    ///
    /// # Errors
    ///
    /// The object does not exist, or the store is unavailable.
    pub fn download(&self, name: &str) -> io::Result<Download> {
        Ok(Download::new(self.clone(), name, self.size(name)?))
    }

    /// Starts writing an object, which appears when the upload is [finished](Upload::finish).
    pub fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// Deletes the object `name`. It is not an error if it does not exist.
    ///
    /// # Errors
    ///
    /// The store is unavailable.
    pub fn delete(&self, name: &str) -> io::Result<()> {
        match self.run(name, self.store().delete(&self.path(name)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            deleted => deleted,
        }
    }

    /// Returns the names of the objects in the directory `directory`, which must be small.
    ///
    /// # Errors
    ///
    /// The store is unavailable.
    pub fn list(&self, directory: &str) -> io::Result<Vec<String>> {
        let objects = self.store().list(Some(&self.path(directory)?));
        let objects: Vec<_> = self.run(directory, objects.try_collect())?;
        let names = objects.iter().filter_map(|it| it.location.filename());
        Ok(names.map(|name| format!("{directory}/{name}")).collect())
    }
}
