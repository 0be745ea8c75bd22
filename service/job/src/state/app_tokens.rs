//! The access tokens of applications.
//!
//! The log holds the secrets themselves, because executors expect them in the scheduler's requests.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use diwan_core_auth::constant_time_eq;
use serde::{Deserialize, Serialize};

use super::executors::{Presence, stable_hash};
use super::{CommandResult, Executor, Rejection, Scheduler};

const TOKENS_MAX: usize = 10_000;

/// Returns the number that identifies a token among the valid ones.
pub fn fingerprint(token: &[u8]) -> u64 {
    stable_hash(&[token])
}

/// The text of a token. Its debug output hides it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Secret {
    text: String,
    /// A search compares this number first, because a comparison in constant time is slow.
    fingerprint: u64,
}

impl Secret {
    /// Returns the text, for a request to an executor.
    pub fn expose(&self) -> &str {
        &self.text
    }
}

impl From<String> for Secret {
    fn from(text: String) -> Self {
        let fingerprint = fingerprint(text.as_bytes());
        Self { text, fingerprint }
    }
}

impl From<Secret> for String {
    fn from(secret: Secret) -> Self {
        secret.text
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Secret")
    }
}

/// The token that stays valid while an application's executors move to a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OldToken {
    /// The value of `job.access_token`.
    Shared,
    /// The application's previous token.
    Own(Secret),
}

/// The token of one application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppToken {
    /// The current token.
    pub secret: Secret,
    /// The token that is also valid until an operator retires it.
    pub old: Option<OldToken>,
    /// Time at which the token was set, in milliseconds since the Unix epoch.
    pub changed_ms: u64,
}

impl AppToken {
    fn secrets(&self) -> impl Iterator<Item = &Secret> {
        let old = match &self.old {
            Some(OldToken::Own(secret)) => Some(secret),
            _ => None,
        };
        std::iter::once(&self.secret).chain(old)
    }
}

/// The token that the scheduler sends to an executor. The executor can keep it, so it gets only one
/// that it has shown, unless an operator has listed its address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutorToken {
    /// The value of `job.access_token`.
    Shared,
    /// The token with which the executor has registered.
    Registered(Secret),
    /// Any valid token of the application, for a static address.
    Listed(Arc<AppToken>),
    /// The executor's token is revoked or unknown.
    None,
}

/// A change to the token of an application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TokenChange {
    /// Sets a token, and revokes all others of the application.
    Replace(Secret),
    /// Sets a token, and keeps the current one valid.
    Rotate(Secret),
    /// Revokes the old token of a rotation.
    RetireOld,
    /// Returns the application to the shared token.
    Remove,
}

/// The tokens, by the name under which executors register. It is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppTokens(Arc<BTreeMap<String, Arc<AppToken>>>);

impl AppTokens {
    /// Returns the token with which an executor has registered, if it is still valid.
    fn registered_token(&self, appname: &str, fingerprint: Option<u64>) -> ExecutorToken {
        let mut secrets = self.get(appname).into_iter().flat_map(|it| it.secrets());
        match secrets.find(|secret| Some(secret.fingerprint) == fingerprint) {
            Some(secret) => ExecutorToken::Registered(secret.clone()),
            None if fingerprint.is_none() && self.admits(None, appname) => ExecutorToken::Shared,
            None => ExecutorToken::None,
        }
    }

    /// Returns whether no application has its own token.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the token of an application.
    pub fn get(&self, appname: &str) -> Option<&Arc<AppToken>> {
        self.0.get(appname)
    }

    /// Iterates over the applications and their tokens, in the order of the names.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &AppToken)> {
        self.0.iter().map(|(app, token)| (&**app, &**token))
    }

    /// Returns the application whose current or old token is `sent`.
    pub fn owner(&self, sent: &[u8]) -> Option<&str> {
        let fingerprint = fingerprint(sent);
        let is_match = |secret: &Secret| {
            secret.fingerprint == fingerprint && constant_time_eq(sent, &secret.text)
        };
        let (app, _) = self
            .iter()
            .find(|(_, token)| token.secrets().any(is_match))?;
        Some(app)
    }

    /// Returns whether a caller may act as an executor of `appname`. `token_owner` is the
    /// application whose token the caller has sent, or `None` for the shared token.
    pub fn admits(&self, token_owner: Option<&str>, appname: &str) -> bool {
        match token_owner {
            Some(owner) => owner == appname,
            None => self
                .get(appname)
                .is_none_or(|token| token.old == Some(OldToken::Shared)),
        }
    }
}

impl Scheduler {
    /// Returns the tokens of the applications.
    pub fn app_tokens(&self) -> &AppTokens {
        &self.head.tokens
    }

    /// Returns the token for requests to an executor of `app`, which is empty if it is not known.
    pub fn executor_token(&self, app: &str, address: &str) -> ExecutorToken {
        let tokens = &self.head.tokens;
        let appname = self.head.groups.appname(app);
        let Some(own) = tokens.get(appname) else {
            let has_shown_shared = |(executor, presence): (&Executor, &Presence)| {
                executor.address == address && presence.token.is_none() && !presence.has_left
            };
            let may_have_had_own = app.is_empty()
                && !tokens.is_empty()
                && !self.executors.iter().any(has_shown_shared);
            return if may_have_had_own {
                ExecutorToken::None
            } else {
                ExecutorToken::Shared
            };
        };

        // A trigger may spell an address with or without its last slash.
        let address = address.trim_end_matches('/');
        let is_same = |other: &String| other.trim_end_matches('/') == address;
        if self.head.groups.addresses(app).iter().any(is_same) {
            return ExecutorToken::Listed(own.clone());
        }

        let first = Executor {
            app: appname.to_owned(),
            address: address.to_owned(),
        };
        let registration = self
            .executors
            .range(first..)
            .take(2)
            .find(|(executor, _)| executor.app == appname && is_same(&executor.address));
        registration.map_or(ExecutorToken::None, |(_, presence)| {
            tokens.registered_token(appname, presence.token)
        })
    }

    /// Applies a change, and deregisters the executors whose token it has revoked.
    pub(super) fn change_token(&mut self, app: &str, change: TokenChange) -> CommandResult {
        let result = self.store_token(app.to_owned(), change);

        let executors = Arc::make_mut(&mut self.executors).iter_mut();
        for (_, presence) in executors.filter(|(executor, _)| executor.app == app) {
            let token = self.head.tokens.registered_token(app, presence.token);
            presence.has_left |= token == ExecutorToken::None;
        }
        result
    }

    /// Returns 1, or 0 if the application lacks the token that the change refers to.
    fn store_token(&mut self, app: String, change: TokenChange) -> CommandResult {
        let current = self.head.tokens.get(&app).cloned();
        let changed_ms = self.head.now_ms;

        let token = match (change, current) {
            (TokenChange::Replace(secret), _) => {
                self.check_new_token(&app, &secret)?;
                AppToken {
                    secret,
                    old: None,
                    changed_ms,
                }
            }
            (TokenChange::Rotate(secret), Some(current)) if current.secret == secret => {
                return Ok(1);
            }
            (TokenChange::Rotate(_), Some(current)) if current.old.is_some() => {
                return Err(Rejection::Conflict(format!(
                    "application {app:?} still has an old token; retire that first"
                )));
            }
            (TokenChange::Rotate(secret), current) => {
                self.check_new_token(&app, &secret)?;
                let old = current.map_or(OldToken::Shared, |it| OldToken::Own(it.secret.clone()));
                AppToken {
                    secret,
                    old: Some(old),
                    changed_ms,
                }
            }
            (TokenChange::RetireOld, Some(current)) => AppToken {
                old: None,
                ..Arc::unwrap_or_clone(current)
            },
            (TokenChange::Remove, Some(_)) => {
                Arc::make_mut(&mut self.head.tokens.0).remove(&app);
                return Ok(1);
            }
            (TokenChange::RetireOld | TokenChange::Remove, None) => return Ok(0),
        };

        Arc::make_mut(&mut self.head.tokens.0).insert(app, Arc::new(token));
        Ok(1)
    }

    fn check_new_token(&self, app: &str, secret: &Secret) -> Result<(), Rejection> {
        let tokens = &self.head.tokens;
        if let Some(owner) = tokens.owner(secret.text.as_bytes()).filter(|it| *it != app) {
            return Err(Rejection::Conflict(format!(
                "application {owner:?} already has this token; each application needs its own"
            )));
        }
        if tokens.get(app).is_none() && tokens.0.len() >= TOKENS_MAX {
            return Err(Rejection::Conflict(format!(
                "at most {TOKENS_MAX} applications can have a token"
            )));
        }
        Ok(())
    }

    /// Checks that the holder of a token may report the result of a run. See [`AppTokens::admits`].
    pub(super) fn check_reporter(
        &self,
        run: u64,
        token_owner: Option<&str>,
    ) -> Result<(), Rejection> {
        if token_owner.is_none() && self.head.tokens.is_empty() {
            return Ok(());
        }

        // A run without a definition has its final result, and ignores any other.
        let spec = self
            .run_including_withdrawn(run)
            .and_then(|run| run.spec.as_ref());
        let appname = spec.map(|spec| self.head.groups.appname(&spec.app));
        if appname.is_some_and(|appname| !self.head.tokens.admits(token_owner, appname)) {
            return Err(Rejection::WrongToken(run));
        }
        Ok(())
    }
}
