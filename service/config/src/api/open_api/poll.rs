//! The long poll with which Nacos 1.x clients listen for changes.
//!
//! Source:
//! alibaba/nacos:config/src/main/java/com/alibaba/nacos/config/server/service/LongPollingService.java

use std::time::Duration;

use axum::response::IntoResponse as _;
use diwan_wire_nacos::{Code, Failure, ListeningError, read_listening, write_changed};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::{Instant, timeout_at};

use super::call::{OpenApiCall, Reply};
use crate::api::ClientValue;
use crate::api::listened_keys::ListenedKeys;
use crate::state::Key;

/// Maximum time for which a long poll is held. The client then gets a response and polls again.
const HOLD_MAX: Duration = Duration::from_secs(60);
/// Margin by which a long poll is completed before the client's timeout. Nacos uses the same
/// margin.
const TIMEOUT_MARGIN: Duration = Duration::from_millis(500);
/// Characters that Java's `URLEncoder` escapes. Clients compare responses with that encoding.
const FORM_ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'*');

/// Responds as soon as one of the client's configurations is outdated, or on timeout.
pub(super) async fn long_poll(call: OpenApiCall) -> Reply {
    let listened_configs =
        read_listening(call.parameter("Listening-Configs")).map_err(|error| {
            let code = match error {
                ListeningError::TooMany => Code::TooMany,
                ListeningError::Parts { .. } => Code::BadParameter,
            };
            Failure::new(code, error)
        })?;

    // Respond shortly before the client's own timeout, or immediately if it asks not to be held.
    let client_timeout =
        Duration::from_millis(call.header("Long-Pulling-Timeout").parse().unwrap_or(0));
    let deadline = Instant::now() + client_timeout.saturating_sub(TIMEOUT_MARGIN).min(HOLD_MAX);
    let may_wait =
        call.header("Long-Pulling-Timeout-No-Hangup") != "true" && !client_timeout.is_zero();

    let configuration = &call.configuration;
    let client = call.client();

    // The watcher is registered before the values are compared, so that a change in between is not
    // missed.
    let watcher = configuration.watchers().register_long_poll();
    let mut keys = Vec::new();
    let mut recorded_md5s = Vec::new();
    let mut listened = ListenedKeys::new(&call.caller);
    for config in &listened_configs {
        let namespace = config.tenant.clone().unwrap_or_default();
        if let Some(key) = listened.add(&namespace, &config.group, &config.data_id) {
            let md5 = configuration.recorded_md5(&call.caller, &key, &config.md5);
            recorded_md5s.push((Key::clone(&key), Some(md5.clone())));
            watcher.watch_key(key.clone(), ClientValue { md5, namespace });
            keys.push((key, config));
        }
    }
    listened.finish()?;

    // The record lists the client as a listener. It does not affect the response.
    configuration
        .polling_clients
        .record_request(&client, recorded_md5s);

    let client_values: Vec<_> = keys
        .iter()
        .map(|(key, config)| (key, &*config.md5))
        .collect();

    loop {
        let outdated = configuration
            .check_outdated((&call.caller, &client), &client_values)
            .await?;
        let changed = keys
            .iter()
            .zip(outdated)
            .filter(|(_, is_outdated)| *is_outdated);
        let changed: Vec<_> = changed.map(|((_, config), _)| *config).collect();

        // Wait only if nothing is outdated. After a change, the loop compares the values again.
        if !changed.is_empty()
            || !may_wait
            || timeout_at(deadline, watcher.next_changes()).await.is_err()
        {
            let text = write_changed(changed);
            return Ok(utf8_percent_encode(&text, FORM_ESCAPED)
                .to_string()
                .into_response());
        }
    }
}
