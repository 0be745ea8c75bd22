//! Transfers ended spans from application threads to the exporter thread. Each thread has its own
//! rings, so it never waits, and it allocates only when it creates them. Only the global tracer
//! uses rings.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::Thread;

use diwan_call::Record;
use rtrb::{Consumer, Producer, RingBuffer};

use crate::attributes::Attribute;
use crate::context::{Baggage, SpanContext, UNHEARD};
use crate::details::CallDetails;
use crate::names::{KnownNames, Numbers};
use crate::packed::{
    AttributeEntry, PackedReader, PackedSpan, put_attribute, put_small, put_span, span_words,
};
use crate::ring_buffer::{self, WordReader, WordWriter};
use crate::tracer::{Ended, Kind, ResultCode};

/// Capacity of the ring for span parts that cannot be packed into words.
const PARTS_MAX: usize = 2_048;
/// Maximum number of unfinished spans with buffered attributes. Beyond it, the oldest are
/// discarded.
const SPEAKING_MAX: usize = 50_000;

/// The name of a span.
#[derive(Clone, Debug)]
pub(crate) enum Names {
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
    pub(crate) names: Names,
    pub(crate) kind: Kind,
    pub(crate) record: Record,
    pub(crate) result: ResultCode,
    pub(crate) remote: Option<SocketAddr>,
    pub(crate) details: Option<Box<CallDetails>>,
}

/// The parts of a span that cannot be packed into words.
struct Parts {
    names: Names,
    baggage: Option<Arc<Baggage>>,
    details: Option<Box<CallDetails>>,
}

/// Wakes the exporter thread so that it drains the rings.
#[cold]
pub(crate) fn wake() {
    if let Some(thread) = READING.get() {
        thread.unpark();
    }
}

struct Writer {
    spans: WordWriter,
    parts: Producer<Parts>,
    said: WordWriter,
    /// Number of the span that wrote the latest attribute.
    speaker: u64,
    numbers: Numbers,
}

struct Reader {
    spans: WordReader,
    parts: Consumer<Parts>,
    said: WordReader,
    speaker: u64,
}

thread_local! {
    static WRITER: RefCell<Option<Writer>> = const { RefCell::new(None) };
}

/// Readers of the rings that threads have created since the last collection.
static NEW_READERS: Mutex<Vec<Reader>> = Mutex::new(Vec::new());
static READING: OnceLock<Thread> = OnceLock::new();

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

impl Writer {
    #[cold]
    #[inline(never)]
    fn new() -> Self {
        let (spans, spans_read) = ring_buffer::ring();
        let (parts, parts_read) = RingBuffer::new(PARTS_MAX);
        let (said, said_read) = ring_buffer::ring();
        let reader = Reader {
            spans: spans_read,
            parts: parts_read,
            said: said_read,
            speaker: 0,
        };
        let mut new = NEW_READERS.lock().unwrap_or_else(PoisonError::into_inner);
        new.push(reader);
        Self {
            spans,
            parts,
            said,
            speaker: 0,
            numbers: Numbers::default(),
        }
    }

    /// Writes an ended span and moves its unpackable parts out of `end`. Returns false if a ring is
    /// full.
    #[inline]
    fn end(&mut self, context: &SpanContext, end: &mut SpanEnd) -> bool {
        if !span_words(context).is_some_and(|count| self.spans.has_room(count, wake)) {
            return false;
        }
        let name = match end.names {
            Names::Static(name) => self.numbers.of(name),
            _ => None,
        };
        let baggage = &context.place.baggage;
        let has_parts = name.is_none() || baggage.is_some() || end.details.is_some();
        if has_parts {
            if self.parts.is_full() {
                return false;
            }
            let parts = Parts {
                names: std::mem::replace(&mut end.names, Names::Static("")),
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
    fn say(&mut self, speaker: u64, attribute: &Attribute) -> bool {
        let new = (self.speaker != speaker).then_some(speaker);
        let is_said = put_attribute(&mut self.said, &mut self.numbers, new, attribute);
        if is_said {
            self.speaker = speaker;
        }
        is_said
    }
}

/// Calls `write` with this thread's rings. Does nothing if the thread is exiting.
#[inline]
fn with_writer(write: impl FnOnce(&mut Writer)) {
    let _ = WRITER.try_with(|writer| {
        let mut writer = writer.borrow_mut();
        write(writer.get_or_insert_with(Writer::new));
    });
}

/// Reports an ended span. Returns false if the ring is full or the thread is exiting.
#[inline]
pub(crate) fn end(context: &SpanContext, end: &mut SpanEnd) -> bool {
    let mut is_told = false;
    with_writer(|writer| is_told = writer.end(context, end));
    is_told
}

/// Reports an attribute. If the ring is full, the attribute is stored in the span context instead.
#[inline]
pub(crate) fn say(context: &SpanContext, attribute: Attribute) {
    let mut is_said = true;
    with_writer(|writer| is_said = writer.say(context.number, &attribute));
    if !is_said {
        context.keep(attribute);
    }
}

/// Reports a single-word attribute. Returns false if the ring is full or the span is not being
/// traced.
pub(crate) fn say_small(speaker: u64, said: (&'static str, u64)) -> bool {
    let mut is_said = false;
    if speaker != 0 && speaker != UNHEARD {
        with_writer(|writer| {
            let new = (writer.speaker != speaker).then_some(speaker);
            is_said = put_small(&mut writer.said, &mut writer.numbers, new, said);
            if is_said {
                writer.speaker = speaker;
            }
        });
    }
    is_said
}

/// Reads the rings of all threads.
#[derive(Default)]
pub(crate) struct Collector {
    readers: Vec<Reader>,
    /// Attributes of unfinished spans, with the collection round in which they first appeared.
    speaking: HashMap<u64, (u64, Vec<Attribute>), foldhash::fast::RandomState>,
    looks: u64,
    names: KnownNames,
    /// Scratch buffer for the words read from a ring.
    words: Vec<u64>,
}

impl Collector {
    /// Registers the current thread as the one to wake when a ring is filling up.
    pub(crate) fn wake_here() {
        let _ = READING.set(std::thread::current());
    }

    /// Returns all ended spans. `late` holds those that bypassed the rings.
    pub(crate) fn collect(&mut self, late: Vec<Ended>) -> Vec<Ended> {
        self.looks += 1;
        self.meet_threads();
        let mut all = late;
        let mut readers = std::mem::take(&mut self.readers);
        for reader in &mut readers {
            reader.spans.read(&mut self.words);
            let mut words = PackedReader::new(&self.words);
            while let Some(span) = words.span() {
                let parts = span.has_parts.then(|| reader.parts.pop().ok()).flatten();
                all.push(ended(span, parts, &mut self.names));
            }
        }
        self.readers = readers;
        // Read attributes after spans, because a span's attributes are written before its end. They
        // may come from a thread that appeared after the first check.
        self.meet_threads();
        for reader in &mut self.readers {
            reader.said.read(&mut self.words);
            let mut words = PackedReader::new(&self.words);
            while let Some(said) = words.attribute_entry(&mut self.names) {
                match said {
                    AttributeEntry::Owner(speaker) => reader.speaker = speaker,
                    AttributeEntry::Attribute(attribute) => {
                        let speaking = self.speaking.entry(reader.speaker);
                        let (_, said) = speaking.or_insert_with(|| (self.looks, Vec::new()));
                        said.push(attribute);
                    }
                }
            }
        }
        for ended in &all {
            if let Some((_, said)) = self.speaking.remove(&ended.context.number) {
                said.into_iter().for_each(|one| ended.context.keep(one));
            }
        }
        self.forget();
        let has_ended = |reader: &Reader| reader.spans.has_ended() && reader.said.has_ended();
        self.readers.retain(|reader| !has_ended(reader));
        all
    }

    fn meet_threads(&mut self) {
        let mut new = NEW_READERS.lock().unwrap_or_else(PoisonError::into_inner);
        self.readers.append(&mut new);
    }

    /// Bounds the memory held for spans that never end or that set attributes after ending.
    fn forget(&mut self) {
        if self.speaking.len() > SPEAKING_MAX {
            let mut since: Vec<u64> = self.speaking.values().map(|(since, _)| *since).collect();
            let middle = since.len() / 2;
            let middle = *since.select_nth_unstable(middle).1;
            self.speaking.retain(|_, (since, _)| *since > middle);
        }
    }
}

fn ended(span: PackedSpan, parts: Option<Parts>, names: &mut KnownNames) -> Ended {
    let mut context = SpanContext::of(span.place);
    context.number = span.number;
    let (all, details) = match parts {
        Some(parts) => {
            context.place.baggage = parts.baggage;
            (parts.names, parts.details)
        }
        None => (Names::Shared(names.shared(span.name)), None),
    };
    let end = SpanEnd {
        names: all,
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
            names: std::mem::replace(&mut self.names, Names::Static("")),
            details: self.details.take(),
            ..*self
        }
    }

    /// Converts to the public representation of an ended span.
    pub(crate) fn into_ended(self, context: Arc<SpanContext>) -> Ended {
        context.set_details(self.details);
        let [service, method] = match self.names {
            Names::Call(names) => names,
            Names::Shared(name) => [name.clone(), name],
            Names::Static(name) => {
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
    use std::sync::MutexGuard;

    use super::*;
    use crate::Tracer;

    /// Serializes tests that read the rings, which are process-wide.
    pub(crate) fn alone() -> MutexGuard<'static, ()> {
        static ALONE: Mutex<()> = Mutex::new(());
        let alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
        Tracer::global().turn_on();
        alone
    }

    #[test]
    fn what_a_span_has_said_comes_with_it_also_when_there_is_no_room() {
        const BATCH: i64 = 100;
        let _alone = alone();
        let tracer = Tracer::global();
        let batches = 2 * ring_buffer::WORDS_MAX as i64 / BATCH;
        for batch in 0..batches {
            let new = |_| SpanContext::root(1).shared();
            let contexts: Vec<_> = (0..BATCH).map(new).collect();
            let say = |key: &'static str| {
                for (place, context) in contexts.iter().enumerate() {
                    context.set(key, batch * BATCH + place as i64);
                }
            };
            std::thread::scope(|scope| scope.spawn(|| say("there")).join().unwrap());
            say("here");
            for (place, context) in contexts.into_iter().enumerate() {
                let at = (batch * BATCH) as u64 + place as u64;
                let record = Record {
                    began_ns: at,
                    ended_ns: at,
                    outcome: diwan_call::Outcome::Done,
                };
                let mut end = SpanEnd {
                    names: Names::Static("numbered"),
                    kind: Kind::Internal,
                    record,
                    result: ResultCode::Success,
                    remote: None,
                    details: None,
                };
                tracer.end(context, &mut end);
            }
        }
        let (mut all, overflow) = tracer.0.take();
        all.retain(|one| &*one.method == "numbered");
        all.sort_by_key(|one| one.record.began_ns);
        assert_eq!((all.len() as i64, overflow), (batches * BATCH, 0));
        for (place, one) in all.iter().enumerate() {
            let mut said = one.context.attributes().clone();
            said.sort_by(|(one, _), (other, _)| one.cmp(other));
            let said: Vec<_> = said.iter().map(|(key, value)| (&**key, value)).collect();
            let number = (place as i64).into();
            assert_eq!(said, [("here", &number), ("there", &number)]);
        }
    }
}
