//! Access to S3-compatible object storage.
//!
//! A [`Bucket`] is opened from a [`Location`]. All of its methods block, because its callers copy
//! large files on threads of their own. The `object_store` crate implements the S3 protocol and the
//! lookup of credentials.

mod bucket;
mod client;
mod credentials;
mod location;
mod proxy;
mod stream;
mod transport;

pub use bucket::{Bucket, BucketOptions, ListedObject};
pub use location::{Location, LocationError};
pub use stream::{ChunkCache, Download, Upload};
pub use transport::RetryObserver;
