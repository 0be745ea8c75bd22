//! The shared token of executors, the second one that is valid during a rotation, and the
//! identification of a token's holder.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use diwan_core_auth::constant_time_eq;

use super::Jobs;
use crate::state::{ExecutorToken, OldToken};

/// The caller that a valid token identifies.
pub(super) enum TokenHolder {
    /// The caller has `job.access_token` or `job.accepted_access_token`.
    Shared,
    /// The caller has the token of this application.
    Application(String),
}

impl Jobs {
    /// Returns the holder of a token, or `None` if the token is invalid.
    pub(super) fn identify(&self, sent: &[u8]) -> Option<TokenHolder> {
        if self.tokens().authenticate(sent) {
            return Some(TokenHolder::Shared);
        }

        let tokens = self.with_state(|scheduler| scheduler.app_tokens().clone());
        let app = tokens.owner(sent)?;
        Some(TokenHolder::Application(app.to_owned()))
    }
}

/// One of the two tokens of [`AccessTokens`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    /// The value of `job.access_token`.
    Primary,
    /// The value of `job.accepted_access_token`.
    Accepted,
}

impl TokenKind {
    pub(crate) const ALL: [Self; 2] = [Self::Primary, Self::Accepted];

    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::Primary => "job.access_token",
            Self::Accepted => "job.accepted_access_token",
        }
    }
}

#[derive(Default)]
struct Token {
    /// The secret, or an empty string if the token is not set.
    secret: String,
    requests: AtomicU64,
}

/// The tokens that authenticate requests to and from executors. The default has no token. It is
/// cheap to clone.
#[derive(Clone, Default)]
pub struct AccessTokens(Arc<[Token; 2]>);

impl AccessTokens {
    /// Creates the tokens. An empty string means that a token is not set.
    pub fn new(primary: &str, accepted: &str) -> Self {
        Self(Arc::new([primary, accepted].map(|secret| Token {
            secret: secret.to_owned(),
            requests: AtomicU64::new(0),
        })))
    }

    fn token(&self, kind: TokenKind) -> &Token {
        &self.0[kind as usize]
    }

    fn secret(&self, kind: TokenKind) -> &str {
        &self.token(kind).secret
    }

    /// Returns the tokens that an executor may expect, the preferred one first.
    pub(super) fn candidates<'a>(&'a self, token: &'a ExecutorToken) -> [Option<&'a str>; 3] {
        let primary = Some(self.secret(TokenKind::Primary));
        let accepted = Some(self.secret(TokenKind::Accepted)).filter(|it| !it.is_empty());
        let own = match token {
            ExecutorToken::Shared => return [primary, accepted, None],
            ExecutorToken::Registered(secret) => return [Some(secret.expose()), None, None],
            ExecutorToken::None => return [Some(""), None, None],
            ExecutorToken::Listed(own) => own,
        };

        let current = Some(own.secret.expose());
        match &own.old {
            None => [current, None, None],
            Some(OldToken::Own(old)) => [current, Some(old.expose()), None],
            Some(OldToken::Shared) => [current, primary, accepted],
        }
    }

    /// Returns whether requests need a token.
    pub(super) fn is_required(&self) -> bool {
        !self.secret(TokenKind::Primary).is_empty()
    }

    /// Returns whether a second token is set.
    pub(crate) fn is_rotating(&self) -> bool {
        !self.secret(TokenKind::Accepted).is_empty()
    }

    fn find(&self, sent: &[u8]) -> Option<&Token> {
        let is_match =
            |token: &&Token| !token.secret.is_empty() && constant_time_eq(sent, &token.secret);
        self.0.iter().find(is_match)
    }

    /// Returns whether `text` is one of the tokens.
    pub(super) fn contains(&self, text: &[u8]) -> bool {
        self.find(text).is_some()
    }

    /// Returns whether `sent` is one of the tokens, and counts the request for that token.
    fn authenticate(&self, sent: &[u8]) -> bool {
        let Some(token) = self.find(sent) else {
            return false;
        };

        token.requests.fetch_add(1, Relaxed);
        true
    }

    /// Returns the number of requests that a token has authenticated.
    pub(crate) fn requests(&self, kind: TokenKind) -> u64 {
        self.token(kind).requests.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_that_is_set_authenticates_a_request() {
        for (primary, accepted, sent, expected_requests) in [
            ("old", "new", "old", [1, 0]),
            ("old", "new", "new", [0, 1]),
            ("old", "new", "other", [0, 0]),
            ("old", "", "", [0, 0]),
            ("", "", "", [0, 0]),
        ] {
            let tokens = AccessTokens::new(primary, accepted);
            let is_valid = tokens.authenticate(sent.as_bytes());

            let requests = TokenKind::ALL.map(|kind| tokens.requests(kind));
            assert_eq!(requests, expected_requests, "{sent:?}");
            assert_eq!(is_valid, requests != [0, 0], "{sent:?}");
        }
    }
}
