//! The version and defaults that the proxy adopts from the first reachable database, and applies
//! to the others.

use std::collections::HashMap;
use std::time::Duration;

use diwan_wire_mysql::{Capabilities, ServerHandshake, ServerStatus};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::Settings;
use crate::backend::{Backend, BackendError};
use crate::login::connect_and_read_handshake;

/// Delay between attempts to reach the first database at startup.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Time after which a further database is left out of the defaults.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// The flags of `sql_mode` that change how the proxy reads, routes or evaluates a statement. All
/// supported servers have them.
const PLANNER_MODES: [&str; 7] = [
    "ANSI",
    "ANSI_QUOTES",
    "NO_BACKSLASH_ESCAPES",
    "NO_AUTO_VALUE_ON_ZERO",
    "PIPES_AS_CONCAT",
    "HIGH_NOT_PRECEDENCE",
    "NO_UNSIGNED_SUBTRACTION",
];

/// The settings of a new session on the servers.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionDefaults {
    /// Default collation ID of each character set.
    pub(crate) collations: HashMap<Vec<u8>, u16>,
    pub(crate) sql_mode: Vec<u8>,
    pub(crate) div_precision_increment: Vec<u8>,
    /// The value of `sql_select_limit`, or `None` for no limit.
    pub(crate) select_limit: Option<u64>,
    /// The least common multiple of the servers' values of `auto_increment_increment`. With it,
    /// each server generates only keys that it could also generate with its own value.
    pub(crate) key_step: u16,
}

impl SessionDefaults {
    /// Returns the statement that gives a connection to any server these defaults.
    pub(super) fn alignment_statement(&self) -> String {
        let mut own_modes = "CONCAT(',', @@sql_mode, ',')".to_owned();
        for mode in PLANNER_MODES {
            own_modes = format!("REPLACE({own_modes}, ',{mode},', ',')");
        }
        let adopted_modes: Vec<&str> = PLANNER_MODES
            .into_iter()
            .filter(|mode| has_mode(&self.sql_mode, mode))
            .collect();
        let step = self.key_step;

        format!(
            "SET SESSION sql_mode = TRIM(BOTH ',' FROM CONCAT({own_modes}, '{}')), \
             div_precision_increment = {}, auto_increment_increment = CAST(\
             IF({step} % @@auto_increment_increment = 0, {step}, @@auto_increment_increment) \
             AS UNSIGNED)",
            adopted_modes.join(","),
            String::from_utf8_lossy(&self.div_precision_increment),
        )
    }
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

/// Returns the smallest increment that is a multiple of that of each reachable server, or 1 if it
/// would exceed the variable's range.
async fn query_key_step(settings: &Settings) -> u16 {
    let query = async |source: usize| {
        let mut backend = Backend::connect_internal(source, &settings.sources[source])
            .await
            .ok()?;
        let sql = b"SELECT @@auto_increment_increment";
        let increment = backend.query_number(sql).await.ok()?;
        backend.quit().await;
        increment
    };
    let queries = settings
        .active_sources()
        .map(|source| timeout(QUERY_TIMEOUT, query(source)));
    let increments: Vec<u64> = join_all(queries)
        .await
        .into_iter()
        .flatten()
        .flatten()
        .collect();

    let is_common = |step: &u16| {
        let mut increments = increments.iter();
        increments.all(|increment| u64::from(*step).is_multiple_of(*increment))
    };
    (1..=u16::MAX).find(is_common).unwrap_or(1)
}

async fn query_session_defaults(
    source_index: usize,
    settings: &Settings,
) -> Result<SessionDefaults, BackendError> {
    let mut backend =
        Backend::connect_internal(source_index, &settings.sources[source_index]).await?;

    let mut defaults = SessionDefaults::default();
    let sql = b"SELECT CHARACTER_SET_NAME, ID FROM information_schema.COLLATIONS WHERE IS_DEFAULT = 'Yes'";
    for row in backend.query_rows(sql).await? {
        if let [Some(name), Some(id)] = &row[..]
            && let Ok(Ok(id)) = std::str::from_utf8(id).map(str::parse)
        {
            defaults.collations.insert(name.clone(), id);
        }
    }

    // The connection's own limit has been removed.
    let sql = "SELECT @@sql_mode, @@div_precision_increment, @@global.sql_select_limit";
    let [mode, digits, limit] = backend.query_control_row(sql).await?;
    defaults.sql_mode = mode.into();
    defaults.div_precision_increment = digits.into();
    defaults.select_limit = limit.parse().ok().filter(|limit| *limit < u64::MAX);
    defaults.key_step = query_key_step(settings).await;
    Ok(defaults)
}
