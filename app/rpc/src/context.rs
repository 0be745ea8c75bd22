use std::cell::RefCell;
use std::mem;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use diwan_app_trace::{SpanContext, Tracer};
use diwan_wire_bolt::HeaderMap;
use diwan_wire_sofarpc::names;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::Instant;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Context>>> = const { RefCell::new(None) };
}

/// Metadata of the request being handled: its deadline, trace context and baggage. Calls made while
/// this context is current propagate that metadata.
#[derive(Debug, Default)]
pub struct Context {
    /// The raw request header. The inline capacity fits a typical Java client's header, which
    /// avoids an allocation.
    header: SmallVec<[u8; 512]>,
    /// Whether the header holds Dubbo's attachments or HTTP headers instead of Bolt's entries.
    has_attachments: bool,
    received_at: Option<Instant>,
    deadline: Option<Instant>,
    /// Entries for the response header.
    response_entries: Mutex<Vec<(String, String)>>,
    /// The request's span context, created on first use.
    trace: OnceLock<Arc<SpanContext>>,
}

impl Context {
    pub(crate) fn new(header: &[u8], received_at: Instant, deadline: Option<Instant>) -> Arc<Self> {
        Self::create(header, false, received_at, deadline)
    }

    /// Creates the context of a request in a binding other than Bolt.
    pub(crate) fn from_attachments(
        header: &[u8],
        received_at: Instant,
        timeout: Option<Duration>,
    ) -> Arc<Self> {
        let deadline = timeout.and_then(|timeout| received_at.checked_add(timeout));
        Self::create(header, true, received_at, deadline)
    }

    #[inline]
    fn create(
        header: &[u8],
        has_attachments: bool,
        received_at: Instant,
        deadline: Option<Instant>,
    ) -> Arc<Self> {
        Arc::new(Self {
            header: SmallVec::from_slice(header),
            has_attachments,
            received_at: Some(received_at),
            deadline,
            response_entries: Mutex::default(),
            trace: OnceLock::new(),
        })
    }

    /// Returns the context of the request that this thread is currently handling.
    ///
    /// The context follows the handler's future, but not tasks that the handler spawns. See
    /// [`scope`](Self::scope).
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// Runs `work` with `this` as the current context. To carry a context into a spawned task, wrap
    /// each poll in this function, or create the calls' futures inside it.
    pub fn scope<R>(this: Option<&Arc<Self>>, work: impl FnOnce() -> R) -> R {
        struct Restore(Option<Arc<Context>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                CURRENT.set(self.0.take());
            }
        }
        let _restore = Restore(CURRENT.replace(this.cloned()));
        work()
    }

    /// Like [`scope`](Self::scope), but moves the context in and out to avoid reference counting.
    /// `work` must not unwind.
    pub(crate) fn scope_by_move<R>(this: &mut Option<Arc<Self>>, work: impl FnOnce() -> R) -> R {
        let outer = CURRENT.replace(this.take());
        let result = work();
        *this = CURRENT.replace(outer);
        result
    }

    /// Returns the time at which the caller stops waiting for the response.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Returns the request's span context. If the request carried none, a new trace is started.
    pub fn trace(&self) -> &Arc<SpanContext> {
        self.trace.get_or_init(|| {
            let entries = HeaderMap::new(&self.header).raw().map_while(Result::ok);
            let received_at = || {
                self.received_at.map_or(0, |received_at| {
                    diwan_core_call::instant_to_ns(received_at.into_std())
                })
            };
            let attached = self.attached_trace();
            attached
                .unwrap_or_else(|| SpanContext::of_request_entries(entries, received_at))
                .shared()
        })
    }

    /// Returns the trace context in the attachments of a binding other than Bolt.
    pub(crate) fn attached_trace(&self) -> Option<SpanContext> {
        if !self.has_attachments {
            return None;
        }
        let entries: Vec<_> = HeaderMap::new(&self.header)
            .raw()
            .map_while(Result::ok)
            .collect();
        SpanContext::from_dubbo(|key| self.entry(key))
            .or_else(|| SpanContext::from_any_entries(entries.iter().copied()))
    }

    /// Returns the value of a Bolt header entry, a Dubbo attachment or an HTTP header. The case of
    /// the key matters only with Bolt.
    pub fn entry(&self, key: &str) -> Option<&str> {
        let header = HeaderMap::new(&self.header);
        if !self.has_attachments {
            return header.get(key);
        }
        let entries = header.iter().map_while(Result::ok);
        let last = entries
            .filter(|(name, _)| name.eq_ignore_ascii_case(key))
            .last();
        last.map(|(_, value)| value)
    }

    /// Returns the name of the calling application, if the request includes it. Java clients send
    /// it as `app` (`sofastack/sofa-rpc:core/api/.../RemotingConstants.java`), and other clients in
    /// SOFATracer's entries.
    pub fn caller(&self) -> Option<&str> {
        let caller = if Tracer::global().is_on() && !self.has_attachments {
            // The span also needs the caller, so share one pass over the header.
            self.trace().caller()
        } else {
            let entries = HeaderMap::new(&self.header).raw().map_while(Result::ok);
            SpanContext::caller_in(entries)
        };
        Some(caller).filter(|caller| !caller.is_empty())
    }

    /// Returns a baggage item that the caller set. Dubbo's attachments and HTTP headers are also
    /// found, but are not propagated to downstream calls.
    pub fn baggage(&self, key: &str) -> Option<&str> {
        if self.has_attachments {
            let prefixed = self.entry(&format!("{}.{key}", names::REQUEST_BAGGAGE));
            return prefixed.or_else(|| self.entry(key));
        }
        self.propagated_entries()
            .find(|(name, _)| {
                name.strip_prefix(names::REQUEST_BAGGAGE) == Some(&format!(".{key}")[..])
            })
            .map(|(_, value)| value)
    }

    /// Sets a baggage item that is returned to the caller with the response.
    pub fn put_response_baggage(&self, key: &str, value: impl Into<String>) {
        let entry = (format!("{}.{key}", names::RESPONSE_BAGGAGE), value.into());
        let mut response_entries = self.response_entries.lock();
        response_entries.retain(|(name, _)| *name != entry.0);
        response_entries.push(entry);
    }

    /// Removes and returns the entries for the response header.
    pub(crate) fn take_response_entries(&self) -> Vec<(String, String)> {
        mem::take(&mut *self.response_entries.lock())
    }

    /// Returns the header entries that propagate to downstream calls.
    pub(crate) fn propagated_entries(&self) -> impl Iterator<Item = (&str, &str)> {
        HeaderMap::new(&self.header)
            .iter()
            .map_while(Result::ok)
            .filter(|(key, _)| {
                key.starts_with(names::TRACE_CONTEXT) && !self.has_attachments
                    || key.starts_with(names::REQUEST_BAGGAGE)
            })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if let Some(trace) = self.trace.take() {
            SpanContext::recycle(trace);
        }
    }
}
