//! How often clients were refused, and why. All edges count here.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use diwan_nacos::Code;

macro_rules! refusals {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// How often clients were refused, and why.
        #[derive(Debug, Default)]
        pub struct Rejections {
            $($(#[$doc])* pub $name: AtomicU64,)*
        }

        impl Rejections {
            /// Name and number of each reason.
            pub fn snapshot(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name.load(Relaxed)),)*]
            }
        }
    };
}

refusals! {
    /// Messages that cannot be read, or do not say what they have to.
    malformed,
    /// Requests that nothing here answers.
    unknown,
    /// Requests on connections without a stream.
    unregistered,
    /// Wrong or missing tokens, signatures and rights.
    forbidden,
    /// Values and messages that are too large.
    too_large,
    /// Clients that watch more configurations than one may.
    too_many_keys,
    /// Connections that gave no sign of life.
    silent,
}

impl Rejections {
    pub(super) fn count(&self, code: Code) {
        let counter = match code {
            Code::BadParameter => &self.malformed,
            Code::NoHandler => &self.unknown,
            Code::Unregistered => &self.unregistered,
            Code::Forbidden => &self.forbidden,
            Code::TooLarge => &self.too_large,
            Code::TooMany => &self.too_many_keys,
            // The request was right: it met something else, nothing, or nobody who could answer.
            Code::NotFound | Code::Conflict | Code::ServerError | Code::Unavailable => return,
        };
        counter.fetch_add(1, Relaxed);
    }
}

/// Counts the refusals among the answers of a router: by the [`Code`] that an answer carries as its extension, else by its status.
pub(super) async fn count_refused(
    State(refusals): State<Arc<Rejections>>,
    request: Request,
    next: Next,
) -> Response {
    let answer = next.run(request).await;
    let code = answer.extensions().get().copied();
    let code = code.or(match answer.status() {
        StatusCode::BAD_REQUEST => Some(Code::BadParameter),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Some(Code::Forbidden),
        StatusCode::PAYLOAD_TOO_LARGE => Some(Code::TooLarge),
        _ => None,
    });
    if let Some(code) = code {
        refusals.count(code);
    }
    answer
}
