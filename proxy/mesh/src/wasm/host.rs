//! The state that the proxy keeps for one instance of a module.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use super::plugin::Plugin;
use super::properties::Properties;
use super::sandbox::Status;
use super::shared::SharedPluginState;
use crate::callout::Callout;
use crate::failure::Failure;
use crate::headers::Headers;
use crate::http::BufferedResponse;

pub(super) struct Host {
    pub(super) plugin: Arc<Plugin>,
    pub(super) shared: Arc<SharedPluginState>,
    /// The context to which host functions apply.
    pub(super) context: u32,
    pub(super) streams: HashMap<u32, StreamState, foldhash::fast::RandomState>,
    pub(super) effects: DeferredEffects,
    pub(super) next_token: u32,
    pub(super) callouts_in_flight: usize,
    /// The response of the callout whose callback is running.
    pub(super) callout_response: BufferedResponse,
    /// Whether `proxy_on_configure` is running.
    pub(super) is_configuring: bool,
    /// Whether the module runs only to validate a configuration. Its log is then not printed.
    pub(super) is_validating: bool,
    pub(super) last_log: Option<String>,
}

/// The requests of the running callback that take effect only if it does not trap.
#[derive(Default)]
pub(super) struct DeferredEffects {
    /// Each callout with its token and the context that made it.
    pub(super) callouts: Vec<(u32, u32, Callout)>,
    pub(super) tick_period: Option<Duration>,
}

/// The direction of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Request,
    Response,
}

pub(super) struct StreamState {
    /// The request and the response, indexed by [`Side`].
    pub(super) messages: [Message; 2],
    pub(super) properties: Properties,
    /// A local response or a trap that the request's task has not seen yet.
    pub(super) failure: Option<Failure>,
    /// Whether a callback of this stream has trapped. The module then sees no more of it.
    pub(super) has_trapped: bool,
}

#[derive(Default)]
pub(super) struct Message {
    pub(super) headers: Headers,
    pub(super) trailers: Headers,
    /// The part of the body that has arrived and is not forwarded yet.
    pub(super) body: Vec<u8>,
    pub(super) has_changed_headers: bool,
    pub(super) has_resized_body: bool,
    /// Whether the module has allowed the message to continue.
    pub(super) may_continue: bool,
    pub(super) waker: Option<Waker>,
}

impl Host {
    pub(super) fn new(plugin: Arc<Plugin>) -> Self {
        Self {
            shared: SharedPluginState::for_plugin(&plugin.program.name),
            is_validating: false,
            ..Self::for_validation(plugin)
        }
    }

    /// Creates a host whose data and metrics are its own.
    pub(super) fn for_validation(plugin: Arc<Plugin>) -> Self {
        Self {
            context: plugin.root_context,
            plugin,
            shared: Arc::default(),
            streams: HashMap::default(),
            effects: DeferredEffects::default(),
            next_token: 0,
            callouts_in_flight: 0,
            callout_response: BufferedResponse::default(),
            is_configuring: false,
            is_validating: true,
            last_log: None,
        }
    }

    /// Returns the stream of the current context.
    pub(super) fn stream(&mut self) -> Result<&mut StreamState, Status> {
        self.streams.get_mut(&self.context).ok_or(Status::NOT_FOUND)
    }

    /// Prints a message of the module. The levels go from 0 for trace to 5 for critical.
    pub(super) fn log(&mut self, level: u32, message: &[u8]) {
        const BYTES_MAX: usize = 16 << 10;
        let text = || {
            crate::access_log::escape_control_chars(&String::from_utf8_lossy(
                message[..message.len().min(BYTES_MAX)].trim_ascii_end(),
            ))
        };

        let plugin = &self.plugin.program.name;
        match level {
            _ if self.is_validating => self.last_log = Some(text()),
            0 => tracing::trace!(target: "wasm", plugin, "{}", text()),
            1 => tracing::debug!(target: "wasm", plugin, "{}", text()),
            2 => tracing::info!(target: "wasm", plugin, "{}", text()),
            3 => tracing::warn!(target: "wasm", plugin, "{}", text()),
            _ => tracing::error!(target: "wasm", plugin, "{}", text()),
        }
    }
}

impl StreamState {
    /// Ends the request with a failure or a local response.
    pub(super) fn fail(&mut self, failure: Failure) {
        self.failure = Some(failure);
        self.messages
            .iter_mut()
            .filter_map(|message| message.waker.take())
            .for_each(Waker::wake);
    }
}
