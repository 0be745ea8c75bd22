//! Counters of rejected client requests, by reason. All protocols share them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use diwan_core_timer::LogRateLimiter;
use diwan_wire_nacos::Code;
use tokio::time::Instant;

/// Maximum number of rejections that are logged in one [`LOG_PERIOD`].
const LOG_LINES_MAX: u32 = 20;
const LOG_PERIOD: Duration = Duration::from_secs(60);

/// Limits the log lines about rejections, so that a client that retries cannot fill the log.
#[derive(Debug)]
pub(super) struct RejectionLog(LogRateLimiter);

impl Default for RejectionLog {
    fn default() -> Self {
        Self(LogRateLimiter::new(LOG_LINES_MAX, LOG_PERIOD))
    }
}

impl RejectionLog {
    /// Counts a line, and returns whether it may be written.
    pub(super) fn try_log_line(&self) -> bool {
        self.0.allow_line(Instant::now().into_std()).is_some()
    }
}

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// Counters of rejected client requests, by reason.
        #[derive(Debug, Default)]
        pub struct Rejections {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl Rejections {
            /// Returns the name and current count of each rejection reason.
            pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Relaxed)),)*]
            }
        }
    };
}

refusals! {
    /// Requests that are malformed or have a missing or invalid parameter.
    malformed,
    /// Requests of a type that this server does not handle.
    unknown,
    /// gRPC calls on a connection that has no open stream.
    unregistered,
    /// Requests with a missing or invalid token or signature, or without permission.
    forbidden,
    /// Requests whose value or message exceeds the size limit.
    too_large,
    /// Requests that would exceed the maximum number of watched configurations.
    too_many_keys,
    /// Connections closed because the client was unresponsive.
    silent,
}

impl Rejections {
    pub(super) fn count_rejection(&self, code: Code) {
        let counter = match code {
            Code::BadParameter => &self.malformed,
            Code::NoHandler => &self.unknown,
            Code::Unregistered => &self.unregistered,
            Code::Forbidden => &self.forbidden,
            Code::TooLarge => &self.too_large,
            Code::TooMany | Code::TooManyPatterns => &self.too_many_keys,
            // The request itself was valid, so these failures are not counted as rejections.
            Code::NotFound
            | Code::NoResource
            | Code::Conflict
            | Code::ServerError
            | Code::Unavailable => return,
        };
        counter.fetch_add(1, Relaxed);
    }
}

/// Middleware that counts rejected requests. It classifies a response by its [`Code`] extension, or
/// by its HTTP status if it has none.
pub(super) async fn count_rejections(
    State(rejections): State<Arc<Rejections>>,
    request: Request,
    next: Next,
) -> Response {
    let response = next.run(request).await;

    let code = response
        .extensions()
        .get()
        .copied()
        .or(match response.status() {
            StatusCode::BAD_REQUEST => Some(Code::BadParameter),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Some(Code::Forbidden),
            StatusCode::PAYLOAD_TOO_LARGE => Some(Code::TooLarge),
            _ => None,
        });
    if let Some(code) = code {
        rejections.count_rejection(code);
    }

    response
}
