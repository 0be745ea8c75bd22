//! Fast formatting of numbers and addresses. A digest line has 30 of them, and with `std::fmt` they
//! would take half of the line's total time.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};

/// A value that can append itself to a string, with the same output as `Display`.
pub(crate) trait Piece {
    fn put(&self, out: &mut String);
}

/// Concatenates each group of pieces into `buffer` and returns one slice per group.
pub(crate) fn format_groups<'b, const N: usize>(
    buffer: &'b mut String,
    groups: [&[&dyn Piece]; N],
) -> [&'b str; N] {
    buffer.clear();
    let ends = groups.map(|pieces| {
        pieces.iter().for_each(|piece| piece.put(buffer));
        buffer.len()
    });
    let buffer = &**buffer;
    let mut start = 0;
    ends.map(|end| &buffer[std::mem::replace(&mut start, end)..end])
}

macro_rules! numbers {
    ($($type:ty),*) => {
        $(impl Piece for $type {
            fn put(&self, out: &mut String) {
                out.push_str(itoa::Buffer::new().format(*self));
            }
        })*
    };
}

numbers!(u8, u16, u64, usize, i64);

impl Piece for &str {
    fn put(&self, out: &mut String) {
        out.push_str(self);
    }
}

/// `None` writes nothing.
impl<T: Piece> Piece for Option<T> {
    fn put(&self, out: &mut String) {
        if let Some(value) = self {
            value.put(out);
        }
    }
}

impl Piece for IpAddr {
    fn put(&self, out: &mut String) {
        let Self::V4(ip) = self else {
            let _ = write!(out, "{self}");
            return;
        };
        for octet in ip.octets() {
            octet.put(out);
            out.push('.');
        }
        out.pop();
    }
}

impl Piece for SocketAddr {
    fn put(&self, out: &mut String) {
        if self.is_ipv6() {
            let _ = write!(out, "{self}");
            return;
        }
        self.ip().put(out);
        out.push(':');
        self.port().put(out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_formatting_matches_display() {
        let mut buffer = String::new();
        for text in ["10.0.255.7:12200", "[fe80::1%3]:65535"] {
            let addr: SocketAddr = text.parse().unwrap();
            let pieces: [&[&dyn Piece]; 3] =
                [&[&addr], &[&None::<u8>], &[&addr.ip(), &"/", &-1_i64]];
            let last = format!("{}/-1", addr.ip());
            assert_eq!(format_groups(&mut buffer, pieces), [text, "", &last]);
        }
    }
}
