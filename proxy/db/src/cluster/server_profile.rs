//! The version and defaults that the proxy adopts from the first reachable database.

use std::collections::HashMap;
use std::time::Duration;

use diwan_wire_mysql::{Capabilities, ServerHandshake, ServerStatus};
use tokio::time::sleep;

use super::Cluster;
use crate::Settings;
use crate::backend::{Backend, BackendError};
use crate::login::connect_and_read_handshake;

/// Delay between attempts to reach the first database at startup.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The settings of a new session on the servers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionDefaults {
    /// Default collation ID of each character set.
    pub(crate) collations: HashMap<Vec<u8>, u16>,
    pub(crate) sql_mode: Vec<u8>,
    pub(crate) div_precision_increment: Vec<u8>,
}

/// Returns the handshake to send to clients, and the defaults of the same database.
pub(super) async fn wait_for_server_profile(
    settings: &Settings,
) -> (ServerHandshake, SessionDefaults) {
    loop {
        for (source_index, source) in settings.sources.iter().enumerate() {
            let connected = connect_and_read_handshake(source).await;
            let handshake = match connected
                .and_then(|(_, first_packet)| Ok(ServerHandshake::read(&first_packet)?))
            {
                Ok(handshake) => handshake,
                Err(error) => {
                    tracing::warn!(database = source.name, %error, "database is unreachable");
                    continue;
                }
            };

            match query_session_defaults(source_index, settings).await {
                Ok(defaults) => return (proxy_handshake(handshake, &defaults), defaults),
                Err(error) => tracing::warn!(%error, "failed to read the settings of the database"),
            }
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Returns whether a value of `sql_mode`, which may be quoted, includes a mode.
pub(crate) fn has_mode(sql_mode: &[u8], mode: &str) -> bool {
    sql_mode
        .split(|byte| b",'".contains(byte))
        .any(|part| part == mode.as_bytes())
}

fn proxy_handshake(handshake: ServerHandshake, defaults: &SessionDefaults) -> ServerHandshake {
    let escapes = if has_mode(&defaults.sql_mode, "NO_BACKSLASH_ESCAPES") {
        ServerStatus::NO_BACKSLASH_ESCAPES
    } else {
        0
    };

    ServerHandshake {
        status: ServerStatus::AUTOCOMMIT | escapes,
        capabilities: handshake.capabilities & Capabilities::MYSQL
            | Capabilities::FOUND_ROWS
            | Capabilities::LONG_FLAG
            | Capabilities::DATABASE
            | Capabilities::LOCAL_FILES
            | Capabilities::IGNORE_SPACE
            | Capabilities::PROTOCOL_41
            | Capabilities::TRANSACTIONS
            | Capabilities::SECURE_CONNECTION
            | Capabilities::MULTI_STATEMENTS
            | Capabilities::MULTI_RESULTS
            | Capabilities::PREPARED_MULTI_RESULTS
            | Capabilities::PLUGIN_AUTH
            | Capabilities::ATTRIBUTES
            | Capabilities::PLUGIN_AUTH_LENGTH_ENCODED
            | Capabilities::SESSION_TRACK
            | Capabilities::DEPRECATE_EOF,
        extended_capabilities: handshake.extended_capabilities
            & (Capabilities::EXTENDED_BULK | Capabilities::EXTENDED_METADATA),
        ..handshake
    }
}

async fn query_session_defaults(
    source_index: usize,
    settings: &Settings,
) -> Result<SessionDefaults, BackendError> {
    let mut backend = Backend::connect(
        source_index,
        &settings.sources[source_index],
        Cluster::internal_connection_options(),
    )
    .await?;

    let mut defaults = SessionDefaults::default();
    let sql = b"SELECT CHARACTER_SET_NAME, ID FROM information_schema.COLLATIONS WHERE IS_DEFAULT = 'Yes'";
    for row in backend.query_rows(sql).await? {
        if let [Some(name), Some(id)] = &row[..]
            && let Ok(Ok(id)) = std::str::from_utf8(id).map(str::parse)
        {
            defaults.collations.insert(name.clone(), id);
        }
    }

    for row in backend
        .query_rows(b"SELECT @@sql_mode, @@div_precision_increment")
        .await?
    {
        if let Ok([Some(mode), Some(digits)]) = <[_; 2]>::try_from(row) {
            (defaults.sql_mode, defaults.div_precision_increment) = (mode, digits);
        }
    }
    Ok(defaults)
}
