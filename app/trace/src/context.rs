//! What of a trace goes with a call.
//! Source: sofastack/sofa-tracer:tracer-core/.../context/span/SofaTracerSpanContext.java

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use diwan_otlp::to_hex;

use crate::attributes::Attribute;
use crate::ids::{Id, OwnTrace, span_bytes, trace_bytes};
use crate::{AttributeValue, CallDetails, Tracer, ring};

/// A call's place in its trace. The client's and the server's span have the same one.
#[derive(Debug, Default)]
pub struct SpanContext {
    pub(crate) place: SpanIdentity,
    children: AtomicU32,
    /// Under which the threads' rings have its attributes; 0 if it is none of the process's tracer.
    pub(crate) number: u64,
    /// Those that are in no ring, and whether there are any.
    attributes: Mutex<Vec<Attribute>>,
    has_attributes: AtomicBool,
    /// For digest logs.
    details: OnceLock<Box<CallDetails>>,
}

/// Which span of which trace it is. It is copied without an allocation.
#[derive(Debug, Default)]
pub(crate) struct SpanIdentity {
    pub(crate) trace: TraceId,
    /// `0` for the first, `0.2` for its second child.
    pub(crate) span: Id,
    pub(crate) is_sampled: bool,
    /// It came with an HTTP request: what is below it handles that.
    pub(crate) has_come: bool,
    pub(crate) is_request: bool,
    /// The caller's name is that of who called this one.
    pub(crate) has_caller: bool,
    pub(crate) baggage: Option<Arc<Baggage>>,
}

/// That of a trace. One that this process has made is only written out where somebody reads it.
#[derive(Debug, Default)]
pub(crate) struct TraceId {
    pub(crate) own: Option<OwnTrace>,
    text: OnceLock<Id>,
}

impl TraceId {
    #[inline]
    pub(crate) fn text(&self) -> &Id {
        let own = || self.own.map(OwnTrace::to_id).unwrap_or_default();
        self.text.get_or_init(own)
    }

    #[inline]
    fn set_own(&mut self, own: OwnTrace) {
        self.own = Some(own);
        if self.text.get().is_some() {
            self.text = OnceLock::new();
        }
    }

    /// Makes it the same as another one.
    #[inline]
    fn copy(&mut self, other: &Self) {
        match other.own {
            Some(own) => self.set_own(own),
            None => *self = other.text().clone().into(),
        }
    }
}

impl From<Id> for TraceId {
    fn from(id: Id) -> Self {
        Self {
            own: None,
            text: id.into(),
        }
    }
}

impl From<&str> for TraceId {
    fn from(id: &str) -> Self {
        Id::from(id).into()
    }
}

impl From<OwnTrace> for TraceId {
    fn from(own: OwnTrace) -> Self {
        Self {
            own: Some(own),
            text: OnceLock::new(),
        }
    }
}

impl SpanIdentity {
    /// Most spans have none.
    #[inline]
    fn set_baggage(&mut self, other: &Self) {
        if self.baggage.is_some() || other.baggage.is_some() {
            self.baggage.clone_from(&other.baggage);
        }
    }

    /// The first call of a new trace.
    pub(crate) fn begin_trace(&mut self, now_ns: u64) {
        self.trace.set_own(OwnTrace::new(now_ns));
        self.span.clone_from(&Id::ROOT);
        self.is_sampled = true;
        (self.has_come, self.is_request, self.has_caller) = (false, false, false);
        self.baggage = None;
    }

    /// The next call that is made while another one is handled.
    pub(crate) fn go_below(&mut self, above: &SpanContext) {
        let number = above.children.fetch_add(1, Relaxed) + 1;
        let above = &above.place;
        self.trace.copy(&above.trace);
        self.span.set_child(&above.span, number);
        self.is_sampled = above.is_sampled;
        (self.has_come, self.is_request, self.has_caller) = (false, above.has_come, false);
        self.set_baggage(above);
    }
}

/// What callers send with each call of a trace.
#[derive(Debug)]
pub(crate) struct Baggage {
    /// Of the system and of the application (`mark=T&` for a load test), as it is carried.
    pub(crate) system: Box<str>,
    pub(crate) business: Box<str>,
    /// The application that called.
    pub(crate) caller: Box<str>,
}

impl Baggage {
    /// Most callers say the same each time.
    pub(crate) fn shared(system: &str, business: &str, caller: &str) -> Option<Arc<Self>> {
        thread_local! {
            static LAST: RefCell<Option<Arc<Baggage>>> = const { RefCell::new(None) };
        }
        if [system, business, caller].iter().all(|one| one.is_empty()) {
            return None;
        }
        let is_same = |one: &&Arc<Self>| {
            (&*one.system, &*one.business, &*one.caller) == (system, business, caller)
        };
        let known = LAST.try_with(|last| last.borrow().as_ref().filter(is_same).cloned());
        if let Ok(Some(known)) = known {
            return Some(known);
        }
        let new = Arc::new(Self {
            system: system.into(),
            business: business.into(),
            caller: caller.into(),
        });
        let _ = LAST.try_with(|last| last.replace(Some(new.clone())));
        Some(new)
    }
}

/// The attribute that says why a span has failed.
pub const ERROR_MESSAGE: &str = "exception.message";
/// The number of spans that nobody wants to know.
pub(crate) const UNHEARD: u64 = u64::MAX;
/// A span may say so many things.
const ATTRIBUTES_MAX: usize = 128;

impl SpanContext {
    pub(crate) fn of(place: SpanIdentity) -> Self {
        Self {
            place,
            ..Self::default()
        }
    }

    /// The first call of a new trace.
    pub fn root(now_ns: u64) -> Self {
        let mut context = Self::default();
        context.place.begin_trace(now_ns);
        context
    }

    /// The next call that is made while this one is handled.
    pub fn child(&self) -> Self {
        let mut child = Self::default();
        child.place.go_below(self);
        child
    }

    /// The first call of the trace that belongs to something with a name, such as a saga: all who know the name are in it.
    pub fn named(kind: &str, name: &str) -> Self {
        Self::of(SpanIdentity {
            trace: to_hex(&trace_bytes(&format!("{kind} {name}")))
                .as_str()
                .into(),
            span: Id::ROOT,
            is_sampled: true,
            ..SpanIdentity::default()
        })
    }

    /// The same, of which others have made so many calls already.
    #[must_use]
    pub fn after_children(mut self, made: u32) -> Self {
        self.children = AtomicU32::new(made);
        self
    }

    /// Makes it the place of a span of [`Tracer::global`], which everybody may have. It costs no allocation where a span has ended before.
    pub fn shared(self) -> Arc<Self> {
        Self::begin(|place| *place = self.place, self.children)
    }

    /// The same for a place that is made where it stays.
    #[inline]
    pub(crate) fn begin(make: impl FnOnce(&mut SpanIdentity), children: AtomicU32) -> Arc<Self> {
        let number = if Tracer::global().is_on() {
            ring::next_number()
        } else {
            UNHEARD
        };
        let spare = SPARE.try_with(|spare| spare.borrow_mut().pop());
        // One that has attributes of its own is never spare.
        if let Ok(Some(mut spare)) = spare
            && let Some(unused) = Arc::get_mut(&mut spare)
        {
            make(&mut unused.place);
            (unused.number, unused.children) = (number, children);
            return spare;
        }
        let mut new = Self {
            number,
            children,
            ..Self::default()
        };
        make(&mut new.place);
        Arc::new(new)
    }

    /// Keeps the memory of a span that has ended for the next one, unless somebody still has it.
    pub fn recycle(context: Arc<Self>) {
        let is_plain = !context.has_attributes() && context.details.get().is_none();
        if is_plain && Arc::strong_count(&context) == 1 {
            let _ = SPARE.try_with(|spare| {
                let mut spare = spare.borrow_mut();
                if spare.len() < SPARE_MAX {
                    spare.push(context);
                }
            });
        }
    }

    /// Whether the program began with this span, or was asked for it.
    pub(crate) fn is_entry(&self) -> bool {
        self.place.is_request || !self.span().contains('.')
    }

    /// Whether its span handles an HTTP request.
    pub(crate) fn is_request(&self) -> bool {
        self.place.is_request
    }

    pub(crate) fn of_request(mut self) -> Self {
        self.place.is_request = true;
        self
    }

    /// Says something of the span, by which it is found.
    pub fn set(&self, key: impl Into<Cow<'static, str>>, value: impl Into<AttributeValue>) {
        self.say((key.into(), value.into()));
    }

    #[inline]
    pub(crate) fn say(&self, attribute: Attribute) {
        match self.number {
            0 => self.keep(attribute),
            UNHEARD => {}
            _ => ring::say(self, attribute),
        }
    }

    /// Adds an attribute, or replaces that of the same name.
    pub(crate) fn keep(&self, (key, value): Attribute) {
        self.has_attributes.store(true, Relaxed);
        let mut attributes = self.attributes();
        if let Some((_, old)) = attributes.iter_mut().find(|(known, _)| *known == key) {
            *old = value;
        } else if attributes.len() < ATTRIBUTES_MAX {
            attributes.push((key, value));
        }
    }

    pub(crate) fn details(&self) -> Option<&CallDetails> {
        self.details.get().map(|details| &**details)
    }

    /// They are known once it has ended.
    pub(crate) fn set_details(&self, details: Option<Box<CallDetails>>) {
        if let Some(details) = details {
            let _ = self.details.set(details);
        }
    }

    pub(crate) fn has_attributes(&self) -> bool {
        self.has_attributes.load(Relaxed)
    }

    pub(crate) fn attributes(&self) -> std::sync::MutexGuard<'_, Vec<Attribute>> {
        self.attributes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// The trace's id, as it came.
    pub fn trace(&self) -> &str {
        self.place.trace.text()
    }

    /// The span's, such as `0.1`.
    pub fn span(&self) -> &str {
        &self.place.span
    }

    fn baggage_of(&self, part: impl FnOnce(&Baggage) -> &str) -> &str {
        self.place.baggage.as_deref().map_or("", part)
    }

    pub(crate) fn system(&self) -> &str {
        self.baggage_of(|baggage| &baggage.system)
    }

    pub(crate) fn business(&self) -> &str {
        self.baggage_of(|baggage| &baggage.business)
    }

    /// The application that called, if it said so.
    pub fn caller(&self) -> &str {
        if self.place.has_caller {
            self.baggage_of(|baggage| &baggage.caller)
        } else {
            ""
        }
    }

    /// Whether it belongs to a load test.
    pub fn is_load_test(&self) -> bool {
        // SOFATracer looks into the application's baggage. Source: sofastack/sofa-tracer:tracer-core/.../util/TracerUtils.java, `isLoadTest`
        let mut all = self.business().split('&').chain(self.system().split('&'));
        all.any(|one| one == "mark=T")
    }

    /// Baggage as SOFATracer logs it.
    pub fn baggage(&self) -> String {
        [self.system(), self.business()].concat()
    }

    /// The trace's id for OpenTelemetry.
    pub fn trace_bytes(&self) -> [u8; 16] {
        trace_bytes(self.trace())
    }

    /// The span's.
    pub fn span_bytes(&self) -> [u8; 8] {
        span_bytes(self.span())
    }

    /// That of the span above it.
    pub fn parent_bytes(&self) -> Option<[u8; 8]> {
        let (parent, _) = self.span().rsplit_once('.')?;
        Some(span_bytes(parent))
    }
}

/// Spans under way at a time whose memory a thread keeps.
const SPARE_MAX: usize = 256;

thread_local! {
    static SPARE: RefCell<Vec<Arc<SpanContext>>> = const { RefCell::new(Vec::new()) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_loses_a_span_that_has_ended() {
        // Only spans that somebody wants to know have numbers.
        let _alone = crate::ring::tests::alone();
        let first = SpanContext::root(1).shared();
        let (held, number) = (first.clone(), first.number);
        SpanContext::recycle(first);
        let second = SpanContext::root(1).child().shared();
        assert_eq!((held.span(), second.span()), ("0", "0.1"));
        assert_ne!(second.number, number);
        let place = Arc::as_ptr(&second);
        SpanContext::recycle(second);
        let third = SpanContext::root(1).shared();
        assert_eq!((Arc::as_ptr(&third), third.span()), (place, "0"));
    }

    #[test]
    fn a_callers_name_is_that_of_its_own_call() {
        let of = |caller| Baggage::shared("", "customer=1&", caller);
        let came = SpanContext::of(SpanIdentity {
            has_caller: true,
            baggage: of("shop"),
            ..SpanIdentity::default()
        });
        let below = came.child();
        assert_eq!((came.caller(), below.caller()), ("shop", ""));
        assert_eq!(below.baggage(), "customer=1&");
        let (again, other) = (of("shop"), of("bank"));
        let is_same = |one: &Option<Arc<_>>, other: &Option<Arc<_>>| {
            one.as_ref().map(Arc::as_ptr) == other.as_ref().map(Arc::as_ptr)
        };
        assert!(is_same(&again, &came.place.baggage) && !is_same(&again, &other));
        assert!(Baggage::shared("", "", "").is_none());
    }
}
