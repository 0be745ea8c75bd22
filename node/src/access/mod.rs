//! Single sign-on, certificates and the audit log. `diwan-core-auth` has the users and their
//! rights.

pub(crate) mod audit;
pub(crate) mod certificate;
pub mod dev_certificates;
#[cfg_attr(target_os = "macos", path = "local_user_macos.rs")]
mod local_user;
pub(crate) mod oidc;
