//! Blocking operations on the objects below one location.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, Checksum};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{Semaphore, oneshot};

use crate::client::configure_client;
use crate::location::Location;
use crate::stream::{ChunkCache, Download, PART_BYTES, Upload};
use crate::transport::{HttpTransport, RetryObserver};

/// Maximum number of concurrent operations. Further ones fail immediately, so that a store that
/// does not respond cannot block all threads of the caller.
const IN_FLIGHT_MAX: usize = 128;

/// A client for the objects below a [`Location`]. It is cheap to clone.
///
/// Names are relative to the location, and the empty name is the location itself. An error has the
/// kind [`io::ErrorKind::NotFound`] if the object does not exist.
#[derive(Clone, Debug)]
pub struct Bucket(Arc<BucketState>);

/// The behaviour of a client for long transfers. By default, a request fails within seconds.
#[derive(Clone, Debug, Default)]
pub struct BucketOptions {
    /// The time for which a request is repeated while the store throttles or is unavailable.
    pub retry_period: Duration,
    pub on_retry: Option<RetryObserver>,
    /// Keeps what [downloads](Bucket::download) have received.
    pub cache: Option<Arc<dyn ChunkCache>>,
}

#[derive(Debug)]
struct BucketState {
    location: Location,
    /// The client that sends a checksum with each write, as buckets with Object Lock require.
    store: AmazonS3,
    /// The client for a store that rejects those checksums.
    store_without_checksums: AmazonS3,
    rejects_checksums: AtomicBool,
    cache: Option<Arc<dyn ChunkCache>>,
    runtime: Handle,
    in_flight: Semaphore,
    /// One permit for each byte that downloads may request concurrently. On a slow link, more bytes
    /// would make all requests time out together.
    download_bytes: Semaphore,
    /// Dropping this sender stops the runtime's thread.
    _stop: oneshot::Sender<()>,
}

impl Bucket {
    /// Creates a client without contacting the store. Credentials, and the options that `location`
    /// omits, come from the `AWS_*` environment variables, the credentials file or the host's role.
    ///
    /// # Errors
    ///
    /// An environment variable is invalid, or the client's thread cannot be started.
    pub fn open(location: Location) -> io::Result<Self> {
        Self::open_with(location, BucketOptions::default())
    }

    /// Like [`Bucket::open`], with options.
    ///
    /// # Errors
    ///
    /// See [`Bucket::open`].
    pub fn open_with(location: Location, options: BucketOptions) -> io::Result<Self> {
        let transport = HttpTransport::new(options.retry_period, options.on_retry);
        let mut builder = configure_client(&location, transport)?;

        let store_without_checksums = builder.clone().build().map_err(io::Error::other)?;
        if builder
            .get_config_value(&AmazonS3ConfigKey::Checksum)
            .is_none()
        {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let store = builder.build().map_err(io::Error::other)?;

        let (stop_sender, stop_receiver) = oneshot::channel();
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        // This thread drives the sockets and timers. Each caller polls its own request.
        let thread = std::thread::Builder::new().name("diwan-objects".to_owned());
        thread.spawn(move || runtime.block_on(stop_receiver))?;

        Ok(Self(Arc::new(BucketState {
            location,
            store,
            store_without_checksums,
            rejects_checksums: AtomicBool::new(false),
            cache: options.cache,
            runtime: handle,
            in_flight: Semaphore::new(IN_FLIGHT_MAX),
            download_bytes: Semaphore::new(PART_BYTES),
            _stop: stop_sender,
        })))
    }

    /// Returns the location at which the client was opened.
    pub fn location(&self) -> &Location {
        &self.0.location
    }

    pub(crate) fn store(&self) -> &AmazonS3 {
        &self.0.store
    }

    pub(crate) fn cache(&self) -> Option<&dyn ChunkCache> {
        self.0.cache.as_deref()
    }

    /// Runs a write with a checksum, or without one if the store does not support it.
    pub(crate) fn write_checked<T>(
        &self,
        write: impl Fn(&AmazonS3) -> io::Result<T>,
    ) -> io::Result<T> {
        let state = &self.0;
        if state.rejects_checksums.load(Relaxed) {
            return write(&state.store_without_checksums);
        }

        match write(&state.store) {
            Err(error) if is_checksum_unsupported(&error) => {
                let written = write(&state.store_without_checksums).map_err(|_| error)?;
                state.rejects_checksums.store(true, Relaxed);
                Ok(written)
            }
            result => result,
        }
    }

    pub(crate) fn object_path(&self, name: &str) -> io::Result<Path> {
        Path::parse(self.0.location.join(name).path).map_err(io::Error::other)
    }

    /// Runs an operation on the object `name`, and names the object in its error.
    pub(crate) fn run_blocking<T>(
        &self,
        name: &str,
        operation: impl Future<Output = object_store::Result<T>>,
    ) -> io::Result<T> {
        let named_error = |kind, reason: &dyn std::fmt::Display| {
            io::Error::new(kind, format!("{}: {reason}", self.0.location.join(name)))
        };

        let Ok(_permit) = self.0.in_flight.try_acquire() else {
            let reason = "too many requests are waiting for the store";
            return Err(named_error(io::ErrorKind::ResourceBusy, &reason));
        };

        self.0
            .runtime
            .block_on(operation)
            .map_err(|error| match error {
                object_store::Error::NotFound { .. } => named_error(
                    io::ErrorKind::NotFound,
                    &"the object or its bucket does not exist",
                ),
                error => named_error(io::ErrorKind::Other, &error),
            })
    }

    /// Returns the size of an object.
    ///
    /// # Errors
    ///
    /// The object does not exist, or the store is unavailable.
    pub fn size(&self, name: &str) -> io::Result<u64> {
        Ok(self
            .run_blocking(name, self.store().head(&self.object_path(name)?))?
            .size)
    }

    /// Reads a part of an object. The result is shorter than `range` if the object ends within it.
    ///
    /// # Errors
    ///
    /// The object does not exist or ends before the range, or the store is unavailable.
    pub fn read(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.run_blocking(
            name,
            self.store().get_range(&self.object_path(name)?, range),
        )
    }

    /// Reads at most one part of a download, once the other downloads leave capacity for it.
    pub(crate) fn read_part(&self, name: &str, range: Range<u64>) -> io::Result<Bytes> {
        let path = self.object_path(name)?;
        let length = (range.end - range.start) as u32;

        self.run_blocking(name, async {
            // The semaphore is never closed.
            let _permits = self.0.download_bytes.acquire_many(length).await;
            self.store().get_range(&path, range).await
        })
    }

    /// Like [`Bucket::read`], with a limit on the time of all attempts.
    ///
    /// # Errors
    ///
    /// See [`Bucket::read`]. After `timeout`, the error has the kind [`io::ErrorKind::TimedOut`].
    pub fn read_within(
        &self,
        name: &str,
        range: Range<u64>,
        timeout: Duration,
    ) -> io::Result<Bytes> {
        let path = self.object_path(name)?;
        let read = async {
            let outcome = tokio::time::timeout(timeout, self.store().get_range(&path, range)).await;
            outcome.ok().transpose()
        };

        self.run_blocking(name, read)?.ok_or_else(|| {
            let object = self.0.location.join(name);
            let message = format!("{object}: no response within {} s", timeout.as_secs());
            io::Error::new(io::ErrorKind::TimedOut, message)
        })
    }

    /// Opens an object for sequential reading.
    ///
    /// # Errors
    ///
    /// The object does not exist, or the store is unavailable.
    pub fn download(&self, name: &str) -> io::Result<Download> {
        let object = self.run_blocking(name, self.store().head(&self.object_path(name)?))?;
        Ok(Download::new(self.clone(), name, &object))
    }

    /// Starts writing an object, which appears when the upload is [finished](Upload::finish).
    pub fn upload(&self, name: &str) -> Upload {
        Upload::new(self.clone(), name)
    }

    /// Deletes the parts of an unfinished upload of `name`, whose ID is from
    /// [`Upload::start_multipart`]. It is not an error if that upload no longer exists.
    ///
    /// # Errors
    ///
    /// The store is unavailable.
    pub fn abort_upload(&self, name: &str, id: &str) -> io::Result<()> {
        let path = self.object_path(name)?;
        match self.run_blocking(name, self.store().abort_multipart(&path, &id.to_owned())) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Deletes the object `name`. It is not an error if it does not exist.
    ///
    /// # Errors
    ///
    /// The store is unavailable.
    pub fn delete(&self, name: &str) -> io::Result<()> {
        match self.run_blocking(name, self.store().delete(&self.object_path(name)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Lists the objects in `directory` and in its subdirectories, and holds one page of the
    /// listing at a time. Most stores sort the objects by name.
    ///
    /// An item is an error if the store is unavailable or the bucket does not exist.
    pub fn list(&self, directory: &str) -> impl Iterator<Item = io::Result<ListedObject>> + use<> {
        self.list_after(directory, None)
    }

    /// Like [`Bucket::list`], but the store may omit the objects whose names sort before `after`.
    pub fn list_after(
        &self,
        directory: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = io::Result<ListedObject>> + use<> {
        let bucket = self.clone();
        let directory = directory.to_owned();
        let after = after.map(str::to_owned);
        let mut pages = None;

        let mut next_object = move || -> io::Result<Option<ListedObject>> {
            let pages = match &mut pages {
                Some(pages) => pages,
                none => {
                    let prefix = bucket.object_path(&directory)?;
                    let store = bucket.store();
                    none.insert(match &after {
                        Some(name) => {
                            store.list_with_offset(Some(&prefix), &bucket.object_path(name)?)
                        }
                        None => store.list(Some(&prefix)),
                    })
                }
            };
            let object = bucket.run_blocking(&directory, pages.try_next())?;

            Ok(
                object.map(|ObjectMeta { location, size, .. }| ListedObject {
                    name: bucket.relative_name(&location),
                    bytes: size,
                }),
            )
        };
        std::iter::from_fn(move || next_object().transpose())
    }

    /// Returns the names of the objects and the directories directly below the location.
    ///
    /// # Errors
    ///
    /// The store is unavailable, or the bucket does not exist.
    pub fn list_children(&self) -> io::Result<Vec<String>> {
        let prefix = self.object_path("")?;
        let listing = self.run_blocking("", self.store().list_with_delimiter(Some(&prefix)))?;

        let objects = listing.objects.iter().map(|object| &object.location);
        let paths = objects.chain(&listing.common_prefixes);
        Ok(paths.map(|path| self.relative_name(path)).collect())
    }

    fn relative_name(&self, path: &Path) -> String {
        let key: &str = path.as_ref();
        let name = key.strip_prefix(&self.0.location.path).unwrap_or(key);
        name.trim_start_matches('/').to_owned()
    }
}

/// The library passes on a store's rejection only as text. A wrong checksum shows damage in transit.
fn is_checksum_unsupported(error: &io::Error) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    let is_mismatch = text.contains("baddigest") || text.contains("mismatch");
    text.contains("501 not implemented")
        || text.contains("400 bad request") && text.contains("checksum") && !is_mismatch
}

/// An entry of a [listing](Bucket::list).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedObject {
    /// Name of the object, relative to the location of the [`Bucket`].
    pub name: String,
    pub bytes: u64,
}
