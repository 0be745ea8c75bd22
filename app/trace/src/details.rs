//! Additional call details for SOFATracer's digest logs.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Phase timings and sizes of a call. `None` means not measured.
///
/// Measuring costs extra clock readings, so it is done only if digest logs are enabled. See
/// [`Tracer::has_logs`](crate::Tracer::has_logs).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CallDetails {
    /// Invocation type: `sync`, `oneway`, `future` or `callback`.
    pub invoke_type: Cow<'static, str>,
    /// Source of the provider's address: `DIRECT` or `REGISTRY`.
    pub route: &'static str,
    /// Name of the thread that made or handled the call.
    pub thread: Arc<str>,
    /// Local address of the client's connection.
    pub local: Option<SocketAddr>,
    /// Size of the whole request frame.
    pub request_bytes: Option<usize>,
    /// Size of the whole response frame.
    pub response_bytes: Option<usize>,
    /// Time spent in filters.
    pub filters: Option<Duration>,
    /// Time that the client spent selecting a provider.
    pub selection: Option<Duration>,
    /// Time that the client spent waiting for a connection.
    pub connection: Option<Duration>,
    /// Time that the request spent queued in the server.
    pub queue: Option<Duration>,
    /// Time spent in the method itself.
    pub method: Option<Duration>,
    /// Time spent encoding the arguments (client) or the response (server).
    pub serialization: Option<Duration>,
    /// Time spent decoding the response (client) or the arguments (server).
    pub deserialization: Option<Duration>,
}

impl CallDetails {
    /// Creates the details of a call that the current thread makes or handles.
    pub fn here(invoke_type: impl Into<Cow<'static, str>>) -> Self {
        thread_local! {
            static NAME: Arc<str> = std::thread::current().name().unwrap_or_default().into();
        }
        Self {
            invoke_type: invoke_type.into(),
            thread: NAME.try_with(Clone::clone).unwrap_or_default(),
            ..Self::default()
        }
    }
}
