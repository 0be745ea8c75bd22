//! Verification of JSON Web Tokens against a [`KeySet`]. The node uses it for OpenID Connect logins,
//! and the network proxy for the `jwt_authn` filter.

mod crypto;
mod key_set;

pub use key_set::{KeySet, VerifyError};
