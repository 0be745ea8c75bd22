//! Hessian serialization in two dialects: the draft used by SOFA Hessian 3.x, and the final Hessian
//! 2.0.
//!
//! [`#[derive(Hessian)]`](macro@crate::Hessian) implements [`Encode`] and [`Decode`] for a Rust
//! type, and [`Value`] represents any value. No class is ever instantiated by name.
//!
//! ```
//! use diwan::hessian::{Decode, Decoder, Dialect, Encode, Encoder};
//!
//! #[derive(Debug, PartialEq, diwan::Hessian)]
//! #[hessian(class = "com.x.Point")]
//! struct Point {
//!     x: i32,
//!     label: Option<String>,
//! }
//!
//! let point = Point { x: 1, label: None };
//! let mut bytes = Vec::new();
//! point.encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
//! assert_eq!(Point::decode(&mut Decoder::new(&bytes)), Ok(point));
//! ```

pub use diwan_wire_hessian::{
    BigDecimal, BigInteger, Builder, Bytes, Class, ConvertError, Date, Decode, Decoder, DenyList,
    Dialect, Duration, Encode, Encoder, Error, Hessian, Instant, JavaArray, JavaClass, JavaMap,
    JavaType, Kind, Limits, ListHead, LocalDate, LocalDateTime, LocalTime, Locale, MapHead,
    MonthDay, NodeId, ObjectHead, OffsetDateTime, OffsetTime, OrderedMap, OrderedSet, Period,
    Result, Shared, SharedRef, SqlDate, SqlTime, SqlTimestamp, StackFrame, TextConverter,
    Throwable, Typed, Value, ValueAdapter, ValueRef, Year, YearMonth, ZoneId, ZoneOffset,
    ZonedDateTime, typed,
};

#[doc(hidden)]
pub use diwan_wire_hessian::{ENUM_MARKER, array_class, array_of, element_of};

#[doc(hidden)]
pub mod derive_support {
    pub use diwan_wire_hessian::derive_support::{
        Absent, AbsentDefault, AbsentNone, Accepts, Class, Fields, Found, ReadFields, Typed,
        accepts_constant, applies_defaults, class_or_declared, concat_names, definition,
        definition_len, find, last_field_wins, missing, next_number, null, other_class, read_cause,
        read_constant, read_entries, read_fields, write_constant, write_head, write_tail,
    };
}

#[doc(hidden)]
pub mod testing {
    pub use diwan_wire_hessian::testing::{
        Random, fuzz_draft, fuzz_final, generate, generate_readable, mutate,
    };
}

#[doc(hidden)]
pub mod time_text {
    pub use diwan_wire_hessian::time_text::{
        class_of, from_handle, has_offset, instant_ms, is_known, to_handle,
    };
}
