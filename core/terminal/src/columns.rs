//! Tables of typed responses.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

/// A value that can be shown in a table.
pub trait TableCell {
    /// Formats the value. A missing value is `-`.
    fn cell(&self) -> String;
}

macro_rules! displayed {
    ($($type:ty),*) => {$(
        impl TableCell for $type {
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

impl TableCell for bool {
    fn cell(&self) -> String {
        if *self { "yes" } else { "no" }.to_owned()
    }
}

impl TableCell for f64 {
    fn cell(&self) -> String {
        format!("{self:?}")
    }
}

impl TableCell for Value {
    fn cell(&self) -> String {
        match self {
            Self::String(text) => text.clone(),
            Self::Null => "-".to_owned(),
            Self::Bool(flag) => flag.cell(),
            other => other.to_string(),
        }
    }
}

impl<T: TableCell + ?Sized> TableCell for &T {
    fn cell(&self) -> String {
        (**self).cell()
    }
}

impl<T: TableCell> TableCell for Option<T> {
    fn cell(&self) -> String {
        self.as_ref()
            .map_or_else(|| "-".to_owned(), TableCell::cell)
    }
}

/// Formats a table: `columns!(for row in rows; "NAME" => row.name, "AGE" => row.age_ms)`.
#[macro_export]
macro_rules! columns {
    (for $row:pat in $rows:expr; $($heading:literal => $cell:expr),+ $(,)?) => {{
        let mut rows = Vec::new();
        for $row in $rows {
            rows.push(vec![$($crate::TableCell::cell(&$cell)),+]);
        }
        $crate::format_table(&[$($heading),+], &rows)
    }};
}
