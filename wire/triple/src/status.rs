//! Status codes, error messages and timeouts.

use std::time::Duration;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode, utf8_percent_encode};

/// Maximum length of an error message before it is encoded, as in Dubbo.
const MESSAGE_BYTES_MAX: usize = 1024;
/// Dubbo decodes `+` as a space, so it is escaped although gRPC does not require it.
const ESCAPED_BYTES: &AsciiSet = &CONTROLS.add(b'%').add(b'+').add(b' ');

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub u8);

#[expect(missing_docs, reason = "the names are those of gRPC")]
impl Code {
    pub const OK: Self = Self(0);
    pub const CANCELLED: Self = Self(1);
    pub const UNKNOWN: Self = Self(2);
    pub const INVALID_ARGUMENT: Self = Self(3);
    pub const DEADLINE_EXCEEDED: Self = Self(4);
    pub const NOT_FOUND: Self = Self(5);
    pub const ALREADY_EXISTS: Self = Self(6);
    pub const PERMISSION_DENIED: Self = Self(7);
    pub const RESOURCE_EXHAUSTED: Self = Self(8);
    pub const FAILED_PRECONDITION: Self = Self(9);
    pub const ABORTED: Self = Self(10);
    pub const OUT_OF_RANGE: Self = Self(11);
    pub const UNIMPLEMENTED: Self = Self(12);
    pub const INTERNAL: Self = Self(13);
    pub const UNAVAILABLE: Self = Self(14);
    pub const DATA_LOSS: Self = Self(15);
    pub const UNAUTHENTICATED: Self = Self(16);
}

/// The outcome of a call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("gRPC status {}: {message}", code.0)]
pub struct Status {
    /// The status code.
    pub code: Code,
    /// The error message, which is empty for a success.
    pub message: String,
}

impl Status {
    /// Creates a status.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Decodes the values of `grpc-status` and `grpc-message`. An invalid code is `UNKNOWN`.
    pub fn read(code: &[u8], message: &[u8]) -> Self {
        let code = str::from_utf8(code).ok().and_then(|code| code.parse().ok());
        let message = percent_decode(message).decode_utf8_lossy();
        Self::new(code.map_or(Code::UNKNOWN, Code), message)
    }

    /// Returns the value of `grpc-message`. A long message is cut off.
    pub fn encoded_message(&self) -> String {
        let end = self.message.floor_char_boundary(MESSAGE_BYTES_MAX);
        utf8_percent_encode(&self.message[..end], ESCAPED_BYTES).to_string()
    }
}

/// A timeout has at most eight digits.
const TIMEOUT_MAX: u64 = 99_999_999;

/// Parses the value of `grpc-timeout`, such as `3000m`.
pub fn parse_timeout(text: &[u8]) -> Option<Duration> {
    let (unit, digits) = text.split_last()?;
    let count: u64 = str::from_utf8(digits).ok()?.parse().ok()?;
    let count = count.min(TIMEOUT_MAX);
    Some(match unit {
        b'H' => Duration::from_secs(count * 3600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

/// Formats the value of `grpc-timeout`. It is at least one millisecond.
pub fn format_timeout(timeout: Duration) -> String {
    if timeout.as_millis() <= TIMEOUT_MAX.into() {
        format!("{}m", timeout.as_millis().max(1))
    } else {
        format!("{}S", timeout.as_secs().min(TIMEOUT_MAX))
    }
}
