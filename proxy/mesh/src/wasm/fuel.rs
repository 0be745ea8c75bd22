//! The limits on the work of a callback. An instruction costs about one unit of fuel.

/// A function that the Go compiler links into every module, and whose name it keeps.
const GO_RUNTIME_MARKER: &[u8] = b"runtime.goexit";
/// The most fuel that a body can add. It limits the time for which an endless loop blocks a worker.
const BODY_FUEL_MAX: u64 = 12_000_000_000;
/// Start-up gets this multiple of the fuel of a callback.
const START_FACTOR: u64 = 50;

#[derive(Clone, Copy)]
pub(super) struct Fuel {
    per_callback: u64,
    per_body_byte: u64,
}

impl Fuel {
    /// Returns the limits of a module. Go needs far more instructions than Rust or C++, because it
    /// emulates its stack and can collect garbage in any callback.
    pub(super) fn for_module(module: &[u8], configured: Option<u64>) -> Self {
        if memchr::memmem::find(module, GO_RUNTIME_MARKER).is_some() {
            Self {
                per_callback: configured.unwrap_or(400_000_000),
                per_body_byte: 100_000,
            }
        } else {
            Self {
                per_callback: configured.unwrap_or(20_000_000),
                per_body_byte: 50,
            }
        }
    }

    pub(super) fn for_start(self) -> u64 {
        self.per_callback.saturating_mul(START_FACTOR)
    }

    pub(super) fn for_callback(self, body_bytes: u64) -> u64 {
        let for_body = body_bytes.saturating_mul(self.per_body_byte);
        self.per_callback
            .saturating_add(for_body.min(BODY_FUEL_MAX))
    }
}
