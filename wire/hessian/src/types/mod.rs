//! Mappings of Rust types to Java types, and Java types that have no Rust counterpart.

mod array;
mod big_integer;
mod collections;
mod decimal;
mod ordered;
mod pointer;
mod scalar;
mod shared;
mod sql;
mod text;
mod throwable;
mod time;

pub use array::JavaArray;
pub use big_integer::BigInteger;
pub use collections::JavaMap;
pub use decimal::{BigDecimal, JavaClass, Locale};
pub use ordered::{OrderedMap, OrderedSet};
pub use shared::{Shared, SharedRef};
pub use sql::{SqlDate, SqlTime, SqlTimestamp};
pub use text::Bytes;
pub use throwable::{StackFrame, Throwable};
#[doc(hidden)]
pub use throwable::{read_cause, write_head, write_tail};
pub(crate) use time::handle_class_in_dialect;
pub use time::*;
