//! Tables of typed responses.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

/// A value that can be shown in a table.
pub(crate) trait Cell {
    fn cell(&self) -> String;
}

macro_rules! displayed {
    ($($type:ty),*) => {$(
        impl Cell for $type {
            fn cell(&self) -> String {
                self.to_string()
            }
        }
    )*};
}

displayed!(
    str,
    String,
    Cow<'_, str>,
    IpAddr,
    SocketAddr,
    u8,
    u16,
    u32,
    u64,
    usize,
    i32,
    i64
);

impl Cell for bool {
    fn cell(&self) -> String {
        if *self { "yes" } else { "no" }.to_owned()
    }
}

impl Cell for f64 {
    fn cell(&self) -> String {
        format!("{self:?}")
    }
}

impl Cell for Value {
    fn cell(&self) -> String {
        super::cell(self)
    }
}

impl<T: Cell + ?Sized> Cell for &T {
    fn cell(&self) -> String {
        (**self).cell()
    }
}

impl<T: Cell> Cell for Option<T> {
    fn cell(&self) -> String {
        self.as_ref().map_or_else(|| "-".to_owned(), Cell::cell)
    }
}

/// Formats a table: `columns!(for row in rows; "NAME" => row.name, "AGE" => row.age_ms)`.
macro_rules! columns {
    (for $row:pat in $rows:expr; $($heading:literal => $cell:expr),+ $(,)?) => {{
        let mut rows = Vec::new();
        for $row in $rows {
            rows.push(vec![$($crate::operator::Cell::cell(&$cell)),+]);
        }
        $crate::table::table(&[$($heading),+], &rows)
    }};
}
pub(crate) use columns;

/// Formats a time in milliseconds since 1970.
pub(crate) fn time(ms: u64) -> String {
    let ms = i64::try_from(ms).ok();
    let time = ms.and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map(|time| time.to_string()).cell()
}

/// Formats a duration as `12.3 s` or `4 min`.
pub(crate) fn duration(ms: u64) -> String {
    if ms < 120_000 {
        format!("{:.1} s", ms as f64 / 1e3)
    } else {
        format!("{:.0} min", ms as f64 / 60e3)
    }
}

/// Formats microseconds as milliseconds with one decimal.
pub(crate) fn millis(us: Option<u64>) -> String {
    us.map(|us| format!("{:.1}", us as f64 / 1e3)).cell()
}

/// Adds a hint to a table that does not show all matches.
pub(crate) fn with_more(table: String, more: bool) -> String {
    if more {
        table + "there are more: --limit or --contains\n"
    } else {
        table
    }
}
