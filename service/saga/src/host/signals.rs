//! Sending signals to sagas, in Rust and over HTTP.

use std::sync::atomic::Ordering::Relaxed;

use axum::Json;
use diwan_wire_admin::saga::{SagaNameKind, SagaSignalOutcome, SagaSignalQuery, SagaSignalReceipt};
use diwan_wire_admin::server::{ApiRequest, Reply};
use diwan_wire_admin::{ApiError, ErrorCode};
use diwan_wire_java::{escape_markers, parse_plain_json};
use serde_json::Value;

use super::{Host, HostError, Hosts};
use crate::engine::{Request, SIGNAL_BYTES_MAX, SagaName, SignalError, SignalOutcome};

impl From<HostError> for SignalError {
    fn from(error: HostError) -> Self {
        Self::Log(error.to_string())
    }
}

impl Host {
    /// Sends a signal to a saga. The value is plain data, in which no key selects a Java type.
    ///
    /// # Errors
    ///
    /// Returns the reason if the saga does not accept the signal or the log is unavailable.
    pub async fn signal(
        &self,
        saga: SagaName,
        name: &str,
        value: Value,
    ) -> Result<SignalOutcome, SignalError> {
        self.send_signal(saga, name, escape_markers(value)).await
    }

    async fn send_signal(
        &self,
        saga: SagaName,
        name: &str,
        value: Value,
    ) -> Result<SignalOutcome, SignalError> {
        if !self.supports_requests().await? {
            return Err(SignalError::NotUpgraded);
        }

        let request = Request::Signal {
            saga,
            name: name.to_owned(),
            value: value.into(),
        };
        let result = self.submit(request).await?;
        let unanswered = || SignalError::Log("the log has not reported the signal's result".into());
        result.signal.ok_or_else(unanswered)?
    }
}

impl Hosts {
    /// Sends a signal to a saga in any log. See [`Host::signal`].
    ///
    /// # Errors
    ///
    /// Returns the reason if the saga does not accept the signal or a log is unavailable.
    pub async fn signal(
        &self,
        saga: SagaName,
        name: &str,
        value: Value,
    ) -> Result<SignalOutcome, SignalError> {
        self.send_signal(saga, name, escape_markers(value)).await
    }

    async fn send_signal(
        &self,
        saga: SagaName,
        name: &str,
        value: Value,
    ) -> Result<SignalOutcome, SignalError> {
        let has_saga = |host: &&Host| host.shared().lock().has_recipient(&saga);
        let (holders, others): (Vec<&Host>, Vec<&Host>) = self.iter().partition(has_saga);
        if holders.len() > 1 && matches!(saga, SagaName::IdOrBusinessKey { .. }) {
            return Err(SignalError::Ambiguous(saga.as_str().to_owned()));
        }

        // This node may lag, so only the logs themselves can tell that a saga does not exist.
        for host in holders.into_iter().chain(others) {
            match host.send_signal(saga.clone(), name, value.clone()).await {
                Err(SignalError::NoSuchSaga(_)) => {}
                result => return result,
            }
        }
        Err(SignalError::NoSuchSaga(saga.as_str().to_owned()))
    }
}

impl From<SignalError> for ApiError {
    fn from(error: SignalError) -> Self {
        let code = match &error {
            SignalError::NoSuchSaga(name) => {
                return Self::not_found(&error).with_missing_object("saga", name);
            }
            SignalError::Unknown { .. } => ErrorCode::NotFound,
            SignalError::Ambiguous(_) => ErrorCode::AmbiguousName,
            SignalError::Late { .. } => ErrorCode::Conflict,
            SignalError::InvalidValue { .. } => ErrorCode::InvalidRequest,
            SignalError::TooLarge(_) => ErrorCode::TooLarge,
            SignalError::TooMany(_) => ErrorCode::TooManyRequests,
            SignalError::NotUpgraded => ErrorCode::NotUpgraded,
            SignalError::Log(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error)
    }
}

pub(super) async fn signal_saga(hosts: Hosts, call: ApiRequest) -> Reply<SagaSignalReceipt> {
    let result = send_request(&hosts, &call).await;
    if result.is_err() {
        hosts.rejected_signals.fetch_add(1, Relaxed);
    }

    let outcome = match result? {
        SignalOutcome::Delivered => SagaSignalOutcome::Delivered,
        SignalOutcome::Kept => SagaSignalOutcome::Kept,
        SignalOutcome::Repeated => SagaSignalOutcome::Repeated,
    };
    Ok(Json(SagaSignalReceipt { outcome }))
}

async fn send_request(hosts: &Hosts, call: &ApiRequest) -> Result<SignalOutcome, ApiError> {
    let SagaSignalQuery { by, tenant } = call.query()?;
    let name = call.path_parameter("id").to_owned();
    let saga = match by {
        Some(SagaNameKind::Id) => SagaName::Id(name),
        Some(SagaNameKind::BusinessKey) => SagaName::BusinessKey { tenant, key: name },
        None => SagaName::IdOrBusinessKey { tenant, name },
    };

    if call.body.len() > SIGNAL_BYTES_MAX {
        return Err(SignalError::TooLarge(SIGNAL_BYTES_MAX).into());
    }
    let body = call.body.strip_prefix("\u{feff}".as_bytes());
    let value = match body.unwrap_or(&call.body).trim_ascii() {
        [] => Value::Null,
        json => parse_plain_json(json)
            .map_err(|error| ApiError::invalid(format!("the value is not JSON: {error}")))?,
    };

    let signal = call.path_parameter("name");
    Ok(hosts.send_signal(saga, signal, value).await?)
}
