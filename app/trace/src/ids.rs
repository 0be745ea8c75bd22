//! Trace and span IDs in SOFATracer's format, and their conversion to OpenTelemetry IDs. Source:
//! sofastack/sofa-tracer:tracer-core/.../generator/TraceIdGenerator.java,
//! sofa-tracer-zipkin-plugin/.../ZipkinV2SpanAdapter.java

use std::cell::{Cell, RefCell};
use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::ops::Deref;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use diwan_wire_hash::fnv1a;

/// Maximum length of an ID that is stored inline. SOFATracer's IDs have up to 33 bytes.
const SHORT_BYTES: usize = 39;

/// An ID string that is stored inline if it is short. Cloning never allocates.
pub(crate) struct Id {
    /// Inline storage. The last byte holds the length, so that one copy covers both.
    short: [u8; SHORT_BYTES + 1],
    /// Heap storage, used instead of `short` for a long ID.
    long: Option<Arc<str>>,
}

impl Clone for Id {
    fn clone(&self) -> Self {
        Self {
            short: self.short,
            long: self.long.clone(),
        }
    }

    /// Clones in place, with a fast path for the common inline case.
    #[inline]
    fn clone_from(&mut self, source: &Self) {
        self.short = source.short;
        if self.long.is_some() || source.long.is_some() {
            self.long.clone_from(&source.long);
        }
    }
}

impl Id {
    /// Span ID of a trace's root span.
    pub(crate) const ROOT: Self = {
        let mut short = [0; SHORT_BYTES + 1];
        (short[0], short[SHORT_BYTES]) = (b'0', 1);
        Self { short, long: None }
    };

    fn length(&self) -> usize {
        self.short[SHORT_BYTES].into()
    }

    /// Returns the bytes without UTF-8 validation.
    #[inline]
    pub(crate) fn as_bytes(&self) -> &[u8] {
        match &self.long {
            None => self.short.get(..self.length()).unwrap_or_default(),
            Some(text) => text.as_bytes(),
        }
    }

    /// Sets this ID to that of child number `number` of `parent`.
    #[inline]
    pub(crate) fn set_child(&mut self, parent: &Self, number: u32) {
        // A dot and up to ten digits.
        let mut digits = [b'.'; 11];
        let mut start = 11;
        let mut rest = number;
        loop {
            start -= 1;
            digits[start] = b'0' + (rest % 10) as u8;
            rest /= 10;
            if rest == 0 {
                break;
            }
        }

        self.clone_from(parent);
        self.append(&digits[start - 1..]);
    }

    /// Appends ASCII text.
    fn append(&mut self, text: &[u8]) {
        let start = self.length();
        let end = self.length() + text.len();
        match &self.long {
            None if end <= SHORT_BYTES => {
                self.short[start..end].copy_from_slice(text);
                self.short[SHORT_BYTES] = end as u8;
            }
            _ => self.long = Some([&**self, &String::from_utf8_lossy(text)].concat().into()),
        }
    }
}

impl Default for Id {
    fn default() -> Self {
        Self {
            short: [0; SHORT_BYTES + 1],
            long: None,
        }
    }
}

impl Deref for Id {
    type Target = str;

    fn deref(&self) -> &str {
        match &self.long {
            None => std::str::from_utf8(self.as_bytes()).unwrap_or_default(),
            Some(text) => text,
        }
    }
}

impl From<&str> for Id {
    fn from(text: &str) -> Self {
        let mut id = Self::default();
        match text.len() {
            length @ ..=SHORT_BYTES => {
                id.short[..length].copy_from_slice(text.as_bytes());
                id.short[SHORT_BYTES] = length as u8;
            }
            _ => id.long = Some(text.into()),
        }
        id
    }
}

impl fmt::Write for Id {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.append(text.as_bytes());
        Ok(())
    }
}

impl fmt::Debug for Id {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, out)
    }
}

/// Number of sequence numbers that a thread reserves at once within a millisecond, to reduce
/// contention.
const NUMBERS: u32 = 8;
/// Number of distinct sequence numbers, 1000 to 9000.
const SEQUENCE_COUNT: u32 = 8_001;

/// Compact form of a locally generated trace ID: the millisecond and a 16-bit sequence number
/// between 1000 and 9000. The other parts are constant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LocalTraceId(pub(crate) u64);

/// A thread's reserved sequence numbers for the current millisecond.
#[derive(Clone, Copy, Default)]
struct ReservedNumbers {
    ms: u64,
    next: u32,
    left: u32,
}

impl ReservedNumbers {
    fn next(&mut self, now_ns: u64, numbers: &AtomicU32) -> LocalTraceId {
        let ms = now_ns / 1_000_000;
        if ms != self.ms || self.left == 0 {
            let next = numbers.fetch_add(NUMBERS, Relaxed);
            (self.ms, self.next, self.left) = (ms, next, NUMBERS);
        }
        let number = 1_000 + self.next % SEQUENCE_COUNT;
        self.next = self.next.wrapping_add(1);
        self.left -= 1;
        LocalTraceId(ms << 16 | u64::from(number))
    }
}

impl LocalTraceId {
    /// Generates a new trace ID.
    #[inline]
    pub(crate) fn new(now_ns: u64) -> Self {
        static NUMBER: AtomicU32 = AtomicU32::new(0);
        thread_local! {
            static NUMBERS: Cell<ReservedNumbers> = const { Cell::new(ReservedNumbers { ms: 0, next: 0, left: 0 }) };
        }
        let mut numbers = NUMBERS.get();
        let new = numbers.next(now_ns, &NUMBER);
        NUMBERS.set(numbers);
        new
    }

    /// Formats the ID as SOFATracer does: host address, millisecond, sequence number, process ID.
    pub(crate) fn to_id(self) -> Id {
        thread_local! {
            /// The last millisecond, its ID template, and the offset of the four sequence digits in
            /// the template.
            static LAST: RefCell<(u64, Id, usize)> = RefCell::default();
        }

        let ms = self.0 >> 16;
        let mut number = self.0 as u16;
        let template_for = |last: &mut (u64, Id, usize)| {
            if last.0 != ms {
                let mut id = Id::default();
                let address = u32::from(local_address());
                let _ = write!(id, "{address:08x}{ms}");
                let digits = id.length();
                let _ = write!(id, "0000{}", std::process::id());
                *last = (ms, id, digits);
            }
            (last.1.clone(), last.2)
        };

        let cached = LAST.try_with(|last| template_for(&mut last.borrow_mut()));
        // The thread-local is unavailable while the thread is exiting.
        let (mut id, digits) = cached.unwrap_or_else(|_| template_for(&mut Default::default()));

        for digit in id.short[digits..digits + 4].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        id
    }
}

/// Returns the local address of the default route. No packet is sent.
fn local_address() -> Ipv4Addr {
    static OWN: OnceLock<Ipv4Addr> = OnceLock::new();
    *OWN.get_or_init(|| {
        let local_addr = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).and_then(|socket| {
            // This address is reserved for documentation. Connecting a UDP socket only performs a
            // route lookup.
            socket.connect((Ipv4Addr::new(192, 0, 2, 1), 9))?;
            socket.local_addr()
        });

        match local_addr.map(|addr| addr.ip()) {
            Ok(IpAddr::V4(ip)) => ip,
            _ => Ipv4Addr::LOCALHOST,
        }
    })
}

/// Converts a trace ID to OpenTelemetry's 16 bytes. A hex ID is zero-padded and any other ID is
/// hashed.
pub(crate) fn trace_bytes(id: &str) -> [u8; 16] {
    // Trace IDs of load tests end in `T`.
    let digits = id.strip_suffix('T').unwrap_or(id);
    diwan_wire_otlp::from_hex(digits).unwrap_or_else(|| {
        let halves = [fnv1a(id.bytes()), fnv1a(format!("{id} ").bytes())];
        (u128::from(halves[0]) << 64 | u128::from(halves[1])).to_be_bytes()
    })
}

/// Converts a span ID to OpenTelemetry's 8 bytes. A 16-digit hex ID is kept. Any other ID, such as
/// `0.1`, is hashed with FNV-1a, as in SOFATracer's Zipkin plugin.
pub(crate) fn span_bytes(id: &str) -> [u8; 8] {
    let foreign = (id.len() == 16)
        .then(|| diwan_wire_otlp::from_hex(id))
        .flatten();
    foreign.unwrap_or_else(|| fnv1a(id.bytes()).to_be_bytes())
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn ids_match_sofatracer() {
        let id = LocalTraceId::new(1_797_746_098_197_000_000).to_id();
        assert_eq!(&id[8..21], "1797746098197");
        assert!(id.len() <= 32 && diwan_wire_otlp::from_hex::<16>(&id).is_some());
        // As Java's plugin computes them.
        assert_eq!(span_bytes("0"), 0xaf63_ad4c_8601_9caf_u64.to_be_bytes());
        assert_eq!(
            span_bytes("00f067aa0ba902b7"),
            0x00f0_67aa_0ba9_02b7_u64.to_be_bytes()
        );
        assert_eq!(trace_bytes("c0T"), trace_bytes("c0"));
        assert_ne!(trace_bytes("no digits"), trace_bytes("other"));
    }

    #[test]
    fn ids_are_unique_across_threads_within_a_millisecond() {
        let number = AtomicU32::new(0);
        let make = || {
            let mut numbers = ReservedNumbers::default();
            let ids = (0..500).map(|_| numbers.next(7_000_000, &number).to_id().to_string());
            ids.collect::<Vec<_>>()
        };
        let ids: HashSet<String> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(make)).collect();
            let generated = threads
                .into_iter()
                .flat_map(|handle| handle.join().unwrap());
            generated.collect()
        });

        assert_eq!(ids.len(), 4_000);
        assert!(ids.iter().all(|id| ("1000"..="9000").contains(&&id[9..13])));
    }

    #[test]
    fn ids_may_be_of_any_length() {
        let mut id = Id::from("0");
        let mut text = "0".to_owned();
        for number in [1, 10, 4_294_967_295, 7].into_iter().cycle().take(50) {
            let parent = id.clone();
            id.set_child(&parent, number);
            text = format!("{text}.{number}");
            assert_eq!(*id, *text);
            assert_eq!(*Id::from(&*text), *text);
        }

        let foreign = "é".repeat(19);
        id.set_child(&Id::from(&*foreign), 3);
        assert_eq!(*id, format!("{foreign}.3"));
    }
}
