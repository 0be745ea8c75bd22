//! Hessian serialization in two dialects: the draft used by SOFA Hessian 3.x, and the final Hessian
//! 2.0.
//!
//! Start with `#[derive(Hessian)]`, which implements [`Encode`] and [`Decode`] for a Rust type.
//! [`Encoder`] and [`Decoder`] write and read individual values. [`Value`] represents any Hessian
//! value. The crate is independent of any RPC protocol, and never instantiates a class by name.
//!
//! ```
//! use diwan_wire_hessian::{Decode, Decoder, Dialect, Encode, Encoder, Hessian};
//!
//! #[derive(Debug, PartialEq, Hessian)]
//! #[hessian(class = "com.x.Point")]
//! struct Point {
//!     x: i32,
//!     label: Option<String>,
//! }
//!
//! let point = Point { x: 1, label: None };
//! let mut bytes = Vec::new();
//! point.encode(&mut Encoder::new(Dialect::Draft, &mut bytes));
//! assert_eq!(bytes, b"O\x9bcom.x.Point\x92\x01x\x05labelo\x90\x91N");
//!
//! let mut decoder = Decoder::new(&bytes);
//! assert_eq!(Point::decode(&mut decoder), Ok(point));
//! assert_eq!(decoder.dialect(), Some(Dialect::Draft));
//! ```

#![warn(missing_docs)]

mod class;
mod convert;
mod decode;
mod dialect;
mod encode;
mod error;
mod java_type;
mod limits;
mod types;
mod value;
mod words;

#[doc(hidden)]
pub mod derive_support;
#[doc(hidden)]
pub mod testing;
#[doc(hidden)]
pub mod time_text;

pub use class::{Class, Typed};
pub use convert::ConvertError;
pub use decode::{
    Decode, Decoder, DenyList, ListHead, MapHead, ObjectHead, TextConverter, ValueAdapter,
};
pub use dialect::Dialect;
pub use diwan_wire_hessian_derive::Hessian;
pub use encode::{ENUM_MARKER, Encode, Encoder};
pub use error::{Error, Result};
pub use java_type::{JavaType, array_class, array_of, element_of};
pub use limits::Limits;
pub use types::{
    BigDecimal, BigInteger, Bytes, Date, Duration, Instant, JavaArray, JavaClass, JavaMap,
    LocalDate, LocalDateTime, LocalTime, Locale, MonthDay, OffsetDateTime, OffsetTime, OrderedMap,
    OrderedSet, Period, Shared, SharedRef, SqlDate, SqlTime, SqlTimestamp, StackFrame, Throwable,
    Year, YearMonth, ZoneId, ZoneOffset, ZonedDateTime,
};
pub use value::{Builder, Kind, NodeId, Value, ValueRef};
