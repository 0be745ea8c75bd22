//! Starting a saga, and waiting for its outcome.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use diwan_wire_java::escape_markers;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tokio::sync::oneshot;

use super::{Host, HostError, SagaView};
use crate::engine::{Command, FinalOutcome, Request};

/// Maximum time to wait for a follower to apply a command that the leader has acknowledged.
const FOLLOWER_LAG_TIMEOUT: Duration = Duration::from_secs(2);

/// Callers that wait for a saga to stop, by saga ID.
pub(super) type StopWaiters = HashMap<Arc<str>, Vec<oneshot::Sender<()>>>;

/// Parameters for starting a saga.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Start {
    /// Saga ID. Starting the same ID again with the same input refers to the existing saga.
    pub id: String,
    /// Name of the saga definition.
    pub machine: String,
    /// Tenant that owns the saga.
    pub tenant: String,
    /// Business key chosen by the application.
    pub business_key: Option<String>,
    /// Initial variables.
    pub params: Map<String, Value>,
}

/// The parameters of a start as plain data, or `None` if they have no markers to escape.
pub(super) type PlainParams = Option<Map<String, Value>>;

impl Start {
    pub(super) fn plain_params(&self) -> PlainParams {
        if !self
            .params
            .values()
            .any(|value| value.is_object() || value.is_array())
        {
            return None;
        }
        let params = self.params.iter();
        let plain = params.map(|(name, value)| (name.clone(), escape_markers(value.clone())));
        Some(plain.collect()).filter(|plain| *plain != self.params)
    }
}

pub(super) struct StartedSaga {
    pub view: SagaView,
    /// Whether the saga is only remembered, so that the view has no variables and no history.
    pub lacks_history: bool,
}

impl Host {
    /// Starts a saga unless it already exists, and waits up to `timeout` for it to stop. If the
    /// saga finished earlier and this node's archive lacks it, the view has only its summary.
    ///
    /// # Errors
    ///
    /// Returns an error if the engine rejects the saga or the log did not accept the command.
    pub async fn start(&self, start: Start, timeout: Duration) -> Result<SagaView, HostError> {
        let plain_params = start.plain_params();
        Ok(self.start_with(start, plain_params, timeout).await?.view)
    }

    pub(super) async fn start_with(
        &self,
        mut start: Start,
        plain_params: PlainParams,
        timeout: Duration,
    ) -> Result<StartedSaga, HostError> {
        let id: Arc<str> = start.id.as_str().into();
        // Declared before the receiver, so that it is dropped after it.
        let _cleanup = WaiterCleanup(&self.waiting, &id);

        // Register the waiter first, because the saga may stop immediately.
        let (sender, stopped) = oneshot::channel();
        {
            let mut waiting = self.waiting.lock();
            let waiters = waiting.entry(id.clone()).or_default();
            waiters.push(sender);
        }

        let command = Command::Start {
            id: id.clone(),
            machine: start.machine.as_str().into(),
            tenant: start.tenant.as_str().into(),
            business_key: start.business_key.clone(),
            params: std::mem::take(&mut start.params).into(),
        };
        let request = match plain_params {
            Some(plain) if self.supports_requests().await? => Request::StartWithPlainForm {
                start: command,
                plain_params: plain.into(),
            },
            _ => Request::Command(command),
        };

        let result = self.submit(request).await?;
        if let Some(reason) = result.refused.filter(|_| !result.exists) {
            return Err(HostError::Refused(reason));
        }

        let (view, outcome) = match result.finished {
            // This node may lag, or have the record of an earlier saga with the same ID.
            Some(outcome) => {
                let view = self.find(&id).await?;
                (view.filter(|view| view.has_outcome(outcome)), Some(outcome))
            }
            None => match self
                .wait_for_view(&id, result.exists, stopped, timeout)
                .await?
            {
                Some(view) => (Some(view), None),
                None => (None, self.shared.lock().final_outcome(&id)),
            },
        };
        started_saga(start, view, outcome)
    }

    /// Returns a saga when it has stopped, or after `timeout`.
    async fn wait_for_view(
        &self,
        id: &str,
        is_repeated: bool,
        mut stopped: oneshot::Receiver<()>,
        timeout: Duration,
    ) -> Result<Option<SagaView>, HostError> {
        if is_repeated
            && let Some(view) = self.get(id)
            && !view.is_running
        {
            return Ok(Some(view));
        }

        // After the timeout, the running saga is returned. A follower may first have to apply its
        // start.
        match tokio::time::timeout(timeout, &mut stopped).await {
            Ok(_) => self.find(id).await,
            Err(_) => {
                let visible = self.wait_until_visible(id, stopped);
                tokio::time::timeout(FOLLOWER_LAG_TIMEOUT, visible)
                    .await
                    .unwrap_or(Ok(None))
            }
        }
    }

    /// Waits until a started saga is visible on this node, which may lag behind the leader. The
    /// archive is read only after the saga stops, because it may hold an earlier saga with the same
    /// ID.
    async fn wait_until_visible(
        &self,
        id: &str,
        mut stopped: oneshot::Receiver<()>,
    ) -> Result<Option<SagaView>, HostError> {
        loop {
            let changed = self.shared.state.changed();
            if let Some(view) = self.get(id) {
                return Ok(Some(view));
            }

            tokio::select! {
                () = changed => {}
                _ = &mut stopped => return self.find(id).await,
            }
        }
    }
}

fn started_saga(
    start: Start,
    view: Option<SagaView>,
    outcome: Option<FinalOutcome>,
) -> Result<StartedSaga, HostError> {
    let lacks_history = view.is_none();
    let view = match (view, outcome) {
        (Some(view), _) => view,
        (None, Some(outcome)) => SagaView::of_remembered(start, outcome),
        (None, None) => {
            let id = start.id;
            let message = format!("saga `{id}` was started but is not available on this node");
            return Err(HostError::Log(message));
        }
    };
    Ok(StartedSaga {
        view,
        lacks_history,
    })
}

/// Removes the closed waiters of a saga when a start request ends, however it ends.
struct WaiterCleanup<'a>(&'a Mutex<StopWaiters>, &'a str);

impl Drop for WaiterCleanup<'_> {
    fn drop(&mut self) {
        let mut waiting = self.0.lock();
        if let Some(waiters) = waiting.get_mut(self.1) {
            waiters.retain(|waiter| !waiter.is_closed());
            if waiters.is_empty() {
                waiting.remove(self.1);
            }
        }
    }
}
