//! Normalisation of HTTP paths. Routes match the normalised path, because servers treat `//admin`,
//! `/%61dmin` and `/x/../admin` as `/admin` (`mosn/mosn:pkg/stream/http/stream.go`).

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};

/// Decodes a path, merges repeated slashes and resolves `.` and `..`.
pub(crate) fn normalize(raw: &str) -> Cow<'_, str> {
    let bytes = raw.as_bytes();
    let is_plain =
        !bytes.contains(&b'%') && !bytes.windows(2).any(|pair| matches!(pair, b"//" | b"/."));
    if is_plain || !raw.starts_with('/') {
        return Cow::Borrowed(raw);
    }
    let decoded = percent_decode_str(raw).decode_utf8_lossy();
    let mut path = String::with_capacity(decoded.len());
    let mut ends_with_slash = false;
    for segment in decoded.split('/') {
        ends_with_slash = matches!(segment, "" | "." | "..");
        if segment == ".." {
            path.truncate(path.rfind('/').unwrap_or(0));
        } else if !ends_with_slash {
            path.push('/');
            path.push_str(segment);
        }
    }
    if ends_with_slash {
        path.push('/');
    }
    Cow::Owned(path)
}

/// Encodes a normalised path for a request line.
pub(crate) fn encode(path: &str) -> Cow<'_, str> {
    utf8_percent_encode(path, RESERVED).into()
}

/// Encodes the characters that a request line cannot contain, and keeps existing escapes.
pub(crate) fn encode_target(target: &str) -> Cow<'_, str> {
    utf8_percent_encode(target, FORBIDDEN).into()
}

const FORBIDDEN: &AsciiSet = &CONTROLS
    .add(b' ')
    .add(b'"')
    .add(b'#')
    .add(b'<')
    .add(b'>')
    .add(b'`');
const RESERVED: &AsciiSet = &FORBIDDEN.add(b'%').add(b'?');

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equivalent_paths_have_one_form() {
        for (raw, expected) in [
            ("/", "/"),
            ("//admin", "/admin"),
            ("/%61dmin", "/admin"),
            ("/x/../admin/", "/admin/"),
            ("/x/%2e%2E%2fadmin", "/admin"),
            ("/../../admin", "/admin"),
            ("/admin/.", "/admin/"),
            ("/admin/x/..", "/admin/"),
            ("/.well-known/a..b", "/.well-known/a..b"),
            ("/%E8%AE%A2%E5%8D%95", "/订单"),
            ("/100%", "/100%"),
            ("/%2561", "/%61"),
            ("*", "*"),
        ] {
            assert_eq!(normalize(raw), expected, "{raw}");
            assert_eq!(normalize(&encode(expected)), expected, "{raw}");
        }
    }
}
