//! Packs spans into 64-bit words for the per-thread rings.
//!
//! Once the exporter thread has read a 64-byte cache line, writing to it again costs 16 ns. The
//! encoding is therefore compact, and static strings are interned.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};

use diwan_core_call::{Outcome, Record};

use crate::attributes::Attribute;
use crate::context::{SpanContext, SpanIdentity};
use crate::ids::{Id, LocalTraceId};
use crate::names::{NameCache, NameTable};
use crate::ring::{SpanEnd, wake_exporter};
use crate::ring_buffer::WordWriter;
use crate::{AttributeValue, Kind, ResultCode};

/// Maximum string size in a packed entry, in bytes. Larger entries bypass the ring.
const TEXT_MAX: usize = 4_096;
/// Maximum number of words in a packed span, excluding its strings.
const SPAN_WORDS: usize = 10;
const ATTRIBUTE_WORDS: usize = 5;

const KINDS: [Kind; 3] = [Kind::Client, Kind::Server, Kind::Internal];
const OUTCOMES: [Outcome; 3] = [Outcome::Done, Outcome::Failed, Outcome::Refused];
const RESULTS: [ResultCode; 5] = [
    ResultCode::Success,
    ResultCode::Exception,
    ResultCode::RpcError,
    ResultCode::Timeout,
    ResultCode::NoProvider,
];

/// Layout of a span's first word, in bits: kind (2), outcome (2), result (3), identity flags (4),
/// has-parts flag (1), and word count of the remote address (2). The name's number and the ID
/// lengths follow from bit 16.
const IS_SAMPLED: u64 = 1 << 7;
const IS_FROM_HTTP_REQUEST: u64 = 1 << 8;
const IS_REQUEST: u64 = 1 << 9;
const HAS_CALLER: u64 = 1 << 10;
const HAS_PARTS: u64 = 1 << 11;
const REMOTE_SHIFT: u32 = 12;

/// Layout of an attribute's first word, in bits: value type (3), inline-name flag (1), name number
/// or length (28), and value or value length (32).
const BOOL: u64 = 0;
const SMALL: u64 = 1;
const INT: u64 = 2;
const DOUBLE: u64 = 3;
const TEXT: u64 = 4;
const CONSTANT: u64 = 5;
/// Marks an entry that names the span which owns the following attributes.
const OWNER: u64 = 6;
const IS_NAMED: u64 = 8;

/// The fields of an ended span that are stored in the word ring.
pub(crate) struct PackedSpan {
    pub(crate) identity: SpanIdentity,
    /// Key of the span's attributes.
    pub(crate) number: u64,
    pub(crate) kind: Kind,
    pub(crate) record: Record,
    pub(crate) result: ResultCode,
    pub(crate) remote: Option<SocketAddr>,
    /// Interned number of the span's name, if the name is static.
    pub(crate) name: u16,
    /// Whether more data is stored in the separate parts ring.
    pub(crate) has_parts: bool,
}

/// An entry in the attribute ring: an attribute, or the span that owns the following attributes.
pub(crate) enum AttributeEntry {
    Owner(u64),
    Attribute(Attribute),
}

/// Returns the bytes of the trace ID and the span ID. The trace ID is empty if it has a compact
/// form.
#[inline]
fn id_bytes(identity: &SpanIdentity) -> [&[u8]; 2] {
    let trace = match identity.trace.local {
        None => identity.trace.text().as_bytes(),
        Some(_) => &[],
    };
    [trace, identity.span.as_bytes()]
}

/// Returns an upper bound on the span's size in words, or `None` if its IDs are too long.
#[inline]
pub(crate) fn span_words(context: &SpanContext) -> Option<usize> {
    let [trace, span] = id_bytes(&context.identity);
    let bytes = trace.len() + span.len();
    (bytes <= TEXT_MAX).then_some(SPAN_WORDS + bytes / 8)
}

/// Writes an ended span. The caller must have checked the free space.
#[inline]
pub(crate) fn put_span(
    words: &mut WordWriter,
    context: &SpanContext,
    end: &SpanEnd,
    name: u16,
    has_parts: bool,
) {
    let identity = &context.identity;
    let [trace, span] = id_bytes(identity);
    let remote_words = match end.remote {
        None => 0,
        Some(SocketAddr::V4(_)) => 1,
        Some(SocketAddr::V6(_)) => 3,
    };

    // The layout of the first word is described at `IS_SAMPLED`.
    let flag = |is_set, flag| if is_set { flag } else { 0 };
    let first = end.kind as u64
        | (end.record.outcome as u64) << 2
        | (end.result as u64) << 4
        | flag(identity.is_sampled, IS_SAMPLED)
        | flag(identity.is_from_http_request, IS_FROM_HTTP_REQUEST)
        | flag(identity.is_request, IS_REQUEST)
        | flag(identity.has_caller, HAS_CALLER)
        | flag(has_parts, HAS_PARTS)
        | remote_words << REMOTE_SHIFT
        | u64::from(name) << 16
        | (trace.len() as u64) << 32
        | (span.len() as u64) << 48;

    let Record {
        began_ns, ended_ns, ..
    } = end.record;
    words.put(first);
    words.put(context.number);
    words.put(began_ns);
    words.put(ended_ns);

    // A trace ID that this process generated fits in one word.
    match identity.trace.local {
        None => words.put_text(trace),
        Some(local_id) => words.put(local_id.0),
    }
    words.put_text(span);

    // The port is in the low 16 bits, below the IPv4 address or the IPv6 scope ID.
    match end.remote {
        None => {}
        Some(SocketAddr::V4(addr)) => {
            words.put(u64::from(addr.ip().to_bits()) << 16 | u64::from(addr.port()));
        }
        Some(SocketAddr::V6(addr)) => {
            let ip = addr.ip().to_bits();
            let rest = u64::from(addr.scope_id()) << 16 | u64::from(addr.port());
            words.put((ip >> 64) as u64);
            words.put(ip as u64);
            words.put(rest);
        }
    }

    words.commit();
}

/// Packs a value that fits in a single word, leaving the name bits empty.
#[inline]
pub(crate) fn pack_small_value(value: &AttributeValue) -> Option<u64> {
    let (kind, small) = match value {
        AttributeValue::Bool(value) => (BOOL, u32::from(*value)),
        AttributeValue::Int(value) => (SMALL, i32::try_from(*value).ok()?.cast_unsigned()),
        _ => return None,
    };
    Some(kind | u64::from(small) << 32)
}

/// Writes a single-word attribute. Returns false if it could not be written.
#[inline]
pub(crate) fn put_small(
    words: &mut WordWriter,
    numbers: &mut NameCache,
    new_owner: Option<u64>,
    (key, value): (&'static str, u64),
) -> bool {
    let Some(name) = numbers
        .number_of(key)
        .filter(|_| words.has_room(2, wake_exporter))
    else {
        return false;
    };

    if let Some(owner) = new_owner {
        words.put(owner << 3 | OWNER);
    }
    words.put(value | u64::from(name) << 4);
    words.commit();
    true
}

/// Writes an attribute, preceded by its owning span if that has changed. Returns false if it is too
/// long or the ring is full.
#[inline]
pub(crate) fn put_attribute(
    words: &mut WordWriter,
    numbers: &mut NameCache,
    new_owner: Option<u64>,
    (key, value): &Attribute,
) -> bool {
    let text = match value {
        AttributeValue::Text(text) => &**text,
        _ => "",
    };
    let bytes = key.len() + text.len();
    if bytes > TEXT_MAX || !words.has_room(ATTRIBUTE_WORDS + bytes / 8, wake_exporter) {
        return false;
    }

    if let Some(owner) = new_owner {
        // The low 3 bits of a word identify its kind.
        words.put(owner << 3 | OWNER);
    }

    // A static string is replaced by its number, if it has one.
    let mut number_of = |text: &Cow<'static, str>| match text {
        Cow::Borrowed(text) => numbers.number_of(text),
        Cow::Owned(_) => None,
    };
    let name = number_of(key);
    // A value of up to 32 bits is stored in the first word, whose layout is described at `BOOL`.
    let (kind, inline_value, extra_word) = match value {
        AttributeValue::Bool(value) => (BOOL, u32::from(*value), None),
        AttributeValue::Int(value) => match i32::try_from(*value) {
            Ok(value) => (SMALL, value.cast_unsigned(), None),
            Err(_) => (INT, 0, Some(value.cast_unsigned())),
        },
        AttributeValue::Double(value) => (DOUBLE, 0, Some(value.to_bits())),
        AttributeValue::Text(text) => match number_of(text) {
            Some(number) => (CONSTANT, number.into(), None),
            None => (TEXT, text.len() as u32, None),
        },
    };

    let first = kind | u64::from(inline_value) << 32;
    match name {
        Some(name) => words.put(first | u64::from(name) << 4),
        None => {
            words.put(first | IS_NAMED | (key.len() as u64) << 4);
            words.put_text(key.as_bytes());
        }
    }
    if let Some(extra_word) = extra_word {
        words.put(extra_word);
    }
    if kind == TEXT {
        words.put_text(text.as_bytes());
    }

    words.commit();
    true
}

/// Decoder for packed words.
pub(crate) struct PackedReader<'w>(&'w [u64]);

impl<'w> PackedReader<'w> {
    pub(crate) fn new(words: &'w [u64]) -> Self {
        Self(words)
    }

    fn next(&mut self) -> Option<u64> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn next_word(&mut self) -> u64 {
        self.next().unwrap_or_default()
    }

    fn read_text(&mut self, bytes: usize) -> String {
        let words = bytes.div_ceil(8).min(self.0.len());
        let (text, rest) = self.0.split_at(words);
        self.0 = rest;
        let mut text: Vec<u8> = text.iter().flat_map(|word| word.to_le_bytes()).collect();
        text.truncate(bytes);
        String::from_utf8(text).unwrap_or_default()
    }

    /// Decodes the next span.
    pub(crate) fn read_span(&mut self) -> Option<PackedSpan> {
        // This reverses `put_span`. The layout of the first word is described at `IS_SAMPLED`.
        let first = self.next()?;
        let has_flag = |flag| first & flag != 0;

        let number = self.next_word();
        let began_ns = self.next_word();
        let ended_ns = self.next_word();
        // A length of 0 marks a trace ID that this process generated.
        let trace = match (first >> 32 & 0xffff) as usize {
            0 => LocalTraceId(self.next_word()).into(),
            bytes => self.read_text(bytes).as_str().into(),
        };
        let span = Id::from(&*self.read_text((first >> 48) as usize));

        // An IPv4 address takes one word, and an IPv6 address three.
        let remote = match first >> REMOTE_SHIFT & 3 {
            0 => None,
            1 => {
                let word = self.next_word();
                let ip = Ipv4Addr::from_bits((word >> 16) as u32);
                Some(SocketAddr::new(IpAddr::V4(ip), word as u16))
            }
            _ => {
                let ip = u128::from(self.next_word()) << 64 | u128::from(self.next_word());
                let rest = self.next_word();
                let addr = SocketAddrV6::new(ip.into(), rest as u16, 0, (rest >> 16) as u32);
                Some(addr.into())
            }
        };

        Some(PackedSpan {
            identity: SpanIdentity {
                trace,
                span,
                is_sampled: has_flag(IS_SAMPLED),
                is_from_http_request: has_flag(IS_FROM_HTTP_REQUEST),
                is_request: has_flag(IS_REQUEST),
                has_caller: has_flag(HAS_CALLER),
                baggage: None,
            },
            number,
            kind: KINDS[(first & 3) as usize % KINDS.len()],
            record: Record {
                began_ns,
                ended_ns,
                outcome: OUTCOMES[(first >> 2 & 3) as usize % OUTCOMES.len()],
            },
            result: RESULTS[(first >> 4 & 7) as usize % RESULTS.len()],
            remote,
            name: (first >> 16) as u16,
            has_parts: has_flag(HAS_PARTS),
        })
    }

    /// Decodes the next entry of the attribute ring.
    pub(crate) fn read_attribute_entry(&mut self, names: &mut NameTable) -> Option<AttributeEntry> {
        let first = self.next()?;
        if first & 7 == OWNER {
            return Some(AttributeEntry::Owner(first >> 3));
        }

        let name = first as u32 >> 4;
        let small = (first >> 32) as u32;
        let key = match first & IS_NAMED {
            0 => names.static_name(name as u16).into(),
            _ => self.read_text(name as usize).into(),
        };

        let value = match first & 7 {
            BOOL => AttributeValue::Bool(small != 0),
            SMALL => AttributeValue::Int(small.cast_signed().into()),
            INT => AttributeValue::Int(self.next_word().cast_signed()),
            DOUBLE => AttributeValue::Double(f64::from_bits(self.next_word())),
            CONSTANT => AttributeValue::Text(names.static_name(small as u16).into()),
            _ => AttributeValue::Text(self.read_text(small as usize).into()),
        };
        Some(AttributeEntry::Attribute((key, value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::SpanName;
    use crate::ring_buffer::word_ring;

    fn span_end(number: u64, kind: Kind, remote: Option<SocketAddr>) -> SpanEnd {
        SpanEnd {
            names: SpanName::Static(""),
            kind,
            record: Record {
                began_ns: number,
                ended_ns: u64::MAX - number,
                outcome: OUTCOMES[number as usize % 3],
            },
            result: RESULTS[number as usize % 5],
            remote,
            details: None,
        }
    }

    #[test]
    fn spans_are_read_as_they_were_written() {
        // Cover local and received IDs, a non-ASCII ID, a very long span ID, and both address
        // families.
        let foreign = "4bf92f3577b34da6a3ce929d0e0e4736";
        let local = SpanContext::root(1_797_746_098_197_000_000);
        let mut request = SpanContext::from_text("tcid=é&spid=0.1&sample=false&").unwrap();
        request.identity.is_from_http_request = true;
        request.identity.has_caller = true;
        let received = SpanContext::from_text(&format!("tcid={foreign}&spid=00f067aa0ba902b7&"));
        let deep = (0..300).fold(SpanContext::root(1), |parent, _| parent.child());
        let addrs = ["10.0.0.7:12200", "[fe80::1%3]:65535"].map(|addr| addr.parse().ok());

        let cases = [
            (local.child(), Kind::Internal, None),
            (local, Kind::Client, addrs[0]),
            (request.child(), Kind::Server, addrs[1]),
            (request, Kind::Client, None),
            (received.unwrap(), Kind::Server, addrs[0]),
            (deep, Kind::Internal, addrs[1]),
        ];

        let (mut writer, mut reader) = word_ring();
        let mut words = Vec::new();
        let ends = (1..)
            .zip(cases)
            .map(|(number, (mut context, kind, remote))| {
                context.number = number;
                let end = span_end(number, kind, remote);
                let words_max = span_words(&context).unwrap();
                assert!(writer.has_room(words_max, || ()));
                put_span(&mut writer, &context, &end, number as u16, number % 2 == 0);
                (context, end)
            });
        let ends: Vec<_> = ends.collect();

        reader.read(&mut words);
        let mut packed = PackedReader::new(&words);
        for (context, end) in ends {
            let span = packed.read_span().unwrap();
            assert_eq!(
                format!("{:?}", span.identity),
                format!("{:?}", context.identity)
            );
            let number = context.number;
            let header_fields = (span.number, u64::from(span.name), span.has_parts);
            assert_eq!(header_fields, (number, number, number % 2 == 0));
            let end_fields = (span.kind, span.record, span.result, span.remote);
            assert_eq!(end_fields, (end.kind, end.record, end.result, end.remote));
        }
        assert!(packed.read_span().is_none());

        // A span whose IDs are too long cannot be packed.
        let long = format!("tcid={}&spid=0&", "a".repeat(TEXT_MAX));
        assert_eq!(span_words(&SpanContext::from_text(&long).unwrap()), None);
    }

    #[test]
    fn attributes_are_read_as_they_were_written() {
        // Strings around the word size of 8 bytes, and integers around the 32-bit limit.
        let texts = [
            "",
            "a",
            "seven b",
            "eight by",
            "nine é by",
            &"long ".repeat(99),
        ];
        let texts = texts.map(|text| (text.to_owned().into(), text.to_owned().into()));

        let mut attributes: Vec<Attribute> = texts.into();
        let numbers = [0, -1, i32::MIN.into(), i32::MAX.into(), i64::MIN, i64::MAX];
        attributes.extend(numbers.map(|number: i64| ("a constant".into(), number.into())));
        attributes.extend([true, false].map(|is_set| ("is so".into(), is_set.into())));
        attributes.extend([
            ("half".into(), 0.5.into()),
            ("another".into(), "constant".into()),
        ]);

        let (mut writer, mut reader) = word_ring();
        let mut words = Vec::new();
        let mut numbers = NameCache::default();
        let mut names = NameTable::default();
        let owner = u64::MAX >> 3;
        for (index, attribute) in attributes.iter().enumerate() {
            let new_owner = (index == 0).then_some(owner);
            assert!(put_attribute(
                &mut writer,
                &mut numbers,
                new_owner,
                attribute
            ));
        }

        // An attribute that is too long is not written.
        let long = ("a".into(), "b".repeat(TEXT_MAX).into());
        assert!(!put_attribute(&mut writer, &mut numbers, None, &long));

        reader.read(&mut words);
        let mut packed = PackedReader::new(&words);
        assert!(
            matches!(packed.read_attribute_entry(&mut names), Some(AttributeEntry::Owner(decoded)) if decoded == owner)
        );
        for attribute in &attributes {
            let Some(AttributeEntry::Attribute(decoded)) = packed.read_attribute_entry(&mut names)
            else {
                panic!("{attribute:?}");
            };
            assert_eq!(&decoded, attribute);
        }
        assert!(packed.read_attribute_entry(&mut names).is_none());
    }
}
