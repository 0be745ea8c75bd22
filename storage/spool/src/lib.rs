//! Files of checksummed records, and a bounded queue of them that is delivered to an HTTP endpoint.
//!
//! [`Forwarder`] buffers metrics and traces on disk while their remote target is down. The
//! time-series store uses [`RecordWriter`] and [`RecordReader`] for its write-ahead log.

mod endpoint;
mod forwarder;
mod queue;
mod record;
mod tracking;

pub use endpoint::{Endpoint, EndpointError, basic_authorization};
pub use forwarder::{Forwarder, Protocol, Records, Status, split_between_records};
pub use record::{RecordReader, RecordWriter, is_corruption};
pub use tracking::{quarantine_file, record_losses, remove_tracked, track_files};
