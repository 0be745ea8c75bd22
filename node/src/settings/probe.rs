//! Validation of the `[probe]` table.

use std::path::Path;
use std::sync::Arc;

use axum::http::{HeaderMap, header};
use diwan_core_auth::{AllowList, constant_time_eq};
use diwan_service_role::secrets::read_secret_file;
use diwan_service_role::settings::ConfigError;

use super::sections::Probe;

/// Maximum size of the metrics token file.
const TOKEN_BYTES_MAX: u64 = 4096;

/// Minimum token length. A shorter token could be guessed by brute force.
const TOKEN_BYTES_MIN: usize = 16;

/// Access rules of the probe port.
#[derive(Clone, Debug, Default)]
pub(crate) struct ProbeAccess {
    /// Networks that may connect. An empty list allows all.
    pub(crate) networks: AllowList,
    /// Bearer token that `/metrics` requires, if configured.
    token: Option<Arc<[u8]>>,
}

impl ProbeAccess {
    pub(crate) fn from_settings(table: &Probe) -> Result<Self, ConfigError> {
        let networks = AllowList::parse(&table.allow)
            .map_err(|error| ConfigError(format!("probe.allow: {error}")))?;
        let token = table.metrics_token_file.as_deref().map(read_token_file);
        Ok(Self {
            networks,
            token: token.transpose()?,
        })
    }

    pub(crate) fn may_see_metrics(&self, headers: &HeaderMap) -> bool {
        let Some(token) = &self.token else {
            return true;
        };
        let presented = headers
            .get(header::AUTHORIZATION)
            .map(|value| value.as_bytes());
        let presented = presented.and_then(|presented| presented.strip_prefix(b"Bearer "));
        presented.is_some_and(|presented| constant_time_eq(presented, &token[..]))
    }
}

fn read_token_file(path: &Path) -> Result<Arc<[u8]>, ConfigError> {
    let name = "probe.metrics_token_file";
    let content = read_secret_file(name, path, TOKEN_BYTES_MAX)?;
    let token = content.trim_ascii();
    match token.len() {
        bytes if bytes < TOKEN_BYTES_MIN => Err(ConfigError(format!(
            "{name} = {path:?}: the token must be at least {TOKEN_BYTES_MIN} bytes long, but \
             has {bytes}; generate one with `openssl rand -hex 32`"
        ))),
        _ => Ok(token.into()),
    }
}
