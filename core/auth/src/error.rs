//! Authentication failures and their process-wide counters.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The reason why a request is not authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AuthError {
    /// The request has no credentials.
    #[error("a login is required")]
    Missing,
    /// The user does not exist, or the password is wrong.
    #[error("the name or the password is wrong")]
    WrongPassword,
    /// The token is malformed or forged, or its user was removed or has a new password.
    #[error("the token is invalid")]
    InvalidToken,
    /// The token's lifetime is over.
    #[error("the token has expired")]
    ExpiredToken,
    /// The token was revoked by a logout.
    #[error("the token was revoked by a logout")]
    RevokedToken,
    /// The token is longer than any that a node issues.
    #[error("the token is too long")]
    OversizedToken,
    /// The node has not loaded the users yet, or is no longer a member of the cluster.
    #[error("this node has no current list of users; retry, or use another node")]
    Unavailable,
}

/// The failures that are counted as rejected tokens, with their metric labels.
const TOKEN_FAILURES: [(AuthError, &str); 4] = [
    (AuthError::InvalidToken, "invalid"),
    (AuthError::ExpiredToken, "expired"),
    (AuthError::RevokedToken, "revoked"),
    (AuthError::OversizedToken, "oversized"),
];

/// One counter for each variant of [`AuthError`].
static COUNTS: [AtomicU64; AuthError::Unavailable as usize + 1] = [const { AtomicU64::new(0) }; _];

impl AuthError {
    /// Increments the counter of this failure and returns it.
    pub fn counted(self) -> Self {
        COUNTS[self as usize].fetch_add(1, Relaxed);
        self
    }

    fn count(self) -> u64 {
        COUNTS[self as usize].load(Relaxed)
    }
}

/// Returns the number of logins with a wrong name or password, on all ports.
pub fn rejected_logins() -> u64 {
    AuthError::WrongPassword.count()
}

/// Returns the number of rejected tokens on all ports, by reason.
pub fn rejected_tokens() -> [(&'static str, u64); 4] {
    TOKEN_FAILURES.map(|(error, reason)| (reason, error.count()))
}
