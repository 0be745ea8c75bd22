//! Transfers ended spans from application threads to the exporter thread. Each thread has its own
//! rings, so it never waits, and it allocates only when it creates them. Only the global tracer
//! uses rings.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread::Thread;

use diwan_core_call::Record;
use parking_lot::Mutex;
use rtrb::{Consumer, Producer, RingBuffer};

use crate::attributes::Attribute;
use crate::context::{Baggage, NUMBER_WHILE_OFF, SpanContext};
use crate::details::CallDetails;
use crate::names::{NameCache, NameTable};
use crate::packed::{
    AttributeEntry, PackedReader, PackedSpan, put_attribute, put_small, put_span, span_words,
};
use crate::ring_buffer::{self, WordReader, WordWriter};
use crate::tracer::{Ended, Kind, ResultCode};

/// Capacity of the ring for span parts that cannot be packed into words.
const PARTS_MAX: usize = 2_048;
/// Maximum number of unfinished spans with buffered attributes. Beyond it, the oldest are
/// discarded.
const OPEN_SPANS_MAX: usize = 50_000;

/// The name of a span.
#[derive(Clone, Debug)]
pub(crate) enum SpanName {
    /// An internal span with a static name.
    Static(&'static str),
    /// An internal span with a name created at run time.
    Shared(Arc<str>),
    /// A call: service and method.
    Call([Arc<str>; 2]),
}

/// The data of an ended span, except its context.
#[derive(Debug)]
pub(crate) struct SpanEnd {
    pub(crate) names: SpanName,
    pub(crate) kind: Kind,
    pub(crate) record: Record,
    pub(crate) result: ResultCode,
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) details: Option<Box<CallDetails>>,
}

/// The parts of a span that cannot be packed into words.
struct UnpackedParts {
    names: SpanName,
    baggage: Option<Arc<Baggage>>,
    details: Option<Box<CallDetails>>,
}

/// Wakes the exporter thread so that it drains the rings.
#[cold]
pub(crate) fn wake_exporter() {
    if let Some(thread) = EXPORTER_THREAD.get() {
        thread.unpark();
    }
}

struct ThreadWriter {
    spans: WordWriter,
    parts: Producer<UnpackedParts>,
    attributes: WordWriter,
    /// Number of the span that wrote the latest attribute.
    owner: u64,
    numbers: NameCache,
}

struct ThreadReader {
    spans: WordReader,
    parts: Consumer<UnpackedParts>,
    attributes: WordReader,
    owner: u64,
}

thread_local! {
    static WRITER: RefCell<Option<ThreadWriter>> = const { RefCell::new(None) };
}

/// Readers of the rings that threads have created since the last collection.
static NEW_READERS: Mutex<Vec<ThreadReader>> = Mutex::new(Vec::new());
static EXPORTER_THREAD: OnceLock<Thread> = OnceLock::new();

/// Returns a span number that is unique within the process.
pub(crate) fn next_number() -> u64 {
    static THREADS: AtomicU64 = AtomicU64::new(1);
    thread_local! {
        static NEXT: Cell<u64> = Cell::new(THREADS.fetch_add(1, Relaxed) << 40);
    }
    let number = NEXT.get();
    NEXT.set(number + 1);
    number
}

impl ThreadWriter {
    #[cold]
    #[inline(never)]
    fn new() -> Self {
        let (spans, spans_read) = ring_buffer::word_ring();
        let (parts, parts_read) = RingBuffer::new(PARTS_MAX);
        let (attributes, attributes_read) = ring_buffer::word_ring();
        let reader = ThreadReader {
            spans: spans_read,
            parts: parts_read,
            attributes: attributes_read,
            owner: 0,
        };

        let mut new = NEW_READERS.lock();
        new.push(reader);
        Self {
            spans,
            parts,
            attributes,
            owner: 0,
            numbers: NameCache::default(),
        }
    }

    /// Writes an ended span and moves its unpackable parts out of `end`. Returns false if a ring is
    /// full.
    #[inline]
    fn write_span(&mut self, context: &SpanContext, end: &mut SpanEnd) -> bool {
        if !span_words(context).is_some_and(|count| self.spans.has_room(count, wake_exporter)) {
            return false;
        }

        let name = match end.names {
            SpanName::Static(name) => self.numbers.number_of(name),
            _ => None,
        };
        let baggage = &context.identity.baggage;
        let has_parts = name.is_none() || baggage.is_some() || end.details.is_some();

        if has_parts {
            if self.parts.is_full() {
                return false;
            }
            let parts = UnpackedParts {
                names: std::mem::replace(&mut end.names, SpanName::Static("")),
                baggage: baggage.clone(),
                details: end.details.take(),
            };
            // Push the parts first, so that they are available when the reader sees the span.
            let _ = self.parts.push(parts);
        }

        put_span(
            &mut self.spans,
            context,
            end,
            name.unwrap_or_default(),
            has_parts,
        );
        true
    }

    /// Writes an attribute. Returns false if it does not fit.
    #[inline]
    fn write_attribute(&mut self, owner: u64, attribute: &Attribute) -> bool {
        let new = (self.owner != owner).then_some(owner);
        let is_written = put_attribute(&mut self.attributes, &mut self.numbers, new, attribute);
        if is_written {
            self.owner = owner;
        }
        is_written
    }
}

/// Calls `write` with this thread's rings. Does nothing if the thread is exiting.
#[inline]
fn with_writer(write: impl FnOnce(&mut ThreadWriter)) {
    let _ = WRITER.try_with(|writer| {
        let mut writer = writer.borrow_mut();
        write(writer.get_or_insert_with(ThreadWriter::new));
    });
}

/// Reports an ended span. Returns false if the ring is full or the thread is exiting.
#[inline]
pub(crate) fn report_span(context: &SpanContext, end: &mut SpanEnd) -> bool {
    let mut is_written = false;
    with_writer(|writer| is_written = writer.write_span(context, end));
    is_written
}

/// Reports an attribute. If the ring is full, the attribute is stored in the span context instead.
#[inline]
pub(crate) fn report_attribute(context: &SpanContext, attribute: Attribute) {
    let mut is_written = true;
    with_writer(|writer| is_written = writer.write_attribute(context.number, &attribute));
    if !is_written {
        context.store_attribute(attribute);
    }
}

/// Reports a single-word attribute. Returns false if the ring is full or the span is not being
/// traced.
pub(crate) fn report_small_attribute(owner: u64, attribute: (&'static str, u64)) -> bool {
    let mut is_written = false;
    if owner != 0 && owner != NUMBER_WHILE_OFF {
        with_writer(|writer| {
            let new = (writer.owner != owner).then_some(owner);
            is_written = put_small(&mut writer.attributes, &mut writer.numbers, new, attribute);
            if is_written {
                writer.owner = owner;
            }
        });
    }
    is_written
}

/// Reads the rings of all threads.
#[derive(Default)]
pub(crate) struct Collector {
    readers: Vec<ThreadReader>,
    /// Attributes of unfinished spans, with the collection round in which they first appeared.
    open_attributes: HashMap<u64, (u64, Vec<Attribute>), foldhash::fast::RandomState>,
    rounds: u64,
    names: NameTable,
    /// Scratch buffer for the words read from a ring.
    words: Vec<u64>,
}

impl Collector {
    /// Registers the current thread as the one to wake when a ring is filling up.
    pub(crate) fn register_exporter_thread() {
        let _ = EXPORTER_THREAD.set(std::thread::current());
    }

    /// Returns all ended spans. `late` holds those that bypassed the rings.
    pub(crate) fn collect(&mut self, late: Vec<Ended>) -> Vec<Ended> {
        self.rounds += 1;
        self.adopt_new_readers();

        let mut spans = late;
        let mut readers = std::mem::take(&mut self.readers);
        for reader in &mut readers {
            reader.spans.read(&mut self.words);
            let mut words = PackedReader::new(&self.words);
            while let Some(span) = words.read_span() {
                let parts = span.has_parts.then(|| reader.parts.pop().ok()).flatten();
                spans.push(unpack_span(span, parts, &mut self.names));
            }
        }
        self.readers = readers;

        // Read attributes after spans, because a span's attributes are written before its end. They
        // may come from a thread that appeared after the first check.
        self.adopt_new_readers();
        for reader in &mut self.readers {
            reader.attributes.read(&mut self.words);
            let mut words = PackedReader::new(&self.words);
            while let Some(recorded) = words.read_attribute_entry(&mut self.names) {
                match recorded {
                    AttributeEntry::Owner(owner) => reader.owner = owner,
                    AttributeEntry::Attribute(attribute) => {
                        let open_attributes = self.open_attributes.entry(reader.owner);
                        let (_, recorded) =
                            open_attributes.or_insert_with(|| (self.rounds, Vec::new()));
                        recorded.push(attribute);
                    }
                }
            }
        }

        // Attach the attributes of the spans that have ended. The others wait for a later round.
        for ended in &spans {
            if let Some((_, recorded)) = self.open_attributes.remove(&ended.context.number) {
                recorded
                    .into_iter()
                    .for_each(|attribute| ended.context.store_attribute(attribute));
            }
        }

        self.evict_oldest_attributes();
        let has_ended =
            |reader: &ThreadReader| reader.spans.is_finished() && reader.attributes.is_finished();
        self.readers.retain(|reader| !has_ended(reader));
        spans
    }

    fn adopt_new_readers(&mut self) {
        let mut new = NEW_READERS.lock();
        self.readers.append(&mut new);
    }

    /// Bounds the memory held for spans that never end or that set attributes after ending.
    fn evict_oldest_attributes(&mut self) {
        if self.open_attributes.len() > OPEN_SPANS_MAX {
            let mut since: Vec<u64> = self
                .open_attributes
                .values()
                .map(|(since, _)| *since)
                .collect();
            let middle = since.len() / 2;
            let middle = *since.select_nth_unstable(middle).1;
            self.open_attributes.retain(|_, (since, _)| *since > middle);
        }
    }
}

fn unpack_span(span: PackedSpan, parts: Option<UnpackedParts>, names: &mut NameTable) -> Ended {
    let mut context = SpanContext::from_identity(span.identity);
    context.number = span.number;
    let (span_name, details) = match parts {
        Some(parts) => {
            context.identity.baggage = parts.baggage;
            (parts.names, parts.details)
        }
        None => (SpanName::Shared(names.shared_name(span.name)), None),
    };

    let end = SpanEnd {
        names: span_name,
        kind: span.kind,
        record: span.record,
        result: span.result,
        remote: span.remote,
        details,
    };
    end.into_ended(Arc::new(context))
}

impl SpanEnd {
    /// Returns a copy, moving the name and details out of `self`.
    pub(crate) fn take(&mut self) -> Self {
        Self {
            names: std::mem::replace(&mut self.names, SpanName::Static("")),
            details: self.details.take(),
            ..*self
        }
    }

    /// Converts to the public representation of an ended span.
    pub(crate) fn into_ended(self, context: Arc<SpanContext>) -> Ended {
        context.set_call_details(self.details);
        let [service, method] = match self.names {
            SpanName::Call(names) => names,
            SpanName::Shared(name) => [name.clone(), name],
            SpanName::Static(name) => {
                let name: Arc<str> = name.into();
                [name.clone(), name]
            }
        };

        Ended {
            context,
            kind: self.kind,
            service,
            method,
            record: self.record,
            result: self.result,
            remote: self.remote,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use parking_lot::MutexGuard;

    use super::*;
    use crate::Tracer;

    /// Serializes tests that read the rings, which are process-wide.
    pub(crate) fn lock_global_tracer() -> MutexGuard<'static, ()> {
        static ALONE: Mutex<()> = Mutex::new(());
        let guard = ALONE.lock();
        Tracer::global().turn_on();
        guard
    }

    #[test]
    fn attributes_stay_with_their_span_even_when_the_ring_is_full() {
        // Write more attributes than a ring can hold, without collecting in between.
        const BATCH: i64 = 100;
        let _guard = lock_global_tracer();
        let tracer = Tracer::global();
        let batches = 2 * ring_buffer::WORDS_MAX as i64 / BATCH;

        for batch in 0..batches {
            let new_context = |_| SpanContext::root(1).shared();
            let contexts: Vec<_> = (0..BATCH).map(new_context).collect();

            // Each span gets one attribute from another thread and one from this thread. Both hold
            // the span's number, which is also its start time.
            let set_on_all = |key: &'static str| {
                for (index, context) in contexts.iter().enumerate() {
                    context.set(key, batch * BATCH + index as i64);
                }
            };
            std::thread::scope(|scope| scope.spawn(|| set_on_all("there")).join().unwrap());
            set_on_all("here");

            for (index, context) in contexts.into_iter().enumerate() {
                let time_ns = (batch * BATCH) as u64 + index as u64;
                let record = Record {
                    began_ns: time_ns,
                    ended_ns: time_ns,
                    outcome: diwan_core_call::Outcome::Done,
                };
                let mut end = SpanEnd {
                    names: SpanName::Static("numbered"),
                    kind: Kind::Internal,
                    record,
                    result: ResultCode::Success,
                    remote: None,
                    details: None,
                };
                tracer.end(context, &mut end);
            }
        }

        let (mut spans, overflow) = tracer.0.take_ended_spans();
        spans.retain(|span| &*span.method == "numbered");
        spans.sort_by_key(|span| span.record.began_ns);
        assert_eq!((spans.len() as i64, overflow), (batches * BATCH, 0));

        for (index, span) in spans.iter().enumerate() {
            let mut attributes = span.context.attributes().clone();
            attributes.sort_by(|(key, _), (other_key, _)| key.cmp(other_key));
            let attributes: Vec<_> = attributes
                .iter()
                .map(|(key, value)| (&**key, value))
                .collect();
            let number = (index as i64).into();
            assert_eq!(attributes, [("here", &number), ("there", &number)]);
        }
    }
}
